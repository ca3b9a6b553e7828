"""``telegraft model check``: exit codes, JSON output and usage errors."""

import json
import re
import signal
from dataclasses import replace
from typing import Any

import pytest
from typer.testing import CliRunner, Result

from telegraft.model_checks import profiles
from telegraft.model_checks.cli import model_app
from telegraft.model_checks.cli.check import free_cores
from telegraft.model_checks.explorer.search import bounded_memory
from telegraft.model_checks.explorer.tests.toys import NO_LEADER
from telegraft.model_checks.explorer.transitions.transition_system import ExplorerError, WorkerLost
from telegraft.spec import raft_tla
from telegraft.spec.language import Always


def run(*arguments: str) -> Result:
    return CliRunner().invoke(model_app, ["check", *arguments])


def answer(*arguments: str) -> dict[str, Any]:
    result = run(*arguments, "--json")
    found: dict[str, Any] = json.loads(result.stdout)
    assert result.stdout.count("\n") == 1
    assert result.stderr
    return found


RAFT_TLA = ("--profile", "raft-tla", "--servers", "2", "--values", "1", "--max-term", "2", "--max-log", "1")


@pytest.mark.long
def test_raft_tla_profile_has_the_expected_state_count() -> None:
    found = answer(*RAFT_TLA, "--max-messages", "2")
    assert found["verdict"] == "valid"
    assert found["exhaustive"] is True
    assert (found["distinct"], found["generated"], found["depth"]) == (13479, 134721, 32)
    assert found["seconds"] > 0
    assert sum(found["actions"].values()) == found["generated"] - 1
    assert sum(found["new"].values()) == found["distinct"] - 1
    assert found["idle_actions"] == ["DropStaleResponse"]
    assert found["cut"] == {
        "max_log": 2474,
        "max_messages": 6314,
        "max_term": 23910,
        "one of each message": 25784,
    }
    assert answer(*RAFT_TLA, "--max-messages", "2", "--symmetry")["distinct"] == 6763


def test_constants_and_features_are_reported_by_name() -> None:
    constants = answer("--profile", "prevote", "--max-states", "1")["constants"]
    assert constants["standing"] == [1, 2]
    assert constants["features"]["pre_vote"] is True
    assert constants["features"]["fsync"] is False


@pytest.mark.long
def test_two_phase_profile_accepts_any_size() -> None:
    assert answer("--profile", "two-phase-3")["distinct"] == 288
    assert answer("--profile", "two-phase-4", "--direct")["distinct"] == answer("--profile", "two-phase-4")["distinct"]


def test_text_report_shows_the_verdict_and_counts() -> None:
    result = run(*RAFT_TLA, "--max-messages", "1")
    assert result.exit_code == 0
    assert "EXHAUSTIVE" in result.stdout
    assert "NEVER HAPPENED" in result.stdout
    result = run(*RAFT_TLA, "--max-messages", "2", "--max-states", "100")
    assert result.exit_code == 3
    assert "BOUNDED" in result.stdout
    result = run("--profile", "list")
    assert result.exit_code == 0
    assert "raft-tla" in result.stdout


@pytest.mark.long
def test_unknown_exits_with_3() -> None:
    for arguments in (
        ("--max-states", "100"),
        ("--deadline", "0"),
        ("--max-depth", "5"),
        ("--simulate", "3", "--seed", "7"),
        ("--max-log", "0", "--memory", "100K", "--max-messages", "3"),
    ):
        result = run(*RAFT_TLA, *arguments, "--json")
        assert result.exit_code == 3, arguments
        assert json.loads(result.stdout)["verdict"] == "unknown"


@pytest.mark.long
def test_same_seed_gives_the_same_runs() -> None:
    def runs(seed: str) -> dict[str, Any]:
        found = answer(*RAFT_TLA, "--simulate", "20", "--seed", seed, "--weight", "Restart=0.1")
        return {**found, "seconds": 0}

    assert runs("1") == runs("1")
    assert runs("1") != runs("2")


@pytest.mark.long
def test_a_violation_exits_with_1(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(raft_tla, "properties", lambda c: (NO_LEADER,))
    result = run(*RAFT_TLA, "--max-messages", "2")
    assert result.exit_code == 1
    assert result.stdout.startswith('invalid: "NoLeader" fails after 9 steps\n')
    assert "server 1: BecomeLeader(1)" in result.stdout
    found = answer(*RAFT_TLA, "--max-messages", "2", "--symmetry")
    assert found["violated"] == "NoLeader"
    assert len(found["counterexample"]) == 9


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (("--profile", "nope"), "two-phase-N"),
        (("--profile", "two-phase-99"), "two-phase-N"),
        (("--profile", "two-phase-3", "--servers", "3"), "--servers"),
        (("--profile", "raft-tla", "--memory", "much"), "512M"),
        (("--profile", "raft-tla", "--memory", "1"), "out of range"),
        (("--profile", "raft-tla", "--size", "huge"), "deep"),
        (("--profile", "raft-tla", "--simulate", "3", "--depth-first"), "choose one"),
        (("--profile", "raft-tla", "--simulate", "3", "--jobs", "2"), "workers"),
        (("--profile", "raft-tla", "--simulate", "3", "--weight", "Timeout"), "Timeout=0.1"),
        (("--profile", "raft-tla", "--simulate", "3", "--weight", "=1"), "Timeout=0.1"),
        (("--profile", "raft-tla", "--simulate", "3", "--weight", "Timeout=nan"), "invalid weight nan for Timeout"),
        (("--profile", "raft-tla", "--simulate", "3", "--weight", "Timeout=inf"), "invalid weight inf for Timeout"),
        (
            ("--profile", "raft-tla", "--simulate", "3", "--weight", "Timeout=1e308"),
            "invalid weight 1e+308 for Timeout",
        ),
        (("--profile", "raft-tla", "--simulate", "3", "--weight", "Timeout=-1"), "invalid weight -1 for Timeout"),
        (
            ("--profile", "raft-tla", "--simulate", "3", "--weight", "Foo=1"),
            "unknown action Foo; expected one of Restart, Timeout",
        ),
        (
            ("--profile", "raft-tla", "--simulate", "3", "--weight", "Timeout=1", "--weight", "Timeout=2"),
            "the weight of Timeout is given twice",
        ),
        (("--profile", "raft-tla", "--weight", "Timeout=0.1"), "--simulate"),
        (("--profile", "raft-tla", "--depth-first", "--weight", "Timeout=0.1"), "--simulate"),
        (("--profile", "raft-tla", "--jobs", "1000"), "invalid number of workers 1000"),
        (("--profile", "liveness-membership", "--servers", "2"), "server 3; use more servers"),
    ],
)
def test_a_usage_error_exits_with_2(arguments: tuple[str, ...], words: str) -> None:
    result = run(*arguments)
    assert result.exit_code == 2
    assert words in result.stderr


