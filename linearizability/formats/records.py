"""The rules for records that JSON, EDN and Jepsen's logs share. A format only parses its text into mappings.

Theory of operation
-------------------
Every record has ``process``, ``type`` and ``f``. A missing ``value`` is null, and other keys are ignored.

A process that is an integer is a client. Its records pair up (``pairing``): an ``invoke``, then at most one of ``ok``
(it happened), ``fail`` (it certainly did not) and ``info`` (unknown). An operation's ``input`` is ``(f, value)`` of its
invoke record, and its ``output`` the value of its ok record. If that value has the keys ``request`` and ``reply``, the
output is the reply, and the request must be the one that was invoked.

Records of the process ``cluster`` are observations, one of which may be the end-of-run mark (``reader``). Those of any
other name, such as ``nemesis``, are faults.

Either all records of clients have an ``index`` or none has, and the same holds for ``time``; null and Jepsen's -1 mean
none. The number of the record, from 0, stands in for either. Indices must grow. Times need to be in order only within
one process: the first time of a call was taken before the request was sent and the second after the reply came, so the
recorded interval contains the real one however the lines of different clients were interleaved. Times are never
adjusted to the order of the lines, because that could narrow an interval and produce a false violation.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from linearizability.formats.pairing import NOT_REPEATED, Pairing
from linearizability.formats.reader import CLUSTER, END_OF_RUN, NEMESIS, after_the_end
from linearizability.history import UNKNOWN, History, HistoryError, Operation, Outcome, Record
from linearizability.values import Keyword

KEYS = ("index", "time", "process", "type", "f", "value")
REQUIRED_KEYS = ("process", "type", "f")
TYPES = ("invoke", "ok", "fail", "info")
OUTCOMES = {"ok": Outcome.OK, "fail": Outcome.FAIL, "info": Outcome.UNKNOWN}

NO_NUMBER = (None, -1)
UNITS = {"index": "", "time": ", in nanoseconds"}

SHOWN_CHARACTERS = 60
"""The most characters of a bad line or value that an error shows."""


class Notation(NamedTuple):
    """How error messages spell a key and a value, and a well-formed record."""

    key: Callable[[str], str]
    value: Callable[[Any], str]
    example: str


class RecordReader:
    """The base of a ``Reader`` whose ``take`` parses records and passes them to ``add``."""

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
        """The last record that was read."""
        return Record(*self._last) if self._last else None

    def history(self) -> History:
        asides = tuple(self._faults), tuple(self._observations)
        is_timed = self._clients_have.get("time", True)
        return self._pairing.history(self._count, self._format, *asides, counts_lines=not is_timed)

    def add(self, line: int, found: Mapping[Any, Any]) -> tuple[Operation, ...]:
        """Take one record. Returns the operation that began or ended with it, if any. Raises ``HistoryError``."""
        if self.is_over:
            raise after_the_end(self.source, line)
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
        """The process, the type and the name of the operation, with keywords as strings."""
        try:
            process, kind, f = _name(found["process"]), _name(found["type"]), _name(found["f"])
        except KeyError:
            missing = ", ".join(self._notation.key(key) for key in REQUIRED_KEYS if key not in found)
            raise self.refusal(line, f"the record has no {missing}", f"Expected {self._notation.example}") from None
        if kind not in TYPES:
            raise self._bad(line, found, "type", f"Give one of {', '.join(TYPES)}")
        if type(f) is not str or not f:
            raise self._bad(line, found, "f", f"Give the name of the operation, as in {self._notation.example}")
        if type(process) is float:
            process = _whole(process)
        if type(process) is int or process in (NEMESIS, CLUSTER):
            return process, kind, f
        # A client with a name must not be taken for a fault injector: its calls would not be checked.
        if type(process) is not str or not process or kind != "info" or process.strip().isdecimal():
            raise self._bad(
                line, found, "process", "Give an integer for a client; a fault has a name and the type info"
            )
        return process, kind, f

    def _number(self, line: int, found: Mapping[Any, Any], key: str, is_client: bool) -> int:
        """The index or the time of a record. A fault or an observation without one gets that of the record before."""
        value, is_used = found.get(key), self._clients_have.get(key)
        if is_used and type(value) is int and value > self._previous[key]:  # as in nearly all records
            self._previous[key] = value
            return value
        if type(value) is float:
            value = _whole(value)
        is_given = type(value) is int and value >= 0
        if not is_given and value not in NO_NUMBER:
            raise self._bad(line, found, key, "Give an integer that is not negative" + UNITS[key])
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

    def _bad(self, line: int, found: Mapping[Any, Any], key: str, advice: str) -> HistoryError:
        shown = self._notation.value(found[key])[:SHOWN_CHARACTERS]
        return self.refusal(line, f"{self._notation.key(key)} is {shown}", advice)

    def refusal(self, line: int, fault: str, advice: str) -> HistoryError:
        return HistoryError(fault, source=self.source, line=line, advice=advice)


def _whole(number: float) -> int | float:
    """The integer for a number such as 12.0, as data frames write them, unless the float may have lost digits."""
    return int(number) if number.is_integer() and abs(number) < 2**53 else number


def _name(value: Any) -> Any:
    return value.name if type(value) is Keyword else value
