"""Translates values of the running core into values of the specification.

Theory of operation
-------------------
An ``impl.raft.observation.Observed`` is what can be observed of a core after a step; ``seen`` makes one of a server of
the specification. It covers the whole ``spec.raft.state.Server`` except what follows only from the past (the log before
its end, the images on its disk, the messages held back): ``model_checks.conformance.lockstep`` keeps that.

These are left out: timers and clocks (in the specification a timeout may happen at any time), windows and progress
states (a leader may send from anywhere), back-pressure (any request may be refused), and pieces of snapshots (each
stands for the whole). ``model_checks.conformance.client_replies`` follows tokens, and followers' questions for a read
index.

Incarnations are assumed to be those that the group knows: a node that lost its disk is another server.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from impl.raft.configuration import configuration_of
from impl.raft.messages import (
    NO_OP,
    AppendEntries,
    AppendEntriesResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from impl.raft.messages import Configuration as Group
from impl.raft.messages import Entry as CoreEntry
from impl.raft.messages import Message as CoreMessage
from impl.raft.observation import HiddenState, Observed, numbers, stable
from spec.raft import state
from spec.raft.state import Log


def configuration(group: Group) -> state.Configuration:
    """Learners are the members without a vote in the new configuration that are not about to leave."""
    staying = {member.node_id for member in group.members} - set(group.leaving)
    return state.Configuration(group.voters, group.outgoing, tuple(sorted(staying - set(group.voters))))


def entry(one: CoreEntry) -> state.Entry:
    group = configuration_of(one)
    if group is not None:
        return state.Entry(one.term, configuration(group))
    return state.Entry(one.term, state.NO_OP if one.payload == NO_OP else one.payload)


def log(entries: Iterable[CoreEntry]) -> Log:
    return tuple(entry(one) for one in entries)


def message(said: CoreMessage, committed: Log) -> state.Message | None:
    """The message as the specification has it; None for messages that it does not have. ``committed``: the log of the
    whole cluster, of which a snapshot is a prefix."""
    match said:
        case RequestVote():
            return state.RequestVoteRequest(
                said.source,
                said.target,
                said.term,
                said.last_log_term,
                said.last_log_index,
                said.pre_vote,
                said.transfer,
            )
        case RequestVoteResponse():
            return state.RequestVoteResponse(
                said.source, said.target, said.term, said.granted, said.round, said.pre_vote
            )
        case AppendEntries():
            return state.AppendEntriesRequest(
                said.source,
                said.target,
                said.term,
                said.prev_log_index,
                said.prev_log_term,
                log(said.entries),
                min(said.leader_commit, said.prev_log_index + len(said.entries)),
                said.round,
            )
        case AppendEntriesResponse():
            match_index = said.index if said.success else 0
            return state.AppendEntriesResponse(
                said.source, said.target, said.term, said.success, match_index, said.round
            )
        case InstallSnapshot():
            return state.InstallSnapshot(
                said.source, said.target, said.term, said.base.index, committed[: said.base.index], None, said.round
            )
        case InstallSnapshotResponse():
            match_index = said.index if said.done else 0
            return state.InstallSnapshotResponse(said.source, said.target, said.term, match_index, said.round)
        case TimeoutNow():
            return state.TimeoutNow(said.source, said.target, said.term)
    return None


def seen(server: state.Server, stable_index: int) -> Observed:
    """What would be observed of a server of the specification."""
    leads = server.role == state.LEADER
    return Observed(
        current_term=server.current_term,
        voted_for=server.voted_for,
        role=server.role,
        leader=server.leader,
        base_index=server.base_index,
        snapshot_index=server.snapshot_index,
        last_index=len(server.log),
        last_term=server.log[-1].term if server.log else 0,
        commit_index=server.commit_index,
        stable_index=stable(stable_index, server.base_index),
        votes=server.votes,
        match_index=numbers(enumerate(server.match_index, 1)) if leads else (),
        acked=numbers(enumerate(server.acked, 1)) if leads else (),
        round=server.round,
        waiting=len(server.waiting),
        reads=tuple((read.round, read.read_index) for read in server.reads),
        held=len(server.held),
    )


def without_round(said: state.Message | None) -> state.Message | None:
    """A message as in models without reads, where rounds are not counted."""
    match said:
        case (
            state.AppendEntriesRequest()
            | state.AppendEntriesResponse()
            | state.InstallSnapshot()
            | state.InstallSnapshotResponse()
        ):
            return said._replace(round=0)
    return said


def without_rounds(after: Observed, hidden: HiddenState) -> tuple[Observed, HiddenState]:
    """What is observed, as in models without reads."""
    receiving = hidden.receiving
    return (
        replace(after, acked=(), round=0, waiting=0, reads=()),
        hidden if receiving is None else replace(hidden, receiving=(*receiving[:3], 0)),
    )
