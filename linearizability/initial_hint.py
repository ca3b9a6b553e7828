"""Suggests ``--initial`` for an invalid history of a system that did not start empty.

A value is suggested only after the history has been checked again with it (``trials``). The verdict does not change.
"""

from __future__ import annotations

import json
import shlex
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Any

from linearizability.checker import run_trial
from linearizability.history import FAIL, OK, CheckError, History, Operation, validated
from linearizability.initial_guesses import initial_guesses
from linearizability.limits import Exhausted, Limits
from linearizability.model import Model, initial_operations
from linearizability.trials import Trials, conflict_of, up_to_conflict
from linearizability.verdict import Result, Verdict

MAX_OPTION_CHARACTERS = 1_000
"""A longer initial value is given only in the JSON output."""


def suggest_initial(model: Model[Any], history: History, result: Result, deadline_s: float | None = None) -> Result:
    """Return ``result``, the verdict on ``history`` without an initial value, with a value that helps if there is one.

    ``deadline_s`` includes the time that the check took.
    """
    if result.verdict is not Verdict.INVALID or result.evidence:
        return result
    if any(op.outcome is FAIL for op in result.core):  # the value that was read has a likelier source
        return result
    limits = Limits(time.monotonic, None if deadline_s is None else deadline_s - result.seconds)
    try:
        return _search(model, history, result, limits)
    except Exception:  # the verdict stands; a guess assumes a built-in model's operations, which a subclass may change
        return result


def _search(model: Model[Any], history: History, result: Result, limits: Limits) -> Result:
    """Suggest a value with which the history is valid, or else one with which it is valid up to the conflict."""
    operations = [*history.operations, *history.failed] if model.guarantee else history.operations
    conflict = conflict_of(result)
    trials = Trials(partial(run_trial, model), result, limits)
    beginning: Sequence[Operation] = ()
    partial_answer = result

    with suppress(Exhausted):
        for value in _distinct(initial_guesses(model, limits.interruptible(operations), conflict)):
            try:
                before = initial_operations(model, value, operations)
            except CheckError:
                continue
            if not before:  # the object starts like this anyway
                continue

            beginning = beginning or _beginning(model, operations, conflict)
            verdict_so_far = trials.verdict([*before, *beginning])
            if verdict_so_far is Verdict.INVALID:
                continue
            verdict = trials.verdict([*before, *operations])
            if verdict is Verdict.VALID:
                return _with_suggestion(result, value, "With it, the history is valid")

            # A failed write is the likelier cause, unless the initial value explains everything.
            is_wanted = verdict_so_far is Verdict.VALID and partial_answer is result and not result.failed_writes
            if is_wanted and trials.verdict(beginning) is Verdict.INVALID:
                remains = ", but another one would remain" if verdict is Verdict.INVALID else ""
                partial_answer = _with_suggestion(result, value, f"It would explain this violation{remains}")
    return partial_answer


def _distinct(guesses: Iterator[Any]) -> Iterator[Any]:
    """Yield each guess once, as ``--initial`` would parse it. Skip those that JSON cannot express."""
    seen: set[str] = set()
    for guess in guesses:
        try:
            text = json.dumps(guess, allow_nan=False)
        except (TypeError, ValueError):
            continue
        if text not in seen:
            seen.add(text)
            yield json.loads(text)


def _beginning(model: Model[Any], operations: Sequence[Operation], conflict: Sequence[Operation]) -> list[Operation]:
    """Return the history up to the conflict, and each partition up to its first update's reply.

    Those replies show the initial value too, so a value that contradicts them does not help.
    """
    kept = {op.index: op for op in up_to_conflict(operations, conflict)}
    if model.guarantee:
        return list(kept.values())

    recorded = {op.index: op for op in operations}
    for part in model.partition(validated(operations)).values():
        updates = (op for op in part if op.outcome is OK and not model.only_reads(op.input, op.output))
        first_update = list(islice(updates, 1))
        for op in up_to_conflict([recorded[op.index] for op in part], first_update):
            if op.index not in kept or op.outcome is OK:
                kept[op.index] = op
    return list(kept.values())


def _with_suggestion(result: Result, value: Any, effect: str) -> Result:
    text = json.dumps(value)
    option = f"--initial {shlex.quote(text)}"
    if len(text) > MAX_OPTION_CHARACTERS:
        option = "--initial with the value that --json gives as suggested_initial"
    warning = f"The system may not have started empty. If so, add {option} to the command. {effect}"
    return replace(result, suggested_initial=value, warnings=(warning, *result.warnings))
