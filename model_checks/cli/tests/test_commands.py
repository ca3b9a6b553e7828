"""``telegraft model replay``, ``why`` and ``explore``: text and JSON output, exit codes and invalid input."""

import errno
import json
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path as File
from typing import Literal

import pytest
from typer.testing import CliRunner, Result

from telegraft.model_checks import profiles
from telegraft.model_checks.cli import model_app, saved_paths
from telegraft.model_checks.cli.saved_paths import find_model
from telegraft.model_checks.counterexamples import disabled_actions
from telegraft.model_checks.counterexamples.path_file import write
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.counterexamples.tests import lock, paths
from telegraft.model_checks.counterexamples.tests.html_parser import Document
from telegraft.model_checks.explorer.result import Path
from telegraft.spec import raft, raft_tla
from telegraft.spec.raft import state
from telegraft.spec.raft_tla.state_and_actions import Action

LOCK = ModelInstance("lock", lock, paths.BUGGY)


def lock_or(name: str, size: Literal["ci", "deep"] = "ci") -> ModelInstance:
    return LOCK if name == "lock" else find_model(name, size)


@pytest.fixture(autouse=True)
def _lock_is_a_profile(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(saved_paths, "find_model", lock_or)


@pytest.fixture
def violating(tmp_path: File) -> File:
    write(tmp_path / "path.json", LOCK, paths.two_holders())
    return tmp_path / "path.json"


@pytest.fixture
def election(tmp_path: File) -> File:
    """Server 1 of raft.tla stands for election and asks for one vote."""
    constants = raft_tla.Constants(servers=2)
    states = [next(iter(raft_tla.initial(constants)))]
    actions = (Action("Timeout", server=1), Action("RequestVote", server=1, peer=2))
    for action in actions:
        states.append(raft_tla.step(constants, states[-1], action))
    file = tmp_path / "election.json"
    write(file, ModelInstance("raft-tla", raft_tla, constants), Path(tuple(states), actions))
    return file


def run(*arguments: str | File) -> Result:
    return CliRunner().invoke(model_app, [str(argument) for argument in arguments])


# --- replay ----------------------------------------------------------------------------------------------------------


def test_replay_prints_the_trace_and_exits_with_the_verdict(violating: File, election: File) -> None:
    reported = run("replay", violating)
    assert reported.exit_code == 1
    assert reported.stdout.startswith("Violated: MutualExclusion (Dijkstra 1965), at step 5.\n")
    reported = run("replay", election)
    assert reported.exit_code == 0
    assert reported.stdout.startswith("No property is violated in these 2 steps.\n")
    assert "sends     server 1 -> server 2: RequestVoteRequest(mterm=2" in reported.stdout


def test_replay_writes_the_page(violating: File, tmp_path: File) -> None:
    page = tmp_path / "page.html"
    reported = run("replay", violating, "--html", page)
    assert reported.exit_code == 1
    assert f"The page is in {page}." in reported.stderr
    assert len(Document(page.read_text(encoding="utf-8")).of("article")) == 6
    refused = run("replay", violating, "--html", tmp_path / "nowhere" / "page.html")
    assert refused.exit_code == 2
    assert "page.html cannot be written: No such file or directory" in refused.stderr


def test_replay_prints_one_object(violating: File) -> None:
    reported = run("replay", violating, "--json")
    report = json.loads(reported.stdout)
    assert reported.stderr.startswith("Violated: MutualExclusion")
    assert (report["verdict"], report["loop"], report["page"]) == ("invalid", None, None)
    assert report["steps"][3:] == ["Use(1)", "Use(2)"]
    assert report["properties"][0] == {
        "name": "MutualExclusion",
        "kind": "always",
        "source": "Dijkstra 1965",
        "standing": "violated",
        "since": 5,
        "missed": "it does not hold for servers 1 and 2",
    }


def test_a_file_that_does_not_fit_is_rejected_with_its_step(violating: File) -> None:
    record = json.loads(violating.read_text())
    del record["steps"][2]
    violating.write_text(json.dumps(record))
    commands: list[list[str | File]]
    commands = [["replay", violating], ["why", violating, "Use(2)"], ["explore", "--path", violating]]
    for command in commands:
        refused = run(*command)
        assert refused.exit_code == 2
        assert refused.stdout == ""
        assert f"error: {violating}: step 3: Use(1) leads to another state" in refused.stderr


def test_a_file_that_is_not_there_is_reported(tmp_path: File) -> None:
    refused = run("replay", tmp_path / "none.json")
    assert refused.exit_code == 2
    assert "none.json cannot be read: No such file or directory" in refused.stderr
    refused = run("replay", tmp_path)
    assert refused.exit_code == 2
    assert "Is a directory" in refused.stderr


# --- why -------------------------------------------------------------------------------------------------------------


@pytest.mark.long
def test_why_explains_actions_of_raft_tla(election: File) -> None:
    reported = run("why", election, "BecomeLeader(1)")
    assert (
        reported.stdout
        == "At step 2, BecomeLeader(1) is not enabled; the guard that failed: a leader needs the votes of a quorum.\n"
    )
    reported = run("why", election, "BecomeLeader(2)", "--at", "1", "--json")
    assert json.loads(reported.stdout) == {
        "action": "BecomeLeader(2)",
        "at": 1,
        "answer": "disabled",
        "reason": "only a candidate becomes the leader",
    }


@pytest.mark.long
@pytest.mark.parametrize(
    ("action", "at", "explanation"),
    [
        ("Becomeleader(1)", "1", "no action is named Becomeleader: did you mean BecomeLeader"),
        ("BecomeLeader(1, 2)", "1", "BecomeLeader takes"),
        ("Timeout(1)", "3", "has 2 steps, and no step 3: --at takes 0 to 2"),
        ("Timeout(", "1", "cannot be read"),
        ("Timeout(" + "1+" * 1900 + "1)", "1", "is not a plain value"),
        ("Timeout(0x" + "f" * 3900 + ")", "1", "is too large"),
    ],
)
def test_why_rejects_an_invalid_action(election: File, action: str, at: str, explanation: str) -> None:
    refused = run("why", election, action, "--at", at)
    assert refused.exit_code == 2
    assert explanation in refused.stderr


@pytest.fixture
def appended(tmp_path: File, monkeypatch: pytest.MonkeyPatch) -> File:
    """Server 1 is elected, takes a value and sends it to server 2. Few states around give examples of actions."""
    monkeypatch.setattr(disabled_actions, "EXAMPLE_STATES", 20)
    model = find_model("replication")
    states, actions = raft.initial(model.constants), []
    for name in ("Timeout", "Receive", "Receive", "ClientRequest", "AppendEntries"):
        actions.append(next(one for one in raft.actions(model.constants, states[-1]) if one.name == name))
        states.append(raft.step(model.constants, states[-1], actions[-1]))
    assert actions[-1] == state.Action("AppendEntries", 1, (2, 0, 1))
    write(tmp_path / "appended.json", model, Path(tuple(states), tuple(actions)))
    return tmp_path / "appended.json"


def test_a_message_is_reported_once(appended: File) -> None:
    reported = run("replay", appended)
    assert (
        "  2  server 2: Receive(2, ...)\n"
        "      receives  server 1 -> server 2: RequestVoteRequest(term=2, last_log_term=0, last_log_index=0)\n"
    ) in reported.stdout
    assert "server 1: AppendEntries(1, 2, 0, 1)\n" in reported.stdout
    assert "mtype" not in reported.stdout


@pytest.mark.long
@pytest.mark.parametrize(
    ("action", "explanation"),
    [
        ("AppendEntries(1, 2, 0, 1)", "AppendEntries(1, 2, 0, 1) is enabled."),
        ("AppendEntries(1, 3, 0, 1)", "AppendEntries(1, 3, 0, 1) is enabled."),
        (
            "AppendEntries(2, 1, 0, 1)",
            "AppendEntries(2, 1, 0, 1) is not enabled; the guard that failed: only a leader sends entries.",
        ),
        ("Receive(1, 5)", "Receive(1, 5) is not enabled; the guard that failed: there is no such message."),
        ("Timeout(9)", "Timeout(9) is not enabled; the guard that failed: there is no server 9."),
        (
            "Receive(2, TimeoutNow(source=1, dest=2, term=2))",
            "Receive(2, TimeoutNow(source=1, dest=2, term=2)) is not enabled; the guard that failed: "
            "there is no such message.",
        ),
        (
            "Fsync(1, 1)",
            "Fsync(1, 1) is not enabled; the guard that failed: everything is durable at once in this model.",
        ),
        (
            "DropMessage(TimeoutNow(1, 2, 2))",
            "DropMessage(TimeoutNow(source=1, dest=2, term=2)) is not enabled; the guard that failed: "
            "there is no such message.",
        ),
    ],
)
def test_why_explains_actions_of_the_raft_specification(appended: File, action: str, explanation: str) -> None:
    reported = run("why", appended, action, "--at", "4")
    assert (reported.exit_code, reported.stdout) == (0, f"At step 4, {explanation}\n"), reported.stderr


def test_why_rejects_server_zero(appended: File) -> None:
    refused = run("why", appended, "Timeout(0)")
    assert refused.exit_code == 2
    assert "Timeout takes 1 parameter (server), as in Timeout(1); 0 stands for none" in refused.stderr


# --- check -----------------------------------------------------------------------------------------------------------


@pytest.fixture
def _profile_with_a_bug(monkeypatch: pytest.MonkeyPatch) -> None:
    mutated = profiles.Profile("lock", "an injected bug", lock, paths.BUGGY, paths.LOSSY, "seconds")
    monkeypatch.setitem(profiles.PROFILES, "lock", mutated)


@pytest.mark.usefixtures("_profile_with_a_bug")
def test_a_counterexample_is_printed_saved_and_replayed(tmp_path: File) -> None:
    file, page = tmp_path / "path.json", tmp_path / "page.html"
    junit = tmp_path / "junit.xml"
    checked = run("check", "--profile", "lock", "--jobs", "1", "--save", file, "--html", page, "--junit", junit)
    assert '<failure type="invalid"' in junit.read_text()
    assert checked.exit_code == 1
    assert checked.stdout.startswith('invalid: "OneToken" fails after 2 steps\n')
    assert f"The path is in {file}: telegraft model replay {file}" in checked.stdout
    assert len(Document(page.read_text(encoding="utf-8")).of("article")) == 3
    replayed = run("replay", file)
    assert replayed.exit_code == 1
    trace, _, result = replayed.stdout.rpartition("\n\n")
    steps = trace[trace.index("  0  initial state") : trace.index("      violates OneToken")]
    assert steps in checked.stdout
    assert result == "Violated: OneToken (this specification), at step 2.\n"
    assert checked.stdout.endswith(f'\ninvalid: "OneToken" fails after 2 steps\nreport: {page}\n')


@pytest.mark.long
@pytest.mark.usefixtures("_profile_with_a_bug")
def test_a_lasso_is_printed_saved_and_replayed(tmp_path: File) -> None:
    file = tmp_path / "path.json"
    checked = run("check", "--profile", "lock", "--size", "deep", "--jobs", "1", "--save", file, "--json")
    assert checked.exit_code == 1
    report = json.loads(checked.stdout)
    assert report["counterexample"][:2] == ["Ask(2, 1)", "Duplicate(Request(source=2, dest=1))"]
    replayed = run("replay", file)
    assert replayed.exit_code == 1
    assert f"... and from there back to step {report['loop']}, forever." in replayed.stdout


@pytest.mark.usefixtures("_profile_with_a_bug")
def test_an_unwritable_file_is_reported(tmp_path: File) -> None:
    checked = run("check", "--profile", "lock", "--jobs", "1", "--save", tmp_path / "nowhere" / "path.json")
    assert checked.exit_code == 2
    assert "path.json cannot be written: No such file or directory" in checked.stderr
    assert '"OneToken" fails' in checked.stdout, "what was found is told all the same"
    assert "\n  2  " in checked.stdout, "and how"
    file = tmp_path / "path.json"
    checked = run("check", "--profile", "lock", "--jobs", "1", "--html", tmp_path, "--save", file)
    assert checked.exit_code == 2
    assert run("replay", file).exit_code == 1, "the path is kept, though the page is not"


# --- how commands end ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("accident", "exit_code", "words"),
    [
        (BrokenPipeError(errno.EPIPE, "Broken pipe"), 2, "cannot write the output: Broken pipe"),
        (OSError(errno.ENOSPC, "No space left on device"), 2, "No space left"),
        (
            IndexError("tuple index out of range"),
            3,
            "tuple index out of range\nerror: internal error in the checker",
        ),
    ],
)
def test_an_internal_error_never_exits_like_a_violation(
    accident: Exception, exit_code: int, words: str, election: File, monkeypatch: pytest.MonkeyPatch
) -> None:
    def failing(*arguments: object, **options: object) -> None:
        raise accident

    monkeypatch.setattr("telegraft.model_checks.cli.saved_paths.as_text", failing)
    result = run("replay", election)
    assert result.exit_code == exit_code
    assert words in result.stderr


