"""The base of all format readers: validates the records of a file, and pairs calls with completions.

Every record has ``process``, ``type`` and ``f``. A missing ``value`` is null; ``fields`` handles other keys. As in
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

import gc
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from io import BytesIO, StringIO
from operator import attrgetter
from pathlib import Path
from sys import intern
from typing import IO, Any, NamedTuple

from linearizability.formats.fields import (
    FINAL,
    FINAL_READ,
    KEYS,
    NEEDS_VALUE,
    NODE,
    USUAL_KEYS,
    USUAL_TIMED_KEYS,
    WALL_CLOCK,
    OtherFields,
    details_of,
    key_as_detail,
    unknown_suffix,
)
from linearizability.formats.files import batches, encoding_error, numbered_lines, open_history, stored_bytes
from linearizability.formats.shared_elements import SharedElements, may_have_long_lists
from linearizability.history import (
    FAIL,
    OK,
    PENDING,
    READ,
    UNKNOWN,
    Draft,
    History,
    HistoryError,
    Operation,
    Order,
    Outcome,
    Process,
    Record,
    rewrite,
)
from linearizability.key_places import ABSENT, values_have_keys
from linearizability.limits import gc_paused
from linearizability.shared_output.progress import report_phase, share_read
from linearizability.values import Keyword, equal
lazy from linearizability.formats.typed_records import RecordType

# The processes that are not clients: one injects faults, the other observes the system.
NEMESIS = "nemesis"
CLUSTER = "cluster"

END_OF_RUN = "end-of-run"

LEADER_DOWN = "leader-down"
"""The observation that the process of the last observed leader has ended."""

TRANSACTION = "txn"

REQUIRED_KEYS = ("process", "type", "f")
TYPES = ("invoke", "ok", "fail", "info")
OUTCOMES = {"ok": Outcome.OK, "fail": Outcome.FAIL, "info": Outcome.UNKNOWN}

REAL_TIME = Order.REAL_TIME

NO_NUMBER = (None, -1)
UNITS = {"index": "", "time": ", in nanoseconds"}

MONOTONIC_CLOCK = "A process makes one call at a time: take all instants from one monotonic clock"
MIXED_UP = "The recorder mixed up two calls: fix it and record again"

MANY_RECORDS = 50_000
"""From this size on, reading bypasses the young generations of the garbage collector. That also restarts its counters,
so if every file did it, a program that reads many would never collect its own garbage."""

SHOWN_CHARACTERS = 60
"""The most characters of a bad line or value that an error shows."""

REGISTER_OPERATIONS = frozenset(("read", "write", "cas"))


class NotPairs(Exception):
    """The file is not evidently a history of registers with keys in pairs."""


class Notation(NamedTuple):
    """How error messages format a key and a value, and an example of a valid record."""

    key: Callable[[str], str]
    value: Callable[[Any], str]
    example: str


class _Client:
    """The latest operation of a process, and the line and time of its latest record."""

    __slots__ = ("is_calling", "line", "operation", "process", "time")

    def __init__(self, process: int) -> None:
        self.process = process  # one object for all its operations
        self.operation: Any = None
        self.is_calling = False
        self.line = 0
        self.time = 0


class _Sequence:
    """The indices or the times of a file."""

    def __init__(self, key: str) -> None:
        self.key = key
        self.is_given: bool | None = None  # set by the first record of a client
        self.previous = -1  # the last one that was given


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
        self.expects_long_lists = False  # whether the next records are searched for elements to share
        self.expected_bytes = 0  # the size of the file, if it is known
        self.moves_keys = False  # see ``key_places.MovedHistory``
        self._shared = SharedElements()
        self._format = format
        self._notation = notation
        self._operations: list[Any] = []  # in the order of their first records; a ``Draft`` while the call is open
        self._clients: dict[Process, _Client] = {}
        self._other_fields = OtherFields(source, notation.key)
        self._has_keys = False
        self._plain_size = len((*REQUIRED_KEYS, "value"))  # of a record with these fields, and index and time if used
        self._faults: list[Record] = []
        self._observations: list[Record] = []
        self._count = 0
        self._has_transactions = False  # whether a record was recognized as one by its steps
        self._index = _Sequence("index")
        self._time = _Sequence("time")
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

    def _take_batch(self, first_line: int, batch: bytes, newlines: int) -> None:
        """Parse many lines that are not yet decoded."""
        try:
            text = batch.decode("utf-8")
        except UnicodeDecodeError:
            for line, text in numbered_lines(BytesIO(batch), self.source, self.decode_damaged, first_line):
                self.take(line, text)
        else:
            self.take_lines(first_line, text)

    def take_lines(self, first_line: int, text: str) -> None:
        """Parse many lines, each as ``take`` does. A format overrides this to pass them to ``add_all`` at once."""
        for line, part in enumerate(StringIO(text), first_line):
            self.take(line, part)

    def decode_damaged(self, line: int, raw: bytes, position: int) -> str:
        """Return a line with invalid UTF-8 at ``position`` as text, or raise ``HistoryError`` if the bytes matter."""
        raise encoding_error(self.source, line, position) from None

    def finish(self) -> None:  # noqa: B027
        """Raise ``HistoryError`` if the file ends inside a record."""

    def history(self) -> History:
        """Return the history so far. Open calls are pending."""
        operations = self._operations
        if any(client.is_calling for client in self._clients.values()):
            operations = [op if type(op) is Operation else _pending(op) for op in operations]
        operations = sorted(operations, key=attrgetter("call"))  # stable, and the indices increase
        if self._has_keys and values_have_keys(operations):
            operations = list(map(key_as_detail, operations))

        usable = []
        failed = []
        for op in operations:
            if op.outcome is FAIL:
                failed.append(op)
            else:
                usable.append(op)
        return History(
            source=self.source,
            operations=tuple(usable),
            failed=tuple(failed),
            faults=tuple(self._faults),
            observations=tuple(self._observations),
            records=self._count,
            format=self._format,
            counts_lines=self._time.is_given is False,
        )

    def reject_renamed_fields(self) -> None:
        """Raise ``HistoryError`` if an unknown field of the records so far evidently has their values."""
        self._other_fields.reject_replacements(self._operations)

    def add(self, line: int, found: Mapping[Any, Any]) -> tuple[Operation, ...]:
        """Process one record, and return the operation that it invoked or completed, if any. May raise
        ``HistoryError``."""
        self.add_all([(line, found)])
        _, _, process, *_ = self._last
        client = self._clients.get(process)
        if client is None:
            return ()
        return (_pending(client.operation) if client.is_calling else client.operation,)

    def add_all(self, records: Iterable[tuple[int, Mapping[Any, Any]]]) -> None:
        """Process records, each with its line. May raise ``HistoryError``.

        This loop handles the records that continue as the file began, and delegates all else.
        """
        if self.expects_long_lists:
            records = ((line, self._shared.in_record(record)) for line, record in records)

        indices = self._index
        times = self._time
        found = None
        for line, found in records:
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

            index = found.get("index")
            if type(index) is int and indices.is_given and index > indices.previous:
                indices.previous = index
            elif index is None and indices.is_given is False:
                index = self._count
            else:
                index = self._parse_number(line, found, indices, process)

            time = found.get("time")
            if type(time) is int and times.is_given and time >= 0:
                times.previous = time
            elif time is None and times.is_given is False:
                time = self._count
            else:
                time = self._parse_number(line, found, times, process)

            self._count += 1
            if type(process) is int:
                self._add_of_client(line, found, index, time, process, kind, f)
            else:
                record = Record(index, time, process, kind, f, found.get("value"), line, found.get(WALL_CLOCK))
                (self._observations if process == CLUSTER else self._faults).append(record)
                self.is_over = process == CLUSTER and f == END_OF_RUN

        if found is not None:
            self._last = (index, time, process, kind, f, found.get("value"), line, found.get(WALL_CLOCK))
            if self._clients:
                self.next_instant = times.previous if times.is_given else self._count

    @property
    def _accepts_typed(self) -> bool:
        """Return whether the file has begun with ordinary calls, so that ``_add_typed`` can continue it."""
        is_unusual = self.first_uninvoked is not None or self._has_transactions or self.expects_long_lists
        return bool(self._operations) and not is_unusual

    def _add_typed(self, lines: Sequence[int], records: Sequence[Any], record_type: RecordType) -> int:
        """Process records, each with its line, with the same result as ``add_all``. Requires ``_accepts_typed``.

        Return the number of records that had to be passed on to ``add_all``.
        """
        usual = USUAL_TIMED_KEYS if self._time.is_given else USUAL_KEYS
        fields = record_type.others.items()
        others = {kind: [(name, attribute) for name, attribute in fields if name not in usual[kind]] for kind in TYPES}

        passed_on = 0
        first = self._count
        remaining = zip(lines[:-1], records[:-1], strict=True)  # ``add_all`` gets the last one, and notes its place
        while self._count < first + len(records):
            if not self.is_over:
                self._add_ordinary(remaining, others if any(others.values()) else None)
            position = self._count - first
            self.add_all([(lines[position], record_type.as_mapping(records[position]))])
            passed_on += 1
        return passed_on

    def _add_ordinary(
        self, records: Iterator[tuple[int, Any]], others: Mapping[str, Sequence[tuple[str, str]]] | None
    ) -> None:
        """Process typed records, each with its line, while they are faultless records of clients.

        ``others`` has the name and attribute of each further field, by type of record. Reading a long file is mostly
        this loop, so it calls no function for a plain record.
        """
        clients = self._clients
        operations = self._operations
        moves_keys = self.moves_keys
        has_indices = self._index.is_given
        has_times = bool(self._time.is_given)
        last_index = self._index.previous
        last_time = self._time.previous
        count = self._count

        for line, record in records:
            if has_indices:
                index = record.index
                if index <= last_index:
                    break
            elif record.index == -1:
                index = count
            else:
                break

            if has_times:
                time = record.time
            elif record.time == -1:
                time = count
            else:
                break

            try:
                client = clients[record.process]
            except KeyError:
                if type(record.process) is not int:
                    break
                client = clients[record.process] = _Client(record.process)
            if time < client.time:
                break

            kind = record.type
            value = record.value
            if type(value) is tuple:  # only the pairs whose keys are to be moved are decoded as tuples
                key, value = value
            else:
                key = record.key
                if value is ABSENT:
                    if record.f in NEEDS_VALUE[kind]:
                        break
                    value = None
                if moves_keys and (kind == "invoke" or (value is not None and type(value) is not bool)):
                    break

            if kind == "invoke":
                if client.is_calling:
                    break
                f = record.f
                if moves_keys:
                    if f not in REGISTER_OPERATIONS:
                        break
                elif key is not None:
                    self._has_keys = True

                op = client.operation = Draft()
                op.index = index
                op.process = client.process
                op.call = time
                op.ret = None
                op.input = READ if value is None and f == "read" else (f, value)
                op.output = UNKNOWN
                op.outcome = PENDING
                op.is_final = False
                op.known_order = REAL_TIME
                op.key = key
                op.details = None
                if others is not None:
                    self._other_fields.collect_typed(line, record, op, others[kind], has_times)
                operations.append(op)
                client.is_calling = True
            else:
                op = client.operation
                if not client.is_calling or op.input[0] != record.f or (key != op.key and key is not None):
                    break
                if others is not None:
                    self._other_fields.collect_typed(line, record, op, others[kind], has_times)

                if kind == "ok":
                    op.output = value if moves_keys or type(value) is not dict else self._reply(line, op, value)
                    op.ret = time
                    op.outcome = OK
                else:
                    if value is not None and value != op.input[1]:
                        details_of(op)["value"] = value
                    op.ret = None if kind == "info" else time
                    op.outcome = OUTCOMES[kind]
                op.__class__ = Operation
                client.is_calling = False

            client.line = line
            client.time = last_time = time
            last_index = index
            count += 1

        self._count = count
        if has_indices:
            self._index.previous = last_index
        if has_times:
            self._time.previous = last_time

    def _add_of_client(
        self, line: int, found: Mapping[Any, Any], index: int, time: int, process: int, kind: str, f: str
    ) -> None:
        """Begin or complete an operation. Raise ``HistoryError`` if that does not fit the process's last record."""
        client = self._clients.get(process)
        if client is None:
            client = self._clients[process] = _Client(process)

        key = None
        value: Any = found.get("value")
        if self.moves_keys:
            key, value = _split_pair(found, kind, f)
            if kind != "invoke" and (not client.is_calling or key not in (None, client.operation.key)):
                raise NotPairs

        if client.is_calling:
            op = client.operation
            if kind == "invoke" or op.input[0] != f or time < client.time:
                raise self._not_its_end(line, client, kind, f, time)
        else:
            op = Draft()
            op.index = index
            op.process = process
            op.call = time
            op.ret = None
            op.input = (intern(f), value)
            op.output = UNKNOWN
            op.outcome = PENDING
            op.is_final = False
            op.known_order = REAL_TIME
            op.key = key
            op.details = None
            if kind != "invoke":
                self._begin_uninvoked(line, client, op, kind, has_process="process" in found)
            elif time < client.time or self.first_uninvoked is not None:
                raise self.first_uninvoked or self._too_early(line, client, f"starts {f!r} at {time}")
            self._operations.append(op)
            client.operation = op

        if len(found) != self._plain_size or (value is None and "value" not in found) or self._has_transactions:
            self._add_other_fields(line, found, kind, op)

        client.line = line
        client.time = time
        if kind == "invoke":
            client.is_calling = True
            return

        if kind == "ok":
            may_repeat_request = isinstance(value, dict) and not self.moves_keys  # but not inside a pair
            op.output = self._reply(line, op, value) if may_repeat_request else value
        elif value is not None and value != op.input[1]:
            details_of(op)["value"] = value
        op.ret = None if kind == "info" else time
        op.outcome = OUTCOMES[kind]
        op.__class__ = Operation
        client.is_calling = False

    def _begin_uninvoked(self, line: int, client: _Client, op: Any, kind: str, *, has_process: bool) -> None:
        """Accept a completion without an open call if the history has no invocations. Else raise ``HistoryError``."""
        f, value = op.input
        if self.first_uninvoked is None:
            past = f"; its last call ended at line {client.line}" if client.operation else ""
            advice = "Every call starts with an invoke record and ends at most once"
            error = self.error(line, f"process {op.process} ends {f!r} but has no open call{past}", advice)
            if self._operations:
                raise error
            self.first_uninvoked = error
        if has_process and op.call < client.time:
            raise self._too_early(line, client, f"ends a call at {op.call}")

        op.known_order = Order.PROCESS if has_process else Order.NONE
        if kind == "ok" and isinstance(value, dict) and "request" in value and "reply" in value:
            op.input = (f, value["request"])

    def _add_other_fields(self, line: int, found: Mapping[Any, Any], kind: str, op: Any) -> None:
        if "key" in found:
            self._add_key(line, kind, op, found["key"])
        usual = USUAL_TIMED_KEYS[kind] if self._time.is_given else USUAL_KEYS[kind]
        if not usual.issuperset(found) or ("value" not in found and op.input[0] in NEEDS_VALUE[kind]):
            op.is_final |= FINAL in found and self._parse_final(line, found)
            self._other_fields.collect(line, found, kind, op, has_times=bool(self._time.is_given))

    def _add_key(self, line: int, kind: str, op: Any, key: Any) -> None:
        if key is None:
            return
        if kind == "invoke" or self.first_uninvoked is not None:
            op.key = key
            self._has_keys = True
        elif op.key is None:  # it may be part of the reply, like the key of a message
            details_of(op)["key"] = key
        elif key != op.key and not equal(key, op.key):  # == is faster
            fault = f"{self._notation.key('key')} differs from that of the call of process {op.process}"
            raise self.error(line, f"{fault} (record {op.index})", MIXED_UP)

    def _reply(self, line: int, op: Operation, value: Mapping[Any, Any]) -> Any:
        """Return the reply in the value of an ok record. Raise ``HistoryError`` if it repeats another request."""
        if "request" not in value or "reply" not in value:
            return value
        if value["request"] != op.input[1] and not equal(value["request"], op.input[1]):  # == is faster
            fault = f"the reply is to a different request than process {op.process} made (record {op.index})"
            raise self.error(line, fault, MIXED_UP)
        if op.input[0] == FINAL_READ and NODE in value:  # it may make up for one that this node did not answer
            details_of(op)["value"] = {NODE: value[NODE]}
        return value["reply"]

    def _too_early(self, line: int, client: _Client, event: str) -> HistoryError:
        fault = f"process {client.operation.process} {event}, before its last end at {client.time} (line {client.line})"
        return self.error(line, fault, MONOTONIC_CLOCK)

    def _not_its_end(self, line: int, client: _Client, kind: str, f: str, time: int) -> HistoryError:
        """Return the error for a record that cannot complete the open call of its process."""
        process = client.operation.process
        called = client.operation.input[0]
        if kind == "invoke":
            fault = f"process {process} starts {f!r} while its {called!r} of line {client.line} is still open"
            advice = "A process makes one call at a time; after an unknown outcome the client takes a new number"
        elif called != f:
            fault = f"process {process} ends {f!r}, but the call it has open since line {client.line} is {called!r}"
            advice = "Records of two clients may have been mixed: give each its own process number"
        else:
            fault = f"process {process} ends {f!r} at {time}, before its start at {client.time} (line {client.line})"
            advice = "Take both instants from one monotonic clock, in the task that makes the call"
        return self.error(line, fault, advice)

    def _missing(self, record: Mapping[Any, Any], keys: Iterable[str]) -> str:
        """Say that a record lacks ``keys``, and which unknown fields may be meant for them."""
        name = self._notation.key
        unknown = sorted([key for key in record if key not in KEYS], key=str)  # a typed record has lost their order
        return f"the record has no {', '.join(map(name, keys))}{unknown_suffix(unknown, name)}"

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
            fault = self._missing(record, [key for key in REQUIRED_KEYS if key not in record])
            raise self.error(line, fault, f"Expected {self._notation.example}") from None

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
        if type(process) is int and process in self._clients and self._clients[process].is_calling:
            return bool(self._clients[process].operation.input[0] == TRANSACTION)
        if not isinstance(steps, list | tuple):
            return False
        if not steps:
            return self._has_transactions
        return all(map(_is_step, steps))

    def _parse_number(self, line: int, record: Mapping[Any, Any], sequence: _Sequence, process: Process) -> int:
        """Return a record's index or time. A fault or an observation without one inherits the previous record's."""
        key = sequence.key
        value = record.get(key)
        is_used = sequence.is_given
        if type(value) is float:
            value = _as_int(value)
        is_given = type(value) is int and value >= 0
        if not is_given and value not in NO_NUMBER:
            raise self._invalid_field(line, record, key, "Give an integer that is not negative" + UNITS[key])

        if type(process) is int and is_used is not is_given:
            if is_used is not None:
                name = self._notation.key(key)
                fault = f"the record has {name}, unlike those before" if is_given else self._missing(record, [key])
                raise self.error(line, fault, f"Give {name} in all records of clients, or in none")
            is_used = sequence.is_given = is_given
            if is_given:
                self._plain_size += 1

        if is_used is False:
            return self._count
        if type(value) is not int or value < 0:
            return sequence.previous if sequence.previous >= 0 else self._count
        if key == "index" and value <= sequence.previous:
            advice = "Indices grow from record to record: lines were swapped, repeated, or joined from two recordings"
            raise self.error(line, f"index {value} comes after index {sequence.previous}", advice)
        sequence.previous = value
        return value

    def _invalid_field(self, line: int, found: Mapping[Any, Any], key: str, advice: str) -> HistoryError:
        shown = self._notation.value(found[key])[:SHOWN_CHARACTERS]
        return self.error(line, f"{self._notation.key(key)} is {shown}", advice)

    def error(self, line: int, fault: str, advice: str) -> HistoryError:
        """Return the error for a malformed line."""
        return HistoryError(fault, source=self.source, line=line, advice=advice)


