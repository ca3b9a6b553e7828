"""The mutation run on small invented projects: what is changed, what is killed, and what survives."""

import os
import re
import subprocess
import sys

import pytest
import trio

from telegraft.dev.mutation import __main__ as command
from telegraft.dev.mutation import coverage, runner
from telegraft.dev.mutation.coverage import instrumented
from telegraft.dev.mutation.mutants import mutants_of
from telegraft.dev.mutation.project_copy import ProjectCopy
from telegraft.harness.simulation.code_blocks import block_at, blocks_of
from telegraft.harness.tests.installation import ROOT


def changed(source):
    """Every changed text of a source of one statement in a function."""
    text = f"def f(a, b):\n    {source}\n".encode()
    return {change.applied().decode().splitlines()[1].strip() for change in mutants_of("m.py", text)}


@pytest.mark.parametrize(
    ("source", "changes"),
    [
        ("a = b < a", {"a = b <= a"}),
        ("a = b is not a", {"a = b is a"}),
        ("a = b not in a", {"a = b in a"}),
        ("a = (a) - (b)", {"a = (a) + (b)"}),
        ("a = a and b", {"a = a or b", "a = True and b", "a = a and True"}),
        ("a = not b", {"a = bool(b)"}),
        ("a = 1 if a else b", {"a = 2 if a else b", "a = 1 if not (a) else b"}),
        ("a = True", {"a = False"}),
        ("a = 4096", set()),
        ("a.b = b", {"pass"}),
        ("a += b", {"pass"}),
        ("a.b(a)", {"pass"}),
        ("await a()", {"pass"}),
        ("return b", {"return None"}),
        ("raise ValueError(a, 1)", {"pass"}),
        ("b = f(a, *b)", set()),
        ("b = f(a, b, c=1)", {"b = f(b, a, c=1)", "b = f(a, b, )", "b = f(a, b, c=2)"}),
        ("b = f(c=a, d=b)", {"b = f(d=b)", "b = f(c=a, )"}),
        ("a = max(a, b)", set()),
        ("log.info(a, b=1)", set()),
        ("assert a is not b", set()),
        ("a: Literal[1] = b", set()),
        ("a = f'{a + 1}'", set()),
    ],
)
def test_statement_yields_the_expected_mutants(source, changes):
    assert changed(source) == changes


def test_code_without_behavior_is_not_mutated():
    source = b'''
"""Not < this."""
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    LIMIT = 1


@dataclass(frozen=True)
class Point(Base, tag=1):
    """Not 1 + 1."""

    def __repr__(self) -> str:
        return "a" + "b"
'''
    assert mutants_of("m.py", source) == []


def test_mutant_ids_survive_moved_lines_and_changes_to_other_functions():
    one = b"def f(a):\n    return a < 1\n\n\ndef g(a):\n    return a + 1\n"
    other = b"# new\n\ndef h(a):\n    return a < 1\n\n\ndef f(a):\n    return a < 1\n"
    names = [{change.id for change in mutants_of("m.py", text) if change.where == "f"} for text in (one, other)]
    assert names[0] == names[1]
    assert len({change.id for change in mutants_of("m.py", other)}) == 6


def test_each_block_of_a_function_is_marked():
    source = b'''"""Words."""
from __future__ import annotations

def f(a):
    """Words."""
    if a:
        return 1
    elif a is None:
        return 2
    for _ in range(3):
        @staticmethod
        def g(): return 4
    return g()
'''
    blocks = blocks_of(source)
    assert [block_at(blocks, line) for line in (1, 6, 7, 9, 13)] == [None, 0, 1, 2, 0]
    marks = [0] * len(blocks)
    names = {}
    text = instrumented(source, 0).decode().replace("from telegraft_marks import marks as _marks", "")
    exec(text, {"_marks": marks}, names)
    assert names["f"].__doc__ == "Words."
    assert names["f"](1) == 1
    assert marks == [1, 1, 0, 0, 0]
    assert names["f"](0) == 4
    assert marks == [1, 1, 0, 1, 1]


PRICES = """
def total(prices, discount):
    if discount > 50:
        discount = 50
    return sum(prices) - discount


def nobody_calls(a):
    return a


if __name__ == "__main__":
    print(total([3], 2))
"""
TESTS = """
import subprocess, sys
from shop.prices import total

def test_total():
    assert total([100], 52) == 50

def test_child_process():
    assert subprocess.check_output([sys.executable, "-P", "-m", "shop.prices"]) == b"1\\n"

def test_fails_anyway():
    assert False
"""


