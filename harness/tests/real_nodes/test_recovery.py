"""Recovery from a lost majority, and what subscribers see of a restore: real nodes and files, in virtual time."""

import shutil
import sqlite3
from contextlib import asynccontextmanager, closing

import pytest
import trio

from telegraft.dev.sizes import sampled
from telegraft.harness.simulation.cluster.machines import SIMULATED_LIMITS
from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.chat.commands import CreateChat, CreateUser, DeleteChat, LogIn, ReadMessages, Register, Send
from telegraft.impl.chat.snowflake import decode
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.database import Origin
from telegraft.impl.cli.backups.backup import save
from telegraft.impl.cli.backups.recover import recover
from telegraft.impl.cli.backups.restore import restore
from telegraft.impl.cli.node.init import format_node
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster, ScriptedMachine, ask
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.storage.identity import read_identity

pytestmark = pytest.mark.long

HANDSHAKE = {
    "Upgrade": "websocket",
    "Connection": "Upgrade",
    "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Key": "AAAAAAAAAAAAAAAAAAAAAA==",
}


class MachineOnDisk(ScriptedMachine):
    """Its processes only ever stop in order, so the next one can use the same files."""

    def _new_folder(self):
        return self.cluster.home / f"node-{self.node_id}"

    def kill(self):
        process, self.process = self.process, None
        self.cluster.network.close_all(process)
        process.end()
        process.ended.set()


class ClusterOnDisk(ScriptedCluster):
    """A cluster with real data directories: new ones, or restored from ``backup`` under the same name."""

    def __init__(self, folder, count, backup=None, seed=1):
        self.home = folder
        super().__init__(folder / "unused", count, seed)
        for node_id in self.machines:
            self._use_real_disk(node_id)
            if backup is None:
                format_node(self.config(node_id), join=False, segment_bytes=SIMULATED_LIMITS.segment_bytes)
            else:
                restore(self.config(node_id), backup, same_name=True)
            self._read_incarnation(node_id)

    def config(self, node_id):
        return super().config(node_id).model_copy(update={"data_dir": self.home / f"node-{node_id}"})

    def format(self, node_id, *, joins=True):
        self._use_real_disk(node_id)
        format_node(self.config(node_id), join=joins, segment_bytes=SIMULATED_LIMITS.segment_bytes)
        self._read_incarnation(node_id)

    def _use_real_disk(self, node_id):
        self.machines[node_id] = MachineOnDisk(self, node_id)
        self.machines[node_id].disk = RealDisk()

    def _read_incarnation(self, node_id):
        self.machines[node_id].incarnation = read_identity(RealDisk(), self.config(node_id).data_dir).incarnation

    @asynccontextmanager
    async def running(self):
        async with super().running():
            await self.settled()
            yield self
            await self.stop_all()

    async def stop_all(self):
        for node_id in self.nodes:
            await self.stop(node_id)

    async def start_all(self):
        for node_id in self.machines:
            self._read_incarnation(node_id)
            await self.start(node_id)

    async def back_up(self, node_id, name):
        await self.settled()
        await self.stop(node_id)
        save(self.config(node_id), self.home / name)
        await self.start(node_id)
        await self.settled()
        return self.home / name


class Chat:
    async def create(self, cluster):
        leader = await cluster.leader()
        self.user = (await ask(leader, CreateUser("t", "ann"))).user_id
        self.id = (await ask(leader, CreateChat(self.user, "t", "tea"))).chat_id
        return self

    async def say(self, cluster, text):
        return (await ask(await cluster.leader(), Send(self.user, self.id, text, text))).message_id

    async def texts(self, node):
        return [message.text for message in (await ask(node, ReadMessages(self.user, self.id, 1, 100))).items]

    async def get(self, node, path, headers=None, method="GET"):
        return await call(create_app(node), method, path, user=str(self.user), headers=headers or {})

    async def rejects(self, node, position):
        """Whether the node rejects the position. All transports must agree."""
        answers = [
            await self.get(node, f"/v1/sync?since={position}"),
            await self.get(node, "/v1/events", {"Last-Event-ID": str(position)}),
            await self.get(node, f"/v1/socket?since={position}", HANDSHAKE),
        ]
        (is_rejected,) = {answer.status == 410 and answer.json["reason"] == "cluster-restored" for answer in answers}
        assert is_rejected or answers[0].status == 200
        assert not node.subscriptions.has_subscribers()
        return is_rejected