def _split_pair(record: Mapping[Any, Any], kind: str, f: str) -> tuple[int | str | None, Any]:
    """Return the key of a client's record and the rest of its value. Raise ``NotPairs`` if it has another form.

    As in ``Keyed``, a reply of null, true or false needs no key. The value of a fail or info record is no reply.
    """
    if f not in REGISTER_OPERATIONS or record.get("key") is not None:
        raise NotPairs

    value: Any = record.get("value")
    if type(value) in (list, tuple) and len(value) == 2 and type(value[0]) in (int, str):
        return value[0], value[1]
    if kind == "invoke" or ("value" not in record and f in NEEDS_VALUE[kind]):
        raise NotPairs
    if kind == "ok" and value is not None and type(value) is not bool:
        raise NotPairs
    return None, value


def _pending(draft: Any) -> Operation:
    return rewrite(draft, draft.input, UNKNOWN)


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
def read_stream(
    new_reader: Callable[[str], RecordReader], file: IO[bytes], source: str, *, moves_keys: bool = False
) -> History:
    """Read the rest of an open file as a history. Raise ``HistoryError`` if it is malformed, or ``OSError``."""
    report_phase("reading", lambda: share_read(file))
    reader = new_reader(source)
    reader.moves_keys = moves_keys
    reader.expected_bytes = stored_bytes(file)
    for first_line, batch, newlines in batches(file, b"\n", source):
        reader.expects_long_lists = may_have_long_lists(batch)
        reader._take_batch(first_line, batch, newlines)

    reader.finish()
    reader.reject_renamed_fields()
    history = reader.history()
    if history.records >= MANY_RECORDS and not gc.get_freeze_count():
        gc.freeze()  # with the next line, moves all objects to the oldest generation, which spares two scans of them
        gc.unfreeze()
    return history
