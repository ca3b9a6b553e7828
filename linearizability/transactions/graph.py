"""Finds a topological order of the dependency graph, or the edges that lie on cycles. Linear, without recursion."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from typing import TypeAlias

from linearizability.limits import ITEMS_PER_TICK, ticking
from linearizability.transactions.levels import RW

Edges: TypeAlias = dict[str, list[tuple[int, int]]]
"""The (source, target) pairs of each kind of edge."""


def peel(nodes: int, edges: Edges, tick: Callable[[], None]) -> list[int]:
    """Remove nodes without a predecessor while there are any, and return them in that order: all, if there is no
    cycle."""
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
    return order


def without_nodes(edges: Edges, removed: Iterable[int]) -> Edges:
    """Return the edges that do not leave a node that ``peel`` has ``removed``."""
    gone = set(removed)
    return {kind: [edge for edge in pairs if edge[0] not in gone] for kind, pairs in edges.items()}


def on_cycles(edges: Edges, tick: Callable[[], None]) -> Edges:
    """Return the edges that lie on a cycle."""
    component = _components(edges.values(), tick)
    return {kind: [(a, b) for a, b in pairs if component[a] == component[b]] for kind, pairs in edges.items()}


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


def _components(edge_lists: Iterable[list[tuple[int, int]]], tick: Callable[[], None]) -> dict[int, int]:
    """Map each node to a representative of its strongly connected component (Tarjan's algorithm)."""
    successors: defaultdict[int, list[int]] = defaultdict(list)
    for pairs in edge_lists:
        for source, target in ticking(pairs, tick):
            successors[source].append(target)

    component: dict[int, int] = {}
    low: dict[int, int] = {}  # the lowest visit number that an unassigned node is known to reach
    unassigned: list[int] = []
    for root in list(successors):
        if root in low:
            continue

        # The stack is explicit, because a path can be far longer than Python's recursion limit.
        low[root] = len(low)
        path = [(root, low[root], iter(successors[root]))]
        while path:
            node, number, rest = path[-1]
            for target in rest:
                if target not in low:
                    low[target] = len(low)
                    path.append((target, low[target], iter(successors.get(target, ()))))
                    break
                if low[target] < low[node] and target not in component:
                    low[node] = low[target]
            else:
                path.pop()
                if number % ITEMS_PER_TICK == 0:
                    tick()
                if low[node] == number:
                    component[node] = node
                    while unassigned and low[unassigned[-1]] >= number:
                        component[unassigned.pop()] = node
                else:
                    unassigned.append(node)
                    low[path[-1][0]] = min(low[path[-1][0]], low[node])
    return component