def test_more_memory_than_there_is_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bounded_memory, "physical_memory_bytes", lambda: 1 << 30)
    result = run("--profile", "two-phase-3", "--memory", "2G")
    assert result.exit_code == 2
    assert "2,147,483,648 bytes of memory requested, but this machine has 1,073,741,824" in result.stderr


def test_memory_that_the_system_does_not_give_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    def refusing(kind: str, data: bytes) -> Any:
        raise MemoryError

    monkeypatch.setattr(bounded_memory, "array", refusing)
    result = run("--profile", "two-phase-3", "--memory", "1M")
    assert result.exit_code == 2
    assert "cannot allocate 1,048,576 bytes of memory; use a lower limit" in result.stderr


def test_a_search_that_runs_out_of_memory_is_unknown(monkeypatch: pytest.MonkeyPatch) -> None:
    def exhausting(*arguments: Any, **options: Any) -> None:
        raise MemoryError

    monkeypatch.setattr("telegraft.model_checks.cli.check.explore", exhausting)
    result = run("--profile", "two-phase-3", "--json")
    assert result.exit_code == 3
    assert json.loads(result.stdout)["verdict"] == "unknown"
    assert "--memory" in result.stderr


def test_a_worker_that_is_lost_is_unknown(monkeypatch: pytest.MonkeyPatch) -> None:
    def losing(*arguments: Any, **options: Any) -> None:
        raise WorkerLost

    monkeypatch.setattr("telegraft.model_checks.cli.check.explore", losing)
    result = run("--profile", "two-phase-3")
    assert result.exit_code == 3
    assert "--jobs 1" in result.stderr


@pytest.fixture
def default_sigint_handler():
    """Ctrl-C as it is at a terminal, also where the tests themselves run in the background."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


@pytest.mark.usefixtures("default_sigint_handler")
def test_ctrl_c_reports_the_partial_result(monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupting(constants: Any, state: Any) -> bool:
        if signal.getsignal(signal.SIGINT) is not signal.default_int_handler:
            signal.raise_signal(signal.SIGINT)
        return True

    monkeypatch.setattr(raft_tla, "properties", lambda c: (Always("fine", "", interrupting),))
    result = run(*RAFT_TLA, "--json")
    assert result.exit_code == 3
    found = json.loads(result.stdout)
    assert (found["verdict"], found["stopped"]) == ("unknown", "an interrupt")
    assert found["distinct"] > 0
    assert "ended early at an interrupt" in result.stderr
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler


def test_only_known_bounds_can_be_set() -> None:
    profile = replace(profiles.find("raft-tla"), adjustable=("servers",))
    assert profile.constants("deep", {"servers": 5}).servers == 5
    with pytest.raises(ExplorerError, match="--servers"):
        profile.constants("ci", {"max_term": 5})


def test_search_prints_its_progress_as_plain_lines_without_a_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("linearizability.shared_output.progress.LOG_INTERVAL_S", 0.0)
    shown = run("--profile", "election", "--max-depth", "3").stderr
    assert re.search(r"\d+ in the queue, depth 2, .*states/s.*\n", shown)
    assert "\r" not in shown


def test_workers_take_free_cores_only(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.sched_getaffinity", lambda pid: set(range(4)), raising=False)
    for load, free in ((0.0, 4), (0.4, 4), (1.0, 3), (2.6, 1), (9.0, 1)):
        monkeypatch.setattr("os.getloadavg", lambda load=load: (load, 0.0, 0.0))
        assert free_cores() == free


def test_every_bound_of_a_profile_is_an_option() -> None:
    bounds = {profiles.option(name) for profile in profiles.PROFILES.values() for name in profile.adjustable}
    assert bounds
    assert bounds - set(re.findall(r"--[a-z-]+", run("--help").stdout)) == set()


@pytest.mark.long
def test_too_many_renamings_are_rejected_at_once() -> None:
    for arguments in (("two-phase-8",), ("election", "--servers", "40"), ("raft-tla", "--servers", "40")):
        result = run("--profile", *arguments, "--symmetry")
        assert result.exit_code == 2
        assert "run without symmetry" in result.stderr


def test_default_constants_are_omitted() -> None:
    assert (
        "(election with features=Features(reordering=True), refinement=True, max_term=3, max_log=0, "
        in run("--profile", "election", "--max-states", "10").stdout
    )


def test_default_profile_is_election() -> None:
    assert answer("--max-states", "1")["profile"] == "election"
