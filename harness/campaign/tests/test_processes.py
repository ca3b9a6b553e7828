"""What the processes of a campaign inherit from their caller."""

import os
import sys
import time
from itertools import count

import pytest

from telegraft.harness.campaign.processes import ForkServer, run_in_processes

pytestmark = pytest.mark.long


def warm_up():
    pass


def surroundings(plan, caller):
    return plan in sys.path, os.environ.get("PYTHONPATH")


def test_a_plan_has_the_callers_import_path_but_does_not_pass_it_to_its_programs(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)
    server = ForkServer(warm_up)
    try:
        [(_, result)] = run_in_processes([str(tmp_path)], 1, server, surroundings)
    finally:
        server.stop()
    assert result == (True, os.environ.get("PYTHONPATH"))


def wait_for_file(path, caller):
    while not path.exists():
        time.sleep(0.01)
    return "found"


def test_the_caller_gets_ticks_while_no_plan_ends(tmp_path, monkeypatch):
    monkeypatch.setattr("telegraft.harness.campaign.processes.TICK_S", 0.01)
    ticks = count()
    flag = tmp_path / "flag"

    def tick():
        if next(ticks) > 2:
            flag.touch()

    server = ForkServer(warm_up)
    try:
        [(_, result)] = run_in_processes([flag], 1, server, wait_for_file, tick=tick)
    finally:
        server.stop()
    assert result == "found"
