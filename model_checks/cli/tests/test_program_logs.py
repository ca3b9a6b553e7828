"""``telegraft model trace --model``: spellings, verdicts, limits and reports."""

import gzip
import json
import re
import shlex
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest
from typer.testing import CliRunner

from telegraft.model_checks.cli import model_app
from telegraft.model_checks.cli.tests.page_command import command_of
from telegraft.model_checks.conformance.program_logs.model import LogModel
from telegraft.model_checks.conformance.program_logs.validation import validate
from telegraft.model_checks.model_source import load_model

TANK = """
from typing import NamedTuple
from telegraft.spec.language import *

CONSTANTS = 30

class State(NamedTuple):
    level: int

class Action(NamedTuple):
    name: str
    liters: int = 0

def initial(size): yield State(0)
def within(size, state): return "small" if state.level > 3 else None
def properties(size): return []

def actions(size, state):
    yield from (Action("Fill", liters) for liters in (0, 1) if state.level + liters <= size)
    if state.level >= 2:
        yield Action("DrawOff", 2)

def step(size, state, action):
    if action.name == "Fill":
        return State(state.level + action.liters)
    if state.level < action.liters:
        raise Disabled(f"it has <{action.liters}> liters")
    return State(state.level - action.liters)
"""
FILL = '{"action": "Fill(1)"}\n'
DRAW = '{"action": "DrawOff(2)"}\n'


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", sys.path.copy())


def trace(log, options="", addition=""):
    Path("tank.py").write_text(TANK + addition)
    Path("log.jsonl").write_bytes(log if isinstance(log, bytes) else log.encode())
    return CliRunner().invoke(model_app, shlex.split(f"trace log.jsonl --model tank.py {options}"))


@pytest.mark.parametrize(
    "line",
    [
        '{"action": "DrawOff(2)"}',
        '{"action": "DrawOff(liters=2)", "args": null, "state": null}',
        '{"action": "drawOff", "args": [2]}',
        '{"action": "DRAW_OFF", "args": 2}',
        '{"Action": "DrawOff", "Args": {"Liters": "2"}, "State": {"Level": 0}}',
        '{"severity": "INFO", "action": "draw-off", "liters": 2}',
    ],
)
def test_each_spelling_is_accepted_and_gets_its_guard(line):
    assert trace(FILL * 2 + line).exit_code == 0
    [log] = json.loads(trace(FILL * 2 + line.replace("2", "7"), "--json").stdout)["logs"]
    assert (log["verdict"], log["line"], log["guards"]) == ("invalid", 3, ["it has <7> liters"])
    assert log["possible"] == ["DrawOff(2)", "Fill", "Fill(1)"]


@pytest.mark.parametrize(
    ("log", "exit_code", "message"),
    [
        ("", 3, "has no steps"),
        ("\n \n", 3, "has no steps"),
        (FILL * 30, 0, "never taken: DrawOff\n"),
        (FILL * 31, 1, "line 31: Fill(1) is not enabled; the guard that failed: actions() does not offer"),
        (FILL * 31, 1, "0  after earlier steps\n      level: 18\n\n  1  Fill(1), line 19"),
        ('{"action": "Fill(0)"}\n{"action": "Fill", "stat": 1}', 0, "ignored keys: stat"),
        ('{"action": "Fill", "state": {"level": 1}}', 1, "state.level is 1 in the log, but 0 in the model"),
        ('{"action": "Fill(_)", "state": {"level": 1}}', 0, "its only step"),
        ('{"action": "Fil(1)"}', 1, "did you mean Fill?"),
        ((FILL * 2).replace("\n", "\r\n").encode("utf-16"), 0, "all 2 steps"),
        (gzip.compress(FILL.encode("utf-8-sig") * 2, mtime=0), 0, "all 2 steps"),
    ],
    ids=lambda value: str(value)[:30],
)
def test_verdict_says_why(log, exit_code, message):
    result = trace(log)
    assert result.exit_code == exit_code
    assert message in result.stdout


