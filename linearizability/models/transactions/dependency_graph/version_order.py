"""Searches for an order of each key's writes under which transactions are serializable or snapshot isolated.

Theory of operation
-------------------
The problem is NP-complete, but a wrong order of two writes usually shows within a few transactions. The search builds a
schedule of *events*. A transaction is one event, or under snapshot isolation two: its start, at which it reads and
locks the keys that it will write, and its commit. The transaction that returns first is scheduled next, after the
events that it *waits* for, recursively:

* A start waits for the commits of its sources, and of what precedes it in its session or in real time.
* A start waits for the commit of the previous writer of each key that it writes.
* A commit waits for the readers of the versions that it overwrites.

The last two hold only on the *condition* that the previous writer started first, which was the search's choice. If
events wait for each other, their conditions cannot all be true. The search learns this as a *nogood*, undoes the
schedule back to the latest of those choices, and from then on makes an event wait if it would complete a nogood. No
nogood is learned twice, so the search ends: with a schedule, or with a deadlock that has no condition.

Real time keeps the choices local, so a level that ignores it still starts with it, as an *assumption* about each
transaction. A deadlock that has assumptions but no condition gives one of them up. That is slow if the violation
spans a long time, so a search that makes no progress alternates between its assumptions and none, in turns that double.
"""

import sys
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator
from math import inf
from typing import NamedTuple, TypeAlias

from linearizability.limits import ITEMS_PER_TICK, ticking
from linearizability.models.transactions.dependency_graph.accesses import NOBODY, Accesses, Schedule
from linearizability.models.transactions.levels import SESSION, SNAPSHOT_ISOLATION, STRONG

UNSCHEDULED = sys.maxsize
"""The position of an event that is not in the schedule."""

NO_EVENT = -1

PATIENCE = 5_000
"""The steps without progress after which the search first tries to do without assumptions."""

Assumption: TypeAlias = tuple[float, int]
"""An instant and a transaction: the transaction follows all that had returned by then."""

Condition: TypeAlias = tuple[int, int]
"""Two transactions that write one key, of which the first starts first."""


class Refutation(NamedTuple):
    """Transactions that violate the level by themselves, whatever the order of their writes."""

    transactions: list[int]


class _Nogood(NamedTuple):
    """``conditions`` that cannot all be true while everything ``assumed`` is.

    It was derived from the waits of ``events``, some of which were due to the earlier nogoods ``causes``.
    """

    conditions: tuple[Condition, ...]
    assumed: tuple[Assumption, ...]
    events: tuple[int, ...]
    causes: tuple[int, ...]


_Wait: TypeAlias = tuple[tuple[int, ...], tuple[Condition, ...], int]
"""The events of which one must come first, the conditions for that, and the number of a nogood or a constant below."""

_BY_DATA = -1
_BY_REAL_TIME = -2


def search(
    accesses: Accesses, strength: int, form: int, max_work: float, tick: Callable[[], None], *, assumes: bool = True
) -> Schedule | Refutation | None:
    """Decide whether the transactions satisfy a level. Return None if that takes more steps than ``max_work``.

    Below snapshot isolation, the schedule only puts each transaction after its sources. Without ``assumes``, the
    search makes no assumptions, which suits transactions that are known to contradict real time.
    """
    searcher = _Search(accesses, strength, form, tick)
    if not assumes and form != STRONG:
        searcher.calls = searcher.assumed_calls = searcher.no_calls
    return searcher.run(max_work)


