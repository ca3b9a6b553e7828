"""Following a file that grows: stopped at the first violation and not before, ended by the mark or by an interrupt."""

import json
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from linearizability import HistoryError, Model, Operation, Outcome, Verdict, check, formats
from linearizability.checker import check_part
from linearizability.history import UNKNOWN
from linearizability.models import find
from linearizability.models.keyed import Keyed
from linearizability.online.check_scheduler import MAX_RECHECK_OPERATIONS
from linearizability.online.follow import IDLE_POLLS, POLL_S, StopReason, follow
from linearizability.online.tests.recordings import Recording, drawn, lines_of
from linearizability.tests.histories import SUBJECTS
from linearizability.tests.layouts import LAYOUTS, json_lines
from linearizability.tests.support import sequence
from telegraft.dev.sizes import sampled


def prefix_verdicts(model: Model[Any], lines: list[str], path: Path) -> list[Verdict]:
    """Return the verdict after each line up to the first violation, ignoring replies at the latest instant."""
    found = []
    for count in range(1, len(lines) + 1):
        path.write_text("".join(lines[:count]))
        history = formats.read(path)
        now = json.loads(lines[count - 1])["time"]
        settled = [
            replace(op, ret=None, output=UNKNOWN, outcome=Outcome.PENDING)
            if op.ret is not None and op.ret >= now
            else op
            for op in history.operations
        ]
        found.append(check(model, settled, explain=False).verdict)
        if found[-1] is Verdict.INVALID:
            break
    return found


@pytest.mark.long
@sampled("register", "log")
@pytest.mark.parametrize("name", [*SUBJECTS, "log", "logs"])
def test_following_stops_exactly_at_the_first_violation(name: str, tmp_path: Path) -> None:
    model = SUBJECTS[name].model() if name in SUBJECTS else find(name)
    stopped, ended = 0, 0
    count, least = (50, 5) if name in ("register", "queue", "kv", "log", "logs") else (20, 1)
    for seed in range(count):
        operations = drawn(name, seed)
        if not any(op.outcome is Outcome.OK for op in operations):
            continue
        lines = lines_of(operations)
        verdicts = prefix_verdicts(model, lines[:-1], tmp_path / "prefix")
        whole = check(model, operations, explain=False).verdict
        recording = Recording(tmp_path / "history.jsonl", lines)
        verdict, end = recording.followed(model)
        assert verdict is whole, seed
        if Verdict.INVALID in verdicts:
            first = verdicts.index(Verdict.INVALID) + 1
            assert end is StopReason.VIOLATION, seed
            # A log may notice late what only counting shows; everything else is seen at the line that settles it.
            assert recording.written == first or (name in ("log", "logs") and recording.written > first), seed
            stopped += 1
        else:
            assert end in (StopReason.MARK, StopReason.VIOLATION), seed
            assert end is StopReason.MARK or whole is Verdict.INVALID, seed
            assert recording.pieces == [] or whole is Verdict.INVALID
            ended += whole is Verdict.VALID
    assert stopped > least
    assert ended > least


def register_lines(*values: int, mark: bool = False) -> list[str]:
    """1 is written and then 2; then these values are read."""
    calls = [("write", 1, 1), ("write", 2, 2), *(("read", None, value) for value in values)]
    operations = [
        Operation(n, n, 2 * n, 2 * n + 1, (f, requested), reported) for n, (f, requested, reported) in enumerate(calls)
    ]
    return lines_of(operations, mark)


def test_lines_after_a_violation_are_not_read(tmp_path: Path) -> None:
    lines = register_lines(2, 1, 2, 2, mark=True)
    recording = Recording(tmp_path / "history.jsonl", [*lines[:9], "garbage\n"])
    assert recording.followed(find("register")) == (Verdict.INVALID, StopReason.VIOLATION)
    assert recording.pieces == ["garbage\n"]


@pytest.mark.parametrize("values", [(2, 2), (2, 1)])
def test_an_interrupt_ends_with_the_last_check(values: tuple[int, ...], tmp_path: Path) -> None:
    recording = Recording(tmp_path / "history.jsonl", [*register_lines(*values), '{"half a li'])
    expected = Verdict.VALID if values == (2, 2) else Verdict.INVALID
    assert recording.followed(find("register")) == (expected, StopReason.INTERRUPT)


