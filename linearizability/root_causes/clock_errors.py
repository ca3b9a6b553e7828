"""Raises the clock error that explains one partition to the one that explains all, or withdraws it if none does."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

from linearizability.history import Operation
from linearizability.limits import Limits
from linearizability.log.diagnosis import widened
from linearizability.model import Model
from linearizability.root_causes.trials import Trial, Trials
from linearizability.verdict import Result, Verdict


def confirm_clock_error(
    model: Model[Any], operations: Sequence[Operation], result: Result, limits: Limits, decide: Callable[..., Trial]
) -> Result:
    """Return the invalid ``result`` with the ``clock_error`` that its whole history needs.

    For example, if one log needs 1 ms and another 5 ms, that is 5 ms. ``decide`` is ``checker.run_trial``.
    """
    error = result.clock_error
    if len(result.partitions) < 2:
        return result

    trials = Trials(partial(decide, model), replace(result, invalid_partition=()), limits)
    with suppress(Exception):  # the verdict stands at a limit, and also if the model fails on another partition
        while error is not None and (trial := trials.run(widened(operations, error))).verdict is Verdict.INVALID:
            error = error + trial.clock_error if trial.clock_error else None
    return replace(result, clock_error=error)
