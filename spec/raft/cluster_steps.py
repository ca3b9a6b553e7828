"""Cluster-level steps: enumerate a server's actions and apply them to the server, the network and the history.

``candidates`` lists the actions that a server might take; ``server_step`` applies one, and raises ``Disabled`` if a
guard of ``telegraft.spec.raft.server_actions`` fails. The history records what the properties need and no server
remembers: who was elected, which entries were committed, and which read was served.
"""

from collections.abc import Iterator

from telegraft.spec.raft.constants import Constants
from telegraft.spec.raft.network import canonical_order, deliverable, network_step, remove_message
from telegraft.spec.raft.rules import configuration_of, incarnation_in, last_term, naming
from telegraft.spec.raft.server_actions import apply_action
from telegraft.spec.raft.state import (
    LEADER,
    Action,
    Command,
    Committed,
    Configuration,
    History,
    Id,
    Message,
    RequestVoteRequest,
    Retired,
    Served,
    Server,
    State,
)
from telegraft.spec.raft.step_builder import StepResult, require


def cluster_step(constants: Constants, state: State, action: Action) -> State:
    """Return the state after an action of a server or of the network, or raise ``Disabled``."""
    if not action.server:
        messages = network_step(constants, state.messages, action)
        return state._replace(messages=messages, history=count_action(state.history, action))
    i = action.server
    require(1 <= i <= constants.servers, f"there is no server {i}")
    server, messages, history = server_step(constants, i, state.servers[i - 1], state.messages, state.history, action)
    return State((*state.servers[: i - 1], server, *state.servers[i:]), messages, history)


def server_step(
    constants: Constants, i: Id, server: Server, messages: tuple[Message, ...], history: History, action: Action
) -> tuple[Server, tuple[Message, ...], History]:
    """Return server ``i``, the network and the history after an action of that server, or raise ``Disabled``."""
    if action.name in ("Receive", "Disregard"):
        (message,) = action.arguments
        require(message in messages, "there is no such message")
        require(message.dest == i, "the message is for another server")  # type: ignore[attr-defined]
        require(message in deliverable(constants, messages), "an earlier message of that sender comes first")
        messages = remove_message(messages, message)  # type: ignore[arg-type]
    outcome = apply_action(constants, i, server, action, len(history.committed))
    if outcome.sent:
        messages = canonical_order(constants, (*messages, *outcome.sent))
    return outcome.server, messages, update_history(constants, i, server, history, action, outcome)


# --- the history -----------------------------------------------------------------------------------------------------


def update_history(
    constants: Constants, i: Id, before: Server, history: History, action: Action, outcome: StepResult
) -> History:
    """Return the history with the elections, commits, reads and counts from an action of server ``i`` recorded."""
    after = outcome.server
    if action.name in ("Forget", "Reincarnate"):
        history = _retire(i, before, history)
    if action.name == "Reincarnate":
        used = [one.number for one in history.retired if one.server == i]
        require(after.incarnation not in used, "the server has been this incarnation before")

    if after.role == LEADER and (before.role != LEADER or before.current_term != after.current_term):
        history = history._replace(elections=tuple(sorted({*history.elections, (after.current_term, i)})))
    for index in range(before.commit_index + 1, after.commit_index + 1):
        if index > len(after.log):
            break  # it considers an entry committed that it does not have: a property is violated
        entry = after.log[index - 1]
        if index > len(history.committed):
            history = history._replace(committed=(*history.committed, Committed(after.current_term, entry)))
            if constants.features.membership:
                history = history._replace(deciding=configuration_of(after.log, constants.configuration))
        elif history.committed[index - 1].entry != entry:
            # A snapshot that was stored and not installed proves nothing about a log with other entries.
            require(action.name != "Restart" or index <= after.base_index, "the snapshot holds other entries")
            history = history._replace(conflicts=tuple(sorted({*history.conflicts, index})))
    for read in outcome.served:
        served = Served(read.read_index, read.floor)
        if history.served is None or history.served.read_index >= history.served.floor:  # a stale one is kept
            history = history._replace(served=served)
    return count_action(_advance_clock(constants, i, history, action), action)


def _retire(i: Id, server: Server, history: History) -> History:
    """Return the history with the end of the server's incarnation recorded, unless that has ended already."""
    if server.has_forgotten:
        return history
    durable = server.disk[0] if server.disk else server
    return history._replace(retired=tuple(sorted((*history.retired, Retired(i, server.incarnation, durable.log)))))


def count_action(history: History, action: Action) -> History:
    """Return the history with the action counted if it is a restart, network fault or request, which models limit."""
    match action.name:
        case "Restart" | "Forget" | "Rebase":
            return history._replace(restarts=history.restarts + 1)
        case "DropMessage" | "DuplicateMessage":
            return history._replace(losses=history.losses + 1)
        case "ReadRequest" | "LeaseRead" | "Reconfigure" | "Transfer" | "StepDown":
            return history._replace(requests=history.requests + 1)
    return history


def _advance_clock(constants: Constants, i: Id, history: History, action: Action) -> History:
    """Return the history with server ``i``'s clock advanced if the action is a ``Tick``. The slowest clock reads 0."""
    if action.name != "Tick":
        return history
    clocks = (*history.clocks[: i - 1], history.clocks[i - 1] + 1, *history.clocks[i:])
    require(max(clocks) - min(clocks) <= constants.max_drift, "this clock would be too far ahead of the slowest")
    return history._replace(clocks=tuple(clock - min(clocks) for clock in clocks))


