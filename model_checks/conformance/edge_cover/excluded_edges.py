"""The edges of the specification that the core never takes by design, each with its reason.

Theory of operation
-------------------
The specification allows more than a good implementation does. An edge that was tried in vain is recorded with what
happened instead. ``BY_DESIGN`` lists the intended outcomes, each with its reason and the condition *when* the reason
holds. (No request is refused because of a transfer while none is under way.) A reason that is about time has no
condition, and always holds.

An outcome without a reason that holds where the edge was tried is *unexplained*: the core lacks something, or the
driver lacks a way to make the core do it. Edges from states that no core reaches are a consequence of these, and are
counted separately.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from impl.raft.core import Core
from impl.raft.messages import NOBODY
from model_checks.conformance.edge_cover.cluster import Node
from spec.raft import state
from spec.raft.constants import Constants
from spec.raft.rules import configuration_index, configuration_of, is_quorum
from spec.raft.state import Action, Configuration, Server

NOTHING = "nothing happens"
OTHER_ENTRIES = "other entries instead"
NO_WAY = "no way to try it"
"""Outcomes of an edge that was tried in vain, besides other actions and refusals."""


class Tried(NamedTuple):
    """An action that was tried in vain, with the server of the specification and the node that corresponds to it."""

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
    why: str
    holds: Callable[[Tried], bool] = lambda tried: True


# --- conditions of the reasons, on the specification's state where possible ------------------------------------------


def has_left(tried: Tried) -> bool:
    return tried.arguments[0] not in tried.core.progress


def is_not_next(tried: Tried) -> bool:
    """Whether another append is due than this one. The core sends from where the follower's log is known, or assumed,
    to end: the entries that fit, or none while a probe is unanswered. While a member gets a snapshot, no particular
    append is due."""
    j, prev_log_index, count = tried.arguments
    progress = tried.core.progress.get(j)
    if progress is None or progress.snapshot is not None:
        return True
    base_index, last_index = tried.server.base_index, len(tried.server.log)
    places = {progress.next - 1, progress.match} if progress.replicating else {progress.next - 1}
    sends = progress.replicating or not progress.probe_pending
    due = {
        (place, min(last_index - place, tried.constants.max_entries) if sends else 0)
        for place in places
        if place >= base_index
    }
    return (prev_log_index, count) not in (due or {(base_index, 0)})


def needs_no_snapshot(tried: Tried) -> bool:
    """Whether no snapshot is due: the follower has, or is assumed to have, the entries that the log has dropped; or a
    piece is under way; or the last piece was lost, and the next one waits for an answer."""
    progress = tried.core.progress.get(tried.arguments[0])
    if progress is None or progress.snapshot is not None or not progress.reachable:
        return True
    return progress.next > tried.server.base_index


def counts_rounds(tried: Tried) -> bool:
    return tried.constants.has_rounds


def is_a_quorum(tried: Tried) -> bool:
    return is_quorum(tried.configuration, (tried.action.server,))


def hears_no_leader(tried: Tried) -> bool:
    return not tried.core.hears_leader


def promises(tried: Tried) -> bool:
    return tried.core.hears_leader


def hands_over(tried: Tried) -> bool:
    leader = tried.core.leader
    return leader is not None and leader.transferring_to != NOBODY


def lags(tried: Tried) -> bool:
    """Whether some new voter is no learner yet, or is not known to have the whole log."""
    voters, _ = tried.arguments
    current = tried.configuration
    return any(
        j not in current.learners or tried.server.match_index[j - 1] < len(tried.server.log)
        for j in set(voters) - set(current.voters)
    )


def target_lags(tried: Tried) -> bool:
    match_index: int = tried.server.match_index[tried.arguments[0] - 1]
    return match_index < len(tried.server.log)


def group_changes(tried: Tried) -> bool:
    index = configuration_index(tried.server.log)
    return bool(tried.configuration.outgoing) or index > tried.server.commit_index


def target_leaves(tried: Tried) -> bool:
    return tried.arguments[0] not in tried.configuration.voters


def is_committed_here(tried: Tried) -> bool:
    incoming = tried.node.incoming
    return incoming is not None and incoming.index <= tried.server.commit_index


def names_no_group(tried: Tried) -> bool:
    index: int = tried.arguments[0]
    return not tried.core.base_at(index).configuration.voters


def vote_is_under_way(tried: Tried) -> bool:
    return tried.server.role == state.CANDIDATE and len(tried.server.disk) > 1


def nobody_crashes(tried: Tried) -> bool:
    return not tried.constants.features.restarts


# --- the table -----------------------------------------------------------------------------------------------------

FROM_ITS_PROGRESS = (
    "a leader sends from where it knows, or guesses, that a follower's log ends (impl.raft.progress); "
    "the specification lets it send from anywhere in its log, at any time"
)
QUORUM = Reason(
    "a leader that is a quorum by itself has nothing to give up for; the specification lets it", is_a_quorum
)
TRANSFERRING = Reason(
    "a leader that hands over takes no requests; the specification does not remember that it does", hands_over
)

BY_DESIGN: dict[tuple[str, str], Reason] = {
    ("AppendEntries", OTHER_ENTRIES): Reason(FROM_ITS_PROGRESS, is_not_next),
    ("AppendEntries", NOTHING): Reason("a removed member is sent nothing once its removal is committed", has_left),
    ("AppendEntries", "BeginRound instead"): Reason(
        "time, which brings the next heartbeat, brings the next round as well", counts_rounds
    ),
    ("AppendEntries", "StepDown instead"): Reason(FROM_ITS_PROGRESS),
    ("SendSnapshot", OTHER_ENTRIES): Reason(FROM_ITS_PROGRESS, needs_no_snapshot),
    ("SendSnapshot", NOTHING): Reason(FROM_ITS_PROGRESS, needs_no_snapshot),
    ("SendSnapshot", "StepDown instead"): Reason(FROM_ITS_PROGRESS),
    ("BeginRound", "StepDown instead"): Reason("the leader stepped down before the next heartbeat was due"),
    ("StepDown", NOTHING): QUORUM,
    ("StepDown", OTHER_ENTRIES): QUORUM,
    ("StepDown", "BeginRound instead"): Reason(
        "time had to pass for that, and a heartbeat, which begins a round, was due first",
        counts_rounds,
    ),
    ("Disregard", "Receive instead"): Reason(
        "a core ignores requests for votes for a limited time; the specification has no time and allows it for ever",
        hears_no_leader,
    ),
    ("Receive", "Disregard instead"): Reason(
        "a leader, and a core that has heard from one, ignores requests for votes; the specification lets it answer",
        promises,
    ),
    ("ClientRequest", "refused: transferring"): TRANSFERRING,
    ("Reconfigure", "refused: transferring"): TRANSFERRING,
    ("Reconfigure", "refused: not-caught-up"): Reason(
        "a new voter has to be a learner that has nearly all of the log", lags
    ),
    ("Transfer", NOTHING): Reason("the target is asked to stand once it has the whole log", target_lags),
    ("Transfer", "refused: transferring"): TRANSFERRING,
    ("Transfer", "refused: change-in-progress"): Reason(
        "nothing is handed over while the group changes", group_changes
    ),
    ("Transfer", "refused: unknown-member"): Reason(
        "only to voters of the new group, not to those who are about to leave it", target_leaves
    ),
    ("Acknowledge", "Install instead"): Reason(
        "a snapshot of what is committed here already is answered as done", is_committed_here
    ),
    ("Compact", NOTHING): Reason("a log that does not say yet what the group is is not compacted", names_no_group),
    ("Abandon", NOTHING): Reason(
        "an election is not over before it began: a candidate waits until its vote is durable", vote_is_under_way
    ),
    ("Store", NO_WAY): Reason(
        "that a snapshot was complete, and not reported yet, shows only after a crash", nobody_crashes
    ),
}
"""By action and outcome."""


def meant(tried: Tried, instead: str) -> bool:
    """Whether the outcome has a reason that holds here."""
    reason = BY_DESIGN.get((tried.action.name, instead))
    return reason is not None and reason.holds(tried)
