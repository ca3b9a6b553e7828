"""A log may name a value's class. Saved runs do so only where they must, and a log that does not is unknown."""

import json
import sys
from pathlib import Path

import pytest

from telegraft.model_checks.conformance.program_logs import model as log_model
from telegraft.model_checks.conformance.program_logs.model import LogModel
from telegraft.model_checks.conformance.program_logs.saved_runs import save_runs
from telegraft.model_checks.conformance.program_logs.validation import validate
from telegraft.model_checks.explorer.result import Path as Run
from telegraft.model_checks.model_source import load_model

CLASSES = """
from collections import namedtuple
from collections.abc import Mapping
from dataclasses import make_dataclass
from enum import Enum

def record(name, *fields): return make_dataclass(name, fields, frozen=True)
Done, Failed, Busy = record("Done"), record("Failed"), record("Busy", "job")
Yes, No, Pair = record("Yes", "voter"), record("No", "voter"), record("Pair", "left", "right")
Get, Put = record("Get", "key", ("op", str, "get")), record("Put", "key", ("op", str, "put"))
Create, Delete = record("Create", "name"), record("Delete", "name")
Up, Down = namedtuple("Up", "node"), namedtuple("Down", "node")
Vote, Order = Enum("Vote", "ABORT YES"), Enum("Order", "ABORT COMMIT")

class Worker:
    class Ready(namedtuple("Ready", "")): pass
class Leader:
    class Ready(namedtuple("Ready", "")): pass

class Plain:
    def __init__(self, size): self.size = size
    def __eq__(self, other): return type(self) is type(other) and self.size == other.size
    def __hash__(self): return self.size
class Fancy(Plain): pass

class Table(Mapping):
    def __init__(self, content): self.content = content
    def __getitem__(self, key): return self.content[key]
    def __iter__(self): return iter(self.content)
    def __len__(self): return len(self.content)
    def __hash__(self): return len(self)

def initial(c): yield "start"
def within(c, s): return None
def properties(c): return []
"""

LIBRARIES = """
import attrs, msgspec, pydantic
Open, Shut = (attrs.make_class(name, ["door"], frozen=True) for name in ("Open", "Shut"))
Hot, Cold = (msgspec.defstruct(name, ["tap"], frozen=True) for name in ("Hot", "Cold"))
class Frozen(pydantic.BaseModel, frozen=True): pass
Odd, Even = (pydantic.create_model(name, __base__=Frozen, **{"@class": (str, "x")}) for name in ("Odd", "Even"))
"""

IN_STATE = """
def actions(c, s): return [("Pick", 0), ("Pick", 1)] if s == "start" else []
def step(c, s, a): return VALUES[a[1]]
"""
AS_ACTION = """
def actions(c, s): return VALUES if s == "start" else []
def step(c, s, a): return next(at for at, each in enumerate(VALUES) if each is a)
"""

ALIKE = [
    "Done(), Failed()",
    "Yes(1), No(1)",
    "(0, Up(1)), (0, Down(1))",
    "(Done(), Failed()), (Failed(), Done())",
    "frozenset({Yes(1), No(2)}), frozenset({Yes(2), No(1)})",
    "frozenset({(1, Done())}), frozenset({(1, Failed())})",
    "Table({'a': Done()}), Table({'a': Failed()})",
    "Table({Yes(1): 0}), Table({No(1): 0})",
    "Pair(0, Busy(Done())), Pair(0, Busy(Failed()))",
    "Plain(1), Fancy(1)",
    "Vote.ABORT, Order.ABORT",
    "(0, Worker.Ready()), (0, Leader.Ready())",
    pytest.param("Open(1), Shut(1)", marks=pytest.mark.long),
    pytest.param("Hot(1), Cold(1)", marks=pytest.mark.long),
    pytest.param("Odd(), Even()", marks=pytest.mark.long),
]


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", sys.path.copy())


def model_of(values, functions=IN_STATE):
    libraries = LIBRARIES if values.startswith(("Open", "Hot", "Odd")) else ""
    Path("model.py").write_text(f"{CLASSES}{libraries}VALUES = {values}\n{functions}")
    return load_model(Path("model.py"), None)


def saved_lines(model):
    """Return the line of each first step, which is saved alone, as if no random run had taken another."""
    lines = []
    for action in model.specification.actions(None, "start"):
        run = Run(("start", model.specification.step(None, "start", action)), (action,))
        save_runs(model, [run], Path("runs"))
        lines.append(json.loads(Path("runs/run-000001.jsonl").read_text()))
    return lines


