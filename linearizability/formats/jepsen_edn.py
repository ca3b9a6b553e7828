"""Histories of Jepsen and Knossos: EDN maps, one after the other or in one vector.

    {:type :invoke, :f :cas, :value [1 2], :process 0, :time 12345, :index 0}
    {:type :ok, :f :cas, :value [1 2], :process 0, :time 20010, :index 1}

Theory of operation
-------------------
Every record has ``:process``, ``:type`` and ``:f``. ``:type`` is ``:invoke``, ``:ok`` (it happened; ``:value`` is the
reply), ``:fail`` (it certainly did not happen) or ``:info`` (unknown). A process that is an integer is a client;
records of ``:cluster`` are observations, one of which may be the end-of-run mark (``reader``), and those of any other
name, such as ``:nemesis``, are faults. Other keys are ignored, and so is the tag of a record
(``#jepsen.history.Op{...}``).

An operation's ``input`` is ``(f, value)`` of its invoke record, with ``f`` as a string, and its ``output`` the value
of its ok record. ``edn`` describes how Python represents values: vectors are tuples, sets frozensets, and a keyword
equals no string.

Either all records of clients have an ``:index`` or none has, and the same holds for ``:time``; Jepsen writes -1 for
none. Without indices a record's number, from 0, is its index. Without times this index is also the instant: the order
in the file is the order in which things happened. With times the order of lines matters only among the records of one
process: the first instant was taken before the request was sent and the second after the reply came, so the interval in
the file contains the real one however the lines of several clients were shuffled.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from linearizability.formats.edn import Form, Keyword, Scanner, Tagged
from linearizability.formats.pairing import Pairing
from linearizability.formats.reader import CLUSTER, END_OF_RUN, NEMESIS, after_the_end, read_with
from linearizability.history import UNKNOWN, History, HistoryError, Operation, Outcome, Record

NAME = "edn"

KEYS = ("index", "time", "process", "type", "f", "value")
TYPES = ("invoke", "ok", "fail", "info")
OUTCOMES = {"ok": Outcome.OK, "fail": Outcome.FAIL, "info": Outcome.UNKNOWN}

BEGINNING = re.compile(r"(?:[\s,]|;[^\n]*\n)*(?:[\[(](?:[\s,]|;[^\n]*\n)*)?(?:#[A-Za-z][\w.$/-]*\s*)?\{[\s,]*:[a-z]")
"""A map whose first key is a keyword, perhaps tagged, perhaps the first one of a vector."""

NONE = -1

RECORD = "{:process 0, :type :invoke, :f :read, :value nil}"


def recognises(head: str) -> bool:
    """Whether a file that begins like this is of this format."""
    return BEGINNING.match(head) is not None


def read(path: str | Path) -> History:
    """The history in this file. Raises ``HistoryError`` naming the line, ``OSError`` if it cannot be read."""
    return read_with(Reader, path)


class Reader:
    """Takes a file line by line; see ``reader``. A record may stand on several lines."""

    def __init__(self, source: str) -> None:
        self.source = source
        self.is_over = False
        self._scanner = Scanner(source, KEYS)
        self._pairing = Pairing(source)
        self._faults: list[Record] = []
        self._observations: list[Record] = []
        self._records = 0
        self._given: dict[str, bool] = {}  # whether the first record of a client has an index, and a time
        self._last_index = -1
        self._last_time = 0

    def take(self, line: int, text: str) -> Sequence[Operation]:
        return [op for op in map(self.record, self._scanner.take(line, text)) if op is not None]

    def finish(self) -> None:
        self._scanner.finish()

    def history(self) -> History:
        is_timed = self._given.get("time", True)
        asides = tuple(self._faults), tuple(self._observations)
        return self._pairing.history(self._records, NAME, *asides, counts_lines=not is_timed)

    def record(self, form: Form) -> Operation | None:
        """Take one record. Returns the operation that began or ended with it, if one did. Raises ``HistoryError``."""
        line = form.line
        if self.is_over:
            raise after_the_end(self.source, line)
        found = form.value.value if isinstance(form.value, Tagged) else form.value
        if not isinstance(found, dict):
            raise self._refusal(line, f"a record is a map, and this is {found!r:.60}", f"Expected {RECORD}")
        if "process" not in found or "type" not in found or "f" not in found:
            missing = [f":{key}" for key in ("process", "type", "f") if key not in found]
            raise self._refusal(line, f"the record has no {', '.join(missing)}", f"Expected {RECORD}")
        kind, f = self._name(found, "type", line), self._name(found, "f", line)
        if kind not in TYPES:
            raise self._refusal(line, f":type is :{kind}", f"Give one of {', '.join(':' + t for t in TYPES)}")
        process, value = found["process"], found.get("value")
        if type(process) is not int and not isinstance(process, Keyword):
            raise self._refusal(line, f":process is {process!r}", "Give an integer for a client, or :nemesis")
        is_client = type(process) is int
        index = self._number(found, "index", line, None if is_client else self._last_index)
        if index <= self._last_index and (is_client or _has(found, "index")):
            raise self._refusal(
                line,
                f"index {index} comes after index {self._last_index}",
                "Indices grow from record to record: lines were swapped, repeated, or joined from two recordings",
            )
        self._last_index = index
        self._last_time = time = self._number(found, "time", line, None if is_client else self._last_time)
        self._records += 1
        if isinstance(process, Keyword):
            self._aside(Record(max(index, 0), time, process.name, kind, f, value, line))
            return None
        if kind == "invoke":
            return self._pairing.invoke(line, index, time, process, f, (f, value))
        outcome = OUTCOMES[kind]
        output = value if outcome is Outcome.OK else UNKNOWN
        return self._pairing.complete(line, time, process, f, outcome, output)

    def _aside(self, record: Record) -> None:
        """A fault or an observation."""
        if record.type != "info" and record.process not in (NEMESIS, CLUSTER):
            raise self._refusal(
                record.line,
                f":process is :{record.process}, and it makes a call",
                "Give an integer for a client; a fault has the :type :info",
            )
        (self._observations if record.process == CLUSTER else self._faults).append(record)
        self.is_over = record.process == CLUSTER and record.f == END_OF_RUN

    def _name(self, found: dict[Any, Any], key: str, line: int) -> str:
        value = found[key]
        name = value.name if isinstance(value, Keyword) else value
        if not isinstance(name, str) or not name:
            raise self._refusal(line, f":{key} is {value!r}", f"Give a keyword, as in {RECORD}")
        return name

    def _number(self, found: dict[Any, Any], key: str, line: int, before: int | None) -> int:
        """The index or the time of a record; its number if the file has none.

        ``before`` is the number of the previous record, used if this one has none; None for the record of a client.
        """
        value = found.get(key)
        if type(value) is int and value >= 0 and self._given.get(key):  # as in nearly all records
            return value
        is_here = _has(found, key)
        if before is None:
            is_given = self._given.setdefault(key, is_here)
            if is_given is not is_here:
                raise self._refusal(
                    line,
                    f"the record has {'no' if is_given else 'a'} :{key}",
                    f"Give :{key} in all records, or in none",
                )
        else:
            is_given = self._given.get(key, is_here)
            if is_given and not is_here:
                return before
        if not is_given:
            return self._records
        if type(value) is not int or value < 0:
            raise self._refusal(line, f":{key} is {value!r}", "Give an integer that is not negative")
        return value

    def _refusal(self, line: int, fault: str, advice: str) -> HistoryError:
        return HistoryError(fault, source=self.source, line=line, advice=advice)


def _has(found: dict[Any, Any], key: str) -> bool:
    """Whether a record has an index or a time. Jepsen writes -1 for none."""
    return key in found and found[key] != NONE
