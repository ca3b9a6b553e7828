"""The lengths of faults follow the timeouts of a plan."""

from itertools import islice
from random import Random

from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.themes.timeouts import lengths_around, timeouts_of, until_faults_end


def test_timeouts_follow_the_options_and_limits_of_a_plan():
    plan = Plan(seed=1, duration_s=1, options={"tick_ms": 500, "election_ticks": 8}, limits={"request_timeout_s": 0.6})
    timeouts_s = timeouts_of(plan)
    assert timeouts_s["step-down on a hung disk"] == 20
    assert timeouts_s["request"] == 0.6


def test_one_round_of_lengths_has_both_sides_of_each_timeout():
    lengths_s = sorted(islice(lengths_around(Random(1), (1, 10)), 4))
    assert lengths_s[0] < 1 < lengths_s[1] < 2 < lengths_s[2] < 10 < lengths_s[3]


def test_plan_is_extended_to_the_end_of_its_last_fault():
    assert until_faults_end(Plan(seed=1, duration_s=1, faults=(Fault("pause", 0.5, 16),))).duration_s > 16.5