# --- which actions a server might take -------------------------------------------------------------------------------


def candidates(
    constants: Constants, i: Id, server: Server, messages: tuple[Message, ...], history: History
) -> Iterator[Action]:
    """Yield the actions that server ``i`` might take; the caller must still check whether each is enabled.

    The ``Restart`` actions yielded here reset the commit index to the end of the compacted part of the log. An
    implementation may recover a higher commit index, which ``server_step`` also accepts and directed models try.
    """
    features = constants.features
    leads = server.role == LEADER
    if not leads:
        yield Action("Timeout", i)
        if features.membership and constants.tracks_leader:
            yield Action("Abandon", i)

    for message in deliverable(constants, messages):
        if message.dest == i:
            yield Action("Receive", i, (message,))
            if isinstance(message, RequestVoteRequest) and (features.pre_vote or features.leases):
                yield Action("Disregard", i, (message,))
    if leads:
        yield from _leader_candidates(constants, i, server)
        yield from _replacements(constants, i, server, history)
    if i in constants.forgetful:
        yield from _losses(constants, i, server)
    yield from _storage_candidates(constants, i, server)
    if features.leases:
        yield Action("Tick", i)


def _losses(constants: Constants, i: Id, server: Server) -> Iterator[Action]:
    if server.has_forgotten:
        yield Action("Reincarnate", i, (server.incarnation + 1,))
        return

    for length in range(len(server.log) + 1):
        lowest_term = max(last_term(server.log[:length]), constants.initial_term)
        for term in range(lowest_term, server.current_term + 1):
            yield Action("Forget", i, (term, length))
    if constants.features.snapshots:
        for index in range(server.commit_index + 1):
            yield Action("Rebase", i, (index, index, index))


def _replacements(constants: Constants, i: Id, leader: Server, history: History) -> Iterator[Action]:
    """Yield the next of the three membership changes that replace each dead incarnation."""
    successors = {one.server: one.number + 1 for one in history.retired}
    for j, successor in successors.items():
        current = configuration_of(leader.log, constants.configuration)
        is_named = incarnation_in(current, j) == successor
        voters = set(current.voters)
        incarnations = dict(current.incarnations)
        if j in voters and not is_named:
            voters.remove(j)
        elif j in current.learners and not is_named:
            incarnations[j] = successor
        elif j in current.learners and leader.match_index[j - 1]:
            voters.add(j)
        else:
            continue

        learners = {*current.learners, j} - voters
        configuration = tuple(sorted(voters)), tuple(sorted(learners)), tuple(sorted(incarnations.items()))
        yield Action("Reconfigure", i, configuration)


def _storage_candidates(constants: Constants, i: Id, server: Server) -> Iterator[Action]:
    features = constants.features
    if features.restarts:
        for image in range(max(len(server.disk), 1)):
            base_index = server.disk[image].base_index if features.fsync else server.base_index
            yield Action("Restart", i, (image, base_index))
            known = max(server.commit_index, server.snapshot_index)
            if constants.prefix and known > base_index:
                yield Action("Restart", i, (image, known))
    for writes in range(1, len(server.disk)):
        yield Action("Fsync", i, (writes,))

    if features.snapshots and server.commit_index > server.snapshot_index:
        yield Action("Compact", i, (server.commit_index, server.commit_index))
    if server.receiving is not None:
        yield Action("Install", i)
        if features.chunks:
            yield Action("Store", i)
            yield Action("Acknowledge", i)


def _leader_candidates(constants: Constants, i: Id, server: Server) -> Iterator[Action]:
    features = constants.features
    if features.sessions:
        for client in range(1, constants.clients + 1):
            for number in range(1, constants.values + 1):
                yield Action("ClientRequest", i, (Command(client, number),))
    else:
        for value in range(1, constants.values + 1):
            yield Action("ClientRequest", i, (value,))

    for j in range(1, constants.servers + 1):
        if j != i and (not constants.links or (i, j) in constants.links):
            for prev_log_index, count in _windows(constants, server, j):
                yield Action("AppendEntries", i, (j, prev_log_index, count))
            if server.base_index > server.match_index[j - 1]:
                yield Action("SendSnapshot", i, (j,))
            if features.transfer:
                yield Action("Transfer", i, (j,))

    if features.membership:
        current = configuration_of(server.log, constants.configuration)
        for voters in constants.groups:
            incarnations = naming(Configuration(voters), current.incarnations).incarnations
            if voters != current.voters and incarnations:
                yield Action("Reconfigure", i, (voters, (), incarnations))
            elif voters != current.voters:
                yield Action("Reconfigure", i, (voters, ()))
    if features.check_quorum or features.membership:
        yield Action("StepDown", i)

    if features.reads:
        yield Action("ReadRequest", i)
    if constants.has_rounds:
        yield Action("BeginRound", i)
    if features.reads and features.membership:
        yield Action("ServeReads", i)
    if features.leases:
        yield Action("LeaseRead", i)


def _windows(constants: Constants, server: Server, j: Id) -> Iterator[tuple[int, int]]:
    """Yield each append that a leader may send to ``j``, as (prevLogIndex, number of entries)."""
    if constants.features.pipelining:
        for prev_log_index in range(max(server.match_index[j - 1], server.base_index), len(server.log) + 1):
            for count in range(min(constants.max_entries, len(server.log) - prev_log_index) + 1):
                yield prev_log_index, count
    else:
        prev_log_index = server.next_index[j - 1] - 1
        yield prev_log_index, max(min(len(server.log) - prev_log_index, constants.max_entries), 0)
