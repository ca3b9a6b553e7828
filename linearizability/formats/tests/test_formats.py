"""Files are read exactly or refused with the line and the fault."""

import gzip
import json
import os
import threading
from pathlib import Path
from typing import Any

import pytest

from linearizability import HistoryError, Outcome, formats
from linearizability.formats import jsonl, porcupine_kv
from linearizability.formats.files import HEAD_BYTES, open_history
from linearizability.history import UNKNOWN
from linearizability.values import Keyword


def record(index: int, process: int | str, type: str, f: str = "write", value: Any = 7, **more: Any) -> dict[str, Any]:
    return {"index": index, "time": 10 * index, "process": process, "type": type, "f": f, "value": value, **more}


def written(tmp_path: Path, *lines: dict[str, Any] | str) -> Path:
    path = tmp_path / "history.jsonl"
    text = "".join(line if isinstance(line, str) else json.dumps(line) + "\n" for line in lines)
    path.write_text(text, encoding="utf-8")
    return path


def test_json_lines_are_read_as_operations(tmp_path: Path) -> None:
    request = {"actor": "1"}
    path = written(
        tmp_path,
        record(0, 1, "invoke", node=2),
        record(1, "nemesis", "info", "kill", {"phase": "start"}),
        record(2, 2, "invoke", "read", request),
        record(3, 1, "ok"),
        record(5, 2, "ok", "read", {"request": request, "reply": {"type": "members"}, "attempts": 2}),
        record(6, 1, "invoke", "write", 8),
        record(7, 1, "fail", "write", {"error": "no-leader"}),
        record(8, 1, "invoke", "write", 9),
        record(9, 1, "info", "write", {"error": "timeout"}),
        record(10, "cluster", "info", "leader", {"node": 1}),
        record(11, 4, "invoke", "write", 10),
    )
    history = formats.read(path)
    assert history.format == "jsonl"
    reported = [(op.index, op.process, op.call, op.ret, op.input, op.output, op.outcome) for op in history.operations]
    assert reported == [
        (0, 1, 0, 30, ("write", 7), 7, Outcome.OK),
        (2, 2, 20, 50, ("read", request), {"type": "members"}, Outcome.OK),
        (8, 1, 80, None, ("write", 9), UNKNOWN, Outcome.UNKNOWN),
        (11, 4, 110, None, ("write", 10), UNKNOWN, Outcome.PENDING),
    ]
    assert [(op.index, op.outcome) for op in history.failed] == [(6, Outcome.FAIL)]
    assert [(r.line, r.f) for r in history.faults] == [(2, "kill")]
    assert [(r.line, r.f) for r in history.observations] == [(10, "leader")]
    assert history.records == 11


GOOD = record(0, 1, "invoke")


@pytest.mark.parametrize(
    ("line", "fault"),
    [
        ('{"index": 1,\n', "not JSON at column"),
        ('{"index": NaN}\n', "not JSON"),
        ("[1, 2]\n", "this is a list"),
        ("[\n", "a list begins here"),
        pytest.param('{"index": ' + "[" * 100_000 + "\n", "nested more than 400 deep", id="nested"),
        ({"index": 1}, "the record has no 'process', 'type', 'f'"),
        (record(1, 1, "ok") | {"index": "1"}, "'index' is \"1\""),
        (record(1, 1, "ok") | {"index": True}, "'index' is true"),
        (record(1, 1, "ok") | {"time": 1.5}, "'time' is 1.5"),
        (record(1, 1, "ok") | {"time": -2}, "'time' is -2"),
        (record(1, 1, "ok") | {"time": -1}, "the record has no 'time'"),
        (record(1, 1, "ok") | {"process": "client"}, "'process' is \"client\""),
        (record(1, 1, "ok") | {"process": None}, "'process' is null"),
        (record(1, 1, "okay"), "'type' is \"okay\""),
        (record(1, 1, "ok") | {"f": ""}, "'f' is \"\""),
        (record(1, "1", "info"), "'process' is \"1\""),
        (record(1, 1, "ok", "read"), "the call it has open since line 1 is 'write'"),
        (json.dumps(record(1, 1, "ok"))[:30], "the last line is incomplete"),
        (json.dumps(record(1, 1, "ok"))[:-1], "the last line is incomplete"),
    ],
)
def test_malformed_line_is_reported(tmp_path: Path, line: dict[str, Any] | str, fault: str) -> None:
    path = written(tmp_path, GOOD, line)
    with pytest.raises(HistoryError) as caught:
        jsonl.read(path)
    error = caught.value
    assert (error.source, error.line) == (str(path), 2)
    assert str(error).startswith(f"{path}, line 2: ")
    assert fault in error.fault
    assert error.advice


