"""Branch coverage names exactly the branches that were not taken, and leaves the code as it was."""

import importlib.util

import pytest

from telegraft.model_checks.conformance.chat_rules.branches import BranchCoverage


@pytest.fixture
def load(tmp_path):
    def load(source):
        path = tmp_path / "rules.py"
        path.write_text(source)
        spec = importlib.util.spec_from_file_location("rules", path)
        module = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(module)
        return module

    return load


@pytest.mark.long
@pytest.mark.parametrize(
    ("body", "missing"),
    [
        ("if x == 7: return 1", "`x == 7` is never true"),
        ("if x < 7: return 1", "`x < 7` is never false"),
        ("return 1 if x == 7 else 2", "`x == 7` is never true"),
        ("if not (x == 1 or x == 7): return 1", "`x == 7` is never true"),
        ("return x == 1 or x == 7", "`x == 7` is never true"),
        ("return x == 1 or isinstance(x, str)", "`isinstance(x, str)` is never true"),
        ("y = x % 7 or 9", "`x % 7` is never false"),
        ("return [y for y in [x] if y != 7]", "`y != 7` is never false"),
        ("return (lambda: 1 if x == 7 else 2)()", "`x == 7` is never true"),
        ("while x == 7: x += 1", "`x == 7` is never true"),
        ("for _ in range(x - 6): pass", "the loop's body is never entered"),
        ("match x:\n  case 7: return 1\n  case _: return 2", "`case 7` is never entered"),
        ("try: 1 / (x - 7)\n except ZeroDivisionError: pass", "the exception is never caught"),
    ],
)
def test_a_branch_is_missed_until_an_input_takes_it(load, body, missing):
    module = load(f"def rule(x) -> bool:\n {body}\n")
    rule = module.rule
    results = [rule(1), rule(2)]
    with BranchCoverage([module]) as coverage, coverage.recording():
        assert [rule(1), rule(2)] == results
        assert [branch.missing for branch in coverage.missed()] == [missing]
        rule("7" if "str" in body else 7)
        assert coverage.missed() == []


def test_calls_outside_a_recording_do_not_count(load):
    module = load("def rule():\n return 1\n")
    code = module.rule.__code__
    with BranchCoverage([module]) as coverage:
        module.rule()
    assert [str(branch) for branch in coverage.missed()] == ["rules, line 1, in rule: `rule` is never called"]
    assert module.rule.__code__ is code


def test_properties_are_measured(load):
    module = load("class Chat:\n @property\n def size(self):\n  return 1 if self else 0\n")
    with BranchCoverage([module]) as coverage, coverage.recording():
        assert module.Chat().size == 1
    assert [branch.missing for branch in coverage.missed()] == ["`self` is never false"]
