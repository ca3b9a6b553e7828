"""Correctness properties of Raft, each with its name, its source and the features it applies to.

Five properties come from figure 3 of the paper. Two concern clients: reads are linearizable, and commands are applied
exactly once. The others are the assumptions of figure 2 that implementations break most often, such as values that must
never decrease. Properties of one or two servers are declared as such, so that a model checker can cache their results.
Each is written as a search for violations, so that a counterexample can describe one: "server 2 leads term 5 without
entry 1". ``telegraft.spec.raft.situations`` names what a model must reach, so that they do not hold vacuously.

*Refinement.* The cluster behaves like a single log that grows one entry at a time (``telegraft.spec.raft.atomic_log``).
``atomic_log`` is the refinement mapping, and the explorer checks each step against that specification.

*Liveness* assumes weak fairness: messages are eventually received, entries sent and writes synced. Timeouts must occur
only at the servers that stand for election in the model; crashes and losses never have to. It requires models without
pipelining (or a leader may resend one entry forever). Fairness alone cannot prevent endless split votes, so progress is
required from any state on *once timeouts are timely* (``timely``; paper 5.6).
"""

import itertools
from collections.abc import Callable, Hashable, Iterator
from typing import TypeAlias

from telegraft.spec.language import (
    Always,
    EachPair,
    EachServer,
    EachServerStep,
    EachStep,
    Eventually,
    Property,
    no_violations,
)
from telegraft.spec.raft.atomic_log import refined_by
from telegraft.spec.raft.constants import Constants
from telegraft.spec.raft.forbidden_actions import forbidden_actions_disabled
from telegraft.spec.raft.rules import (
    all_members,
    apply_entries,
    common_length,
    configuration_of,
    incarnation_in,
    is_quorum,
    last_term,
    replaced_members,
    stable_index,
    term_at,
)
from telegraft.spec.raft.state import (
    CANDIDATE,
    LEADER,
    NOBODY,
    PRE_CANDIDATE,
    Action,
    AppendEntriesResponse,
    Command,
    Configuration,
    Entry,
    Id,
    Image,
    InstallSnapshotResponse,
    Log,
    Machine,
    RequestVoteRequest,
    Server,
    State,
    Value,
)

Problems: TypeAlias = Iterator[str]
"""Descriptions of violations, clearest first. The first one is shown with a counterexample."""

RESTARTS = ("Restart", "Forget", "Rebase")
"""The actions in which a server loses its volatile state."""


# --- formatting for descriptions of violations
# --------------------------------------------------------------------------


def value_text(value: Value) -> str:
    if isinstance(value, Command):
        return f"command {value.number} of client {value.client}"
    if isinstance(value, Configuration):
        return f"the configuration {configuration_text(value)}"
    return f"value {value}" if isinstance(value, int) else str(value)


def configuration_text(configuration: Configuration) -> str:
    """Format a configuration as ``{1 2 3}``, or a joint one as ``{1 2 & 1 2 3}`` with the new voters first."""
    names = [" ".join(map(str, voters)) for voters in (configuration.voters, configuration.outgoing) if voters]
    return "{" + " & ".join(names) + "}"


def entry_text(index: int, entry: Entry) -> str:
    return f"entry {index} ({value_text(entry.value)}, term {entry.term})"


def entry_at(log: Log, index: int) -> str:
    return entry_text(index, log[index - 1]) if index <= len(log) else f"no entry {index}"


def server_text(server: Id) -> str:
    return f"server {server}" if server != NOBODY else "nobody"


def first_difference(one: Log, other: Log) -> int:
    """Return the first index at which two logs differ."""
    pairs = enumerate(zip(one, other, strict=False), 1)
    return next((index for index, (a, b) in pairs if a != b), min(len(one), len(other)) + 1)


# --- safety: figure 3 ------------------------------------------------------------------------------------------------


@no_violations
def election_safety(constants: Constants, state: State) -> Problems:
    """At most one leader can be elected in a given term."""
    for (term, one), (other_term, other) in itertools.combinations(state.history.elections, 2):
        if term == other_term:
            yield f"servers {one} and {other} were both elected leader of term {term}"


