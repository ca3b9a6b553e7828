"""Refuses a history whose verdict depends on how its records are read.

A recorder may have broken a rule of the format: it has put the time into a field ``timestamp``, or given a read an
argument that names an object. The history is then checked as that recorder would have meant it, too. The verdict
stands if it is the same, or if the model rejects that reading. Otherwise only the user can tell which is meant, and the
error says how. The manual lists each reading, and none may rest on a mere resemblance.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Any, NamedTuple, Self, TypeAlias

from linearizability.formats.fields import CAUSES
from linearizability.history import OK, UNKNOWN, HistoryError, Operation, Order, without_reply
from linearizability.key_places import Field
from linearizability.model import Model
from linearizability.models.keyed import Keyed
from linearizability.models.reply_modes import UPDATES, WithReplies
from linearizability.recording_mistakes.ignored_replies import ignored_replies
from linearizability.recording_mistakes.key_shapes import Keys, requested_keys, standard_keys, with_keys_moved
from linearizability.recording_mistakes.misread_warnings import KEYED_MODELS, built_in_base, has_misplaced_value
from linearizability.recording_mistakes.recorded_keys import is_one_object, may_name_objects
from linearizability.values import equal
from linearizability.verdict import Result, Verdict
lazy from linearizability.recording_mistakes.unread_clocks import unread_clocks

Judge: TypeAlias = Callable[[Model[Any], Sequence[Operation]], Verdict]
"""Returns the verdict of a model on some operations, whether or not they are vacuous."""

LOGS = ("log", "logs", "joined-logs")
APPENDS = ("append", "append_if")

KEY_FIELDS = ("key", "k", "id", "name", "path", "register")
"""In a history that is valid as one object, any other field of a read may name its client or its node."""


class Reading(NamedTuple):
    """Another way to check a history. ``condition`` says when it is the right one."""

    model: Model[Any]
    operations: Sequence[Operation]
    condition: str
    advice: str


class AmbiguousHistory(HistoryError):
    """The verdict depends on what the recorder has meant. ``as_recorded`` is the result that is withheld."""

    as_recorded: Result

    @classmethod
    def instead_of(cls, result: Result, fault: str, advice: str) -> Self:
        error = cls(fault, advice=advice)
        error.as_recorded = result
        return error


class IgnoredReplies(AmbiguousHistory):
    """The history is valid only if some replies mean nothing."""


def confirm_readings(model: Model[Any], operations: Sequence[Operation], result: Result, judge: Judge) -> Result:
    """Return a valid or invalid result, with a warning about ignored replies. May raise ``AmbiguousHistory``."""
    verdict = result.verdict
    for reading in _readings(model, operations, verdict):
        other = _verdict(judge, reading.model, reading.operations)
        if other not in (verdict, None):
            claim = "may not be" if other is Verdict.UNKNOWN else other
            fault = f"the history is {verdict} as recorded, but {claim} if {reading.condition}"
            raise AmbiguousHistory.instead_of(result, fault, reading.advice)

    ignored = ignored_replies(model, operations)
    if ignored is None:
        return result
    if verdict is Verdict.INVALID or not ignored.may_be_results:  # a checked reply only rules more orders out
        return replace(result, warnings=(*result.warnings, f"{ignored.description}. {ignored.advice}"))
    if any(_verdict(judge, reader, operations) is verdict for reader in ignored.readers):
        return result  # the replies are all right in that meaning
    fault = f"{ignored.description}, and the verdict depends on what they mean"
    raise IgnoredReplies.instead_of(result, fault, ignored.advice)


def _verdict(judge: Judge, model: Model[Any], operations: Sequence[Operation]) -> Verdict | None:
    """Return the verdict in another reading, or None if the model cannot take that one."""
    try:
        return judge(model, operations)
    except MemoryError:
        raise
    except Exception:  # a user's model need not expect such requests
        return None


def _readings(model: Model[Any], operations: Sequence[Operation], verdict: Verdict) -> Iterator[Reading]:
    if detailed := [op for op in operations if op.details is not None]:
        yield from _by_clocks(model, operations)
        yield from _by_other_fields(model, operations, detailed, verdict)
    if isinstance(model, Keyed):
        return

    if is_one_object(model) and may_name_objects(operations, verdict):
        advice = "No two kinds of operation share one. Give --partition key if it does, and otherwise rename the field"
        yield Reading(Keyed(model, "key"), operations, "'key' names an object", advice)

    base = built_in_base(model)
    if base is not None and verdict is Verdict.INVALID:
        yield from _by_positions_from_zero(model, base, operations)
    if base is None or base.name in KEYED_MODELS:
        return

    keys = standard_keys(operations)
    if keys is None and base.name in UPDATES:  # the argument of a log's read is a window
        keys = requested_keys(operations)
    if keys and (verdict is Verdict.INVALID or not isinstance(keys.place, Field) or keys.place.name in KEY_FIELDS):
        yield _by_keys(model, operations, keys)


def _by_clocks(model: Model[Any], operations: Sequence[Operation]) -> Iterator[Reading]:
    for clock in unread_clocks(operations, model.reads_fields):
        advice = (
            "If all clients share that clock, record it as 'time', in whole nanoseconds. If the lines are in the order "
            "of the events, remove it"
        )
        yield Reading(model, clock.operations, f"the times are those in {clock.fields}", advice)


def _by_other_fields(
    model: Model[Any], operations: Sequence[Operation], detailed: Sequence[Operation], verdict: Verdict
) -> Iterator[Reading]:
    if misplaced := next(filter(has_misplaced_value, detailed), None):
        condition = f"the 'value' of operation {misplaced.index} ({misplaced.input[0]}) belongs in its other record"
        advice = "Record an argument in the invoke record and a reply in the ok record, and null where there is none"
        yield Reading(model, [_with_value_moved(model, op) for op in operations], condition, advice)

    if verdict is not Verdict.INVALID or detailed[0].known_order is not Order.REAL_TIME:
        return
    causes = [name for name in CAUSES if name not in model.reads_fields]
    doubtful = {op.index for op in detailed if op.outcome is OK and op.details and any(map(op.details.get, causes))}
    if doubtful:
        condition = f"ok calls with an error, such as operation {min(doubtful)}, have an unknown outcome"
        advice = "Record such a call as fail or info. If it has succeeded, remove the error"
        uncertain = [without_reply(op) if op.index in doubtful else op for op in operations]
        yield Reading(model, uncertain, condition, advice)


def _with_value_moved(model: Model[Any], op: Operation) -> Operation:
    reader = model.model if isinstance(model, Keyed) else model
    if not has_misplaced_value(op) or (isinstance(reader, WithReplies) and reader.reads_reply(op)):
        return op
    f, argument = op.input
    if argument is not None:
        return replace(op, input=(f, None), output=argument if op.outcome is OK else UNKNOWN)
    return replace(op, input=(f, op.output if op.outcome is OK else (op.details or {})["value"]))


def _by_keys(model: Model[Any], operations: Sequence[Operation], keys: Keys) -> Reading:
    condition = "each request has a key that names an object"
    advice = f"{keys.advice}. If there is only one object, give all records the same 'key' and use --partition key"
    if keys.partition:
        return Reading(Keyed(model, keys.partition), operations, condition, advice)
    return Reading(Keyed(model, "key"), with_keys_moved(operations, keys.place), condition, advice)


def _by_positions_from_zero(model: Model[Any], base: Model[Any], operations: Sequence[Operation]) -> Iterator[Reading]:
    appends = [op for op in operations if op.input[0] in APPENDS] if base.name in LOGS else []
    first = next((op for op in appends if equal(op.output, 0)), None)
    if first is not None and any(equal(op.output, 1) for op in appends):  # a 0 alone is no way of counting
        later = {op.index: replace(op, output=op.output + 1) for op in appends if type(op.output) in (int, float)}
        condition = f"positions count from 0, as in operation {first.index}"
        advice = "This model counts positions from 1, so add 1 to each"
        yield Reading(model, [later.get(op.index, op) for op in operations], condition, advice)
