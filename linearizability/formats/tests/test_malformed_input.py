"""Impossible records are rejected in every format, with line and reason, whether the file is read or followed."""

import json
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

import pytest

from linearizability import HistoryError, formats
from linearizability.formats.reader import RecordReader


class Line(NamedTuple):
    """A record as every format can spell it."""

    process: int
    type: str
    f: str
    value: str
    time: int | None = None
    number: int | None = None


def json_lines(lines: Sequence[Line]) -> str:
    found = []
    for place, (process, kind, f, value, time, number) in enumerate(lines):
        at = {"index": place if number is None else number, "time": 10 * place if time is None else time}
        reported = {"request": value, "reply": None} if kind == "ok" else value
        found.append(json.dumps({**at, "process": process, "type": kind, "f": f, "value": reported}) + "\n")
    return "".join(found)


def jepsen_log(lines: Sequence[Line]) -> str:
    return "".join(f"INFO  jepsen.util - {p}\t:{kind}\t:write\t{value}\n" for p, kind, _, value, *_ in lines)


def porcupine_kv(lines: Sequence[Line]) -> str:
    return "".join(
        f'{{:process {p}, :type :{kind}, :f :put, :key "{value}", :value "{value}"}}\n'
        for p, kind, _, value, *_ in lines
    )


def edn(lines: Sequence[Line]) -> str:
    found = []
    for place, (process, kind, f, value, time, number) in enumerate(lines):
        at = f":index {place if number is None else number}, :time {10 * place if time is None else time}"
        found.append(f"{{{at}, :process {process}, :type :{kind}, :f :{f}, :value {value}}}\n")
    return "".join(found)


SPELLED: dict[str, Callable[[Sequence[Line]], str]] = {
    "jsonl": json_lines,
    "jepsen-log": jepsen_log,
    "porcupine-kv": porcupine_kv,
    "edn": edn,
}

INVOKED, DONE = Line(1, "invoke", "write", "7"), Line(1, "ok", "write", "7")


class Damage(NamedTuple):
    lines: tuple[Line, ...]  # the last one is refused
    message: str
    formats: tuple[str, ...] = tuple(SPELLED)


TIMED = ("jsonl", "edn")
REPEATING = ("jsonl", "jepsen-log", "porcupine-kv")
"""Formats in which the end of a call says what was asked."""

DAMAGES = {
    "returns twice": Damage(
        (INVOKED, DONE, DONE), "process 1 ends 'F' but has no open call; its last call ended at line 2"
    ),
    "fails after it was ok": Damage((INVOKED, DONE, DONE._replace(type="fail")), "its last call ended at line 2"),
    "two calls of one process at a time": Damage(
        (INVOKED, INVOKED), "process 1 starts 'F' while its 'F' of line 1 is still open"
    ),
    "ends a call that nobody made": Damage(
        (INVOKED, DONE._replace(process=2)), "process 2 ends 'F' but has no open call"
    ),
    "returns before its call": Damage((INVOKED._replace(time=20), DONE._replace(time=19)), "19", TIMED),
    "starts before its last call ended": Damage(
        (INVOKED, DONE._replace(time=20), INVOKED._replace(time=19)), "19", TIMED
    ),
    "an index twice": Damage((INVOKED, DONE._replace(number=0)), "index 0 comes after index 0", TIMED),
    "answers another request": Damage(
        (INVOKED, DONE._replace(value="8")), "the reply is to a different request", REPEATING
    ),
}
PLANTED = [(name, format) for name, damage in DAMAGES.items() for format in damage.formats]


def refused(text: str, format: str, path: Path) -> HistoryError:
    """Return the error for this text, and assert that following it gives the same one."""
    path.write_text(text)
    with pytest.raises(HistoryError) as whole:
        formats.read(path)
    reader = formats.FORMATS[format].reader(str(path))
    with pytest.raises(HistoryError) as by_line:
        _feed(reader, text)
    assert str(by_line.value) == str(whole.value)
    return whole.value


def _feed(reader: RecordReader, text: str) -> None:
    for number, line in enumerate(text.splitlines(keepends=True), 1):
        reader.take(number, line)
    reader.finish()


@pytest.mark.parametrize(("name", "format"), PLANTED)
def test_impossible_records_are_rejected(name: str, format: str, tmp_path: Path) -> None:
    lines, message, _ = DAMAGES[name]
    path = tmp_path / "history"
    error = refused(SPELLED[format](lines), format, path)
    assert (error.source, error.line) == (str(path), len(lines))
    f = "put" if format == "porcupine-kv" else "write"
    assert message.replace("'F'", repr(f)) in error.fault
    assert error.advice


@pytest.mark.parametrize("format", SPELLED)
def test_the_undamaged_history_is_accepted(format: str, tmp_path: Path) -> None:
    path = tmp_path / "history"
    path.write_text(SPELLED[format]((INVOKED, Line(2, "invoke", "write", "8"), DONE)))
    history = formats.read(path)
    assert history.format == format
    assert [(op.process, op.outcome) for op in history.operations] == [(1, "ok"), (2, "pending")]
