"""Verdicts: the result of a check, per history and per partition.

Theory of operation
-------------------
There are three verdicts. ``valid``: an order that explains every reply was found, and replayed against the model.
``invalid``: no order exists. ``unknown``: the check did not finish, or there was nothing to check; it is never
reported as one of the others, and ``progress`` says how far it got.

The history is invalid if one partition is, and valid only if all are.
"""

from __future__ import annotations

import enum
from collections.abc import Hashable, Mapping
from dataclasses import dataclass
from typing import Any

from linearizability.history import Operation

NO_VERDICT = "no verdict: "
"""The beginning of the reason of an unknown verdict."""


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

    ``operations`` is the number of its operations; ``events`` that of the returns, which must be explained in order;
    ``explained`` the number of returns that some order explains; ``configurations`` the number that the search visited.
    ``offending``: if invalid, the operation whose return is the first that no order explains.
    ``witness``: if valid and asked for, the operations in an order that explains everything (unknown ones only if
    they are taken to have happened).
    ``method``: how it was decided, "search" or the name of the model's fast check (see ``fast``).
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

    ``operations`` is the number checked (without ``fail`` ones), ``seconds`` the time it took.
    ``core``: if invalid, operations that cannot all be true, as the model's ``partition`` gave them, in the order of
    their calls: by themselves, or together with everything that others were told; ``reason`` says which.
    ``core_is_of_state``: they are rather the offending operation and the calls behind the state before it, which need
    not contradict each other.
    ``core_is_minimal`` tells whether none of them can be left out.
    ``explained_order``: if invalid, an order that explains every reply before the first that no order explains
    (``offending``), in the invalid partition; empty if it was not found, or not looked for in a long history.
    ``states``: the states to which all such orders lead, each once, as the model made them: ``Model.describe_state``
    puts them into words. Empty if they are too many.
    ``anomaly``: the class of the violation, if the model has a name for it.
    ``clock_error``: by how many units of its clock, each way, the recorded instants would have to be off for the
    violation to vanish; None if no clock error excuses it, or if that is not known.
    ``reason``: the verdict in words; ``progress``: if unknown, how far the check got and why it ended.
    ``warnings``: what the model did not check or may have misread, each with the option that changes it.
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
        """The operation whose return is the first that no order explains (of the earliest such partition)."""
        found = [p.offending for p in self.partitions if p.offending is not None]
        return min(found, key=lambda op: (op.ret or 0, op.index), default=None)


def checked(result: Result) -> str:
    """The subject of the check: ``3 operations, model register``."""
    return f"{result.operations} operation{'' if result.operations == 1 else 's'}, model {result.model}"


def statements(result: Result) -> list[str]:
    """The reason and the progress of a result, without repeating what both say."""
    why = result.reason.removeprefix(NO_VERDICT)
    if result.progress.startswith(why):
        return [result.reason + result.progress.removeprefix(why)]
    return [result.reason, result.progress] if result.progress else [result.reason]
