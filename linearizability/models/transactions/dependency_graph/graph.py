"""Finds a topological order of the dependency graph, or the edges that lie on cycles. Linear, without recursion."""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import chain
from typing import TypeAlias

from linearizability.limits import ITEMS_PER_TICK, ticking
from linearizability.models.transactions.levels import RW

Edges: TypeAlias = dict[str, list[tuple[int, int]]]
"""The (source, target) pairs of each kind of edge."""

UNVISITED = 0
"""The label of a node that the search for components has not reached."""


def peel(nodes: int, edges: Edges, tick: Callable[[], None]) -> tuple[list[int], Edges]:
    """Remove nodes without a predecessor while there are any, which removes all of them if there is no cycle.

    Return the nodes in the order of their removal, and the edges that lie on a cycle.
    """
    successors: list[list[int]] = [[] for _ in range(nodes)]
    waiting = [0] * nodes
    for pairs in edges.values():
        for source, target in ticking(pairs, tick):
            successors[source].append(target)
            waiting[target] += 1
    order = [node for node in range(nodes) if not waiting[node]]
    for node in order:  # grows during the loop
        for target in successors[node]:
            waiting[target] -= 1
            if not waiting[target]:
                order.append(target)
    if len(order) == nodes:
        return order, {}

    # Most edges lead to higher numbers, so starting from the highest keeps the paths short.
    remaining = [node for node in reversed(range(nodes)) if waiting[node]]
    return order, _within(edges, _components_from(remaining, successors, nodes, tick))


def on_cycles(edges: Edges, tick: Callable[[], None]) -> Edges:
    """Return the edges that lie on a cycle."""
    return _within(edges, _components(edges.values(), tick))


def on_snapshot_cycles(edges: Edges, transactions: int, tick: Callable[[], None]) -> Edges:
    """Return the edges that lie on a closed walk without two rw edges in a row, which snapshot isolation forbids.

    Node n is split into its start, 2n, and its commit, 2n + 1. An rw edge leads from a start to a commit, and every
    other edge from a commit to a start. An rw edge into a helper node is half an edge, so it enters the start.
    """
    split = {
        kind: [(2 * a, 2 * b + (b < transactions)) if kind == RW else (2 * a + 1, 2 * b) for a, b in pairs]
        for kind, pairs in edges.items()
    }
    sources = {a for pairs in edges.values() for a, _ in pairs}
    component = _components([*split.values(), [(2 * node, 2 * node + 1) for node in sources]], tick)
    return {kind: [(a // 2, b // 2) for a, b in pairs if component[a] == component[b]] for kind, pairs in split.items()}


def _within(edges: Edges, component: Sequence[int]) -> Edges:
    """Return the edges whose ends are in one component."""
    return {
        kind: [(a, b) for a, b in pairs if component[a] == component[b] != UNVISITED] for kind, pairs in edges.items()
    }


def _components(edge_lists: Collection[list[tuple[int, int]]], tick: Callable[[], None]) -> list[int]:
    """Return, by node, a label of its strongly connected component."""
    successors: defaultdict[int, list[int]] = defaultdict(list)
    for pairs in edge_lists:
        for source, target in ticking(pairs, tick):
            successors[source].append(target)
    nodes = 1 + max(chain(successors, *successors.values()), default=0)
    return _components_from(sorted(successors, reverse=True), successors, nodes, tick)


def _components_from(
    roots: Iterable[int],
    successors: Sequence[list[int]] | Mapping[int, list[int]],
    nodes: int,
    tick: Callable[[], None],
) -> list[int]:
    """Label the strongly connected components that the ``roots`` reach (Tarjan's algorithm).

    Until its component is complete, a node's label is its visit number. Labels of components exceed all of those, so
    an edge into a complete component never lowers ``low``, the lowest visit number that a node is known to reach.
    """
    labels = [UNVISITED] * nodes
    visits = 0
    unassigned: list[int] = []
    path: list[tuple[int, int, Iterator[int]]] = []  # explicit, because it can exceed Python's recursion limit
    for root in roots:
        if labels[root] != UNVISITED:
            continue

        node = root
        visits += 1
        low = labels[node] = visits
        targets = iter(successors[node])
        while True:
            for target in targets:
                if labels[target] >= low:
                    continue
                if labels[target] != UNVISITED:
                    low = labels[target]
                    continue
                path.append((node, low, targets))
                node = target
                visits += 1
                low = labels[node] = visits
                targets = iter(successors[node])
                break
            else:
                if labels[node] % ITEMS_PER_TICK == 1:
                    tick()
                if low == labels[node]:
                    labels[node] = nodes + low
                    while unassigned and labels[unassigned[-1]] > low:
                        labels[unassigned.pop()] = labels[node]
                else:
                    unassigned.append(node)
                if not path:
                    break
                node, parent_low, targets = path.pop()
                if parent_low < low:
                    low = parent_low
    return labels
