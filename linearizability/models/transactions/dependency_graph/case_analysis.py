"""Proves by a few cases that every order of some transactions' writes gives a forbidden cycle.

A *pair* says that one writer of a key committed before another. It adds a ww edge between them, and an rw edge to the
later one from each reader of the earlier one. A pair is *refuted* if its edges close a cycle. The opposite pair then
holds, and its edges may refute more. The proof is complete when both orders of two writers are refuted. If nothing more
follows, both orders of two writers are assumed in turn.

Each case is a cycle that assumes only the pairs behind its own edges. Every order of the writes falls under some case.
"""

from collections import defaultdict
from collections.abc import Collection, Hashable, Mapping, Sequence
from heapq import heappop, heappush
from typing import NamedTuple, TypeAlias

from linearizability.models.transactions.levels import RW, SERIALIZABLE

MAX_WORK = 300_000
"""The edges that a proof may visit: about a tenth of a second."""

MAX_CASES = 32
"""Nobody would read a longer proof."""

COST_OF_CASE = 10
"""One case more is as hard to follow as this many edges more."""

Pair: TypeAlias = tuple[int, int]


class Edge(NamedTuple):
    """A dependency. If it holds only given a ``pair``, that is about the writes to ``key``."""

    kind: str
    source: int
    target: int
    pair: Pair | None = None
    key: Hashable = None


Walk: TypeAlias = tuple[Edge, ...]

Proof: TypeAlias = tuple[Walk, ...]
"""The cycle of each case."""

_State: TypeAlias = tuple[int, bool]
"""A transaction, and whether the next edge may be rw."""


def prove(
    certain: Sequence[Edge], by_pair: Mapping[Pair, Sequence[Edge]], known: Collection[Pair], strength: int
) -> Proof | None:
    """Return the cases, or None at the limits. ``by_pair`` has both orders of all rival writers, some ``known``."""
    proof = _Prover(certain, by_pair, known, strength).prove(dict.fromkeys(known, ()))
    return proof if proof is not None and len(proof) <= MAX_CASES else None


def _merged(*proofs: Proof) -> Proof:
    return tuple({frozenset(cycle): cycle for proof in proofs for cycle in proof}.values())


def _size(proof: Proof) -> tuple[int, int]:
    return len(proof), sum(map(len, proof))


class _Prover:
    def __init__(
        self, certain: Sequence[Edge], by_pair: Mapping[Pair, Sequence[Edge]], known: Collection[Pair], strength: int
    ) -> None:
        self.certain = certain
        self.by_pair = by_pair
        self.known = known
        self.forbids_every_cycle = strength == SERIALIZABLE
        self.work = 0

    def prove(self, holding: dict[Pair, Proof]) -> Proof | None:
        """Refute the pairs that are ``holding``. Each has the cases that refute its opposite, unless it is given."""
        while self.work < MAX_WORK:
            refuted = self._refuted(holding)
            derived = {(later, earlier): proof for (earlier, later), proof in refuted.items()} | holding
            complete = [_merged(derived[pair], proof) for pair, proof in refuted.items() if pair in derived]
            if complete:
                return min(complete, key=_size)
            if len(derived) == len(holding):
                return self._try_both_orders(holding)
            holding = derived
        return None

    def _try_both_orders(self, holding: dict[Pair, Proof]) -> Proof | None:
        undecided = [pair for pair in self.by_pair if pair not in holding and pair[::-1] not in holding]
        if not undecided:
            return None
        pair = max(undecided, key=lambda pair: len(self.by_pair[pair]) * len(self.by_pair[pair[::-1]]))
        proof = self.prove(holding | {pair: ()})
        if proof is None or all(edge.pair != pair for cycle in proof for edge in cycle):
            return proof
        return self.prove(holding | {pair[::-1]: proof})

    def _refuted(self, holding: Mapping[Pair, Proof]) -> dict[Pair, Proof]:
        """Return the pairs that close a cycle, each with that cycle and the cases that its other edges need."""
        successors: defaultdict[int, list[tuple[int, Edge]]] = defaultdict(list)
        for edge in self.certain:
            successors[edge.source].append((1, edge))
        for pair, proof in holding.items():
            cost = 2 if pair in self.known else COST_OF_CASE * max(len(proof), 1)
            for edge in self.by_pair[pair]:
                successors[edge.source].append((cost, edge))

        walks: dict[_State, dict[_State, Walk]] = {}
        refuted: dict[Pair, Proof] = {}
        for pair, edges in self.by_pair.items():
            if pair[::-1] in holding and pair not in holding:
                continue
            for edge in edges:
                start = self._after(edge)
                if start not in walks:
                    walks[start] = self._cheapest_walks(start, successors)
                for cycle in _closed_by(edge, walks[start]):
                    needed = [holding[each.pair] for each in cycle if each.pair is not None and each.pair != pair]
                    proof = _merged(*needed, (cycle,))
                    refuted[pair] = min(refuted.get(pair, proof), proof, key=_size)
        return refuted

    def _after(self, edge: Edge) -> _State:
        return edge.target, self.forbids_every_cycle or edge.kind != RW

    def _cheapest_walks(self, start: _State, successors: Mapping[int, list[tuple[int, Edge]]]) -> dict[_State, Walk]:
        """Return a walk to each state that can be reached (Dijkstra's algorithm)."""
        walks: dict[_State, Walk] = {start: ()}
        costs = {start: 0}
        frontier = [(0, start)]
        while frontier:
            cost, state = heappop(frontier)
            if cost > costs[state]:
                continue
            node, allows_rw = state
            self.work += len(successors[node])
            for added, edge in successors[node]:
                reached = self._after(edge)
                if (allows_rw or edge.kind != RW) and (reached not in costs or cost + added < costs[reached]):
                    costs[reached] = cost + added
                    walks[reached] = (*walks[state], edge)
                    heappush(frontier, (cost + added, reached))
        return walks


def _closed_by(edge: Edge, walks: Mapping[_State, Walk]) -> list[Walk]:
    """Return the simple cycles that an edge forms with the ``walks`` from its target."""
    ends = [(edge.source, True)] if edge.kind == RW else [(edge.source, True), (edge.source, False)]
    cycles = [(edge, *walks[end]) for end in ends if end in walks]
    return [cycle for cycle in cycles if len({each.source for each in cycle}) == len(cycle)]