@pytest.mark.parametrize(
    "line",
    [
        b'{"action": "Fi',
        b"[1]",
        b"[",
        b"\xff",
        b'{"msg": "started"}',
        b'{"action": 3}',
        b'{"action": "Fill(1"}',
        b'{"action": "Fill(1)", "args": [1]}',
        b'{"action": "DrawOff(1, 2)"}',
        b'{"action": "Fill(1)", "state": {"levl": 2}}',
    ],
)
def test_malformed_line_is_an_error_that_names_it(line):
    result = trace(FILL.encode() + b"\n" + line, "--junit junit.xml")
    assert result.exit_code == 2
    assert result.stderr.startswith("error: log.jsonl, line 3: ")
    assert "line 3" in ElementTree.parse("junit.xml").find(".//error").get("message")


@pytest.mark.parametrize(
    ("setting", "exit_code", "message"),
    [
        ("MAX_SILENT_STEPS = 25", 0, "never taken: none"),
        ("MAX_SILENT_STEPS = 24", 1, "MAX_SILENT_STEPS = 24 was reached before line 1"),
        ("", 3, "only 20 silent steps were tried"),
        ("CONSTANTS = 20", 1, "state.level is 23 in the log"),
        ("MAX_TRACE_STATES = 5", 3, "line 1: more than 5 states"),
        ("MAX_SILENT_STEPS = -1", 2, "at least 0"),
        ("SILENT = 'Fill'", 2, "set of action names"),
        ("SILENT = {'Fil'}", 1, "Fil (no such action was found)"),
        ("SILENT = {'Leak'}", 1, "Leak (no such action was found)"),
        ("def step(*given): return 1 / 0", 3, "ZeroDivisionError"),
    ],
)
def test_silent_steps_have_a_bound_and_states_a_limit(setting, exit_code, message):
    result = trace('{"action": "DrawOff(2)", "state": {"level": 23}}', addition=f"SILENT = ['Fill']\n{setting}")
    assert result.exit_code == exit_code
    assert message in result.output


SERVERS = "State.servers = property(lambda state: (0, state.level))\n"
LOW_LEVEL = {
    "Always": "lambda c, state: state.level < 2",
    "EachServer": "lambda c, i, level: level < 2",
    "EachPair": "lambda c, i, one, j, other: one + other < 2",
    "EachStep": "lambda c, before, action, after: after.level < 2",
    "EachServerStep": "lambda c, i, before, action, after: after < 2",
}
"""For each kind of invariant, one that the second liter violates."""


@pytest.mark.parametrize("kind", LOW_LEVEL)
@pytest.mark.parametrize(
    ("lines", "setting", "line"), [(FILL * 3, "", 2), (DRAW, "SILENT = {'Fill'}", 1)], ids=["logged", "silent"]
)
def test_invariant_is_checked_at_each_step(kind, lines, setting, line):
    addition = f"{SERVERS}CONSTANTS = 3\n{setting}\ndef properties(c): yield {kind}('low', '', {LOW_LEVEL[kind]})"
    result = trace(lines, "--json", addition)
    [log] = json.loads(result.stdout)["logs"]
    assert (result.exit_code, log["verdict"], log["line"], log["violated"]) == (1, "invalid", line, "low")


def test_deadlock_is_invalid_at_its_line():
    addition = (
        "def properties(c): yield Terminal('low', '', lambda c, state: False)\n"
        "def actions(c, state): return [Action('Fill', 1)] * (state.level < 2)"
    )
    [log] = json.loads(trace(FILL * 3, "--json", addition).stdout)["logs"]
    assert (log["verdict"], log["line"], log["violated"]) == ("invalid", 2, "low")


def test_every_report_has_the_line_the_guard_the_possible_steps_and_the_unused_actions():
    result = trace(FILL + DRAW, "--html page.html --junit junit.xml --markdown summary.md")
    reports = [Path(name).read_text() for name in ("page.html", "junit.xml", "summary.md")]
    for text in (result.stdout, *reports):
        for part in ("line 2: DrawOff(2)", "failed: it has ", "possible steps: Fill, Fill(1)", "lines: DrawOff"):
            assert part in text.replace("\\", "")
    assert 'class="banner violated"' in reports[0]
    assert "<2>" not in reports[0]


