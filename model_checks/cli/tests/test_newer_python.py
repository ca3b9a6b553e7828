"""Users' models with a ``frozendict``, lazy imports and deferred annotations work with every command."""

import json
import shlex
import sys
from pathlib import Path

import pytest
from typer.testing import CliRunner

from telegraft.model_checks.cli import model_app
from telegraft.model_checks.explorer.encoding import canonical_bytes
from telegraft.model_checks.explorer.notation import NotationError, Vocabulary, text_of
from telegraft.model_checks.model_source import load_model

pytestmark = pytest.mark.long

STORE = """
import itertools
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple
from telegraft.spec.language import Always

if TYPE_CHECKING:
    from elsewhere import Node, Table

class Limits(NamedTuple):
    most: Table
    spare: Table = frozendict(a=1)

@dataclass(frozen=True)
class Item:
    owner: Node

CONSTANTS = Limits(frozendict(items=2))

def initial(c: Limits) -> list[Table]: return [frozendict()]
def actions(c, s: Table): return [("Put", frozendict({key: Item(1)})) for key in (1, 2) if key not in s]
def step(c, s: Table, a) -> Table: return s | a[1]
def within(c, s: Table): return None
def permutations(c): return itertools.permutations((1, 2))
def permute(c, order, s: Table): return frozendict({order[key - 1]: item for key, item in s.items()})

def is_small(c: Limits, s: Table) -> bool: return len(s) <= c.most.get("items", 1)
def properties(c): return [Always("small", "", is_small)]
"""


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", sys.path.copy())
    yield
    for name in [name for name in sys.modules if name.startswith("lazy_")]:
        del sys.modules[name]


def run(command, model=STORE):
    Path("store.py").write_text(model)
    return CliRunner().invoke(model_app, shlex.split(command))


def trace(*lines, model=STORE):
    Path("log.jsonl").write_text("".join(f"{json.dumps(line)}\n" for line in lines))
    return run("trace log.jsonl --model store.py", model)


@pytest.mark.parametrize(("options", "states"), [("", 4), ("--symmetry", 3), ("--memory 1M", 4), ("--depth-first", 4)])
def test_maps_that_differ_only_in_order_are_one_state(options, states):
    record = json.loads(run(f"check store.py --json {options}").stdout)
    assert (record["verdict"], record["distinct"]) == ("valid", states)


def test_model_that_depends_on_the_order_of_a_map_is_unknown():
    result = run("check store.py", f"{STORE}def is_small(c, s): return list(s) != [2, 1]")
    assert result.exit_code == 3
    assert "tells them apart" in result.stdout


def test_encoding_tells_maps_from_each_other_and_from_pairs():
    values = [frozendict(), frozenset(), frozendict(a=1), frozendict(a=True), frozendict(b=1), frozenset({("a", 1)})]
    assert len(set(map(canonical_bytes, values))) == len(values)


def test_map_of_constants_names_the_bounds():
    model = f"{STORE}CONSTANTS = frozendict(keys=2)\ndef is_small(c, s): return True"
    assert "(bounds: keys=2)" in json.loads(run("check store.py --json", model).stdout)["reason"]


def test_iterator_in_a_map_is_noticed():
    model = f"{STORE}KEYS = frozendict(all=iter([1]))\ndef is_small(c, s): return all(KEYS['all'])"
    assert "reads the iterator `KEYS`" in run("check store.py", model).stdout


@pytest.mark.parametrize(
    "most", ["{items: 1}", "{}", "frozendict()", "frozendict(items=1)", "frozendict({'items': 1})"]
)
def test_constants_may_have_a_map_and_their_path_replays(most):
    result = run(f'check store.py --constants "Limits({most})" --save path.json --html page.html')
    assert result.exit_code == 1
    assert "Put({2: Item(owner=1)})" in result.stdout
    assert "Put({2: Item(owner=1)})" in run("replay path.json --model store.py").stdout


def test_printed_map_is_read_back():
    Path("store.py").write_text(STORE)
    module = load_model(Path("store.py")).specification
    value = frozendict({(1, "a b"): frozendict(k=module.Item(frozenset({1}))), None: ()})
    assert Vocabulary(module).value(text_of(value)) == value
    for text in ("{**a}", "frozendict(1)", "frozendict({}, {})", "frozendict(**a)"):
        with pytest.raises(NotationError, match=r"not a plain value|nothing is named"):
            Vocabulary(module).value(text)


