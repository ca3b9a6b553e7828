"""Defines verdicts, exit codes and the results of a check.

A history is invalid if one partition is, and valid only if all are.
"""

import enum
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from linearizability._reasons import Parts, Reason, from_parts, marked, parts_of, prefixed
from linearizability.history import Operation, by_end

NO_VERDICT = "no verdict: "
"""The prefix of the reason for an unknown verdict."""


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
    _parts: Parts | None = field(default=None, repr=False, compare=False, kw_only=True)

    def __post_init__(self) -> None:
        _keep_parts(self, "sentence")


@dataclass(frozen=True, slots=True)
class Decision:
    """The answer of ``Model.decide``. ``counts`` becomes ``Result.anomalies``, and ``order`` the witness of a valid
    history. The other fields are those of ``Result``."""

    verdict: Verdict
    reason: str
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
    _parts: Parts | None = field(default=None, repr=False, compare=False, kw_only=True)

    def __post_init__(self) -> None:
        _keep_parts(self, "reason")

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


def _keep_parts(owner: Result | AnomalyExample, name: str) -> None:
    """Store a ``Reason`` as a plain string beside its parts, since some serializers refuse a subclass of ``str``."""
    text = getattr(owner, name)
    if isinstance(text, Reason):
        object.__setattr__(owner, name, str(text))
        object.__setattr__(owner, "_parts", text.parts)
    elif owner._parts is not None and owner._parts.text != text:  # ``dataclasses.replace`` gave it another text
        object.__setattr__(owner, "_parts", None)


def reason_of(owner: Result | AnomalyExample) -> Reason:
    """Return the reason of a result, or the sentence of an example, with its parts."""
    return from_parts(owner._parts or parts_of(owner.reason if isinstance(owner, Result) else owner.sentence))


def no_verdict_reason(cause: str) -> Reason:
    """Return the reason for an unknown verdict."""
    return marked(prefixed(NO_VERDICT, cause), cause=str(cause))


def with_progress(result: Result, *clauses: str, lines: Sequence[str] = ()) -> Result:
    """Say how far an unfinished check got, in ``clauses`` that follow its cause and in further ``lines``."""
    reason = reason_of(result)
    ending, *earlier = reason.parts.further or ("",)
    further = ("; ".join([ending, *clauses]), *earlier, *lines)
    progress = (reason.parts.cause or result.reason) + "\n".join(further)
    return replace(result, reason=marked(reason, progress=progress, further=further), progress=progress)


def describe_check(result: Result) -> str:
    """Return a phrase such as "3 operations, model register"."""
    return f"{result.operations} operation{'' if result.operations == 1 else 's'}, model {result.model}"


def reason_lines(result: Result) -> list[str]:
    """Return a result's reason and progress as lines of text, merged into one if the progress repeats the reason."""
    if result.evidence:
        return [result.reason, *(f"  {call.input}" for call in result.evidence)]
    parts = reason_of(result).parts
    if parts.further and parts.progress == result.progress:
        return [result.reason + parts.further[0], *parts.further[1:]]
    if result.reason in (result.progress, NO_VERDICT + result.progress):
        return [result.reason]
    progress = result.progress.split("\n") if result.suspect is not None else [result.progress]
    return [result.reason, *filter(None, progress)]
