"""Defines verdicts, exit codes and the results of a check.

``valid``: an order that explains every reply was found and replayed against the model. ``invalid``: no order exists.
``unknown``: the check did not finish, or there was nothing to check. A history is invalid if one partition is, and
valid only if all are.
"""

from __future__ import annotations

import enum
from collections.abc import Hashable, Mapping
from dataclasses import dataclass
from typing import Any

from linearizability.history import Operation

NO_VERDICT = "no verdict: "
"""The prefix of the reason for an unknown verdict."""


class Verdict(enum.StrEnum):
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


@dataclass(frozen=True, slots=True)
class PartitionResult:
    """The result for one partition.

    ``events`` counts its returns, ``explained`` those that some order explains, and ``configurations`` those that the
    search visited. If invalid, ``offending`` is the first operation whose return no order explains. If valid and
    requested, ``witness`` is an order of the operations taken to have happened. ``method`` is "search" or the name of a
    fast check.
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
    """The result for a history.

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

    @property
    def offending(self) -> Operation | None:
        """Return the operation at whose return the history becomes invalid, if known."""
        found = [p.offending for p in self.partitions if p.offending is not None]
        return min(found, key=lambda op: (op.ret or 0, op.index), default=None)


def describe_check(result: Result) -> str:
    """Return a phrase such as "3 operations, model register"."""
    return f"{result.operations} operation{'' if result.operations == 1 else 's'}, model {result.model}"


def reason_lines(result: Result) -> list[str]:
    """Return a result's reason and progress as lines of text, merged into one if the progress repeats the reason."""
    why = result.reason.removeprefix(NO_VERDICT)
    if result.progress.startswith(why):
        return [result.reason + result.progress.removeprefix(why)]
    return [result.reason, result.progress] if result.progress else [result.reason]
