"""Shrinks an invalid history to a small one that reproduces the same violation.

The operations that the verdict names as contradicting each other (the *core*) are a violation by themselves, but
possibly a different one: without the first nineteen of twenty appends, a read that missed the last one is primarily a
read of values that nobody wrote. A violation is the same if it has the same class. If it has no class, its core must
contain two operations that are each possible alone, and that belong to the original core or are updates that mention
that core's values. The writes that its replies saw (``Result.sources``) stay with the core.

The candidates are the core alone, as ``Model.excerpt`` cuts it loose from the rest, and the core plus: the updates that
mention its values, the last few updates, or all. The first that shows the same violation is minimized and
returned. If none does within ``MAX_WORK``, the result is the entire prefix if that is short, and
otherwise the core alone. That is no option after a refutation by versions: without the updates that lead to its
version, even a correct call is impossible.

Every result has been written as JSON Lines, parsed again and found invalid, because that format cannot express
everything (such as ok without a recorded response). Limits count work, not time, so the result is deterministic.
"""

import json
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import count, pairwise
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from linearizability.checker import check
from linearizability.explanation.explanation import MAX_CORE_SIZE
from linearizability.formats import jsonl
from linearizability.history import UNKNOWN, History, Operation, Order, Outcome, Process, by_call
from linearizability.limits import Exhausted
from linearizability.model import INITIAL, Model
from linearizability.report.history_view import name_of
from linearizability.root_causes.failing_part import failing_part
from linearizability.root_causes.trials import STEPS_PER_CONFIGURATION
from linearizability.shrinking import shrink
from linearizability.subclass_overrides import version_hooks
from linearizability.values import scalars
from linearizability.values.maps import MAP_TYPES
from linearizability.values.named_tuples import SCALARS
from linearizability.verdict import Basis, Result, Verdict

MAX_CONFIGURATIONS = 20_000
"""The search limit for each candidate: enough for any history that is small enough to show."""

MAX_STEPS = 20_000
"""The same in steps of a model with versions."""

MAX_WORK = 20_000
"""The total budget of checked operations and visited configurations: about a second."""

EXPLANATION_COST = 3
"""Explaining a violation without a class costs about this many times the check."""

MAX_OPERATIONS = 200
"""The maximum length of a reproduction."""

SOURCES_TRIED = 8
"""Updates that mention a value of the core are tried singly, because the last may be for another key."""

LAST_TRIED = (*range(1, 13), 25, 50, 100)
"""Numbers of trailing updates to try. The first one must be valid in the initial state: an acquire, not a release."""

RECORD_TYPES = {Outcome.OK: "ok", Outcome.FAIL: "fail", Outcome.UNKNOWN: "info"}


@dataclass(frozen=True, slots=True)
class Reproduction:
    """A small invalid history as JSON ``lines``, with the class (``anomaly``) and ``reason`` of its violation.

    ``is_same`` is whether that is the original violation. If ``is_renumbered``, records have their old index in
    ``was``.
    """

    lines: str
    operations: int
    anomaly: str | None
    is_renumbered: bool
    reason: str = ""
    is_same: bool = True


class _NotJson(Exception):
    """A history cannot be written as JSON Lines, because a value is not JSON."""


def reproduction(model: Model[Any], history: History, result: Result) -> Reproduction | None:
    """Return a small history with the violation of ``result``; None if none is found or can be written."""
    core = {op.index for op in result.core}
    pictured = core | {op.index for op in result.sources}
    operations = list(failing_part(model, _relevant(model, history), result))
    recorded = [op for op in operations if op.index in pictured]
    if not recorded or len(recorded) > MAX_OPERATIONS:
        return None

    trials = _Trials(model, core, pictured, result.anomaly, is_by_versions=result.basis is Basis.VERSIONS)
    alone: Reproduction | None = None
    with suppress(_NotJson):
        excerpt = model.excerpt(recorded, operations)
        if excerpt is not recorded and (candidate := _minimize(trials, excerpt)) is not None:
            return candidate
        alone = trials.check(recorded)
        if alone is not None and alone.is_same:
            return alone

        # The contradiction depends on other operations, such as the writes of the values that it reads.
        end = max(max(op.call, op.ret or 0) for op in recorded)
        past = [op for op in operations if op.call <= end]
        prefix = trials.check(past) if len(past) <= MAX_OPERATIONS else None
        candidate = _with_updates(trials, recorded, past)
        if candidate is not None:
            return candidate
        if prefix is not None and prefix.anomaly == result.anomaly:
            return replace(prefix, is_same=True)
    return None if trials.is_by_versions else alone


