"""The rules of Raft as small pure functions.

The actions of ``telegraft.spec.raft.server_actions`` use them. They are separate so that symbolic execution can compare
each with the implementation (``telegraft model contracts``). They follow the paper literally, counting and comparing
where the implementation sorts and slices.
"""

from collections.abc import Collection, Iterable, Sequence

from telegraft.spec.raft.state import (
    FIRST_INCARNATION,
    Command,
    Configuration,
    Entry,
    Id,
    Image,
    Incarnations,
    Log,
    Machine,
)

# --- quorums (paper 5.2, 5.3, 6) -------------------------------------------------------------------------------------


def is_majority(voters: Collection[Id], agreeing: Iterable[Id]) -> bool:
    """Return whether more than half of the voters agree; an empty set of voters has no majority (raft.tla, Quorum)."""
    return 2 * sum(1 for voter in voters if voter in set(agreeing)) > len(voters)


def is_quorum(configuration: Configuration, agreeing: Collection[Id]) -> bool:
    """Return whether a majority of the voters agree, and in a joint configuration also a majority of the outgoing
    voters (section 6)."""
    return is_majority(configuration.voters, agreeing) and (
        not configuration.outgoing or is_majority(configuration.outgoing, agreeing)
    )


def quorum_index(configuration: Configuration, reached: Sequence[int]) -> int:
    """Return the greatest index that a quorum has reached; server ``id`` has reached ``reached[id - 1]``."""
    return max(
        index
        for index in (0, *reached)
        if index == 0 or is_quorum(configuration, [i + 1 for i, here in enumerate(reached) if here >= index])
    )


# --- logs (paper 5.3, 5.4) -------------------------------------------------------------------------------------------


def term_at(log: Log, index: int) -> int:
    """Return the term of the entry at ``index``, or 0 for index 0 (raft.tla, LastTerm and prevLogTerm)."""
    return log[index - 1].term if index else 0


def last_term(log: Log) -> int:
    return term_at(log, len(log))


def is_up_to_date(last_log_term: int, last_log_index: int, own_last_term: int, own_last_index: int) -> bool:
    """Return whether a candidate's log is at least as up-to-date as the voter's own (5.4.1). The log with the later
    last term is more up-to-date; if the last terms are equal, the longer one is."""
    if last_log_term != own_last_term:
        return last_log_term > own_last_term
    return last_log_index >= own_last_index


def grants_vote(term: int, candidate: Id, current_term: int, voted_for: Id, up_to_date: bool) -> bool:
    """Return whether a server votes for the candidate: the terms match, the server has not voted for another, and the
    candidate's log is up to date (Raft paper, figure 2, RequestVote rules 1 and 2)."""
    return term == current_term and voted_for in (0, candidate) and up_to_date


def log_is_ok(log: Log, prev_log_index: int, prev_log_term: int) -> bool:
    """Return whether the log has an entry of ``prev_log_term`` at ``prev_log_index`` (AppendEntries rule 2; logOk)."""
    return prev_log_index <= len(log) and term_at(log, prev_log_index) == prev_log_term


def with_entries(log: Log, prev_log_index: int, entries: Log) -> Log:
    """Return the log with ``entries`` merged in one by one, as in raft.tla (AppendEntries rules 3 and 4). A conflict
    deletes the old entry and all that follow; new entries are appended; without a conflict, nothing is deleted."""
    index = prev_log_index
    for entry in entries:
        index += 1
        if index <= len(log) and log[index - 1].term != entry.term:
            log = log[: index - 1]
        if index > len(log):
            log += (entry,)
    return log


def common_length(logs: Sequence[Log]) -> int:
    """Return the length of the longest common prefix of the logs."""
    length = min(map(len, logs))
    while any(log[:length] != logs[0][:length] for log in logs):
        length -= 1
    return length


def stable_index(disk: Sequence[Image]) -> int:
    """Return the index up to which the log survives any crash: the common prefix of all possible disk contents."""
    return common_length([image.log for image in disk])


# --- commitment (paper 5.4.2) ----------------------------------------------------------------------------------------


