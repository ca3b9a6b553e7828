"""Defines what the check of an isolation level needs to know about a history, whether of lists or of registers."""

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple, TypeAlias

from linearizability.history import FAIL, OK, Operation, Order
from linearizability.message import Text
from linearizability.models.transactions.dependency_graph.accesses import NOBODY, Accesses, Schedule
from linearizability.models.transactions.dependency_graph.dependencies import DependencyGraph
from linearizability.models.transactions.levels import LOST_WRITE, transaction_name
from linearizability.values import literal, shorten

MAX_EXAMPLES = 20
"""Of each class of anomaly, this many examples are kept, and any later one that is smaller."""

NOTHING_OBSERVED = (
    "every read returned its key's initial value, so the history shows little. Make sure that reads use the keys that "
    "were written"
)

Cited: TypeAlias = Mapping[Hashable, Collection[Any]]
"""The keys that a sentence is about, each with the values or elements that matter."""

ChooseReaders: TypeAlias = Callable[[Sequence[int]], Collection[int]]
"""Selects some of a key's readers, which are in the order of their calls."""


class Example(NamedTuple):
    """One occurrence of an anomaly, or one edge: the numbers of all transactions that show it, and a sentence."""

    transactions: tuple[int, ...]
    sentence: Text
    cited: Cited


def fewest_others(examples: Iterable[Example | None], among: Collection[int]) -> Example | None:
    """Return the first of the examples that add the fewest transactions to those ``among`` which it is shown."""

    def others(example: Example) -> int:
        return sum(number not in among for number in set(example.transactions))

    return min(filter(None, examples), key=others, default=None)


class MissingWrite(NamedTuple):
    """An acknowledged write that a read lacks, although that read began later.

    A register's read shows the older write of the transaction ``source`` instead, or else the initial value.
    """

    writer: int
    reader: int
    key: Hashable
    value: Any
    source: int = NOBODY


class Inference(ABC):
    """What a history shows, whatever the order of the writes that no read orders.

    A subclass adds the edges from data to ``graph``, and reports the anomalies that need no cycle. A transaction is
    *committed* if it is ok, or has no reply and one of its writes was read. With ``rolls_back``, those without a reply
    count as ``failed`` instead, which read uncommitted allows.
    """

    writes_noun: str
    """What sentences call the writes."""

    unit = "transaction"
    """What sentences call a transaction."""

    name_prefix = "T"
    """What precedes the index of a transaction in its name."""

    commit_verb = "committed"
    """How sentences say that a transaction committed."""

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
        self.examples: dict[str, list[Example]] = {}
        """By anomaly, with the smallest first."""
        self.unlinked_readers: set[int] = set()
        """The transactions with a read of a list that gave no edges, because it is an anomaly by itself."""
        self.committed = {number for number, op in enumerate(operations) if op.outcome is OK}
        self.failed = {
            number
            for number, op in enumerate(operations)
            if op.outcome is FAIL or (rolls_back and op.outcome is not OK)
        }

    def report(self, anomaly: str, sentence: Text | Callable[[], str], cited: Cited, *transactions: int) -> None:
        """Count an anomaly, and keep a few examples. For a frequent anomaly, pass a function as the ``sentence``."""
        self.counts[anomaly] += 1
        examples = self.examples.setdefault(anomaly, [])
        involved = set(transactions)
        if len(examples) < MAX_EXAMPLES or len(involved) < len(examples[0].transactions):
            text = sentence() if callable(sentence) else sentence
            examples.append(Example(tuple(sorted(involved)), text, cited))
            examples.sort(key=lambda example: len(example.transactions))

    def name(self, transaction: int) -> str:
        return transaction_name(self.name_prefix, self.operations[transaction].index)

    def key_name(self, key: Hashable) -> str:
        return f"key {shorten(literal(key))}"

    def describe_unobserved(self) -> str:
        """Return the warning for a history in which no read saw a write."""
        return NOTHING_OBSERVED

    def describe_session(self, earlier: int, later: int) -> str:
        return f"{self.name(later)} came after {self.name(earlier)} in process {self.operations[later].process}"

    def is_acknowledged_before(self, earlier: int, later: int) -> bool:
        op = self.operations[earlier]
        return op.outcome is OK and op.known_order is Order.REAL_TIME and op.precedes(self.operations[later])

    def unseen_writes(self) -> Iterator[MissingWrite]:
        """Yield the writes that nothing can overwrite, and that all reads after the last one to their key lack."""
        return iter(())

    def examine_final_reads(self) -> None:
        """Report the acknowledged writes that a read which is marked as final lacks."""
        final = {number for number, op in enumerate(self.operations) if op.is_final}
        for missing in self.missing_writes(final.intersection) if final else ():
            shown = {missing.writer, missing.reader, missing.source} - {NOBODY}
            self.report(LOST_WRITE, partial(self._describe_loss, missing), {missing.key: (missing.value,)}, *shown)

    def _describe_loss(self, missing: MissingWrite) -> str:
        write = f"the {shorten(literal(missing.value))} of {self.name(missing.writer)} in {self.key_name(missing.key)}"
        sentence = f"{self.name(missing.reader)} is a final read, but lacks {write}, which was acknowledged earlier"
        if missing.source == NOBODY:
            return sentence
        return f"{sentence}; it shows the older write of {self.name(missing.source)}"

    @abstractmethod
    def examine_atomicity(self, readers: Collection[int]) -> None:
        """Report those of the ``readers`` that saw only a part of some transaction, unless the graph shows that."""

    @abstractmethod
    def examine_sessions(self, readers: Collection[int]) -> None:
        """Report those of the ``readers`` that missed a write of their own process, unless the graph shows that."""

    @abstractmethod
    def needs_search(self, strength: int) -> bool:
        """Return whether an unknown order of writes could hide a violation of this strength."""

    @abstractmethod
    def accesses(self) -> Accesses:
        """Return the reads and writes. They are meaningful only if read atomic holds."""

    @abstractmethod
    def replays(self, schedule: Schedule) -> bool:
        """Return whether executing a schedule gives every read its value. Uses no edge."""

    @abstractmethod
    def missing_writes(self, choose: ChooseReaders) -> Iterator[MissingWrite]:
        """Yield each acknowledged write that a chosen reader of its key lacks, once. The deadline does not apply."""

    @abstractmethod
    def explain_edge(self, kind: str, source: int, target: int, among: Collection[int] = ()) -> Example | None:
        """Return the evidence for a dependency from data, or None. Every such edge of the graph has some.

        If it takes a third transaction to show it, one ``among`` these is preferred.
        """

    @abstractmethod
    def explain_commit(self, writer: int, among: Collection[int]) -> Example | None:
        """Return a read of a transaction's write, preferably by a reader ``among`` these."""

    @abstractmethod
    def describe_read(self, reader: int, key: Hashable) -> Example:
        """Say what a transaction first read from a key."""

    @abstractmethod
    def describe_write(self, writer: int, key: Hashable) -> Example:
        """Say what a transaction last wrote to a key."""

    @abstractmethod
    def label(self, transaction: int, cited: Cited) -> str:
        """Describe the steps of a transaction on the ``cited`` keys."""

    @abstractmethod
    def only(self, transactions: Sequence[int], *, rolls_back: bool) -> Inference:
        """Return what some transactions show without the writes of all others. Their numbers must ascend."""