def epoch_of(node):
    return node.status().epoch


async def test_one_survivor_keeps_an_acknowledged_write_that_it_did_not_know_to_be_committed(tmp_path, virtual_clock):
    async with ClusterOnDisk(tmp_path / "old", 3).running() as old:
        chat = await Chat().create(old)
        await old.settled()
        leader = (await old.leader()).config.node_id
        survivor, lagging = (node_id for node_id in old.nodes if node_id != leader)
        old.drop_messages_of(lagging)
        last_index = old.nodes[survivor].status().last_index

        def cut_once_stored(source, _):
            if source == survivor and old.nodes[survivor].status().last_index > last_index:
                old.dropped.add((leader, survivor))

        old.observe_send = cut_once_stored
        await chat.say(old, "acknowledged")
        old.observe_send = None
        status = old.nodes[survivor].status()
        assert status.commit_index < status.last_index

    ends = {one: save(old.config(one), tmp_path / f"backup-{one}").base for one in (survivor, lagging)}
    assert max(ends, key=lambda one: (ends[one].term, ends[one].index)) == survivor
    async with ClusterOnDisk(tmp_path / "new", 1, tmp_path / f"backup-{survivor}").running() as new:
        assert await chat.texts(await new.leader()) == ["acknowledged"]
        for node_id in (2, 3):
            await new.join(node_id)
        await new.stop(1)
        await chat.say(new, "later")
        await new.settled()
        for node in new.nodes.values():
            assert await chat.texts(node) == ["acknowledged", "later"]
        assert len(set(new.digests().values())) == 1


@sampled("0-True")
@pytest.mark.parametrize("is_started_first", [False, True])
@pytest.mark.parametrize("leaders_turn", [0, 2])
async def test_volume_snapshots_taken_seconds_apart_are_recovered(
    tmp_path, virtual_clock, leaders_turn, is_started_first
):
    async with ClusterOnDisk(tmp_path / "nodes", 3).running() as cluster:
        chat = await Chat().create(cluster)
        leader, *order = await cluster.by_role()
        order.insert(leaders_turn, leader)
        texts = []
        for machine in order:
            for _ in range(4):
                texts.append(f"second {len(texts)}")
                await chat.say(cluster, texts[-1])
                await trio.sleep(1)
            volume = machine.config().data_dir
            shutil.copytree(volume, tmp_path / "snapshots" / volume.name)  # atomic, because no node runs meanwhile
        await chat.say(cluster, "after the last snapshot")

        await cluster.stop_all()
        configs = [cluster.config(node_id) for node_id in cluster.machines]
        for config in configs:
            shutil.rmtree(config.data_dir)
            shutil.copytree(tmp_path / "snapshots" / config.data_dir.name, config.data_dir)

        if is_started_first:
            await cluster.start_all()
            await trio.sleep(10)
            assert ["fenced" in machine.node.status().alarms for machine in order] == [True, True, False]
            assert not any(node.status().leader_id for node in cluster.nodes.values())
            await cluster.stop_all()

        # As on separate machines: the first node gets copies of the other directories, and the others get its file.
        first, *others = configs
        copies = [shutil.copytree(other.data_dir, tmp_path / "copies" / other.data_dir.name) for other in others]
        recover([first], tmp_path / "chat.backup", copies)
        for other in others:
            recover([other], tmp_path / "chat.backup")

        await cluster.start_all()
        await chat.say(cluster, "recovered")
        await cluster.settled()
        for machine in order:
            assert await chat.texts(machine.node) == [*texts, "recovered"]
            assert machine.node.status().alarms == {}
        assert len(set(cluster.digests().values())) == 1


