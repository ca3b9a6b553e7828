"""Defines what the check of an isolation level needs to know about a history, whether of lists or of registers."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterator, Sequence
from typing import Any, NamedTuple

from linearizability.history import FAIL, OK, Operation, Order
from linearizability.transactions.accesses import Accesses, Schedule
from linearizability.transactions.dependencies import DependencyGraph


class Example(NamedTuple):
    """One occurrence of an anomaly, or one edge: the numbers of the transactions that show it, and a sentence."""

    transactions: tuple[int, ...]
    sentence: str


class MissingWrite(NamedTuple):
    """An acknowledged write that the last read of its key lacks, although that read began later."""

    writer: int
    reader: int
    key: Hashable
    value: Any


class Inference(ABC):
    """What a history shows, whatever the order of the writes that no read orders.

    A subclass adds the edges from data to ``graph``, and reports the anomalies that need no cycle. A transaction is
    *committed* if it is ok, or has no reply and one of its writes was read. With ``rolls_back``, those without a reply
    count as ``failed`` instead, which read uncommitted allows.
    """

    writes_noun: str
    """What sentences call the writes."""

    has_reads = False
    """Whether an ok transaction read a key."""

    has_writes = False
    """Whether a committed transaction wrote a key."""

    has_observed_writes = False
    """Whether a read returned anything but the initial value."""

    has_sessions = True
    """Whether the session and strong forms keep the order of each process's transactions."""

    def __init__(
        self, operations: Sequence[Operation], form: int, tick: Callable[[], None], *, rolls_back: bool
    ) -> None:
        self.operations = operations
        self.form = form
        self.tick = tick
        self.graph = DependencyGraph(operations)
        self.counts: Counter[str] = Counter()
        self.examples: dict[str, Example] = {}
        self.committed = {number for number, op in enumerate(operations) if op.outcome is OK}
        self.failed = {
            number
            for number, op in enumerate(operations)
            if op.outcome is FAIL or (rolls_back and op.outcome is not OK)
        }

    def report(self, anomaly: str, sentence: str, *transactions: int) -> None:
        """Count an anomaly, and keep the first example."""
        self.counts[anomaly] += 1
        self.examples.setdefault(anomaly, Example(transactions, sentence))

    def name(self, transaction: int) -> str:
        return f"T{self.operations[transaction].index}"

    def is_acknowledged_before(self, earlier: int, later: int) -> bool:
        op = self.operations[earlier]
        return op.outcome is OK and op.known_order is Order.REAL_TIME and op.precedes(self.operations[later])

    @abstractmethod
    def examine_atomicity(self, readers: Collection[int]) -> None:
        """Report those of the ``readers`` that saw only a part of some transaction, unless the graph shows that."""

    @abstractmethod
    def needs_search(self, strength: int, *, is_cyclic: bool) -> bool:
        """Return whether an unknown order of writes could hide a violation of this strength."""

    @abstractmethod
    def accesses(self) -> Accesses:
        """Return the reads and writes. They are meaningful only if read atomic holds."""

    @abstractmethod
    def replays(self, schedule: Schedule) -> bool:
        """Return whether executing a schedule gives every read its value. Uses no edge."""

    @abstractmethod
    def missing_writes(self) -> Iterator[MissingWrite]:
        """Yield the acknowledged writes that are gone at the end of the history. The deadline does not apply."""

    @abstractmethod
    def count_acknowledged_writes(self) -> int:
        """Return the number of writes that ``missing_writes`` could yield."""

    @abstractmethod
    def explain_edge(self, kind: str, source: int, target: int) -> Example:
        """Return the evidence for an edge from data, which the graph does not store."""

    @abstractmethod
    def describe_read(self, reader: int, key: Hashable) -> str:
        """Say what a transaction first read from a key."""

    @abstractmethod
    def describe_write(self, writer: int, key: Hashable) -> str:
        """Say what a transaction last wrote to a key."""