TWO = json.dumps(GOOD) + "\n" + json.dumps(record(1, 1, "ok", value="é")) + "\n"


@pytest.mark.parametrize(
    "kept",
    [
        TWO.strip().encode(),
        TWO.replace("\n", "\r\n").encode(),
        TWO.replace("\n", "\r").encode("utf-8-sig"),
        ("\n" + TWO + " \n\n").encode(),
        TWO.encode("utf-8-sig"),
        TWO.encode("utf-16"),
        TWO.replace(", ", ",\r").encode("utf-8-sig"),
        gzip.compress(TWO.encode()),
        gzip.compress(TWO.encode("utf-16")),
    ],
    ids=["no last newline", "crlf", "cr", "empty lines", "mark", "utf-16", "cr as a space", "gzip", "both"],
)
def test_every_encoding_gives_the_same_history(kept: bytes, tmp_path: Path) -> None:
    path = tmp_path / "history"
    path.write_bytes(kept)
    for found in (formats.read(path), jsonl.read(path)):
        assert [(op.index, op.outcome, op.output) for op in found.operations] == [(0, Outcome.OK, "é")]


def test_a_pipe_is_read_once(tmp_path: Path) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    writer = threading.Thread(target=pipe.write_text, args=(TWO,))
    writer.start()
    assert len(formats.read(pipe).operations) == 1
    writer.join()


def test_nul_bytes_at_the_start_of_a_truncated_log_are_no_encoding(tmp_path: Path) -> None:
    (tmp_path / "log").write_bytes(bytes(4096) + b"text\n")
    with open_history(tmp_path / "log") as file:
        assert file.read() == bytes(4096) + b"text\n"


@pytest.mark.parametrize(
    ("damaged", "message"),
    [
        (gzip.compress(TWO.encode())[:-12], "the compressed file is corrupt"),
        (b"\x1f\x8b" + bytes(20), "the compressed file is corrupt"),
        (TWO.encode("utf-16")[:-1], "the file begins like UTF-16, but is damaged or binary"),
    ],
    ids=["cut", "empty", "odd"],  # gzip writes the time into the bytes: they cannot name a test
)
def test_corrupt_compression_or_encoding_is_reported(damaged: bytes, message: str, tmp_path: Path) -> None:
    path = tmp_path / "history"
    path.write_bytes(damaged)
    with pytest.raises(HistoryError, match=message):
        formats.read(path)