def test_lines_may_come_in_pieces_of_any_size(tmp_path: Path) -> None:
    text = "".join(register_lines(2, 2, mark=True))
    for size in (1, 7, 100, len(text)):
        pieces = [text[place : place + size] for place in range(0, len(text), size)]
        recording = Recording(tmp_path / f"{size}.jsonl", pieces, step_s=0.0)
        assert recording.followed(find("register")) == (Verdict.VALID, StopReason.MARK)


def test_every_format_is_followed(tmp_path: Path) -> None:
    renderers: dict[str, Callable[[int, str, str], str]] = {
        "edn": lambda p, kind, v: f"{{:process {p}, :type :{kind}, :f :write,\n :value {v}}}\n",
        "jepsen-log": lambda p, kind, v: f"INFO  jepsen.util - {p}\t:{kind}\t:write\t{v}\n",
        "porcupine-kv": lambda p, kind, v: f'{{:process {p}, :type :{kind}, :f :put, :key "x", :value "{v}"}}\n',
    }
    for format, render in renderers.items():
        pieces = [render(0, "invoke", "1"), render(0, "ok", "1"), render(1, "invoke", "2")]
        if format == "jepsen-log":
            pieces.insert(0, "INFO  jepsen.core - Nodes are up\n")
        recording = Recording(tmp_path / format, pieces)
        found, result, end = follow(
            find("kv" if format == "porcupine-kv" else "register"),
            recording.path,
            clock=recording.clock,
            sleep=recording.sleep,
        )
        assert (found.format, result.verdict, end) == (format, Verdict.VALID, StopReason.INTERRUPT)
        assert [op.outcome for op in found.operations] == [Outcome.OK, Outcome.PENDING]


IDLE = [""] * 2 * IDLE_POLLS

LOST_WRITES = {
    "register": [("write", 1, 1), ("read", None, 2)],
    "queue": [("enqueue", 1, None), ("dequeue", None, None)],
    "log": [("append", "a", 1), ("size", None, 0)],
    "logs": [("append", ["x", "a"], 1), ("size", ["x", None], 0)],
}
"""For each model, two calls in sequence of which the second has an impossible reply."""


def lost_write(name: str, *, is_timed: bool) -> list[dict[str, Any]]:
    records = [
        {"process": 0, "type": kind, "f": f, "value": value}
        for f, request, reply in LOST_WRITES[name]
        for kind, value in (("invoke", request), ("ok", reply))
    ]
    return [record | {"time": 10 * n} for n, record in enumerate(records)] if is_timed else records


@pytest.mark.parametrize("name", LOST_WRITES)
@pytest.mark.parametrize("layout", ["json lines", "edn", "history.txt", "jepsen.log"])
def test_without_times_a_violation_in_the_last_line_stops_following(name: str, layout: str, tmp_path: Path) -> None:
    recording = Recording(tmp_path / "history", [LAYOUTS[layout](lost_write(name, is_timed=False)), *IDLE], POLL_S)
    assert recording.followed(find(name)) == (Verdict.INVALID, StopReason.VIOLATION)
    assert recording.messages == []


def test_a_violation_in_the_last_line_of_porcupine_or_an_early_log_stops_following(tmp_path: Path) -> None:
    early = "INFO  jepsen.util - 0\t:invoke\t:read\tnil\nINFO  jepsen.util - 0\t:ok\t:read\t3\n"
    get = '{{:process 0, :type :{}, :f :get, :key "k", :value {}}}\n'.format
    for name, text in (("register", early), ("kv", get("invoke", "nil") + get("ok", '"3"'))):
        assert Recording(tmp_path / name, [text, *IDLE]).followed(find(name)) == (Verdict.INVALID, StopReason.VIOLATION)


@pytest.mark.parametrize("name", LOST_WRITES)
@pytest.mark.parametrize("layout", ["json lines", "edn"])
def test_following_reports_why_the_last_reply_is_undecided(name: str, layout: str, tmp_path: Path) -> None:
    """Any later record ends the wait, also one that is not an operation."""
    render, later = LAYOUTS[layout], {"process": "nemesis", "type": "info", "f": "heal", "time": 31}
    pieces = [render(lost_write(name, is_timed=True)), *IDLE, render([later]), *IDLE]
    recording = Recording(tmp_path / "history", pieces, POLL_S)
    assert recording.followed(find(name)) == (Verdict.INVALID, StopReason.VIOLATION)
    assert recording.written > len(IDLE) + 1
    assert recording.messages == [
        "invalid so far, but a call at time 30 could still explain the reply in line 4: "
        "waiting for a record with a later time, the end-of-run mark or Ctrl-C"
    ]