def test_each_log_is_a_run_of_its_own_and_all_count_for_coverage():
    Path("logs").mkdir()
    assert trace(FILL, "logs").exit_code == 2
    Path("logs/a.jsonl").write_text(FILL * 2 + DRAW + FILL)
    assert "never taken: none" in trace(FILL, "logs").stdout
    assert trace("", "logs").exit_code == 3

    Path("logs/b.ndjson").write_text(FILL + DRAW)
    assert trace("", "logs --junit junit.xml").exit_code == 1
    report = ElementTree.parse("junit.xml")
    assert [case[0].tag for case in report.iter("testcase")] == ["error", "system-out", "failure"]
    assert report.find(".//failure").text.endswith("telegraft model trace logs/b.ndjson --model tank.py")


def test_string_in_another_case_is_invalid_with_a_hint():
    model = "def actions(c, state): return [('Decide', 'abort')]\ndef step(c, state, action): return state"
    result = trace('{"action": "Decide", "args": ["Abort"]}', addition=model)
    assert result.exit_code == 1
    assert "did you mean Decide(abort)?" in result.stdout


@pytest.mark.parametrize(("log", "has_hint"), [('{"action": "Fill(5)"}', True), (FILL * 31, False)], ids=["5", "1"])
def test_only_arguments_that_were_never_offered_point_to_the_constants(log, has_hint):
    result = trace(log)
    assert result.exit_code == 1
    assert ("--constants" in result.stdout) == has_hint
    assert ("raise Disabled" in result.stdout) != has_hint


@pytest.mark.parametrize(
    ("keys", "setting", "exit_code"),
    [
        ('"Level": 7', "", 3),
        ('"level": "INFO"', "", 3),
        ('"state.level": 7', "", 3),
        ('"State.Level": 1, "log.level": 7', "", 0),
        ('"state.level": 7, "state": {"level": "_"}', "", 0),
        ('"level": 1, "time": 7', "", 0),
        ('"level": 1, "Level": 7', "", 3),
        ('"level": "INFO", "state": {"level": "_"}', "", 0),
        ('"level": 1, "state": {"level": 7}', "", 1),
        ('"level": 7', "SPLIT_BY = 'level'", 0),
        ('"level": 7, "tx": 1', "SPLIT_BY = 'tx'", 3),
        ('"level": 1', "def initial(c): return [State(0), State(1)]", 3),
    ],
)
def test_field_beside_the_action_must_have_the_value_of_the_model(keys, setting, exit_code):
    result = trace(f'{{"action": "Fill(1)", {keys}}}', addition=setting)
    assert result.exit_code == exit_code
    assert ('Move it into "state"' in result.stdout) == (exit_code == 3)


@pytest.mark.parametrize(("key", "exit_code"), [("0.level", 0), ("1.level", 3), ("2.level", 3)])
def test_flattened_key_is_compared_with_its_part_of_a_field(key, exit_code):
    model = """
Farm = NamedTuple("Farm", [("tanks", tuple)])
def initial(c): yield Farm(())
def actions(c, state): return [Action("Fill")]
def step(c, state, action): return Farm((State(1), State(2)))
def within(c, state): return None
"""
    assert trace(f'{{"action": "Fill", "state.tanks.{key}": 1}}', addition=model).exit_code == exit_code


def test_writer_and_argument_are_no_fields_of_the_state():
    model = """
State = NamedTuple("State", [("node", int), ("liters", int)])
def initial(c): yield State(0, 0)
def actions(c, state): return [Action("Fill", 1)]
def step(c, state, action): return State(0, 5)
def within(c, state): return None
"""
    assert trace('{"action": "Fill", "liters": 1, "node": 2}', addition=model).exit_code == 0


def test_field_beside_the_action_concerns_only_its_own_log():
    Path("other.jsonl").write_text(FILL)
    logs = json.loads(trace('{"action": "Fill", "level": 7}', "other.jsonl --json").stdout)["logs"]
    assert [log["verdict"] for log in logs] == ["unknown", "valid"]


