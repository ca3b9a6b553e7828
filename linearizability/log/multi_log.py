"""The product of several logs: operations that tell about more than one of them at one instant.

Theory of operation
-------------------
Independent logs are checked one by one (Herlihy and Wing 1990, locality). An operation that tells the lengths of
several logs *at one instant*, such as a list of chats with the last number of each, ties them together: the whole can
be invalid although each log is valid.

Once every message has its position, only the instants are left to choose. Each operation has one, and a position has
that of its append. They are the nodes of a precedence graph:

    position p         before  position p + 1 of the same log
    position p         before  an operation that says "at least p"
    an operation that says "at most p"  before  position p + 1

An order exists exactly if this graph has no cycle and, in topological order, the earliest instant of each node (not
before its call, nor before the instants of its predecessors) does not lie after its return. Sorting by these instants
gives the order. This takes time in proportion to the operations.

A cycle, or a chain from an operation that was called late to one that had returned early, is the contradiction. Only
those of its nodes are named at which it enters or leaves a log: the others follow from the log.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from typing import NamedTuple, TypeAlias

from linearizability.history import Operation
from linearizability.log.claims import NO_BOUND, Look

Log: TypeAlias = Hashable
"""The name of a log."""


class Statement(NamedTuple):
    """``look`` is about the log ``log``. One operation may make several, of different logs."""

    log: Log
    look: Look


class Chain(NamedTuple):
    """``operations``: each has to come before the next. ``is_cycle``: also the last before the first; otherwise the
    last had returned before the first was called."""

    operations: list[Operation]
    is_cycle: bool


def order_of(appends: Mapping[Log, Sequence[Operation]], statements: Sequence[Statement]) -> list[Operation] | Chain:
    """An order of all these operations that agrees with all statements, or the chain that forbids one.

    ``appends[log][p - 1]`` is the operation whose message is at position p of the log. No look may claim a greater
    least length than the log has appends, or contradict the position of its own operation.
    """
    graph = _Graph()
    for log in appends.values():
        previous: int | None = None
        for op in log:
            node = graph.node(op)
            if previous is not None:
                graph.edge(previous, node)
            previous = node
    for name, look in statements:
        log = appends.get(name, ())
        node = graph.node(look.op)
        if look.least:
            graph.edge(graph.node(log[look.least - 1]), node)
        if look.most < len(log):
            graph.edge(node, graph.node(log[look.most]))
    return graph.solve()


class _Graph:
    """Operations and the precedences among them."""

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
        because = [-1] * len(self.operations)
        sorted_nodes: list[int] = []
        while ready:
            node = ready.pop()
            sorted_nodes.append(node)
            for other in self.after[node]:
                if earliest[node] > earliest[other]:
                    earliest[other] = earliest[node]
                    because[other] = node
                waiting_for[other] -= 1
                if waiting_for[other] == 0:
                    ready.append(other)
        if len(sorted_nodes) < len(self.operations):
            return Chain(self._cycle(waiting_for), True)
        late = [n for n in sorted_nodes if earliest[n] > _ret(self.operations[n])]
        if late:
            return Chain(self._chain(min(late, key=lambda n: _ret(self.operations[n])), because), False)
        sorted_nodes.sort(key=earliest.__getitem__)  # stable: keeps the topological order at one instant
        return [self.operations[n] for n in sorted_nodes]

    def _chain(self, node: int, because: Sequence[int]) -> list[Operation]:
        chain = [node]
        while because[chain[-1]] >= 0:
            chain.append(because[chain[-1]])
        return [self.operations[n] for n in reversed(chain)]

    def _cycle(self, waiting_for: Sequence[int]) -> list[Operation]:
        node = next(n for n, count in enumerate(waiting_for) if count)
        seen: dict[int, int] = {}
        path: list[int] = []
        while node not in seen:
            seen[node] = len(path)
            path.append(node)
            node = next(n for n in self.before[node] if waiting_for[n])
        return [self.operations[n] for n in reversed(path[seen[node] :])]


def _ret(op: Operation) -> int:
    return NO_BOUND if op.ret is None else op.ret
