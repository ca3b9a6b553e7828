"""The base of all format readers: decodes a file, validates its records, and pairs calls with completions.

Every record has ``process``, ``type`` and ``f``. A missing ``value`` is null, and other keys are ignored. As in
Elle's files, a transaction (a list of steps) may omit ``f``, which is "txn", and ``process``, which is 0.

An integer process is a client, which makes one call at a time: an ``invoke``, then at most one of ``ok``, ``fail`` and
``info`` (unknown). An operation's ``input`` is ``(f, value)`` of its invoke record, and its ``output`` is the value of
its ok record. If that value has the keys ``request`` and ``reply``, the output is the reply, and the request must
match. Records of the process ``cluster`` are observations; those of any other name, such as ``nemesis``, are faults.

A history may also have no ``invoke`` at all. Each completion is then an operation whose value is both request and
reply, and whose ``known_order`` says that real time is missing. ``final?`` in either record of a call marks it final.

Either all client records have an ``index`` or none has, and likewise for ``time``; null and Jepsen's -1 mean none. The
default for both is the record number, from 0. Indices must increase. Times need to be in order only within a process,
because a recorded interval contains the real one however the lines were interleaved. Times are never adjusted to the
line order, which could narrow an interval and produce a false violation.
"""

from __future__ import annotations

import codecs
import gc
import gzip
import zlib
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from io import BytesIO
from pathlib import Path
from typing import IO, Any, Final, NamedTuple, cast

from linearizability.history import (
    FAIL,
    OK,
    PENDING,
    UNKNOWN,
    History,
    HistoryError,
    Operation,
    Order,
    Outcome,
    Process,
    Record,
    by_call,
)
from linearizability.limits import gc_paused
from linearizability.values import Keyword, equal

# The processes that are not clients: one injects faults, the other observes the system.
NEMESIS = "nemesis"
CLUSTER = "cluster"

END_OF_RUN = "end-of-run"

TRANSACTION = "txn"

FINAL = "final?"

KEYS = ("index", "time", "process", "type", "f", "value", FINAL)
REQUIRED_KEYS = ("process", "type", "f")
TYPES = ("invoke", "ok", "fail", "info")
OUTCOMES = {"ok": Outcome.OK, "fail": Outcome.FAIL, "info": Outcome.UNKNOWN}

NOT_REPEATED: Final = object()
"""Marks a completion that does not repeat the request. None would be a valid request."""

NO_NUMBER = (None, -1)
UNITS = {"index": "", "time": ", in nanoseconds"}

MONOTONIC_CLOCK = "A process makes one call at a time: take all instants from one monotonic clock"

MANY_RECORDS = 50_000
"""From this size on, reading bypasses the young generations of the garbage collector. That also restarts its counters,
so if every file did it, a program that reads many would never collect its own garbage."""

SHOWN_CHARACTERS = 60
"""The most characters of a bad line or value that an error shows."""


class Notation(NamedTuple):
    """How error messages format a key and a value, and an example of a valid record."""

    key: Callable[[str], str]
    value: Callable[[Any], str]
    example: str


