"""The refinement mapping: follows each step of ``telegraft.spec.raft`` with actions of the proved protocol.

The mapping only chooses actions and their arguments. The guards that it must pass are the functions of
``telegraft.spec.raft_protocol.actions`` that the solver reads. After each step, the protocol agrees with the server on
its durable term, vote and log, on its leadership, on what it has committed and on the reads that it has served, so the
theorems hold for the behavior so far. A bug shows at its first wrong step, which may be long before it loses an entry.

Each incarnation is a server of its own in the protocol. One that has forgotten takes no further action.

Lease reads, sessions and the contents of snapshots have no counterpart in the protocol.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Sequence
from contextlib import suppress
from copy import copy
from typing import NamedTuple

from telegraft.spec.language import Disabled
from telegraft.spec.raft.constants import Constants
from telegraft.spec.raft.state import (
    LEADER,
    NOBODY,
    Action,
    AppendEntriesRequest,
    Configuration,
    Id,
    Image,
    InstallSnapshot,
    Log,
    Read,
    Server,
)
from telegraft.spec.raft.step_builder import StepResult
from telegraft.spec.raft_protocol import actions
from telegraft.spec.raft_protocol.state import State
from telegraft.spec.raft_protocol.values import Round, is_prefix, last_term, server_of


class LeavesProtocol(Exception):
    """No actions of the proved protocol match a step of the specification."""


class ServerStep(NamedTuple):
    """An action that one server of ``telegraft.spec.raft`` took."""

    before: Server
    action: Action
    outcome: StepResult


class Refinement:
    """The state of the protocol after one behavior of ``spec/raft``. It is of no use after ``LeavesProtocol``."""

    def __init__(self, constants: Constants) -> None:
        self.constants = constants
        self.state = State(frozenset(range(1, constants.servers + 1)), frozenset(constants.configuration.voters))
        self.taken: Counter[str] = Counter()  # actions of the protocol, by name
        self._open_rounds: dict[int, frozenset[Round]] = {}  # by term: started, and not served yet
        self._incarnations: dict[Id, tuple[int, ...]] = {i: (i,) for i in self.state.servers}  # as servers, in order
        self._void_votes: frozenset[tuple[int, int, Id]] = frozenset()  # voter, term, node; cast by a predecessor

    def copy(self) -> Refinement:
        """Return an independent state, which adds to the same count of actions."""
        other = copy(self)
        other.state = self.state.copy()
        other._open_rounds = dict(self._open_rounds)
        other._incarnations = dict(self._incarnations)
        return other

    def key(self) -> Hashable:
        tables = tuple(frozenset(table.items()) for table in self.state.tables.values())
        return tables, self.state.servers, self._void_votes

    def follow(self, step: ServerStep) -> None:
        """Take the actions that match a step, or raise ``LeavesProtocol``."""
        node = step.action.server
        after = step.outcome.server
        if after.has_forgotten:
            return

        i = server_of(node, after.incarnation)
        *earlier_writes, disk = _durable_writes(step)
        if i not in self.state.servers:
            self._add_incarnation(node, i, disk)
        for image in earlier_writes:
            self._write_term_and_vote(node, i, image)
            self._write_log(i, image.log)

        # A sole voter without fsync campaigns, wins, appends and commits in one step, so the order matters.
        self._write_term_and_vote(node, i, disk)
        if after.role == LEADER:
            self._lead(node, i, step.before, after, disk.log)
        else:
            self._write_log(i, disk.log)

        self._apply(i, after)
        self._read(i, step)

    def _take(self, action: Callable[..., None], *arguments: object) -> None:
        try:
            action(self.state, *arguments)
        except Disabled as guard:
            raise LeavesProtocol(f"{action.__name__} requires that {guard}") from None
        self.taken[action.__name__] += 1

    # --- the disk ----------------------------------------------------------------------------------------------------

    def _add_incarnation(self, node: Id, i: Id, inherited: Image) -> None:
        """Lead a new, empty server to the term and the log that it has inherited."""
        s = self.state
        s.servers |= {i}
        self._incarnations[node] += (i,)

        if inherited.log:
            self._take(actions.advance_term, i, last_term(inherited.log))
            self._take(actions.accept, i, inherited.log)
        if inherited.current_term != s.term[i]:
            self._take(actions.advance_term, i, inherited.current_term)

        # The vote on its disk is not its own. A candidate that relied on it would fail a guard of ``become_leader``.
        if inherited.voted_for != NOBODY:
            self._void_votes |= {(i, inherited.current_term, inherited.voted_for)}

    def _write_term_and_vote(self, node: Id, i: Id, image: Image) -> None:
        s = self.state
        term = image.current_term
        if term != s.term[i]:
            self._take(actions.campaign if image.voted_for == node else actions.advance_term, i, term)

        if image.voted_for == NOBODY:
            if any((i, term, candidate) in s.voted for candidate in s.servers):
                raise LeavesProtocol("no action takes back a durable vote")
        elif (i, term, image.voted_for) not in self._void_votes:
            self._vote(i, term, image.voted_for)

    def _vote(self, voter: Id, term: int, node: Id) -> None:
        """Vote for the latest incarnation of a node that has campaigned in the term, unless one has the vote."""
        s = self.state
        candidates = [server for server in self._incarnations[node] if s.campaigned[server, term]] or [node]
        if not any(s.voted[voter, term, candidate] for candidate in candidates):
            self._take(actions.vote, voter, candidates[-1])

    def _write_log(self, i: Id, log: Log) -> None:
        s = self.state
        if log == s.log[i]:
            return
        if not is_prefix(log, s.leader_log[s.term[i]]):
            committed_in = [term for term, committed in s.committed.items() if is_prefix(log, committed)]
            if committed_in:
                self._take(actions.install_snapshot, i, log, min(committed_in))
                return
        self._take(actions.accept, i, log)

    # --- leaders -----------------------------------------------------------------------------------------------------

    def _lead(self, node: Id, i: Id, before: Server, after: Server, durable_log: Log) -> None:
        s = self.state
        term = after.current_term
        if before.role != LEADER or before.current_term != term:
            self._inherit_votes(node, i, term)
            voters = frozenset(voter for voter in s.servers if s.voted[voter, term, i])
            self._take(actions.become_leader, i, term, voters)

        if not is_prefix(s.leader_log[term], after.log):
            raise LeavesProtocol("no action deletes or changes an entry of a leader")
        for length in range(len(s.leader_log[term]), len(after.log)):
            if isinstance(after.log[length].value, Configuration):
                # The step that commits a joint configuration also appends the final one.
                self._write_log(i, durable_log[:length])
                self._commit_what_is_possible(term, range(min(after.commit_index, length), before.commit_index, -1))
            self._take(actions.append, term, after.log[: length + 1])

        self._write_log(i, durable_log)
        if after.commit_index not in (before.commit_index, len(s.committed[term])):
            self._commit(term, after.commit_index)

    def _inherit_votes(self, node: Id, heir: Id, term: int) -> None:
        s = self.state
        for predecessor in self._incarnations[node][:-1]:
            for voter in sorted(s.servers - {predecessor}):
                if s.voted[voter, term, predecessor]:
                    self._take(actions.inherit_vote, voter, term, predecessor, heir)

    def _commit(self, term: int, index: int) -> None:
        s = self.state
        log = s.leader_log[term][:index]
        replicas = frozenset(server for server in s.servers if is_prefix(log, s.acknowledged[server, term]))
        self._take(actions.commit, term, log, replicas)

    def _commit_what_is_possible(self, term: int, indexes: range) -> None:
        """Commit the first of the indexes that the protocol allows. A step shows only its final commit index."""
        for index in indexes:
            with suppress(LeavesProtocol):
                self._commit(term, index)
                return

    def _apply(self, i: Id, server: Server) -> None:
        if server.commit_index > len(server.log):
            raise LeavesProtocol("no action applies an entry that the server does not have")
        log = server.log[: server.commit_index]
        if log and not self.state.applied[i, log]:
            self._take(actions.apply, i, log, self._last_committing_term())

    def _last_committing_term(self) -> int:
        return max(self.state.committed, default=0)

    # --- reads -------------------------------------------------------------------------------------------------------

    def _read(self, i: Id, step: ServerStep) -> None:
        after = step.outcome.server
        term = after.current_term
        match step.action:
            case Action("LeaseRead"):
                return
            case Action("Receive", _, (AppendEntriesRequest() | InstallSnapshot() as request,)) if request.term == term:
                self._confirm_rounds(i, term, request.round)

        reads = (*step.outcome.served, *after.reads)
        if reads != step.before.reads:
            begun = Counter(reads) - Counter(step.before.reads)
            for number in sorted({read.round for read in begun}):
                self._start_round(i, (term, number))
        for read in step.outcome.served:
            self._serve(term, read)

    def _start_round(self, leader: Id, round_: Round) -> None:
        term, _ = round_
        self._take(actions.start_round, round_, self._last_committing_term())
        self._take(actions.confirm_round, leader, round_)
        self._open_rounds[term] = self._open_rounds.get(term, frozenset()) | {round_}

    def _confirm_rounds(self, i: Id, term: int, number: int) -> None:
        """A response to one round also confirms the earlier ones."""
        for round_ in self._open_rounds.get(term, ()):
            if round_ <= (term, number) and not self.state.confirmed[i, round_]:
                self._take(actions.confirm_round, i, round_)

    def _serve(self, term: int, read: Read) -> None:
        s = self.state
        round_ = (term, read.round)
        self._take(actions.serve_reads, round_, frozenset(j for j in s.servers if s.confirmed[j, round_]))
        self._open_rounds[term] -= {round_}

        read_index = len(s.read_index[round_])
        if read.read_index != read_index:
            raise LeavesProtocol(f"the read index of the round is {read_index}, not {read.read_index}")


def _durable_writes(step: ServerStep) -> Sequence[Image]:
    """Return the disk images that the step makes durable, in order. The last is what the disk holds afterward."""
    after = step.outcome.server
    if not after.disk:  # without fsync, every change is durable at once
        return [Image(after.current_term, after.voted_for, after.log, after.base_index)]
    match step.action:
        case Action("Fsync" | "Restart", _, (int(writes), *_)):
            return [*step.before.disk[1:writes], after.disk[0]]
    return [after.disk[0]]
