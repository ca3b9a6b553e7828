"""Specification edges that the core deliberately never takes, each with its reason.

The specification allows more than a good implementation does. ``BY_DESIGN`` lists the intended outcomes of attempted
edges, each with a condition under which its reason applies; reasons about timing always apply. Any other outcome is
*unexplained*: either the core or the driver is missing something. Edges from states that no core reaches are counted
separately.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

from telegraft.impl.raft.core import Core
from telegraft.impl.raft.messages import NOBODY
from telegraft.model_checks.conformance.edge_cover.cluster import Node
from telegraft.spec.raft import state
from telegraft.spec.raft.constants import Constants
from telegraft.spec.raft.rules import configuration_index, configuration_of, is_quorum
from telegraft.spec.raft.state import Action, Configuration, Server

NOTHING = "nothing happens"
OTHER_ENTRIES = "other entries instead"
NO_ATTEMPT = "no way to try it"
"""Outcomes of a failed attempt, other than a different action or a refusal."""


class MissedEdge(NamedTuple):
    """A specification action that a Raft core could not be made to take, with the node's real and specified state."""

    constants: Constants
    server: Server
    node: Node
    action: Action

    @property
    def core(self) -> Core:
        return self.node.core

    @property
    def arguments(self) -> tuple[Any, ...]:
        return self.action.arguments

    @property
    def configuration(self) -> Configuration:
        return configuration_of(self.server.log, self.constants.configuration)


class Reason(NamedTuple):
    text: str
    holds: Callable[[MissedEdge], bool] = lambda edge: True


# --- conditions of the reasons, on the specification's state where possible ------------------------------------------


def peer_was_removed(edge: MissedEdge) -> bool:
    return edge.arguments[0] not in edge.core.progress


def other_append_is_due(edge: MissedEdge) -> bool:
    """Return whether the core would now send a different AppendEntries than the one on this edge, or none.

    The core sends from the known or assumed end of the follower's log: as many entries as fit, or none while a probe is
    pending. No append is due during a snapshot transfer.
    """
    j, prev_log_index, count = edge.arguments
    progress = edge.core.progress.get(j)
    if progress is None or progress.snapshot is not None:
        return True
    base_index = edge.server.base_index
    last_index = len(edge.server.log)
    starts = {progress.next - 1, progress.match} if progress.replicating else {progress.next - 1}
    sends = progress.replicating or not progress.probe_pending
    due = {
        (start, min(last_index - start, edge.constants.max_entries) if sends else 0)
        for start in starts
        if start >= base_index
    }
    return (prev_log_index, count) not in (due or {(base_index, 0)})


def needs_no_snapshot(edge: MissedEdge) -> bool:
    """Return whether no snapshot chunk is due: the follower needs none, one is in flight, or the last was lost."""
    progress = edge.core.progress.get(edge.arguments[0])
    if progress is None or progress.snapshot is not None or not progress.reachable:
        return True
    return progress.next > edge.server.base_index


def has_rounds(edge: MissedEdge) -> bool:
    return edge.constants.has_rounds


def is_a_quorum(edge: MissedEdge) -> bool:
    return is_quorum(edge.configuration, (edge.action.server,))


def is_transferring(edge: MissedEdge) -> bool:
    leader = edge.core.leader
    return leader is not None and leader.transferring_to != NOBODY


def new_voter_lags(edge: MissedEdge) -> bool:
    """Return whether a server that the change would make a voter is no learner yet, or may lack log entries."""
    voters, _ = edge.arguments
    current = edge.configuration
    return any(
        j not in current.learners or edge.server.match_index[j - 1] < len(edge.server.log)
        for j in set(voters) - set(current.voters)
    )


def target_lags(edge: MissedEdge) -> bool:
    match_index: int = edge.server.match_index[edge.arguments[0] - 1]
    return match_index < len(edge.server.log)


def change_in_progress(edge: MissedEdge) -> bool:
    index = configuration_index(edge.server.log)
    return bool(edge.configuration.outgoing) or index > edge.server.commit_index


def target_leaves(edge: MissedEdge) -> bool:
    return edge.arguments[0] not in edge.configuration.voters