def test_invalid_utf_8_is_rejected(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    path.write_bytes(json.dumps(GOOD).encode() + b"\n\xff\xfe\n")
    with pytest.raises(HistoryError, match="line 2: byte 1 of the line is not UTF-8"):
        jsonl.read(path)


JEPSEN = """INFO  jepsen.core - Nodes are up
INFO  jepsen.util - 0\t:invoke\t:read\tnil
INFO  jepsen.util - 1\t:invoke\t:cas\t[1 2]
INFO  jepsen.util - 2\t:invoke\t:write\t4
INFO  jepsen.util - 0\t:fail\t:read\t:timed-out
INFO  jepsen.util - 1\t:fail\t:cas\t[1 2]
INFO  jepsen.util - 2\t:info\t:write\t:timed-out
INFO  jepsen.util - 3\t:invoke\t:read\tnil
INFO  jepsen.util - 3\t:ok\t:read\t4
"""


def test_a_jepsen_log_is_read_as_operations(tmp_path: Path) -> None:
    path = tmp_path / "etcd.log"
    path.write_text(JEPSEN)
    history = formats.read(path)
    assert history.format == "jepsen-log"
    assert [(op.call, op.ret, op.input, op.output, op.outcome) for op in history.operations] == [
        (2, 5, ("read", None), UNKNOWN, Outcome.OK),
        (3, 6, ("cas", (1, 2)), "mismatch", Outcome.OK),
        (4, None, ("write", 4), UNKNOWN, Outcome.UNKNOWN),
        (8, 9, ("read", None), 4, Outcome.OK),
    ]
    path.write_text(JEPSEN.replace("jepsen.core - Nodes are up", "jepsen.util - :nemesis\t:info\t:start\tnil"))
    assert formats.read(path).operations == history.operations
    path.write_text(JEPSEN.replace("[1 2]", "[1 2"))
    with pytest.raises(HistoryError, match=r"line 3: not one value: '\[1 2'"):
        formats.read(path)


TODAY = """0\t:invoke\t:write\t[:a 0x1f]
:nemesis\t:info\t:start\t#<Grudge {:n1 ^x}>
1\t:invoke\t:cas\t[1 2]
0\t:ok\t:write\t[:a 31]
1\t:fail\t:cas\t[1 2]\tjava.net.ConnectException: refused [
2\t:invoke\t:read\tnil
2\t:info\t:read\tnil\t:timed-out
"""


@pytest.mark.parametrize(
    "before",
    [
        "",
        "2024-03-30 15:28:17,400{GMT}\tINFO\t[jepsen worker 2] jepsen.util: ",
        "INFO [2019-07-01 12:00:00,123] jepsen worker 4 - jepsen.util ",
        "2026-02-11 10:01:02,003{GMT}\tINFO\t[jepsen worker 2] jepsen.print: ",
        "INFO [2026-02-11 10:01:02,003] jepsen worker 4 - jepsen.generator.interpreter ",
        "INFO  jepsen.print - ",
        "control | 10:01:02 INFO ops: ",
        "\x1b[34mINFO\x1b[0;39m jepsen.print \x1b[1m",
    ],
)
def test_current_jepsen_log_layouts_are_read(tmp_path, before):
    """The records are those of its EDN history, and mean the same: a compare-and-set that failed did not happen."""
    path = tmp_path / "jepsen.log"
    note = "2024-03-30 15:28:10,000{GMT}\tINFO\t[main] jepsen.core: Running test\n" if before else ""
    path.write_text(note + "".join(before + line + "\n" for line in TODAY.splitlines()))
    found = formats.read(path)
    assert (found.format, found.counts_lines) == ("jepsen-log", True)
    assert [(op.index, op.call, op.ret, op.input, op.outcome) for op in found.operations] == [
        (0, 0, 3, ("write", (Keyword("a"), 31)), Outcome.OK),
        (5, 5, None, ("read", None), Outcome.UNKNOWN),
    ]
    assert [op.index for op in found.failed] == [2]
    assert [(r.process, r.f) for r in found.faults] == [("nemesis", "start")]
    path.write_text(path.read_text().replace("0x1f", "0x1g"))
    with pytest.raises(HistoryError, match=f"line {2 if note else 1}: not a number: '0x1g'"):
        formats.read(path)


@pytest.mark.parametrize(
    "before", ["", "INFO  jepsen.util - ", "15:28:17\tINFO\t[worker 2] jepsen.util: ", "INFO [worker 2] jepsen.print: "]
)
@pytest.mark.parametrize(
    ("damaged", "message"),
    [
        ("n/a\t:ok\t:write\t1", "not an operation"),
        ("0\t:ok\t\t1", "not an operation"),
        ("0\t:okay\t:write\t1", "not an operation"),
        ("0\t:ok\t:write", "not an operation"),
        ("0\t:ok\t:write\t1 2", "not one value: '1 2'"),
        ("0\t:ok\t:write\t[1", "not one value"),
    ],
)
def test_no_jepsen_operation_is_skipped(tmp_path, before, damaged, message):
    """Or its call would count as pending."""
    path = tmp_path / "history.txt"
    path.write_text(f"{before}0\t:invoke\t:write\t1\n\n{before}{damaged}\n")
    with pytest.raises(HistoryError, match=f"line 3: {message}"):
        formats.read(path)


def test_a_log_with_a_long_setup_and_spaces_for_tabs_is_read(tmp_path):
    setup = "10:00:00 INFO [main] jepsen.db: n1.example replied {:process 0 :type :ok :f :start :value 1}\n" * 1_000
    operations = (
        "10:00:01 INFO [w] my.test: 4   :invoke :add  1\n10:00:02 INFO [w] my.test: 4   :fail   :add  1 :full\n"
    )
    path = tmp_path / "jepsen.log"
    path.write_text(setup + operations)
    assert len(setup) > HEAD_BYTES
    found = formats.read(path)
    assert ([op.input for op in found.failed], found.operations, found.faults) == ([("add", 1)], (), ())


RECORDS = [record(0, 1, "invoke", value={"a": ["[", "\\"]}), record(1, "clocks", "info", "skew"), record(2, 1, "ok")]


@pytest.mark.parametrize(
    "text",
    [
        json.dumps(RECORDS),
        json.dumps(RECORDS, indent=1) + "\n\n",
        "[\n" + ",\n".join(map(json.dumps, RECORDS)) + "\n]",
        "[" + "\n,".join(map(json.dumps, RECORDS)) + "]\n",
        "\n".join(json.dumps(r, indent=2) for r in RECORDS),
    ],
    ids=["one line", "indented", "a record in each line", "commas first", "indented without an array"],
)
def test_records_may_span_or_share_lines(tmp_path, text):
    path = tmp_path / "history.json"
    path.write_text(text)
    found = formats.read(path)
    assert [(op.index, op.input, op.outcome) for op in found.operations] == [(0, ("write", {"a": ["[", "\\"]}), "ok")]
    assert [r.process for r in found.faults] == ["clocks"]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (json.dumps(RECORDS)[:-1], "the list of records is not closed"),
        (json.dumps(RECORDS, indent=1)[:-9], "line 23: the record that begins here is incomplete"),
        (json.dumps(RECORDS) + "\n" + json.dumps(RECORDS), r"line 2: unexpected text after the list of records"),
        (json.dumps([*RECORDS, 7]), r"line 1: unexpected text where a record should begin: '7'"),
        (json.dumps(RECORDS, indent=1).replace('"skew"', "skew"), "line 20: not JSON at column 8: .*'\"f\": skew,'"),
        (json.dumps([RECORDS]), r"line 1: unexpected text where a record should begin"),
        ("[\n" + json.dumps(RECORDS[0]) + ",\n" + '{"index": 1}]', "line 3: the record has no 'process'"),
    ],
)
def test_an_invalid_list_of_records_is_rejected(tmp_path, text, message):
    path = tmp_path / "history.json"
    path.write_text(text)
    with pytest.raises(HistoryError, match=message):
        formats.read(path, "jsonl")


