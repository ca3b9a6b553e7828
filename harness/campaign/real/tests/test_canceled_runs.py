"""A run that is canceled, for example because its cluster never recovers, keeps its logs and any violation."""

import os
import subprocess
import sys

import pytest

from telegraft.harness.campaign.processes import Notice
from telegraft.harness.campaign.real.report import detail_lines
from telegraft.harness.campaign.real.tests.fake_system import FakeSystem
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.saved_runs.run_folder import create

pytestmark = pytest.mark.long

STOPPED_CHILD = """
import signal, sys
from multiprocessing import Pipe
from telegraft.harness.campaign.processes import call_in_child

(caller, cancel), (sys.stdin, open_end) = Pipe(duplex=False), Pipe(duplex=False)

def work_until_stopped():
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
    cancel.send(None)
    signal.sigwait({signal.SIGTERM})
    return "checked so far"

print(call_in_child(work_until_stopped, "the run", 120, [caller], grace_s=120)[0])
"""


def test_the_result_that_a_child_sends_after_sigterm_counts():
    command = [sys.executable, "-P", "-c", STOPPED_CHILD]  # pytest's process has threads, so it must not fork
    assert subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout == "checked so far\n"


LATE_CHILD = """
import sys, time
from multiprocessing import Pipe
from telegraft.harness.campaign.processes import call_in_child

(extensions, extend), (sys.stdin, open_end) = Pipe(duplex=False), Pipe(duplex=False)
extend.send(0.01)
extend.send(120)
print(call_in_child(lambda: time.sleep(0.1) or "finished", "the run", 0, [], extensions=extensions)[0])
"""


def test_a_child_outlasts_its_time_limit_by_all_extensions():
    command = [sys.executable, "-P", "-c", LATE_CHILD]
    assert subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout == "finished\n"


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_campaign_keeps_the_logs_but_not_the_data_of_an_unfinished_run(is_interrupted, tmp_path):
    def rule(plan, rng):
        nodes = create(plan.out, plan.params, draw_schedule(plan.params)).path / "nodes"
        (nodes / "1").mkdir()
        (nodes / "1.log").touch()
        if is_interrupted:
            raise KeyboardInterrupt
        return "crash"

    summary = FakeSystem(rule).campaign(tmp_path, range(1, 2))
    assert os.listdir(f"{summary.folders[1]}/nodes") == ["1.log"]
    assert f"{summary.folders[1]}/nodes" in "".join(detail_lines(summary, report=False))


@pytest.mark.parametrize("passed", [0, 1])
def test_an_interrupted_campaign_repeats_its_error_unless_a_seed_has_passed(passed, tmp_path):
    def rule(plan, rng):
        if plan.params.seed <= passed:
            return "valid"
        system.notices.append(Notice("add", "seed 1: no add has succeeded yet: status 404"))
        raise KeyboardInterrupt

    system = FakeSystem(rule)
    summary = system.campaign(tmp_path, range(1, 3))
    assert ("status 404" in summary.headline()[-1]) == (not passed)
    assert system.notes[-1].startswith("Next: run it again" if passed else "Next: fix")