def test_indented_json_is_refused_with_its_conversion():
    assert "`jq -c .`" in trace(json.dumps({"action": "Fill"}, indent=2)).stderr


def test_initial_state_that_is_returned_alone_is_refused():
    result = trace(FILL, addition="def initial(size): return State(0)")
    assert result.exit_code == 2
    assert "expected a list of states" in result.stderr


def test_constants_replace_those_of_the_model():
    assert trace(FILL * 2, "--constants 1").exit_code == 1


def test_page_does_not_overwrite_a_log():
    assert trace(FILL, "--html log.jsonl").exit_code == 2
    assert Path("log.jsonl").read_text() == FILL


MANUAL = Path(__file__).resolve().parents[3] / "docs/conformance/program_logs.md"


def documented_filter():
    return re.search(r"jq -\w+ '[^']*'", MANUAL.read_text())[0]


@pytest.mark.parametrize("line", ["listening", "7", '{"msg": "ready"}'])
def test_line_that_is_no_step_gets_the_filter_of_the_manual(line):
    assert documented_filter() in trace(FILL + line).output


@pytest.mark.parametrize(("rest", "has_filter"), [("", False), ('{"event": "Fill"}\nup\n', False), (FILL, True)])
def test_line_without_an_action_gets_its_keys_and_the_filter_only_if_that_leaves_a_step(rest, has_filter):
    result = trace('{"event": "Fill", "args": [1], "ts": 7}\n' + rest)
    assert result.exit_code == 2
    assert 'line 1: the line has no "action"; its keys are "event", "args", "ts"' in result.stderr
    assert ("jq" in result.stderr) == has_filter


@pytest.mark.long
def test_filter_keeps_exactly_the_steps_even_if_they_are_torn():
    others = 'warning: old\n7\n"action"\nnull\n[1]\n\n{main} up\n{"msg": {"action": 1}}\n{"action": null}\n'
    steps = [FILL, '{"Action": "Fill", "tx": 9007199254740993}\n', '{"time": 1, "act\n', f"loading{FILL}", DRAW]
    done = subprocess.run(shlex.split(documented_filter()), input=others.join(steps), capture_output=True, text=True)
    assert (done.stdout, done.stderr) == ("".join(steps), "")


def test_every_report_names_what_a_folder_skips_and_says_that_files_are_checked_alone():
    Path("logs/old").mkdir(parents=True)
    for name in ("app.jsonl", "app.jsonl.1", "named.log"):
        Path("logs", name).write_text(FILL)

    result = trace(FILL, "logs logs/named.log --json --junit out.xml --markdown out.md --html out.html")
    record = json.loads(result.stdout)
    assert (record["verdict"], len(record["logs"]), record["skipped"]) == (
        "unknown",
        3,
        ["logs/app.jsonl.1", "logs/old"],
    )
    for text in (result.stderr, *(Path(f"out.{suffix}").read_text() for suffix in ("xml", "md", "html"))):
        assert "logs/app.jsonl.1, logs/old/" in text
        assert "each file was checked alone" in text


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "content", "exit_code"),
    [
        ("app.jsonl.1", FILL, 3),
        ("app.jsonl.2.xz", "\xfd7zXZ\0", 3),
        ("WEB.JSONL.XZ", "\0", 3),
        ("app-2027-01-04.log.xz", "\0", 3),
        ("app.jsonl-20270104.gz", "\x1f\x8b", 3),
        ("app.ndjson.old", FILL, 3),
        pytest.param("long.log", f'{{"pad": "{"x" * 70_000}", "action": "Fill"}}', 3, id="long line"),
        ("app.png", "\0", 0),
        ("app.logic.md", FILL, 0),
        ("example.json", FILL, 0),
        ("docs/steps.txt", FILL, 0),
        ("server.log", "started", 0),
        ("data/000003.log", "\xfe\x01\0", 0),
        ("logo.png", "\0", 0),
        ("app.jsonl.html", "<!DOCTYPE html>", 0),
        ("app.jsonl.sha256", "0f3a  app.jsonl", 0),
        ("app.py", 'emit(\n    {"action": "Fill"}\n)', 0),
        ("__pycache__/app.pyc", "\0", 0),
        ("app.log", 'started\n{"time": 1, "Action": "Fill"}\n', 3),
        ("night/later/app.jsonl", FILL, 3),
        ("app.jsonl.1", "\n", 0),
        ("README.md", f"Write:\n{FILL}", 0),
        ("__pycache__/tank.pyc", "code", 0),
        (".git/app.jsonl", FILL, 0),
        ("night/.cache/app.jsonl", FILL, 0),
    ],
)
def test_folder_with_an_unchecked_log_is_unknown(name, content, exit_code):
    Path("logs", name).parent.mkdir(parents=True)
    Path("logs", name).write_text(content, "latin-1")
    Path("logs/app.jsonl").write_text(FILL)
    assert trace(FILL, "logs").exit_code == exit_code


