"""Plans run in forked processes, in order, within limits, and leave nothing behind."""

import os
import subprocess
import sys
from contextlib import closing
from itertools import count
from pathlib import Path

import msgspec
import pytest

from telegraft.harness.campaign.processes import LOOKAHEAD, NoResult
from telegraft.harness.campaign.tests.support import wait_until
from telegraft.harness.simulation.campaign.processes import WARM_UP, Sandbox, run_plans
from telegraft.harness.simulation.campaign.tests.stand_ins import act
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.plans.run import run_plan

pytestmark = pytest.mark.long


def result_of(bug="", duration_s=0.0, **limits):
    [(_, result)] = run_plans([Plan(seed=1, duration_s=duration_s, bug=bug)], 1, Sandbox(act, **limits))
    return result


def assert_cleaned_up(note):
    child, scratch = note.read_text().split()
    wait_until(lambda: not Path(scratch).exists())
    with pytest.raises(ProcessLookupError):
        os.kill(int(child), 0)


def test_a_forked_run_equals_a_run_in_this_process():
    [(_, forked)] = run_plans([WARM_UP], 1)
    assert forked.cpu_s > 0
    assert forked == msgspec.structs.replace(run_plan(WARM_UP), cpu_s=forked.cpu_s, reached=forked.reached)


def test_results_come_in_order_and_plans_are_taken_lazily():
    seeds = count()
    plans = (Plan(seed=seed, duration_s=0.0 if seed else 0.3) for seed in seeds)
    with closing(run_plans(plans, 2, Sandbox(act))) as results:
        assert [next(results)[1].seed for _ in range(5)] == [0, 1, 2, 3, 4]
    assert next(seeds) <= 5 + 2 * LOOKAHEAD


def test_a_busy_loop_is_a_failure_with_its_stack():
    result = result_of("loop", cpu_limit_s=0.2)
    assert result.failure.property == "busy-loop"
    assert "in act" in result.failure.traceback
    assert result.cpu_s > 0.1


def test_a_child_that_dies_or_hangs_has_no_result():
    assert result_of("die").reason.startswith("its process was killed by signal 9")
    assert result_of("exit") == NoResult("its process exited with code 7")
    assert result_of(duration_s=60, timeout_s=0.1) == NoResult("it did not end within 0.1 s")


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux enforces the limit")
def test_memory_is_limited():
    assert result_of("allocate") == NoResult("the simulator raised MemoryError")


def test_closing_kills_the_children_and_removes_their_files(tmp_path):
    note = tmp_path / "note"
    plans = [Plan(seed=0, duration_s=0), Plan(seed=1, duration_s=200, state_machine=str(note))]
    with closing(run_plans(plans, 2, Sandbox(act))) as results:
        next(results)
        wait_until(note.exists)
    assert_cleaned_up(note)


def test_no_child_outlives_a_killed_caller(tmp_path):
    note = tmp_path / "note"
    program = f"""
from telegraft.harness.simulation.campaign.processes import *
from telegraft.harness.simulation.campaign.tests.stand_ins import act
list(run_plans([Plan(seed=1, duration_s=200, state_machine={str(note)!r})], 1, Sandbox(act)))
"""
    with subprocess.Popen([sys.executable, "-P", "-c", program]) as caller:
        try:
            wait_until(note.exists)
        finally:
            caller.kill()
    assert_cleaned_up(note)
