"""Defines verdicts, exit codes and the results of a check.

A history is invalid if one partition is, and valid only if all are.
"""

from __future__ import annotations

import enum
from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from linearizability.history import Operation

NO_VERDICT = "no verdict: "
"""The prefix of the reason for an unknown verdict."""


class Verdict(enum.StrEnum):
    """The answer of a check. Each member equals its name in lower case.

    * ``VALID``: an order that explains every reply was found and replayed against the model. If the model has another
      ``guarantee``, the reason says what was proved.
    * ``INVALID``: no such order exists, or the guarantee is violated.
    * ``UNKNOWN``: the check reached a limit, or there was nothing to check.
    """

    VALID = "valid"
    INVALID = "invalid"
    UNKNOWN = "unknown"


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


@dataclass(frozen=True, slots=True)
class PartitionResult:
    """The result for one partition.

    * ``label``, ``verdict``: its key in the result of ``Model.partition``, and its own verdict.
    * ``operations``, ``events``: the numbers of its operations and of their returns.
    * ``explained``: the number of returns that some order explains.
    * ``configurations``: the number of states that the search visited.
    * ``offending``: if invalid, the first operation whose return no order explains.
    * ``witness``: if valid and requested, an order of the operations taken to have happened.
    * ``progress``: if unknown, how far the check got.
    * ``method``: "search", or the name of the fast check that decided it.
    """

    label: Hashable
    verdict: Verdict
    operations: int
    events: int
    explained: int
    configurations: int
    offending: Operation | None = None
    witness: tuple[Operation, ...] | None = None
    progress: str = ""
    method: str = "search"


@dataclass(frozen=True, slots=True)
class Result:
    """The result of ``check``.

    ``verdict`` is the answer, ``model`` the model's name, and ``seconds`` the duration of the check. ``partitions`` has
    a ``PartitionResult`` for each independent part of the history.

    ``operations`` counts the operations checked, without failed ones. ``reason`` explains the verdict. If unknown,
    ``progress`` says how far the check got. ``warnings`` list what the model ignored or may have misread. If invalid:

    * ``core``: operations of one partition that contradict each other, in call order; ``reason`` says whether they do
      so by themselves or only given all other replies. With ``core_is_minimal``, none can be removed. With
      ``core_is_of_state``, they are instead the offending operation and the calls that produced the state before it.
    * ``explained_order``: an order of the invalid partition that explains every reply before ``offending``. Empty if it
      was not found, or not sought in a long history.
    * ``states``: the distinct states that such orders lead to (see ``Model.describe_state``). Empty if there are too
      many.
    * ``anomaly``: the class of violation, if the model names it.
    * ``clock_error``: the error in the recorded instants, in clock units and in each direction, that would excuse the
      violation. None if there is none or it is not known.

    ``guarantee`` is the model's. Only if it is not empty:

    * ``anomalies``: a lower bound on the count of each class of violation found, starting with ``anomaly``.
    * ``allowed_anomalies``: the classes that were found but that the guarantee allows.
    * ``weakest_violated``: the weakest isolation level that the transactions violate.
    * ``cycle``: the dependencies among the transactions of ``core``, if the violation is a cycle.

    Only from ``Model.check_recording``:

    * ``evidence``: calls outside the history that show the violation. The input of each describes it on one line.
    * ``coverage``: by type of request, counts of what was checked.
    """

    verdict: Verdict
    model: str
    operations: int
    seconds: float
    partitions: tuple[PartitionResult, ...] = ()
    core: tuple[Operation, ...] = ()
    core_is_minimal: bool = False
    anomaly: str | None = None
    clock_error: int | None = None
    reason: str = ""
    progress: str = ""
    explained_order: tuple[Operation, ...] = ()
    states: tuple[Any, ...] = ()
    core_is_of_state: bool = False
    warnings: tuple[str, ...] = ()
    guarantee: str = ""
    anomalies: Mapping[str, int] = field(default_factory=dict, hash=False)
    allowed_anomalies: tuple[str, ...] = ()
    weakest_violated: str | None = None
    cycle: tuple[Dependency, ...] = ()
    evidence: tuple[Operation, ...] = ()
    coverage: Mapping[str, Mapping[str, int]] = field(default_factory=dict, hash=False)

    @property
    def offending(self) -> Operation | None:
        """Return the operation at whose return the history becomes invalid, if known."""
        candidates = [part.offending for part in self.partitions if part.offending is not None]
        return min(candidates, key=lambda op: (op.ret or 0, op.index), default=None)


def describe_check(result: Result) -> str:
    """Return a phrase such as "3 operations, model register"."""
    return f"{result.operations} operation{'' if result.operations == 1 else 's'}, model {result.model}"


def reason_lines(result: Result) -> list[str]:
    """Return a result's reason and progress as lines of text, merged into one if the progress repeats the reason."""
    if result.evidence:
        return [result.reason, *(f"  {call.input}" for call in result.evidence)]
    why = result.reason.removeprefix(NO_VERDICT)
    if result.progress.startswith(why):
        return [result.reason + result.progress.removeprefix(why)]
    return [result.reason, result.progress] if result.progress else [result.reason]