def _with_updates(trials: _Trials, recorded: list[Operation], past: list[Operation]) -> Reproduction | None:
    """Add ever larger sets of the updates in ``past`` to the contradicting operations, until the violation recurs."""
    updates = [op for op in past if op.index not in trials.pictured and not trials.only_reads(op)]
    recent = (updates[-size:] for size in LAST_TRIED if size < len(updates))
    last, earlier = _sources(recorded, updates)
    trials.sources = {op.index for op in last}

    singly = ([op] for op in (*last[:SOURCES_TRIED], *earlier))
    for others in (*singly, last, *recent, updates):
        if (candidate := _minimize(trials, sorted([*recorded, *others], key=by_call))) is not None:
            return candidate
    return None


def _relevant(model: Model[Any], history: History) -> Sequence[Operation]:
    """Return the operations that the model checks. Failed ones matter only to a ``guarantee``."""
    return sorted(history.operations + history.failed, key=by_call) if model.guarantee else history.operations


def _sources(core: Sequence[Operation], updates: Sequence[Operation]) -> tuple[list[Operation], list[Operation]]:
    """Return the last update that mentions each value of the operations ``core``, and a few earlier such updates."""
    values = {value for op in core for value in scalars((_value(op), op.output))}
    earlier: list[Operation] = []
    last: list[Operation] = []
    missing = set(values)
    for op in reversed(updates):
        if not missing and (len(earlier) == SOURCES_TRIED or not values):
            break
        named = values.intersection(scalars((op.input, op.output)))
        if named & missing:
            missing -= named
            last.append(op)
        elif named and len(earlier) < SOURCES_TRIED:
            earlier.append(op)
    return last, earlier


def _minimize(trials: _Trials, operations: Sequence[Operation]) -> Reproduction | None:
    """Return the part of a history that its violation needs; None if that is not the original one, or stays long."""
    # Each trial keeps at least half of the operations, so reaching the limit costs twice the excess, or more.
    if 2 * (len(operations) - MAX_OPERATIONS) > trials.left:
        return None
    whole = trials.check(operations)
    if whole is None or not whole.is_same:
        return None
    best = whole

    def reproduces(others: list[int]) -> bool:
        nonlocal best
        kept = trials.pictured.union(others)
        if len(kept) > trials.left:
            raise Exhausted("the budget of the reproduction was spent")
        candidate = trials.check([op for op in operations if op.index in kept])
        if candidate is None or not candidate.is_same:
            return False
        best = candidate
        return True

    shrink((op.index for op in operations if op.index not in trials.pictured), reproduces)
    return best if best.operations <= MAX_OPERATIONS else None


LONE_SURROGATE = re.compile("[\ud800-\udfff]")
"""Lone surrogates, which truncated text may contain but a UTF-8 file cannot."""

_ENCODER = json.JSONEncoder(ensure_ascii=False, allow_nan=False)


