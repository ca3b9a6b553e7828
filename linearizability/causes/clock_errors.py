"""Withdraws the doubt that a client's clock explains a violation, if other partitions have violations beyond it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

from linearizability.causes.trials import Trial, leaves_violation
from linearizability.history import Operation
from linearizability.limits import Limits
from linearizability.model import Model
from linearizability.verdict import Result


def confirm_clock_error(
    model: Model[Any], operations: Sequence[Operation], result: Result, limits: Limits, decide: Callable[..., Trial]
) -> Result:
    """Return the invalid ``result``, without its ``clock_error`` if the history is invalid even with that error.

    ``decide`` is ``checker.run_trial``.
    """
    error = result.clock_error
    if error is None or len(result.partitions) < 2:
        return result
    widened = [replace(op, call=op.call - error, ret=None if op.ret is None else op.ret + error) for op in operations]
    with suppress(Exception):  # the verdict stands, also if the model fails on another partition
        if leaves_violation(partial(decide, model), widened, result, limits):
            return replace(result, clock_error=None)
    return result
