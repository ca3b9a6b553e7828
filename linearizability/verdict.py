"""Defines verdicts, exit codes and the results of a check.

A history is invalid if one partition is, and valid only if all are.
"""

import enum
from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from linearizability.history import Operation, by_end
from linearizability.message import Message, Text


class Verdict(enum.StrEnum):
    """The answer of a check. Each member equals its value, a string."""

    VALID = "valid"
    """An order that explains every reply was found and replayed against the model. If the model has another
    guarantee, the reason says what was proved."""
    INVALID = "invalid"
    """No such order exists, or the guarantee is violated."""
    UNKNOWN = "unknown"
    """The check reached a limit, doubted the model, or had too little to check."""


class ExitCode(enum.IntEnum):
    """The exit codes of every command that reports a verdict."""

    VALID = 0
    INVALID = 1
    USAGE = 2
    """The command line or the input is invalid, or the result cannot be written."""
    UNKNOWN = 3


EXIT_CODES: Mapping[str, ExitCode] = {verdict: ExitCode[verdict.name] for verdict in Verdict}
"""The exit code of each verdict. A verdict's string value works as a key too."""


class Cause(enum.Enum):
    """Why a verdict is unknown."""

    DEADLINE = "deadline"
    MODEL = "model"  # a likely mistake in the model could have caused the verdict
    EMPTY = "empty"  # no operation certainly happened
    EXCUSES = "excuses"  # see ``Result.excuses``
    OTHER = "other"


class Basis(enum.Enum):
    """The kind of evidence for a violation."""

    REPLIES = "replies"
    VERSIONS = "versions"  # it rests on the promise of the model's ``reply_version`` and ``state_version``
    ELEMENT = "element"  # one element of a set is wrong
    FIFO_ORDER = "fifo-order"  # values left a queue in another order than they entered it


class Stop(NamedTuple):
    """The parts of ``Result.progress``: why the check ended, ``clauses`` for the same line, and further ``lines``."""

    why: str
    clauses: tuple[str, ...] = ()
    lines: tuple[str, ...] = ()

    def after(self, beginning: str) -> list[str]:
        return ["; ".join([beginning, *self.clauses]), *self.lines]

    @property
    def progress(self) -> str:
        return "\n".join(self.after(self.why))


class Dependency(NamedTuple):
    """An edge of a cycle: the transaction with the index ``source`` must precede ``target``, as ``sentence`` explains.
    ``kind`` is "ww", "wr", "rw", "process" or "realtime"."""

    source: int
    target: int
    kind: str
    sentence: str


class Case(NamedTuple):
    """The ``cycle`` that follows from an ``assumption`` about the order of some writes. A last case without a cycle
    says that the others were too many to list."""

    assumption: str
    cycle: tuple[Dependency, ...]


@dataclass(frozen=True, slots=True)
class AnomalyExample:
    """One occurrence of a class of anomaly."""

    anomaly: str
    """The name of the class."""
    sentence: str
    """What was seen. For a cycle, the sentences of its first edges."""
    core: tuple[Operation, ...]
    """The operations involved, in call order."""
    cycle: tuple[Dependency, ...] = ()
    """The dependencies among them, if the anomaly is a cycle."""
    is_allowed: bool = False
    """Whether the guarantee allows this class."""
    cases: tuple[Case, ...] = ()
    """If the history leaves the order of some writes open, cases that cover every order. ``cycle`` is one of theirs."""
    labels: Mapping[int, str] = field(default_factory=dict, hash=False)
    """By index, a description of each transaction of ``core`` with only the steps that are involved."""
    _message: Message | None = field(default=None, repr=False, compare=False, kw_only=True)

    @property
    def message(self) -> Message:
        """The ``sentence`` with its parts."""
        return self._message if self._message and self._message.text == self.sentence else Message.of(self.sentence)

    def with_sentence(self, text: Text) -> AnomalyExample:
        return replace(self, sentence=str(text), _message=Message.of(text))


@dataclass(frozen=True, slots=True)
class Decision:
    """The answer of ``Model.decide``. ``counts`` becomes ``Result.anomalies``, and ``order`` the witness of a valid
    history. The other fields are those of ``Result``."""

    verdict: Verdict
    reason: Text
    core: tuple[Operation, ...] = ()
    anomaly: str | None = None
    offending: Operation | None = None
    counts: Mapping[str, int] = field(default_factory=dict)
    warnings: tuple[str, ...] = ()
    core_is_minimal: bool = True
    order: tuple[Operation, ...] | None = None
    allowed_anomalies: tuple[str, ...] = ()
    weakest_violated: str | None = None
    cycle: tuple[Dependency, ...] = ()
    examples: tuple[AnomalyExample, ...] = ()
    is_usual: bool = False


@dataclass(frozen=True, slots=True)
class PartitionResult:
    """The result for one partition."""

    label: Hashable  # its key in the result of ``Model.partition``
    verdict: Verdict  # the verdict for this partition alone
    operations: int  # the number of its operations
    events: int  # the number of their returns
    explained: int  # the number of returns that some order explains
    configurations: int  # the number of states that the search visited
    offending: Operation | None = None  # if invalid, the first operation whose return no order explains
    witness: tuple[Operation, ...] | None = None  # if valid and requested, the order in which operations happened
    progress: str = ""  # if unknown, how far the check got
    method: str = "search"  # "search", or the name of the fast check that decided it


