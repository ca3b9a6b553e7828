"""Infers the dependencies between transactions on lists, and finds the anomalies that need no cycle.

Every read of a key must be a prefix of the longest one, which is the key's *order*. What a read *saw* is its list
without the reader's own earlier appends, which must be its end. The edges:

    ww        the writer of an element -> the writer of the next one
    wr        the writer of the last element seen -> the reader
    rw        a reader -> the writer of the first element that it did not see

A committed element that nobody read comes after the whole order, so it counts as a next element. No read shows the
order among such elements, which makes any topological order of the graph a serial execution.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterator, Mapping, Sequence
from functools import cache, partial
from itertools import pairwise
from typing import Any

from linearizability.history import OK, Operation, Process
from linearizability.limits import ticking
from linearizability.message import sentences
from linearizability.models.transactions.dependency_graph.accesses import NOBODY, Accesses, Schedule
from linearizability.models.transactions.dependency_graph.graph import on_snapshot_cycles
from linearizability.models.transactions.dependency_graph.inference import (
    MAX_EXAMPLES,
    ChooseReaders,
    Cited,
    Example,
    Inference,
    MissingWrite,
    fewest_others,
)
from linearizability.models.transactions.excerpts import lists_alone
from linearizability.models.transactions.labels import list_label
from linearizability.models.transactions.levels import (
    FRACTURED_READ,
    MISSED_OWN_WRITE,
    OTV,
    RW,
    SNAPSHOT_ISOLATION,
    WR,
    WW,
)
from linearizability.models.transactions.sentences import Evidence, excerpt, show
from linearizability.models.transactions.steps import Key, Read, View, group_by_key, request_of, views_by_reader
from linearizability.values import as_key

MANY_STEPS = 128
"""From this many steps on one key, the work on it is worth a look at the deadline."""

SELF_KEYED = frozenset((int, str))
"""The types of elements that ``as_key`` leaves as they are."""


class ListInference(Inference):
    """What a history of lists shows. May raise ``HistoryError``."""

    writes_noun = "appends"

    def __init__(
        self, operations: Sequence[Operation], form: int, tick: Callable[[], None], *, rolls_back: bool = False
    ) -> None:
        super().__init__(operations, form, tick, rolls_back=rolls_back)
        self.keys = group_by_key(operations, tick)
        self.has_reads = any(key.reads for key in self.keys.values())
        self.has_observed_writes = any(values for key in self.keys.values() for _, values, _, _ in key.reads)
        self._unordered_writers: list[list[int]] = []
        """Each group of writers of one key whose order no read shows, in the order of their calls."""
        self._evidence = cache(partial(_evidence, self.keys, operations))
        self._keys_of = cache(partial(_keys_of, operations))

        keys = list(self.keys.values())
        last_readers = [self._examine(key) for key in ticking(keys, tick)]
        for key, readers in zip(ticking(keys, tick), last_readers, strict=True):  # now ``committed`` is complete
            self._link_unread(key, readers)
        self.has_writes = any(not self.committed.isdisjoint(key.writers.values()) for key in keys)

    def _read_text(self, key: Key, reader: int, values: Sequence[Any], *positions: int) -> str:
        return f"{self.name(reader)} read key {show(key.name)} as {excerpt(values, *positions)}"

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
        ordered_writers = key.ordered_writers = list(map(key.writers.__getitem__, order))
        self.committed.update(ordered_writers)
        self.graph.edges[WW] += [edge for edge in pairwise(ordered_writers) if edge[0] != edge[1]]

        # The appends of one transaction must appear in the order in which it made them.
        following = {
            earlier: later for earlier, later in pairwise(key.writers) if key.writers[earlier] == key.writers[later]
        }
        positions = dict(zip(order, range(len(order)), strict=True)) if following else {}
        for earlier, later in following.items():
            if later in positions and positions.get(earlier, len(order)) > positions[later]:
                writer = key.writers[earlier]
                where = (positions[later], positions.get(earlier, 0))
                sentence = f"{self.name(writer)} appended {show(earlier)} and then {show(later)}, but "
                sentence += self._read_text(key, longest_reader, order, *where)
                self.report("reordered-append", sentence, {key.name: (earlier, later)}, writer, longest_reader)
        return self._examine_reads(key, ordered_writers, following)

    def _is_regular(self, key: Key, order: Sequence[Any]) -> bool:
        """Return whether all reads are prefixes of ``order``, whose elements are distinct and may have committed."""
        if not SELF_KEYED.issuperset(map(type, order)):
            return False
        elements = set(order)
        writers = map(key.writers.__getitem__, order)
        if len(elements) < len(order) or not elements <= key.writers.keys() or not self.failed.isdisjoint(writers):
            return False
        for _, values, _, _ in key.reads:
            if values and values != order[: len(values)]:
                return False
        return not any(  # in Python, True == 1
            bool in {type(values[at]) for _, values, _, _ in key.reads if len(values) > at}
            for at in map(order.index, elements & {0, 1})
        )

    def _clean(self, key: Key, read: Read) -> Read | None:
        """Return a read without the elements of failed transactions, or None if it has garbage or a duplicate."""
        self.tick()
        reader, raw, appended, step = read
        values = raw if SELF_KEYED.issuperset(map(type, raw)) else [as_key(element) for element in raw]
        writers = list(map(key.writers.get, values))
        if None in writers:
            at = writers.index(None)
            sentence = f"{self._read_text(key, reader, values, at)}, but no transaction appended {show(values[at])}"
            self.report("garbage-read", sentence, {key.name: (values[at],)}, reader)
        if len(set(values)) < len(values):
            element = Counter(values).most_common(1)[0][0]
            where = [at for at, other in enumerate(values) if other == element][:2]
            sentence = f"{self._read_text(key, reader, values, *where)}, which repeats {show(element)}"
            self._report_elements("duplicate-element", sentence, key, (element,), reader)
            return None
        if not self.failed.isdisjoint(writers):
            at = next(at for at, writer in enumerate(writers) if writer in self.failed)
            writer = key.writers[values[at]]
            sentence = f"{self.name(writer)} appended {show(values[at])} and failed, but "
            sentence += self._read_text(key, reader, values, at)
            self.report("G1a", sentence, {key.name: (values[at],)}, writer, reader)
            values = [element for element, writer in zip(values, writers, strict=True) if writer not in self.failed]
        return None if None in writers else (reader, tuple(values), appended, step)

    def _agree(self, key: Key, longest_reader: int, order: Sequence[Any]) -> bool:
        """Return whether all reads of a key are prefixes of ``order``, and report the first that is not."""
        for reader, values, _, _ in key.reads:
            if values != order[: len(values)]:
                at = next(at for at, element in enumerate(values) if element != order[at])
                sentence = f"{self._read_text(key, reader, values, at)} and {self.name(longest_reader)} read it as "
                sentence += f"{excerpt(order, at)}; neither is a prefix of the other"
                differing = (values[at], order[at])
                self._report_elements("incompatible-order", sentence, key, differing, reader, longest_reader)
                return False
        return True

    def _examine_reads(self, key: Key, ordered_writers: list[int], following: dict[Hashable, Hashable]) -> list[int]:
        """Check each read against its transaction's other steps and, if the key has an order, add its edges.

        ``following`` maps an element to the next one that the same transaction appended.
        """
        wr = self.graph.edges[WR]
        rw = self.graph.edges[RW]
        size = len(ordered_writers)
        elements = list(key.writers)
        writers = list(key.writers.values())
        appenders = set(writers)
        is_ordered = key.order is not None
        updaters: dict[tuple[Any, ...], int] = {}  # by what they saw
        last_readers: list[int] = []
        previous_reader = -1
        previous = key.order or ()

        for reader, values, appended, _ in key.reads if len(key.reads) < MANY_STEPS else ticking(key.reads, self.tick):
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
                    self.unlinked_readers.add(reader)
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
                    sentence = f"{self.name(reader)} saw key {show(key.name)} as {excerpt(values)}, but "
                    sentence += f"{self.name(writer)} appended {show(following[values[-1]])} after {show(values[-1])}"
                    self.report("G1b", sentence, {key.name: (values[-1], following[values[-1]])}, writer, reader)
                    self.unlinked_readers.add(reader)
                    continue
                wr.append((writer, reader))
            if seen == size:
                last_readers.append(reader)
            elif ordered_writers[seen] != reader:
                rw.append((reader, ordered_writers[seen]))
        return last_readers

    def _report_elements(self, anomaly: str, sentence: str, key: Key, elements: Sequence[Any], *readers: int) -> None:
        """Report an anomaly that rests on some elements, and so involves their writers."""
        writers = {key.writers[element]: element for element in elements if element in key.writers}
        origins = [f"{self.name(each)} appended the {show(writers[each])}" for each in writers if each not in readers]
        self.report(anomaly, sentences(sentence, " and ".join(origins)), {key.name: elements}, *readers, *writers)

    def _report_lost_update(self, key: Key, rival: int, reader: int, values: Sequence[Any]) -> None:
        def sentence() -> str:
            start = f"{self.name(rival)} and {self.name(reader)} both saw key {show(key.name)} as "
            return f"{start}{excerpt(values)}, and both appended to it"

        self.report("lost-update", sentence, {key.name: values[-1:]}, rival, reader)

    def _report_changed_read(self, key: Key, reader: int, previous: Sequence[Any], values: Sequence[Any]) -> None:
        shorter, longer = sorted((previous, values), key=len)
        at = len(shorter)
        if key.order is None:
            at = next((at for at, element in enumerate(shorter) if element != longer[at]), at)
        differing = [*shorter[at : at + 1], longer[at]]
        writers = [key.writers[element] for element in differing]

        def sentence() -> str:
            text = f"{self.name(reader)} saw key {show(key.name)} as {excerpt(previous, at)} and then as "
            text += excerpt(values, at) + (", besides its own appends" if reader in key.writers.values() else "")
            origins = (f"{self.name(key.writers[element])} appended the {show(element)}" for element in differing)
            return f"{text}; {' and '.join(origins)}"

        self.report("non-repeatable-read", sentence, {key.name: differing}, reader, *writers)

    def _without_own(
        self, key: Key, reader: int, values: Sequence[Any], earlier: list[Hashable], later: list[Hashable]
    ) -> Sequence[Any] | None:
        """Return a read without the reader's ``earlier`` appends, or None if it contradicts the reader's appends."""
        for element in later:
            if element in values:
                sentence = self._read_text(key, reader, values, values.index(element))
                sentence += f" before it appended {show(element)}"
                self.report("future-read", sentence, {key.name: (element,)}, reader)
                return None
        if not earlier:
            return values
        if list(values[-len(earlier) :]) == earlier:
            return values[: -len(earlier)]
        culprit = next((a for a, b in zip(earlier[::-1], values[::-1], strict=False) if a != b), earlier[0])
        sentence = self._read_text(key, reader, values, values.index(culprit) if culprit in values else 0)
        sentence += f", which does not end with its own appends {excerpt(earlier, earlier.index(culprit))}"
        after = values[values.index(culprit) + 1 :] if culprit in values else ()
        self._report_elements("internal-inconsistency", sentence, key, (culprit, *after[:1]), reader)
        return None

    def _link_unread(self, key: Key, last_readers: list[int]) -> None:
        """Add the edges to the committed writers of elements that nobody read."""
        if key.order is None or len(key.order) == len(key.writers):
            return
        read = set(key.order)
        writers = {writer for element, writer in key.writers.items() if element not in read} & self.committed
        last = key.writers[key.order[-1]] if key.order else None
        if last is not None:
            self.graph.edges[WW] += [(last, writer) for writer in sorted(writers - {last})]
        if len(writers - {last}) > 1:
            self._unordered_writers.append(sorted(writers - {last}))
        self.graph.link_misses(last_readers, writers)

    def examine_atomicity(self, readers: Collection[int]) -> None:
        for reader, views in ticking(list(views_by_reader(self.keys.values(), readers).items()), self.tick):
            if len(views) > 1:
                self._examine_views(reader, views)

    def _examine_views(self, reader: int, views: Sequence[View]) -> None:
        """Report a reader that saw an element of some transaction, and missed another of its elements."""
        first_seen: dict[int, int] = {}  # by writer, the first of the views with one of its elements
        for number in reversed(range(len(views))):
            _, key, seen = views[number]
            first_seen |= dict.fromkeys(key.ordered_writers[:seen], number)

        breaches: dict[str, tuple[int, View, View]] = {}
        for view in views:
            if len(views) >= MANY_STEPS:
                self.tick()
            lengths = view.key.full_lengths
            seen = view.seen
            incomplete = {writer for writer in lengths.keys() & first_seen.keys() if seen < lengths[writer]}
            for writer in sorted(incomplete - {reader}):
                sighting = views[first_seen[writer]]
                if sighting.step < view.step:
                    breaches.setdefault(OTV, (writer, sighting, view))
                elif sighting.key is not view.key:  # on one key, it is an intermediate or a non-repeatable read
                    breaches.setdefault(FRACTURED_READ, (writer, sighting, view))

        for anomaly, (writer, sighting, view) in breaches.items():
            if self.counts[anomaly] >= MAX_EXAMPLES:
                self.counts[anomaly] += 1  # the example would cost a pass over two keys
            else:
                self._report_breach(anomaly, writer, reader, sighting, view)

    def _report_breach(self, anomaly: str, writer: int, reader: int, sighting: View, view: View) -> None:
        seen = self._evidence(sighting.key.name)
        missed = self._evidence(view.key.name)

        def sentence() -> str:
            when = "then" if anomaly == OTV else "had"
            return f"{seen.sighting(reader, sighting.seen, writer)}, but {when} {missed.miss(view.seen, writer)}"

        cited = {sighting.key.name: seen.appends[writer][:1]}
        cited.setdefault(view.key.name, []).append(missed.appends[writer][-1])
        self.report(anomaly, sentence, cited, writer, reader)

    def examine_sessions(self, readers: Collection[int]) -> None:
        for key in ticking(list(self.keys.values()), self.tick):
            reads = [read for read in key.reads if read[0] in readers]
            if reads and key.order is not None:
                self._examine_own_appends(key, reads)

    def _examine_own_appends(self, key: Key, reads: Sequence[Read]) -> None:
        """Report the reads that lack an element of an earlier ok transaction of their process."""
        lengths = key.full_lengths
        later_writers = [writer for writer in reversed(lengths) if self.operations[writer].outcome is OK]
        farthest: dict[Process, int] = {}  # of a process's writers so far, the one that needs the longest read
        for reader, values, _, _ in ticking(reads, self.tick):
            while later_writers and later_writers[-1] < reader:
                writer = later_writers.pop()
                process = self.operations[writer].process
                if process not in farthest or lengths[writer] >= lengths[farthest[process]]:
                    farthest[process] = writer

            own = farthest.get(self.operations[reader].process)
            if own is None or len(values) >= lengths[own]:
                continue
            if self.counts[MISSED_OWN_WRITE] >= MAX_EXAMPLES:
                self.counts[MISSED_OWN_WRITE] += 1
            else:
                evidence = self._evidence(key.name)
                sentence = f"{self.describe_session(own, reader)}, but {evidence.miss(len(values), own)}"
                self.report(MISSED_OWN_WRITE, sentence, {key.name: evidence.appends[own][-1:]}, own, reader)

    def needs_search(self, strength: int) -> bool:
        # Unread appends fit into any serial order. Only snapshot isolation also needs their writers not to overlap.
        cyclic = self.graph.cyclic
        if strength != SNAPSHOT_ISOLATION or not cyclic:
            return False

        # Writers that share no cycle can follow a topological order. For the others, that of their calls often does.
        on_cycle = {source for pairs in cyclic.values() for source, _ in pairs}
        groups = ([writer for writer in writers if writer in on_cycle] for writers in self._unordered_writers)
        guessed = [edge for writers in groups for edge in pairwise(writers)]
        if not guessed:
            return False
        return any(on_snapshot_cycles(cyclic | {WW: cyclic[WW] + guessed}, len(self.operations), self.tick).values())

    def accesses(self) -> Accesses:
        sources: list[dict[Hashable, int]] = [{} for _ in self.operations]
        written: list[dict[Hashable, None]] = [{} for _ in self.operations]
        orders = {}
        for key in ticking(list(self.keys.values()), self.tick):
            orders[key.name] = list(dict.fromkeys(key.ordered_writers))
            for reader, values, _, _ in key.reads if key.order is not None else ():
                seen = key.count_seen(reader, values)
                sources[reader][key.name] = key.ordered_writers[seen - 1] if seen else NOBODY
            for writer in key.writers.values():
                written[writer][key.name] = None
        return Accesses(self.operations, sorted(self.committed), sources, written, orders, self.has_sessions)

    def replays(self, schedule: Schedule) -> bool:
        starts, commits = schedule
        for key in ticking(list(self.keys.values()), self.tick):
            turns = {element: commits[writer] for element, writer in key.writers.items() if writer in self.committed}
            final = sorted(turns, key=turns.__getitem__)
            longest = list(key.order or ())
            if final[: len(longest)] != longest:
                return False
            times = sorted(turns.values())
            for reader, values, _, _ in key.reads:  # each is a prefix of the longest, and ends with the reader's own
                if bisect_left(times, starts[reader]) == len(values):
                    continue
                if not values or key.writers[values[-1]] != reader:
                    return False
        return True

    def missing_writes(self, choose: ChooseReaders) -> Iterator[MissingWrite]:
        for key in self.keys.values():
            readers = choose([read[0] for read in key.reads])
            unreported = dict(key.writers)
            for reader, values, _, _ in key.reads:
                if reader not in readers or len(values) == len(key.writers):
                    continue
                present = set(values)
                for element in [element for element in unreported if element not in present]:
                    if self.is_acknowledged_before(unreported[element], reader):
                        yield MissingWrite(unreported.pop(element), reader, key.name, element)

    def unseen_writes(self) -> Iterator[MissingWrite]:
        for key in self.keys.values():
            acknowledged = [writer for writer in key.writers.values() if self.operations[writer].outcome is OK]
            if not acknowledged:
                continue
            last = max(acknowledged, key=lambda writer: self.operations[writer].ret or 0)
            later = [read for read in key.reads if self.is_acknowledged_before(last, read[0])]
            reader, longest = _longest(later)
            if not later or len(longest) == len(key.writers):
                continue

            present = set(longest)
            for element, writer in key.writers.items():
                if element not in present and self.operations[writer].outcome is OK:
                    yield MissingWrite(writer, reader, key.name, element)

    def explain_edge(self, kind: str, source: int, target: int, among: Collection[int] = ()) -> Example | None:
        shared = (self._evidence(name) for name in self._keys_of(source) if name in self._keys_of(target))
        return fewest_others((evidence.edge(kind, source, target, among) for evidence in shared), among)

    def explain_commit(self, writer: int, among: Collection[int]) -> Example | None:
        return fewest_others((self._evidence(name).commit(writer, among) for name in self._keys_of(writer)), among)

    def describe_read(self, reader: int, key: Hashable) -> Example:
        return self._evidence(key).read(reader)

    def describe_write(self, writer: int, key: Hashable) -> Example:
        return self._evidence(key).append(writer)

    def label(self, transaction: int, cited: Cited) -> str:
        return list_label(self.operations[transaction], cited)

    def only(self, transactions: Sequence[int], *, rolls_back: bool) -> Inference:
        operations = lists_alone([self.operations[number] for number in transactions])
        return ListInference(operations, self.form, self.tick, rolls_back=rolls_back)


def _keys_of(operations: Sequence[Operation], transaction: int) -> Collection[Hashable]:
    return dict.fromkeys(as_key(step[1]) for step in request_of(operations[transaction]))


def _evidence(keys: Mapping[Hashable, Key], operations: Sequence[Operation], name: Hashable) -> Evidence:
    return Evidence(keys[name], operations)


def _longest(reads: list[Read]) -> tuple[int, Sequence[Any]]:
    """Return the reader and the list of the first longest read."""
    lengths = [len(values) for _, values, _, _ in reads]
    return reads[lengths.index(max(lengths))][:2] if reads else (-1, ())