@pytest.mark.parametrize(
    ("line", "exit_code"),
    [
        ({"action": "Put({1: Item(owner=1)})"}, 0),
        ({"action": "Put({1: {owner: 1}})"}, 0),
        ({"action": "Put({1: {1: 1}})"}, 1),
        ({"action": "Put({1: Item(owner=2)})"}, 1),
        ({"action": "Put({1: Item(owner=True)})"}, 1),
        ({"action": "Put({})"}, 1),
        ({"action": "Put", "args": [{"2": {"owner": 1}}], "state": {"2": {"owner": 1}}}, 0),
        ({"action": "Put", "args": [{"2": {"owner": 1}}], "state": {"1": {"owner": 1}}}, 1),
        ({"action": "Put", "args": [{"2": "_"}], "state": {"1": "_", "2": "_"}}, 1),
    ],
)
def test_log_may_have_a_map_as_text_or_as_an_object(line, exit_code):
    assert trace(line).exit_code == exit_code


def test_rejected_map_is_shown_as_the_model_has_it():
    assert "Put({3: Item(owner=1)}) is not enabled" in trace({"action": "Put", "args": [{"3": {"owner": 1}}]}).stdout


@pytest.mark.parametrize(("state", "exit_code"), [([], 0), (None, 0), ({}, 0), ({"1": False}, 1)])
def test_empty_map_has_no_key_whose_value_is_false(state, exit_code):
    model = f"{STORE}def step(c, s, a): return frozendict(held=frozendict())"
    assert trace({"action": "Put(_)", "state": {"held": state}}, model=model).exit_code == exit_code


def test_actions_that_are_maps_are_told_apart():
    model = f"{STORE}def actions(c, s): return [frozendict(key=1)]\ndef step(c, s, a): return a"
    assert [trace({"action": f"frozendict({{key: {key}}})"}, model=model).exit_code for key in (1, 2)] == [0, 1]


def test_saved_runs_with_maps_are_valid_logs():
    run("check store.py --simulate 3 --save-runs runs")
    assert run("trace runs --model store.py").exit_code == 0


LOSES = "def put(s, a):\n    if not a: s._replace(paid=1)\n    return s | a[1]\n"


@pytest.mark.parametrize(
    ("imports", "put"),
    [
        ("lazy from lazy_steps import put", "put"),
        ("lazy import lazy_steps as steps", "steps.put"),
        ("__lazy_modules__ = ['lazy_steps']\nimport lazy_steps", "lazy_steps.put"),
        ("lazy import lazy_shop.rules.steps\nlazy import lazy_shop.other", "lazy_shop.rules.steps.put"),
        ("import lazy_front", "lazy_front.put"),
        ("def put(s, a):\n    import lazy_steps\n    return lazy_steps.put(s, a)", "put"),
        ("def put(s, a):\n    from lazy_shop.rules import steps\n    return steps.put(s, a)", "put"),
    ],
)
def test_lazy_import_hides_no_module_from_the_audit(imports, put):
    Path("lazy_shop/rules").mkdir(parents=True)
    Path("lazy_shop/other.py").touch()
    Path("lazy_front.py").write_text("lazy from lazy_steps import put")
    for name in ("lazy_steps.py", "lazy_shop/rules/steps.py"):
        Path(name).write_text(LOSES)

    model = f"{imports}\n{STORE}def step(c, s, a): return {put}(s, a)"
    for result in (run("check store.py", model), trace({"action": "Put(_)"}, model=model)):
        assert result.exit_code == 3
        assert "steps.py, line 2, discards" in result.stdout


def test_lazily_imported_class_can_be_named_in_the_constants():
    Path("lazy_sizes.py").write_text("from typing import NamedTuple\nclass Size(NamedTuple):\n    most: dict")
    model = f"lazy from lazy_sizes import Size\n{STORE}"
    assert run("check store.py --constants 'Size({items: 1})'", model).exit_code == 1


@pytest.mark.parametrize(("use", "exit_code"), [("", 0), ("def within(c, s): return draw()", 3)])
def test_lazy_import_that_fails_matters_only_if_it_is_used(use, exit_code):
    Path("lazy_script.py").write_text("raise SystemExit(7)")
    result = run("check store.py", f"lazy from lazy_absent import draw\nlazy import lazy_script\n{STORE}{use}")
    assert result.exit_code == exit_code
    assert ("lazy_absent" in result.output) == bool(use)
