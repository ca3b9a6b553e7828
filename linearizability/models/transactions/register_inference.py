"""Infers the dependencies between transactions on registers, and finds the anomalies that need no cycle.

A register is like a list of which a read shows only the last element. Its value names the writer, the read's *source*.
The order of the writes is known only in part: the initial value comes first, and a transaction's write follows the
values that it read before. The edges:

    ww        a source -> the reader, if that then writes the key
    wr        a source -> the reader
    rw        a reader -> the writers known to follow its source

If a reader saw one write of a transaction, atomic visibility lets it read nothing older than that transaction's other
writes. This gives the edges ``OTV`` and ``FRACTURED_READ``. In a session, it must likewise see its process's last
write of each key, which gives ``MISSED_OWN_WRITE``. With these edges, the graph decides every level up to read atomic.

The input of an operation is ``("txn", steps)`` with hashable keys and values, and its output is the tuple of the values
that it read, as ``register_steps`` returns them.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterator, Mapping, Sequence
from functools import partial
from itertools import accumulate, chain
from math import inf
from typing import Any, TypeAlias

from linearizability.history import OK, UNKNOWN, HistoryError, Operation, Process
from linearizability.limits import ticking
from linearizability.models.transactions.dependency_graph.accesses import NOBODY, Accesses, Schedule
from linearizability.models.transactions.dependency_graph.inference import (
    MAX_EXAMPLES,
    ChooseReaders,
    Cited,
    Example,
    Inference,
    MissingWrite,
    fewest_others,
)
from linearizability.models.transactions.excerpts import registers_alone
from linearizability.models.transactions.labels import register_label
from linearizability.models.transactions.levels import (
    FRACTURED_READ,
    MISSED_OWN_WRITE,
    OTV,
    RW,
    SESSION,
    SNAPSHOT_ISOLATION,
    WR,
    WW,
)
from linearizability.models.transactions.sentences import show

Read: TypeAlias = tuple[Hashable, int]
"""A key and a source."""

SEVERAL = -2
"""The writer of a value that a key got more than once."""

READ_VERBS = {OTV: "then read", FRACTURED_READ: "had read", MISSED_OWN_WRITE: "read"}

NOTHING: Mapping[Any, Any] = frozendict()


class AmbiguousRead(HistoryError):
    """A value was read that does not name its writer."""


class RegisterInference(Inference):
    """What a history of registers shows. They start as in ``initial``, or else as null. May raise ``AmbiguousRead``."""

    writes_noun = "writes"

    def __init__(
        self,
        operations: Sequence[Operation],
        form: int,
        tick: Callable[[], None],
        *,
        rolls_back: bool = False,
        initial: Mapping[Hashable, Hashable] = NOTHING,
        has_sessions: bool = True,
    ) -> None:
        super().__init__(operations, form, tick, rolls_back=rolls_back)
        self.has_sessions = has_sessions
        self._rolls_back = rolls_back
        self._initial = dict(initial)
        self._writers: defaultdict[Hashable, dict[Hashable, int]] = defaultdict(dict)
        """By key and value."""
        self._written = [self._index_writes(number, op) for number, op in enumerate(ticking(operations, tick))]
        """By transaction and key, the last value."""
        self._sources: list[Mapping[Hashable, int]] = [NOTHING] * len(operations)
        """By transaction and key, the source of the last read before the transaction's own write."""
        self._updaters: defaultdict[Read, list[int]] = defaultdict(list)
        """The transactions that made a read, and then wrote its key."""
        self._reads_twice: dict[int, list[Read]] = {}
        """All reads of the transactions that read a key from several sources."""
        self._intermediate: dict[tuple[int, Hashable, int], Hashable] = {}
        """By reader, key and source, a value that was not the source's last."""
        self._witnesses: dict[str, dict[tuple[int, int], tuple[int, Hashable]]] = {
            OTV: {},
            FRACTURED_READ: {},
            MISSED_OWN_WRITE: {},
        }
        """For each edge from atomic visibility, the reader and the key."""

        for number, op in enumerate(ticking(operations, tick)):
            if op.outcome is OK and op.output is not UNKNOWN and op.output:
                self.has_reads = True
                self._examine(number, op)
        self.has_writes = any(self._written[number] for number in self.committed)
        self._link_misses()
        if form >= SESSION and has_sessions:
            self._link_own_writers()
        self.graph.edges |= {kind: list(witnesses) for kind, witnesses in self._witnesses.items()}

    def _index_writes(self, number: int, op: Operation) -> Mapping[Hashable, Hashable]:
        """Note a transaction as the writer of its values, and return the last one for each key."""
        written = {}
        for function, key, value in op.input[1]:
            if function == "w":
                written[key] = value
                writers = self._writers[key]
                rival = writers.setdefault(value, number)
                if rival != number:
                    writers[value] = self._likely_writer(rival, number)
        return written or NOTHING

    def _likely_writer(self, one: int, other: int) -> int:
        """Choose between two writers of a value, such as a failed transaction and its retry, or return ``SEVERAL``."""
        if one not in self.failed and other not in self.failed:
            return SEVERAL
        # Only read uncommitted may read from a failed transaction, and then the read constrains nothing.
        return one if (one in self.failed) == self._rolls_back else other

    def _examine(self, reader: int, op: Operation) -> None:
        """Check a transaction's reads, and add the edges from their sources."""
        own: dict[Hashable, Hashable] = {}
        reads: list[Read] = []
        values = iter(op.output)
        for function, key, value in op.input[1]:
            if function == "w":
                own[key] = value
                continue
            value = next(values)
            if key not in own:
                source = self._source(reader, key, value)
                if source is not None:
                    reads.append((key, source))
            elif value != own[key]:
                sentence = (
                    f"{self.name(reader)} wrote {show(own[key])} to {self.key_name(key)}, but then read {show(value)}"
                )
                writer = self._writers[key].get(value, SEVERAL)
                involved = {reader, writer} - {SEVERAL}
                if len(involved) > 1:
                    sentence += f" from {self.name(writer)}"
                self.report("internal-inconsistency", sentence, {key: (own[key], value)}, *involved)

        sources = self._sources[reader] = dict(reads)
        distinct = reads if len(sources) == len(reads) else self._examine_repeated(reader, reads)
        has_rival_sources = len(distinct) > len(sources)  # whether two sources may have written a key that it read
        for read in distinct:
            key, source = read
            if key in own:
                self._add_update(reader, read)
            if source == NOBODY:
                continue
            self.graph.edges[WR].append((source, reader))
            written = self._written[source]
            if len(written) > 1 and len(sources) > 1 and not has_rival_sources:
                has_rival_sources = len(written.keys() & sources.keys()) > 1
        if has_rival_sources:
            self._link_visible_writers(reader, reads)

    def _source(self, reader: int, key: Hashable, value: Hashable) -> int | None:
        """Return the source of a read, or None after reporting that no transaction can be."""
        writer = self._writers[key].get(value)
        if value == self._initial.get(key):
            if writer is None or writer == reader or writer in self.failed:
                return NOBODY
            raise self._ambiguous(reader, key, value, "is also its initial value")
        if writer == SEVERAL:
            raise self._ambiguous(reader, key, value, "was written to it more than once")

        self.has_observed_writes = True
        if writer is None:
            sentence = f"{self._read_text(reader, key, value)}, but no {self.unit} wrote that"
            self.report("garbage-read", sentence, {key: (value,)}, reader)
        elif writer == reader:
            sentence = f"{self._read_text(reader, key, value)} before it wrote that"
            self.report("future-read", sentence, {key: (value,)}, reader)
        elif writer in self.failed:
            sentence = f"{self.name(writer)} wrote {show(value)} and failed, but {self._read_text(reader, key, value)}"
            self.report("G1a", sentence, {key: (value,)}, writer, reader)
        else:
            self.committed.add(writer)
            last = self._written[writer][key]
            if last != value:
                sentence = (
                    f"{self._read_text(reader, key, value)}, but {self.name(writer)} wrote {show(last)} after that"
                )
                self.report("G1b", sentence, {key: (value, last)}, writer, reader)
                self._intermediate[reader, key, writer] = value
            return writer
        return None

    def _ambiguous(self, reader: int, key: Hashable, value: Hashable, why: str) -> AmbiguousRead:
        fault = f"it read {show(value)} from {self.key_name(key)}, which {why}"
        advice = "An isolation level needs unique values. Omit --level to check strict serializability with any values"
        return AmbiguousRead.at(self.operations[reader].index, fault, advice=advice)

    def _examine_repeated(self, reader: int, reads: list[Read]) -> Collection[Read]:
        """Report a transaction that read one key from several sources. Return its distinct reads."""
        distinct = list(dict.fromkeys(reads))
        first_sources: dict[Hashable, int] = {}
        for key, source in distinct:
            first = first_sources.setdefault(key, source)
            if first != source:
                self._reads_twice[reader] = distinct
                self._report_changed_read(reader, key, first, source)
        return distinct

    def _report_changed_read(self, reader: int, key: Hashable, first: int, second: int) -> None:
        values = (self._value_read(reader, key, first), self._value_read(reader, key, second))

        def sentence() -> str:
            origins = ["" if source == NOBODY else f" from {self.name(source)}" for source in (first, second)]
            return f"{self._read_from(reader, key, first)}{origins[0]} and then as {show(values[1])}{origins[1]}"

        self.report("non-repeatable-read", sentence, {key: values}, reader, *{first, second} - {NOBODY})

    def _report_lost_update(self, rival: int, updater: int, key: Hashable, source: int) -> None:
        def sentence() -> str:
            origin = "" if source == NOBODY else f" from {self.name(source)}"
            return f"{self.name(rival)} and {self._read_from(updater, key, source)}{origin}, and both then wrote to it"

        cited = {key: (self._value_read(updater, key, source),)}
        self.report("lost-update", sentence, cited, rival, updater, *{source} - {NOBODY})

    def _add_update(self, updater: int, read: Read) -> None:
        key, source = read
        if source != NOBODY:
            self.graph.edges[WW].append((source, updater))
        rivals = self._updaters[read]
        if rivals:
            self._report_lost_update(rivals[0], updater, key, source)
        rivals.append(updater)

    def _link_visible_writers(self, reader: int, reads: list[Read]) -> None:
        """Put each source of a reader before the sources of its other reads, for the keys that it wrote too."""
        keys = self._sources[reader]
        previous: dict[Hashable, int] = {}  # by key, the source of the latest read so far
        seen_since: defaultdict[Hashable, list[int]] = defaultdict(list)  # by key, its writers seen since that read
        seen = {NOBODY}
        for key, source in reads:
            for writer in seen_since.pop(key, ()):
                self._order_writers(OTV, writer, source, reader, key)
            if previous.get(key, NOBODY) != NOBODY:
                self._order_writers(OTV, previous[key], source, reader, key)
            previous[key] = source

            if source in seen:
                continue
            seen.add(source)
            written = self._written[source]
            for other in written if len(written) < len(keys) else keys:
                if other in keys and other in written and other != key:
                    seen_since[other].append(source)
                    if other in previous:
                        self._order_writers(FRACTURED_READ, source, previous[other], reader, other)

    def _link_own_writers(self) -> None:
        """Put a process's last ok writer of a key before the source of each later read of the key in that process."""
        by_process: defaultdict[Process, dict[Hashable, int]] = defaultdict(dict)
        for number, op in enumerate(ticking(self.operations, self.tick)):
            if op.outcome is not OK:
                continue
            last_writers = by_process[op.process]
            for key, source in self._reads(number):
                if key in last_writers:
                    self._order_writers(MISSED_OWN_WRITE, last_writers[key], source, number, key)
            for key in self._written[number]:
                last_writers[key] = number

    def _order_writers(self, kind: str, writer: int, source: int, reader: int, key: Hashable) -> None:
        """Note that ``writer`` is visible to ``reader``, which read from ``source`` a key that both wrote."""
        if source == NOBODY and self.counts[kind] >= MAX_EXAMPLES:
            self.counts[kind] += 1  # the example would cost a pass over the reader's steps
        elif source == NOBODY:
            saw = self._why_visible(kind, reader, writer)
            values = (self._value(key, NOBODY), self._value(key, writer))
            sentence = f"{saw.sentence}, but {READ_VERBS[kind]} {self.key_name(key)} as "
            sentence += f"{show(values[0])}, without the {show(values[1])} that {self.name(writer)} wrote"
            self.report(kind, sentence, {**saw.cited, key: values}, writer, reader)
        elif source != writer:
            self._witnesses[kind].setdefault((writer, source), (reader, key))

    def _link_misses(self) -> None:
        """Add the rw edges. They lead from the readers of initial values, and of values that another reader updated."""
        readers: defaultdict[Read, list[int]] = defaultdict(list)
        overwritten = {NOBODY} | {source for _, source in self._updaters}
        for reader, sources in enumerate(ticking(self._sources, self.tick)):
            if overwritten.isdisjoint(sources.values()) and reader not in self._reads_twice:
                continue
            for read in self._reads(reader):
                if read[1] == NOBODY or read in self._updaters:
                    readers[read].append(reader)

        first_writers: dict[Hashable, set[int]] = {key: set() for key, source in readers if source == NOBODY}
        for writer in ticking(list(self.committed), self.tick):
            for key in self._written[writer]:
                if key in first_writers:
                    first_writers[key].add(writer)
        for (key, source), group in ticking(list(readers.items()), self.tick):
            writers = first_writers[key] if source == NOBODY else self._updaters[key, source]
            if len(writers) == 1:
                (writer,) = writers
                self.graph.edges[RW] += [(reader, writer) for reader in group if reader != writer]
            else:
                self.graph.link_misses(group, set(writers))

    def _reads(self, reader: int) -> Collection[Read]:
        return self._reads_twice.get(reader) or self._sources[reader].items()

    def examine_atomicity(self, readers: Collection[int]) -> None:
        """Report nothing: breaches of atomic visibility are cycles of the graph."""

    def examine_sessions(self, readers: Collection[int]) -> None:
        """Report nothing, for the same reason."""

    def needs_search(self, strength: int) -> bool:
        return strength >= SNAPSHOT_ISOLATION

    def accesses(self) -> Accesses:
        return Accesses(self.operations, sorted(self.committed), self._sources, self._written, {}, self.has_sessions)

    def replays(self, schedule: Schedule) -> bool:
        starts, commits = schedule
        uncommitted = sorted(filter(self._written.__getitem__, commits), key=commits.__getitem__, reverse=True)
        store = dict(self._initial)
        for number in ticking(sorted(starts, key=starts.__getitem__), self.tick):
            while uncommitted and commits[uncommitted[-1]] < starts[number]:
                store.update(self._written[uncommitted.pop()])
            op = self.operations[number]
            if op.outcome is OK and op.output is not UNKNOWN and op.output != _execute(op.input[1], store):
                return False
        return True

    def missing_writes(self, choose: ChooseReaders) -> Iterator[MissingWrite]:
        readers: defaultdict[Hashable, list[int]] = defaultdict(list)
        writers: defaultdict[Hashable, list[int]] = defaultdict(list)
        for number, written in enumerate(self._written):
            for key in self._sources[number]:
                readers[key].append(number)
            for key in written:
                writers[key].append(number)
        for key, of_key in readers.items():
            yield from self._missing_writes_of(key, writers[key], choose(of_key))

    def _missing_writes_of(self, key: Hashable, writers: list[int], readers: Collection[int]) -> Iterator[MissingWrite]:
        """A write is missing if a later read shows a value that its writer had read, or that preceded its call."""
        age = partial(self._acknowledgment_of_source, key)
        oldest_first = sorted(readers, key=age)
        acknowledgments = list(map(age, oldest_first))
        latest = list(accumulate(oldest_first, max))
        last_readers = {self._sources[reader][key]: reader for reader in sorted(readers)}
        for writer in writers:
            older = bisect_left(acknowledgments, self.operations[writer].call)
            reader = latest[older - 1] if older else NOBODY
            if key in self._sources[writer]:
                reader = max(reader, last_readers.get(self._sources[writer][key], NOBODY))
            if reader != NOBODY and self.is_acknowledged_before(writer, reader):
                yield MissingWrite(writer, reader, key, self._written[writer][key], self._sources[reader][key])

    def _acknowledgment_of_source(self, key: Hashable, reader: int) -> float:
        source = self._sources[reader][key]
        if source == NOBODY:
            return -inf
        op = self.operations[source]
        return op.ret if op.outcome is OK and op.ret is not None else inf

    def explain_edge(self, kind: str, source: int, target: int, among: Collection[int] = ()) -> Example | None:
        if kind in self._witnesses:
            return self._explain_visibility(kind, source, target) if (source, target) in self._witnesses[kind] else None
        if kind == RW:
            return fewest_others(self._explain_misses(source, target), among)

        for key, writer in self._reads(target):
            if writer == source and (kind == WR or key in self._written[target]):
                values = [self._value_read(target, key, source)]
                sentence = f"{self.name(source)} wrote {show(values[0])} to {self.key_name(key)}, "
                sentence += f"and {self.name(target)} read it"
                if kind == WW:
                    values.append(self._value(key, target))
                    sentence += f" and then wrote {show(values[1])}"
                return Example((source, target), sentence, {key: values})
        return None

    def _explain_visibility(self, kind: str, source: int, target: int) -> Example:
        reader, key = self._witnesses[kind][source, target]
        saw = self._why_visible(kind, reader, source)
        values = (self._value_read(reader, key, target), self._value(key, source))
        sentence = f"{saw.sentence} and {READ_VERBS[kind]} {self.key_name(key)} as {show(values[0])}, so "
        write = f"the {show(values[1])} of {self.name(source)}"
        if kind == MISSED_OWN_WRITE:
            sentence += f"it missed its process's own write, {write}, unless {self.name(target)} overwrote that"
        else:
            sentence += f"{self.name(target)} overwrote {write}"
        return Example((source, target, reader), sentence, {**saw.cited, key: values})

    def _explain_misses(self, reader: int, writer: int) -> Iterator[Example]:
        updates = set(self._reads(writer))
        for key, source in self._reads(reader):
            if key not in self._written[writer] or (source != NOBODY and (key, source) not in updates):
                continue
            start = self._read_from(reader, key, source)
            value = self._value(key, writer)
            cited = {key: (self._value_read(reader, key, source), value)}
            if source == NOBODY:
                sentence = f"{start}, without the {show(value)} that {self.name(writer)} wrote"
                yield Example((reader, writer), sentence, cited)
            else:
                sentence = f"{start} from {self.name(source)}, which {self.name(writer)} read and overwrote with "
                yield Example((reader, writer, source), sentence + show(value), cited)

    def explain_commit(self, writer: int, among: Collection[int]) -> Example | None:
        for reader in chain(among, range(writer, len(self.operations)), range(writer)):
            if any(source == writer for _, source in self._reads(reader)):
                return self._sighting(reader, writer)
        return None

    def describe_read(self, reader: int, key: Hashable) -> Example:
        source = self._sources[reader][key]
        return Example((reader,), self._read_from(reader, key, source), {key: (self._value_read(reader, key, source),)})

    def describe_write(self, writer: int, key: Hashable) -> Example:
        value = self._value(key, writer)
        return Example((writer,), f"{self.name(writer)} wrote {show(value)} to {self.key_name(key)}", {key: (value,)})

    def label(self, transaction: int, cited: Cited) -> str:
        return register_label(self.operations[transaction], cited)

    def only(self, transactions: Sequence[int], *, rolls_back: bool) -> Inference:
        operations = registers_alone([self.operations[number] for number in transactions], self._initial)
        return type(self)(
            operations,
            self.form,
            self.tick,
            rolls_back=rolls_back,
            initial=self._initial,
            has_sessions=self.has_sessions,
        )

    def _value(self, key: Hashable, writer: int) -> Hashable:
        return self._initial.get(key) if writer == NOBODY else self._written[writer][key]

    def _value_read(self, reader: int, key: Hashable, source: int) -> Hashable:
        return self._intermediate.get((reader, key, source), self._value(key, source))

    def _read_text(self, reader: int, key: Hashable, value: Hashable) -> str:
        return f"{self.name(reader)} read {self.key_name(key)} as {show(value)}"

    def _read_from(self, reader: int, key: Hashable, source: int) -> str:
        return self._read_text(reader, key, self._value_read(reader, key, source))

    def _why_visible(self, kind: str, reader: int, writer: int) -> Example:
        if kind == MISSED_OWN_WRITE:
            return Example((writer, reader), self.describe_session(writer, reader), {})
        return self._sighting(reader, writer)

    def _sighting(self, reader: int, writer: int) -> Example:
        key = next(key for key, source in self._reads(reader) if source == writer)
        value = self._value_read(reader, key, writer)
        sentence = f"{self.name(reader)} saw the {show(value)} of {self.name(writer)} in {self.key_name(key)}"
        return Example((writer, reader), sentence, {key: (value,)})


def _execute(steps: Sequence[Any], store: Mapping[Hashable, Hashable]) -> tuple[Hashable, ...]:
    """Return the values that a transaction reads if it starts with this ``store``."""
    own: dict[Hashable, Hashable] = {}
    values = []
    for function, key, value in steps:
        if function == "w":
            own[key] = value
        else:
            values.append(own[key] if key in own else store.get(key))
    return tuple(values)
