"""Mutation testing by simulation, on a project whose "simulation" checks one function."""

import pytest

from harness.mutation.mutants import mutants_of
from harness.mutation.simulation import BaselineFailed, simulate_mutants

pytestmark = pytest.mark.long

SOURCE = b"""
def checked(a):
    return a + a

def digested(a):
    return a + a

def unobserved(a):
    return a + a

def unused(a):
    return a + a
"""

COMMAND = """
import json
from impl.code import *
unobserved(3)
failures = [] if checked(3) == {expected} else ["wrong"]
summary = dict(failures=failures, without_result=[], reason="wrong", digest=digested(3), seeds=4, cpu_s=2.0)
print(json.dumps(summary))
"""


async def trials_in(root, expected):
    (root / "impl").mkdir()
    (root / "impl/__init__.py").touch()
    (root / "impl/code.py").write_bytes(SOURCE)
    (root / "impl/__main__.py").write_text(COMMAND.format(expected=expected))
    drawn = [("impl", mutant) for mutant in mutants_of("impl/code.py", SOURCE) if mutant.new == "-"]
    return await simulate_mutants(root, drawn, minutes=5, workers=1, first_seed=7, cpu_s=3.0)


async def test_a_mutant_is_killed_only_by_a_failing_seed(tmp_path, capsys):
    assert {trial.mutant.where: trial.killed_by or trial.note for trial in await trials_in(tmp_path, 6)} == {
        "checked": "wrong",
        "digested": "the seeds pass with other bytes",
        "unobserved": "the seeds pass with the same bytes",
        "unused": "no seed executes it",
    }
    assert "seeds 7..12" in capsys.readouterr().out


async def test_a_simulation_that_fails_by_itself_kills_nothing(tmp_path):
    with pytest.raises(BaselineFailed):
        await trials_in(tmp_path, 7)