PORCUPINE = """{:process 0, :type :invoke, :f :append, :key "0", :value "x 0 0 y"}
{:process 1, :type :invoke, :f :get, :key "0", :value nil}
{:process 1, :type :ok, :f :get, :key "0", :value "x 0 0 y"}
{:process 0, :type :ok, :f :append, :key "0", :value "x 0 0 y"}
"""


def test_a_porcupine_history_is_read_as_operations(tmp_path: Path) -> None:
    path = tmp_path / "c01.txt"
    path.write_text(PORCUPINE)
    history = formats.read(path)
    assert history.format == "porcupine-kv"
    assert [(op.call, op.ret, op.input, op.output) for op in history.operations] == [
        (1, 4, ("append", ("0", "x 0 0 y")), None),
        (2, 3, ("get", "0"), "x 0 0 y"),
    ]
    path.write_text(PORCUPINE.replace("\n", "\n\n"))
    assert [(op.call, op.ret) for op in porcupine_kv.read(path).operations] == [(1, 7), (3, 5)]
    assert formats.line_of(path, None, lambda op: op.ret == 7) == 7
    path.write_text(PORCUPINE + "{:process 1}\n")
    with pytest.raises(HistoryError, match=r"line 5: not a record.*--format edn"):
        formats.read(path, "porcupine-kv")


def test_a_file_of_unknown_format_is_rejected(tmp_path: Path) -> None:
    path = tmp_path / "notes.txt"
    path.write_text("")
    with pytest.raises(HistoryError, match="the file is empty"):
        formats.read(path)
    path.write_text("hello\n")
    with pytest.raises(HistoryError, match=r"not recognised.*--format"):
        formats.read(path)
    with pytest.raises(HistoryError, match=r"unknown format 'xml'. Known formats: jsonl"):
        formats.read(path, "xml")
    with pytest.raises(HistoryError, match="line 1: not JSON"):
        formats.read(path, "jsonl")
    with pytest.raises(HistoryError, match="no line has the form 'INFO"):
        formats.read(path, "jepsen-log")


@pytest.mark.parametrize("format", [None, *formats.FORMATS])
@pytest.mark.parametrize("text", ["", "\n\n"])
def test_an_empty_file_is_rejected_in_every_format(tmp_path: Path, format: str | None, text: str) -> None:
    path = tmp_path / "history"
    path.write_text(text)
    with pytest.raises(HistoryError, match="the file is empty"):
        formats.read(path, format)


def test_line_of_finds_the_line_of_an_operation(tmp_path: Path) -> None:
    path = written(tmp_path, GOOD, record(1, 2, "invoke", "read"), record(2, 1, "ok"), record(3, 2, "ok", "read"))
    assert formats.line_of(path, None, lambda op: op.input[0] == "read") == 2
    assert formats.line_of(path, "jsonl", lambda op: op.ret is not None) == 3
    assert formats.line_of(path, None, lambda op: op.process == 3) == 0
