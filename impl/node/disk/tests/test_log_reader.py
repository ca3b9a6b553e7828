"""A node keeps a bounded part of its log in memory, and reads the rest from disk for lagging members and replays."""

from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st

from telegraft.harness.simulation.checks.stored_log import LogState, Record
from telegraft.harness.simulation.cluster.machines import DATA_DIR
from telegraft.harness.simulation.disk import SimulatedDisk
from telegraft.harness.simulation.runtime.scheduler import VirtualClock, run_deterministically
from telegraft.impl.node.disk.log_reader import LogReader
from telegraft.impl.node.service import NotDone
from telegraft.impl.node.tests.chatting import OFTEN, chatting, open_chat
from telegraft.impl.node.tests.inline_workers import InlineRunner
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster
from telegraft.impl.raft.events import Loaded
from telegraft.impl.raft.log import ENTRY_OVERHEAD_BYTES, RaftLog
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.storage.errors import StorageFailed
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.tests.log_changes import Change, changes
from telegraft.impl.storage.wal import Wal
from telegraft.impl.tests.budget import examples
from telegraft.model_checks.conformance.traces.validation import validate

SMALL = Limits(max_log_memory_bytes=3000, max_entries_per_append=4, max_in_flight_appends=2, max_apply_entries=4)

MOST_ENTRIES = SMALL.max_log_memory_bytes // ENTRY_OVERHEAD_BYTES + 8
"""What fits the limit, and the entries in flight."""


def in_memory(node):
    """Return the number of entries that a node's core and its applier hold."""
    return len({entry.index for entry in (*node.raft.driver.core.log._entries, *node.raft.applier._entries)})


def watch_memory(node):
    """Return a list that gets the number of entries in a node's memory at each step of its core."""
    counts = [in_memory(node)]
    node.raft.driver.on_step.append(lambda *_: counts.append(in_memory(node)))
    return counts


def hold_restores(node):
    """Make a node's restores take until the returned event is set."""
    applier, done = node.raft.applier, trio.Event()
    replace = applier._replace

    async def slowly(base):
        await done.wait()
        await replace(base)

    applier._replace = slowly
    return done


async def behind(chat, node_id):
    return next(one.behind for one in (await chat.leader.cluster(timeout_s=2.0)).members if one.node_id == node_id)


@pytest.mark.long
async def test_a_member_that_was_away_gets_evicted_entries_from_disk_in_a_valid_trace(tmp_path, virtual_clock):
    class Traced(ScriptedCluster):
        def config(self, node_id):
            return super().config(node_id).model_copy(update={"trace_file": tmp_path / "traces" / f"{node_id}.jsonl"})

    async with Traced(tmp_path, 3, limits=SMALL).running() as cluster:
        chat = await open_chat(cluster)
        events, away = [], chat.followers[0]
        chat.leader.raft.driver.on_step.append(lambda _, event, __: events.append(type(event)))
        await chat.cluster.stop(away)
        counts = watch_memory(chat.leader)
        sent = await chat.send_many(chat.leader, "a", 60)

        node = await cluster.start(away)
        await cluster.settled(within_s=2.0)
        assert await chat.texts(node) == sent
        assert max(counts) <= MOST_ENTRIES
        assert chat.leader.statistics().transfers.sent_chunks == 0
    assert Loaded in events
    assert validate([tmp_path / "traces"]).verdict == "valid"


@pytest.mark.long
@pytest.mark.parametrize("has_database", [True, False])
async def test_a_restarted_node_does_not_hold_its_log_and_is_ready_once_it_has_replayed_it(
    has_database, tmp_path, virtual_clock
):
    async with chatting(tmp_path, 1, limits=SMALL) as chat:
        cluster, sent = chat.cluster, await chat.send_many(chat.leader, "a", 100)
        await cluster.stop(1)
        if not has_database:
            cluster.machines[1].database.unlink()
        cluster.machines[1].disk_delay_s = 0.02
        node = await cluster.start(1)
        counts, last_index = watch_memory(node), node.status().last_index
        await cluster.leader()
        with trio.fail_after(10):
            while node.status().refuses_reads == "catching-up":
                await trio.sleep(0.01)
        assert node.status().applied_index >= last_index
        assert await chat.texts(node) == sent
        assert max(counts) <= MOST_ENTRIES


