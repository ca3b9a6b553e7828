"""Shortens cycles by the dependencies that the graph leaves out.

To stay linear in size, the graph links only neighbors in a list or a session. A read that misses ten appends is thus a
cycle of eleven in the graph, although two transactions show it.
"""

from collections.abc import Collection, Iterator
from heapq import nsmallest

from linearizability.models.transactions.dependency_graph.cycles import (
    Cycle,
    classify,
    from_lowest,
    with_session_shortcuts,
)
from linearizability.models.transactions.dependency_graph.examples import evident_argument, evident_edge
from linearizability.models.transactions.dependency_graph.inference import Inference
from linearizability.models.transactions.levels import PROCESS, REALTIME, RW, SESSION, WR, WW

MAX_CANDIDATES = 12
"""The cycles of a class that are shortened, by each of two estimates of the outcome."""

MAX_CANDIDATE_EDGES = 150
"""No further cycle is shortened once the earlier ones had this many edges, apart from chains."""

MAX_EDGES_FOR_CHORDS = 40
"""A longer cycle loses only its chains, since trying every pair of transactions takes quadratic time."""

KINDS = ((WR, RW, WW), (PROCESS, WR, RW, WW), (PROCESS, REALTIME, WR, RW, WW))
"""By form, the kinds of shortcut, with those that need the least evidence first."""


def short_cycles(inference: Inference, cycles: Collection[Cycle], form: int) -> list[Cycle]:
    """Shorten the most promising ``cycles`` of one class with the edges of a ``form``."""
    shortest = nsmallest(MAX_CANDIDATES, cycles, key=lambda cycle: (len(cycle), _chain_edges(cycle), cycle))
    chained = nsmallest(MAX_CANDIDATES, cycles, key=lambda cycle: (len(cycle) - _chain_edges(cycle), cycle))
    candidates = dict.fromkeys(cycle for pair in zip(shortest, chained, strict=True) for cycle in pair)

    shortened = []
    edges = 0
    for candidate in candidates:
        cycle = _without_chains(inference, candidate)
        edges += len(cycle)
        while len(cycle) <= MAX_EDGES_FOR_CHORDS and (smaller := _smaller(inference, cycle, form)):
            cycle = smaller
        shortened.append(cycle)
        if edges >= MAX_CANDIDATE_EDGES:
            break
    return sorted(set(shortened))


def _chain_edges(cycle: Cycle) -> int:
    return sum(kind in (WW, PROCESS) for _, kind in cycle)


def _without_chains(inference: Inference, cycle: Cycle) -> Cycle:
    """Replace each run of edges of one kind by a single edge, where there is evidence for that."""
    if classify(cycle).form == SESSION:
        cycle = with_session_shortcuts(cycle, inference.operations)

    kept = [cycle[0]]
    for position, (node, kind) in enumerate(cycle[1:], 1):
        inference.tick()
        source, previous_kind = kept[-1]
        target = cycle[(position + 1) % len(cycle)][0]
        is_run = kind == previous_kind and kind != RW and source != target  # the rw edges name the class
        if not is_run or evident_edge(inference, kind, source, target) is None:
            kept.append((node, kind))
    return tuple(kept)


def _smaller(inference: Inference, cycle: Cycle, form: int) -> Cycle | None:
    """Return a cycle of the same kind, in no weaker form, whose argument is smaller. None if no chord gives one."""
    inference.tick()
    anomaly = classify(cycle)
    size = evident_argument(inference, cycle).size()
    for other in _with_one_chord(cycle, form):
        base, other_form, _ = classify(other)
        source, kind = other[-1]
        if base == anomaly.base and other_form >= anomaly.form and evident_edge(inference, kind, source, other[0][0]):
            candidate = from_lowest(other)
            if evident_argument(inference, candidate).size() < size:
                return candidate
    return None


def _with_one_chord(cycle: Cycle, form: int) -> Iterator[Cycle]:
    """Yield each path along a cycle, shortest first, closed by each kind of edge, whether or not that edge exists."""
    has_rw = any(kind == RW for _, kind in cycle)
    kinds = [kind for kind in KINDS[form] if kind != RW or has_rw]  # the weaker levels allow any cycle with an rw edge
    twice = cycle + cycle
    for length in range(2, len(cycle) + 1):
        for start in range(len(cycle)):
            *path, (last, old_kind) = twice[start : start + length]
            for kind in kinds:
                if length < len(cycle) or kind != old_kind:
                    yield (*path, (last, kind))
