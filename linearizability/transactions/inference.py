"""Infers the dependencies between transactions, and finds the anomalies that need no cycle.

Every read of a key must be a prefix of the longest one, which is the key's *order*. A transaction is *committed* if it
is ok, or has no reply and one of its elements was read. What a read *saw* is its list without the reader's own earlier
appends, which must be its end. The edges, never from a transaction to itself:

    ww        the writer of an element -> the writer of the next one
    wr        the writer of the last element seen -> the reader
    rw        a reader -> the writer of the first element that it did not see
    process   an ok transaction -> the following committed ones of its process, up to the next ok one
    realtime  a transaction -> those called after it returned

A committed element that nobody read comes after the whole order, so it counts as a next element. No read shows the
order among such elements, which makes any topological order of the graph a serial execution.

Edges from many transactions to many others pass through *helper nodes*, numbered after the transactions, so that the
graph stays linear in size. Both halves of such an edge have its kind.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Hashable, Sequence
from itertools import pairwise
from typing import Any, NamedTuple

from linearizability.history import FAIL, OK, Operation, Process
from linearizability.limits import ticking
from linearizability.transactions.graph import Edges
from linearizability.transactions.levels import PROCESS, REALTIME, RW, SESSION, STRONG, WR, WW
from linearizability.transactions.sentences import excerpt, show
from linearizability.transactions.steps import Key, Read, group_by_key
from linearizability.values import as_key

MANY_STEPS = 128
"""From this many steps on one key, the work on it is worth a look at the deadline."""

SELF_KEYED = frozenset((int, str))
"""The types of elements that ``as_key`` leaves as they are."""


class Example(NamedTuple):
    """One occurrence of an anomaly: the numbers of its transactions, and a sentence."""

    transactions: tuple[int, ...]
    sentence: str


class Inference:
    """What a history shows, with the edges of the level form ``form``. May raise ``HistoryError``.

    ``nodes`` counts transactions and helper nodes. ``counts`` and ``examples`` hold the anomalies by name.
    ``unordered_keys`` have unread elements of several committed transactions.
    """

    def __init__(self, operations: Sequence[Operation], form: int, tick: Callable[[], None]) -> None:
        self.operations = operations
        self.tick = tick
        self.keys = group_by_key(operations, tick)
        self.nodes = len(operations)
        self.edges: Edges = {WW: [], WR: [], RW: []}
        self.counts: Counter[str] = Counter()
        self.examples: dict[str, Example] = {}
        self.unordered_keys: list[Key] = []
        self.committed = {number for number, op in enumerate(operations) if op.outcome is OK}
        self._failed = {number for number, op in enumerate(operations) if op.outcome is FAIL}

        keys = list(self.keys.values())
        last_readers = [self._examine(key) for key in ticking(keys, tick)]
        for key, readers in zip(ticking(keys, tick), last_readers, strict=True):  # now ``committed`` is complete
            self._link_unread(key, readers)
        if form >= SESSION:
            committed = sorted(self.committed)
            self._link_processes(committed)
            tick()
            if form >= STRONG:
                self._link_real_time(committed)

    def _report(self, anomaly: str, sentence: str, *transactions: int) -> None:
        """Count an anomaly, and keep the first example."""
        self.counts[anomaly] += 1
        self.examples.setdefault(anomaly, Example(transactions, sentence))

    def _name(self, transaction: int) -> str:
        return f"T{self.operations[transaction].index}"

    def _read_text(self, key: Key, reader: int, values: Sequence[Any], *positions: int) -> str:
        return f"{self._name(reader)} read key {show(key.name)} as {excerpt(values, *positions)}"

    def _examine(self, key: Key) -> list[int]:
        """Check a key's reads and add the edges that its order shows. Return the readers that saw all of the order."""
        longest_reader, order = _longest(key.reads)
        if not self._is_regular(key, order):
            key.reads = [cleaned for read in key.reads if (cleaned := self._clean(key, read)) is not None]
            longest_reader, order = _longest(key.reads)
            if not self._agree(key, longest_reader, order):
                self._examine_reads(key, [], {})
                return []

        key.order = order
        ordered_writers = list(map(key.writers.__getitem__, order))
        self.committed.update(ordered_writers)
        self.edges[WW] += [edge for edge in pairwise(ordered_writers) if edge[0] != edge[1]]

        # The appends of one transaction must appear in the order in which it made them.
        following = {
            earlier: later for earlier, later in pairwise(key.writers) if key.writers[earlier] == key.writers[later]
        }
        positions = dict(zip(order, range(len(order)), strict=True)) if following else {}
        for earlier, later in following.items():
            if later in positions and positions.get(earlier, len(order)) > positions[later]:
                writer = key.writers[earlier]
                where = (positions[later], positions.get(earlier, 0))
                sentence = f"{self._name(writer)} appended {show(earlier)} and then {show(later)}, but "
                sentence += self._read_text(key, longest_reader, order, *where)
                self._report("reordered-append", sentence, writer, longest_reader)
        return self._examine_reads(key, ordered_writers, following)

    def _is_regular(self, key: Key, order: Sequence[Any]) -> bool:
        """Return whether all reads are prefixes of ``order``, whose elements are distinct and may have committed."""
        if not SELF_KEYED.issuperset(map(type, order)):
            return False
        elements = set(order)
        writers = map(key.writers.__getitem__, order)
        if len(elements) < len(order) or not elements <= key.writers.keys() or not self._failed.isdisjoint(writers):
            return False
        for _, values, _ in key.reads:
            if values and values != order[: len(values)]:
                return False
        return not any(  # in Python, True == 1
            bool in {type(values[at]) for _, values, _ in key.reads if len(values) > at}
            for at in map(order.index, elements & {0, 1})
        )

    def _clean(self, key: Key, read: Read) -> Read | None:
        """Return a read without the elements of failed transactions, or None if it has garbage or a duplicate."""
        self.tick()
        reader, raw, appended = read
        values = raw if SELF_KEYED.issuperset(map(type, raw)) else [as_key(element) for element in raw]
        writers = list(map(key.writers.get, values))
        if None in writers:
            at = writers.index(None)
            sentence = f"{self._read_text(key, reader, values, at)}, but no transaction appended {show(values[at])}"
            self._report("garbage-read", sentence, reader)
        if len(set(values)) < len(values):
            element = Counter(values).most_common(1)[0][0]
            where = [at for at, other in enumerate(values) if other == element][:2]
            sentence = f"{self._read_text(key, reader, values, *where)}, which repeats {show(element)}"
            self._report("duplicate-element", sentence, reader)
            return None
        if not self._failed.isdisjoint(writers):
            at = next(at for at, writer in enumerate(writers) if writer in self._failed)
            writer = key.writers[values[at]]
            sentence = f"{self._name(writer)} appended {show(values[at])} and failed, but "
            self._report("G1a", sentence + self._read_text(key, reader, values, at), writer, reader)
            values = [element for element, writer in zip(values, writers, strict=True) if writer not in self._failed]
        return None if None in writers else (reader, tuple(values), appended)

    def _agree(self, key: Key, longest_reader: int, order: Sequence[Any]) -> bool:
        """Return whether all reads of a key are prefixes of ``order``, and report the first that is not."""
        for reader, values, _ in key.reads:
            if values != order[: len(values)]:
                at = next(at for at, element in enumerate(values) if element != order[at])
                sentence = f"{self._read_text(key, reader, values, at)} and {self._name(longest_reader)} read it as "
                sentence += f"{excerpt(order, at)}; neither is a prefix of the other"
                self._report("incompatible-order", sentence, reader, longest_reader)
                return False
        return True

    def _examine_reads(self, key: Key, ordered_writers: list[int], following: dict[Hashable, Hashable]) -> list[int]:
        """Check each read against its transaction's other steps and, if the key has an order, add its edges.

        ``following`` maps an element to the next one that the same transaction appended.
        """
        wr = self.edges[WR]
        rw = self.edges[RW]
        size = len(ordered_writers)
        elements = list(key.writers)
        writers = list(key.writers.values())
        appenders = set(writers)
        is_ordered = key.order is not None
        updaters: dict[tuple[Any, ...], int] = {}  # by what they saw
        last_readers: list[int] = []
        previous_reader = -1
        previous = key.order or ()

        for reader, values, appended in key.reads if len(key.reads) < MANY_STEPS else ticking(key.reads, self.tick):
            if reader in appenders:
                # Its own appends are adjacent in ``writers``. Only the rest of the list depends on other transactions.
                start = end = appended
                while start and writers[start - 1] == reader:
                    start -= 1
                while end < len(writers) and writers[end] == reader:
                    end += 1
                if end - start >= MANY_STEPS:
                    self.tick()
                others = self._without_own(key, reader, values, elements[start:appended], elements[appended:end])
                if others is None:
                    continue
                values = others
                rival = updaters.setdefault(tuple(values), reader)
                if rival != reader:
                    self._report_lost_update(key, rival, reader, values)

            seen = len(values)
            if reader == previous_reader and (seen != len(previous) or (not is_ordered and values != previous)):
                self._report_changed_read(key, reader, previous, values)
            previous_reader = reader
            previous = values
            if not is_ordered:
                continue

            # The read follows the last append that it saw, and precedes the first that it missed.
            if seen:
                writer = ordered_writers[seen - 1]
                if values[-1] in following:
                    sentence = f"{self._name(reader)} saw key {show(key.name)} as {excerpt(values)}, but "
                    sentence += f"{self._name(writer)} appended {show(following[values[-1]])} after {show(values[-1])}"
                    self._report("G1b", sentence, writer, reader)
                    continue
                wr.append((writer, reader))
            if seen == size:
                last_readers.append(reader)
            elif ordered_writers[seen] != reader:
                rw.append((reader, ordered_writers[seen]))
        return last_readers

    def _report_lost_update(self, key: Key, rival: int, reader: int, values: Sequence[Any]) -> None:
        sentence = f"{self._name(rival)} and {self._name(reader)} both saw key {show(key.name)} as "
        self._report("lost-update", f"{sentence}{excerpt(values)}, and both appended to it", rival, reader)

    def _report_changed_read(self, key: Key, reader: int, previous: Sequence[Any], values: Sequence[Any]) -> None:
        at = next((at for at, (a, b) in enumerate(zip(previous, values, strict=False)) if a != b), 0)
        sentence = f"{self._name(reader)} saw key {show(key.name)} as {excerpt(previous, at)} and then as "
        self._report("non-repeatable-read", f"{sentence}{excerpt(values, at)}, besides its own appends", reader)

    def _without_own(
        self, key: Key, reader: int, values: Sequence[Any], earlier: list[Hashable], later: list[Hashable]
    ) -> Sequence[Any] | None:
        """Return a read without the reader's ``earlier`` appends, or None if it contradicts the reader's appends."""
        for element in later:
            if element in values:
                sentence = self._read_text(key, reader, values, values.index(element))
                self._report("future-read", f"{sentence} before it appended {show(element)}", reader)
                return None
        if not earlier:
            return values
        if list(values[-len(earlier) :]) == earlier:
            return values[: -len(earlier)]
        culprit = next((a for a, b in zip(earlier[::-1], values[::-1], strict=False) if a != b), earlier[0])
        sentence = self._read_text(key, reader, values, values.index(culprit) if culprit in values else 0)
        sentence += f", which does not end with its own appends {excerpt(earlier, earlier.index(culprit))}"
        self._report("internal-inconsistency", sentence, reader)
        return None

    def _link_unread(self, key: Key, last_readers: list[int]) -> None:
        """Add the edges to the committed writers of elements that nobody read."""
        if key.order is None or len(key.order) == len(key.writers):
            return
        read = set(key.order)
        writers = {writer for element, writer in key.writers.items() if element not in read} & self.committed
        last = key.writers[key.order[-1]] if key.order else None
        if last is not None:
            self.edges[WW] += [(last, writer) for writer in sorted(writers - {last})]
        if len(writers - {last}) > 1:
            self.unordered_keys.append(key)
        # A helper node would lead a transaction that is both a reader and a writer back to itself.
        both = writers.intersection(last_readers)
        self._link_all(set(last_readers) - both, writers)
        self._link_all(both, writers - both)
        for one, other in pairwise(sorted(both)):
            self.edges[RW] += [(one, other), (other, one)]

    def _link_all(self, readers: Collection[int], writers: Collection[int]) -> None:
        if readers and writers:
            self.edges[RW] += [(reader, self.nodes) for reader in sorted(readers)]
            self.edges[RW] += [(self.nodes, writer) for writer in sorted(writers)]
            self.nodes += 1

    def _link_processes(self, committed: list[int]) -> None:
        edges = self.edges[PROCESS] = []
        last_ok: dict[Process, int] = {}
        for number in committed:
            op = self.operations[number]
            if op.process in last_ok:
                edges.append((last_ok[op.process], number))
            if op.outcome is OK:
                last_ok[op.process] = number

    def _link_real_time(self, committed: list[int]) -> None:
        """Add a chain of helper nodes, one for each run of returns without a call between them."""
        edges = self.edges[REALTIME] = []
        returned = {number: ret for number in committed if (ret := self.operations[number].ret) is not None}
        by_return = iter(sorted(returned, key=returned.__getitem__))
        first = next(by_return, None)
        helper = None
        for number in committed:
            call = self.operations[number].call
            if first is not None and returned[first] < call:
                if helper is not None:
                    edges.append((helper, self.nodes))
                helper = self.nodes
                self.nodes += 1
                while first is not None and returned[first] < call:
                    edges.append((first, helper))
                    first = next(by_return, None)
            if helper is not None:
                edges.append((helper, number))


def _longest(reads: list[Read]) -> tuple[int, Sequence[Any]]:
    """Return the reader and the list of the first longest read."""
    lengths = [len(values) for _, values, _ in reads]
    return reads[lengths.index(max(lengths))][:2] if reads else (-1, ())