@pytest.mark.parametrize(
    ("call", "name", "exit_code"),
    [
        ("iterdir", "night", 3),
        ("iterdir", "night/later", 3),
        ("stat", "night/later", 3),
        ("open", "night/later/server.log", 3),
        ("open", "night/later/notes.txt", 0),
        ("iterdir", "lost+found", 0),
    ],
)
def test_what_cannot_be_read_is_unknown_and_named(call, name, exit_code, monkeypatch):
    Path("logs/night/later").mkdir(parents=True)
    Path("logs/lost+found").mkdir()
    Path("logs/app.jsonl").write_text(FILL)
    for file in ("server.log", "notes.txt"):
        Path("logs/night/later", file).write_text("started")

    allowed = getattr(Path, call)

    # No mode keeps root from reading.
    def refuse(path, *arguments, **options):
        if path == Path("logs", name):
            raise PermissionError(13, "Permission denied")
        return allowed(path, *arguments, **options)

    monkeypatch.setattr(Path, call, refuse)
    result = trace(FILL, "logs")
    assert result.exit_code == exit_code
    assert (f"logs/{name}" in result.stdout and "(Permission denied)" in result.stdout) == (exit_code == 3)


@pytest.mark.parametrize(("target", "exit_code"), [("../../other", 3), ("..", 0), (".", 0), ("gone.jsonl", 0)])
def test_link_in_a_subfolder_is_followed(target, exit_code):
    Path("logs/night").mkdir(parents=True)
    Path("other").mkdir()
    for name in ("logs/app.jsonl", "other/app.jsonl"):
        Path(name).write_text(FILL)
    Path("logs/night/latest.log").symlink_to(target)
    assert trace(FILL, "logs").exit_code == exit_code


def test_subfolder_whose_logs_are_named_is_checked():
    Path("logs/a/b").mkdir(parents=True)
    for name in ("logs/app.jsonl", "logs/a/b/app.jsonl"):
        Path(name).write_text(FILL)
    assert trace(FILL, "logs logs/a/b").exit_code == 0


@pytest.mark.parametrize(
    ("older", "content", "exit_code"),
    [
        ("app.jsonl.1", FILL * 2, 3),
        ("app.jsonl.1.xz", "\0", 3),
        ("app.jsonl.1.br", "\x1b\0\x01", 3),
        ("app.jsonl-1", FILL * 2, 3),
        ("app.jsonl.old", FILL * 2, 3),
        ("app.jsonl-20270104", FILL * 2, 3),
        ("app.jsonl.2027-01-04.xz", "\0", 3),
        ("app-2.log", FILL * 2, 1),
        ("app.jsonl.bak", FILL * 2, 1),
        ("app.jsonl.1", "started", 1),
        ("web.jsonl.1", FILL * 2, 1),
        ("app/old.jsonl", FILL * 2, 1),
    ],
)
def test_program_is_not_blamed_if_the_start_of_its_log_was_rotated_away(older, content, exit_code):
    Path("logs", older).parent.mkdir(parents=True)
    Path("logs", older).write_text(content)
    Path("logs/app.jsonl").write_text(DRAW)
    assert trace(FILL, "logs").exit_code == exit_code