class RecordReader(ABC):
    """Parses one file incrementally, so that it can also be followed while it grows.

    ``is_over`` means that no record can follow: the enclosing list was closed, or the *end-of-run mark* was read, a
    record ``end-of-run`` of the process ``cluster``. ``next_instant`` is the earliest possible instant of the next
    record, if records are in time order. ``first_uninvoked`` is the error for the first record of a client if that is a
    completion. It applies as soon as an invocation follows.
    """

    def __init__(self, source: str, format: str, notation: Notation) -> None:
        self.source = source
        self.is_over = False
        self.next_instant = 0
        self.first_uninvoked: HistoryError | None = None
        self._format = format
        self._notation = notation
        self._pending: dict[Process, tuple[Operation, int]] = {}  # each open call with its line
        self._last_completion: dict[Process, tuple[int, int]] = {}  # line and time
        self._completed: list[Operation] = []
        self._failed: list[Operation] = []
        self._faults: list[Record] = []
        self._observations: list[Record] = []
        self._count = 0
        self._has_transactions = False  # whether a record was recognized as one by its steps
        self._clients_have: dict[str, bool] = {}  # an index, a time: set by the first record of a client
        self._previous: dict[str, int] = {}  # the last index and time that were given
        self._last: tuple[Any, ...] = ()

    @property
    def record(self) -> Record | None:
        """Return the last record that was read."""
        return Record(*self._last) if self._last else None

    @abstractmethod
    def take(self, line: int, text: str) -> Sequence[Operation]:
        """Parse a line, including its newline, and return the operations that it invoked (as pending) or completed.

        Raise ``HistoryError`` if it is malformed.
        """

    def decode_damaged(self, line: int, raw: bytes, position: int) -> str:
        """Return a line with invalid UTF-8 at ``position`` as text, or raise ``HistoryError`` if the bytes matter."""
        raise encoding_error(self.source, line, position) from None

    def finish(self) -> None:  # noqa: B027
        """Raise ``HistoryError`` if the file ends inside a record."""

    def history(self) -> History:
        """Return the history so far. Open calls are pending."""
        return History(
            source=self.source,
            operations=tuple(sorted([*self._completed, *(op for op, _ in self._pending.values())], key=by_call)),
            failed=tuple(sorted(self._failed, key=by_call)),
            faults=tuple(self._faults),
            observations=tuple(self._observations),
            records=self._count,
            format=self._format,
            counts_lines=not self._clients_have.get("time", True),
        )

    def add(self, line: int, found: Mapping[Any, Any]) -> tuple[Operation, ...]:
        """Process one record, and return the operation that it invoked or completed, if any. May raise
        ``HistoryError``."""
        if self.is_over:
            advice = "The mark must be last: two recordings were joined, or the recorder wrote it too early"
            raise self.error(line, "a record comes after the end-of-run mark", advice)

        process = found.get("process")
        kind = found.get("type")
        f = found.get("f")
        if type(kind) is Keyword and type(f) is Keyword:
            kind = kind.name
            f = f.name
        if type(process) is not int or type(f) is not str or not f or kind not in TYPES:
            process, kind, f = self._parse_required(line, found)
        is_client = type(process) is int

        index = found.get("index")
        time = found.get("time")
        have = self._clients_have
        previous = self._previous
        # Nearly all records continue as the first began. Those cases are inlined, because reading is mostly this.
        if type(index) is int and have.get("index") and index > previous["index"]:
            previous["index"] = index
        elif index is None and have.get("index") is False:
            index = self._count
        else:
            index = self._parse_number(line, found, "index", is_client)
        if type(time) is int and have.get("time") and time >= 0:
            previous["time"] = time
        elif time is None and have.get("time") is False:
            time = self._count
        else:
            time = self._parse_number(line, found, "time", is_client)

        value = found.get("value")
        self._count += 1
        self._last = (index, time, process, kind, f, value, line, found.get("utc"))
        if have:
            self.next_instant = time if have["time"] else self._count

        if not is_client:
            (self._observations if process == CLUSTER else self._faults).append(Record(*self._last))
            self.is_over = process == CLUSTER and f == END_OF_RUN
            return ()

        is_final = FINAL in found and self._parse_final(line, found)
        if kind == "invoke":
            return (self._invoke(line, index, time, process, f, value, is_final),)

        request = NOT_REPEATED
        reply = value
        if kind != "ok":
            reply = UNKNOWN
        elif isinstance(value, dict) and "request" in value and "reply" in value:
            request = value["request"]
            reply = value["reply"]
        if self._pending or (self._last_completion and self.first_uninvoked is None):
            return (self._complete(line, time, process, f, OUTCOMES[kind], reply, request, is_final),)

        input = (f, value if request is NOT_REPEATED else request)
        ret = None if kind == "info" else time
        order = Order.PROCESS if "process" in found else Order.NONE
        operation = Operation(index, process, time, ret, input, reply, OUTCOMES[kind], is_final, order)
        self._add_uninvoked(line, operation)
        return (operation,)

    def _add_uninvoked(self, line: int, op: Operation) -> None:
        """Record an operation of a history without invocations. Raise ``HistoryError`` if its time goes backward."""
        if self.first_uninvoked is None:
            self.first_uninvoked = self._no_open_call(line, op.process, op.input[0])
        last_line, last_time = self._last_completion.get(op.process, (0, op.call))
        if op.call < last_time and op.known_order is Order.PROCESS:
            fault = (
                f"process {op.process} ends a call at {op.call}, before its last end at {last_time} (line {last_line})"
            )
            raise self.error(line, fault, MONOTONIC_CLOCK)
        self._last_completion[op.process] = line, op.call
        (self._failed if op.outcome is FAIL else self._completed).append(op)

    def _invoke(
        self, line: int, index: int, time: int, process: Process, f: str, value: Any, is_final: bool = False
    ) -> Operation:
        """Record a new call and return it as pending. Raise ``HistoryError`` if it overlaps its process's last call."""
        if self.first_uninvoked is not None:
            raise self.first_uninvoked
        if process in self._pending:
            other, other_line = self._pending[process]
            fault = f"process {process} starts {f!r} while its {other.input[0]!r} of line {other_line} is still open"
            advice = "A process makes one call at a time; after an unknown outcome the client takes a new number"
            raise self.error(line, fault, advice)
        last_line, last_time = self._last_completion.get(process, (0, time))
        if time < last_time:
            fault = f"process {process} starts {f!r} at {time}, before its last end at {last_time} (line {last_line})"
            raise self.error(line, fault, MONOTONIC_CLOCK)
        operation = Operation(index, process, time, None, (f, value), UNKNOWN, PENDING, is_final)
        self._pending[process] = operation, line
        return operation

    def _complete(
        self,
        line: int,
        time: int,
        process: Process,
        f: str,
        outcome: Outcome,
        output: Any,
        repeated: Any,
        is_final: bool = False,
    ) -> Operation:
        """Complete a call and return its operation. ``repeated`` is the echoed request, or ``NOT_REPEATED``.

        Raise ``HistoryError`` if the process has no open call, or that call has another name, another request or a
        later start.
        """
        if process not in self._pending:
            raise self._no_open_call(line, process, f)

        op, call_line = self._pending.pop(process)
        called, request = op.input
        if called != f:
            fault = f"process {process} ends {f!r}, but the call it has open since line {call_line} is {called!r}"
            advice = "Records of two clients may have been mixed: give each its own process number"
            raise self.error(line, fault, advice)
        if repeated is not NOT_REPEATED and repeated != request and not equal(repeated, request):  # == is faster
            fault = f"the reply is to a different request than process {process} made (record {op.index})"
            raise self.error(line, fault, "The recorder mixed up two calls: fix it and record again")
        if time < op.call:
            fault = f"process {process} ends {f!r} at {time}, before its start at {op.call} (line {call_line})"
            advice = "Take both instants from one monotonic clock, in the task that makes the call"
            raise self.error(line, fault, advice)

        self._last_completion[process] = line, time
        ret = time if outcome is OK or outcome is FAIL else None
        operation = Operation(op.index, process, op.call, ret, op.input, output, outcome, is_final or op.is_final)
        (self._failed if outcome is FAIL else self._completed).append(operation)
        return operation

    def _no_open_call(self, line: int, process: Process, f: str) -> HistoryError:
        last = self._last_completion.get(process)
        past = f"; its last call ended at line {last[0]}" if last is not None else ""
        advice = "Every call starts with an invoke record and ends at most once"
        return self.error(line, f"process {process} ends {f!r} but has no open call{past}", advice)

    def _parse_final(self, line: int, record: Mapping[Any, Any]) -> bool:
        if record[FINAL] not in (True, False, None):
            raise self._invalid_field(line, record, FINAL, "Give true or false")
        return bool(record[FINAL])

    def _parse_required(self, line: int, record: Mapping[Any, Any]) -> tuple[int | str, str, str]:
        """Return a record's validated process, type and operation name, with keywords as strings."""
        if ("f" not in record or "process" not in record) and self._is_transaction(record):
            record = {"process": 0, "f": TRANSACTION, **record}
            self._has_transactions = True
        try:
            process = _keyword_name(record["process"])
            kind = _keyword_name(record["type"])
            f = _keyword_name(record["f"])
        except KeyError:
            missing = ", ".join(self._notation.key(key) for key in REQUIRED_KEYS if key not in record)
            raise self.error(line, f"the record has no {missing}", f"Expected {self._notation.example}") from None

        if kind not in TYPES:
            raise self._invalid_field(line, record, "type", f"Give one of {', '.join(TYPES)}")
        if type(f) is not str or not f:
            advice = f"Give the name of the operation, as in {self._notation.example}"
            raise self._invalid_field(line, record, "f", advice)

        if type(process) is float:
            process = _as_int(process)
        if type(process) is int or process in (NEMESIS, CLUSTER):
            return process, kind, f
        # A client with a name must not be taken for a fault injector: its calls would not be checked.
        if type(process) is not str or not process or kind != "info" or process.strip().isdecimal():
            advice = "Give an integer for a client; a fault has a name and the type info"
            raise self._invalid_field(line, record, "process", advice)
        return process, kind, f

    def _is_transaction(self, record: Mapping[Any, Any]) -> bool:
        """Return whether a record lists the steps of a transaction, or is an end of one that names only its process."""
        process = record.get("process")
        steps = record.get("value")
        if _keyword_name(record.get("f", TRANSACTION)) != TRANSACTION:
            return False
        if type(process) is int and process in self._pending:
            return bool(self._pending[process][0].input[0] == TRANSACTION)
        if not isinstance(steps, list | tuple):
            return False
        if not steps:
            return self._has_transactions
        return all(map(_is_step, steps))

    def _parse_number(self, line: int, record: Mapping[Any, Any], key: str, is_client: bool) -> int:
        """Return a record's index or time. A fault or an observation without one inherits the previous record's."""
        value = record.get(key)
        is_used = self._clients_have.get(key)
        if type(value) is float:
            value = _as_int(value)
        is_given = type(value) is int and value >= 0
        if not is_given and value not in NO_NUMBER:
            raise self._invalid_field(line, record, key, "Give an integer that is not negative" + UNITS[key])

        if is_client and is_used is not is_given:
            if is_used is not None:
                name = self._notation.key(key)
                fault = f"the record has {name}, unlike those before" if is_given else f"the record has no {name}"
                raise self.error(line, fault, f"Give {name} in all records of clients, or in none")
            is_used = self._clients_have[key] = is_given

        if is_used is False:
            return self._count
        if type(value) is not int or value < 0:
            return self._previous.get(key, self._count)
        if key == "index" and value <= self._previous.get(key, -1):
            advice = "Indices grow from record to record: lines were swapped, repeated, or joined from two recordings"
            raise self.error(line, f"index {value} comes after index {self._previous[key]}", advice)
        self._previous[key] = value
        return value

    def _invalid_field(self, line: int, found: Mapping[Any, Any], key: str, advice: str) -> HistoryError:
        shown = self._notation.value(found[key])[:SHOWN_CHARACTERS]
        return self.error(line, f"{self._notation.key(key)} is {shown}", advice)

    def error(self, line: int, fault: str, advice: str) -> HistoryError:
        """Return the error for a malformed line."""
        return HistoryError(fault, source=self.source, line=line, advice=advice)

    refusal = error  # the released name