@pytest.mark.parametrize(
    "arguments",
    [
        ("check", "--profile", "nonsense"),
        ("mutants", "--name", "nonsense"),
        ("replay", "nonsense"),
        ("why", "nonsense", "Timeout(1)"),
        ("explore", "--profile", "nonsense"),
        ("trace", "nonsense"),
        ("contracts", "--target", "nonsense"),
        ("cover", "--model", "nonsense"),
    ],
)
def test_errors_are_reported_in_json(arguments: tuple[str, ...]) -> None:
    result = run(*arguments, "--json")
    assert result.exit_code == 2
    reported = json.loads(result.stdout)
    assert reported["verdict"] == "unknown"
    assert "nonsense" in reported["error"]
    assert reported["error"] in result.stderr


@pytest.mark.parametrize(
    ("arguments", "name"), [(("check", "--profile"), "prevote"), (("cover", "--model"), "growing")]
)
def test_lists_are_printed_as_json_objects(arguments: tuple[str, ...], name: str) -> None:
    assert name in json.loads(run(*arguments, "list", "--json").stdout)


# --- explore ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("arguments", [[], ["--profile", "lock", "--path", "x"]])
def test_explore_requires_a_profile_or_a_path(arguments: list[str]) -> None:
    refused = run("explore", *arguments)
    assert refused.exit_code == 2
    assert "give either --profile NAME or --path FILE" in refused.stderr


@pytest.mark.long
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_explore_prints_its_url_and_exits_on_a_signal(election: File, number: signal.Signals) -> None:
    code = "from telegraft.model_checks.cli import model_app; model_app(prog_name='telegraft model')"
    arguments = ["explore", "--path", str(election), "--port", "0", "--json"]
    command = [sys.executable, "-P", "-c", code, *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process, ExitStack() as end:
        end.callback(process.kill)  # it serves for ever, should anything here fail
        assert process.stdout is not None
        reported = json.loads(process.stdout.readline())
        assert reported["url"].startswith("http://127.0.0.1:")
        assert "/?path=0." in reported["url"]
        process.send_signal(number)
        assert process.wait(timeout=120) == 0