def test_a_call_at_the_same_instant_explains_the_last_line(tmp_path: Path) -> None:
    write = {"process": 1, "type": "invoke", "f": "write", "value": 2, "time": 30}
    pieces = [json_lines(lost_write("register", is_timed=True)), *IDLE, json_lines([write]), *IDLE]
    recording = Recording(tmp_path / "history", pieces)
    assert recording.followed(find("register")) == (Verdict.VALID, StopReason.INTERRUPT)
    assert len(recording.messages) == 1


def test_an_idle_valid_history_prints_nothing(tmp_path: Path) -> None:
    recording = Recording(tmp_path / "history", [*register_lines(2, 2), *IDLE])
    assert (recording.followed(find("register")), recording.messages) == ((Verdict.VALID, StopReason.INTERRUPT), [])


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("".join(register_lines(1)).rstrip(), "line 6 is not read yet: waiting for its newline"),
        ("starting up\n", "the format is not recognized yet: waiting for the first record"),
    ],
)
def test_following_reports_why_text_is_not_read(text: str, message: str, tmp_path: Path) -> None:
    recording = Recording(tmp_path / "history", [text, *IDLE])
    with suppress(HistoryError):  # at the interrupt, for the file of no format
        recording.followed(find("register"))
    assert recording.messages == [message]


@pytest.mark.parametrize("layout", ["json array", "edn vector"])
def test_the_end_of_the_list_of_records_stops_following(layout: str, tmp_path: Path) -> None:
    recording = Recording(tmp_path / "history", [LAYOUTS[layout](lost_write("register", is_timed=True))])
    assert recording.followed(find("register")) == (Verdict.INVALID, StopReason.MARK)


@pytest.mark.long
@pytest.mark.parametrize("name", ["register", "queue", "log"])
def test_unordered_times_give_the_verdict_of_the_whole_file(name: str, tmp_path: Path) -> None:
    """Each client's lines are written together, so that most prefixes lack calls that explain their replies."""
    model, seen = find(name), set()
    for seed in range(40):
        *records, mark = map(json.loads, lines_of(operations := drawn(name, seed)))
        records.sort(key=lambda record: -record["process"])
        times = [record["time"] for record in records]
        first = next((n for n in range(1, len(times)) if times[n] < times[n - 1]), None)
        if first is None:
            continue
        lines = [json_lines([record | {"index": None}]) for record in (*records, mark)]
        recording = Recording(tmp_path / "history", ["".join(lines[: first + 1]), *lines[first + 1 :]])
        verdict, end = recording.followed(model)
        assert (verdict, end) == (check(model, operations).verdict, StopReason.MARK), seed
        assert recording.messages == [] or recording.messages[0].startswith(
            f"time goes backward in line {first + 1}"
        ), seed
        seen.add(verdict)
    assert {Verdict.VALID, Verdict.INVALID} <= seen


def test_following_unordered_times_reports_a_violation_and_waits(tmp_path: Path) -> None:
    early = {"process": 1, "type": "invoke", "f": "read", "time": 29}
    recording = Recording(tmp_path / "history", [json_lines([*lost_write("register", is_timed=True), early]), *IDLE])
    assert recording.followed(find("register")) == (Verdict.INVALID, StopReason.INTERRUPT)
    assert [line.partition(",")[0] for line in recording.messages] == ["time goes backward in line 5", "invalid so far"]