def traced(model, *lines):
    Path("log.jsonl").write_text("".join(f"{json.dumps(line)}\n" for line in lines))
    return validate(model if isinstance(model, LogModel) else LogModel(model), Path("log.jsonl"), lambda text: None)


def assert_told_apart(model):
    lines = saved_lines(model)
    log_model = LogModel(model)
    for line, other in (lines, reversed(lines)):
        result = traced(log_model, line)
        assert (result.verdict, result.warnings) == ("valid", [])
        assert traced(log_model, {**line, "state": other["state"]}).verdict == "invalid"


@pytest.mark.parametrize("values", ALIKE)
def test_saved_state_of_another_class_is_invalid(values):
    assert_told_apart(model_of(values))


@pytest.mark.parametrize("values", ALIKE)
def test_saved_argument_of_another_class_is_invalid(values):
    assert_told_apart(model_of(values, f"VALUES = [('Send', each) for each in VALUES]{AS_ACTION}"))


def test_actions_that_share_a_name_are_saved_with_their_classes():
    model = model_of("Create('a'), Delete('a')", AS_ACTION)
    assert_told_apart(model)
    assert "has Create, the log also fits Delete" in traced(model, {"action": "a", "state": 0}).reason
    assert traced(model, {"action": "a", "args": {"@class": "_"}, "state": 0}).verdict == "valid"


def test_only_the_classes_that_look_alike_are_named():
    states = [line["state"] for line in saved_lines(model_of("Pair(Yes(1), Done()), Pair(No(1), Busy(2))"))]
    assert states == [
        {"left": {"@class": "Yes", "voter": 1}, "right": {}},
        {"left": {"@class": "No", "voter": 1}, "right": {"job": 2}},
    ]


@pytest.mark.parametrize(
    ("values", "first"),
    [
        ("Done(), Busy(1)", {}),
        ("frozenset({Done(), Busy(1)}), frozenset()", [{"job": 1}, {}]),
        ("Yes(1), Up(1)", {"voter": 1}),
        ("Get(1), Put(1)", {"key": 1, "op": "get"}),
        ("Pair(Yes(1), No(1)), Pair(Yes(2), No(2))", {"left": {"voter": 1}, "right": {"voter": 1}}),
        ("(Yes(1), No(1)), (Yes(2), No(2))", [{"voter": 1}, {"voter": 1}]),
        ("Yes(Vote.YES), No(Vote.ABORT)", {"voter": "YES"}),
        ("Vote.YES, Order.COMMIT", "YES"),
        ("record('Each', 'call')(1), record('Each', 'call')(2)", {"call": 1}),
    ],
)
def test_classes_that_differ_in_fields_tag_or_place_are_neither_named_nor_missed(values, first):
    model = model_of(values)
    lines = saved_lines(model)
    assert lines[0]["state"] == first
    assert [(result.verdict, result.warnings) for result in (traced(model, line) for line in lines)] == [
        ("valid", [])
    ] * 2


@pytest.mark.parametrize(("logged", "verdict"), [("on", "valid"), ("off", "invalid")])
def test_member_of_an_enum_may_be_logged_as_its_value(logged, verdict):
    model = model_of("[*Enum('Lamp', {'LIT': 'on', 'DARK': 'off'})]")
    assert traced(model, {"action": "Pick(0)", "state": logged}).verdict == verdict


def test_action_is_named_only_by_its_name():
    lines = saved_lines(model_of("Yes(1), No(1)", AS_ACTION))
    assert lines[1] == {"action": "No", "args": {"voter": 1}, "state": 1}


def test_exception_in_a_step_that_no_run_takes_does_not_prevent_saving():
    model = model_of("[Done()]")
    assert save_runs(model, [Run(("start", model.specification.VALUES[0]), (("Pick", 0),))], Path("runs")) == 1


