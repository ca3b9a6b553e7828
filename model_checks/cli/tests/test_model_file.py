"""``telegraft model check FILE``: verdicts, constants, saved paths, workers, and broken files."""

import json
import shlex
import subprocess
import sys
from contextlib import nullcontext
from pathlib import Path

import pytest
from typer.testing import CliRunner

from telegraft.model_checks.cli import model_app
from telegraft.model_checks.cli.tests.page_command import run_command_of

TANK = """
from dataclasses import dataclass
from telegraft.spec.language import Always, Sometimes, Terminal

@dataclass(frozen=True)
class Size:
    liters: int

@dataclass(frozen=True)
class Tank:
    level: int

CONSTANTS = Size(4)
print("loading")

def initial(c): return [Tank(0)]
def actions(c, tank): return [1, 2] if tank.level < 3 else []
def step(c, tank, liters): return Tank(tank.level + liters)
def within(c, tank): return None
def properties(c): return [Always("no <overflow>", "", lambda c, tank: tank.level <= c.liters)]
"""


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", sys.path.copy())


def run(command):
    return CliRunner().invoke(model_app, shlex.split(command))


def check(source, options="", encoding="utf-8"):
    Path("queue.py").write_bytes(source.encode(encoding))
    return run(f"check queue.py {options}")


def test_file_with_bom_and_crlf_is_valid_and_reports_bounds_and_deadlocks():
    result = check(TANK.replace("\n", "\r\n"), "--json", "utf-8-sig")
    record = json.loads(result.stdout)
    assert result.exit_code == 0
    assert record["reason"].endswith("(bounds: liters=4)")
    assert record["constants"] == {"liters": 4}
    assert (record["deadlocks"], len(record["deadlock"])) == (2, 2)


@pytest.mark.parametrize(
    ("source", "options"),
    [
        (TANK, "--constants 'Size(liters=3)'"),
        (TANK + "del CONSTANTS", "--constants 'Size(3)'"),
        (TANK.replace("c.liters", "c['liters']") + "CONSTANTS = {'liters': 3}", ""),
        (TANK + "def properties(c): yield Terminal('no <overflow>', '', lambda c, tank: tank.level == 3)", ""),
    ],
    ids=["option", "no default", "dict", "deadlock"],
)
def test_counterexample_is_saved_and_replayed_by_the_printed_command(source, options):
    result = check(source, f"{options} --save path.json --html page.html")
    assert result.exit_code == 1, result.output
    assert "no &lt;overflow&gt;" in Path("page.html").read_text("utf-8")

    replayed = run(result.stdout.rpartition("telegraft model ")[2].splitlines()[0])
    assert replayed.exit_code == 1, replayed.output
    assert "Violated: no <overflow>" in replayed.stdout
    assert "int(1) is enabled" in run("why path.json 'int(1)' --at 0 --model queue.py").stdout


def test_a_violation_is_named_at_most_twice_and_other_properties_are_left_open():
    source = TANK + (
        "def properties(c):\n"
        "    yield Always('low', '', lambda c, tank: tank.level == 0)\n"
        "    yield Always('harmless', '', lambda c, tank: tank.level >= 0)\n"
    )
    printed = check(source).stdout
    assert printed.startswith('invalid: "low" fails after 1 step\n')
    assert printed.count("low") <= 2
    assert "so it has not decided: harmless\n" in printed


def test_a_cycle_after_a_full_search_leaves_only_other_liveness_properties_open():
    source = TANK.replace("Terminal", "Eventually") + (
        "def properties(c):\n"
        "    yield Always('harmless', '', lambda c, tank: tank.level >= 0)\n"
        "    yield Eventually('fills', 'section 2', lambda c, tank: True, lambda c, tank: tank.level >= 3)\n"
        "    yield Eventually('spills', '', lambda c, tank: tank.level == 3, lambda c, tank: tank.level >= 4)\n"
    )
    printed = check(source).stdout
    assert "The property's source: section 2\n" in printed
    assert "so it has not decided: spills\n" in printed


def test_a_search_that_ends_at_a_limit_says_what_to_do():
    assert "raise the limit" in check(TANK, "--max-depth 1").stdout


def test_an_interrupted_search_is_not_told_to_raise_its_limit(monkeypatch):
    monkeypatch.setattr("telegraft.model_checks.cli.check.deferred_interrupt", lambda: nullcontext(lambda: True))
    printed = check(TANK, "--deadline 600").stdout
    assert "an interrupt" in printed
    assert "raise the limit" not in printed


def test_report_names_the_properties_that_were_checked():
    assert "properties: no <overflow>\n" in check(TANK).stdout
    assert "properties: NONE" in check(TANK.replace("[Always", "[Sometimes")).stdout


def test_only_an_exhaustive_search_reports_a_situation_as_never_reached():
    source = TANK + "def properties(c): yield Sometimes('full', '', lambda c, tank: tank.level == 9)"
    assert "NEVER REACHED: full" in check(source).stdout
    assert "not reached before the search ended: full" in check(source, "--max-depth 1").stdout


@pytest.mark.parametrize(("fairness", "exit_code"), [("strongly_fair=lambda c, liters: liters", 0), ("", 1)])
def test_liveness_assumes_only_the_fairness_that_is_given(fairness, exit_code):
    goal = f"Eventually('fills', '', lambda c, tank: True, lambda c, tank: tank.level >= 3, {fairness})"
    assert check(TANK.replace("Terminal", "Eventually") + f"def properties(c): yield {goal}").exit_code == exit_code


