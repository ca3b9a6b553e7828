"""Reading damaged trace files, and the output and exit codes of ``telegraft model trace``."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from telegraft.model_checks.cli import model_app
from telegraft.model_checks.conformance.traces.reader import InvalidTraceFile, TraceFile, find_trace_files
from telegraft.model_checks.conformance.traces.tests.recorded_world import RecordedWorld, eventful
from telegraft.model_checks.conformance.traces.validation import validate


@pytest.fixture(scope="module")
def world() -> RecordedWorld:
    return eventful()[0]


def starts(lines: list[bytes]) -> list[int]:
    return [at for at, line in enumerate(lines) if b'"record":"start"' in line]


def corrupted(world: RecordedWorld, folder: Path, spoil: Callable[[list[bytes]], Any]) -> Path:
    """The trace files, with something done to that of the node that has had most lives. Returns that file."""
    world.write(folder)
    node = max(world.lines, key=lambda node: len(starts(world.lines[node])))
    lines = list(world.lines[node])
    assert len(starts(lines)) > 1
    spoil(lines)
    path = folder / f"node-{node}.jsonl"
    path.write_bytes(b"".join(lines))
    return path


@pytest.mark.long
def test_a_line_torn_by_a_kill_is_skipped(world: RecordedWorld, tmp_path: Path) -> None:
    """At the end of the file, and where the next life begins: what it told had not left the process."""

    def tear(lines: list[bytes]) -> None:
        lines.append(lines[-1].replace(b'"seq":', b'"seq":1')[:50])
        lines.insert(starts(lines)[1], lines[1][:40] + b"\n")

    corrupted(world, tmp_path, tear)
    result = validate([tmp_path])
    assert (result.verdict, result.torn_lines) == ("valid", 2)


def test_a_torn_line_elsewhere_is_reported(world: RecordedWorld, tmp_path: Path) -> None:
    path = corrupted(world, tmp_path, lambda lines: lines.insert(7, lines[7][:40] + b"\n"))
    with pytest.raises(InvalidTraceFile, match=rf"{path}:8: invalid JSON.*not followed by a restart"):
        validate([tmp_path])


@pytest.mark.parametrize(
    ("old", "new", "explanation"),
    [
        (b'"type":"Tick"', b'"type":"Tock"', "unknown event 'Tock'"),
        (b'"record":"step"', b'"record":"stop"', "Invalid value 'stop'"),
        (b'"node":', b'"knot":', "missing required field `node`"),
        (b'"seq":', b'"seq"', "invalid JSON"),
        (b'"role":"', b'"role":7,"x":"', "Expected `str`, got `int`"),
        (b'"type":"Tick"', b'"kind":"Tick"', "missing field 'type'"),
        (b'"type":"Tick"', b'"type":"Persisted","sequence":"x"', "Expected `int`, got `str`"),
    ],
)
def test_an_invalid_record_is_reported_with_file_and_line(
    world: RecordedWorld, old: bytes, new: bytes, explanation: str, tmp_path: Path
) -> None:
    at = 0

    def spoil(lines: list[bytes]) -> None:
        nonlocal at
        at = next(at for at, line in enumerate(lines) if at > 5 and b'"type":"Tick"' in line)
        lines[at] = lines[at].replace(old, new, 1)

    path = corrupted(world, tmp_path, spoil)
    with pytest.raises(InvalidTraceFile) as raised:
        validate([tmp_path])
    assert str(raised.value).startswith(f"{path}:{at + 1}: ")
    assert explanation in str(raised.value)


def test_an_unsupported_format_is_reported(world: RecordedWorld, tmp_path: Path) -> None:
    def spoil(lines: list[bytes]) -> None:
        lines[0] = lines[0].replace(b'"format":1', b'"format":2')

    corrupted(world, tmp_path, spoil)
    with pytest.raises(InvalidTraceFile, match="unsupported format 2; expected 1"):
        validate([tmp_path])


def test_files_that_do_not_belong_together_are_rejected(world: RecordedWorld, tmp_path: Path) -> None:
    one, two, *_ = world.write(tmp_path)
    one.rename(tmp_path / "a.jsonl")
    (tmp_path / "b.jsonl").write_bytes((tmp_path / "a.jsonl").read_bytes())
    with pytest.raises(InvalidTraceFile, match="another trace of node 1"):
        validate([tmp_path / "a.jsonl", tmp_path / "b.jsonl"])
    two.write_bytes(two.read_bytes().replace(b'"cluster":"world"', b'"cluster":"other"'))
    with pytest.raises(InvalidTraceFile, match=r"several clusters: world \(.*\), other"):
        validate([tmp_path / "a.jsonl", two])
    two.write_bytes((tmp_path / "a.jsonl").read_bytes() + two.read_bytes())
    with pytest.raises(InvalidTraceFile, match="a record of node 2 in the trace of node 1"):
        validate([two])


def test_an_initial_member_without_voters_is_rejected(world: RecordedWorld, tmp_path: Path) -> None:
    def spoil(lines: list[bytes]) -> None:
        lines[0] = lines[0].replace(b'"voters":[1,2,3]', b'"voters":[]')

    path = corrupted(world, tmp_path, spoil)
    with pytest.raises(InvalidTraceFile, match=rf"{path}:1: group.voters is empty, but node \d is an initial member"):
        validate([tmp_path])


def test_a_trace_without_a_start_record_is_rejected(world: RecordedWorld, tmp_path: Path) -> None:
    corrupted(world, tmp_path, lambda lines: lines.pop(0))
    with pytest.raises(InvalidTraceFile, match="the beginning is missing"):
        validate([tmp_path])


@pytest.mark.long
def test_folders_stand_for_their_traces(world: RecordedWorld, tmp_path: Path) -> None:
    run = tmp_path / "run"
    (run / "traces").mkdir(parents=True)
    world.write(run / "traces")
    (run / "history.jsonl").write_text("this is no trace\n")
    assert [path.name for path in find_trace_files([run])] == ["node-1.jsonl", "node-2.jsonl", "node-3.jsonl"]
    cluster = tmp_path / "cluster"
    for node in world.lines:
        (cluster / f"node-{node}").mkdir(parents=True)
        (cluster / f"node-{node}" / "trace.jsonl").write_bytes(b"".join(world.lines[node]))
    assert validate([run]).actions == validate([cluster]).actions
    (tmp_path / "empty").mkdir()
    with pytest.raises(InvalidTraceFile, match="record some with --trace"):
        find_trace_files([tmp_path / "empty"])


def test_an_unreadable_folder_of_a_node_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for node in ("node-1", "node-2"):
        (tmp_path / node).mkdir()
        (tmp_path / node / "trace.jsonl").touch()

    def iterdir(folder: Path, allowed: Any = Path.iterdir) -> Any:
        if folder.name == "node-2":
            raise PermissionError(13, "Permission denied")
        return allowed(folder)

    monkeypatch.setattr(Path, "iterdir", iterdir)
    with pytest.raises(InvalidTraceFile, match="node-2: cannot be read: Permission denied"):
        find_trace_files([tmp_path])


def test_a_line_beyond_the_limit_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("telegraft.model_checks.conformance.traces.reader.MAX_LINE_BYTES", 1 << 20)
    (tmp_path / "node-1.jsonl").write_bytes(bytes(3 << 20))
    with pytest.raises(InvalidTraceFile, match="jsonl:1: the line is longer than 1 MiB"):
        validate([tmp_path])


@pytest.mark.parametrize(
    ("command", "explanation"),
    [
        ("telegraft demo --seed 7", "Run it again with --trace: telegraft demo --seed 7 --trace$"),
        ("telegraft demo --seed 7 --trace", "have written no traces; their logs are in nodes/"),
        ("telegraft harness day --seed 7", "a day records no traces"),
    ],
)
def test_a_run_without_traces_explains_how_to_record_them(command: str, explanation: str, tmp_path: Path) -> None:
    (tmp_path / "replay.txt").write_text(f"{command}\n\nRuns it again\n")
    (tmp_path / "history.jsonl").write_text('{"index":0,"time":1}\n')
    with pytest.raises(InvalidTraceFile, match=explanation):
        find_trace_files([tmp_path])
    with pytest.raises(InvalidTraceFile, match="cannot be read"):
        validate([tmp_path / "nothing.jsonl"])


def test_recorded_steps_round_trip(world: RecordedWorld, tmp_path: Path) -> None:
    """Nothing that a client wrote is in a trace, and everything else comes back as it was."""
    paths = world.write(tmp_path)
    events = [line.body for path in paths for line in TraceFile(path)]
    assert len(events) == sum(len(lines) for lines in world.lines.values())
    payloads = {entry.payload for entry in world.committed if entry.payload}
    assert payloads
    text = b"".join(path.read_bytes() for path in paths)
    assert not [payload for payload in payloads if b'"' + payload + b'"' in text]


# --- the command -----------------------------------------------------------------------------------------------------


def run(*arguments: str) -> tuple[int, str, str]:
    done = CliRunner().invoke(model_app, ["trace", *arguments])
    return done.exit_code, done.stdout, done.stderr


@pytest.mark.long
def test_the_command_reports_valid(world: RecordedWorld, tmp_path: Path) -> None:
    world.write(tmp_path)
    code, out, _ = run(str(tmp_path))
    assert (code, out.startswith("valid: every record is a step")) == (0, True)
    code, out, err = run(str(tmp_path), "--json")
    explanation = json.loads(out)
    assert (code, explanation["verdict"], explanation["frontier"]) == (0, "valid", [])
    assert explanation["explained"] == explanation["records"] == sum(len(lines) for lines in world.lines.values())
    assert err.startswith("valid: ")


@pytest.mark.long
def test_the_command_reports_invalid(world: RecordedWorld, tmp_path: Path) -> None:
    path = corrupted(
        world, tmp_path, lambda lines: lines.__setitem__(10, lines[10].replace(b'"after":{', b'"after":{"round":9,'))
    )
    code, out, _ = run(str(tmp_path))
    assert code == 1
    assert out.startswith("invalid: node ")
    assert f"{path}:11" in out
    assert "actions that it might be, and why each does not fit:" in out
    code, out, _ = run(str(tmp_path), "--json")
    explanation = json.loads(out)
    assert (code, explanation["verdict"]) == (1, "invalid")
    (wrong,) = [stop for stop in explanation["frontier"] if stop["kind"] == "wrong"]
    assert {refusal["action"] for refusal in wrong["refusals"]} > {"no action"}
    assert all(refusal["why"] for refusal in wrong["refusals"])


def test_the_command_reports_unknown(tmp_path: Path) -> None:
    (tmp_path / "node-1.jsonl").touch()
    assert run(str(tmp_path))[0] == 3
    code, out, _ = run(str(tmp_path), "--json")
    assert (code, json.loads(out)["verdict"]) == (3, "unknown")


def test_the_command_reports_what_it_cannot_read(tmp_path: Path) -> None:
    code, out, err = run(str(tmp_path / "nothing.jsonl"), "--json")
    assert (code, json.loads(out)["verdict"]) == (2, "unknown")
    assert "nothing.jsonl: cannot be read" in err
