"""A line beyond the limit is refused with its number, however the file is stored or read."""

import gzip
import os
from pathlib import Path

import pytest

from linearizability import HistoryError, formats
from linearizability.formats import files
from linearizability.online import follow

LIMIT = 300

RECORD = '{"process": 0, "type": "%s", "f": "read"}'


@pytest.fixture(autouse=True)
def small_limit(monkeypatch):
    monkeypatch.setattr(files, "MAX_LINE_BYTES", LIMIT)
    monkeypatch.setattr(follow, "MAX_LINE_BYTES", LIMIT)
    monkeypatch.setattr(files, "BATCH_BYTES", 100)
    monkeypatch.setattr(follow, "READ_BYTES", 100)


def history(last_line_bytes):
    return f"{RECORD % 'invoke'}\n{RECORD % 'ok':{last_line_bytes - 1}}\n"


@pytest.mark.parametrize("encode", [str.encode, lambda t: gzip.compress(t.encode()), lambda t: t.encode("utf-16")])
def test_the_limit_is_exact(tmp_path, encode):
    path = tmp_path / "history"
    path.write_bytes(encode(history(LIMIT)))
    assert len(formats.read(path).operations) == 1

    path.write_bytes(encode(history(LIMIT + 1)))
    with pytest.raises(HistoryError, match="the line is longer than") as refused:
        formats.read(path)
    assert refused.value.line == 2


def test_a_pipe_is_refused_before_it_ends():
    reading, writing = os.pipe()
    os.write(writing, history(50).encode() + bytes(2 * LIMIT))
    with pytest.raises(HistoryError, match="the line is longer than") as refused:
        formats.read(Path(f"/dev/fd/{reading}"))
    os.close(reading)
    os.close(writing)
    assert refused.value.line == 3


def test_a_followed_file_is_refused_before_its_end(tmp_path):
    path = tmp_path / "history"
    path.write_bytes(history(LIMIT).encode() + bytes(10 * LIMIT))
    tail = follow.Tail(path)

    def read_all():
        while tail.read():
            list(tail.lines())

    with pytest.raises(HistoryError, match="the line is longer than") as refused:
        read_all()
    tail.close()
    assert refused.value.line == 3
    assert tail.offset < 3 * LIMIT
