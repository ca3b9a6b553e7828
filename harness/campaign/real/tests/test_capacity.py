"""A campaign starts as many runs as the machine carries."""

import time
from types import SimpleNamespace

import pytest

from telegraft.harness.campaign.real.capacity import MAX_JOBS, WINDOW_S, Capacity, total_busy_s
from telegraft.harness.campaign.real.pace import Pace


def jobs_over_time(cores, loads):
    """Each load is the share of a core that a run needs during one window. One run ends in each."""
    machine = SimpleNamespace(now_s=0.0, busy_s=0.0)
    capacity = Capacity(cores, lambda: machine.busy_s, lambda: machine.now_s)
    jobs = [capacity.jobs(0)]
    for load in loads:
        machine.now_s += WINDOW_S
        machine.busy_s += WINDOW_S * min(load * jobs[-1], cores)
        jobs.append(capacity.jobs(jobs[-1]))
    return jobs


@pytest.mark.parametrize(("cores", "load", "jobs"), [(2, 0.35, 5), (2, 1.5, 2), (2, 0.01, MAX_JOBS), (16, 0.1, 16)])
def test_runs_are_added_one_by_one_while_they_fit(cores, load, jobs):
    assert jobs_over_time(cores, [load] * 10) == [min(cores + more, jobs) for more in range(11)]


def test_a_full_machine_gets_fewer_runs():
    assert jobs_over_time(2, [0.3] * 4 + [1.0] * 5) == [2, 3, 4, 5, 6, 6, 5, 4, 3, 2]


def test_a_moment_of_idleness_adds_no_run():
    assert jobs_over_time(2, [0.9, 0.1, 0.9, 0.1, 0.1]) == [2, 2, 2, 2, 2, 3]


def test_jobs_that_are_not_used_are_not_raised():
    clock = iter(range(0, 1000, 10))
    capacity = Capacity(2, busy_s=lambda: 0, clock=clock.__next__)
    assert [capacity.jobs(1) for _ in range(3)] == [2, 2, 2]


def test_given_jobs_stay():
    assert Pace(3).jobs() == 3


def test_the_cores_have_been_busy_for_part_of_their_time():
    assert 0 < total_busy_s() < 4096 * time.monotonic()
