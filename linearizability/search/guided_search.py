"""Extends the depth-first search for transactions on registers (``Model.accesses``), when it makes little progress.

Theory of operation
-------------------
Twenty concurrent transactions have too many orders to try, and a wrong one shows only when a later read returns. So a
slow search starts again with what ``read_sources`` infers, and branches only on a *stubborn set* (Valmari 1990). The
set starts with the transaction that returns next, and grows by these rules:

* A member is *blocked* if it waits for a predecessor, for a source of one of its reads, or for a reader that needs a
  version that it would overwrite. What it waits for joins the set.
* Any other member may take effect now. It is joined by those that might have to go first: the possible readers of what
  it overwrites, and the other writers of a register in which its own version may be read.

In any linearization from here, the member that comes first is not blocked and can be moved to the front. So it suffices
to try those members. Transactions that are not yet called follow the one that returns next, and never come first.
"""

from collections import ChainMap
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, TypeAlias, cast

from linearizability.history import OK, Operation, Outcome
from linearizability.limits import Limits
from linearizability.model import Model
from linearizability.search.just_in_time import Furthest, Search
from linearizability.search.timeline import Move, Trail
from linearizability.subclass_overrides import accesses_of
from linearizability.verdict import Verdict
lazy from linearizability.search.read_sources import Transaction, Version, predecessors, with_sources

# The configurations that the plain search may visit, at first and per explained return, before it counts as slow.
PATIENCE = 1_000
PATIENCE_PER_RETURN = 10

Versions: TypeAlias = frozenset["Version"]


class GuidedSearch(Search):
    """The plain search, which hands over to ``StubbornSearch`` if it is slow and the model has ``accesses``."""

    _defers_lookahead = True
    _is_slow = False
    _stubborn: StubbornSearch | None = None

    def _start(self) -> None:
        self._stubborn = None
        super()._start()

    def run(self, moves: int) -> bool:
        operations = self.timeline.operations
        model = self.model
        if not operations or accesses_of(model, operations[0]) is None:
            return super().run(moves)

        while not self._is_slow and moves > 0:
            if super().run(min(moves, PATIENCE)):
                return True
            moves -= PATIENCE
            self._is_slow = self.configurations >= PATIENCE + PATIENCE_PER_RETURN * self.explained
        if not self._is_slow or self.verdict is not Verdict.UNKNOWN:
            return self.verdict is not Verdict.UNKNOWN

        before = self.limits.configurations
        try:
            if self._stubborn is None:
                self._stubborn = StubbornSearch(with_sources(model, self._prefix(), self.limits.tick), self.limits)
            has_ended = self._stubborn.run(moves)
        finally:
            self.configurations += self.limits.configurations - before

        self.verdict = self._stubborn.verdict
        if self.verdict is Verdict.VALID:
            self.explained = self._until
        elif has_ended:
            self._is_located = False
        return has_ended

    def _prefix(self) -> list[Operation]:
        """Return the history as of the last return to explain: operations that return later need not have happened."""
        operations = self.timeline.operations
        returning = self.timeline.returning
        later = set(returning[self._until :])
        end = operations[returning[self._until - 1]].ret or 0
        called = ((place, op) for place, op in enumerate(operations) if op.call <= end)
        return [replace(op, outcome=Outcome.UNKNOWN) if place in later else op for place, op in called]

    def order(self) -> list[Operation]:
        return super().order() if self._stubborn is None else [op.input.operation for op in self._stubborn.order()]

    def furthest(self) -> Furthest | None:
        found = self._stubborn.furthest() if self._stubborn and self._stubborn.explained > self.explained else None
        if found is None:
            return super().furthest()
        order = [op.input.operation for op in found.order]
        return Furthest(order, (), found.unexplained.input.operation, found.attempts)


