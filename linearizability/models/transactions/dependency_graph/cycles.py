"""Finds short cycles of each kind, and names them by their rw edges.

Whether a level has a forbidden cycle is decided by strongly connected components, without a search. The search only
supplies examples, among the edges that lie on such a cycle. It is a breadth-first search from each transaction, guided
by a finite automaton that accepts the edges of one kind of cycle. Its work is bounded, so in a large component it may
miss a further kind or a shorter cycle. It always finds a cycle for each level that has one.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from math import inf
from typing import NamedTuple, TypeAlias

from linearizability.history import OK, Operation, Process
from linearizability.limits import ticking
from linearizability.models.transactions.dependency_graph.graph import Edges, on_cycles, on_snapshot_cycles
from linearizability.models.transactions.levels import (
    ADDED_EDGES,
    FRACTURED_READ,
    MISSED_OWN_WRITE,
    OTV,
    PROCESS,
    REALTIME,
    RW,
    VISIBILITY_EDGES,
    WR,
    WW,
    Anomaly,
)

Cycle: TypeAlias = tuple[tuple[int, str], ...]
"""Each transaction with the kind of the edge to the next one. A cycle starts at its lowest transaction."""

MAX_WORK = 200_000
"""The edges that the search for one kind of cycle may visit in a round: about a tenth of a second."""

WORK_PER_START = (64, 1_024, 32_768)
"""The limits of successive rounds, so that starts without a cycle cannot use up the work of those with a short one."""


class Pattern(NamedTuple):
    """An automaton for the edges of a cycle: by state, the next state for each kind of edge. It starts in state 0."""

    moves: tuple[Mapping[str, int], ...]
    accepting: int


def _writes(state: int) -> dict[str, int]:
    return dict.fromkeys((WW, PROCESS, REALTIME), state)


def _not_rw(state: int) -> dict[str, int]:
    return _writes(state) | {WR: state}


PATTERNS = {
    "G0": Pattern((_writes(1), _writes(1)), 1),
    "G1c": Pattern(({WR: 1}, _not_rw(1)), 1),
    "G-single": Pattern(({RW: 1}, _not_rw(1)), 1),
    "G-nonadjacent": Pattern(({RW: 1}, _not_rw(2), _not_rw(2) | {RW: 3}, _not_rw(4), _not_rw(4) | {RW: 3}), 4),
    "G2-item": Pattern(({RW: 1}, _not_rw(1) | {RW: 2}, _not_rw(1) | {RW: 2}), 2),
    OTV: Pattern(({OTV: 1}, _not_rw(1) | {OTV: 1}), 1),
    FRACTURED_READ: Pattern(({FRACTURED_READ: 1}, _not_rw(1) | {OTV: 1, FRACTURED_READ: 1}), 1),
    MISSED_OWN_WRITE: Pattern(({MISSED_OWN_WRITE: 1}, _not_rw(1) | dict.fromkeys(VISIBILITY_EDGES, 1)), 1),
}


def classify(cycle: Cycle) -> Anomaly:
    """Return the anomaly that a simple cycle shows."""
    kinds = [kind for _, kind in cycle]
    form = max(form for form, added in enumerate(ADDED_EDGES) if any(kind in kinds for kind in added))
    for kind in VISIBILITY_EDGES:
        if kind in kinds:
            return Anomaly(kind, form)
    if RW not in kinds:
        return Anomaly("G1c" if WR in kinds else "G0", form)
    if kinds.count(RW) == 1:
        return Anomaly("G-single", form)
    is_adjacent = any(kinds[at - 1] == kind == RW for at, kind in enumerate(kinds))
    return Anomaly("G2-item" if is_adjacent else "G-nonadjacent", form)


def find_cycles(edges: Edges, transactions: int, form: int, tick: Callable[[], None]) -> dict[Anomaly, set[Cycle]]:
    """Return cycles by anomaly. A kind of cycle is reported only in the weakest form in which it was found."""
    by_anomaly: defaultdict[Anomaly, set[Cycle]] = defaultdict(set)
    by_form = [on_cycles(edges, tick)]
    for stronger in range(form, 0, -1):
        by_form.insert(0, _on_cycles_without(by_form[0], ADDED_EDGES[stronger], tick))

    for cyclic in by_form:
        known = {anomaly.base for anomaly in by_anomaly}
        usable_by_base = _usable_edges(cyclic, transactions, tick)
        for base, usable in usable_by_base.items():
            if base not in known:
                # A walk through its start is cut into cycles, which may be of a weaker kind if there is one.
                may_revisit = base != "G2-item" or not any(usable_by_base["G-single"].values())
                for walk in _Search(usable, transactions, PATTERNS[base], may_revisit, tick).walks():
                    for cycle in _simple_cycles(walk):
                        by_anomaly[classify(cycle)].add(cycle)

    def has_weaker_form(anomaly: Anomaly) -> bool:
        return any(other.base == anomaly.base and other.form < anomaly.form for other in by_anomaly)

    return {anomaly: cycles for anomaly, cycles in by_anomaly.items() if not has_weaker_form(anomaly)}


def _usable_edges(cyclic: Edges, transactions: int, tick: Callable[[], None]) -> dict[str, Edges]:
    """Return, for each pattern, the edges on cycles that its weakest level forbids."""
    session = _on_cycles_without(cyclic, [RW], tick) if any(map(cyclic.get, VISIBILITY_EDGES)) else {}
    atomic = _on_cycles_without(session, [MISSED_OWN_WRITE], tick)
    monotonic = _on_cycles_without(atomic, [FRACTURED_READ], tick)

    serial = _on_cycles_without(cyclic, VISIBILITY_EDGES, tick)
    snapshot = on_snapshot_cycles(serial, transactions, tick)
    committed = _on_cycles_without(snapshot, [RW], tick)
    uncommitted = _on_cycles_without(committed, [WR], tick)
    usable = (uncommitted, committed, snapshot, snapshot, serial, monotonic, atomic, session)
    return dict(zip(PATTERNS, usable, strict=True))


def with_session_shortcuts(cycle: Cycle, operations: Sequence[Operation]) -> Cycle:
    """Replace each path between two transactions of a process by one edge; the graph links only neighbors.

    The edges that name the cycle are kept.
    """
    kinds = {kind for _, kind in cycle}
    naming = next((kind for kind in (*VISIBILITY_EDGES, RW) if kind in kinds), WR)
    path: dict[int, str] = {}
    earliest: dict[Process, int] = {}  # since the last naming edge
    for node, kind in cycle:
        op = operations[node]
        first = earliest.get(op.process, -1)
        if first in path and first < node:
            while path.popitem()[0] != first:
                pass
            path[first] = PROCESS
        elif op.outcome is OK:
            earliest[op.process] = node
        path[node] = kind
        if kind == naming:
            earliest.clear()
    return tuple(path.items())


def _on_cycles_without(cyclic: Edges, kinds: Sequence[str], tick: Callable[[], None]) -> Edges:
    """Of edges that all lie on cycles, return those that still do without the edges of some ``kinds``."""
    rest = {kind: pairs for kind, pairs in cyclic.items() if kind not in kinds}
    return on_cycles(rest, tick) if any(map(cyclic.get, kinds)) else rest


def from_lowest(cycle: Sequence[tuple[int, str]]) -> Cycle:
    """Rotate a cycle so that it starts at its lowest transaction."""
    lowest = cycle.index(min(cycle))
    return (*cycle[lowest:], *cycle[:lowest])


def _simple_cycles(walk: Cycle) -> Iterator[Cycle]:
    """Cut a closed walk where it passes a transaction twice. If it has no two rw edges in a row, nor has some piece."""
    path: dict[int, str] = {}
    for node, kind in (*walk, walk[0]):
        if node in path:
            piece = [path.popitem()]
            while piece[-1][0] != node:
                piece.append(path.popitem())
            yield from_lowest(piece[::-1])
        path[node] = kind


class _Search:
    """The search for closed walks that match one pattern."""

    def __init__(
        self, edges: Edges, transactions: int, pattern: Pattern, may_revisit: bool, tick: Callable[[], None]
    ) -> None:
        self.transactions = transactions
        self.pattern = pattern
        self.may_revisit = may_revisit
        self.tick = tick
        self.work = 0

        self.successors: defaultdict[int, list[tuple[int, str]]] = defaultdict(list)
        sources = set[int]()
        targets = set[int]()
        for kind, pairs in edges.items():
            for source, target in ticking(pairs, tick):
                self.successors[source].append((target, kind))
            if kind in pattern.moves[0]:
                sources.update([source for source, _ in pairs if source < transactions])
            if any(moves.get(kind) == pattern.accepting for moves in pattern.moves):
                targets.update([target for _, target in pairs])
        self.starts = sorted(sources & targets)
        # Real-time helper nodes are numbered along their chain: those up to this one lead to the transaction.
        self.last_helper = {target: source for source, target in edges.get(REALTIME, ()) if target < transactions}

    def walks(self) -> Iterator[Cycle]:
        """Yield the shortest walk from each start, as far as the work allows."""
        pending = self.starts
        has_found = False
        for limit in WORK_PER_START:
            unfinished = []
            stop = (0 if has_found else self.work) + MAX_WORK
            for start in ticking(pending, self.tick):
                if self.work >= stop and (has_found or limit > WORK_PER_START[0]):  # every start gets a first try
                    break
                if walk := self._shortest(start, limit):
                    has_found = True
                    yield walk
                elif walk is None:
                    unfinished.append(start)
            pending = unfinished
        # The verdict must not depend on the limits: of a level's patterns, one matches from whichever start.
        if not has_found and self.starts and (walk := self._shortest(self.starts[0], inf)):
            yield walk

    def _shortest(self, start: int, limit: float) -> Cycle | None:
        """Return the shortest matching walk from ``start``; empty if there is none, and None at the ``limit``."""
        moves, accepting = self.pattern
        transactions = self.transactions
        reached_by: dict[tuple[int, int], tuple[tuple[int, int], str]] = {}
        frontier = [(start, 0)]
        stop = self.work + limit
        last_helper = self.last_helper.get(start, -1)

        while frontier:
            farther: list[tuple[int, int]] = []
            for here in frontier:  # helper nodes join it during the loop, because they add nothing to the length
                node, state = here
                if self.work + len(self.successors[node]) > stop:  # a helper node may lead to every transaction
                    return None
                self.work += len(self.successors[node])
                for target, kind in self.successors[node]:
                    after = moves[state].get(kind) if node < transactions else state
                    if after is None or (target, after) in reached_by:
                        continue

                    is_shortcut = kind == REALTIME and transactions <= target <= last_helper
                    if after == accepting and (target == start or is_shortcut):
                        return self._walk_to(here, kind, reached_by)

                    reached_by[target, after] = here, kind
                    if target != start or self.may_revisit:
                        (farther if target < transactions else frontier).append((target, after))
            frontier = farther
        return ()

    def _walk_to(
        self, last: tuple[int, int], kind: str, reached_by: dict[tuple[int, int], tuple[tuple[int, int], str]]
    ) -> Cycle:
        """Return the walk that leads to ``last`` and leaves it by an edge of this ``kind``, without helper nodes."""
        walk = [(last[0], kind)]
        while last in reached_by:
            last, kind = reached_by[last]
            walk.append((last[0], kind))
        return tuple((node, edge) for node, edge in reversed(walk) if node < self.transactions)