class _Trials:
    """Writes, parses and checks candidate histories, within ``MAX_WORK``."""

    def __init__(
        self, model: Model[Any], core: set[int], pictured: set[int], anomaly: str | None, *, is_by_versions: bool
    ) -> None:
        self.model = model
        self.core = core
        self.pictured = pictured  # the core and its ``Result.sources``, which every candidate keeps
        self.anomaly = anomaly
        self.is_by_versions = is_by_versions
        self.sources: set[int] = set()  # indices of the updates that supply the core's values
        self.left = MAX_WORK

    def only_reads(self, op: Operation) -> bool:
        """Return whether the model considers the operation read-only."""
        try:
            return self.model.only_reads(op.input, op.output)
        except Exception:  # the model may understand only the inputs that its partition makes
            return False

    def check(self, operations: Sequence[Operation]) -> Reproduction | None:
        """Return the operations as a reproduction if they are invalid, otherwise None. Raises ``_NotJson``."""
        if self.left < len(operations):
            return None
        lines, is_renumbered = to_json_lines(operations)
        with TemporaryDirectory() as folder:
            path = Path(folder) / "history.jsonl"
            path.write_text(lines, encoding="utf-8")
            try:
                parsed = _relevant(self.model, jsonl.read(path))
                result = self._run(parsed, explain=True)
            except Exception:  # also if the model takes objects that a file cannot hold
                self.left -= len(operations)
                return None
        if result.verdict is not Verdict.INVALID:
            return None
        given = sorted((op for op in operations if self.model.guarantee or op.outcome is not Outcome.FAIL), key=by_call)
        blamed = {op.index for op in result.core}
        named = {old.index: new for new, old in zip(parsed, given, strict=True) if new.index in blamed}
        # Transactions with repeated values have no class, but a few of them may have unique values, and so get one.
        anomaly = None if self.anomaly is None and result.labels else result.anomaly
        is_same = anomaly == self.anomaly and (anomaly is not None or self._is_conflict_in_core(named, parsed))
        if self.is_by_versions and self.left <= 0:  # a check that was cut short may have missed an impossible call
            return None
        return Reproduction(lines, len(operations), anomaly, is_renumbered, result.reason, is_same)

    def _is_conflict_in_core(self, named: dict[int, Operation], operations: Sequence[Operation]) -> bool:
        """Return whether the originally blamed operations still conflict, rather than one being impossible alone.

        ``named`` holds the violation's operations by their original index.
        """
        self.left -= EXPLANATION_COST * len(operations)
        if self.core.isdisjoint(named):
            return False
        known = [op for index, op in named.items() if index in self.pictured or index in self.sources]
        return len(self.core) == 1 or (
            len(known) > 1 and all(self._is_possible(op, operations) for op in known[-MAX_CORE_SIZE:])
        )

    def _is_possible(self, held: Operation, operations: Sequence[Operation]) -> bool:
        """Return whether the reply of operation ``held`` is legal if every other operation's outcome is unknown."""
        relaxed = [op if op is held else replace(op, outcome=Outcome.UNKNOWN) for op in operations]
        try:
            return self._run(relaxed, explain=False).verdict is not Verdict.INVALID
        except Exception:  # the model does not support unknown outcomes
            return True

    def _run(self, operations: Sequence[Operation], *, explain: bool) -> Result:
        # A check with versions takes many steps but stores few configurations. So count its readings of the clock.
        steps = count()
        max_steps = MAX_STEPS if version_hooks(self.model) else None
        if self.is_by_versions:
            max_steps = max(self.left, 1)
        result = check(
            self.model,
            operations,
            deadline_s=max_steps,
            clock=steps.__next__,
            max_configurations=MAX_CONFIGURATIONS,
            max_bytes=None,
            explain=explain,
        )
        self.left -= len(operations) + sum(part.configurations for part in result.partitions)
        if max_steps is not None:
            self.left -= next(steps) // (1 if self.is_by_versions else STEPS_PER_CONFIGURATION)
        return result