def is_committed_here(edge: MissedEdge) -> bool:
    incoming = edge.node.incoming
    return incoming is not None and incoming.index <= edge.server.commit_index


def has_no_configuration(edge: MissedEdge) -> bool:
    index: int = edge.arguments[0]
    return not edge.core.base_at(index).configuration.voters


def vote_not_durable(edge: MissedEdge) -> bool:
    return edge.server.role == state.CANDIDATE and len(edge.server.disk) > 1


# --- the table -----------------------------------------------------------------------------------------------------

SENDS_FROM_PROGRESS = (
    "a leader sends from where it knows, or guesses, that a follower's log ends (impl.raft.progress); "
    "the specification lets it send from anywhere in its log, at any time"
)
QUORUM = Reason("a leader that is a quorum by itself never steps down; the specification allows it", is_a_quorum)
TRANSFERRING = Reason(
    "a leader rejects requests during a transfer; the specification does not track transfers", is_transferring
)

BY_DESIGN: dict[tuple[str, str], Reason] = {
    ("AppendEntries", OTHER_ENTRIES): Reason(SENDS_FROM_PROGRESS, other_append_is_due),
    ("AppendEntries", NOTHING): Reason(
        "a removed member is sent nothing once its removal is committed", peer_was_removed
    ),
    ("AppendEntries", "BeginRound instead"): Reason("the next heartbeat also starts the next round", has_rounds),
    ("AppendEntries", "StepDown instead"): Reason(SENDS_FROM_PROGRESS),
    ("SendSnapshot", OTHER_ENTRIES): Reason(SENDS_FROM_PROGRESS, needs_no_snapshot),
    ("SendSnapshot", NOTHING): Reason(SENDS_FROM_PROGRESS, needs_no_snapshot),
    ("SendSnapshot", "StepDown instead"): Reason(SENDS_FROM_PROGRESS),
    ("BeginRound", "StepDown instead"): Reason("the leader stepped down before the next heartbeat was due"),
    ("StepDown", NOTHING): QUORUM,
    ("StepDown", OTHER_ENTRIES): QUORUM,
    ("StepDown", "BeginRound instead"): Reason(
        "a heartbeat, which starts a round, was due first",
        has_rounds,
    ),
    ("Disregard", "Receive instead"): Reason(
        "a core ignores requests for votes for a limited time; the specification has no time and allows it forever",
        lambda edge: not edge.core.hears_leader,
    ),
    ("Receive", "Disregard instead"): Reason(
        "a leader, and a core that has heard from one, ignores requests for votes; the specification lets it answer",
        lambda edge: edge.core.hears_leader,
    ),
    ("ClientRequest", "refused: transferring"): TRANSFERRING,
    ("Reconfigure", "refused: transferring"): TRANSFERRING,
    ("Reconfigure", "refused: not-caught-up"): Reason(
        "a new voter has to be a learner that has nearly all of the log", new_voter_lags
    ),
    ("Transfer", NOTHING): Reason("TimeoutNow is sent only once the target has the full log", target_lags),
    ("Transfer", "refused: transferring"): TRANSFERRING,
    ("Transfer", "refused: change-in-progress"): Reason(
        "leadership is not transferred during a membership change", change_in_progress
    ),
    ("Transfer", "refused: unknown-member"): Reason(
        "the target must be a voter in the new configuration", target_leaves
    ),
    ("Acknowledge", "Install instead"): Reason(
        "a snapshot of already committed entries is acknowledged as complete", is_committed_here
    ),
    ("Compact", NOTHING): Reason("a log without a configuration is not compacted", has_no_configuration),
    ("Abandon", NOTHING): Reason("a candidate waits until its vote is durable", vote_not_durable),
    ("Store", NO_ATTEMPT): Reason(
        "a stored but unreported snapshot is visible only after a crash",
        lambda edge: not edge.constants.features.restarts,
    ),
}
"""Keyed by action name and outcome."""


def is_intended(edge: MissedEdge, instead: str) -> bool:
    """Return whether ``BY_DESIGN`` excuses a Raft core for doing ``instead`` in place of the attempted action."""
    reason = BY_DESIGN.get((edge.action.name, instead))
    return reason is not None and reason.holds(edge)