@pytest.mark.parametrize(
    ("files", "named", "exit_code"),
    [
        ({"app.jsonl": FILL, "app.jsonl.1": DRAW}, ["app.jsonl"], 3),
        ({"app.jsonl": FILL, "app.jsonl.2027-01-04": DRAW}, ["app.jsonl"], 3),
        ({"a.log": FILL, "a.log-20270104": FILL * 2, "a.log-20270105": DRAW}, ["a.log-20270105"], 3),
        ({"a.log": FILL, "a.log-20270104": DRAW, "a.log-20270105": FILL}, ["a.log-20270104"], 1),
        ({"app.jsonl": DRAW, "app.jsonl.0": FILL * 2}, ["app.jsonl"], 3),
        ({"steps.txt": FILL, "steps.txt.1": DRAW}, ["steps.txt"], 3),
        ({"app.jsonl": DRAW, "app.jsonl.1": FILL * 2}, ["app.jsonl", "app.jsonl.1"], 3),
        ({"app.jsonl": DRAW, "app.1.jsonl": FILL * 2}, ["app.jsonl"], 3),
        ({"app.jsonl": FILL, "app.1.jsonl": DRAW, "app.2.jsonl": FILL * 2}, ["."], 3),
        ({"app.jsonl": FILL, "app.jsonl.1": DRAW}, ["app.jsonl", "app.jsonl.1"], 1),
        ({"run.1.jsonl": DRAW, "run.2.jsonl": FILL}, ["."], 1),
        ({"all.jsonl": FILL, "app.jsonl": DRAW, "app.jsonl.1": FILL}, ["all.jsonl"], 0),
    ],
)
def test_numbered_pieces_count_however_the_log_is_named(files, named, exit_code):
    Path("logs").mkdir()
    for name, content in files.items():
        Path("logs", name).write_text(content)
    assert trace(FILL, " ".join(f"logs/{name}" for name in named)).exit_code == exit_code


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("SPLIT_BY = 'txn'", "no line has that field: did you mean tx?"),
        ("SPLIT_BY = ['tx']", "expected the name of one field"),
    ],
)
def test_setting_without_effect_gives_no_verdict(setting, message):
    for line in (FILL, DRAW):
        result = trace(line.replace("}", ', "tx": 1}'), addition=setting)
        assert result.exit_code == 3
        assert message in result.stdout


@pytest.mark.parametrize(
    "addition", ["SILENT = {'Fil'}", "MAX_SILENT_STEP = 1", "split_by = 'tx'", "def silent(): ..."]
)
def test_name_that_resembles_another_changes_no_verdict(addition):
    assert [trace(line, addition=addition).exit_code for line in (FILL, DRAW)] == [0, 1]


def test_runs_of_the_manual_drive_a_program_and_find_its_bug():
    model, test = re.findall(r"stack.py`:\n\n```python\n(.*?)```", MANUAL.read_text(), re.DOTALL)
    Path("stack.py").write_text(model)
    CliRunner().invoke(model_app, ["check", "stack.py", "--simulate", "5", "--save-runs", "cases"])

    exec(test, {})
    with pytest.raises(AssertionError, match="run-0000"):
        exec(test.replace("deque()", "deque(maxlen=4)"), {})


@pytest.fixture
def short_survey(monkeypatch):
    monkeypatch.setattr("telegraft.model_checks.explorer.audit.model_audit.SURVEYED_STEPS", 10)


DEEP = """
import itertools
from collections import namedtuple

Yes, No = namedtuple("Yes", "round"), namedtuple("No", "round")
ticks = itertools.count()
class Box: items = 0

def initial(size): yield 0, Box()
def within(size, state): return "small" if state[0] > 3 else None
def actions(size, state): return ["Next", "Last"] if state[0] == 123 else ["Next"]
def step(size, state, action):
    count, box = state
    if {}
    return count + 1, box
"""
DEEP_LOG = '{"action": "Next"}\n' * 123 + '{"action": "Last"}\n'


