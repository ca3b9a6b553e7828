"""Complete nodes on disks without space, in virtual time: writes are refused or wait, reads go on, and with room again
everything goes on by itself."""

import pytest
import trio

from telegraft.impl.chat.commands import ListChats
from telegraft.impl.chat.out_of_process.tests.in_thread import served
from telegraft.impl.chat.store import cache
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.storage.sync_marker import SYNC_MARKER_FILE

pytestmark = pytest.mark.long


def rejected_as_disk_full():
    return pytest.RaisesExc(NotDone, check=lambda error: error.reason == "disk-full")


async def test_a_node_survives_a_full_disk_under_its_log(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1) as chat:
        cluster, node = chat.cluster, chat.leader
        cluster.machines[1].disk.capacity_bytes = 0
        acknowledged = []
        for number in range(40):
            try:
                await chat.send(node, f"{number} " + "x" * 3000, timeout_s=0.5)
                acknowledged.append(number)
            except NotDone, OutcomeUnknown:
                pass
        assert len(acknowledged) < 40
        assert len(await chat.texts(node)) >= len(acknowledged)
        assert node.statistics().disk_full
        assert node.status().refuses_reads == ""
        cluster.machines[1].disk.capacity_bytes = None
        await trio.sleep(2.0)
        await chat.send(node, "room again")
        read = await chat.texts(node)
        assert read[-1] == "room again"
        assert set(acknowledged) <= {int(text.split()[0]) for text in read[:-1]}
        await cluster.crash(1)
        await cluster.start(1)
        assert await chat.texts(await cluster.leader()) == read


@pytest.mark.usefixtures("everywhere")
async def test_a_node_survives_a_full_disk_under_its_database_alone(tmp_path, virtual_clock):
    """What is applied can be read, what is not is refused."""
    async with chatting(tmp_path, 1) as chat:
        node = chat.leader
        served(node.raft.machine).set_limits(Limits(max_buffered_responses=1))  # each entry meets the limit by itself
        database = served(node.raft.machine).database.conn
        database.execute("PRAGMA max_page_count = 1")  # as many as it has now: SQLite itself says that it is full
        acknowledged = []

        async def fill():
            while True:
                await chat.send(node, f"{len(acknowledged)} " + "x" * 3000, timeout_s=0.5)
                acknowledged.append(f"{len(acknowledged)} " + "x" * 3000)

        with pytest.raises(OutcomeUnknown):
            await fill()
        read = []

        async def read_stale():
            read.append(await chat.texts(node, 0.5, "stale"))

        for _ in range(3):
            async with trio.open_nursery() as nursery:  # while some are answered, others come
                for _ in range(5):
                    nursery.start_soon(read_stale)
                    await trio.lowlevel.checkpoint()
            with rejected_as_disk_full():
                await chat.texts(node, 0.5)
            with rejected_as_disk_full():
                await chat.send(node, "more", timeout_s=0.5)
            with rejected_as_disk_full():
                await node.backup(fresh=True, timeout_s=0.5).__aenter__()
        assert read == [acknowledged] * 15
        database.execute(f"PRAGMA max_page_count = {2**32 - 2}")
        await trio.sleep(2.0)
        await chat.send(node, "room again")
        assert await chat.texts(node) == [*acknowledged, f"{len(acknowledged)} " + "x" * 3000, "room again"]


@pytest.mark.usefixtures("everywhere")
async def test_answered_messages_whose_rows_find_no_space_are_neither_lost_nor_left_out(
    tmp_path, virtual_clock, monkeypatch
):
    monkeypatch.setattr(cache, "EARLY_FLUSH_SHARE", 1)  # all five messages must stay in the buffer
    async with chatting(tmp_path, 1) as chat:
        node, texts = chat.leader, [f"{number} " + "x" * 3000 for number in range(5)]
        await chat.texts(node)
        database = served(node.raft.machine).database.conn
        database.execute("PRAGMA max_page_count = 1")
        for text in texts:
            await chat.send(node, text, timeout_s=0.5)
        assert await chat.texts(node) == texts  # from the write buffer
        with rejected_as_disk_full():
            await node.execute(ListChats(chat.user), timeout_s=2.0)
        for consistency in ("stale", "linearizable"):
            with rejected_as_disk_full():
                await chat.texts(node, 2.0, consistency)
            await trio.sleep(1.0)
        database.execute(f"PRAGMA max_page_count = {2**32 - 2}")
        await trio.sleep(2.0)
        assert await chat.texts(node) == texts


async def test_a_leader_elected_on_a_full_disk_reports_that_it_refuses_reads(tmp_path, virtual_clock):
    """It can vote, and has no space for the first entry of its term: the file system copies on write."""
    async with chatting(tmp_path, 1) as chat:
        cluster, machine = chat.cluster, chat.cluster.machines[1]
        machine.disk.copies_on_write = True
        for _ in range(2):  # the second start writes what the third one will
            used_bytes = machine.disk.used_bytes
            await cluster.stop(1)
            await cluster.start(1)
            await chat.texts(await cluster.leader())
        last_marker_bytes = machine.disk.file_size(machine.config().data_dir / SYNC_MARKER_FILE)
        needed_bytes = machine.disk.used_bytes - used_bytes - last_marker_bytes
        machine.disk.capacity_bytes = machine.disk.used_bytes + needed_bytes - 1
        await cluster.stop(1)
        node = await cluster.start(1)
        with pytest.raises(NotDone):
            await chat.texts(node)
        assert (node.status().role, node.status().refuses_reads) == ("leader", "disk-full")
        machine.disk.capacity_bytes = None
        await chat.texts(node)
        assert node.status().refuses_reads == ""