def test_checks_take_at_most_half_of_the_time(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A check that takes 5 s is not made again before 5 s have passed."""
    calls = [Operation(n, n, 2 * n, 2 * n + 1, ("generate", None), n) for n in range(30)]
    recording = Recording(tmp_path / "history.jsonl", lines_of(calls), step_s=1.0)
    began: list[float] = []

    def slow(*arguments: Any, **options: Any) -> Any:
        began.append(recording.now_s)
        recording.now_s += 5.0
        return check_part(*arguments, **options)

    monkeypatch.setattr("linearizability.online.check_scheduler.check_part", slow)
    recording.followed(find("unique-ids"))
    pauses = [later - earlier - 5.0 for earlier, later in pairwise(began)]
    assert len(pauses) > 5
    assert min(pauses) >= 5.0


def test_following_rejects_unsupported_input(tmp_path: Path) -> None:
    path = tmp_path / "history"
    register = find("register")
    damaged = Recording(path, [*register_lines(2)[:2], "{}\n"])
    with pytest.raises(HistoryError, match="line 3: the record has no 'process'"):
        damaged.followed(register)
    with pytest.raises(HistoryError, match="not recognised as any"):
        Recording(path, ["?" * 70_000 + "\n"]).followed(register)
    with pytest.raises(HistoryError, match="the file is empty"):
        Recording(path, []).followed(register)
    with pytest.raises(HistoryError, match="unknown format 'xml'"):
        Recording(path, []).followed(register, "xml")
    shrinking = Recording(path, register_lines(2))
    sleep = shrinking.sleep

    def cut(seconds: float) -> None:
        sleep(seconds)
        if shrinking.written == 4:
            path.write_text("")

    with pytest.raises(HistoryError, match=r"the file shrank from \d+ bytes to 0"):
        follow(register, path, clock=shrinking.clock, sleep=cut)


@pytest.mark.long
@pytest.mark.parametrize("values", [(2, 2), (2, 1)])
def test_ctrl_c_stops_the_following_command(values: tuple[int, ...], tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    path.write_text("".join(register_lines(*values)))
    command = [sys.executable, "-P", "-m", "linearizability", str(path), "--model", "register", "--follow", "--json"]
    with (
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process,
        ExitStack() as end,
    ):
        end.callback(process.kill)  # it follows for ever, should anything here fail
        assert process.stderr is not None
        assert process.stderr.readline().startswith(f"following {path}; press Ctrl-C to stop")
        process.send_signal(signal.SIGINT)
        reported, message = process.communicate(timeout=60)
    found = json.loads(reported)
    assert "Traceback" not in message
    assert (found["verdict"], process.returncode) == (("valid", 0) if values == (2, 2) else ("invalid", 1))
    assert found["followed_to"] == "interrupt"


@pytest.mark.parametrize("is_keyed", [False, True])
@pytest.mark.parametrize("initial", [None, ["a"]])
@pytest.mark.parametrize("reads_first", [False, True])
@pytest.mark.parametrize("is_lost", [False, True])
def test_a_read_of_a_set_sees_its_initial_and_added_elements(is_keyed, initial, reads_first, is_lost, tmp_path):
    def keyed(value: Any) -> Any:
        return ["k", value] if is_keyed else value

    before = initial or []
    calls = [(("read", keyed(None)), keyed(before))] if reads_first else []
    calls += [(("add", keyed("b")), None), (("read", keyed(None)), keyed(before if is_lost else [*before, "b"]))]
    calls += [(("contains", keyed("c")), False)]
    model = Keyed(find("set"), "0") if is_keyed else find("set")
    ended = Recording(tmp_path / "history", lines_of(sequence(*calls))).followed(model, initial=initial)
    assert ended == ((Verdict.INVALID, StopReason.VIOLATION) if is_lost else (Verdict.VALID, StopReason.MARK))


def edn_calls(*calls: tuple[str, str, str]) -> list[str]:
    """The two lines of each call, given as its name, request and reply."""
    record = "{{:process 0, :type :{}, :f :{}, :value {}}}\n".format
    return [record("invoke", f, request) + record("ok", f, reply) for f, request, reply in calls]


@pytest.mark.parametrize(
    ("last", "ended"), [("2", (Verdict.VALID, StopReason.INTERRUPT)), ("3", (Verdict.INVALID, StopReason.VIOLATION))]
)
def test_initial_keys_are_matched_as_they_appear(last, ended, tmp_path):
    pieces = edn_calls(("txn", "[[:r :a nil]]", "[[:r :a 1]]"), ("txn", "[[:r :b nil]]", f"[[:r :b {last}]]"))
    recording = Recording(tmp_path / "history", [*pieces, *IDLE])
    assert recording.followed(find("multi-register"), initial={"a": 1, "b": 2}) == ended


@pytest.mark.long
def test_a_long_history_that_needs_a_partition_is_rejected(tmp_path):
    calls = edn_calls(*[("write", "[1 5]", "[1 5]")] * MAX_RECHECK_OPERATIONS, ("read", "[2 nil]", "[2 nil]"))
    with pytest.raises(HistoryError, match="--partition 0"):
        Recording(tmp_path / "history", ["".join(calls), *IDLE]).followed(find("register"))
