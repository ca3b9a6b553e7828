"""The checks of snapshots and of the messages between whole nodes notice injected bugs."""

from functools import partial

import pytest
from msgspec.structs import replace

from harness.simulation.cluster.plan import Plan
from harness.simulation.cluster.run import run_plan
from harness.simulation.cluster.validation import check_plan
from harness.simulation.workloads.snapshots import steps
from impl.node.snapshot_transfer import SnapshotTransfers
from impl.node.snapshots import Snapshotter
from impl.node.state_machine import Application
from impl.transport import tcp
from impl.transport.framing import Hello

pytestmark = pytest.mark.long

SOLE_VOTER = Plan(seed=1, duration_s=1.0, voters=1, clients=1, mix={"send": 1}, options={"snapshot_entries": 3})


def change_result(monkeypatch, owner, name, change):
    original = getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *arguments: change(original(*arguments)))


def failure_of(step, monkeypatch):
    monkeypatch.setattr(steps, "STEPS", [step])
    return run_plan(replace(steps.quiet_plan(1, 1, keep_entries=0), variant=1)).failure.property


@pytest.mark.parametrize("name", ["snapshots", "snapshot-pace"])
def test_plan_that_does_not_suit_its_workload_is_rejected(name):
    with pytest.raises(ValueError, match=f"the workload {name} needs"):
        check_plan(Plan(seed=1, duration_s=1.0, workloads={name: 1}))


def test_snapshot_with_a_later_term_fails(monkeypatch):
    change_result(monkeypatch, Snapshotter, "_base_at", lambda base: replace(base, term=base.term + 1))
    assert run_plan(SOLE_VOTER).failure.property == "snapshot-base"


def test_snapshot_of_a_later_state_fails(monkeypatch):
    """The node runs without its replay, which would correct the snapshot."""
    monkeypatch.setattr("impl.chat.node.node.Application", lambda replay, **options: Application(**options))
    change_result(monkeypatch, Snapshotter, "_base_at", lambda base: replace(base, index=base.index - 1))
    plan = replace(SOLE_VOTER, workloads={"snapshot-contents": 5})
    assert run_plan(plan).failure.property == "snapshot-content"


def test_large_snapshot_that_is_renewed_too_early_fails(monkeypatch):
    monkeypatch.setattr("impl.node.snapshots.LOG_TO_SNAPSHOT_RATIO", 1)
    plan = replace(SOLE_VOTER, duration_s=0.0, options={"snapshot_bytes": 30}, workloads={"snapshot-pace": 12})
    assert run_plan(plan).failure.property == "needless-snapshot"


def test_chunk_of_another_round_fails(monkeypatch):
    change_result(monkeypatch, SnapshotTransfers, "_message", lambda chunk: replace(chunk, round=chunk.round + 1))
    assert failure_of(partial(steps._transfer, is_old=False), monkeypatch) == "snapshot-transfer"


def test_snapshot_that_overtakes_an_advancing_transfer_fails(monkeypatch):
    change_result(monkeypatch, SnapshotTransfers, "sends_until_s", lambda _: 0.0)
    assert failure_of(steps._write_during_transfer, monkeypatch) == "snapshot-transfer"


def test_message_that_reaches_a_core_twice_fails(monkeypatch):
    def repeat(messages):
        return messages + [message for message in messages if not isinstance(message, Hello)]

    change_result(monkeypatch, tcp.FrameReader, "feed", repeat)
    assert run_plan(Plan(seed=1, duration_s=0.0)).failure.property == "peer-delivery"
