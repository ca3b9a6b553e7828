"""Mutation testing by simulation, on a project whose "simulation" checks one function."""

import pytest

from telegraft.dev.mutation.mutants import mutants_of
from telegraft.dev.mutation.simulation import BaselineFailed, simulate_mutants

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
import json, sys
from telegraft.impl.node.code import *
for seed in map(int, sys.argv[2:5]):
    problem = "" if checked(3) == {expected} else f"seed {{seed}} is wrong"
    blocks = (0, 1, 2) if seed == 8 else (1, 2)
    reached = [("impl/node/code.py", block) for block in blocks]
    print(json.dumps(dict(seed=seed, problem=problem, digest=str(digested(3)), cpu_s=1.0, reached=reached)))
    if problem:
        break
"""


async def trials_in(root, expected):
    for package in ("impl", "impl/node", "dev", "dev/mutation"):
        (root / package).mkdir()
        (root / package / "__init__.py").touch()
    (root / "src/telegraft").mkdir(parents=True)
    (root / "src/telegraft/__init__.py").touch()
    for package in ("impl", "dev"):
        (root / "src/telegraft" / package).symlink_to(f"../../{package}")
    (root / "impl/node/code.py").write_bytes(SOURCE)
    (root / "dev/mutation/simulated_seeds.py").write_text(COMMAND.format(expected=expected))
    drawn = [("impl", mutant) for mutant in mutants_of("impl/node/code.py", SOURCE) if mutant.new == "-"]
    return await simulate_mutants(root, drawn, minutes=5, workers=1, first_seed=7, cpu_s=3.0)


async def test_a_mutant_is_killed_only_by_a_failing_seed(tmp_path, capsys):
    assert {trial.mutant.where: trial.killed_by or trial.note for trial in await trials_in(tmp_path, 6)} == {
        "checked": "seed 8 is wrong",
        "digested": "the seeds pass with other bytes",
        "unobserved": "the seeds pass with the same bytes",
        "unused": "no seed executes it",
    }
    assert "seeds 7..9" in capsys.readouterr().out


async def test_a_simulation_that_fails_by_itself_kills_nothing(tmp_path):
    with pytest.raises(BaselineFailed):
        await trials_in(tmp_path, 7)