@no_violations
def leader_append_only(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> Problems:
    """A leader never overwrites or deletes entries in its log; it only appends new entries."""
    stays = before.role == after.role == LEADER and before.current_term == after.current_term
    if stays and after.log[: len(before.log)] != before.log:
        index = first_difference(before.log, after.log)
        changed = f"it had {entry_at(before.log, index)} and has {entry_at(after.log, index)}"
        yield f"server {i} leads term {after.current_term}; {changed}"


@no_violations
def log_matching(constants: Constants, i: Id, one: Server, j: Id, other: Server) -> Problems:
    """If two logs contain an entry with the same index and term, then the logs are identical up to that index."""
    common = range(min(len(one.log), len(other.log)), 0, -1)
    last = next((index for index in common if term_at(one.log, index) == term_at(other.log, index)), 0)
    if one.log[:last] != other.log[:last]:
        differs_at = first_difference(one.log, other.log)
        yield (
            f"servers {i} and {j} both have an entry {last} of term {term_at(one.log, last)}, yet server {i} "
            f"has {entry_at(one.log, differs_at)} and server {j} has {entry_at(other.log, differs_at)}"
        )


@no_violations
def leader_completeness(constants: Constants, state: State) -> Problems:
    """An entry that is committed in a given term is in the logs of the leaders of all higher terms."""
    for i, server in enumerate(state.servers, 1):
        if server.role != LEADER:
            continue
        committed = tuple(one.entry for one in state.history.committed if one.term < server.current_term)
        if server.log[: len(committed)] != committed:
            index = first_difference(server.log, committed)
            when = f"which was committed in term {state.history.committed[index - 1].term}"
            yield f"server {i} leads term {server.current_term} without {entry_at(committed, index)}, {when}"


@no_violations
def state_machine_safety(constants: Constants, state: State) -> Problems:
    """If a server has applied an entry at an index, no other server will ever apply a different one there."""
    committed = atomic_log(state)
    for i, server in enumerate(state.servers, 1):
        applied_log = server.log[: server.commit_index]
        if applied_log != committed[: server.commit_index]:
            index = first_difference(applied_log, committed)
            yield (
                f"server {i} has applied {entry_at(server.log, index)}, and what was committed there is "
                f"{entry_at(committed, index)}"
            )
    for index in state.history.conflicts:
        yield f"two servers have applied different entries {index}"


# --- safety: durability ----------------------------------------------------------------------------------------------


def durable_log(constants: Constants, server: Server) -> Log:
    """Return the part of the log that survives any crash."""
    return server.log[: stable_index(server.disk)] if constants.features.fsync else server.log


def promised_log(constants: Constants, state: State, i: Id, incarnation: int) -> Log:
    """Return the durable log of an incarnation. One that has ended counts as a server that is down for good."""
    for one in state.history.retired:
        if (one.server, one.number) == (i, incarnation):
            return one.log
    server = state.servers[i - 1]
    return durable_log(constants, server) if server.incarnation == incarnation else ()


@no_violations
def committed_is_durable(constants: Constants, state: State) -> Problems:
    """Every committed entry is on the disks of a quorum, and stays there (5.4.3 assumes it).

    During a membership change, once the joint configuration is committed and the final one is in the leader's log, a
    quorum of the final configuration suffices, even for the entries between the two.
    """
    committed = atomic_log(state)
    deciding = state.history.deciding or constants.configuration

    def holders(index: int) -> list[Id]:
        """Return the servers whose disks hold the committed entries up to ``index``."""
        prefix = committed[:index]
        servers = range(1, constants.servers + 1)
        logs = {i: promised_log(constants, state, i, incarnation_in(deciding, i)) for i in servers}
        return [i for i, log in logs.items() if common_length([log, prefix]) == index]

    if not committed or is_quorum(deciding, holders(len(committed))):
        return
    index = next(index for index in range(1, len(committed) + 1) if not is_quorum(deciding, holders(index)))
    names = " and ".join(map(str, holders(index)))
    where = f"only on the disk of server {names}" if names else "on no server's disk"
    yield f"{entry_at(committed, index)} is committed and {where}, in the configuration {configuration_text(deciding)}"


@no_violations
def terms_ascend(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> Problems:
    """Terms never decrease along a log, and none exceeds the server's current term (dissertation, appendix B).

    Only the part of the log that may have changed is checked; other properties cover the committed entries.
    """
    if after.log is before.log:
        return
    first = max(before.commit_index, 1)
    recent = after.log[first - 1 : len(after.log)]
    for index, (one, following) in enumerate(itertools.pairwise(recent), first + 1):
        if one.term > following.term:
            yield f"server {i} has {entry_text(index, following)} after an entry of term {one.term}"
    if len(recent) and recent[-1].term > after.current_term:
        yield f"server {i} is in term {after.current_term} and has {entry_at(after.log, len(after.log))}"


@no_violations
def voted_for_itself(constants: Constants, i: Id, server: Server) -> Problems:
    """A candidate or leader has given its vote in that term to itself (5.2)."""
    if server.role in (CANDIDATE, LEADER) and server.voted_for != i:
        voted = f"voted for {server_text(server.voted_for)}"
        yield f"server {i} is {server.role} in term {server.current_term} and {voted}"


@no_violations
def committed_within_log(constants: Constants, i: Id, server: Server) -> Problems:
    """The commit index is within the log (figure 2: "min(leaderCommit, index of last new entry)")."""
    if server.commit_index > len(server.log):
        yield f"server {i} considers entry {server.commit_index} committed, but its log ends with {len(server.log)}"
    if server.commit_index < server.base_index:
        committed = f"but its commit index is {server.commit_index}"
        yield f"server {i} has dropped the entries up to {server.base_index}, {committed}"


@no_violations
def base_within_snapshot(constants: Constants, i: Id, server: Server) -> Problems:
    """The entries that the log has dropped are in a snapshot (section 7)."""
    if server.base_index > server.snapshot_index:
        ends = f"its snapshot ends with {server.snapshot_index}"
        yield f"server {i} has dropped the entries up to {server.base_index}, and {ends}"


@no_violations
def next_above_match(constants: Constants, i: Id, server: Server) -> Problems:
    """A leader never sends an entry again that it knows the follower to have."""
    for j, (next_, match) in enumerate(zip(server.next_index, server.match_index, strict=False), 1):
        if next_ <= match:
            yield f"server {i} is to send entry {next_} to server {j}, and knows that it has those up to {match}"


@no_violations
def well_formed(constants: Constants, i: Id, server: Server) -> Problems:
    """Votes, reads and leases end with the role that they belong to, and timers stay in their ranges."""
    if server.votes and server.role not in (PRE_CANDIDATE, CANDIDATE):
        yield f"server {i} is {server.role} and counts votes"
    if server.role != LEADER and (server.waiting or server.reads or server.lease):
        yield f"server {i} is {server.role} and holds reads or a lease"
    if server.elapsed > constants.election_timeout or server.lease < 0 or server.round_age > constants.lease:
        yield f"a timer of server {i} has run past its end"


@no_violations
def promises_backed(constants: Constants, state: State) -> Problems:
    """Terms, votes and acknowledged entries are "updated on stable storage before responding" (figure 2), and only the
    entries of a term's leader are acknowledged. A broken promise shows here long before it loses an entry."""
    for i, server in enumerate(state.servers, 1):
        has_own_vote = server.role == LEADER or (server.role == CANDIDATE and i in server.votes)
        if has_own_vote and server.disk and server.disk[0].current_term < server.current_term:
            yield f"server {i} counts its own vote in term {server.current_term} before it is durable"
    forgetful = {one.server for one in state.history.retired}
    for message in state.messages:
        if message.source in forgetful:
            continue  # an earlier incarnation may have sent it
        disk = state.servers[message.source - 1].disk
        is_proposal = isinstance(message, RequestVoteRequest) and message.pre_vote
        if disk and disk[0].current_term < message.term and not is_proposal:
            yield f"server {message.source} has sent a message of term {message.term} before that term is durable"
        match message:
            case AppendEntriesResponse(success=True) | InstallSnapshotResponse():
                yield from _false_acknowledgement(constants, state, message)


def _false_acknowledgement(
    constants: Constants, state: State, message: AppendEntriesResponse | InstallSnapshotResponse
) -> Problems:
    follower = state.servers[message.source - 1]
    leader = state.servers[message.dest - 1]
    index = message.match_index
    if (message.term, message.dest) not in state.history.elections:
        yield f"server {message.source} confirms server {message.dest} in term {message.term}, which it never led"
    is_current = leader.role == LEADER and leader.current_term == follower.current_term == message.term
    if is_current and common_length([durable_log(constants, follower), leader.log]) < index:
        yield f"server {message.source} has acknowledged the leader's entry {index}, which is not on its disk"


# --- safety: numbers that never go back ------------------------------------------------------------------------------


@no_violations
def term_monotonic(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> Problems:
    """currentTerm "increases monotonically" (figure 2), except that a crash may lose a term that was not durable."""
    if action.name not in RESTARTS and after.current_term < before.current_term:
        yield f"server {i} was in term {before.current_term} and is in term {after.current_term}"


@no_violations
def one_vote_per_term(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> Problems:
    """A server never changes or withdraws its vote within a term (5.2)."""
    same_term = action.name not in RESTARTS and after.current_term == before.current_term
    if same_term and before.voted_for not in (NOBODY, after.voted_for):
        now = f"and now for {server_text(after.voted_for)}"
        yield f"server {i} voted for {server_text(before.voted_for)} in term {after.current_term}, {now}"


@no_violations
def durable_promises(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> Problems:
    """Even across crashes, the term on disk never decreases and the vote on disk in a term stays (figure 2)."""
    if after.has_forgotten or after.incarnation != before.incarnation:
        return  # the promises were those of an incarnation that has ended
    old: Image | Server = before.disk[0] if constants.features.fsync else before
    new: Image | Server = after.disk[0] if constants.features.fsync else after
    if new.current_term < old.current_term:
        yield f"the disk of server {i} had term {old.current_term} and has term {new.current_term}"
    if new.current_term == old.current_term and old.voted_for not in (NOBODY, new.voted_for):
        votes = f"for {server_text(old.voted_for)}, and has one for {server_text(new.voted_for)}"
        yield f"the disk of server {i} had its vote in term {new.current_term} {votes}"


@no_violations
def commit_monotonic(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> Problems:
    """commitIndex "increases monotonically" (figure 2), until the server restarts."""
    if action.name not in RESTARTS and after.commit_index < before.commit_index:
        yield f"server {i} had committed up to entry {before.commit_index}, and now up to {after.commit_index}"


@no_violations
def match_monotonic(constants: Constants, i: Id, before: Server, action: Action, after: Server) -> Problems:
    """The matchIndex of a member never shrinks within a leader's term, while the member is in the cluster."""
    if not (before.role == after.role == LEADER and before.current_term == after.current_term):
        return
    old = configuration_of(before.log, constants.configuration)
    new = configuration_of(after.log, constants.configuration)
    members = set(all_members(old)) - replaced_members(old, new)
    for j in all_members(new):
        known = before.match_index[j - 1]
        match = after.match_index[j - 1]
        if j in members and match < known:
            yield f"server {i} knew that server {j} has the entries up to {known}, and now knows of {match}"


# --- safety: clients -------------------------------------------------------------------------------------------------


@no_violations
def linearizable_reads(constants: Constants, state: State) -> Problems:
    """A read is answered at an index that is not below what was committed when it was requested (dissertation 6.4)."""
    served = state.history.served
    if served is not None and served.read_index < served.floor:
        floor_text = f"and {served.floor} were committed when it was requested"
        yield f"a read was answered as of entry {served.read_index}, {floor_text}"


@no_violations
def leases_exclude_leaders(constants: Constants, i: Id, one: Server, j: Id, other: Server) -> Problems:
    """While a leader holds a lease, no other server leads a later term (dissertation 6.4.1), so its lease reads cannot
    miss a committed entry."""
    for (holder_id, holder), (rival_id, rival) in (((i, one), (j, other)), ((j, other), (i, one))):
        if holder.role == rival.role == LEADER and holder.lease > 0 and rival.current_term > holder.current_term:
            lease = f"a lease of term {holder.current_term} for {holder.lease} more ticks"
            yield f"server {holder_id} holds {lease}, while server {rival_id} leads term {rival.current_term}"


@no_violations
def exactly_once(constants: Constants, i: Id, server: Server) -> Problems:
    """At a server no command takes effect twice, the commands of each client take effect in their order, and the newest
    committed command of each client has taken effect (dissertation 6.3)."""
    assert server.machine is not None
    effects = server.machine.effects
    committed = [entry.value for entry in server.log[: server.commit_index] if isinstance(entry.value, Command)]
    for client in sorted({command.client for command in (*committed, *effects)}):
        requested = [command for command in committed if command.client == client]
        done = [command for command in effects if command.client == client]
        if done == sorted(set(done)) and requested and done[-1:] == [max(requested)]:
            continue

        for command in dict.fromkeys(done):
            if done.count(command) > 1:
                yield f"server {i} has applied {done.count(command)} times: {value_text(command)}"
        for command in requested:
            if command not in done:
                yield f"server {i} has not applied {value_text(command)}, which is committed"
        yield f"server {i} has applied, in this order: {', '.join(map(value_text, done))}"


# --- refinement: one log that only grows -----------------------------------------------------------------------------


def atomic_log(state: State) -> Log:
    """Return the cluster's committed entries as one log, the abstraction that ``spec/raft/atomic_log.py`` specifies."""
    return tuple(one.entry for one in state.history.committed)


@no_violations
def machine_follows_atomic_log(constants: Constants, state: State) -> Problems:
    """Every server's state machine equals the result of applying the committed log up to its commit index."""
    committed = atomic_log(state)
    for i, server in enumerate(state.servers, 1):
        expected = apply_entries(Machine(), committed[: server.commit_index])
        if server.machine is None or server.machine == expected:
            continue
        done, wanted = (", ".join(map(value_text, one.effects)) or "nothing" for one in (server.machine, expected))
        what = f"done {done}, and should have done {wanted}" if done != wanted else "lost its client sessions"
        yield f"server {i} has applied the entries up to {server.commit_index}; its state machine has {what}"


@no_violations
def refines_atomic_log(constants: Constants, before: State, action: Action, after: State) -> Problems:
    """A step can only append to the cluster's committed log, and every server has applied a prefix of that log."""
    if refined_by(before, after):
        return
    old = atomic_log(before)
    new = atomic_log(after)
    if new[: len(old)] != old:
        index = first_difference(old, new)
        yield f"the atomic log had {entry_at(old, index)} and has {entry_at(new, index)}"
    yield from state_machine_safety.problems(constants, after)  # type: ignore[attr-defined]
    yield from machine_follows_atomic_log.problems(constants, after)  # type: ignore[attr-defined]
    yield "the step neither appends to the atomic log nor leaves it unchanged"


# --- liveness --------------------------------------------------------------------------------------------------------


def fair(constants: Constants, action: Action) -> Hashable | None:
    """Return the fairness class of an action, or None if it need never happen. Each server's kinds of steps and each
    message have their own class, so that none of them can be postponed forever."""
    match action.name:
        case "Receive" | "Fsync" | "Install" | "BeginRound" | "SendSnapshot":
            return action
        case "AppendEntries":
            return (action.name, action.server, action.arguments[0])
        case "Timeout":
            return (action.name, action.server) if action.server in constants.standing else None
    return None


def timely(constants: Constants, state: State, action: Action) -> bool:
    """The timing assumption: a timeout interrupts neither an election nor a working leader, and it occurs first at a
    server with the best log. Randomized timeouts make this true sooner or later."""
    if action.name != "Timeout":
        return True
    is_busy = state.messages or any(len(server.disk) > 1 for server in state.servers)
    if is_busy or any(newest_leaders(state)):
        return False
    ranks = {i: (last_term(server.log), len(server.log)) for i, server in enumerate(state.servers, 1)}
    return all(ranks[action.server] >= ranks[i] for i in constants.standing)


def has_term_to_spare(constants: Constants, state: State) -> bool:
    """The bounds leave room for one more election."""
    return all(server.current_term < constants.max_term for server in state.servers)


def always(*arguments: object) -> bool:
    return True


@no_violations
def has_leader(constants: Constants, state: State) -> Problems:
    if not any(server.role == LEADER for server in state.servers):
        servers = enumerate(state.servers, 1)
        roles = ", ".join(f"server {i} is {server.role} in term {server.current_term}" for i, server in servers)
        yield f"there is no leader: {roles}"


def newest_leaders(state: State) -> Iterator[tuple[Id, Server]]:
    """Yield the leader of the newest term, if there is one."""
    newest = max(server.current_term for server in state.servers)
    for i, server in enumerate(state.servers, 1):
        if server.role == LEADER and server.current_term == newest:
            yield i, server


@no_violations
def committed_everything(constants: Constants, state: State) -> Problems:
    """The leader of the newest term, if there is one, has committed its whole log."""
    for i, server in newest_leaders(state):
        if len(server.log) > server.commit_index:
            pending = entry_at(server.log, server.commit_index + 1)
            yield f"server {i} leads term {server.current_term}, and {pending} is not committed"


def has_uncommitted_entry(constants: Constants, state: State) -> bool:
    """The newest leader has an entry that is not committed. Without no-ops, it must be one of its own term."""
    return any(
        len(server.log) > server.commit_index
        and (constants.features.no_op or last_term(server.log) == server.current_term)
        for _, server in newest_leaders(state)
    )


@no_violations
def change_completed(constants: Constants, state: State) -> Problems:
    """No membership change is in progress at the newest leader."""
    for i, server in newest_leaders(state):
        configuration = configuration_of(server.log, constants.configuration)
        if configuration.outgoing:
            groups = configuration_text(configuration)
            yield f"server {i} leads term {server.current_term} and is still in the joint configuration {groups}"


def change_in_progress(constants: Constants, state: State) -> bool:
    return not change_completed(constants, state)


# --- the table -------------------------------------------------------------------------------------------------------

ModelFilter = Callable[[Constants], bool]


def with_feature(*features: str) -> ModelFilter:
    """Return a predicate on constants that is true for models with any of these features enabled."""
    return lambda constants: any(getattr(constants.features, feature) for feature in features)


def _checks_liveness(constants: Constants) -> bool:
    return constants.liveness


def _checks_refinement(constants: Constants) -> bool:
    return constants.refinement


def _is_directed(constants: Constants) -> bool:
    """Directed models end soon after their hard case, so they also check the causes of later violations."""
    return bool(constants.prefix)


def _progress(name: str, source: str, after: Callable[..., bool], holds: Callable[..., bool]) -> Eventually:
    """Return a liveness property. Traffic, requests and faults may pause at their bounds, but terms may not run out."""
    capacities = ("max_messages", "max_copies", "max_writes", "max_rounds", "max_log", "max_requests")
    return Eventually(
        name,
        source,
        after,
        holds=holds,
        fair=fair,
        assumes=timely,
        capacities=(*capacities, "max_restarts", "max_losses"),
    )


PROPERTIES: tuple[tuple[ModelFilter, Property], ...] = (
    (always, Always("election safety", "paper figure 3", election_safety)),
    (always, EachServerStep("leader append-only", "paper figure 3", leader_append_only)),
    (always, EachPair("log matching", "paper figure 3", log_matching)),
    (always, Always("leader completeness", "paper figure 3", leader_completeness)),
    (always, Always("state machine safety", "paper figure 3", state_machine_safety)),
    (always, Always("committed is durable", "paper 5.4.3", committed_is_durable)),
    (always, EachServerStep("terms ascend along a log", "dissertation appendix B", terms_ascend)),
    (always, EachServer("candidates voted for themselves", "paper 5.2", voted_for_itself)),
    (always, EachServer("committed within the log", "paper figure 2", committed_within_log)),
    (with_feature("snapshots"), EachServer("base within the snapshot", "paper section 7", base_within_snapshot)),
    (always, EachServer("next above match", "paper figure 2", next_above_match)),
    (always, EachServerStep("term never goes back", "paper figure 2", term_monotonic)),
    (always, EachServerStep("one vote per term", "paper 5.2", one_vote_per_term)),
    (always, EachServerStep("commit index never goes back", "paper figure 2", commit_monotonic)),
    (always, EachServerStep("match index never goes back", "paper figure 2", match_monotonic)),
    (always, EachServerStep("durable promises stand", "paper figure 2", durable_promises)),
    (_checks_refinement, EachStep("refines one log that only grows", "spec.raft.atomic_log", refines_atomic_log)),
    (with_feature("reads", "leases"), Always("linearizable reads", "dissertation 6.4", linearizable_reads)),
    (with_feature("leases"), EachPair("leases exclude other leaders", "dissertation 6.4.1", leases_exclude_leaders)),
    (with_feature("sessions"), Always("machines follow the one log", "the atomic log", machine_follows_atomic_log)),
    (with_feature("sessions"), EachServer("exactly once", "dissertation 6.3", exactly_once)),
    (_is_directed, Always("promises are backed", "paper figure 2", promises_backed)),
    (_is_directed, EachServer("servers are well formed", "paper figure 2", well_formed)),
    (_is_directed, EachServer("forbidden actions are disabled", "paper figure 2", forbidden_actions_disabled)),
    (_checks_liveness, _progress("a leader emerges", "paper 5.2", has_term_to_spare, has_leader)),
    (
        _checks_liveness,
        _progress("what is accepted commits", "paper 5.3", has_uncommitted_entry, committed_everything),
    ),
    (
        lambda constants: _checks_liveness(constants) and constants.features.membership,
        _progress("a change of the group ends", "paper section 6", change_in_progress, change_completed),
    ),
)
"""Each property, with a predicate that selects the models it applies to."""
