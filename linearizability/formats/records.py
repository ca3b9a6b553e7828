"""Interprets the records that JSON, EDN and Jepsen's logs share, and pairs calls with their completions.

Every record has ``process``, ``type`` and ``f``. A missing ``value`` is null, and other keys are ignored.

An integer process is a client, which makes one call at a time: an ``invoke``, then at most one of ``ok``, ``fail`` and
``info`` (unknown). An operation's ``input`` is ``(f, value)`` of its invoke record, and its ``output`` is the value of
its ok record. If that value has the keys ``request`` and ``reply``, the output is the reply, and the request must
match. Records of the process ``cluster`` are observations; those of any other name, such as ``nemesis``, are faults.

Either all client records have an ``index`` or none has, and likewise for ``time``; null and Jepsen's -1 mean none. The
default for both is the record number, from 0. Indices must increase. Times need to be in order only within a process,
because a recorded interval contains the real one however the lines were interleaved. Times are never adjusted to the
line order, which could narrow an interval and produce a false violation.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from linearizability.formats.reader import CLUSTER, END_OF_RUN, NEMESIS, record_after_end_error
from linearizability.history import UNKNOWN, History, HistoryError, Operation, Outcome, Process, Record
from linearizability.values import Keyword, equal

KEYS = ("index", "time", "process", "type", "f", "value")
REQUIRED_KEYS = ("process", "type", "f")
TYPES = ("invoke", "ok", "fail", "info")
OUTCOMES = {"ok": Outcome.OK, "fail": Outcome.FAIL, "info": Outcome.UNKNOWN}

NO_NUMBER = (None, -1)
UNITS = {"index": "", "time": ", in nanoseconds"}

SHOWN_CHARACTERS = 60
"""The most characters of a bad line or value that an error shows."""


class Notation(NamedTuple):
    """How error messages format a key and a value, and an example of a valid record."""

    key: Callable[[str], str]
    value: Callable[[Any], str]
    example: str


class RecordReader:
    """The base class of readers whose ``take`` parses records and passes them to ``add``."""

    def __init__(self, source: str, format: str, notation: Notation) -> None:
        self.source = source
        self.is_over = False
        self.next_instant = 0
        self._format, self._notation = format, notation
        self._pairing = Pairing(source)
        self._faults: list[Record] = []
        self._observations: list[Record] = []
        self._count = 0
        self._clients_have: dict[str, bool] = {}  # an index, a time: set by the first record of a client
        self._previous: dict[str, int] = {}  # the last index and time that were given
        self._last: tuple[Any, ...] = ()

    @property
    def record(self) -> Record | None:
        """Return the last record that was read."""
        return Record(*self._last) if self._last else None

    def history(self) -> History:
        non_client = tuple(self._faults), tuple(self._observations)
        is_timed = self._clients_have.get("time", True)
        return self._pairing.history(self._count, self._format, *non_client, counts_lines=not is_timed)

    def add(self, line: int, found: Mapping[Any, Any]) -> tuple[Operation, ...]:
        """Process one record, and return the operation that it invoked or completed, if any. May raise
        ``HistoryError``."""
        if self.is_over:
            raise record_after_end_error(self.source, line)
        process, kind, f = self._required(line, found)
        is_client = type(process) is int
        index, time = self._number(line, found, "index", is_client), self._number(line, found, "time", is_client)
        value = found.get("value")
        self._count += 1
        self._last = (index, time, process, kind, f, value, line, found.get("utc"))
        if self._clients_have:
            self.next_instant = time if self._clients_have["time"] else self._count
        if not is_client:
            (self._observations if process == CLUSTER else self._faults).append(Record(*self._last))
            self.is_over = process == CLUSTER and f == END_OF_RUN
            return ()
        if kind == "invoke":
            return (self._pairing.invoke(line, index, time, process, f, (f, value)),)
        request = NOT_REPEATED
        if kind != "ok":
            value = UNKNOWN
        elif isinstance(value, dict) and "request" in value and "reply" in value:
            request, value = value["request"], value["reply"]
        return (self._pairing.complete(line, time, process, f, OUTCOMES[kind], value, request),)

    def _required(self, line: int, found: Mapping[Any, Any]) -> tuple[int | str, str, str]:
        """Return a record's validated process, type and operation name, with keywords as strings."""
        try:
            process, kind, f = _name(found["process"]), _name(found["type"]), _name(found["f"])
        except KeyError:
            missing = ", ".join(self._notation.key(key) for key in REQUIRED_KEYS if key not in found)
            raise self.refusal(line, f"the record has no {missing}", f"Expected {self._notation.example}") from None
        if kind not in TYPES:
            raise self._invalid_field(line, found, "type", f"Give one of {', '.join(TYPES)}")
        if type(f) is not str or not f:
            raise self._invalid_field(
                line, found, "f", f"Give the name of the operation, as in {self._notation.example}"
            )
        if type(process) is float:
            process = _as_int(process)
        if type(process) is int or process in (NEMESIS, CLUSTER):
            return process, kind, f
        # A client with a name must not be taken for a fault injector: its calls would not be checked.
        if type(process) is not str or not process or kind != "info" or process.strip().isdecimal():
            raise self._invalid_field(
                line, found, "process", "Give an integer for a client; a fault has a name and the type info"
            )
        return process, kind, f

    def _number(self, line: int, found: Mapping[Any, Any], key: str, is_client: bool) -> int:
        """Return a record's index or time. A fault or an observation without one inherits the previous record's."""
        value, is_used = found.get(key), self._clients_have.get(key)
        if is_used and type(value) is int and value > self._previous[key]:  # as in nearly all records
            self._previous[key] = value
            return value
        if type(value) is float:
            value = _as_int(value)
        is_given = type(value) is int and value >= 0
        if not is_given and value not in NO_NUMBER:
            raise self._invalid_field(line, found, key, "Give an integer that is not negative" + UNITS[key])
        if is_client and is_used is not is_given:
            if is_used is not None:
                name = self._notation.key(key)
                fault = f"the record has {name}, unlike those before" if is_given else f"the record has no {name}"
                raise self.refusal(line, fault, f"Give {name} in all records of clients, or in none")
            is_used = self._clients_have[key] = is_given
        if is_used is False:
            return self._count
        if type(value) is not int or value < 0:
            return self._previous.get(key, self._count)
        if key == "index" and value <= self._previous.get(key, -1):
            raise self.refusal(
                line,
                f"index {value} comes after index {self._previous[key]}",
                "Indices grow from record to record: lines were swapped, repeated, or joined from two recordings",
            )
        self._previous[key] = value
        return value

    def _invalid_field(self, line: int, found: Mapping[Any, Any], key: str, advice: str) -> HistoryError:
        shown = self._notation.value(found[key])[:SHOWN_CHARACTERS]
        return self.refusal(line, f"{self._notation.key(key)} is {shown}", advice)

    def refusal(self, line: int, fault: str, advice: str) -> HistoryError:
        return HistoryError(fault, source=self.source, line=line, advice=advice)


