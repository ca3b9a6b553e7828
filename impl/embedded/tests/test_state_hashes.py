"""A replay that gives the same results, and perhaps another state."""

import json
import shutil
from unittest.mock import Mock

import pytest
import trio

from impl.embedded.state_hashes import StateHashes
from impl.embedded.tests.clusters import PATIENCE_S, Journal, alone, retried, running

pytestmark = pytest.mark.long


class Silent(Journal):
    def apply(self, command):
        self.items.append(command)


class IgnoresLong(Silent):
    def apply(self, command):
        if len(command) <= 5:
            super().apply(command)


class Reordered(Silent):
    def snapshot(self):
        return json.dumps(self.items[::-1]).encode()


class WithDigest(Silent):
    def state_digest(self):
        return self.items


class Indented(WithDigest):
    def snapshot(self):
        return json.dumps(self.items, indent=2).encode()


class Prepends(WithDigest):
    def apply(self, command):
        self.items.insert(0, command)


@pytest.fixture(autouse=True)
def _hash_however_slow_the_machine(monkeypatch):
    monkeypatch.setattr("impl.embedded.state_hashes.MAX_DEFERRED_PAUSE_S", 1e6)


async def killed(folder, machine):
    """Return the files of a node at the instant of its second acknowledgment."""
    async with alone(folder / "running", machine) as node:
        for item in ("tea", "marmalade"):
            await retried(node.execute, item, request_id=item)
        return shutil.copytree(folder / "running", folder / "killed")


async def reopened(folder, machine):
    async with alone(folder, machine) as node:
        return await retried(node.query), list(node.status().alarms)


async def test_ignored_command_raises_an_alarm_and_the_previous_code_recovers_it(tmp_path):
    folder = await killed(tmp_path, Silent())
    for _ in range(2):
        assert await reopened(folder, IgnoresLong()) == (["tea"], ["replay-differs"])
    for machine in (Silent(), IgnoresLong()):  # the first leaves a snapshot
        assert await reopened(folder, machine) == (["tea", "marmalade"], [])


@pytest.mark.parametrize(
    ("before", "after", "alarms"),
    [
        (Silent, Reordered, []),
        (Silent, WithDigest, []),
        (WithDigest, Indented, []),
        (WithDigest, Prepends, ["replay-differs"]),
    ],
)
async def test_replay_is_judged_by_the_digest_or_else_by_the_unordered_snapshot(tmp_path, before, after, alarms):
    _, raised = await reopened(await killed(tmp_path, before()), after())
    assert raised == alarms


async def test_large_state_is_not_hashed_again(tmp_path, monkeypatch):
    monkeypatch.setattr("impl.embedded.state_hashes.MAX_STATE_BYTES", 3)
    assert await reopened(await killed(tmp_path, Silent()), IgnoresLong()) == (["tea"], [])


async def test_deferred_hash_alerts_all_nodes_and_a_backup_accepts_the_state(tmp_path, monkeypatch):
    async with running(tmp_path, count=2, machine=Silent) as cluster:
        with monkeypatch.context() as paused:
            paused.setattr("impl.embedded.state_hashes.MAX_DEFERRED_PAUSE_S", -1e6)
            await retried(cluster.nodes[1].execute, "marmalade", request_id="a")
            await retried(cluster.nodes[1].query)
        member = cluster.nodes[1]._member
        assert member.replica.has_unhashed_commands
        with trio.fail_after(PATIENCE_S):
            await member.until(lambda: not member.replica.has_unhashed_commands)

        for node_id in cluster.peers:
            await cluster.stop(node_id)
        nodes = [await cluster.start(node_id, machine=IgnoresLong) for node_id in cluster.peers]
        for node in nodes:
            await node.wait_for_status(lambda status: "replay-differs" in status.alarms, timeout_s=PATIENCE_S)
        await retried(nodes[0].backup, tmp_path / "backup")
        await nodes[0].wait_for_status(lambda status: not status.alarms, timeout_s=PATIENCE_S)


def test_freeze_during_a_hash_postpones_the_next_by_a_bounded_time(mock_clock, monkeypatch):
    monkeypatch.setattr("impl.embedded.state_hashes.MAX_DEFERRED_PAUSE_S", 1)
    replica = Mock(has_unhashed_commands=True, snapshot_bytes=1, hash_state=lambda: mock_clock.jump(100))
    hashes = StateHashes(Mock(machine=replica, alarms=()), mock_clock.current_time)
    hashes._timed_hash(replica)
    assert not hashes.is_due()

    mock_clock.jump(30)
    assert hashes.is_due()