def next_commit_index(commit_index: int, agreed_index: int, agreed_term: int, current_term: int) -> int:
    """Return a leader's new commit index: ``agreed_index``, which a quorum has stored, if that is higher and its entry
    is of the leader's term; otherwise the unchanged ``commit_index``."""
    return agreed_index if agreed_index > commit_index and agreed_term == current_term else commit_index


# --- configurations (paper section 6) --------------------------------------------------------------------------------


def configuration_index(log: Log) -> int:
    """Return the index of the latest configuration in the log, committed or not; 0 for the initial one."""
    if not isinstance(log, tuple):
        return log.configuration_index  # a long log that remembers it: see ``Log``
    return next((index for index in range(len(log), 0, -1) if isinstance(log[index - 1].value, Configuration)), 0)


def configuration_of(log: Log, initial: Configuration) -> Configuration:
    index = configuration_index(log)
    value = log[index - 1].value if index else initial
    assert isinstance(value, Configuration)
    return value


def configuration_before_change(log: Log, initial: Configuration) -> Configuration:
    """Return the configuration in force before the latest membership change, that is, before its joint phase."""
    log = log[: max(configuration_index(log) - 1, 0)]
    while configuration_of(log, initial).outgoing:
        log = log[: configuration_index(log) - 1]
    return configuration_of(log, initial)


def all_voters(configuration: Configuration) -> tuple[Id, ...]:
    """Return all servers with a vote, in the new or in the outgoing set, ascending."""
    return tuple(sorted({*configuration.voters, *configuration.outgoing}))


def all_members(configuration: Configuration) -> tuple[Id, ...]:
    return tuple(sorted({*configuration.voters, *configuration.outgoing, *configuration.learners}))


def incarnation_in(configuration: Configuration, i: Id) -> int:
    """Return the incarnation of member ``i`` that the configuration names."""
    return dict(configuration.incarnations).get(i, FIRST_INCARNATION)


def named_incarnation(log: Log, initial: Configuration, i: Id) -> int:
    """Return the incarnation of ``i`` that is a member, or else was one before the latest change."""
    configuration = configuration_of(log, initial)
    if i not in all_members(configuration):
        configuration = configuration_before_change(log, initial)
    return incarnation_in(configuration, i)


def naming(configuration: Configuration, incarnations: Iterable[tuple[Id, int]]) -> Configuration:
    """Return the configuration with those of the incarnations that are of its members."""
    numbers = dict(incarnations)
    members = sorted(numbers.keys() & all_members(configuration))
    return configuration._replace(incarnations=tuple((i, numbers[i]) for i in members))


def joint(
    current: Configuration, voters: tuple[Id, ...], learners: tuple[Id, ...], incarnations: Incarnations = ()
) -> Configuration:
    """Return the configuration that starts a membership change. It is joint unless only the learners change."""
    if voters == current.voters:
        return Configuration(voters, (), learners, incarnations)
    outgoing = naming(Configuration(current.voters), current.incarnations)
    return naming(Configuration(voters, current.voters, learners), (*outgoing.incarnations, *incarnations))


def final(configuration: Configuration) -> Configuration:
    """Return the configuration that ends a membership change: the joint one without its outgoing voters."""
    return naming(configuration._replace(outgoing=()), configuration.incarnations)


def replaced_members(old: Configuration, new: Configuration) -> set[Id]:
    """Return the members of both configurations of which they name different incarnations."""
    differing = {i for i, _ in set(old.incarnations) ^ set(new.incarnations)}
    return differing.intersection(all_members(old), all_members(new))


# --- the state machine (dissertation 6.3) ----------------------------------------------------------------------------


def is_new_command(last_number: int, number: int) -> bool:
    """Return whether a client's command has not been applied yet: a client numbers its commands in order, and repeats
    the number when it retries."""
    return number > last_number


def apply_entries(machine: Machine, entries: Iterable[Entry]) -> Machine:
    """Return the state machine after these entries. Only a ``Command`` changes it."""
    effects = list(machine.effects)
    sessions = dict(machine.sessions)
    for entry in entries:
        command = entry.value
        if isinstance(command, Command) and is_new_command(sessions.get(command.client, 0), command.number):
            effects.append(command)
            sessions[command.client] = command.number
    return Machine(tuple(effects), tuple(sorted(sessions.items())))
