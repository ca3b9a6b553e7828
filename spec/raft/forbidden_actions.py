"""The property that actions outside a server's authority are disabled.

A search tries only plausible actions (``telegraft.spec.raft.cluster_steps.candidates``), so it would not notice that a
follower may append, or that a snapshot may hold uncommitted entries. Conformance checks rely on exactly these guards
when they ask whether a step of the implementation is allowed.
"""

from collections.abc import Iterator

from telegraft.spec.language import Disabled, no_violations
from telegraft.spec.raft.constants import Constants
from telegraft.spec.raft.rules import (
    configuration_index,
    configuration_of,
    incarnation_in,
    last_term,
    stable_index,
    term_at,
)
from telegraft.spec.raft.server_actions import apply_action
from telegraft.spec.raft.state import LEADER, Action, Id, RequestVoteResponse, Server

Forbidden = Iterator[tuple[Action, str]]
"""Actions, each with the reason why it must be disabled."""


@no_violations
def forbidden_actions_disabled(constants: Constants, i: Id, server: Server) -> Iterator[str]:
    """No server can take an action that its role, its log or its disk rules out."""
    peer = i % constants.servers + 1
    by_role = _as_leader(i, server, peer) if server.role == LEADER else _as_non_leader(constants, i, server, peer)
    by_storage = (*_compactions(i, server), *_transfers(i, server), *_recoveries(i, server))
    for action, reason in (*by_role, *by_storage, *_losses(constants, i, server, peer)):
        try:
            apply_action(constants, i, server, action, server.commit_index)
        except Disabled:
            continue
        yield f"{action} is enabled, although {reason}"


def _as_non_leader(constants: Constants, i: Id, server: Server, peer: Id) -> Forbidden:
    reason = f"server {i} is {server.role}"
    yield Action("ClientRequest", i, (1,)), reason
    yield Action("AppendEntries", i, (peer, len(server.log), 0)), reason
    yield Action("SendSnapshot", i, (peer,)), reason
    yield Action("Reconfigure", i, ((peer,), ())), reason
    yield Action("Transfer", i, (peer,)), reason
    for name in ("ReadRequest", "BeginRound", "ServeReads", "LeaseRead", "StepDown"):
        yield Action(name, i), reason
    if constants.features.leases and server.elapsed < constants.election_timeout:
        yield Action("Timeout", i), "a lease may still depend on this server"


def _as_leader(i: Id, server: Server, peer: Id) -> Forbidden:
    yield Action("Timeout", i), f"server {i} leads"
    yield Action("Abandon", i), f"server {i} leads"
    yield Action("Transfer", i, (i,)), f"server {i} leads"
    if not server.lease:
        yield Action("LeaseRead", i), "it has no lease"

    end = len(server.log)
    yield Action("AppendEntries", i, (peer, end, 0, server.commit_index + 1)), "that index is not committed"
    yield Action("AppendEntries", i, (peer, end, 1)), "the log has no such entry"
    yield Action("AppendEntries", i, (peer, end, -1)), "the count is negative"
    if server.base_index:
        yield Action("AppendEntries", i, (peer, server.base_index - 1, 1)), "that entry was dropped"

    yield Action("Reconfigure", i, ((), ())), "no voter would remain"
    if configuration_index(server.log) > server.commit_index:
        yield Action("Reconfigure", i, ((peer,), ())), "the previous configuration is not committed"
    if term_at(server.log, min(server.commit_index, end)) != server.current_term:
        yield Action("Reconfigure", i, ((peer,), ())), "no entry of this term is committed"


def _compactions(i: Id, server: Server) -> Forbidden:
    committed = server.commit_index
    yield Action("Compact", i, (committed + 1, server.base_index)), "that entry is not committed"
    yield Action("Compact", i, (committed, committed + 1)), "it drops an entry that the snapshot lacks"
    yield Action("Compact", i, (committed, server.base_index - 1)), "dropped entries cannot return"
    yield Action("Compact", i, (server.snapshot_index, server.base_index)), "that snapshot exists"
    if server.disk:
        yield Action("Compact", i, (stable_index(server.disk) + 1, server.base_index)), "that entry is not durable"


def _transfers(i: Id, server: Server) -> Forbidden:
    snapshot = server.receiving
    if snapshot is None:
        for name in ("Install", "Store", "Acknowledge"):
            yield Action(name, i), "no snapshot was received"
    elif snapshot.last_included_index <= server.snapshot_index:
        yield Action("Store", i), "the stored snapshot is at least as new"


def _recoveries(i: Id, server: Server) -> Forbidden:
    durable = server.disk[0] if server.disk else server
    known = max(server.commit_index, server.snapshot_index, durable.base_index)
    yield Action("Restart", i, (0, known + 1)), "that entry is not known to be committed"
    yield Action("Restart", i, (0, len(durable.log) + 1)), "that entry is not on the disk"
    yield Action("Restart", i, (0, durable.base_index - 1)), "dropped entries cannot be applied again"
    for image in (-1, len(server.disk) + 1):
        yield Action("Restart", i, (image, server.base_index)), "the disk has no such image"
    for writes in (0, len(server.disk)):
        yield Action("Fsync", i, (writes,)), "there is no such write"


def _losses(constants: Constants, i: Id, server: Server, peer: Id) -> Forbidden:
    if not constants.forgetful:
        return

    committed = server.commit_index
    yield Action("Forget", i, (last_term(server.log) - 1, len(server.log))), "its log has a later term"
    yield Action("Rebase", i, (0, committed + 1, 0)), "that snapshot is not committed"
    yield Action("Rebase", i, (0, 0, committed + 1)), "that entry is not committed"
    yield Action("Rebase", i, (committed, committed - 1, committed)), "it drops an entry that the snapshot lacks"
    yield Action("Rebase", i, (committed, committed, committed - 1)), "dropped entries cannot be applied again"
    if server.has_forgotten:
        refusal = RequestVoteResponse(peer, i, server.current_term, False, server.current_term)
        yield Action("Receive", i, (refusal,)), "it has forgotten"
        if not constants.features.pre_vote:
            yield Action("Timeout", i), "it has forgotten"

    current = configuration_of(server.log, constants.configuration)
    if peer in current.voters:
        successor = (peer, incarnation_in(current, peer) + 1)
        yield Action("Reconfigure", i, (current.voters, (), (successor,))), "a vote would pass to another incarnation"
