"""Parsing many lines at once, with either decoder, gives what parsing line by line gives."""

import sys

import pytest

from linearizability import HistoryError
from linearizability.formats import files, jsonl, typed_records

RECORD = '{"process": %d, "type": "invoke", "f": "write", "value": %s}'

VALUES = ["18446744073709551617", "-0.0", "1e400", "0.1", "NaN", r'"\ud800"', '"\u2028"', '"a\nb"', "[1,\n2]", "01"]
LINES = [*(RECORD % (99, value) for value in VALUES), "", "7", RECORD % (98, 1) + RECORD % (99, 1), RECORD % (0, 1)]


@pytest.fixture(params=["msgspec", "standard library"])
def decoder(request, monkeypatch):
    monkeypatch.setattr(files, "BATCH_BYTES", 300)
    monkeypatch.setattr(jsonl, "LONG_FILE_BYTES", 0)
    if request.param != "msgspec":
        monkeypatch.setitem(sys.modules, "msgspec.json", None)
    typed_records.untyped_decoder.cache_clear()
    assert (typed_records.untyped_decoder() is not None) == (request.param == "msgspec")
    yield
    typed_records.untyped_decoder.cache_clear()


def outcome(path):
    try:
        return repr(jsonl.read(path))
    except HistoryError as error:
        return str(error)


@pytest.mark.parametrize("line", LINES)
def test_batches_give_the_same_history_or_error(decoder, tmp_path, monkeypatch, line):
    lines = [RECORD % (process, process) for process in range(20)]
    lines.insert(12, line)
    path = tmp_path / "history.jsonl"
    for text in ("\n".join(lines), "\r\n".join(lines) + "\r\n", "[\n" + ",\n".join(lines) + "\n]\n"):
        path.write_bytes(text.encode())
        in_batches = outcome(path)
        with monkeypatch.context() as patch:
            patch.delattr(jsonl.Reader, "take_lines")
            assert outcome(path) == in_batches
