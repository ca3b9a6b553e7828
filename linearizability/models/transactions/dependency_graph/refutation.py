"""Explains why no order of some transactions' writes satisfies a level.

The transactions are reduced to a few, at the weakest level that they violate. Every order of their writes then gives a
forbidden cycle. Where the history shows the order of two writes, the edge says how. Where it does not, the argument has
cases, which ``case_analysis`` finds. If those are too many, only the case of one plausible order is shown.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import pairwise, permutations
from math import inf

from linearizability.limits import Exhausted
from linearizability.message import prefixed, sentences, with_period, without_period
from linearizability.models.transactions.dependency_graph.accesses import NOBODY, Accesses, Schedule
from linearizability.models.transactions.dependency_graph.case_analysis import Edge, Pair, Proof, Walk, prove
from linearizability.models.transactions.dependency_graph.cycles import (
    Cycle,
    classify,
    find_cycles,
    from_lowest,
    with_session_shortcuts,
)
from linearizability.models.transactions.dependency_graph.dependencies import DependencyGraph
from linearizability.models.transactions.dependency_graph.examples import (
    Argument,
    Finding,
    cycle_argument,
    edges_of,
    evident_edge,
)
from linearizability.models.transactions.dependency_graph.inference import Example, Inference
from linearizability.models.transactions.dependency_graph.version_order import Refutation, search
from linearizability.models.transactions.levels import (
    FORBIDDEN_FROM,
    PROCESS,
    READ_COMMITTED,
    REALTIME,
    RW,
    SERIALIZABLE,
    SESSION,
    SNAPSHOT_ISOLATION,
    WR,
    WW,
    Anomaly,
    Level,
    searched_levels,
)
from linearizability.shrinking import shrink
from linearizability.verdict import Case

SEARCH_WORK = 5_000
SEARCH_WORK_PER_TRANSACTION = 10
"""The limit of each search among the refuted transactions."""

MAX_REDUCTION_WORK = 20_000
"""The transactions that all trials of a reduction may have together: about a second."""

MAX_TRANSACTIONS_FOR_CASES = 40
"""An analysis by cases considers every two transactions, so more get only one case."""

MAX_CASES_IN_SENTENCE = 4

SMALL_ENOUGH = 3
"""The transactions of a stale read: the reader and two writers. A larger argument starts a search for a smaller one."""

MAX_RETRIES = 8
RETRY_TRANSACTIONS = 1_000
"""That search looks at this many further violations, each among this many transactions from the previous one on."""

OTHER_CASES = Case("every other order of these writes has a forbidden cycle too, but they are too many to show", ())

ORDER_KINDS = ((), (PROCESS,), (PROCESS, REALTIME))
"""By form, the kinds of edge that do not come from data."""


def explain_refutation(
    inference: Inference, accesses: Accesses, refutation: Refutation, level: Level
) -> dict[Anomaly, Finding]:
    """Return the anomaly behind a refutation of ``level``, and any smaller one that is quickly found."""
    tick = inference.tick
    core = accesses.only(refutation.transactions)
    weakest = level
    with suppress(Exhausted):  # the verdict stands, so the deadline only ends the work on a better example
        weakest = _weakest_refuted(core, level, tick)
        core = _reduced(core, weakest, tick)
    anomaly, smallest = _Writes(inference, core, weakest).argument()
    findings = {anomaly: Finding(1, [smallest])}

    with suppress(Exhausted):
        others = _further_cores(accesses, core, level, tick)
        while len(smallest.transactions) > SMALL_ENOUGH and (other := next(others, None)):
            if len(other.committed) >= len(smallest.transactions):
                continue
            anomaly, argument = _Writes(inference, other, _weakest_refuted(other, level, tick)).argument()
            if argument.size() < smallest.size():
                smallest = argument
                findings[anomaly] = Finding(1, [argument])
    return findings


def _further_cores(accesses: Accesses, core: Accesses, level: Level, tick: Callable[[], None]) -> Iterator[Accesses]:
    """Yield other sets of transactions that violate a level: a part of ``core``, and those that follow it."""
    if len(core.committed) <= MAX_TRANSACTIONS_FOR_CASES:
        yield _reduced(core, level, tick)  # it was reduced at the weakest level, which may need more of them

    used = set[int]()
    for _ in range(MAX_RETRIES):
        used.update(core.committed)
        start = bisect_left(accesses.committed, core.committed[0])
        nearby = accesses.only(set(accesses.committed[start : start + RETRY_TRANSACTIONS]) - used)
        outcome = search(nearby, level.strength, level.form, _max_work(nearby), tick)
        if not isinstance(outcome, Refutation):
            return
        core = accesses.only(outcome.transactions)
        if len(core.committed) <= MAX_TRANSACTIONS_FOR_CASES:
            core = _reduced(core, level, tick)
            yield core


def _weakest_refuted(refuted: Accesses, level: Level, tick: Callable[[], None]) -> Level:
    return next((weaker for weaker in searched_levels(level) if _is_refuted(refuted, weaker, tick)), level)


def _max_work(accesses: Accesses) -> int:
    return SEARCH_WORK + SEARCH_WORK_PER_TRANSACTION * len(accesses.committed)


def _no_deadline() -> None:
    """Stand in for ``tick`` in work that is bounded anyway."""


def _search(accesses: Accesses, strength: int, form: int, tick: Callable[[], None]) -> Schedule | Refutation | None:
    return search(accesses, strength, form, _max_work(accesses), tick, assumes=False)


def _is_refuted(accesses: Accesses, level: Level, tick: Callable[[], None]) -> bool:
    return isinstance(_search(accesses, level.strength, level.form, tick), Refutation)


def _reduced(refuted: Accesses, level: Level, tick: Callable[[], None]) -> Accesses:
    """Return a few of the transactions that are still refuted."""
    kept = shrink(refuted.committed, lambda rest: _is_refuted(refuted.only(rest), level, tick), MAX_REDUCTION_WORK)
    return refuted.only(kept.items)


def _plausible_schedule(core: Accesses, level: Level) -> Schedule:
    """Return a schedule at a weaker level, so that its cycles are of the class that ``level`` adds."""
    if level.strength == SERIALIZABLE:
        outcome = _search(core, SNAPSHOT_ISOLATION, level.form, _no_deadline)
        if isinstance(outcome, Schedule):
            return outcome
    outcome = search(core, READ_COMMITTED, level.form, inf, _no_deadline, assumes=False)
    assert isinstance(outcome, Schedule), "a level is searched only if read committed holds"
    return outcome


def _as_cycle(walk: Walk) -> Cycle:
    return from_lowest([(edge.source, edge.kind) for edge in walk])


class _Writes:
    """The writes of a ``core`` of transactions that violates ``level``, and the edges that their order gives."""

    def __init__(self, inference: Inference, core: Accesses, level: Level) -> None:
        self._inference = inference
        self._core = core
        self._level = level
        self._among = set(core.committed[:MAX_TRANSACTIONS_FOR_CASES])
        self._readers: defaultdict[tuple[Hashable, int], list[int]] = defaultdict(list)
        """By key and source."""
        for reader in core.committed:
            for read in core.sources[reader].items():
                self._readers[read].append(reader)

    def argument(self) -> tuple[Anomaly, Argument]:
        """Return the argument, and its class: that of the cycle which the fewest levels forbid."""
        proof = self._all_cases() if len(self._core.committed) <= MAX_TRANSACTIONS_FOR_CASES else None
        walks = (
            sorted(proof, key=lambda walk: (len(self._assumed(walk)), self._assumed(walk)))
            if proof
            else [self._plausible_case()]
        )
        bases = [classify(_as_cycle(walk)).base for walk in walks]
        base = max(bases, key=list(FORBIDDEN_FROM).index)
        # The order of the writes may rest on the form although no edge of a cycle does.
        anomaly = Anomaly(base, self._level.form, min_strength=self._level.strength)

        arguments = [self._explain_cycle(walk) for walk in walks]
        cases = [Case(self._assumption(walk), each.cycle) for walk, each in zip(walks, arguments, strict=True)]
        if not cases[0].assumption:
            return anomaly, arguments[0]

        texts = [
            prefixed(f"If {case.assumption}: ", without_period(each.sentence))
            for case, each in zip(cases, arguments, strict=True)
        ]
        text = sentences(*texts[:MAX_CASES_IN_SENTENCE])
        if proof is None:
            cases.append(OTHER_CASES)
            text = sentences(text, OTHER_CASES.assumption.capitalize())
        elif len(cases) > MAX_CASES_IN_SENTENCE:
            text = sentences(text, f"There are {len(cases)} cases in all")
        evidence = tuple(example for each in arguments for example in each.evidence)
        if proof is None:
            evidence += tuple(self._all_conflicts())
        return anomaly, Argument(evidence, with_period(text), cases[bases.index(base)].cycle, tuple(cases))

    def _all_cases(self) -> Proof | None:
        certain = list(self._observations())
        for kind in ORDER_KINDS[self._level.form]:
            pairs = permutations(self._core.committed, 2)
            certain += [Edge(kind, *pair) for pair in pairs if evident_edge(self._inference, kind, *pair)]

        # Long transactions share many keys. One edge of each kind between two of them is enough.
        edges: defaultdict[Pair, dict[tuple[str, int], Edge]] = defaultdict(dict)
        for key, writers in self._writers(self._core.committed).items():
            certain += [edge for writer in writers for edge in self._overwrite(key, NOBODY, writer)]
            for earlier, later in permutations(writers, 2):
                for edge in self._overwrite(key, earlier, later):
                    edges[earlier, later].setdefault((edge.kind, edge.source), edge)

        by_pair = {pair: list(of_pair.values()) for pair, of_pair in edges.items()}
        known = dict.fromkeys(filter(self._why_before, by_pair))
        return prove(list(dict.fromkeys(certain)), by_pair, known, self._level.strength)

    def _plausible_case(self) -> Walk:
        """Return a cycle under one order of the writes. Takes linear time."""
        core = self._core
        form = self._level.form
        edges = {edge[:3]: edge for edge in self._observations()}
        for key, writers in self._writers(_plausible_schedule(core, self._level).commit_order()).items():
            for earlier, later in pairwise([NOBODY, *writers]):
                edges |= {edge[:3]: edge for edge in self._overwrite(key, earlier, later)}

        graph = DependencyGraph(core.operations)
        for kind, source, target in edges:
            graph.edges[kind].append((source, target))
        graph.link_order(core.committed, form, has_sessions=core.has_sessions)
        cycles = find_cycles(graph.edges, len(core.operations), form, _no_deadline)
        first = min((anomaly for anomaly in cycles if self._level.implies(anomaly.level)), key=Anomaly.rank)
        cycle = min(cycles[first], key=lambda cycle: (len(cycle), cycle))
        if first.form == SESSION:
            cycle = with_session_shortcuts(cycle, core.operations)
        return tuple(edges.get(edge, Edge(*edge)) for edge in edges_of(cycle))

    def _writers(self, transactions: Iterable[int]) -> dict[Hashable, list[int]]:
        writers: defaultdict[Hashable, list[int]] = defaultdict(list)
        for number in transactions:
            for key in self._core.written[number]:
                writers[key].append(number)
        return writers

    def _observations(self) -> Iterator[Edge]:
        committed = set(self._core.committed)
        for (_, source), readers in self._readers.items():
            if source in committed:
                yield from (Edge(WR, source, reader) for reader in readers)

    def _overwrite(self, key: Hashable, earlier: int, later: int) -> Iterator[Edge]:
        """Yield the edges that follow if one write of a key comes before another."""
        readers = [reader for reader in self._readers.get((key, earlier), ()) if reader != later]
        if earlier == NOBODY:
            yield from (Edge(RW, reader, later, None, key) for reader in readers)
        else:
            yield Edge(WW, earlier, later, (earlier, later), key)
            yield from (Edge(RW, reader, later, (earlier, later), key) for reader in readers)

    def _all_conflicts(self) -> Iterator[Example]:
        """Yield every step that the cases which are not shown may rest on."""
        inference = self._inference
        yield Example(tuple(self._core.committed), "", {})
        for key, writers in self._writers(self._core.committed).items():
            readers = [reader for source in (NOBODY, *writers) for reader in self._readers.get((key, source), ())]
            if len({*writers, *readers}) > 1:
                yield from (inference.describe_write(writer, key) for writer in writers)
                yield from (inference.describe_read(reader, key) for reader in readers)

    def _why_before(self, pair: Pair) -> Example | None:
        """Return the evidence that one writer committed before another, if the history has any."""
        kinds = (WR, *ORDER_KINDS[self._level.form], WW)
        return next(filter(None, (evident_edge(self._inference, kind, *pair, self._among) for kind in kinds)), None)

    def _assumed(self, walk: Walk) -> list[Pair]:
        return sorted({edge.pair for edge in walk if edge.pair and not self._why_before(edge.pair)})

    def _assumption(self, walk: Walk) -> str:
        name = self._inference.name
        verb = self._inference.commit_verb
        return " and ".join(f"{name(earlier)} {verb} before {name(later)}" for earlier, later in self._assumed(walk))

    def _explain_cycle(self, walk: Walk) -> Argument:
        cycle = _as_cycle(walk)
        by_source = {edge.source: edge for edge in walk}
        return cycle_argument(self._inference, cycle, [self._explain_edge(by_source[node]) for node, _ in cycle])

    def _explain_edge(self, edge: Edge) -> Sequence[Example]:
        inference = self._inference
        kind, source, target, pair, key = edge
        evident = evident_edge(inference, kind, source, target, self._among)
        if evident is not None and (pair is None or self._among.issuperset(evident.transactions)):
            return [evident]

        first = inference.describe_write(source, key) if kind == WW else inference.describe_read(source, key)
        second = inference.describe_write(target, key)
        cited = {key: (*first.cited[key], *second.cited[key])}
        if pair is None:
            return [Example((source, target), f"{first.sentence}, and {second.sentence} later", cited)]

        earlier = inference.name(pair[0])
        origin = f" from {earlier}" if kind == RW else ""
        sentence = f"{first.sentence}{origin}, and {second.sentence} later"
        reason = self._why_before(pair)
        if reason is None:
            return [Example((source, *pair), f"{sentence} (assumed: {earlier} before {inference.name(target)})", cited)]
        return [Example((source, *pair), sentence, cited), reason]
