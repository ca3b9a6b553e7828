"""Mutation testing by the chat check, on a project whose "check" compares one function."""

import pytest

from telegraft.dev.mutation.chat_check import check_mutants
from telegraft.dev.mutation.mutants import mutants_of
from telegraft.dev.mutation.runner import BaselineFailed

pytestmark = pytest.mark.long

SOURCE = b"""
def compared(a):
    return a + a

def crashing(a):
    return 1 / (a + a)

def unused(a):
    return a + a
"""

COMMAND = """
import json
from telegraft.impl.code import *
crashing(3)
print(json.dumps(dict(verdict="valid" if compared(3) == {expected} else "invalid", reason="compared")))
"""


async def trials_in(root, expected):
    (root / "impl").mkdir()
    (root / "impl/__init__.py").touch()
    (root / "src/telegraft").mkdir(parents=True)
    (root / "src/telegraft/__init__.py").touch()
    (root / "src/telegraft/impl").symlink_to("../../impl")
    (root / "impl/code.py").write_bytes(SOURCE)
    (root / "impl/__main__.py").write_text(COMMAND.format(expected=expected))
    drawn = [("impl", mutant) for mutant in mutants_of("impl/code.py", SOURCE) if mutant.new == "-"]
    return await check_mutants(root, drawn, minutes=5, workers=1)


async def test_a_mutant_is_killed_only_by_the_verdict_invalid(tmp_path):
    trials = await trials_in(tmp_path, 6)
    assert [trial.killed_by for trial in trials] == ["compared", None, None]
    assert "crashes" in trials[1].note


async def test_a_check_that_fails_by_itself_kills_nothing(tmp_path):
    with pytest.raises(BaselineFailed):
        await trials_in(tmp_path, 7)
