"""Turns a cycle of dependencies into an example of its anomaly, with one sentence for each edge."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from itertools import pairwise
from typing import NamedTuple

from linearizability.history import Operation
from linearizability.transactions.cycles import Cycle, with_session_shortcuts
from linearizability.transactions.inference import Example, Inference
from linearizability.transactions.levels import PROCESS, REALTIME, SESSION, VISIBILITY_EDGES, WW
from linearizability.verdict import Dependency

MAX_EDGES_IN_SENTENCE = 12
"""A finding's sentence explains this many edges of its cycle."""


class Finding(NamedTuple):
    """A lower bound on the ``occurrences`` of a class of anomaly, and the ``transactions`` that show one of them."""

    occurrences: int
    transactions: tuple[int, ...]
    sentence: str
    cycle: tuple[Dependency, ...] = ()


def shortest_cycle(cycles: Collection[Cycle], form: int, operations: Sequence[Operation]) -> Cycle:
    if form == SESSION:
        cycles = {with_session_shortcuts(cycle, operations) for cycle in cycles}
    return min(cycles, key=lambda cycle: (len(cycle), cycle))


def cycle_finding(
    inference: Inference,
    cycle: Cycle,
    explain: Callable[[str, int, int], Example],
    occurrences: int,
    tick: Callable[[], None],
) -> Finding:
    """Return the finding for a cycle. ``explain`` gives the evidence for an edge from data."""
    operations = inference.operations
    transactions = [node for node, _ in cycle]
    edges = []
    for (source, kind), (target, _) in pairwise((*cycle, cycle[0])):
        tick()
        if kind in (PROCESS, REALTIME):
            sentence = describe_order(kind, operations[source], operations[target])
        else:
            involved, sentence, _ = explain(kind, source, target)
            transactions += involved
        shown_kind = WW if kind in VISIBILITY_EDGES else kind
        edges.append(Dependency(operations[source].index, operations[target].index, shown_kind, sentence + "."))

    text = " ".join(edge.sentence for edge in edges[:MAX_EDGES_IN_SENTENCE])
    if len(edges) > MAX_EDGES_IN_SENTENCE:
        text += f" The cycle has {len(edges):,} edges in all."
    return Finding(occurrences, tuple(transactions), text, tuple(edges))


def describe_order(kind: str, before: Operation, after: Operation) -> str:
    if kind == PROCESS:
        return f"T{before.index} came before T{after.index} in process {before.process}"
    return f"T{before.index} returned before T{after.index} was called"