class _Registers(Model[Versions]):
    """Registers whose state is the current versions, except the initial ones. An input is a ``Transaction``."""

    def __init__(self, transactions: Sequence[Transaction]) -> None:
        read = (version for each in transactions for sources in each.sources.values() for version in sources)
        self._initial = {version.key: version for version in read if version.writer is None}

    def init(self) -> Versions:
        return frozenset()

    def step(self, state: Versions, input: Any, output: Any) -> Iterable[Versions]:
        current = {version.key: version for version in state}
        if all((current.get(key) or self._initial.get(key)) in sources for key, sources in input.sources.items()):
            return (frozenset((current | input.writes).values()),)
        return ()

    def current(self, state: Any) -> Mapping[Hashable, Version]:
        """Return the version of each register in a state, if it may still be read."""
        return ChainMap({version.key: version for version in state}, self._initial)

    def needed(self, state: Any, position: int) -> Versions:
        """Drop the versions that matter to no read from the return ``position`` on. This merges search states."""
        needed = []
        for version in state:
            for read in (version, self._initial.get(version.key, version)):
                if read.readers and read.readers[-1].number >= position:
                    needed.append(version)
        return frozenset(needed)

    def is_read_only(self, input: Any) -> bool:
        return not input.writes


class StubbornSearch(Search):
    """Searches the transactions of ``with_sources``. A transaction's number is that of its return."""

    def __init__(self, transactions: Sequence[Transaction], limits: Limits) -> None:
        self._transactions = transactions
        self._predecessors = predecessors(transactions, limits.tick) or []
        operations = []
        for number, txn in enumerate(transactions):
            outcome = OK if txn.is_certain else Outcome.UNKNOWN
            operations.append(Operation(number, 0, txn.call, cast("int", txn.end), txn, None, outcome=outcome))
        self._registers = _Registers(transactions)
        super().__init__(self._registers, operations, limits)

    def _start(self) -> None:
        if len(self._predecessors) == len(self._transactions):  # else refuted: the search ends at once
            super()._start()

    def _enter(self, position: int, mask: int, state: int, used: int, trail: Trail | None) -> bool:
        """Enter a search state as usual, but with only the moves of its stubborn set."""
        state = self.steps.number(self._registers.needed(self.steps.states[state], position))
        if not super()._enter(position, mask, state, used, trail):
            return False
        if self.verdict is Verdict.UNKNOWN:
            _, here = self._stack.pop()
            self._stack.append((self._stubborn_moves(*here[:3]), here))
        return True

    def _stubborn_moves(self, position: int, mask: int, state: int) -> Iterator[Move]:
        """Yield the members of the stubborn set that are not blocked. The set grows only as the search backtracks."""
        _, branching, eager, _ = self.timeline.returns[position]
        waiting: dict[Transaction, Move] = {}
        done = 0  # like all masks of transactions here, it starts at ``position``
        for move in (*branching, *eager):
            slot_bit, _, place, _ = move
            txn = self.timeline.operations[place].input
            if mask & slot_bit:
                done |= 1 << (txn.number - position)
            else:
                waiting[txn] = move
        current = self._registers.current(self.steps.states[state])

        def is_pending(txn: Transaction | None) -> bool:
            return txn is not None and txn.number >= position and not (done >> (txn.number - position)) & 1

        def blockers(txn: Transaction) -> Iterator[list[Any]]:
            """Yield groups of transactions. One of each group must take effect before ``txn`` can."""
            base, earlier = self._predecessors[txn.number]
            if base > position:
                yield []
                return
            earlier = (earlier >> (position - base)) & ~done
            while earlier:
                yield [self._transactions[position + (earlier & -earlier).bit_length() - 1]]
                earlier &= earlier - 1
            for key, sources in txn.sources.items():
                if current.get(key) not in sources:
                    yield [version.writer for version in sources]
            for key, reader in overwritten_reads(txn):
                if reader.is_certain and not any(is_pending(version.writer) for version in reader.sources[key]):
                    yield [reader]

        def overwritten_reads(txn: Transaction) -> list[tuple[Hashable, Transaction]]:
            reads = ((key, reader) for key in txn.writes if key in current for reader in current[key].readers)
            return [(key, reader) for key, reader in reads if reader is not txn and is_pending(reader)]

        def new(group: Iterable[Transaction]) -> list[Transaction]:
            return [txn for txn in dict.fromkeys(group) if txn in waiting and txn not in members]

        members = [self._transactions[position]]
        for txn in members:  # grows
            joining = min(map(new, blockers(txn)), key=len, default=None)
            if joining is None:
                yield waiting[txn]
                read = {key for key, version in txn.writes.items() if version.readers}
                rivals = [other for other in waiting if not read.isdisjoint(other.writes)]
                joining = new([reader for _, reader in overwritten_reads(txn)] + rivals)
            members += joining
