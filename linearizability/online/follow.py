"""Follows a history file that is still being written, up to the first violation or its end.

Linearizability is prefix-closed: nothing that happens after a violation can remove it. The file is read as it grows
(``Tail``) and checked by a ``Watcher``. Following also ends at the end-of-run mark (``formats.reader``) or on an
interrupt; then a check of the complete history gives the verdict.
"""

import codecs
import enum
import json
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any, TypeAlias

from linearizability import formats
from linearizability.checker import DECIDING_METHODS, check, check_part, confirm_verdict, run_trial
from linearizability.formats import FORMATS, FormatName, recognised, unknown_format
from linearizability.formats.fields import key_as_detail
from linearizability.formats.files import GZIP_MAGIC, HEAD_BYTES, MARK_BYTES, MAX_LINE_BYTES, long_line_error
from linearizability.formats.reader import RecordReader
from linearizability.history import CheckError, History, HistoryError, Operation
from linearizability.limits import MAX_CONFIGURATIONS, Limits
from linearizability.model import Model, ModelError, initial_operations, name_of
from linearizability.models.keyed import Keyed
from linearizability.online.check_scheduler import Watcher
from linearizability.recording_mistakes.misread_warnings import add_warnings
from linearizability.recording_mistakes.recorded_keys import is_one_object
from linearizability.recording_mistakes.repeated_keys import repeats_keys, without_key
from linearizability.root_causes.failed_writes import name_failed_writes
from linearizability.root_causes.other_types import name_other_type
from linearizability.root_causes.value_sources import name_sources
from linearizability.subclass_overrides import online_of, own_methods
from linearizability.values import equal
from linearizability.verdict import Cause, Result, Verdict

POLL_S = 0.1
"""The polling interval while the file does not grow."""

IDLE_POLLS = 6
"""Polls without growth until the recorder counts as idle: half a second, longer than ``watcher.PAUSE_S``."""

FOLLOWING_METHODS = ("projections", "about", "online", "new_monitor")
"""The methods of a model on which following relies more than a check does."""

AUDIT_DEADLINE_S = 0.5
"""The time for confirming a violation with a model of one's own."""

_Prepare: TypeAlias = Callable[[Operation], Operation]


class StopReason(enum.StrEnum):
    """The reason why ``--follow`` stopped reading a growing history file."""

    VIOLATION = "violation"
    MARK = "end-of-run"
    INTERRUPT = "interrupt"


def can_follow(model: Model[Any], initial: Any = None) -> bool:
    """Return whether a violation in a prefix of a history is final.

    That need not hold for another ``guarantee``: an eventual model takes the last read of a prefix for the final one.
    Such a model must find its final violations in a monitor, which always starts without an initial value.
    """
    return not model.guarantee or (initial is None and online_of(model) is not None)


def follow(
    model: Model[Any],
    path: Path,
    format: FormatName | None = None,
    *,
    deadline_s: float | None = None,
    on_start: Callable[[], None] = lambda: None,
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
    initial: Any = None,
    on_wait: Callable[[str], None] = lambda reason: None,
) -> tuple[History, Result, StopReason]:
    """Follow the file, and return the history read, its result, and why following ended.

    ``deadline_s`` limits each check, not the total time; ``initial`` is as for ``check``. After the callback
    ``on_start``, ``KeyboardInterrupt`` ends following instead of propagating; a second one, during the final check,
    propagates. ``on_wait`` gets a message whenever a verdict must wait for more records. Errors are those of
    ``formats.read`` and ``check``, and ``CheckError`` unless ``can_follow`` the model.
    """
    if not can_follow(model, initial):
        advice = "Omit the initial value, or check" if can_follow(model) else "Check"
        raise CheckError(
            f"the model {name_of(model)!r} checks {model.guarantee}, which needs a whole history. "
            f"{advice} the file once it is complete"
        )

    def watch(
        model: Model[Any], prepare: _Prepare, initial: Any = initial, *, strips_keys: bool = False
    ) -> tuple[History, Result | None, StopReason]:
        with closing(Tail(path, format, (lambda op: without_key(prepare(op))) if strips_keys else prepare)) as tail:
            watcher = Watcher(model, deadline_s, clock, initial)
            try:
                start_once()
                end = _poll(tail, watcher, sleep, on_wait)
            except KeyboardInterrupt:
                end = StopReason.INTERRUPT
            except HistoryError:  # a store of strings refuses an entry
                partial = tail.history()
                if strips_keys or partial is None or not repeats_keys(model, partial.operations, initial):
                    raise
                return watch(model, prepare, initial, strips_keys=True)

        recorded = tail.final_history() if end is not StopReason.INTERRUPT else _reread(path, format, tail.offset)
        if recorded is None:  # no format was recognized so far: read the whole file, or raise its error
            recorded = formats.read(path, format)
        if end is not StopReason.VIOLATION:
            return recorded, None, end

        if repeats_keys(model, recorded.operations, initial) and not strips_keys:
            return watch(model, prepare, initial, strips_keys=True)

        # The recorded form of an initial key or value may appear late, and the violation may be due to that alone.
        matched = None if initial is None else model.match_initial(initial, recorded.operations)
        if not equal(matched, initial):
            return watch(model, prepare, matched, strips_keys=strips_keys)
        if prepare is not _stop_at_key or strips_keys:
            return recorded, None, end
        return recorded, _explained(model, recorded, watcher, initial, Limits(clock, deadline_s)), end

    def check_all(recorded: History) -> Result:
        return check(model, [*recorded.operations, *recorded.failed], deadline_s=deadline_s, initial=initial)

    start_once = cache(on_start)
    with suppress(_KeyFound):
        recorded, result, end = watch(model, _stop_at_key)
        return recorded, result or check_all(recorded), end

    # Only the whole history shows what its keys mean, so a check of it must confirm a violation. If it does not,
    # following starts again without the keys.
    errors = []
    by_key = Keyed(model, "key") if is_one_object(model) else model
    for watched, prepare in ((by_key, _with_key), (model, key_as_detail)):
        try:
            recorded, _, end = watch(watched, prepare)
        except HistoryError as error:
            errors.append(error)
            continue
        result = check_all(recorded)
        if end is not StopReason.VIOLATION or result.verdict is not Verdict.VALID:
            return recorded, result, end
    raise errors[0] if errors else HistoryError("it is unclear what 'key' means", advice="Omit --follow")