@dataclass(frozen=True, slots=True)
class Result:
    """The result of ``check``. Most programs need only ``verdict``, ``reason`` and ``core``."""

    verdict: Verdict
    """Valid, invalid or unknown."""
    model: str
    """The name of the model."""
    operations: int
    """The number of operations checked, without failed ones."""
    seconds: float
    """The duration of the check."""
    partitions: tuple[PartitionResult, ...] = ()
    """The result for each independent part of the history."""
    core: tuple[Operation, ...] = ()
    """If invalid, operations of one partition that contradict each other, in call order. ``reason`` says whether they
    do so by themselves or only given all other replies."""
    core_is_minimal: bool = False
    """Whether it is known that no operation can be removed from ``core``."""
    anomaly: str | None = None
    """The class of the violation, if the model names it."""
    clock_error: int | None = None
    """The error in the recorded instants, in clock units and in each direction, that would excuse the violation. None
    if there is none or it is not known."""
    reason: str = ""
    """The explanation of the verdict."""
    progress: str = ""
    """If unknown, how far the check got."""
    explained_order: tuple[Operation, ...] = ()
    """An order of the invalid partition that explains every reply before ``offending``. Empty if it was not found, or
    not sought in a long history."""
    states: tuple[Any, ...] = ()
    """The distinct states that such orders lead to (see ``Model.describe_state``). Empty if there are too many."""
    core_is_of_state: bool = False
    """Whether ``core`` is instead the offending operation and the calls that led to the state before it."""
    warnings: tuple[str, ...] = ()
    """What the check did not cover, and other advice."""
    guarantee: str = ""
    """What was checked, if it is not linearizability. Only then are the next three attributes set."""
    anomalies: Mapping[str, int] = field(default_factory=dict, hash=False)
    """A lower bound on the count of each class of violation found, starting with ``anomaly``."""
    allowed_anomalies: tuple[str, ...] = ()
    """The classes that were found but that the guarantee allows."""
    weakest_violated: str | None = None
    """The weakest isolation level that the transactions violate."""
    cycle: tuple[Dependency, ...] = ()
    """The dependencies among the transactions of ``core``, if the violation is a cycle."""
    evidence: tuple[Operation, ...] = ()
    """From ``Model.check_recording``: calls outside the history that show the violation. The input of each describes it
    on one line."""
    coverage: Mapping[str, Mapping[str, int]] = field(default_factory=dict, hash=False)
    """From ``Model.check_recording``: counts of what was checked, by type of request."""
    examples: tuple[AnomalyExample, ...] = ()
    """One example of each class in ``anomalies`` and then in ``allowed_anomalies``."""
    failed_writes: tuple[Operation, ...] = ()
    """Operations recorded as failed that would explain the violation if they took effect. ``reason`` names them."""
    suggested_initial: Any = field(default=None, hash=False)
    """From the ``check`` command: a value for ``--initial`` that would explain the violation, or None."""
    sources: tuple[Operation, ...] = ()
    """Updates outside ``core`` whose results its replies show, such as the write that a stale read saw."""
    invalid_partition: tuple[Operation, ...] = field(default=(), repr=False, compare=False)
    """The operations of the invalid partition, as ``Model.partition`` gave them. Empty if the check did not split the
    whole history."""
    suspect: Operation | None = None
    """If the search gave up, the reply at which it was stuck. ``explained_order`` is then the order that got furthest,
    and ``states`` has the state after it. Another order may still explain the reply."""
    cause: Cause | None = field(default=None, repr=False)  # if unknown
    stop: Stop | None = field(default=None, repr=False)  # if unknown
    basis: Basis = field(default=Basis.REPLIES, repr=False)  # if invalid
    last_reader: int | None = field(default=None, repr=False)  # the index of the latest reply that has a source
    excuses: tuple[str, ...] = field(default=(), repr=False)  # the warnings about replies that only a log can confirm
    not_checked: tuple[str, ...] = field(default=(), repr=False)  # what a valid verdict has left out
    is_usual: bool = field(default=False, repr=False)  # the reason begins by saying that the guarantee holds
    names_partition: bool = field(default=False, repr=False)  # the reason says which partition is invalid
    _message: Message | None = field(default=None, repr=False, compare=False, kw_only=True)

    def __post_init__(self) -> None:
        if self._message is not None and self._message.text != self.reason:  # by ``dataclasses.replace``
            for name, default in {"_message": None, "stop": None, "is_usual": False, "names_partition": False}.items():
                object.__setattr__(self, name, default)

    @property
    def message(self) -> Message:
        """The ``reason`` with its parts."""
        return self._message or Message.of(self.reason)

    def with_reason(self, text: Text) -> Result:
        return replace(self, reason=str(text), _message=Message.of(text), stop=None)

    def bare(self) -> Result:
        """Return a result without a verdict, which says only what was checked."""
        return Result(Verdict.UNKNOWN, self.model, self.operations, self.seconds)

    @property
    def is_complete(self) -> bool:
        """Whether the check decided the history. A check that could have missed a violation is never valid."""
        return self.verdict is not Verdict.UNKNOWN

    @property
    def cases(self) -> tuple[Case, ...]:
        """If ``cycle`` assumes an order of some writes, an ``assumption`` and a ``cycle`` for each possible order."""
        return self.examples[0].cases if self.core and self.examples else ()

    @property
    def labels(self) -> Mapping[int, str]:
        """By index, a description of each transaction of ``core`` with only the steps that are involved."""
        return self.examples[0].labels if self.core and self.examples else {}

    @property
    def offending(self) -> Operation | None:
        """The operation at whose return the history becomes invalid, if known."""
        candidates = [part.offending for part in self.partitions if part.offending is not None]
        return min(candidates, key=by_end, default=None)
