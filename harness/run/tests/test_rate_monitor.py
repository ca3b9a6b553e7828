"""A run says that the harness limited its rate only if neither the system nor the requested rate did."""

import time

import pytest
import trio

from telegraft.harness.run.rate_monitor import Interval, RateMonitor

SATURATED = Interval(seconds=1, operations=600, cpu_s=0.95, waited_s=0.02, nodes_cpu_s=0.5)
WAITING = Interval(seconds=1, operations=100, cpu_s=0.2, waited_s=0.02, nodes_cpu_s=0.1)


@pytest.mark.parametrize(
    ("intervals", "is_limited"),
    [
        pytest.param([SATURATED], True, id="saturated"),
        pytest.param([SATURATED, WAITING], True, id="saturated between faults"),
        pytest.param([SATURATED._replace(cpu_s=0.3, waited_s=0.7, nodes_cpu_s=0.1)], True, id="on a busy machine"),
        pytest.param([SATURATED._replace(operations=1950)], False, id="requested rate reached"),
        pytest.param([WAITING], False, id="slow system"),
        pytest.param([SATURATED._replace(cpu_s=0.5, waited_s=0.5, nodes_cpu_s=1.5)], False, id="nodes take the cores"),
        pytest.param([SATURATED, WAITING, WAITING, WAITING], False, id="briefly saturated"),
        pytest.param([SATURATED._replace(cpu_s=0.1, waited_s=0.9, nodes_cpu_s=0.15)], False, id="all lack cores"),
        pytest.param([], False, id="no workload"),
    ],
)
def test_limit_is_reported_only_if_a_saturated_harness_falls_short(intervals, is_limited):
    monitor = RateMonitor(2000)
    monitor.intervals += intervals
    assert bool(monitor.record()["harness_limit"]) == is_limited


async def test_monitor_counts_only_what_happens_while_it_watches(autojump_clock, monkeypatch):
    monkeypatch.setattr(time, "process_time", lambda: 50 + 0.9 * trio.current_time())
    monitor = RateMonitor(2000)
    with trio.move_on_after(3.5):
        await monitor.watch(lambda: 77 + round(600 * trio.current_time()), list)

    record = monitor.record()
    assert (record["reached_per_s"], record["harness_cores"]) == (600, 0.9)
    assert "limited the rate to 600 of the requested 2,000 operations per second" in record["harness_limit"]