class _Search:
    """Transactions are renumbered from 0, and their numbers are those of their starts. Versions are numbered too."""

    def __init__(self, accesses: Accesses, strength: int, form: int, tick: Callable[[], None]) -> None:
        self.tick = tick
        self.numbers = accesses.committed
        self.keeps_real_time = form == STRONG
        operations = [accesses.operations[number] for number in self.numbers]
        self.recorded_calls = [op.call for op in operations]
        self.assumed_calls: list[float] = list(self.recorded_calls)
        """Giving up an assumption makes a call earlier."""
        self.no_calls = [-inf] * len(operations)
        self.calls = self.assumed_calls
        """The calls in force."""
        self.work = 0
        """The number of times that an event was looked at."""
        self.returns = [inf if op.ret is None else op.ret for op in operations]

        # By transaction.
        self.commit_of = list(range(len(operations)))
        self.predecessors: list[list[int]] = []
        self.reads: list[list[int]] = []
        self.writes: list[list[int]] = []
        # By event.
        self.transaction_of = self.commit_of.copy()
        # By version. A reader that also writes the key is the version's successor, and is not among its readers.
        self.key_of: list[int] = []
        self.writer_of: list[int] = []
        self.readers: list[list[int]] = []
        self.successor_of: list[int] = []
        versions = self._add_writes(accesses, strength)
        self._add_reads(accesses, versions, form)

        self.by_return = sorted(range(len(operations)), key=self.returns.__getitem__)
        self.returned = 0
        """The number of transactions at the start of ``by_return`` that have committed."""
        self.rank = [0] * len(operations)
        for rank, transaction in enumerate(self.by_return):
            self.rank[transaction] = rank

        self.schedule: list[int] = []
        self.position = [UNSCHEDULED] * len(self.transaction_of)
        self.latest = list(self.key_of)
        """By key, the version of the writer that started last. A key's number is that of its initial version."""
        self.overwritten = self.latest.copy()
        """By version, the one that it replaced."""
        self.nogoods: list[_Nogood] = []
        self.watches: defaultdict[int, list[int]] = defaultdict(list)
        """By transaction, the nogoods that its start could complete."""
        self.impossible: dict[Condition, int] = {}
        """The nogoods that have a single condition."""

    def _add_writes(self, accesses: Accesses, strength: int) -> dict[Hashable, dict[int, int]]:
        """Number the events and the versions. Return the versions by key, and by the original number of the writer."""
        key_of = self.key_of
        writer_of = self.writer_of
        versions: dict[Hashable, dict[int, int]] = {}
        for transaction, number in enumerate(ticking(self.numbers, self.tick)):
            written = accesses.written[number] if strength >= SNAPSHOT_ISOLATION else ()
            writes = []
            for key in written:
                of_key = versions.get(key)
                if of_key is None:
                    of_key = versions[key] = {NOBODY: len(key_of)}
                    key_of.append(len(key_of))
                    writer_of.append(NOBODY)
                version = of_key[number] = len(key_of)
                key_of.append(of_key[NOBODY])
                writer_of.append(transaction)
                writes.append(version)
            self.writes.append(writes)

            # A transaction that reads only keys that it writes loses nothing by starting just before it commits.
            if strength == SNAPSHOT_ISOLATION and writes:
                for key in accesses.sources[number]:
                    if key not in written:
                        self.commit_of[transaction] = len(self.transaction_of)
                        self.transaction_of.append(transaction)
                        break
        return versions

    def _add_reads(self, accesses: Accesses, versions: dict[Hashable, dict[int, int]], form: int) -> None:
        """Note the readers of each version, and the commits that each start waits for."""
        commits = dict(zip(self.numbers, self.commit_of, strict=True))
        readers = self.readers = [[] for _ in self.key_of]
        successor_of = self.successor_of = [NO_EVENT] * len(self.key_of)
        for transaction, number in enumerate(ticking(self.numbers, self.tick)):
            predecessors = []
            reads = []
            for key, source in accesses.sources[number].items():
                if source in commits:
                    predecessors.append(commits[source])
                of_key = versions.get(key)
                if of_key is None or (version := of_key.get(source)) is None:
                    continue
                if number in of_key and successor_of[version] == NO_EVENT:
                    successor_of[version] = transaction
                else:
                    readers[version].append(transaction)
                    reads.append(version)
            self.predecessors.append(predecessors)
            self.reads.append(reads)

        sessions = accesses.session_order() if form >= SESSION else []
        for earlier, later in (*sessions, *accesses.shown_overwrites()):
            self.predecessors[self.transaction_of[commits[later]]].append(commits[earlier])

    def run(self, max_work: float) -> Schedule | Refutation | None:
        farthest = 0
        patience = PATIENCE
        switch_at = PATIENCE
        while self.returned < len(self.by_return):
            commit = self.commit_of[self.by_return[self.returned]]
            if self.position[commit] != UNSCHEDULED:
                self.returned += 1
                continue
            if self.work > max_work:
                return None

            if self.returned > farthest:
                farthest = self.returned
                patience = PATIENCE
                switch_at = self.work + patience
                self.calls = self.assumed_calls
            elif self.work > switch_at and not self.keeps_real_time:
                self.calls = self.no_calls if self.calls is self.assumed_calls else self.assumed_calls
                patience *= 2
                switch_at = self.work + patience

            deadlock = self._schedule_with_blockers(commit)
            if deadlock is None:
                continue
            nogood = self._explain(deadlock)
            if nogood.conditions:
                self._learn(nogood)
            elif nogood.assumed:
                self._give_up_one(nogood.assumed)
            else:
                return Refutation(self._transactions_behind(nogood))

        starts = dict(zip(self.numbers, self.position, strict=False))
        commits = dict(zip(self.numbers, map(self.position.__getitem__, self.commit_of), strict=True))
        return Schedule(starts, commits)

    def _schedule_with_blockers(self, goal: int) -> dict[int, _Wait] | None:
        """Schedule events, depth first, until ``goal`` is among them. Return the waits of a deadlock, if one occurs."""
        event = goal
        waits = self._waits(goal)
        suspended: list[Iterator[_Wait]] = []
        waiting: dict[int, _Wait] = {}  # the path to ``event``
        while True:
            self.work += 1
            if self.work % ITEMS_PER_TICK == 0:
                self.tick()
            wait = next(waits, None)
            if wait is None:
                self._append(event)
                if not waiting:
                    return None
                event, _ = waiting.popitem()
                waits = suspended.pop()
                continue

            waiting[event] = wait
            event = wait[0][0]
            if event in waiting:
                return self._deadlock(event, waiting)
            suspended.append(waits)
            waits = self._waits(event)

    def _deadlock(self, first: int, waiting: dict[int, _Wait]) -> dict[int, _Wait] | None:
        """Follow all waits from the event ``first``. Return them, or schedule an event that is free and return None.

        The waits form one cycle, unless a nogood lets an event wait for any of several others.
        """
        deadlock: dict[int, _Wait] = {}
        events = [first]
        for event in events:  # grows during the loop
            if event in deadlock:
                continue
            wait = waiting.get(event)
            if wait is None or any(self.position[blocker] != UNSCHEDULED for blocker in wait[0]):
                wait = next(self._waits(event), None)
            if wait is None:
                self._append(event)
                return None
            deadlock[event] = wait
            events += wait[0]
        return deadlock

    def _waits(self, event: int) -> Iterator[_Wait]:
        """Yield what keeps an event from being scheduled. Each wait must be over before the next is requested."""
        position = self.position
        transaction = self.transaction_of[event]
        is_start = event == transaction
        is_commit = event == self.commit_of[transaction]

        if is_start:
            first = self.by_return[self.returned]
            if self.returns[first] < self.calls[transaction]:
                yield (self.commit_of[first],), (), _BY_REAL_TIME
            for predecessor in self.predecessors[transaction]:
                if position[predecessor] == UNSCHEDULED:
                    yield (predecessor,), (), _BY_DATA
        elif position[transaction] == UNSCHEDULED:
            yield (transaction,), (), _BY_DATA

        # While the event waits for one key, another writer may take a key that was free. So repeat until all are.
        writes = self.writes[transaction]
        has_waited = bool(writes)
        while has_waited:
            has_waited = False
            while is_start and transaction in self.watches and (wait := self._wait_by_nogood(transaction)):
                yield wait
            for version in writes:
                while True:
                    previous = self.latest[self.key_of[version]] if is_start else self.overwritten[version]
                    blocker = self._blocker(transaction, previous, is_start, is_commit)
                    if blocker == NO_EVENT:
                        break
                    has_waited = True
                    writer = self.writer_of[previous]
                    yield (blocker,), () if writer == NOBODY else ((writer, transaction),), _BY_DATA

    def _blocker(self, transaction: int, previous: int, is_start: bool, is_commit: bool) -> int:
        """Return an event that a transaction waits for because it overwrites ``previous``, or ``NO_EVENT``."""
        position = self.position
        if is_start:
            writer = self.writer_of[previous]
            if writer != NOBODY and position[self.commit_of[writer]] == UNSCHEDULED:
                return self.commit_of[writer]
            successor = self.successor_of[previous]
            if successor != NO_EVENT and successor != transaction:
                return self.commit_of[successor]
        if is_commit:
            readers = self.readers[previous]
            while readers:  # ``_undo`` puts a reader back
                if position[readers[-1]] == UNSCHEDULED:
                    return readers[-1]
                readers.pop()
        return NO_EVENT

    def _wait_by_nogood(self, transaction: int) -> _Wait | None:
        """Return a wait if the start of a transaction would make all conditions of a nogood true."""
        position = self.position
        for number in self.watches[transaction]:
            conditions = self.nogoods[number].conditions
            for earlier, later in conditions:
                is_true = (
                    position[later] == UNSCHEDULED if earlier == transaction else position[earlier] < position[later]
                )
                if not is_true:
                    break
            else:
                if self._is_in_force(number):
                    blockers = tuple([later for earlier, later in conditions if earlier == transaction])
                    return blockers, tuple([each for each in conditions if each[0] != transaction]), number
        return None

    def _is_in_force(self, number: int) -> bool:
        """Return whether none of a nogood's assumptions has been given up."""
        return all(instant < self.calls[each] for instant, each in self.nogoods[number].assumed)

    def _append(self, event: int) -> None:
        self.position[event] = len(self.schedule)
        self.schedule.append(event)
        if event == self.transaction_of[event]:
            for version in self.writes[event]:
                key = self.key_of[version]
                self.overwritten[version] = self.latest[key]
                self.latest[key] = version

    def _undo(self, length: int) -> None:
        """Cut the schedule to ``length`` events."""
        while len(self.schedule) > length:
            event = self.schedule.pop()
            self.position[event] = UNSCHEDULED
            transaction = self.transaction_of[event]
            self.returned = min(self.returned, self.rank[transaction])
            if event == transaction:
                for version in self.writes[event]:
                    self.latest[self.key_of[version]] = self.overwritten[version]
                for version in self.reads[event]:
                    self.readers[version].append(event)

    def _explain(self, deadlock: dict[int, _Wait]) -> _Nogood:
        """Return the nogood that a deadlock proves."""
        events = list(deadlock)
        causes = [cause for _, _, cause in deadlock.values() if cause >= 0]
        first_return = self.returns[self.by_return[self.returned]]
        assumed = {(first_return, event) for event, (_, _, cause) in deadlock.items() if cause == _BY_REAL_TIME}

        # Only conditions that were a real choice are worth undoing.
        conditions = set[Condition]()
        for _, needed, _ in deadlock.values():
            for earlier, later in needed:
                events.append(earlier)
                if self.commit_of[earlier] in self.predecessors[later]:
                    continue
                opposite = self.impossible.get((later, earlier))
                if self.returns[earlier] < self.calls[later]:
                    assumed.add((self.returns[earlier], later))
                elif opposite is not None and self._is_in_force(opposite):
                    causes.append(opposite)
                else:
                    conditions.add((earlier, later))

        if self.keeps_real_time:
            assumed.clear()
        for cause in causes:
            assumed.update(self.nogoods[cause].assumed)
        return _Nogood(tuple(sorted(conditions)), tuple(sorted(assumed)), tuple(events), tuple(causes))

    def _give_up_one(self, assumed: tuple[Assumption, ...]) -> None:
        """Give up the assumption that disturbs least: one about a mere reader, or else the narrowest."""

        def disturbance(assumption: Assumption) -> tuple[bool, float]:
            instant, transaction = assumption
            return bool(self.writes[transaction]), self.recorded_calls[transaction] - instant

        instant, transaction = min(assumed, key=disturbance)
        # Doubling the distance reaches a very stale read in few steps.
        self.calls[transaction] = instant - (self.recorded_calls[transaction] - instant)

    def _learn(self, nogood: _Nogood) -> None:
        """Keep a nogood, and undo the latest of its choices."""
        choices = sorted({earlier for earlier, _ in nogood.conditions})
        for transaction in choices:
            self.watches[transaction].append(len(self.nogoods))
        if len(nogood.conditions) == 1:
            self.impossible[nogood.conditions[0]] = len(self.nogoods)
        self.nogoods.append(nogood)
        self._undo(max(self.position[transaction] for transaction in choices))

    def _transactions_behind(self, nogood: _Nogood) -> list[int]:
        """Return the original numbers of all transactions from which a nogood was derived."""
        events = set[int]()
        visited = set[int]()
        pending = [nogood]
        while pending:
            _, _, used, causes = pending.pop()
            events.update(used)
            pending += [self.nogoods[cause] for cause in set(causes) - visited]
            visited.update(causes)
        return sorted({self.numbers[self.transaction_of[event]] for event in events})