@pytest.mark.parametrize(
    ("holds", "where", "ending"),
    [("level != 2", "at step 2", "back to step 2"), ("level != 0", "in the initial state", "stutters here forever")],
)
def test_lasso_of_eventually_always_names_the_false_state_and_is_replayed(holds, where, ending):
    fair = "lambda c, liters: 'flow'" if "back" in ending else "lambda c, liters: None"
    source = TANK.replace("Terminal", "EventuallyAlways") + (
        "def actions(c, tank): return [1]\n"
        "def step(c, tank, liters): return Tank((tank.level + liters) % 3)\n"
        f"def properties(c): yield EventuallyAlways('settles', 'law', lambda c, tank: tank.{holds}, {fair})"
    )
    sentence = f"It is false {where}, and that state recurs forever."
    headline = f"Violated: settles (law). {sentence}"
    checked = check(source, "--save path.json --html page.html")
    replayed = run("replay path.json --model queue.py")
    assert checked.stdout.startswith('invalid: "settles" fails on an infinite path')
    assert headline in replayed.stdout
    for result in (checked, replayed):
        assert result.exit_code == 1, result.output
        assert sentence in result.stdout
        assert ending in result.stdout
    assert f"<h1>{headline}</h1>" in Path("page.html").read_text("utf-8")


def test_path_file_alone_does_not_run_the_model_file():
    check(TANK, "--save path.json")
    result = run("replay path.json")
    assert result.exit_code == 2
    assert "--model" in result.stderr
    assert "loading" not in result.output


@pytest.mark.long
@pytest.mark.parametrize(
    ("addition", "exit_code", "message"),
    [
        ("def step(", 2, "line 21"),
        ("import no_such_module", 2, "queue.py, line 21, in <module>: ModuleNotFoundError"),
        ("del step, within", 2, "does not define step, within"),
        ("del within", 2, "In a finite model, within returns None"),
        ("raise SystemExit(0)", 2, "exits when it is loaded"),
        ("\0", 2, "UTF-16"),
        ("def initial(c): return Tank(0)", 2, "expected a list of states"),
        ("def within(c, tank): return tank.level < 9", 2, "within returned True"),
        ("def properties(c): pass", 2, "properties returned None"),
        ("def properties(c): return []", 3, "has no properties"),
        ("def step(c, tank, liters): raise SystemExit(0)", 3, "line 21, in step: SystemExit"),
        ("def step(c, tank, liters): return [liters]", 3, "must be immutable"),
        ("def step(c, tank, liters): pass", 3, "check that step returns a state"),
        ("del CONSTANTS", 3, "define CONSTANTS"),
    ],
)
def test_broken_file_gets_a_message_that_names_the_cause(addition, exit_code, message):
    result = check(TANK + addition, "--json")
    assert result.exit_code == exit_code
    assert json.loads(result.stdout)["verdict"] == "unknown"
    assert message in result.stderr
    assert "Traceback" not in result.stderr


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("missing.py", "missing.py cannot be read"),
        ("election", "use --profile election"),
        ("queue.py --profile election", "incompatible"),
        ("--constants 3", "requires a model file"),
    ],
)
def test_wrong_arguments_are_usage_errors(arguments, message):
    result = run(f"check {arguments}")
    assert result.exit_code == 2
    assert message in result.stderr


WITH_WORKERS = """
import os, pathlib
from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.profiles.model_file import load
from telegraft.spec.language import Always

model = load(pathlib.Path("tank.py"))
model.specification.actions = lambda c, tank: [1, 2] if tank.level < 20 else []
parent = os.getpid()
for in_worker in (lambda: True, lambda: "text", lambda: 1 / 0):
    checked = Always("p", "", lambda c, tank: os.getpid() == parent or in_worker())
    try:
        result = explore(model.specification, model.ci, properties=[checked], workers=2, fork_threshold=1)
        print(result.workers, result.distinct, result.deadlocks, result.deadlock.states[-1])
    except Exception as error:
        print(error)
"""


@pytest.mark.long
def test_workers_share_a_files_states_and_report_its_errors():
    Path("tank.py").write_text(TANK, "utf-8")
    printed = subprocess.run(
        [sys.executable, "-P", "-c", WITH_WORKERS], capture_output=True, text=True, check=True
    ).stdout
    assert "2 22 2 Tank(level=20)" in printed
    assert "must return a bool" in printed
    assert "ZeroDivisionError" in printed


@pytest.mark.parametrize("level", [3, 4])
def test_goal_that_only_the_shown_path_misses_is_not_called_unreached(level):
    goal = f"def properties(c): return [Sometimes('full', '', lambda c, tank: tank.level == {level})]"
    result = check(TANK + goal, "--html page.html")
    assert result.exit_code == 0
    assert "reached: full" in result.stdout
    assert "not reached" not in result.stdout + Path("page.html").read_text()


@pytest.mark.long
def test_the_command_on_the_page_replays_the_counterexample_without_a_saved_path():
    check(TANK, "--constants 'Size(liters=3)' --html page.html")
    replayed = run_command_of("page.html")
    assert (replayed.returncode, "Violated: no <overflow>" in replayed.stdout) == (1, True), replayed.stderr
