"""A sole voter that cannot check its database before it starts does so while it serves."""

from dataclasses import replace
from pathlib import Path

import pytest
import trio

from telegraft.impl.chat.node.tests.sole_voter import LIMITS, sole_voter
from telegraft.impl.node.integrity.tests.state_damage import TEXT, flip, rebuilt, send_and_commit
from telegraft.impl.node.snapshots.verifier import SnapshotVerifier
from telegraft.impl.node.state_machine import NotVerified
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import until

pytestmark = pytest.mark.long

KV = Path(__file__).resolve().parents[4] / "docs" / "examples" / "kv.py"
TOO_LARGE = {"startup_check_bytes": 1}


@pytest.mark.parametrize(
    ("has_snapshot", "options", "limit_bytes"),
    [(False, {}, 1), (True, {}, 1), (True, {"chat_process": "child"}, 1), (False, {"state_machine": KV}, 2**20)],
    ids=["log", "snapshot of the last entry", "separate process", "small with a plug-in"],
)
async def test_changed_text_is_repaired_after_the_start(has_snapshot, options, limit_bytes, tmp_path, virtual_clock):
    async with sole_voter(tmp_path, options, startup_check_bytes=limit_bytes) as (machine, chat):
        await send_and_commit(chat)
        if has_snapshot:
            assert await machine.raft.snapshotter.take()
        await machine.stop()
        flip(machine.database)

        node = await chat.cluster.start(1)
        assert node.statistics().startup_rebuilds == 0
        await rebuilt(node)
        assert await chat.texts(node) == [TEXT]
        assert any(b"pay 9000" in file.read_bytes() for file in machine.database_dir.glob("set-aside/*/chat.db"))


@pytest.mark.parametrize(("limit_bytes", "expected"), [(1, 1), (2**20, 0)])
async def test_intact_database_is_replayed_once_and_causes_no_snapshot(
    limit_bytes, expected, tmp_path, virtual_clock, monkeypatch
):
    audits = []
    matches_replay = SnapshotVerifier.matches_replay

    async def recorded(*arguments):
        audits.append(await matches_replay(*arguments))
        return audits[-1]

    async with sole_voter(tmp_path, startup_check_bytes=limit_bytes) as (machine, chat):
        await machine.stop()
        monkeypatch.setattr(SnapshotVerifier, "matches_replay", recorded)
        await chat.cluster.start(1)
        for _ in range(3):
            await chat.post()
            await trio.sleep(0.5)
        assert audits == [True] * expected
        assert machine.raft.snapshotter.statistics().taken == 0


async def test_repair_is_repeated_until_it_succeeds(tmp_path, virtual_clock, monkeypatch):
    async def fail(*_):
        raise NotVerified("the scratch database failed")

    async with sole_voter(tmp_path, **TOO_LARGE) as (machine, chat):
        await send_and_commit(chat)
        await machine.stop()
        flip(machine.database)
        with monkeypatch.context() as patch:
            patch.setattr(SnapshotVerifier, "write_replayed", fail)
            node = await chat.cluster.start(1)
            await until(lambda: node.raft.snapshotter.statistics().failed)

        await trio.sleep(LIMITS.snapshot_pause_s)
        await rebuilt(node)
        assert await chat.texts(node) == [TEXT]


async def test_sole_voter_whose_learner_is_down_repairs_itself_too(tmp_path, virtual_clock):
    async with chatting(tmp_path, 2, limits=replace(LIMITS, **TOO_LARGE)) as chat:
        voter = chat.leader_id
        view = await chat.leader.cluster(timeout_s=1, confirm=True)
        members = chat.leader.raft.driver.core.configuration.members
        await chat.leader.reconfigure(view.configuration_index, view.configuration_term, members, (voter,), timeout_s=3)
        await send_and_commit(chat)
        for node_id in (1, 2):
            await chat.cluster.stop(node_id)
        flip(chat.cluster.machines[voter].database)

        node = await chat.cluster.start(voter)
        await rebuilt(node)
        assert await chat.texts(node) == [TEXT]
