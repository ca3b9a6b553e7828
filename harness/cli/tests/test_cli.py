"""Usage errors of the harness commands, and their messages."""

import signal
from pathlib import Path
from pkgutil import resolve_name
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
import trio
import typer
from typer.testing import CliRunner

from telegraft.harness.chat.clients import ChatUnderTest
from telegraft.harness.chat.day.clients import DayUnderTest
from telegraft.harness.chat.day.params import DayParams
from telegraft.harness.chat.params import ChatParams
from telegraft.harness.cli import demo, execution, register, replay, run
from telegraft.harness.faults.schedule import Schedule, draw_schedule
from telegraft.harness.params.base import DEFAULT_FAULTS, KINDS
from telegraft.harness.run import one_run
from telegraft.harness.saved_runs.run_folder import create
from telegraft.model_checks.mutants.demo_bug_names import DEMONSTRATED

app = typer.Typer()
register(app)
runner = CliRunner(env={"COLUMNS": "400", "NO_COLOR": "1"})


def test_an_unknown_bug_lists_the_valid_ones() -> None:
    result = runner.invoke(app, ["demo", "--bug", "stale-reads"])
    assert result.exit_code == 2
    assert "did you mean stale-read?" in result.output
    assert all(bug in result.output for bug in DEMONSTRATED)
    assert result.stdout == ""


def test_an_unknown_fault_family_lists_the_valid_ones() -> None:
    result = runner.invoke(app, ["harness", "run", "--faults", "kill,plague"])
    assert result.exit_code == 2
    assert "plague" in result.output
    assert all(name in result.output for name in DEFAULT_FAULTS)


@pytest.mark.parametrize(
    "arguments",
    [
        ["demo", "--duration", "1"],
        ["demo", "--nodes", "0"],
        ["demo", "--seed", "-1"],
        ["demo", "--seed", "x"],
        ["harness", "run", "--name", "../x"],
        ["harness", "run", "--clients", "0"],
    ],
)
def test_values_out_of_range_are_usage_errors(arguments: list[str]) -> None:
    result = runner.invoke(app, arguments)
    assert result.exit_code == 2
    assert "Traceback" not in result.output


@pytest.mark.parametrize("command", ["replay", "report"])
@pytest.mark.parametrize("what", ["an-empty-folder", "a-file", "nothing"])
def test_an_invalid_run_folder_is_named(command: str, what: str, tmp_path: Path) -> None:
    named = tmp_path / what
    if what == "an-empty-folder":
        named.mkdir()
    elif what == "a-file":
        named.write_text("")
    result = runner.invoke(app, ["harness", command, str(named)])
    assert result.exit_code == 2, result.exception
    assert what in result.output
    assert "expected a run folder" in result.output
    assert isinstance(result.exception, SystemExit)
    assert result.stdout == ""


@pytest.mark.parametrize(("command", "file"), [("replay", "params.json"), ("report", "verdict.json")])
def test_a_file_of_a_run_that_cannot_be_read_is_named(command: str, file: str, tmp_path: Path) -> None:
    (tmp_path / file).mkdir()
    result = runner.invoke(app, ["harness", command, str(tmp_path)])
    assert result.exit_code == 2, result.exception
    assert f"{file} cannot be read" in result.output


@pytest.mark.parametrize(
    ("params", "kind"),
    [(DayParams(seed=4, duration_scale=0.5), DayUnderTest), (ChatParams(name="mine", seed=4), ChatUnderTest)],
)
def test_a_replay_uses_the_run_kind_of_the_folder(
    params: ChatParams, kind: type, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked: list[Any] = []

    def execute_run(*given: Any, **options: Any) -> int:
        asked.append(((given[0], given[2]), resolve_name(KINDS[given[0].kind].system)))
        return 0

    monkeypatch.setattr(replay, "execute_run", execute_run)
    folder = create(tmp_path, params, draw_schedule(params)).path
    assert runner.invoke(app, ["harness", "replay", str(folder), "--out", str(tmp_path)]).exit_code == 0
    assert asked == [((params, tmp_path), kind)]


def test_an_out_that_is_a_file_is_reported(tmp_path: Path) -> None:
    taken = tmp_path / "runs"
    taken.write_text("")
    result = runner.invoke(app, ["demo", "--out", str(taken), "--duration", "2"])
    assert result.exit_code == 2
    assert "--out" in result.output


def test_ctrl_c_after_the_verdict_is_not_a_failure(tmp_path, monkeypatch):
    async def restart_for_guests(*_given):
        async with trio.open_nursery():
            signal.raise_signal(signal.SIGINT)
            await trio.sleep_forever()

    monkeypatch.setattr(demo, "restart_for_guests", restart_for_guests)
    demo._restart_for_guests(tmp_path)


@pytest.mark.parametrize("mistake", ["--out file", "--system missing.py", "--faults kil", "--duration soon"])
def test_a_run_that_cannot_start_replaces_the_ci_reports_of_an_earlier_one(tmp_path, monkeypatch, mistake):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "file").touch()
    junit = tmp_path / "junit.xml"
    junit.write_text("an earlier, valid run")
    result = runner.invoke(app, ["harness", "run", *mistake.split(), "--junit", str(junit)])
    assert result.exit_code == 2
    assert '<error type="unknown" message="the command ended without a verdict' in junit.read_text()


