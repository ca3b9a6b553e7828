"""Situations that a model of Raft must reach, so that its properties do not hold vacuously."""

from telegraft.spec.language import Sometimes, SometimesStep
from telegraft.spec.raft.constants import Constants
from telegraft.spec.raft.correctness_properties import (
    ModelFilter,
    always,
    atomic_log,
    durable_log,
    newest_leaders,
    with_feature,
)
from telegraft.spec.raft.rules import configuration_of, incarnation_in, is_quorum, last_term, quorum_index
from telegraft.spec.raft.state import (
    CANDIDATE,
    FIRST_INCARNATION,
    LEADER,
    Action,
    AppendEntriesRequest,
    AppendEntriesResponse,
    Id,
    InstallSnapshot,
    Log,
    RequestVoteRequest,
    RequestVoteResponse,
    Server,
    State,
    TimeoutNow,
)
from telegraft.spec.raft.step_builder import with_item


def situations(constants: Constants) -> list[Sometimes | SometimesStep]:
    """Return the situations that the model declares and, unless it is directed, those that its features suggest."""
    suggested = [situation.name for wanted, situation in BY_FEATURE if wanted(constants) and not constants.prefix]
    return [SITUATIONS[name] for name in dict.fromkeys([*suggested, *constants.reaches])]


def leader_elected(constants: Constants, state: State) -> bool:
    return bool(state.history.elections)


def entry_committed(constants: Constants, state: State) -> bool:
    return bool(state.history.committed)