@pytest.mark.long
async def test_a_node_that_restores_a_snapshot_under_writes_is_neither_ready_nor_promoted(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, limits=SMALL, keep_entries=0) as chat:
        cluster, sent = chat.cluster, await chat.send_many(chat.leader, "a", 5)
        await chat.leader.raft.snapshotter.take()
        cluster.format(2)
        node = await cluster.start(2)
        restored, counts = hold_restores(node), watch_memory(node)
        await cluster.change(add=[2])
        await trio.sleep(1.0)
        sent += await chat.send_many(chat.leader, "b", 60)
        await trio.sleep(0.5)
        assert node.status().last_index == chat.leader.status().last_index == await behind(chat, 2)
        assert node.status().refuses_reads == "catching-up"
        with pytest.raises(NotDone, match="has not been applied yet by node 2") as refusal:
            await cluster.change(promote=[2])
        assert refusal.value.reason == "not-caught-up"
        assert max(counts) <= MOST_ENTRIES
        restored.set()
        await cluster.settled()
        await cluster.change(promote=[2])
        await cluster.settled()
        assert (node.status().refuses_reads, await behind(chat, 2)) == ("", 0)
        assert await chat.texts(node) == sent


@pytest.mark.long
async def test_leadership_is_not_transferred_to_a_voter_that_restores_a_snapshot(tmp_path, virtual_clock):
    async with chatting(tmp_path, **OFTEN) as chat:
        cluster, (away, other) = chat.cluster, chat.followers
        await cluster.stop(away)
        await chat.send_many(chat.leader, "a", 50)
        hold_restores(node := await cluster.start(away))
        await trio.sleep(2.0)
        assert node.status().last_index == chat.leader.status().last_index
        with pytest.raises(NotDone, match=f"has not been applied yet by node {away}"):
            await chat.leader.transfer(away, timeout_s=3.0)
        await chat.leader.transfer(0, timeout_s=3.0)
        assert (await cluster.leader()).config.node_id == other


@pytest.mark.long
async def test_a_voter_that_is_elected_while_it_restores_a_snapshot_hands_over(tmp_path, virtual_clock):
    async with chatting(tmp_path, **OFTEN) as chat:
        cluster, first, (away, other) = chat.cluster, chat.leader.config.node_id, chat.followers
        await cluster.stop(away)
        sent = await chat.send_many(chat.leader, "a", 50)
        hold_restores(node := await cluster.start(away))
        await trio.sleep(2.0)
        await cluster.stop(other)
        sent += await chat.send_many(chat.leader, "b", 1)  # so that the other one cannot win
        await cluster.stop(first)
        successor = await cluster.start(other)
        with trio.fail_after(10):
            while node.status().role != "leader":
                await trio.sleep(0.01)
        await trio.sleep(10.0)
        assert successor.status().role == "leader"
        assert await chat.texts(successor) == sent


@pytest.mark.long
async def test_a_member_gets_one_new_snapshot_in_place_of_a_long_log_even_under_writes(tmp_path, virtual_clock):
    limits = Limits(max_log_memory_bytes=1)
    async with chatting(tmp_path, 1, limits=limits, keep_entries=0) as chat, trio.open_nursery() as nursery:
        cluster = chat.cluster
        await chat.leader.raft.snapshotter.take()
        await chat.send_many(chat.leader, "a", 30)
        index = chat.leader.status().applied_index

        async def write():
            for number in range(100):
                await chat.send(chat.leader, f"{number}".ljust(3000, "x"))

        cluster.format(2)
        node = await cluster.start(2)
        cluster.machines[1].disk_delay_s = 0.005
        nursery.start_soon(write)
        await cluster.change(add=[2])
        with trio.fail_after(5):
            while not node.status().applied_index:
                await trio.sleep(0.01)
        assert node.statistics().raft.snapshot_index > index
        assert chat.leader.statistics().snapshots.taken == 2
        nursery.cancel_scope.cancel()