def test_a_ci_report_that_cannot_be_written_is_refused_before_the_run(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    options = ["--out", str(tmp_path / "runs"), "--markdown", str(tmp_path / "file" / "summary.md")]
    result = runner.invoke(app, ["harness", "run", *options])
    assert result.exit_code == 2
    assert "summary.md cannot be written" in result.output
    assert not (tmp_path / "runs").exists()


def test_a_replay_runs_the_recorded_schedule(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(one_run, "Run", Mock(side_effect=OSError("the disk is full")))
    params = ChatParams(seed=7, duration_s=12)
    recorded = create(tmp_path / "old", params, Schedule(7, 12.0, draw_schedule(params).faults[:1]))
    runner.invoke(app, ["harness", "replay", str(recorded.path), "--out", str(tmp_path)])
    assert (tmp_path / "latest" / "schedule.json").read_bytes() == recorded.schedule.read_bytes()


def test_the_options_that_shape_faults_reach_the_run_and_its_replay_command(tmp_path, monkeypatch):
    seen = []
    monkeypatch.setattr(run, "execute_run", lambda params, *_, **__: seen.append(params) or 0)
    options = "--targets leader,all --fault-duration 0.5..4 --unsynced-loss random --file-system ext4"
    assert runner.invoke(app, ["harness", "run", *options.split()]).exit_code == 0
    assert runner.invoke(app, seen[0].replay_command(tmp_path).split()[1:]).exit_code == 0
    first, second = seen
    assert (first.targets, first.fault_duration_s) == (("leader", "all"), (0.5, 4))
    assert (first.lose_unsynced, first.unsynced_loss) == (True, "random")
    assert second == first

    (tmp_path / "faults.json").write_text('[{"family": "pause"}]')
    assert runner.invoke(app, ["harness", "run", "--schedule", str(tmp_path / "faults.json")]).exit_code == 0
    assert [fault.family for fault in draw_schedule(seen[2]).faults] == ["pause"]
    folder = create(tmp_path, seen[2], draw_schedule(seen[2]))
    assert (folder.path / "replay.txt").read_text().startswith(f"telegraft harness replay {folder.path} ")


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("--targets boss", "invalid target 'boss'; expected any of leader"),
        ("--fault-duration 1-2", "such as 0.5..4"),
        ("--fault-duration 1..", "such as 0.5..4"),
        ("--fault-duration 4..2", "invalid fault duration 4..2"),
        ("--faults corrupt-file --nodes 2", "corrupt-file damages only a minority"),
        ("--faults none --targets all", "require faults"),
        ("--system chat --faults kill --fault-ports peer", "only link faults"),
        ("--fault-duration nan", "invalid fault duration"),
        ("--fault-ports peer", "--fault-ports requires --system"),
        ("--file-system ext4 --faults kill", "requires --lose-unsynced"),
        ("--unsynced-loss some", "random"),
        ("--unsynced-loss all --faults pause", "requires the kill fault"),
        ("--schedule missing.json", "missing.json cannot be read"),
        ("--schedule missing.json --faults kill", "remove --faults"),
    ],
)
def test_a_mistake_in_the_options_of_a_run_is_named(line, message):
    result = runner.invoke(app, ["harness", "run", *line.split()])
    assert (result.exit_code, message in result.output) == (2, True), result.output


@pytest.mark.long
@pytest.mark.parametrize(
    ("words", "function"),
    [
        ("run --seeds 3 --nodes 5", "telegraft.harness.cli.run.execute_campaign"),
        ("simulate --seeds 3", "telegraft.harness.cli.simulate.simulate"),
    ],
)
def test_a_campaign_is_named_after_its_arguments(words: str, function: str, monkeypatch: pytest.MonkeyPatch) -> None:
    campaign = Mock(return_value=0)
    monkeypatch.setattr(function, campaign)
    runner.invoke(app, ["harness", *words.split(), "--jobs", "1"])
    assert sorted(campaign.call_args.kwargs["name"].split()) == sorted(words.split())


def test_wrapping_puts_no_command_of_github_actions_at_the_start_of_a_line(monkeypatch: pytest.MonkeyPatch) -> None:
    def show(_result: Any, _command: Any, console: Any, _replayed: Any) -> None:
        console.print("x" * (console.width - 1), "::error::of an action")

    outcome = Mock(exit_code=0, result=Mock(verdict="valid", replay=""))
    monkeypatch.setattr(execution, "run", AsyncMock(return_value=outcome))
    monkeypatch.setattr(execution, "show", show)
    for name in ("details_text", "headline_text"):
        monkeypatch.setattr(execution, name, Mock(return_value=""))
    assert runner.invoke(app, ["harness", "run"]).stdout.splitlines()[1:] == ["\\::error::of an action"]