def uncommitted_entry_truncated(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    return action.name == "Receive" and after.log[: len(before.log)] != before.log


def snapshot_installed(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    return action.name == "Install" and after.base_index > before.base_index


def configuration_changed(constants: Constants, state: State) -> bool:
    """A final configuration with different voters is committed."""
    configuration = configuration_of(atomic_log(state), constants.configuration)
    return not configuration.outgoing and configuration.voters != constants.configuration.voters


def read_served(constants: Constants, state: State) -> bool:
    return state.history.served is not None


def fresh_read_served(constants: Constants, state: State) -> bool:
    """A read was served that had to see at least one committed entry."""
    return state.history.served is not None and state.history.served.floor > 0


def unsynced_write_lost(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    return action.name == "Restart" and len(before.disk) > 1 and after.disk[-1] != before.disk[-1]


def lease_held(constants: Constants, state: State) -> bool:
    return any(server.lease > 0 for server in state.servers)


def leader_replaced(constants: Constants, state: State) -> bool:
    """Two servers consider themselves leader: the older one's lease expired, and it has not heard of the newer."""
    return sum(server.role == LEADER for server in state.servers) > 1


def network_failed(constants: Constants, state: State) -> bool:
    return state.history.losses > 0


def read_by_lease(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    return action.name == "LeaseRead"


def leadership_transferred(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    """A server starts an election because the leader asked it to, with ``TimeoutNow``."""
    return action.name == "Receive" and isinstance(action.arguments[0], TimeoutNow) and after.role == CANDIDATE


def chunk_acknowledged(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    return action.name == "Acknowledge"


def command_repeated(constants: Constants, state: State) -> bool:
    """The same command is committed twice, so client sessions must filter out the duplicate."""
    values = [entry.value for entry in atomic_log(state) if entry.value != "no-op"]
    return len(set(values)) < len(values)


def pre_vote_refused(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    return action.name == "Disregard"


# --- hard cases, which directed models declare -----------------------------------------------------------------------


def _leaders(state: State) -> list[Server]:
    return [server for server in state.servers if server.role == LEADER]


def _is_on_quorum(constants: Constants, state: State, log: Log) -> bool:
    holders = [i for i, server in enumerate(state.servers, 1) if server.log[: len(log)] == log]
    return is_quorum(constants.configuration, holders)


def older_entry_on_quorum(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    """Figure 8 (c): a leader learns that a quorum has an uncommitted entry of an older term."""
    if after.role != LEADER:
        return False
    agreed = quorum_index(constants.configuration, with_item(after.match_index, i, len(after.log)))
    return agreed > before.commit_index and last_term(after.log[:agreed]) < after.current_term


def leader_lacks_quorum_entry(constants: Constants, state: State) -> bool:
    """Figure 8 (d): a server was elected without an entry that a quorum has."""
    return any(
        leader.log[: len(other.log)] != other.log and _is_on_quorum(constants, state, other.log)
        for _, leader in newest_leaders(state)
        for other in state.servers
    )


def two_candidates(constants: Constants, state: State) -> bool:
    terms = [server.current_term for server in state.servers if server.role == CANDIDATE]
    return len(set(terms)) < len(terms)


def late_vote(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    match action:
        case Action("Receive", server, (RequestVoteResponse(term=term, vote_granted=True),)):
            return server == i and before.role == CANDIDATE and term < before.current_term
    return False


def late_append(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    match action:
        case Action("Receive", server, (AppendEntriesRequest(term=term, entries=entries),)):
            return server == i and bool(entries) and term < before.current_term
    return False


def late_response(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    match action:
        case Action("Receive", server, (AppendEntriesResponse(term=term, success=True),)):
            return server == i and before.role == LEADER and term < before.current_term
    return False


def late_transfer(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    match action:
        case Action("Receive", server, (TimeoutNow(term=term, source=source),)):
            return server == i and before.leader == source and term < before.current_term
    return False


def longer_log_refused(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    match action:
        case Action("Receive", server, (RequestVoteRequest(last_log_index=index),)):
            return server == i and index > len(after.log) and not after.voted_for
    return False


def shorter_log_refused(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    match action:
        case Action("Receive", server, (RequestVoteRequest(last_log_term=term, last_log_index=index),)):
            return server == i and term == last_term(after.log) and index < len(after.log) and not after.voted_for
    return False


def follower_syncs_first(constants: Constants, state: State) -> bool:
    durable = [len(durable_log(constants, server)) for server in state.servers]
    return any(durable[i - 1] < max(durable) for i, _ in newest_leaders(state))


def append_overlaps_snapshot(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    match action:
        case Action("Receive", server, (AppendEntriesRequest(prev_log_index=index, entries=entries),)):
            return server == i and index < before.base_index < index + len(entries)
    return False


def obsolete_snapshot(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    match action:
        case Action("Receive", server, (InstallSnapshot(last_included_index=index),)):
            return server == i and index <= before.commit_index < len(before.log)
    return False


def snapshot_discarded(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    return (action.name, action.server) == ("Install", i) and after.base_index == before.base_index


def snapshot_replaces_conflict(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    return action.name == "Install" and len(after.log) < len(before.log)


def snapshot_keeps_suffix(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    return action.name == "Install" and before.base_index < after.base_index < len(after.log)


def joint_candidate(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    return after.role == CANDIDATE and bool(configuration_of(after.log, constants.configuration).outgoing)


def read_at_deposed_leader(constants: Constants, state: State) -> bool:
    """A leader tries to confirm a read that would miss an entry of its successor."""
    return any(read.read_index < read.floor for leader in _leaders(state) for read in leader.reads)


def _uninformed_leaders(state: State) -> list[Server]:
    """Return the newest leader if its commit index is behind its predecessor's."""
    return [leader for _, leader in newest_leaders(state) if leader.commit_index < len(state.history.committed)]


def read_before_first_commit(constants: Constants, state: State) -> bool:
    return any(leader.waiting for leader in _uninformed_leaders(state))


def lease_before_first_commit(constants: Constants, state: State) -> bool:
    return any(leader.lease for leader in _uninformed_leaders(state))


# --- the tables ------------------------------------------------------------------------------------------------------


def committed_entry_forgotten(constants: Constants, state: State) -> bool:
    """A committed entry is no longer in the logs of a quorum."""
    committed = atomic_log(state)
    holders = [i for i, server in enumerate(state.servers, 1) if server.log[: len(committed)] == committed]
    return not is_quorum(state.history.deciding or constants.configuration, holders)


def two_servers_forgot(constants: Constants, state: State) -> bool:
    return len({one.server for one in state.history.retired}) > 1


def unnamed_incarnation_votes(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    match action:
        case Action("Receive", _, (RequestVoteResponse(vote_granted=True) as vote,)):
            return vote.incarnation != incarnation_in(configuration_of(after.log, constants.configuration), vote.source)
    return False


def new_incarnation_promoted(constants: Constants, state: State) -> bool:
    configuration = configuration_of(atomic_log(state), constants.configuration)
    return any(i in configuration.voters for i, _ in configuration.incarnations)


def new_incarnation_leads(constants: Constants, state: State) -> bool:
    return any(server.role == LEADER and server.incarnation != FIRST_INCARNATION for server in state.servers)


def snapshot_lost(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> bool:
    return action.name == "Rebase" and after.snapshot_index < before.snapshot_index


def _may_replace(constants: Constants) -> bool:
    """Return whether the model allows two successive leaders."""
    return constants.max_term > constants.initial_term + 1 and len(constants.standing) != 1


BY_FEATURE: tuple[tuple[ModelFilter, Sometimes | SometimesStep], ...] = (
    (always, Sometimes("leader elected", "paper 5.2", leader_elected)),
    (lambda constants: constants.max_log > 0, Sometimes("entry committed", "paper 5.3", entry_committed)),
    (
        lambda constants: constants.max_log > 0 and _may_replace(constants) and not constants.liveness,
        SometimesStep("uncommitted entry truncated", "paper 5.3", uncommitted_entry_truncated),
    ),
    (with_feature("snapshots"), SometimesStep("snapshot installed", "paper section 7", snapshot_installed)),
    (with_feature("membership"), Sometimes("configuration changed", "paper section 6", configuration_changed)),
    (with_feature("reads"), Sometimes("read served", "dissertation 6.4", read_served)),
    (with_feature("reads"), Sometimes("read that had something to miss", "dissertation 6.4", fresh_read_served)),
    (with_feature("leases"), Sometimes("lease held", "dissertation 6.4.1", lease_held)),
    (
        lambda constants: constants.features.leases and _may_replace(constants),
        Sometimes("leader replaced", "dissertation 6.4.1", leader_replaced),
    ),
    (
        lambda constants: constants.features.leases and constants.max_log > 0,
        SometimesStep("read by a lease", "dissertation 6.4.1", read_by_lease),
    ),
    (with_feature("transfer"), SometimesStep("leadership handed over", "dissertation 3.10", leadership_transferred)),
    (with_feature("chunks"), SometimesStep("piece of a snapshot acknowledged", "paper section 7", chunk_acknowledged)),
    (with_feature("losses", "duplicates"), Sometimes("message lost or repeated", "the network", network_failed)),
    (
        lambda constants: constants.features.fsync and constants.features.restarts,
        SometimesStep("unsynced write lost", "paper figure 2", unsynced_write_lost),
    ),
    (with_feature("sessions"), Sometimes("command repeated", "dissertation 6.3", command_repeated)),
    (
        lambda constants: constants.features.pre_vote and not constants.liveness,
        SometimesStep("pre-vote refused", "dissertation 9.6", pre_vote_refused),
    ),
)

HARD_CASES: tuple[Sometimes | SometimesStep, ...] = (
    SometimesStep("older entry on a quorum", "paper figure 8", older_entry_on_quorum),
    Sometimes("leader lacks an entry of a quorum", "paper figure 8", leader_lacks_quorum_entry),
    Sometimes("two candidates in one term", "paper 5.2", two_candidates),
    SometimesStep("vote of an earlier term arrives", "paper 5.1", late_vote),
    SometimesStep("append of an earlier term arrives", "paper 5.1", late_append),
    SometimesStep("response of an earlier term arrives", "paper 5.1", late_response),
    SometimesStep("transfer of an earlier term arrives", "dissertation 3.10", late_transfer),
    SometimesStep("longer log of an older term refused", "paper 5.4.1", longer_log_refused),
    SometimesStep("shorter log refused", "paper 5.4.1", shorter_log_refused),
    Sometimes("follower syncs before its leader", "dissertation 10.2.1", follower_syncs_first),
    SometimesStep("append overlaps a snapshot", "paper section 7", append_overlaps_snapshot),
    SometimesStep("obsolete snapshot arrives", "paper figure 13", obsolete_snapshot),
    SometimesStep("obsolete snapshot discarded", "paper figure 13", snapshot_discarded),
    SometimesStep("snapshot replaces conflicting entries", "paper figure 13", snapshot_replaces_conflict),
    SometimesStep("snapshot keeps later entries", "paper figure 13", snapshot_keeps_suffix),
    SometimesStep("candidate in a joint configuration", "paper section 6", joint_candidate),
    Sometimes("read at a deposed leader", "dissertation 6.4", read_at_deposed_leader),
    Sometimes("read before the leader's first commit", "dissertation 6.4", read_before_first_commit),
    Sometimes("lease before the leader's first commit", "dissertation 6.4.1", lease_before_first_commit),
    Sometimes("committed entry forgotten", "spec.raft.incarnations", committed_entry_forgotten),
    Sometimes("two servers forgot", "spec.raft.incarnations", two_servers_forgot),
    SometimesStep("vote of an unnamed incarnation arrives", "spec.raft.incarnations", unnamed_incarnation_votes),
    Sometimes("new incarnation promoted", "spec.raft.incarnations", new_incarnation_promoted),
    Sometimes("new incarnation leads", "spec.raft.incarnations", new_incarnation_leads),
    SometimesStep("snapshot lost", "spec.raft.incarnations", snapshot_lost),
)

SITUATIONS = {situation.name: situation for situation in (*(each for _, each in BY_FEATURE), *HARD_CASES)}
