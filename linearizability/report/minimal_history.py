"""The contradiction as a history of its own: small enough for an issue, and the check can be run on it.

Theory of operation
-------------------
The operations of a core cannot all be true, so a history of only these is a violation too: without the others there are
only fewer ways to explain them. But it may be a different violation: if nobody sent the first nineteen of twenty
messages, a read that missed the last one is first of all a read of messages that nobody wrote.

A violation is the same if it has the same class. Without a class, its reason has to name an operation of the core
together with another one, or with the source of one of its values; and each of their replies has to be possible by
itself, after some of the other calls.

These histories are tried: the core alone; the core with updates that name its values, such as the write of a value that
was read too late; with the last few updates; with all. As many others as possible are removed: a half, a quarter, an
eighth ... at a time. The result is the first history that shows the same violation. If none does within ``WORK_MAX``,
it is the whole past if that is short, and else the core alone.

Every result has been written as JSON lines, read again, checked, and found to be invalid. (The lines cannot express
everything: neither that an operation is ok without a recorded reply, nor the reply that one of unknown outcome would
have had.) The bounds are counted in operations and configurations, never in seconds, so that the same history always
gives the same reproduction.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import pairwise
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from linearizability.checker import check
from linearizability.explanation import DRAWN_MOST
from linearizability.formats import jsonl
from linearizability.history import UNKNOWN, CheckError, History, Operation, Outcome, Process, by_call
from linearizability.model import INITIAL, Model
from linearizability.report.history_view import name_of
from linearizability.verdict import Result, Verdict

CONFIGURATIONS = 20_000
"""The most configurations for each check of a candidate: enough for any history that is small enough to be shown."""

WORK_MAX = 20_000
"""Operations that may be checked and configurations that may be visited, in all, while looking for a small history:
about a second."""

EXPLAINING = 3
"""A reason without a class takes about this many times as long as the verdict."""

OPERATIONS_MAX = 200
"""The most operations of a reproduction: nobody copies a longer one."""

SOURCES_TRIED = 8
"""Updates that name a value of the core and are tried one by one: the last may be about another key."""

LAST_TRIED = (*range(1, 13), 25, 50, 100)
"""Numbers of the last updates that are tried. The first of them has to be possible from the start: an acquire, not a
release."""

ENDINGS = {Outcome.OK: "ok", Outcome.FAIL: "fail", Outcome.UNKNOWN: "info"}


@dataclass(frozen=True, slots=True)
class Reproduction:
    """``lines``: a history as JSON lines; ``operations`` how many it has. ``shows``: the class of its violation.

    ``is_renumbered``: its indices are not those of the history, which then are in its records as ``was``.
    ``reason``: what a check of it says. ``is_same``: whether that is the violation of the history."""

    lines: str
    operations: int
    shows: str | None
    is_renumbered: bool
    reason: str = ""
    is_same: bool = True


class _Unwritable(Exception):
    """A history that JSON lines cannot hold, because some of its values are not JSON."""


def reproduction(model: Model[Any], history: History, result: Result) -> Reproduction | None:
    """A small history with the contradiction of ``result``; None if there is none, or none that can be written."""
    core = {op.index for op in result.core}
    recorded = [op for op in history.operations if op.index in core]
    if not recorded or len(recorded) > OPERATIONS_MAX:
        return None
    trials = _Trials(model, core, result.anomaly)
    alone: Reproduction | None = None
    with suppress(_Unwritable):
        alone = trials.of(recorded)
        if alone is not None and alone.is_same:
            return alone
        end = max(max(op.call, op.ret or 0) for op in recorded)
        past = [op for op in history.operations if op.call <= end]
        whole = trials.of(past) if len(past) <= OPERATIONS_MAX else None
        updates = [op for op in past if op.index not in core and not trials.only_reads(op)]
        lately = (updates[-count:] for count in LAST_TRIED if count < len(updates))
        last, earlier = _sources(recorded, updates)
        trials.sources = {op.index for op in last}
        singly = ([op] for op in (*last[:SOURCES_TRIED], *earlier))
        for others in (*singly, last, *lately, updates):
            if (made := _without_the_rest(trials, sorted([*recorded, *others], key=by_call))) is not None:
                return made
        if whole is not None and whole.shows == result.anomaly:
            return replace(whole, is_same=True)
    return alone


def _sources(core: Sequence[Operation], updates: Sequence[Operation]) -> tuple[list[Operation], list[Operation]]:
    """Where the values of the core may come from: the last update that names each of them, and some earlier ones."""
    values = {value for op in core for value in _scalars((_value(op), op.output))}
    earlier: list[Operation] = []
    last: list[Operation] = []
    missing = set(values)
    for op in reversed(updates):
        if not missing and (len(earlier) == SOURCES_TRIED or not values):
            break
        named = values.intersection(_scalars((op.input, op.output)))
        if named & missing:
            missing -= named
            last.append(op)
        elif named and len(earlier) < SOURCES_TRIED:
            earlier.append(op)
    return last, earlier


def _scalars(value: Any) -> Iterator[str | int | float]:
    """The texts and numbers in a value."""
    todo = [value]
    while todo:
        value = todo.pop()
        if type(value) in (str, int, float):
            yield value
        elif isinstance(value, dict):
            todo.extend(value.values())
        elif isinstance(value, list | tuple | set | frozenset):
            todo.extend(value)


def _without_the_rest(trials: _Trials, kept: Sequence[Operation]) -> Reproduction | None:
    """The core with as few of the others as possible that show the same violation; None if all of them do not, or if
    it takes too many."""

    def shown(operations: Sequence[Operation]) -> Reproduction | None:
        made = trials.of(operations)
        return made if made is not None and made.is_same else None

    best = shown(kept)
    size = (len(kept) + 1) // 2 if best is not None else 0
    while size:
        at = 0
        while at < len(kept) and len(kept) - size <= trials.left:  # such a trial is still within the work allowed
            rest = [op for n, op in enumerate(kept) if not at <= n < at + size or op.index in trials.core]
            made = shown(rest) if len(rest) < len(kept) else None
            if made is not None:
                kept, best = rest, made
            else:
                at += size
        size = size // 2
    return best if len(kept) <= OPERATIONS_MAX else None


HALF_A_CHARACTER = re.compile("[\ud800-\udfff]")
"""Lone surrogates: text that was cut in the middle of a character may hold them, a file cannot."""


class _Trials:
    """Writes histories, reads them again and checks them, within ``WORK_MAX``."""

    def __init__(self, model: Model[Any], core: set[int], anomaly: str | None) -> None:
        """``core`` and ``anomaly`` are the indices and the class of the violation that is to be shown."""
        self.model = model
        self.core = core
        self.anomaly = anomaly
        self.sources: set[int] = set()  # where its values come from
        self.left = WORK_MAX

    def only_reads(self, op: Operation) -> bool:
        """Whether the operation changes nothing, according to the model and the recorded request."""
        try:
            return self.model.only_reads(op.input, op.output)
        except Exception:  # the model may understand only the inputs that its partition makes
            return False

    def of(self, operations: Sequence[Operation]) -> Reproduction | None:
        """These operations as a history, if it is invalid. Raises ``_Unwritable``."""
        if self.left < len(operations):
            return None
        lines, is_renumbered = written(operations)
        with TemporaryDirectory() as folder:
            path = Path(folder) / "history.jsonl"
            path.write_text(lines, encoding="utf-8")
            try:
                again = jsonl.read(path).operations
                result = self._checked(again, explain=True)
            except CheckError:
                self.left -= len(operations)
                return None
        if result.verdict is not Verdict.INVALID:
            return None
        given = sorted((op for op in operations if op.outcome is not Outcome.FAIL), key=by_call)
        blamed = {op.index for op in result.core}
        named = {old.index: new for new, old in zip(again, given, strict=True) if new.index in blamed}
        is_same = result.anomaly == self.anomaly and (self.anomaly is not None or self._is_between(named, again))
        return Reproduction(lines, len(operations), result.anomaly, is_renumbered, result.reason, is_same)

    def _is_between(self, named: dict[int, Operation], operations: Sequence[Operation]) -> bool:
        """Whether a violation is one between operations of the core, and not that one of them is impossible. ``named``:
        its operations, by their indices in the whole history."""
        self.left -= EXPLAINING * len(operations)
        if self.core.isdisjoint(named):
            return False
        known = [op for index, op in named.items() if index in self.core or index in self.sources]
        return len(self.core) == 1 or (
            len(known) > 1 and all(self._is_possible(op, operations) for op in known[-DRAWN_MOST:])
        )

    def _is_possible(self, held: Operation, operations: Sequence[Operation]) -> bool:
        """Whether this reply can be true if each of the other operations happened as recorded, or not at all."""
        relaxed = [op if op is held else replace(op, outcome=Outcome.UNKNOWN) for op in operations]
        try:
            return self._checked(relaxed, explain=False).verdict is not Verdict.INVALID
        except Exception:  # a model that was written for histories in which every call has its reply
            return True

    def _checked(self, operations: Sequence[Operation], *, explain: bool) -> Result:
        result = check(self.model, operations, max_configurations=CONFIGURATIONS, max_bytes=None, explain=explain)
        self.left -= len(operations) + sum(part.configurations for part in result.partitions)
        return result


def written(operations: Sequence[Operation]) -> tuple[str, bool]:
    """The operations as JSON lines, and whether their indices had to change. Raises ``_Unwritable``.

    The indices stay if those of the calls leave room for those of the ends; otherwise all records are numbered anew.
    This is also done if operations stand for an initial value, whose indices and times are below 0.
    """
    start = min(0, *(op.call for op in operations))
    numbers = _numbers(operations)
    events: list[tuple[tuple[int, int, int, int], Operation, str]] = []
    for op in operations:
        # At the same instant ends come before calls; but an operation that took no time ends after its own call.
        events.append(((op.call, 1, op.index, 0), op, "invoke"))
        if op.ret is not None and op.outcome in ENDINGS:
            is_instant = op.ret == op.call
            key = (op.ret, 1, op.index, 1) if is_instant else (op.ret, 0, op.index, 1)
            events.append((key, op, ENDINGS[op.outcome]))
    events.sort(key=lambda event: event[0])

    indices: list[int] = []
    for _, op, kind in events:
        indices.append(op.index if kind == "invoke" else (indices[-1] + 1))
    keeps = indices[0] >= 0 and all(a < b for a, b in pairwise(indices))
    lines = []
    for position, ((at, *_), op, kind) in enumerate(events):
        record = {
            "index": indices[position] if keeps else position,
            "time": at - start,
            "process": numbers[op.process],
            "type": kind,
            "f": name_of(op),
            "value": _value(op) if kind == "invoke" else _reply(op, kind),
        }
        if not keeps and kind == "invoke":
            record["was"] = op.index
        try:
            line = json.dumps(record, ensure_ascii=False, allow_nan=False)
            if HALF_A_CHARACTER.search(line):
                line = json.dumps(record, allow_nan=False)
            same = json.loads(line)["value"] == record["value"]
        except (TypeError, ValueError) as error:
            raise _Unwritable(str(error)) from error
        if not same and not isinstance(record["value"], tuple | list):
            raise _Unwritable("a value changes when it is written down")
        lines.append(line + "\n")
    return "".join(lines), not keeps


def _numbers(operations: Sequence[Operation]) -> dict[Process, int]:
    """Numbers for processes: their own, and the next ones for those that have names."""
    processes = dict.fromkeys(op.process for op in operations)
    numbers: dict[Process, int] = {process: process for process in processes if isinstance(process, int)}
    first = max(numbers.values(), default=-1) + 1
    return numbers | {name: number for number, name in enumerate((p for p in processes if p not in numbers), first)}


def _value(op: Operation) -> Any:
    given = op.input
    if not (isinstance(given, tuple) and len(given) == 2 and isinstance(given[0], str)):
        raise _Unwritable(f"the request {given!r} is no pair of a name and a value")
    return given[1]


def _reply(op: Operation, kind: str) -> Any:
    """The value of the record that ends an operation. The request is added if the reply itself looks like a request
    with its reply."""
    if kind != "ok" or (op.process == INITIAL and op.output is UNKNOWN):  # an update, and null says that it was done
        return None
    if isinstance(op.output, dict) and "request" in op.output and "reply" in op.output:
        return {"request": op.input[1], "reply": op.output}
    return op.output