class _KeyFound(Exception):
    """A record has a key beside its value."""


def _stop_at_key(op: Operation) -> Operation:
    if op.key is not None:
        raise _KeyFound
    return op


def _with_key(op: Operation) -> Operation:
    return op


def _explained(model: Model[Any], recorded: History, watcher: Watcher, initial: Any, limits: Limits) -> Result:
    """Return the result for the violation that ``watcher`` has found."""
    result = add_warnings(model, recorded.operations, watcher.verdict(recorded))
    operations = [*initial_operations(model, initial, recorded.operations), *recorded.operations, *recorded.failed]
    if own_methods(model, (*DECIDING_METHODS, *FOLLOWING_METHODS)):
        result = _audited(model, operations, result)
    if result.verdict is not Verdict.INVALID:
        return result

    result = confirm_verdict(model, [*recorded.operations, *recorded.failed], initial, limits, result)
    if not result.invalid_partition:  # otherwise it comes from ``check``, which has named the sources
        result = name_other_type(model, operations, name_sources(model, operations, result))
    result = replace(result, invalid_partition=())  # that check may have seen only a window of the history
    return name_failed_writes(model, operations, result, limits, run_trial)


def _audited(model: Model[Any], operations: Sequence[Operation], result: Result) -> Result:
    """Apply what a brief check finds out about the user's methods. It may raise ``ModelError``."""
    checked = check_part(
        model,
        operations,
        deadline_s=AUDIT_DEADLINE_S,
        clock=time.monotonic,
        max_configurations=MAX_CONFIGURATIONS,
        explain=False,
    )
    if checked.cause is Cause.MODEL:
        return checked
    if checked.verdict is Verdict.VALID:
        methods = " or ".join(own_methods(model, FOLLOWING_METHODS) or ["step"])
        raise ModelError(
            f"the history is valid without --follow, so the {methods} of model {name_of(model)!r} is wrong"
        )
    return replace(result, warnings=tuple(dict.fromkeys((*result.warnings, *checked.warnings))))


class _Stop(BaseException):
    """Aborts a search with a stop reason or a read error. As a ``BaseException`` it bypasses model error handlers."""

    def __init__(self, end: StopReason | Exception) -> None:
        self.end = end


def _poll(tail: Tail, watcher: Watcher, sleep: Callable[[float], None], on_wait: Callable[[str], None]) -> StopReason:
    def read_more() -> None:
        try:
            tail.read()
            end = _read_lines(tail, watcher, on_wait)
        except Exception as error:
            raise _Stop(error) from error
        if end is not None:
            raise _Stop(end)

    watcher.read_more = read_more
    idle_polls = 0
    while True:
        idle_polls = 0 if tail.read() else idle_polls + 1
        if (end := _read_lines(tail, watcher, on_wait)) is not None:
            return end
        try:
            if watcher.is_due() and watcher.is_violated(tail.history):
                return StopReason.VIOLATION
        except _Stop as ended:
            if isinstance(ended.end, Exception):
                raise ended.end from None
            return ended.end
        if idle_polls == IDLE_POLLS:
            for reason in filter(None, (watcher.check_while_idle(tail.history), tail.incomplete_reason())):
                on_wait(reason)
        elif idle_polls:
            sleep(POLL_S)


