"""Every drawn schedule with a power loss has both states, and first the one that undoes unsynced names."""

import pytest

from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.faults.tests.support import system


def aimed_timers(faults):
    """Return ``after_timer`` of each fault's first loss, and of a second one that prefers an unsynced copy."""
    return [point.after_timer for fault in faults for point in fault.crashes[:2] if point.group is not None]


@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("duration_s", [5, 8, 12, 30])
def test_the_losses_of_a_majority_begin_before_the_timer_and_include_one_after_it(nodes, duration_s):
    for seed in range(1, 9):
        faults = draw_schedule(system(seed=seed, nodes=nodes, duration_s=duration_s, faults=("power-loss",))).faults
        timers = aimed_timers(fault for fault in faults if 2 * fault.count > nodes)
        assert timers[0] is False
        assert True in timers


def test_successive_losses_take_turns():
    faults = draw_schedule(system(nodes=1, duration_s=30, faults=("power-loss",))).faults
    assert [fault.crashes[0].after_timer for fault in faults[:4]] == [False, True, False, True]


def test_each_tier_gets_both_states():
    params = system(adapter="app.toml", nodes=1, tiers={"db": 1, "cache": 1}, faults=("power-loss",), duration_s=6)
    faults = draw_schedule(params).faults
    for tier in ("node", "db", "cache"):
        assert aimed_timers(fault for fault in faults if fault.tier == tier)[:2] == [False, True]
