"""Any state that a search accepts is shown, saved and replayed, and each action has one name."""

import json
import os
import subprocess
import sys
from collections import namedtuple
from dataclasses import make_dataclass
from datetime import timedelta
from decimal import Decimal
from enum import Enum, Flag
from types import SimpleNamespace

import pydantic
import pytest
from typer.testing import CliRunner

from telegraft.model_checks.cli import model_app
from telegraft.model_checks.counterexamples import path_file
from telegraft.model_checks.counterexamples.property_results import evaluate_properties
from telegraft.model_checks.explorer import named_tuples
from telegraft.model_checks.explorer.audit.tests.test_model_audit import BASE, check
from telegraft.model_checks.explorer.encoding import canonical_bytes
from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.explorer.limits import Limits
from telegraft.model_checks.explorer.named_tuples import confusable_classes, watching
from telegraft.model_checks.explorer.notation import action_name, action_text
from telegraft.model_checks.explorer.result import Path, to_behavior
from telegraft.model_checks.explorer.transitions.transition_system import ExplorerError
from telegraft.spec.language import Eventually

CLASSES = """
import attrs, collections, enum, msgspec, pydantic
from datetime import timedelta
from decimal import Decimal

Rights = enum.Flag("Rights", "READ WRITE")
Kind = enum.Enum("Kind", "TICK")
NAMES = frozenset("abcdef")
@attrs.frozen
class Attrs: count: int; names: frozenset = NAMES
class Model(pydantic.BaseModel, frozen=True): count: int; names: frozenset = NAMES
class Struct(msgspec.Struct, frozen=True): count: int
class Table(collections.UserDict):
    def __hash__(self): return 0
class Members(collections.abc.Set):
    def __init__(self, members): self.members = members
    def __contains__(self, member): return member in self.members
    def __iter__(self): return iter(self.members)
    def __len__(self): return len(self.members)
    def __hash__(self): return 0
class Named(NamedTuple): name: Kind
class Plain:
    def __init__(self, count): self.count = count
class Own:
    def __init__(self, count): self._count = count
    def __eq__(self, other): return self._count == other._count
    def __hash__(self): return 0
"""

VALUES = {
    "Attrs(n)": "[2].count: 1 -> 2",
    "Model(count=n)": "[2].count: 1 -> 2",
    "Struct(n)": "[2].count: 1 -> 2",
    "Decimal(n) / 4": "Decimal('0.25') -> Decimal('0.5')",
    "collections.UserString(n)": "'1' -> '2'",
    "timedelta(n)": "timedelta(days=2)",
    "Rights(n)": "Rights(0) -> Rights.READ",
    "Own(n)": "[2]._count: 1 -> 2",
    "Table(count=n)": "[2].count: 1 -> 2",
    "Members({n, 9})": "[2]: + 2",
}


def holding(value):
    return f"""{CLASSES}
def value(n): return {value}
def initial(c): yield 0, value(0)
def actions(c, s): return [("Tick", value(1)), ("Tick", value(2))] if s[0] < 3 else []
def step(c, s, a): return s[0] + 1, value(s[0] + 1)
def good(s): return s[0] < 2
"""