@pytest.mark.parametrize(
    ("slip", "evidence"),
    [
        ("action == 'Last': box.items += 1", "after: (123, Box(items="),
        ("action == 'Last': count += next(ticks)", "another: "),
        ("count == 120: count += next(ticks) % 2 + 5", "another: "),
        ("count == 111 and Yes(1) != No(1): count = 0", "if they differed: "),
    ],
)
@pytest.mark.usefixtures("short_survey")
def test_mistake_far_into_a_log_is_unknown_with_evidence(slip, evidence):
    result = trace(DEEP_LOG, "--json --html page.html", DEEP.format(slip))
    assert result.exit_code == 3
    assert evidence in result.stderr
    assert evidence in str(json.loads(result.stdout)["logs"][0]["evidence"])


LOOP = """
def properties(size):
    for level in (1, 2):
        yield Always(f"not {level}", "test", lambda c, state: state.level != level)
"""
DISCARDS = "State(0)._replace(level=1)\n"
NOT_TWO = "def properties(c): yield Always('not 2', '', lambda c, state: state.level != 2)\n"
USED_UP = """
def properties(c):
    levels = iter(range(9))
    yield Always("known", "", lambda c, state: {})
    yield Always("not 2", "", lambda c, state: state.level != 2)
"""
GHOST = """
from dataclasses import dataclass, field
@dataclass(frozen=True)
class State:
    level: int
    fills: int = field(default=0, compare=False)
def step(size, state, action): return State(1, action.liters)
"""
IDLE = "def step(size, state, action): return state\n"


@pytest.mark.parametrize(
    ("log", "slip", "exit_code", "message"),
    [
        (FILL, LOOP, 3, "mistake: the properties from a loop"),
        (FILL * 2, LOOP, 1, "warning: the properties from a loop"),
        (DRAW, LOOP, 1, "warning: the properties from a loop"),
        (FILL, IDLE, 3, "no step changes"),
        (FILL, DISCARDS, 3, "discards the result"),
        (FILL * 2, DISCARDS + NOT_TWO, 3, "discards the result"),
        (FILL, USED_UP.format("0 in levels"), 3, "reads the iterator"),
        (FILL * 2, USED_UP.format("0 in levels or True"), 1, "warning: 'known' reads the iterator"),
        (DRAW, "import random\ndef initial(c): yield State(int(random.random()))", 3, "draws random numbers"),
        (FILL, GHOST, 0, "warning: two states with different data"),
        (FILL * 2 + DRAW, IDLE, 3, "no step changes"),
    ],
)
def test_mistake_withdraws_only_verdicts_that_it_may_have_caused(log, slip, exit_code, message):
    result = trace(log, addition=slip)
    assert result.exit_code == exit_code
    assert message in result.output


@pytest.mark.parametrize("depth", [2, 40], ids=["among the first states", "beyond them"])
def test_exception_shows_the_line_and_the_steps_before_it(depth):
    result = trace(DEEP_LOG, addition=DEEP.format(f"count == {depth}: raise ValueError('full')"))
    assert result.exit_code == 3

    with pytest.raises(ValueError, match="full") as raised:
        validate(LogModel(load_model(Path("tank.py"))), Path("log.jsonl"), lambda text: None)
    for text in ("log.jsonl", f"raised at line {depth + 1},", f"Next, line {depth}: ({depth},"):
        assert text in "".join(raised.value.__notes__)


def test_exception_that_the_log_does_not_reach_is_still_reported():
    result = trace('{"action": "Next"}', addition=DEEP.format("count == 2: raise ValueError('full')"))
    assert result.exit_code == 3
    assert "ValueError: full" in result.output


def test_the_command_on_the_page_checks_the_log_again():
    result = trace(FILL + FILL, "--constants 1 --html page.html")
    again = CliRunner().invoke(model_app, shlex.split(command_of("page.html"))[2:])
    assert (again.exit_code, again.stdout.splitlines()[0]) == (1, result.stdout.splitlines()[0])