def _as_int(number: float) -> int | float:
    """Convert a float such as 12.0, as data frames write them, to an integer, unless it may have lost digits."""
    return int(number) if number.is_integer() and abs(number) < 2**53 else number


def _name(value: Any) -> Any:
    return value.name if type(value) is Keyword else value


NOT_REPEATED: Final = object()
"""Marks a completion that does not repeat the request. None would be a valid request."""


@dataclass(slots=True)
class _Open:
    operation: Operation
    f: str
    line: int


@dataclass(slots=True)
class _Ended:
    line: int
    time: int


class Pairing:
    """Pairs each completion with the open call of its process, in file order."""

    def __init__(self, source: str) -> None:
        self.source = source
        self._open: dict[Process, _Open] = {}
        self._ended: dict[Process, _Ended] = {}
        self._done: list[Operation] = []
        self._failed: list[Operation] = []

    def invoke(self, line: int, index: int, time: int, process: Process, f: str, input: Any) -> Operation:
        """Open a call and return it as a pending operation. Raise ``HistoryError`` if it overlaps the previous one."""
        other = self._open.get(process)
        if other is not None:
            raise HistoryError(
                f"process {process} starts {f!r} while its {other.f!r} of line {other.line} is still open",
                source=self.source,
                line=line,
                advice="A process makes one call at a time; after an unknown outcome the client takes a new number",
            )
        before = self._ended.get(process)
        if before is not None and time < before.time:
            raise HistoryError(
                f"process {process} starts {f!r} at {time}, before its last end at {before.time} (line {before.line})",
                source=self.source,
                line=line,
                advice="A process makes one call at a time: take all instants from one monotonic clock",
            )
        operation = Operation(index, process, time, None, input, UNKNOWN, Outcome.PENDING)
        self._open[process] = _Open(operation, f, line)
        return operation

    def complete(
        self,
        line: int,
        time: int,
        process: Process,
        f: str,
        outcome: Outcome,
        output: Any,
        repeated: Any = NOT_REPEATED,
    ) -> Operation:
        """Complete a call and return its operation. ``repeated`` is the request, if the record repeats it.

        Raise ``HistoryError`` if the process has no open call, or that call has another name, another request or a
        later start.
        """
        call = self._open.pop(process, None)
        if call is None:
            before = self._ended.get(process)
            past = f"; its last call ended at line {before.line}" if before is not None else ""
            raise HistoryError(
                f"process {process} ends {f!r} but has no open call{past}",
                source=self.source,
                line=line,
                advice="Every call starts with an invoke record and ends at most once",
            )
        if call.f != f:
            raise HistoryError(
                f"process {process} ends {f!r}, but the call it has open since line {call.line} is {call.f!r}",
                source=self.source,
                line=line,
                advice="Records of two clients may have been mixed: give each its own process number",
            )
        request = call.operation.input[1]
        if repeated is not NOT_REPEATED and repeated != request and not equal(repeated, request):  # == is faster
            raise HistoryError(
                f"the reply is to another request than process {process} made (record {call.operation.index})",
                source=self.source,
                line=line,
                advice="The recorder mixed up two calls: fix it and record again",
            )
        if time < call.operation.call:
            raise HistoryError(
                f"process {process} ends {f!r} at {time}, before its start at {call.operation.call} (line {call.line})",
                source=self.source,
                line=line,
                advice="Take both instants from one monotonic clock, in the task that makes the call",
            )
        self._ended[process] = _Ended(line, time)
        begun, ret = call.operation, None if outcome is Outcome.UNKNOWN else time
        operation = Operation(begun.index, process, begun.call, ret, begun.input, output, outcome)
        (self._failed if outcome is Outcome.FAIL else self._done).append(operation)
        return operation

    def history(
        self,
        records: int,
        format: str,
        faults: tuple[Record, ...] = (),
        observations: tuple[Record, ...] = (),
        *,
        counts_lines: bool = False,
    ) -> History:
        """Return the history so far. Open calls are pending."""
        operations = [*self._done, *(call.operation for call in self._open.values())]
        return History(
            source=self.source,
            operations=tuple(sorted(operations, key=lambda op: (op.call, op.index))),
            failed=tuple(sorted(self._failed, key=lambda op: (op.call, op.index))),
            faults=faults,
            observations=observations,
            records=records,
            format=format,
            counts_lines=counts_lines,
        )
