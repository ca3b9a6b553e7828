"""Whole simulations with storage outages."""

import pytest

from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.impl.storage.wal import Wal

pytestmark = pytest.mark.long

SLOW_TICKS = {"tick_ms": 50, "heartbeat_ticks": 2, "election_ticks": 7}
MOVE = Fault("moved-directory", 0.1, 0.6)


def plan_of(*faults, duration_s=1.0, **fields):
    return Plan(
        seed=1, duration_s=duration_s, clients=1, rate_per_client=8.0, options=SLOW_TICKS, faults=faults, **fields
    )


def test_a_cluster_recovers_from_a_moved_directory_and_a_hung_disk(tmp_path):
    plan = plan_of(MOVE, Fault("hung-disk", 0.8, 2.0), duration_s=3.0, limits={"disk_check_s": 0.1})
    assert run_plan(plan, tmp_path).failure is None
    log = (tmp_path / "nodes.log").read_text()
    assert "alarm=files-missing" in log
    assert "alarm=disk-hung" in log


def test_a_node_that_ignores_its_moved_directory_fails_the_simulation(monkeypatch):
    monkeypatch.setattr(Wal, "is_in_place", lambda _: True)
    assert "data directory is gone" in run_plan(plan_of(MOVE, voters=1)).failure.detail