PROBE = """
import subprocess, sys
from telegraft.spec import language

def test_mutant():
    assert language.IS_MUTANT
    subprocess.run([sys.executable, "-P", "-c", "from telegraft.spec.language import IS_MUTANT"], check=True)

def test_original():
    assert not language.IS_MUTANT
"""


@pytest.fixture
def shop(tmp_path, monkeypatch):
    (tmp_path / "shop" / "tests").mkdir(parents=True)
    (tmp_path / "shop" / "prices.py").write_text(PRICES)
    (tmp_path / "shop" / "tests" / "test_prices.py").write_text(TESTS)
    (tmp_path / "src").mkdir()
    (tmp_path / "src" / "shop").symlink_to("../shop")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")  # the shop needs none, and each mutant would load them
    monkeypatch.setattr(coverage, "CACHE", tmp_path / ".cache")
    return tmp_path


def test_crash_of_the_command_exits_as_unknown(shop, monkeypatch):
    def crash(*_):
        raise OSError("no space left")

    monkeypatch.setattr(command, "draw", crash)
    with pytest.raises(SystemExit) as ended:
        command.main(["shop", "--seed", "1"])
    assert ended.value.code == 3


@pytest.mark.long
def test_survivors_are_reported_and_other_mutants_are_killed(shop, capsys):
    assert command.main(["shop", "--seed", "1", "--changes", "100", "--jobs", "1"]) == 0
    printed = capsys.readouterr().out
    assert sorted(re.findall(r"^\+ +(.*)$", printed, re.MULTILINE)) == ["if discount >= 50:", "return None"]
    assert "shop/prices.py:3 in total: 2 tests execute it" in printed
    assert "shop/prices.py:9 in nobody_calls: no test executes it" in printed
    assert "shop: 6 of 8 mutants killed" in printed
    assert (shop / "shop" / "prices.py").read_text() == PRICES


@pytest.mark.long
def test_a_mutant_that_hangs_a_test_is_killed(shop):
    (shop / "shop" / "tests" / "test_prices.py").write_text("def test_hangs():\n    while True:\n        pass\n")

    async def answer():
        copy = ProjectCopy(shop, shop.parent / "copy")
        try:
            return await copy.run_tests({"files": ["shop/tests/test_prices.py"], "limit_s": 1})
        finally:
            await copy.close()

    assert trio.run(answer)["status"] != 0


@pytest.mark.long
def test_the_same_seed_draws_the_same_mutants(shop):
    drawn = [[change.id for _, change in runner.draw(shop, ["shop"], seed, 5)] for seed in (1, 2)]
    assert drawn[0] != drawn[1]
    program = "import pathlib; from telegraft.dev.mutation.runner import draw\n"
    program += "print(*(change.id for _, change in draw(pathlib.Path(), ['shop'], 1, 5)))"
    environment = os.environ | {"PYTHONHASHSEED": "77"}
    there = subprocess.run([sys.executable, "-P", "-c", program], env=environment, capture_output=True, check=True)
    assert there.stdout.decode().split() == drawn[0]


def test_an_equivalent_mutant_is_not_drawn(shop, monkeypatch):
    every = {change.id for change in runner.all_mutants(shop, "shop")}
    listed = min(every)
    (shop / "equivalent.txt").write_text(f"# why\n{listed} shop/prices.py: a reason\n")
    monkeypatch.setattr(runner, "EQUIVALENT", shop / "equivalent.txt")
    assert {change.id for _, change in runner.draw(shop, ["shop"], 1, 1000)} == every - {listed}


@pytest.mark.parametrize(("killed", "tried", "below"), [(1, 4, False), (9, 10, False), (10, 30, True), (20, 30, False)])
def test_a_kill_rate_fails_only_if_significantly_below_the_floor(killed, tried, below, capsys):
    change = mutants_of("m.py", b"A = 1")[0]
    trials = [runner.Trial("impl", change, "a test" if number < killed else None) for number in range(tried)]
    assert command.print_rate("impl", trials, 70) is below
    assert f"{killed} of {tried}" in capsys.readouterr().out


@pytest.mark.long
async def test_a_copy_of_this_checkout_runs_its_own_code_in_tests_and_in_their_children(tmp_path):
    copy = ProjectCopy(ROOT, tmp_path)
    copy.write("spec/language.py", (ROOT / "spec/language.py").read_bytes() + b"IS_MUTANT = True\n")
    copy.write("spec/raft/tests/test_probe.py", PROBE.encode())
    try:
        answer = await copy.run_tests({"files": ["spec/raft/tests/test_probe.py"], "limit_s": 60})
    finally:
        await copy.close()
    assert answer == {"status": 1, "failed": "spec/raft/tests/test_probe.py::test_original"}
