"""Following a history that is still being written, up to the first violation or to its end.

Theory of operation
-------------------
Linearizability is prefix-closed: a violation exists from some return on, and nothing that happens later removes it. So
following a history can stop at the first violation.

The history is read as it grows, and checked while it grows (``watch``). A half-written last line is left out.
When the file stops growing and something that was written has no verdict yet, the caller is told what it waits for.

Following ends at the first violation, at the end-of-run mark (``formats.reader``), or when the user interrupts it. Then
everything is checked once more, which gives the verdict. After a violation in a long history the part that shows it
suffices.
"""

from __future__ import annotations

import enum
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from linearizability import formats
from linearizability.checker import check
from linearizability.formats.tail import Tail
from linearizability.history import History, HistoryError
from linearizability.misread_warnings import reviewed
from linearizability.model import Model
from linearizability.online.watcher import Watch
from linearizability.values import equal
from linearizability.verdict import Result

POLL_S = 0.1
"""Seconds to wait if the file has not grown: too short for a person to notice, and cheap for the computer."""

IDLE_POLLS = 6
"""Polls without growth after which the recorder counts as idle: half a second, longer than ``watch.PAUSE_S``."""


class End(enum.StrEnum):
    """The reason why following ended."""

    VIOLATION = "violation"
    MARK = "end-of-run"
    INTERRUPT = "interrupt"


def follow(
    model: Model[Any],
    path: Path,
    format: str | None = None,
    *,
    deadline_s: float | None = None,
    began: Callable[[], None] = lambda: None,
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
    initial: Any = None,
    waiting: Callable[[str], None] = lambda reason: None,
) -> tuple[History, Result, End]:
    """The history up to its end, the verdict on it, and what ended it.

    ``deadline_s`` bounds each check, not the time for which the file is followed; ``initial`` is as for ``check``.
    ``began`` is called when the following begins: from then on ``KeyboardInterrupt`` ends it instead of being raised; a
    second one, during the last check, is raised. ``waiting`` gets a line of text whenever a verdict has to wait for
    more records. Raises also what ``formats.read`` and ``check`` raise.
    """
    with Tail(path, format) as tail:
        watch = Watch(model, deadline_s, clock, initial)
        try:
            began()
            end = _until_the_end(tail, watch, sleep, waiting)
        except KeyboardInterrupt:
            end = End.INTERRUPT
        recorded = tail.history() if end is not End.INTERRUPT else _read_again(path, format, tail.taken)
        if recorded is None:  # no format was recognised so far: read the whole file, or raise its error
            recorded = formats.read(path, format)
        if end is not End.VIOLATION:
            operations = recorded.operations or recorded.failed
            return recorded, check(model, operations, deadline_s=deadline_s, initial=initial), end
    # How the history writes an initial key or value shows only as it grows: the violation may be due to that alone.
    matched = None if initial is None else model.match_initial(initial, recorded.operations)
    if not equal(matched, initial):
        return follow(
            model, path, format, deadline_s=deadline_s, clock=clock, sleep=sleep, initial=matched, waiting=waiting
        )
    return recorded, reviewed(model, recorded.operations, watch.verdict(recorded)), end


class _Ended(BaseException):
    """Ends a search, through all that catches the errors of a model. Its cause is an error of the reading, if any."""

    def __init__(self, end: End | None) -> None:
        self.end = end


def _until_the_end(tail: Tail, watch: Watch, sleep: Callable[[float], None], waiting: Callable[[str], None]) -> End:
    def read_on() -> None:
        try:
            tail.grow()
            end = _read(tail, watch, waiting)
        except Exception as error:
            raise _Ended(None) from error
        if end is not None:
            raise _Ended(end)

    watch.read_on = read_on
    idle_polls = 0
    while True:
        idle_polls = 0 if tail.grow() else idle_polls + 1
        if (end := _read(tail, watch, waiting)) is not None:
            return end
        try:
            if watch.is_due() and watch.is_violated(tail.history):
                return End.VIOLATION
        except _Ended as ended:
            if ended.end is None:
                raise ended.__cause__ or ended from None
            return ended.end
        if idle_polls == IDLE_POLLS:
            for reason in filter(None, (watch.check_while_idle(tail.history), tail.awaited())):
                waiting(reason)
        elif idle_polls:
            sleep(POLL_S)


def _read(tail: Tail, watch: Watch, waiting: Callable[[str], None]) -> End | None:
    """Tell the new lines. Returns what ends the following, if anything does."""
    was_ordered = not watch.unordered_line
    try:
        for line, operations in tail.lines():  # also those after a contradiction: they may be out of order
            watch.tell(tail.source, line, operations)
            watch.advance(tail.next_instant)
    except HistoryError:
        if watch.contradiction is None:
            raise
    if watch.contradiction is not None:
        return End.VIOLATION
    if tail.is_over:
        return End.MARK
    if was_ordered and watch.unordered_line:
        waiting(
            f"time goes backwards in line {watch.unordered_line}, so a later line could explain any reply: "
            "the verdict waits for the end-of-run mark or Ctrl-C"
        )
    return End.VIOLATION if watch.is_refuted() else None


def _read_again(path: Path, format: str | None, size_bytes: int) -> History | None:
    """The history in the first ``size_bytes`` bytes of the file. The interrupt may have come within a line."""
    with Tail(path, format) as tail:
        while tail.taken < size_bytes and tail.grow():
            for _ in tail.lines():
                pass
        return tail.history()