@pytest.fixture
def command(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def command(line, model=None):
        if model is not None:
            (tmp_path / "model.py").write_text(BASE + model)
        return CliRunner().invoke(model_app, line.split())

    return command


@pytest.mark.long
@pytest.mark.parametrize(
    ("value", "change"),
    [*VALUES.items(), ("Plain(n)", "Plain(count=1) -> Plain(count=2)"), ("n, lambda: n", "<lambda>")],
)
def test_violation_is_shown_and_replayed(command, value, change):
    for line in ("check model.py --jobs 1 --save path.json --html page.html", "replay path.json --model model.py"):
        done = command(line, holding(value))
        assert done.exit_code == 1, done.output
        assert change in done.output


@pytest.mark.long
def test_saved_path_and_runs_do_not_depend_on_the_hash_seed(tmp_path):
    (tmp_path / "model.py").write_text(BASE + holding("Attrs(n), Model(count=n), Own(n)"))
    program = [sys.executable, "-P", "-m", "telegraft.impl", "model", "check", "model.py"]
    saved = set()
    for seed in "12":
        options = ["--simulate", "1", "--save", seed, "--save-runs", "runs"]
        subprocess.run([*program, *options], cwd=tmp_path, env=os.environ | {"PYTHONHASHSEED": seed}, check=False)
        saved.add(((tmp_path / seed).read_text(), (tmp_path / "runs/run-000001.jsonl").read_text()))
    assert len(saved) == 1


def test_fingerprints_tell_apart_all_that_equality_does():
    class Account(pydantic.BaseModel, frozen=True, extra="allow"):
        _hidden: int = 0

    hidden = Account()
    hidden._hidden = 1
    flags = Flag("Flags", "A")
    values = [
        Account(),
        hidden,
        Account(more=1),
        flags(0),
        flags.A,
        Decimal(1),
        Decimal(f"1.{'0' * 40}1"),
        timedelta(1),
    ]
    values += [make_dataclass("Message", [])() for _ in range(2)]
    values[-1].__class__.__module__ = "other"
    assert len(set(map(canonical_bytes, values))) == len(values)
    assert canonical_bytes(Decimal("1.0")) == canonical_bytes(Decimal("1.00"))


def test_memory_limit_refuses_an_inexact_fingerprint_before_the_search():
    progress = []
    options = {"limits": Limits(memory_bytes=1 << 20), "on_progress": progress.append}
    with pytest.raises(ExplorerError, match="a Own, for which a memory limit has no exact fingerprint"):
        check(holding("Own(n) if n == 2 else None"), **options)
    assert not progress
    assert check(holding("Attrs(n), Decimal(n)"), **options).violated == "good"


# --- named tuples ---


@pytest.mark.parametrize("uses", ["from rules import step", "from rules import KINDS", "def step(): import sys, rules"])
def test_classes_of_an_installed_package_are_watched_if_the_model_leads_to_them(tmp_path, monkeypatch, uses):
    folder = tmp_path / "site-packages"
    folder.mkdir()
    pair = "from collections import namedtuple\nOne = namedtuple('One', 'a')\nOther = namedtuple('Other', 'a')"
    rules = "from payments import One\nKINDS = [One]\nstep = repr"
    modules = {}
    for name, source in {"payments": pair, "unrelated": pair, "rules": rules, "model": uses}.items():
        (folder / f"{name}.py").write_text(source)
        module = modules[name] = type(sys)(name)
        module.__file__ = str(folder / f"{name}.py")
        monkeypatch.setitem(sys.modules, name, module)
        exec(source, vars(module))

    class Lazy(type(sys)):
        def __getattribute__(self, name):
            raise ImportError

    with monkeypatch.context() as patch:
        patch.setitem(sys.modules, "rules.optional", Lazy("rules.optional"))
        watched = confusable_classes(modules["model"], None)
    assert {modules["payments"].One, modules["payments"].Other} <= watched
    assert modules["unrelated"].One not in watched


def test_standard_modules_are_known_by_their_location(tmp_path, monkeypatch):
    name = __import__("queue").__name__
    assert not named_tuples._is_foreign(name)
    with monkeypatch.context() as patch:
        patch.setitem(sys.modules, name, SimpleNamespace(__file__=str(tmp_path / f"{name}.py")))
        assert named_tuples._is_foreign(name)


def test_watching_keeps_and_restores_the_methods_of_a_class():
    class Release(namedtuple("Release", "major build")):
        __eq__ = tuple.__eq__
        __hash__ = tuple.__hash__

        def __ne__(self, other):
            return self.major != other.major

    before = dict(vars(Release))
    with watching([Release], lambda one, other: False):
        assert (Release(1, 1) != Release(1, 2)) is False
    assert dict(vars(Release)) == before


def test_progress_callback_may_compare_named_tuples():
    one, other = (namedtuple(name, "a b")(1, 2) for name in ("One", "Other"))
    results = []

    class Countdown:
        classes = (one, other)
        initial = staticmethod(lambda c: [3])
        actions = staticmethod(lambda c, state: ["Tick"] * (state > 0))
        step = staticmethod(lambda c, state, action: state - 1)
        properties = staticmethod(lambda c: [])
        within = staticmethod(lambda c, state: None)

    explore(Countdown(), None, on_progress=lambda progress: results.append(one == other))
    assert results == [True] * 3


# --- names and statuses ---

Kind = Enum("Kind", "SEND")
Named = namedtuple("Named", "name node")
Crash = namedtuple("Crash", "node")

CRASHES = """
def actions(c, s): return [(name, node) for name in ("Crash", "Write") for node in range(2)] if s[0] < 5 else []
def step(c, s, a): return s[0] + 1, s[1] + (a == ("Crash", 1))
def good(s): return not s[1]
"""


@pytest.mark.parametrize(
    ("action", "text"),
    [(("Crash", 1), "Crash(1)"), (Crash(1), "Crash(1)"), ((Kind.SEND, 1), "SEND(1)"), (Named(Kind.SEND, 1), "SEND(1)")],
)
def test_action_has_the_name_that_its_text_shows(action, text):
    assert action_text(action) == text
    assert text.startswith(f"{action_name(action)}(")


@pytest.mark.parametrize(
    ("action", "text"), [((Kind.SEND, 1), "tuple((Kind.SEND, 1))"), (Named(Kind.SEND, 1), "Named(1)")]
)
def test_path_of_an_earlier_release_finds_an_action_that_an_enum_names(action, text):
    model = SimpleNamespace(specification=SimpleNamespace(actions=lambda c, state: [action]), constants=None)
    assert path_file._find_enabled(model, [0], [], text, 1) is action


def test_path_and_log_of_an_earlier_release_keep_working(command, tmp_path, monkeypatch):
    model = (
        f"{CLASSES}CONSTANTS = Rights(0), Attrs(1)\ndef actions(c, s): return [Attrs(1)]\ndef good(s): return s[0] < 1"
    )
    with monkeypatch.context() as patch:
        patch.setattr(path_file, "action_text", lambda action: "Attrs")
        patch.setattr(path_file._encode_constants, "__defaults__", (path_file._former_text,))
        command("check model.py --save path.json", model)
    assert "Rights.None" in (tmp_path / "path.json").read_text()
    assert command("replay path.json --model model.py").exit_code == 1

    (tmp_path / "log.jsonl").write_text('{"action": "Attrs"}')
    assert command("trace log.jsonl --model model.py", f"{model} + 1").exit_code == 0


def test_weight_applies_to_a_tuple_by_its_first_element():
    assert [each.name for each in check(CRASHES).actions] == ["Crash", "Write"]
    result = check(CRASHES, search="simulation", runs=20, weights={"Crash": 0})
    assert result.violated is None
    assert not result.warnings
    assert {each.name for each in result.actions} <= {"Crash", "Write"}


def test_weight_of_no_action_gets_a_warning():
    (warning,) = check(CRASHES, search="simulation", runs=20, weights={"crash": 0}).warnings
    assert "the weight of crash had no effect" in warning
    assert "did you mean Crash?" in warning


def test_simulation_names_the_liveness_properties_that_it_leaves_out():
    properties = """
def properties(c): return [Always("low", "", lambda c, s: s[0] < 2), Eventually("ends", "", min, max)]"""
    result = check(properties, search="simulation")
    assert (result.violated, result.properties, result.undecided) == ("low", ("low",), ("ends",))
    assert result.warnings[0].endswith("left out: ends")


def test_property_that_a_path_does_not_evaluate_is_not_said_to_hold(command, tmp_path):
    model = """
def properties(c):
    yield Always("low", "", lambda c, s: s[0] < LIMIT)
    yield Terminal("end", "", lambda c, s: False)
    yield EachStep("step", "", lambda *_: True)
    yield Eventually("reply", "", lambda c, s: False, lambda c, s: False)
"""
    output = command("check model.py --jobs 1", f"{model}LIMIT = 0").output
    assert "has not decided: end; step; reply\n" in output
    assert "holds" not in output

    (tmp_path / "log.jsonl").write_text('{"action": "Tick"}\n')
    assert command("trace log.jsonl --model model.py --html page.html", f"{model}LIMIT = 9").exit_code == 0
    page = (tmp_path / "page.html").read_text()
    assert "end: not evaluated" in page
    assert "step: holds" in page
    assert "server" not in page.partition("<footer>")[2].partition("</footer>")[0]


def test_loop_of_a_step_that_changes_nothing_is_not_fair_to_its_class():
    goal = Eventually("leaves", "", lambda c, state: True, lambda c, state: state == 1, lambda c, action: "any")
    model = SimpleNamespace(actions=lambda c, state: [0, 1], step=lambda c, state, to: to, properties=lambda c: [goal])
    (status,) = evaluate_properties(model, None, to_behavior(Path((0,), (0,), loop=0)))
    assert status.outcome == "open"


def test_false_of_another_language_is_not_taken_for_true(command):
    assert "write False" in command("check model.py --constants false", "CONSTANTS = True").output
    assert command("check model.py --constants False").exit_code == 0


# --- saved runs ---


@pytest.mark.long
@pytest.mark.parametrize("value", [*VALUES, "Kind.TICK, b'x', float('inf'), frozenset({(n, None)})"])
def test_saved_runs_follow_their_model_and_no_other(command, value):
    model = holding(value) + "def good(s): return True\n"
    assert command("check model.py --simulate 3 --save-runs runs", model).exit_code == 3
    assert "all 9 steps of 3 logs" in command("trace runs --model model.py").output
    assert command("trace runs --model model.py", model + "def step(c, s, a): return s[0] + 1, value(0)").exit_code == 1


@pytest.mark.long
@pytest.mark.parametrize(
    "action", ["'Tick(1)'", "3", "(Kind.TICK, 1)", "Kind.TICK", "Yes(1)", "Named(Kind.TICK)", "Attrs(1)", "(1, 2)"]
)
def test_saved_runs_have_any_kind_of_action(command, action):
    command("check model.py --simulate 1 --save-runs runs", f"{CLASSES}def actions(c, s): return [{action}][s[0] :]")
    done = command("trace runs --model model.py")
    assert done.exit_code == 0, done.output


def test_saved_runs_replace_earlier_ones_and_end_with_the_violation(command, tmp_path):
    command("check model.py --simulate 3 --save-runs runs", "")
    (tmp_path / "runs/notes.txt").touch()
    model = "def initial(c): return [(0, 5), (0, 6)]\ndef good(s): return s[0] < 2"
    assert command("check model.py --simulate 3 --save-runs runs --save path.json", model).exit_code == 1
    assert sorted(os.listdir("runs")) == ["notes.txt", "run-000001.jsonl"]

    first, last = map(json.loads, (tmp_path / "runs/run-000001.jsonl").read_text().splitlines())
    start = first["initial_state"][1]
    assert last == {"action": "Tick", "args": [], "state": [2, start]}
    assert command("replay path.json --model model.py").exit_code == 1


@pytest.mark.parametrize("line", ["--save-runs runs", "--simulate 1 --save-runs model.py"])
def test_runs_that_cannot_be_saved_are_a_usage_error(command, line):
    assert command(f"check model.py {line}", "").exit_code == 2
