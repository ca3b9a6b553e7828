"""Tests the fixture in a separate pytest run: which tests pass, which fail, and with what message."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

TESTS = """
import threading

import pytest
import trio


class Counter:
    def __init__(self):
        self.value = 0

    def add(self, amount):
        self.value += amount

    def read(self):
        return self.value


class Forgetful(Counter):
    def read(self):
        return 0


def used(counter):
    threads = [threading.Thread(target=counter.add, args=(1,)) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    counter.read()


def test_good(linearizable):
    used(linearizable(Counter(), "counter"))


def test_bad(linearizable):
    used(linearizable(Forgetful(), "counter"))


def test_one_of_two_is_bad(linearizable):
    used(linearizable(Counter(), "counter"))
    used(linearizable(Forgetful(), "counter"))


def test_that_fails_by_itself(linearizable):
    used(linearizable(Forgetful(), "counter"))
    raise RuntimeError("my own")


def test_shows_nothing(linearizable):
    linearizable(Counter(), "counter")


def test_unused(linearizable):
    pass


def test_without():
    pass


def test_of_another_model(linearizable):
    used(linearizable(Counter(), "queue"))


@pytest.mark.trio
async def test_tasks(linearizable):
    counter = linearizable(Forgetful(), "counter")

    async def add():
        await trio.lowlevel.checkpoint()
        counter.add(1)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(add)
        nursery.start_soon(add)
    counter.read()
"""

EXPECTED = {
    "test_good": "PASSED",
    "test_bad": "FAILED",
    "test_one_of_two_is_bad": "FAILED",
    "test_that_fails_by_itself": "FAILED",
    "test_shows_nothing": "FAILED",
    "test_unused": "PASSED",
    "test_without": "PASSED",
    "test_of_another_model": "FAILED",
    "test_tasks": "FAILED",
}


@pytest.mark.long
def test_the_fixture_checks_the_recordings_of_each_test(tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text(TESTS)
    plugins = ["-p", "linearizability.pytest_plugin", "-p", "pytest_trio.plugin", "-p", "no:cacheprovider"]
    command = [sys.executable, "-P", "-m", "pytest", "-v", "--rootdir", str(tmp_path), *plugins, str(tmp_path)]
    environment = os.environ | {
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "PYTHONPATH": str(Path(__file__).resolve().parents[2]),
    }
    done = subprocess.run(
        command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=120, check=False
    )
    found = dict(re.findall(r"::(\w+) (PASSED|FAILED|ERROR)", done.stdout))
    assert found == EXPECTED, done.stdout
    sections = dict(re.findall(r"\n_+ (test_\w+) _+\n(.*?)(?=\n_{3,} test|\n=)", done.stdout, re.DOTALL))
    bad = sections["test_bad"]
    assert bad.startswith("not linearizable (5 operations, model counter)")
    assert "read 0" in bad
    assert "these 2 operations cannot all be true" in bad  # one of the four is enough
    assert "  |---|  " in bad
    assert "Traceback" not in bad
    assert "pytest_plugin.py" not in bad
    assert sections["test_one_of_two_is_bad"].count("not linearizable") == 1
    assert "my own" in sections["test_that_fails_by_itself"]
    assert "not linearizable" not in sections["test_that_fails_by_itself"]
    assert "not known to be linearizable" in sections["test_shows_nothing"]
    assert "cannot be checked: operation 0: 'add' is not supported by this model" in sections["test_of_another_model"]
    assert "read 0" in sections["test_tasks"]