def _as_int(number: float) -> int | float:
    """Convert a float such as 12.0, as data frames write them, to an integer, unless it may have lost digits."""
    return int(number) if number.is_integer() and abs(number) < 2**53 else number


def _is_step(step: Any) -> bool:
    if not isinstance(step, list | tuple):
        return False
    return len(step) == 3 or (len(step) == 2 and _keyword_name(step[0]) == "r")  # a read may omit its value


def _keyword_name(value: Any) -> Any:
    return value.name if type(value) is Keyword else value


def read_with(new_reader: Callable[[str], RecordReader], path: str | Path) -> History:
    """Read a history file with a new reader. Raise ``HistoryError`` if it is malformed, or ``OSError``."""
    with open_history(Path(path)) as file:
        return read_stream(new_reader, file, str(path))


@gc_paused()
def read_stream(new_reader: Callable[[str], RecordReader], file: IO[bytes], source: str) -> History:
    """Read the rest of an open file as a history. Raise ``HistoryError`` if it is malformed, or ``OSError``."""
    reader = new_reader(source)
    for line, text in numbered_lines(file, source, reader.decode_damaged):
        reader.take(line, text)
    reader.finish()
    history = reader.history()
    if history.records >= MANY_RECORDS and not gc.get_freeze_count():
        gc.freeze()  # with the next line, moves all objects to the oldest generation, which spares two scans of them
        gc.unfreeze()
    return history


