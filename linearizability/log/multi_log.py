"""Orders operations that report the lengths of several logs at one instant.

Independent logs can be checked one by one (Herlihy and Wing 1990). An operation that reads several at once, such as a
chat list, ties them together, so the whole can be invalid although each log is valid. Once every message has a
position, the operations form a precedence graph:

    the append at p                 before  the append at p + 1 of the same log
    the append at p                 before  an operation that saw at least p
    an operation that saw at most p before  the append at p + 1

An order exists if and only if the graph is acyclic and the earliest instant of each node (not before its call or its
predecessors) is not after its return. Sorting by these instants gives the order, in linear time. Otherwise the
contradiction is a cycle, or a path from an operation that was called late to one that returned early.
"""

from collections.abc import Hashable, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple, TypeAlias

from linearizability.history import Operation
from linearizability.log.claims import Observation, deadline

Log: TypeAlias = Hashable
"""The name of a log."""


class Statement(NamedTuple):
    """The length and messages that an operation saw in one log. An operation can have one statement per log."""

    log: Log
    observation: Observation


class Chain(NamedTuple):
    """Operations that must each precede the next: a cycle, or a path that contradicts their real-time order."""

    operations: list[Operation]
    is_cycle: bool


def order_of(appends: Mapping[Log, Sequence[Operation]], statements: Sequence[Statement]) -> list[Operation] | Chain:
    """Return an order of the operations that satisfies all statements, or the chain that rules one out.

    ``appends[log][p - 1]`` is the append at position p. No observation may require more entries than its log has, or
    contradict the position of its own operation.
    """
    graph = _Graph()
    for log in appends.values():
        for previous, node in pairwise([graph.node(op) for op in log]):
            graph.edge(previous, node)
    for name, observation in statements:
        log = appends.get(name, ())
        node = graph.node(observation.op)
        if observation.least:
            graph.edge(graph.node(log[observation.least - 1]), node)
        if observation.most < len(log):
            graph.edge(node, graph.node(log[observation.most]))
    return graph.solve()


class _Graph:
    """The precedence graph of the operations."""

    def __init__(self) -> None:
        self.operations: list[Operation] = []
        self.after: list[list[int]] = []
        self.before: list[list[int]] = []
        self._number: dict[int, int] = {}

    def node(self, op: Operation) -> int:
        number = self._number.get(op.index)
        if number is None:
            number = self._number[op.index] = len(self.operations)
            self.operations.append(op)
            self.after.append([])
            self.before.append([])
        return number

    def edge(self, one: int, other: int) -> None:
        if one != other:
            self.after[one].append(other)
            self.before[other].append(one)

    def solve(self) -> list[Operation] | Chain:
        waiting_for = [len(before) for before in self.before]
        ready = [n for n, count in enumerate(waiting_for) if count == 0]
        earliest = [op.call for op in self.operations]
        predecessor = [-1] * len(self.operations)
        sorted_nodes: list[int] = []
        while ready:
            node = ready.pop()
            sorted_nodes.append(node)
            for other in self.after[node]:
                if earliest[node] > earliest[other]:
                    earliest[other] = earliest[node]
                    predecessor[other] = node
                waiting_for[other] -= 1
                if waiting_for[other] == 0:
                    ready.append(other)
        if len(sorted_nodes) < len(self.operations):
            return Chain(self._cycle(waiting_for), True)
        late = [n for n in sorted_nodes if earliest[n] > deadline(self.operations[n])]
        if late:
            return Chain(self._chain(min(late, key=lambda n: deadline(self.operations[n])), predecessor), False)
        sorted_nodes.sort(key=earliest.__getitem__)  # stable: keeps the topological order at one instant
        return [self.operations[n] for n in sorted_nodes]

    def _chain(self, node: int, predecessor: Sequence[int]) -> list[Operation]:
        chain = [node]
        while predecessor[chain[-1]] >= 0:
            chain.append(predecessor[chain[-1]])
        return [self.operations[n] for n in reversed(chain)]

    def _cycle(self, waiting_for: Sequence[int]) -> list[Operation]:
        node = next(n for n, count in enumerate(waiting_for) if count)
        path: dict[int, int] = {}  # the nodes visited, each with its place
        while node not in path:
            path[node] = len(path)
            node = next(n for n in self.before[node] if waiting_for[n])
        return [self.operations[n] for n in reversed(list(path)[path[node] :])]