async def test_a_deleted_text_is_erased_from_an_evicted_part_of_the_log(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, limits=SMALL, erase_hours=16) as chat:
        await chat.send_many(chat.leader, "old", 10)
        old_index = chat.leader.status().last_index
        chat.cluster.machines[1].suspended_ms += 7 * 3_600_000
        await chat.send_many(chat.leader, "new", 40)
        assert chat.leader.raft.driver.core.log.evicted > old_index
        await chat.leader._erasure.erase_once()
        await trio.sleep(0.1)
        assert chat.leader.statistics().raft.first_index == old_index + 1


@pytest.mark.parametrize(("base", "evicted", "is_fatal"), [(0, 9, True), (4, 5, True), (5, 9, False), (2, 2, False)])
async def test_a_failed_read_is_fatal_only_if_the_log_still_has_those_entries(base, evicted, is_fatal):
    """While it runs, the log may be compacted, or replaced by a conflicting snapshot."""
    log = SimpleNamespace(base=SimpleNamespace(index=0), evicted=9)

    async def fail(*_):
        log.base.index, log.evicted = base, evicted
        raise StorageFailed("read", Path("segment"), FileNotFoundError())

    reader = LogReader(SimpleNamespace(read=None), SimpleNamespace(core=SimpleNamespace(log=log)), fail)
    with pytest.raises(StorageFailed) if is_fatal else nullcontext():
        assert await reader.read(5, 9) == ()


class EvictingLog:
    """A reader over a log on disk and its recent part in memory. A read from the disk takes a second."""

    def __init__(self, segment_bytes):
        self.wal, _ = Wal.open(
            SimulatedDisk(), DATA_DIR, Identity("town", 1), segment_bytes=segment_bytes, format_new=True
        )
        self.state = LogState()
        self.log = RaftLog()
        self.progress = {}
        self.loaded = []
        self.reader = LogReader(self.wal, SimpleNamespace(core=self, take=self.loaded.append), InlineRunner(1.0))

    def write(self, record):
        self.wal.append(*record)
        self.wal.sync()
        self.state = self.state.after(record)
        if record.base:
            self.log.install(record.base)
        if record.entries:
            self.log.append(record.entries)

    def check_entries(self, entries, first, last):
        expected = self.state.between(first, last) if first > self.state.base.index else ()
        assert entries == expected[: max(len(entries), 1)]

    async def check_reads(self):
        log = self.log
        for first in range(log.base.index, log.last_index + 1):
            last = min(first + 2, log.last_index)
            self.check_entries(await self.reader.read(first, last), first, last)
            evicted = self.state.between(first, min(last, log.evicted))
            on_disk = self.wal.bytes_between(evicted[0].index, evicted[-1].index) if evicted else 0
            assert self.reader.bytes_between(first, last) == on_disk + log.bytes_between(first, last)

    async def check_load(self, first, compacted):
        """One member asks twice, and one that is gone asks too, while the log is compacted."""
        self.progress[2] = SimpleNamespace(next=first)
        self.reader.load(3)
        self.reader.load(2)
        await trio.sleep(0.7)
        self.reader.load(2)
        if compacted > self.log.base.index:
            self.write(Record(base=self.log.base_at(compacted)))

        await trio.sleep(3)
        assert [event.peer for event in self.loaded] == ([2] if first > compacted else [])
        if self.loaded:
            self.check_entries(self.loaded.pop().entries, first, self.log.evicted)


@pytest.mark.long
@settings(max_examples=examples(25))
@given(
    st.sampled_from((300, 16_000)),
    st.lists(st.tuples(changes, st.integers(0, 3), st.sampled_from((99, 1, 0))), min_size=3, max_size=8),
)
def test_entries_are_read_from_memory_or_disk_unless_they_are_compacted(segment_bytes, steps):
    async def main():
        node = EvictingLog(segment_bytes)
        log = node.log
        node.write(Change(entries=("short",) * 4).record(node.state))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(node.reader.run)
            for change, depth, margin in steps:
                node.write(change.record(node.state))
                log.trim(log.last_index, 2 * ENTRY_OVERHEAD_BYTES)
                await node.check_reads()
                if (first := log.evicted - depth) > log.base.index:
                    await node.check_load(first, compacted=first - margin)
            nursery.cancel_scope.cancel()

    run_deterministically(main, VirtualClock(), 0)
