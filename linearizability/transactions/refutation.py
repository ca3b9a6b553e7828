"""Explains why no order of some transactions' writes satisfies a level.

The transactions are reduced to a few, at the weakest level that they violate. Every order of their writes then gives a
forbidden cycle. The example is the cycle under a plausible order, and its sentences say where that order is assumed.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable
from contextlib import suppress
from itertools import pairwise
from math import inf

from linearizability.limits import Exhausted
from linearizability.transactions.accesses import NOBODY, Accesses, Schedule
from linearizability.transactions.cycles import find_cycles
from linearizability.transactions.dependencies import DependencyGraph
from linearizability.transactions.examples import Finding, cycle_finding, describe_order, shortest_cycle
from linearizability.transactions.inference import Example, Inference
from linearizability.transactions.levels import (
    PROCESS,
    READ_COMMITTED,
    REALTIME,
    RW,
    SERIALIZABLE,
    SESSION,
    SNAPSHOT_ISOLATION,
    STRONG,
    WR,
    WW,
    Anomaly,
    Level,
    searched_levels,
)
from linearizability.transactions.version_order import Refutation, search

SEARCH_WORK = 5_000
SEARCH_WORK_PER_TRANSACTION = 10
"""The limit of each search among the refuted transactions."""

MAX_REDUCTION_WORK = 20_000
"""The transactions that all trials of a reduction may have together: about a second."""


def explain_refutation(inference: Inference, refuted: Accesses, level: Level) -> dict[Anomaly, Finding]:
    """Return the one anomaly that explains why the ``refuted`` transactions violate ``level``."""
    core = refuted
    with suppress(Exhausted):  # the verdict stands, so the deadline only ends the work on a better example
        violated = (weaker for weaker in searched_levels(level) if _is_refuted(refuted, weaker, inference.tick))
        level = next(violated, level)
        core = _reduced(refuted, level, inference.tick)

    ordered = _OrderedWrites(inference, core, _plausible_schedule(core, level), level.form)
    cycles = find_cycles(ordered.graph.edges, len(core.operations), level.form, _no_deadline)
    first = min((anomaly for anomaly in cycles if level.implies(anomaly.level)), key=Anomaly.rank)
    cycle = shortest_cycle(cycles[first], first.form, core.operations)

    # The order of the writes may rest on the form although no edge of the cycle does.
    anomaly = Anomaly(first.base, level.form, min_strength=level.strength)
    finding = cycle_finding(inference, cycle, ordered.explain, 1, _no_deadline)
    return {anomaly: finding._replace(transactions=tuple(core.committed))}


def _no_deadline() -> None:
    """Stand in for ``tick`` in work that is bounded anyway."""


def _search(accesses: Accesses, strength: int, form: int, tick: Callable[[], None]) -> Schedule | Refutation | None:
    max_work = SEARCH_WORK + SEARCH_WORK_PER_TRANSACTION * len(accesses.committed)
    return search(accesses, strength, form, max_work, tick, assumes=False)


def _is_refuted(accesses: Accesses, level: Level, tick: Callable[[], None]) -> bool:
    return isinstance(_search(accesses, level.strength, level.form, tick), Refutation)


def _reduced(refuted: Accesses, level: Level, tick: Callable[[], None]) -> Accesses:
    """Remove ever smaller runs of transactions while the rest is still refuted."""
    kept = list(refuted.committed)
    work = 0
    size = len(kept) // 2
    while size:
        start = 0
        while start < len(kept) and work < MAX_REDUCTION_WORK:
            rest = kept[:start] + kept[start + size :]
            work += len(rest)
            if _is_refuted(refuted.only(rest), level, tick):
                kept = rest
            else:
                start += size
        size //= 2
    return refuted.only(kept)


def _plausible_schedule(core: Accesses, level: Level) -> Schedule:
    """Return a schedule at a weaker level, so that its cycles are of the class that ``level`` adds."""
    if level.strength == SERIALIZABLE:
        outcome = _search(core, SNAPSHOT_ISOLATION, level.form, _no_deadline)
        if isinstance(outcome, Schedule):
            return outcome
    outcome = search(core, READ_COMMITTED, level.form, inf, _no_deadline, assumes=False)
    assert isinstance(outcome, Schedule), "a level is searched only if read committed holds"
    return outcome


class _OrderedWrites:
    """The whole dependency ``graph`` of some transactions, if they commit in the order of a schedule."""

    def __init__(self, inference: Inference, core: Accesses, schedule: Schedule, form: int) -> None:
        self._inference = inference
        self._core = core
        self._form = form
        self._evidence: dict[tuple[str, int, int], Hashable] = {}
        """The key of each edge."""

        writers: defaultdict[Hashable, list[int]] = defaultdict(lambda: [NOBODY])
        for number in schedule.commit_order():
            for key in core.written[number]:
                writers[key].append(number)
        following = {(key, earlier): later for key, order in writers.items() for earlier, later in pairwise(order)}

        for (key, earlier), later in following.items():
            self._link(WW, earlier, later, key)
        for reader in core.committed:
            for key, source in core.sources[reader].items():
                if source in schedule.commits:
                    self._link(WR, source, reader, key)
                self._link(RW, reader, following.get((key, source), reader), key)

        self.graph = DependencyGraph(core.operations)
        for kind, source, target in self._evidence:
            self.graph.edges[kind].append((source, target))
        self.graph.link_order(core.committed, form, has_sessions=core.has_sessions)

    def _link(self, kind: str, source: int, target: int, key: Hashable) -> None:
        if source not in (NOBODY, target):
            self._evidence.setdefault((kind, source, target), key)

    def explain(self, kind: str, source: int, target: int) -> Example:
        inference = self._inference
        key = self._evidence[kind, source, target]
        if kind == WR:
            return inference.explain_edge(kind, source, target)

        earlier = source if kind == WW else self._core.sources[source][key]
        first = inference.describe_write(source, key) if kind == WW else inference.describe_read(source, key)
        sentence = f"{first.sentence}, and {inference.describe_write(target, key).sentence} after that"
        if earlier != NOBODY:
            sentence += f" ({self._why_before(earlier, target, key)})"
        return Example((source, target), sentence, {})

    def _why_before(self, earlier: int, later: int, key: Hashable) -> str:
        """Say why one write of a key precedes another."""
        core = self._core
        name = self._inference.name
        before = core.operations[earlier]
        after = core.operations[later]
        if earlier in core.sources[later].values():
            return f"{name(later)} read from {name(earlier)}"
        if earlier in core.orders.get(key, ()):
            return "the longest read shows this order"
        if self._form == STRONG and before.precedes(after):
            return describe_order(REALTIME, before, after)
        if self._form >= SESSION and (earlier, later) in core.session_order():
            return describe_order(PROCESS, before, after)
        return f"if {name(earlier)} wrote it before {name(later)}; every other order has a forbidden cycle too"
