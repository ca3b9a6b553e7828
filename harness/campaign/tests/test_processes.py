"""What the processes of a campaign inherit from their caller."""

import os
import sys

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
