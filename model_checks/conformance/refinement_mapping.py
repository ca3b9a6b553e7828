"""The refinement mapping: converts values of the Raft core to values of the specification.

``Observed`` covers all of ``telegraft.spec.raft.state.Server`` except what follows from history (earlier log entries,
disk images, held messages), which ``lockstep`` tracks. ``client_replies`` tracks tokens and read-index requests.

Timers, flow control, refusals and single snapshot chunks are not part of a server's state in the specification. They
are compared with ``telegraft.spec.raft.obligations``. Here, each chunk stands for the whole of its snapshot.
"""

from collections.abc import Collection, Hashable, Iterable

from msgspec.structs import replace

from telegraft.impl.raft.configuration import configuration_of
from telegraft.impl.raft.messages import (
    NO_OP,
    AppendEntries,
    AppendEntriesResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    Member,
    NodeId,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from telegraft.impl.raft.messages import Configuration as CoreConfiguration
from telegraft.impl.raft.messages import Entry as CoreEntry
from telegraft.impl.raft.messages import Message as CoreMessage
from telegraft.impl.raft.observation import HiddenState, Observed, numbers, stable
from telegraft.spec.raft import state
from telegraft.spec.raft.rules import naming
from telegraft.spec.raft.state import Log


def configuration(config: CoreConfiguration) -> state.Configuration:
    """Convert a core's membership to the specification's. Learners are non-voting members that are not leaving."""
    staying = {member.node_id for member in config.members} - set(config.leaving)
    learners = tuple(sorted(staying - set(config.voters)))
    return naming(state.Configuration(config.voters, config.outgoing, learners), _incarnations(config.members))


def change(members: Collection[Member], voters: Collection[NodeId]) -> tuple[Hashable, ...]:
    """Return the arguments of the action ``Reconfigure``. As in a model, they omit first incarnations."""
    learners = {member.node_id for member in members} - set(voters)
    ids = (tuple(sorted(voters)), tuple(sorted(learners)))
    incarnations = _incarnations(members)
    return (*ids, incarnations) if incarnations else ids


def _incarnations(members: Iterable[Member]) -> state.Incarnations:
    later = (member for member in members if member.incarnation != state.FIRST_INCARNATION)
    return tuple(sorted((member.node_id, member.incarnation) for member in later))


def entry(one: CoreEntry) -> state.Entry:
    config = configuration_of(one)
    if config is not None:
        return state.Entry(one.term, configuration(config))
    return state.Entry(one.term, state.NO_OP if one.payload == NO_OP else one.payload)


def log(entries: Iterable[CoreEntry]) -> Log:
    return tuple(entry(one) for one in entries)


def message(sent: CoreMessage, committed: Log) -> state.Message | None:
    """Convert a message, or return None if the specification has no such message.

    ``committed`` is the cluster's committed log, of which a snapshot is a prefix.
    """
    match sent:
        case RequestVote():
            return state.RequestVoteRequest(
                source=sent.source,
                dest=sent.target,
                term=sent.term,
                last_log_term=sent.last_log_term,
                last_log_index=sent.last_log_index,
                pre_vote=sent.pre_vote,
                transfer=sent.transfer,
            )
        case RequestVoteResponse():
            return state.RequestVoteResponse(
                sent.source,
                sent.target,
                sent.term,
                sent.granted,
                sent.round,
                sent.pre_vote,
                incarnation=sent.incarnation,
            )
        case AppendEntries():
            return state.AppendEntriesRequest(
                source=sent.source,
                dest=sent.target,
                term=sent.term,
                prev_log_index=sent.prev_log_index,
                prev_log_term=sent.prev_log_term,
                entries=log(sent.entries),
                commit_index=min(sent.leader_commit, sent.prev_log_index + len(sent.entries)),
                round=sent.round,
            )
        case AppendEntriesResponse():
            match_index = sent.index if sent.success else 0
            return state.AppendEntriesResponse(
                sent.source, sent.target, sent.term, sent.success, match_index, sent.round, incarnation=sent.incarnation
            )
        case InstallSnapshot():
            return state.InstallSnapshot(
                sent.source,
                sent.target,
                sent.term,
                last_included_index=sent.base.index,
                log=committed[: sent.base.index],
                machine=None,
                round=sent.round,
            )
        case InstallSnapshotResponse():
            match_index = sent.index if sent.done else 0
            return state.InstallSnapshotResponse(
                sent.source, sent.target, sent.term, match_index, sent.round, incarnation=sent.incarnation
            )
        case TimeoutNow():
            return state.TimeoutNow(sent.source, sent.target, sent.term)
    return None


def observe(server: state.Server, stable_index: int) -> Observed:
    """Return the observable state of a specification server."""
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


def without_round(sent: state.Message | None) -> state.Message | None:
    """Clear a message's heartbeat round number, which only models with linearizable reads track."""
    match sent:
        case (
            state.AppendEntriesRequest()
            | state.AppendEntriesResponse()
            | state.InstallSnapshot()
            | state.InstallSnapshotResponse()
        ):
            return sent._replace(round=0)
    return sent


def without_rounds(after: Observed, hidden: HiddenState) -> tuple[Observed, HiddenState]:
    """Clear the heartbeat round numbers in a core's state, which only models with linearizable reads track."""
    receiving = hidden.receiving
    return (
        replace(after, acked=(), round=0, waiting=0, reads=()),
        hidden if receiving is None else replace(hidden, receiving=(*receiving[:3], 0)),
    )