def to_json_lines(operations: Sequence[Operation]) -> tuple[str, bool]:
    """Return the operations as JSON Lines, and whether they were renumbered. Raises ``_NotJson``.

    Indices are kept unless they leave no room for the completion records, or are negative, as for initial values.
    """
    if any(op.known_order < Order.REAL_TIME for op in operations):
        return "".join(_json_line(_completion(op)) for op in operations), False

    start = min(0, *(op.call for op in operations))
    numbers = _process_numbers(operations)
    events: list[tuple[tuple[int, int, int, int], Operation, str]] = []
    for op in operations:
        # At the same instant ends come before calls; but an operation that took no time ends after its own call.
        events.append(((op.call, 1, op.index, 0), op, "invoke"))
        if op.ret is not None and op.outcome in RECORD_TYPES:
            is_instant = op.ret == op.call
            key = (op.ret, 1, op.index, 1) if is_instant else (op.ret, 0, op.index, 1)
            events.append((key, op, RECORD_TYPES[op.outcome]))
    events.sort(key=lambda event: event[0])

    indices: list[int] = []
    for _, op, kind in events:
        indices.append(op.index if kind == "invoke" else (indices[-1] + 1))
    keeps_indices = indices[0] >= 0 and all(a < b for a, b in pairwise(indices))

    lines = []
    for position, ((at, *_), op, kind) in enumerate(events):
        record = {
            "index": indices[position] if keeps_indices else position,
            "time": at - start,
            "process": numbers[op.process],
            "type": kind,
            "f": name_of(op),
            "value": _value(op) if kind == "invoke" else _reply(op, kind),
        }
        record |= _other_fields(op)
        if op.is_final:
            record["final?"] = True
        if not keeps_indices and kind == "invoke" and op.process is not INITIAL:
            record["was"] = op.index
        lines.append(_json_line(record))
    return "".join(lines), not keeps_indices


def _completion(op: Operation) -> dict[str, Any]:
    """Return the only record of an operation that had no invocation. An invocation would invent real time."""
    value = op.output if op.outcome is Outcome.OK else _value(op)
    record = {
        "index": op.index,
        "process": op.process,
        "type": RECORD_TYPES[op.outcome],
        "f": name_of(op),
        "value": value,
    }
    if op.known_order is Order.NONE:
        del record["process"]
    return record | _other_fields(op)


def _other_fields(op: Operation) -> dict[Any, Any]:
    """Return the key of an operation, and those of its details that could be one."""
    details = (op.details or {}).items()
    fields = {name: detail for name, detail in details if name != "value" and isinstance(detail, str | int)}
    return fields if op.key is None else fields | {"key": op.key}


def _json_line(record: dict[str, Any]) -> str:
    """Encode a record. Raise ``_NotJson`` if its value would not be read back unchanged."""
    try:
        line = _ENCODER.encode(record)
        if not line.isascii() and LONE_SURROGATE.search(line):
            line = json.dumps(record, allow_nan=False)
        value = record["value"]
        is_kept = type(value) in SCALARS or isinstance(value, (tuple, list)) or json.loads(line)["value"] == value
    except (TypeError, ValueError) as error:
        raise _NotJson(str(error)) from error
    if not is_kept:
        raise _NotJson("a value changes when it is written as JSON")
    return line + "\n"


def _process_numbers(operations: Sequence[Operation]) -> dict[Process, int]:
    """Map each process to a number: integers keep their value, and named processes get the following numbers."""
    processes = dict.fromkeys(op.process for op in operations)
    numbers: dict[Process, int] = {process: process for process in processes if isinstance(process, int)}
    first = max(numbers.values(), default=-1) + 1
    return numbers | {name: number for number, name in enumerate((p for p in processes if p not in numbers), first)}


def _value(op: Operation) -> Any:
    given = op.input
    if not (isinstance(given, tuple) and len(given) == 2 and isinstance(given[0], str)):
        raise _NotJson(f"the request {given!r} is not a pair of a name and a value")
    return given[1]


def _reply(op: Operation, kind: str) -> Any:
    """Return the value of a completion record, wrapping a response that itself looks like a request-reply pair."""
    if kind != "ok" or (op.process == INITIAL and op.output is UNKNOWN):  # for an update, null means success
        return None
    if isinstance(op.output, MAP_TYPES) and "request" in op.output and "reply" in op.output:
        return {"request": op.input[1], "reply": op.output}
    return op.output
