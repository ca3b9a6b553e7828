"""Suggests ``--initial`` if the impossible reply is an object's first read, before any update was acknowledged.

No lost, late or repeated update is needed to interpret such a read: the suggested value is the one that it returned.
The object's history is checked again with that value (``trials``). The verdict does not change.
"""

import json
import shlex
import time
from collections.abc import Hashable, Sequence
from contextlib import suppress
from dataclasses import replace
from decimal import Decimal
from functools import partial
from typing import Any

from linearizability.checker import run_trial
from linearizability.history import FAIL, OK, UNKNOWN, History, Operation, without_reply
from linearizability.key_places import KeyPlace
from linearizability.limits import Exhausted, Limits
from linearizability.model import Model, initial_operations
from linearizability.models.keyed import STORES, Keyed, place_of
from linearizability.models.operation_parsing import key_and_value
from linearizability.root_causes.failing_part import conflict_of, failing_part
from linearizability.vacuity import is_update
from linearizability.values import ByContent, Keyword, Tagged, field_name, sorted_for_display
from linearizability.values.maps import MAP_TYPES
from linearizability.verdict import Result, Verdict
lazy from linearizability.models.transactions.register_steps import parse_steps
lazy from linearizability.root_causes.trials import Trials, up_to_conflict

MAX_OPTION_CHARACTERS = 1_000
"""A longer initial value is given only in the JSON output."""

MAX_KEYS = 1_000
"""The most keys whose first replies are compared with the value."""


def suggest_initial(model: Model[Any], history: History, result: Result, deadline_s: float | None = None) -> Result:
    """Return ``result``, the verdict on ``history`` without an initial value, with a value that helps if there is one.

    ``deadline_s`` includes the time that the check took.
    """
    conflict = conflict_of(result)
    if result.verdict is not Verdict.INVALID or result.evidence or not conflict:
        return result
    if result.failed_writes or any(op.outcome is FAIL for op in conflict):  # the value has a likelier source
        return result

    blamed = result.offending or max(conflict, key=lambda op: op.ret or 0)
    earlier = result.invalid_partition or failing_part(model, history.operations, result)
    if any(op.outcome is OK and op.precedes(blamed) for op in earlier):
        return result

    limits = Limits(time.monotonic, None if deadline_s is None else deadline_s - result.seconds)
    try:
        return _try_reply(model, history, result, blamed.index, Trials(partial(run_trial, model), result, limits))
    except Exception:  # a limit was reached, or the reply is no value that the model can start with
        return result


def _try_reply(model: Model[Any], history: History, result: Result, index: int, trials: Trials) -> Result:
    """Suggest the reply of operation ``index`` as the initial value, if trials confirm it."""
    operations = history.operations + history.failed if model.guarantee else history.operations
    part = list(failing_part(model, operations, result))
    read = next(op for op in part if op.index == index)
    if not _is_impossible_first_read(model, part, read, trials):
        return result

    place = place_of(model)
    openings = _other_openings(history.operations, place, read) if place else []
    value = _value_read(model, read)
    if model.name in STORES and not isinstance(model, Keyed):  # each key has its own value
        openings = [calls for calls in openings if all(op.input[0] == "get" for op in calls)]
        for op in (op for calls in openings for op in calls if op.outcome is OK):
            value |= _value_read(model, op)
    value = json.loads(json.dumps(_json_form(value), allow_nan=False))

    def verdict_with_value(some: Sequence[Operation]) -> Verdict:
        return trials.verdict([*initial_operations(model, value, some), *some])

    # All replies up to the first update show the initial value, and so does the first reply of each other key.
    first_update = next((op for op in part if op.outcome is OK and is_update(model, op)), None)
    beginning = up_to_conflict(part, [read, first_update]) if first_update else part
    at_first = verdict_with_value([*beginning, *(op for calls in openings for op in calls)])
    if at_first is Verdict.INVALID:
        return result

    verdict = Verdict.UNKNOWN
    with suppress(Exhausted):
        verdict = verdict_with_value(part)
    if Verdict.VALID not in (at_first, verdict):
        return result
    return _with_suggestion(result, value, _effect(verdict, is_whole=len(part) == len(operations)))


def _is_impossible_first_read(model: Model[Any], part: Sequence[Operation], read: Operation, trials: Trials) -> bool:
    """Return whether only concurrent updates returned before ``read``, and no choice among them explains it."""
    if read.outcome is not OK or read.output is UNKNOWN:
        return False
    others = [op for op in up_to_conflict(part, [read]) if op is not read and op.outcome is not FAIL]
    earlier = [op for op in others if op.outcome is OK and op.ret != read.ret]
    if any(op.precedes(read) or not is_update(model, op) for op in earlier):
        return False
    return trials.verdict([read, *map(without_reply, others)]) is Verdict.INVALID


def _other_openings(operations: Sequence[Operation], place: KeyPlace, read: Operation) -> list[Sequence[Operation]]:
    """Return the history of each key but that of ``read``, up to the key's first reply."""
    calls: dict[Hashable, list[Operation]] = {}
    first: dict[Hashable, Operation] = {}
    for op in operations:
        key = place.key_of(op)
        if key in first and first[key].precedes(op):
            continue
        if key in calls or len(calls) < MAX_KEYS:
            calls.setdefault(key, []).append(op)
            if op.outcome is OK:
                first[key] = min(first.get(key, op), op, key=lambda answered: answered.ret or 0)
    first.pop(place.key_of(read), None)
    return [up_to_conflict(calls[key], [op]) for key, op in first.items()]


def _value_read(model: Model[Any], read: Operation) -> Any:
    """Return what a recorded read shows, in the shape of the model's initial value."""
    if isinstance(model, Keyed):
        read = model.place.take(read)[1]
    if model.name in STORES:
        empty = None if model.name == "map" else ""
        return {} if read.output == empty else {field_name(key_and_value(read)[0]): read.output}
    if model.name == "multi-register":
        first_steps = {key: (f, value) for f, key, value in reversed(parse_steps(read.output) or ())}
        return {key: value for key, (f, value) in reversed(first_steps.items()) if f == "r" and value is not None}
    return read.output


def _json_form(value: Any) -> Any:
    if isinstance(value, ByContent | Tagged):
        return _json_form(value.value)
    if isinstance(value, Keyword):
        return value.name
    if isinstance(value, MAP_TYPES):
        return {field_name(name): _json_form(field) for name, field in value.items()}
    if isinstance(value, set | frozenset):
        value = sorted_for_display(value)
    if isinstance(value, list | tuple):
        return [_json_form(part) for part in value]
    return float(value) if isinstance(value, Decimal) else value


def _effect(verdict: Verdict, *, is_whole: bool) -> str:
    """Describe the ``verdict`` on the failing part with the initial value."""
    if verdict is Verdict.INVALID:
        return "It would explain this violation, but another one would remain"
    if verdict is Verdict.UNKNOWN:
        return "It would explain this violation"
    if is_whole:
        return "With it, the history is valid"
    return "With it, this partition is valid; the others were not checked in full"


def _with_suggestion(result: Result, value: Any, effect: str) -> Result:
    text = json.dumps(value)
    option = f"--initial {shlex.quote(text)}"
    if len(text) > MAX_OPTION_CHARACTERS:
        option = "--initial with the value that --json gives as suggested_initial"
    warning = f"The system may not have started empty. If so, add {option} to the command. {effect}"
    return replace(result, suggested_initial=value, warnings=(warning, *result.warnings))
