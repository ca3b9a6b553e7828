"""Builds the dependency graph of transactions. Besides the edges from their data, a form of a level adds these:

    process   an ok transaction -> the following committed ones of its process, up to the next ok one
    realtime  a transaction -> those called after it returned

Edges from many transactions to many others pass through *helper nodes*, numbered after the transactions, so that the
graph stays linear in size. Both halves of such an edge have its kind. No edge leads from a transaction to itself.
"""

from collections.abc import Collection, Iterable, Sequence
from itertools import pairwise

from linearizability.history import Operation
from linearizability.models.transactions.dependency_graph.accesses import session_order
from linearizability.models.transactions.dependency_graph.graph import Edges
from linearizability.models.transactions.levels import PROCESS, REALTIME, RW, SESSION, STRONG, WR, WW


class DependencyGraph:
    """``edges`` by kind, between ``nodes`` transactions and helper nodes."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        self.operations = operations
        self.nodes = len(operations)
        self.edges: Edges = {WW: [], WR: [], RW: []}
        self.cyclic: Edges = {}
        """The edges that lie on cycles, once ``findings`` has looked for them."""

    def link_misses(self, readers: Iterable[int], writers: set[int]) -> None:
        """Add an rw edge from each reader to each writer other than itself."""
        readers = set(readers)
        # A helper node would lead a transaction that is both a reader and a writer back to itself.
        both = writers & readers
        self._link_all(readers - both, writers)
        self._link_all(both, writers - both)
        for one, other in pairwise(sorted(both)):
            self.edges[RW] += [(one, other), (other, one)]

    def _link_all(self, readers: Collection[int], writers: Collection[int]) -> None:
        if readers and writers:
            self.edges[RW] += [(reader, self.nodes) for reader in sorted(readers)]
            self.edges[RW] += [(self.nodes, writer) for writer in sorted(writers)]
            self.nodes += 1

    def link_order(self, committed: Sequence[int], form: int, *, has_sessions: bool) -> None:
        """Add the edges of a form between the ``committed`` transactions, whose numbers ascend."""
        if form >= SESSION and has_sessions:
            self.edges[PROCESS] = session_order(self.operations, committed)
        if form >= STRONG:
            self._link_real_time(committed)

    def _link_real_time(self, committed: Sequence[int]) -> None:
        """Add a chain of helper nodes, one for each run of returns without a call between them."""
        edges = self.edges[REALTIME] = []
        returned = {number: ret for number in committed if (ret := self.operations[number].ret) is not None}
        by_return = iter(sorted(returned, key=returned.__getitem__))
        first = next(by_return, None)
        helper = None
        for number in committed:
            call = self.operations[number].call
            if first is not None and returned[first] < call:
                if helper is not None:
                    edges.append((helper, self.nodes))
                helper = self.nodes
                self.nodes += 1
                while first is not None and returned[first] < call:
                    edges.append((first, helper))
                    first = next(by_return, None)
            if helper is not None:
                edges.append((helper, number))
