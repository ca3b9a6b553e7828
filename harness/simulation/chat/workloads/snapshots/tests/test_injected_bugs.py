"""The checks of snapshots and of the messages between whole nodes notice injected bugs."""

import pytest
from msgspec.structs import replace

from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.plans.draw import draw_plan
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.impl.node.snapshots.transfer import SnapshotTransfers
from telegraft.impl.node.state_machine import Application
from telegraft.impl.raft import Core
from telegraft.impl.transport import tcp
from telegraft.impl.transport.framing import Hello, PingHello

pytestmark = pytest.mark.long

SOLE_VOTER = Plan(seed=1, duration_s=1.0, voters=1, clients=1, mix={"send": 1}, options={"snapshot_entries": 3})


def change_result(monkeypatch, owner, name, change):
    original = getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *arguments: change(original(*arguments)))


def test_snapshot_with_a_later_term_fails(monkeypatch):
    change_result(monkeypatch, Core, "base_at", lambda base: replace(base, term=base.term + 1))
    assert run_plan(SOLE_VOTER).failure.property == "snapshot-base"


def test_snapshot_of_a_later_state_fails(monkeypatch):
    """The node runs without its replay, which would correct the snapshot."""
    monkeypatch.setattr("telegraft.impl.chat.node.node.Application", lambda replay, **options: Application(**options))
    change_result(monkeypatch, Core, "base_at", lambda base: replace(base, index=base.index - 1))
    plan = replace(SOLE_VOTER, workloads={"snapshot-contents": 5})
    assert run_plan(plan).failure.property == "snapshot-content"


def test_chunk_of_another_round_fails(monkeypatch):
    send_chunk = SnapshotTransfers.send_chunk
    monkeypatch.setattr(SnapshotTransfers, "send_chunk", lambda self, chunk: send_chunk(self, replace(chunk, round=0)))
    assert run_plan(draw_plan(1, theme="snapshots")).failure.property == "snapshot-transfer"


def test_message_that_reaches_a_core_twice_fails(monkeypatch):
    def repeat(messages):
        return messages + [message for message in messages if not isinstance(message, Hello | PingHello)]

    change_result(monkeypatch, tcp.FrameReader, "feed", repeat)
    assert run_plan(Plan(seed=1, duration_s=0.0)).failure.property == "peer-delivery"