async def test_positions_that_a_restore_has_lost_are_rejected_by_every_node(tmp_path, virtual_clock):
    async with ClusterOnDisk(tmp_path / "old", 1).running() as old:
        chat = await Chat().create(old)
        kept = await chat.say(old, "kept")
        backup = await old.back_up(1, "backup")
        lost = await chat.say(old, "lost")
        assert not await chat.rejects(await old.leader(), lost + 10**12), "without a restore, this means 'from now'"
        assert epoch_of(await old.leader()) == 0

    async with ClusterOnDisk(tmp_path / "new", 3, backup).running() as new:
        first = new.nodes[1]
        assert await chat.rejects(first, lost)
        epoch, now = epoch_of(first), (await chat.get(first, "/v1/sync")).json["position"]
        assert epoch
        other = (await ask(first, CreateChat(chat.user, "other", "other"))).chat_id
        deleted = (await ask(first, Send(chat.user, other, "t", "deleted"))).message_id
        await ask(first, DeleteChat(chat.user, other))
        await new.join(4)
        await new.stop((await new.leader()).config.node_id)
        fresh = await chat.say(new, "fresh")
        for node in new.nodes.values():
            assert await chat.rejects(node, lost)
            valid = (0, kept, now, deleted, fresh - 1, fresh)
            assert [one for one in valid if await chat.rejects(node, one)] == []
            items = (await chat.get(node, "/v1/sync?since=0")).json["items"]
            assert [item["text"] for item in items] == ["tea", "kept", "fresh"]
            assert epoch_of(node) == epoch


async def test_branches_of_one_history_are_distinguished_despite_overlapping_times(tmp_path, virtual_clock):
    async with ClusterOnDisk(tmp_path / "old", 1).running() as old:
        chat = await Chat().create(old)
        backup = await old.back_up(1, "backup")
    one, two = (ClusterOnDisk(tmp_path / f"new-{seed}", 1, backup, seed) for seed in (2, 3))
    async with one.running():
        await trio.sleep(1)
        first_epoch = epoch_of(await one.leader())
        assert first_epoch, "it needs no client"
        inherited = await chat.say(one, "inherited")
        second_backup = await one.back_up(1, "backup")
        one.machines[1].clock_ahead_ms = 60_000
        of_one = await chat.say(one, "of one")

    async with two.running():
        await chat.say(two, "early")
        two.machines[1].clock_ahead_ms = 120_000
        assert await chat.say(two, "late") > of_one > epoch_of(two.nodes[1]) != first_epoch
        assert decode(of_one).group == decode(inherited).group
        assert await chat.rejects(two.nodes[1], of_one)
        assert await chat.rejects(two.nodes[1], inherited)

    async with ClusterOnDisk(tmp_path / "grandchild", 1, second_backup, seed=2).running() as three:
        assert await chat.rejects(three.nodes[1], of_one)
        assert not await chat.rejects(three.nodes[1], inherited)
        assert epoch_of(three.nodes[1]) not in (0, first_epoch)


@pytest.mark.parametrize("is_restored", [False, True])
async def test_only_a_restored_cluster_has_an_epoch_in_its_database(tmp_path, virtual_clock, is_restored):
    cluster = ClusterOnDisk(tmp_path / "old", 2)
    async with cluster.running():
        await Chat().create(cluster)
        backup = await cluster.back_up(1, "backup")
    if is_restored:
        cluster = ClusterOnDisk(tmp_path / "new", 1, backup)
    path = cluster.config(1).data_dir / "chat.db"
    with closing(sqlite3.connect(path)) as connection:
        origin = connection.execute("SELECT cluster, group_number, incarnation FROM origin").fetchone()
        if not is_restored:
            connection.execute("DROP TABLE epochs")  # as in format 3
    with closing(ChatStateMachine.open(path, Origin(*origin))) as machine:
        assert (machine.progress.users, len(machine.progress.epochs)) == (1, is_restored)


@pytest.mark.parametrize("cause", ["another backup", "--keep-tokens"])
async def test_member_restored_in_another_way_is_refused_and_the_majority_serves(tmp_path, virtual_clock, cause):
    async with ClusterOnDisk(tmp_path / "old", 1).running() as old:
        chat = await Chat().create(old)
        await chat.say(old, "in both")
        bob = await ask(await old.leader(), Register("bob", "bob", "hash"))
        await ask(await old.leader(), LogIn(bob.user_id, "hash", "secret", ""))
        first = await old.back_up(1, "first")
        await chat.say(old, "only in the second")
        second = await old.back_up(1, "second")

    new = ClusterOnDisk(tmp_path / "new", 3, first)
    new.config(3).data_dir.rename(tmp_path / "never started")
    keep_tokens = cause == "--keep-tokens"
    restore(new.config(3), first if keep_tokens else second, same_name=True, keep_tokens=keep_tokens)
    async with ScriptedCluster.running(new):
        assert (await chat.texts(await new.leader())) == ["in both"]
        for node_id, node in new.nodes.items():
            assert cause in node.status().alarms["foreign-peer"]
            assert node.statistics().peer_verifier.pins == (0 if node_id == 3 else 1)
            await new.stop(node_id)