def _read_lines(tail: Tail, watcher: Watcher, on_wait: Callable[[str], None]) -> StopReason | None:
    """Pass the new lines to the watcher. Return the reason to stop following, if any."""
    was_ordered = not watcher.unordered_line
    try:
        for line, operations in tail.lines():  # also those after a contradiction: they may be out of order
            watcher.add(line, operations)
            watcher.advance(tail.next_instant)
    except HistoryError:
        if watcher.contradiction is None:
            raise
    if watcher.contradiction is not None:
        return StopReason.VIOLATION
    if tail.is_over:
        return StopReason.MARK
    if was_ordered and watcher.unordered_line:
        on_wait(
            f"time goes backward in line {watcher.unordered_line}, so a later line could explain any reply: "
            "the verdict waits for the end-of-run mark or Ctrl-C"
        )
    return StopReason.VIOLATION if watcher.has_contradiction() else None


def _reread(path: Path, format: FormatName | None, size_bytes: int) -> History | None:
    """Read the first ``size_bytes`` of the file again, because an interrupt may have come in the middle of a line."""
    with closing(Tail(path, format)) as tail:
        while tail.offset < size_bytes and tail.read():
            for _ in tail.lines():
                pass
        return tail.final_history()


READ_BYTES = 1 << 20
"""The most bytes per read: a few thousand records, or some tens of milliseconds of work."""


class Tail:
    """Reads the complete lines of a growing file, and detects its format. May raise ``OSError``."""

    def __init__(self, path: Path, format: FormatName | None = None, prepare: _Prepare = _with_key) -> None:
        if format is not None and format not in FORMATS:
            raise unknown_format(format)
        self.source = str(path)
        self._file = path.open("rb")
        self._reader: RecordReader | None = FORMATS[format].reader(self.source) if format is not None else None
        self._buffer = bytearray()
        self.offset = 0  # bytes
        self._line = 0
        self._prepare = prepare

    def close(self) -> None:
        self._file.close()

    @property
    def is_over(self) -> bool:
        """Return whether the end of the history was read."""
        return self._reader is not None and self._reader.is_over

    @property
    def next_instant(self) -> int:
        """Return the earliest possible instant of the next record, if records are in time order."""
        return self._reader.next_instant if self._reader is not None else 0

    def incomplete_reason(self) -> str:
        """Return why some of the bytes read cannot be parsed as records yet, or "" if all were parsed."""
        if not self._buffer.strip():
            return ""
        if self._reader is None and b"\n" in self._buffer:
            return "the format is not recognized yet: waiting for the first record"
        return f"line {self._line + 1} is not read yet: waiting for its newline"

    def read(self) -> bool:
        """Read up to ``READ_BYTES`` and return whether there were any. Raise ``HistoryError`` if the file shrank."""
        size = self._file.seek(0, 2)
        if size < self.offset:
            raise HistoryError(
                f"the file shrank from {self.offset} bytes to {size} while it was followed",
                source=self.source,
                advice="Recorders only append: start again with the file as it is now",
            )
        self._file.seek(self.offset)
        found = self._file.read(READ_BYTES)
        self.offset += len(found)
        self._buffer += found
        return bool(found)

    def lines(self) -> Iterator[tuple[int, Sequence[Operation]]]:
        """Yield the number of each complete line, with the operations that it invoked or completed.

        Raise ``HistoryError`` for a malformed line, or if the format is still unknown after ``HEAD_BYTES``.
        """
        if self._line == 0:
            if self._buffer.startswith(GZIP_MAGIC) or json.detect_encoding(self._buffer[:MARK_BYTES]) == "utf-16":
                raise HistoryError(
                    "the file is compressed, or in UTF-16, so it cannot be followed",
                    source=self.source,
                    advice="Check it without --follow once it is complete",
                )
            if self._buffer.startswith(codecs.BOM_UTF8):
                del self._buffer[: len(codecs.BOM_UTF8)]
        if self._reader is None:
            head = self._buffer[: self._buffer.rfind(b"\n") + 1].decode("utf-8", errors="replace")
            name = recognised(head[:HEAD_BYTES])
            if name is None:
                if len(self._buffer) >= HEAD_BYTES:
                    raise unknown_format(None, self.source)
                return
            self._reader = FORMATS[name].reader(self.source)
        first_end = self._buffer.find(b"\n")
        if (len(self._buffer) if first_end < 0 else first_end + 1) > MAX_LINE_BYTES:
            raise long_line_error(self.source, self._line + 1)
        if first_end < 0:
            return

        *complete, self._buffer = self._buffer.split(b"\n")
        for raw in complete:
            self._line += 1
            try:
                text = raw.decode("utf-8") + "\n"
            except UnicodeDecodeError as error:
                text = self._reader.decode_damaged(self._line, bytes(raw), error.start) + "\n"
            operations = self._reader.take(self._line, text)
            if self._reader.first_uninvoked is not None:  # following needs real time
                raise self._reader.first_uninvoked
            yield self._line, list(map(self._prepare, operations))

    def final_history(self) -> History | None:
        """Return the ``history`` for a verdict. Raise ``HistoryError`` if it was evidently misread."""
        if self._reader is not None:
            self._reader.reject_renamed_fields()
        return self.history()

    def history(self) -> History | None:
        """Return the history up to the last newline, or None until the format is detected."""
        return self._reader.history() if self._reader is not None else None