HEAD_BYTES = 64 * 1024
"""Bytes used to detect the format. A log may start with many lines that are not operations."""

GZIP_MAGIC = b"\x1f\x8b"
UTF_8_BOM = codecs.BOM_UTF8
UTF_16_BOMS = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)


@contextmanager
def open_history(path: Path) -> Iterator[IO[bytes]]:
    """Open a file or pipe as seekable UTF-8, handling gzip, byte-order marks, UTF-16 and CR line endings.

    Raise ``HistoryError`` for corrupt gzip or UTF-16, and ``OSError`` if the file cannot be read.
    """
    try:
        with path.open("rb") as raw:
            file: IO[bytes] = raw if raw.seekable() else BytesIO(raw.read())
            if _magic_bytes(file) == GZIP_MAGIC:
                file = cast("IO[bytes]", gzip.GzipFile(fileobj=file))
            if _magic_bytes(file) in UTF_16_BOMS:
                file = BytesIO(file.read().decode("utf-16").encode())
            start = len(UTF_8_BOM) if file.read(len(UTF_8_BOM)) == UTF_8_BOM else 0
            file.seek(start)
            head = file.read(HEAD_BYTES)
            file.seek(start)
            if b"\r" in head and b"\n" not in head:  # CR line endings
                file = BytesIO(file.read().replace(b"\r", b"\n"))
            yield file
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        advice = "It may have been truncated: copy or record it again"
        raise HistoryError(f"the compressed file is corrupt: {error}", source=str(path), advice=advice) from None
    except UnicodeError as error:
        fault = f"the file has a UTF-16 byte-order mark but is not valid UTF-16: {error}"
        raise HistoryError(fault, source=str(path), advice="Write it as UTF-8") from None


def numbered_lines(
    file: IO[bytes], source: str, decode_damaged: Callable[[int, bytes, int], str] | None = None
) -> Iterator[tuple[int, str]]:
    """Yield the remaining lines with their newlines, numbered from 1.

    Invalid UTF-8 raises ``HistoryError``, unless ``decode_damaged`` accepts it (see ``RecordReader``).
    """
    for number, raw in enumerate(file, start=1):
        try:
            yield number, raw.decode("utf-8")
        except UnicodeDecodeError as error:
            if decode_damaged is None:
                raise encoding_error(source, number, error.start) from None
            yield number, decode_damaged(number, raw, error.start)


def encoding_error(source: str, line: int, position: int) -> HistoryError:
    """Return the error for invalid UTF-8 at a zero-based byte position in a line."""
    return HistoryError(
        f"byte {position + 1} of the line is not UTF-8 text",
        source=source,
        line=line,
        advice="If the file is in another encoding, save it as UTF-8; else it is damaged: record it again",
    )


def _magic_bytes(file: IO[bytes]) -> bytes:
    """Return the first two bytes of a file, and rewind it."""
    first = file.read(2)
    file.seek(0)
    return first
