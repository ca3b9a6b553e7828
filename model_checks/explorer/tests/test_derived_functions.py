"""A model whose groups are its only definition works wherever one with ``actions`` and ``step`` does."""

import json
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from telegraft.model_checks.cli import model_app
from telegraft.model_checks.cli.state_browser.path_replay import StateBrowser
from telegraft.model_checks.counterexamples.annotated_trace import build_trace
from telegraft.model_checks.explorer.audit.tests.test_model_audit import BASE, SEARCHES, check
from telegraft.model_checks.explorer.audit.wrong_groups import GroupComparison
from telegraft.model_checks.explorer.derived_functions import GROUP_FUNCTIONS
from telegraft.model_checks.explorer.explore import compile_specification, explore
from telegraft.model_checks.explorer.tests.toys import Counting
from telegraft.model_checks.explorer.transitions.transition_system import ExplorerError
from telegraft.model_checks.model_source import load_model
from telegraft.spec.language import Always

GROUPS = """
del actions, step
def split(c, s): return s
def join(c, parts): return parts
def groups(c): return [Group(str(i), (i,)) for i in range(2)]
def group_steps(c, group, parts): return [(("Add", *group.parts), (parts[0] + 1,))]
def part_within(c, position, part): return "high" if part > 4 else None
def within(c, s): return "high" if max(s) > 4 else None
"""
ONLY_GROUPS = GROUPS + "del within\n"


def only_groups(model):
    names = ("initial", "properties", "permutations", "permute_part", "permute", *GROUP_FUNCTIONS)
    return SimpleNamespace(**{name: getattr(model, name) for name in names})


@pytest.mark.long
@pytest.mark.parametrize("options", [*SEARCHES, {"grouped": False}, {"symmetry": True}])
def test_object_without_plain_functions_has_the_same_states(options):
    model = Counting(most=2)
    both, one = (explore(each, None, **options) for each in (model, only_groups(model)))
    assert (one.verdict, one.distinct, one.generated, one.cut) == ("valid", both.distinct, both.generated, both.cut)


def test_python_functions_take_it_and_leave_it_unchanged():
    model = only_groups(Counting(judged=(Always("low", "", lambda c, state: state.servers[1].number < 2),)))
    path = explore(model, None).path
    assert [step.text for step in build_trace(model, None, path, "counting").steps] == ["Count(2)"] * 2
    assert len(compile_specification(model, None, grouped=False).steps(path.states[-1])) == 3
    assert not hasattr(model, "step")


@pytest.mark.parametrize("model", [GROUPS, ONLY_GROUPS], ids=["with within", "without"])
def test_search_does_not_take_the_steps_of_each_state(model, monkeypatch):
    def compare(*arguments):
        raise ExplorerError("a state was compared")

    monkeypatch.setattr(GroupComparison, "_compare_steps", compare)
    result = check(model)
    assert (result.verdict, result.distinct, result.compilation) == ("valid", 25, "grouped")


@pytest.mark.parametrize("options", SEARCHES)
@pytest.mark.parametrize(
    ("within", "evidence"),
    [("max(s) > 4 or s == (3, 2)", "state: (3, 2)"), ("max(s) > 4 and s != (5, 3)", "state: (5, 3)")],
)
def test_bounds_that_disagree_in_one_state_give_unknown(options, within, evidence):
    result = check(f"{GROUPS}def within(c, s): return 'high' if {within} else None", **options)
    assert (result.verdict, result.evidence[0]) == ("unknown", evidence)


@pytest.mark.parametrize(
    ("words", "text"),
    [
        ("different", "def group_steps(c, g, parts): return [(('Add', *g.parts), (random.randrange(5),))]"),
        ("discards", "def group_steps(c, g, parts): Yes(1)._replace(voter=2); return [(('Set', *g.parts), (1,))]"),
        ("does not undo", "def join(c, parts): return parts[0], 0"),
    ],
)
def test_mistake_in_the_groups_gives_unknown(words, text):
    result = check(ONLY_GROUPS + text)
    assert result.verdict == "unknown"
    assert words in result.reason


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("del join", "does not define join; groups need"),
        ("def step(c, s, a): return s", "does not define actions; with groups, omit both"),
        ("def group_steps(c, group, parts): return [('Add', (parts[0] + 1,))]", "give Add two results"),
    ],
)
def test_incomplete_definition_is_refused(text, error):
    with pytest.raises(ExplorerError, match=error):
        check(ONLY_GROUPS + text)


def test_every_command_takes_it(tmp_path, monkeypatch):
    def run(line):
        return CliRunner().invoke(model_app, line.split())

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", sys.path.copy())
    Path("model.py").write_text(BASE + ONLY_GROUPS + "def good(s): return s != (4, 4)", "utf-8")
    assert run("check model.py --save path.json --html page.html").exit_code == 1
    assert run("replay path.json --model model.py").exit_code == 1
    assert "the guard that failed: one of the groups" in run("why path.json Add(2) --model model.py").stdout

    assert run("check model.py --simulate 2 --max-depth 4 --save-runs runs").exit_code == 3
    assert run("trace runs --model model.py").exit_code == 0
    Path("log.jsonl").write_text(json.dumps({"action": "Add(1)", "state": [1, 0]}))
    assert "but (0, 1) in the model" in run("trace log.jsonl --model model.py").stdout

    browser = StateBrowser(load_model(Path("model.py")))
    assert browser.path([0, 1, 0]).states == ((0, 0), (0, 1), (1, 1))