@pytest.mark.parametrize(
    ("values", "state", "classes"),
    [
        ("Done(), Failed()", {}, "Done, the log also fits Failed"),
        ("Pair(0, Done()), Pair(0, Failed())", {"right": {}}, "Done, the log also fits Failed"),
        ("frozenset({Yes(1)}), frozenset({No(1)})", [{"Voter": 1}], "Yes, the log also fits No"),
        ("Yes(1), Up(1)", [1], "Yes, the log also fits Up"),
        ("(Busy(1),), (Done(),)", [{}], "Busy, the log also fits Done"),
        ("Get(1), Put(1)", {"key": 1}, "Get, the log also fits Put"),
        ("Yes(Vote.YES), No('yes')", {"voter": "yes"}, "Yes, the log also fits No"),
        ("Get(1, 1), Put(1, '1')", {"key": 1, "op": "1"}, "Get, the log also fits Put"),
        ("Vote.ABORT, Order.ABORT", "abort", "Vote, the log also fits Order"),
        ("Worker.Ready(), Leader.Ready()", {"@class": "Ready"}, "Worker.Ready, the log also fits Leader.Ready"),
    ],
)
def test_log_that_leaves_a_class_open_is_unknown(values, state, classes):
    model = LogModel(model_of(values))
    result = traced(model, {"action": "Pick(0)", "state": state})
    assert result.verdict == "unknown"
    assert classes in result.reason
    assert traced(model, {"action": "Pick(0)"}).verdict == "valid"


@pytest.mark.parametrize("state", ["_", {"@class": "_"}, {"@class": "Ready"}])
def test_class_may_be_left_open_on_purpose_or_have_a_short_name_of_its_own(state):
    assert traced(model_of("Worker.Ready(), Done()"), {"action": "Pick(0)", "state": state}).verdict == "valid"


@pytest.mark.parametrize(
    ("values", "state", "shown"),
    [
        ("(0, Worker.Ready()), (0, Leader.Ready())", [0, {"@class": "Leader.Ready"}], "(0, Worker.Ready())"),
        ("Done(), Failed()", {"@class": "other.Done"}, "types.Done()"),
    ],
)
def test_mismatch_tells_classes_with_the_same_name_apart(values, state, shown):
    values = values.replace("Done()", "type('Done', (Done,), {'__module__': 'types'})()")
    assert f"but {shown} in the model" in traced(model_of(values), {"action": "Pick(0)", "state": state}).reason


def test_argument_needs_a_class_that_no_other_shares():
    model = model_of("('Send', Yes(1)), ('Send', No(1))", AS_ACTION)
    assert '{"@class": "No"}' in traced(model, {"action": "Send", "args": [{"voter": 1}], "state": 1}).reason
    assert traced(model, {"action": "Send(No(1))"}).verdict == "valid"

    model = model_of("('Send', Worker.Ready()), ('Send', Leader.Ready())", AS_ACTION)
    assert [traced(model, {"action": "Send(Ready())", "state": at}).verdict for at in (0, 1)] == ["unknown"] * 2


def test_class_beyond_the_surveyed_states_counts(monkeypatch):
    monkeypatch.setattr(log_model, "SURVEYED_STATES", 3)
    far = """
def initial(c): yield 0, None
def actions(c, s): return ["Wait"] if s[0] < 5 else ["Finish", "Fail"]
def step(c, s, a): return (s[0] + 1, None) if a == "Wait" else (5, VALUES[a == "Fail"])
"""
    lines = [*[{"action": "Wait"}] * 5, {"action": "Finish", "state": [5, {}]}]
    assert "Done, the log also fits Failed" in traced(model_of("Done(), Failed()", far), *lines).reason


@pytest.mark.parametrize(
    ("state", "reason"),
    [
        ({"@class": "Busy", "job": 1}, 'state is {"@class": "Busy", "job": 1} in the log, but Pair('),
        ({"@class": "Pair", "right": {"@class": "Failed"}}, 'state.right is {"@class": "Failed"} in the log, but Done'),
        ({"@class": "_", "left": 1}, "state.left is 1 in the log"),
        ({"@class": ["Pair"]}, 'state is {"@class": ["Pair"]}'),
    ],
)
def test_reason_shows_where_the_class_differs(state, reason):
    result = traced(model_of("Pair(0, Done()), Busy(1)"), {"action": "Pick(0)", "state": state})
    assert result.verdict == "invalid"
    assert result.reason.startswith(f"after Pick(0), {reason}")


@pytest.mark.parametrize(("text", "has_hint"), [("Done", True), ("Done()", True), ("done", True), ("Failed", False)])
def test_class_written_as_a_string_gets_the_notation(text, has_hint):
    result = traced(model_of("Pair(0, Done()), Busy(1)"), {"action": "Pick(0)", "state": {"right": text}})
    assert result.verdict == "invalid"
    assert ('logged as an object: {"@class": "Done"}' in result.reason) == has_hint
