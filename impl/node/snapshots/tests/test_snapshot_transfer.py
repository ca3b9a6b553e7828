"""Sending and storing snapshot chunks."""

import errno
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from telegraft.impl.node.snapshots.transfer import SnapshotTransfers, SnapshotTransferStatistics
from telegraft.impl.node.snapshots.transfer_progress import TransferProgress
from telegraft.impl.node.tests.inline_workers import InlineRunner
from telegraft.impl.raft import Settings
from telegraft.impl.raft.events import ChunkStored, SendChunk, StoreChunk, Unreachable
from telegraft.impl.raft.messages import Base, InstallSnapshot
from telegraft.impl.runtime.limits import DEFAULT_LIMITS
from telegraft.impl.storage.errors import DiskFull, SnapshotMissing
from telegraft.impl.storage.snapshots import ReceiveProgress

CONTENT = b"0123456789"
HERE, GONE = Base(50, 3), Base(40, 3)
ASKED = SendChunk(target=2, term=4, base=HERE, offset=0, limit_bytes=6, round=9)


class Store:
    """Has one snapshot, and room for one chunk at a time."""

    def __init__(self):
        self.checked, self.stored, self.is_full = [], [], False

    def read(self, base, offset, limit_bytes, reverify=False):
        if base != HERE:
            raise SnapshotMissing(Path(f"snapshot-{base.index}"))
        self.checked.append(reverify)
        return CONTENT[offset : offset + limit_bytes], len(CONTENT)

    def store(self, base, offset, data, total_bytes):
        if self.is_full:
            raise DiskFull(Path("snapshot"), len(data), OSError(errno.ENOSPC, "No space left on device"))
        self.stored.append((base, offset, data, total_bytes))
        return ReceiveProgress(offset + len(data), offset + len(data) == total_bytes)


class Parts:
    """One node's part for transfers, and what it tells the others."""

    def __init__(self):
        self.store, self.sent, self.posted, self.missing = Store(), [], [], []
        self.is_old = False
        driver = SimpleNamespace(post=self.posted.append, core=SimpleNamespace(settings=Settings(1, group=7)))
        self.transfers = SnapshotTransfers(
            self.store,
            TransferProgress(DEFAULT_LIMITS),
            driver,
            InlineRunner(),
            self.sent.append,
            lambda base, error: self.missing.append((base, str(error))),
            self.renew,
        )

    async def renew(self):
        return self.is_old


@pytest.fixture
async def parts():
    parts = Parts()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(parts.transfers.send_chunks)
        nursery.start_soon(parts.transfers.store_chunks)
        yield parts
        nursery.cancel_scope.cancel()


def chunk(offset, **fields):
    return SendChunk(**{name: getattr(ASKED, name) for name in ASKED.__struct_fields__} | {"offset": offset} | fields)


async def test_a_chunk_is_sent_as_it_was_asked_for(parts, autojump_clock):
    for offset in (0, 6):
        parts.transfers.send_chunk(chunk(offset))
        await trio.testing.wait_all_tasks_blocked()
    assert parts.sent == [
        InstallSnapshot(7, source=1, target=2, term=4, base=HERE, offset=0, data=b"012345", total_bytes=10, round=9),
        InstallSnapshot(7, source=1, target=2, term=4, base=HERE, offset=6, data=b"6789", total_bytes=10, round=9),
    ]
    assert parts.transfers.statistics() == SnapshotTransferStatistics(2, 10, 0, 0)


async def test_a_snapshot_is_verified_whenever_a_transfer_begins(parts, autojump_clock):
    async def ask(offset, **fields):
        parts.transfers.send_chunk(chunk(offset, **fields))
        await trio.testing.wait_all_tasks_blocked()
        return parts.store.checked[-1]

    assert [await ask(offset) for offset in (0, 0, 6, 6)] == [True, False, False, False]
    assert await ask(0), "it had all of it, so what arrived was damaged"
    assert not await ask(0)
    assert await ask(0, target=3)
    assert [await ask(0, target=4, limit_bytes=10) for _ in range(2)] == [True, True]
    parts.transfers.progress.reverify_all()
    assert await ask(0)


async def test_a_snapshot_that_is_gone_is_reported_and_the_next_one_asked_for_is_sent(parts, autojump_clock):
    parts.transfers.send_chunk(chunk(0, base=GONE))
    parts.transfers.send_chunk(chunk(0, target=3))
    assert parts.transfers.progress.sends_until_s() == DEFAULT_LIMITS.transfer_active_s
    await trio.testing.wait_all_tasks_blocked()
    assert parts.posted == [Unreachable(2, is_link_at_fault=False)]
    ((base, why),) = parts.missing
    assert base == GONE
    assert "snapshot-40" in why
    assert [message.target for message in parts.sent] == [3]


async def test_old_snapshot_is_renewed_once_for_each_transfer_that_interrupts_no_other(parts, autojump_clock):
    async def is_renewed(offset, target):
        parts.posted.clear()
        parts.sent.clear()
        parts.transfers.send_chunk(chunk(offset, target=target))
        await trio.testing.wait_all_tasks_blocked()
        assert parts.posted == ([] if parts.sent else [Unreachable(target, is_link_at_fault=False)])
        return not parts.sent

    parts.is_old = True
    assert [await is_renewed(offset, 2) for offset in (0, 0, 6)] == [True, False, False]
    assert not await is_renewed(0, 2), "it resumes on a new connection"
    assert not await is_renewed(0, 3)
    await trio.sleep(DEFAULT_LIMITS.transfer_active_s)
    assert await is_renewed(0, 4)


async def test_a_transfer_is_active_until_it_is_idle_or_stalled(parts, autojump_clock):
    """As long as chunks are asked for, and it gets further."""
    sends_until_s = parts.transfers.progress.sends_until_s
    assert sends_until_s() < 0
    parts.transfers.send_chunk(chunk(0))
    await trio.sleep(4.0)
    parts.transfers.send_chunk(chunk(6))
    assert sends_until_s() == 4.0 + DEFAULT_LIMITS.transfer_active_s
    while trio.current_time() < 32.0:
        await trio.sleep(4.0)
        parts.transfers.send_chunk(chunk(6))  # it is lost again and again
    assert sends_until_s() == 4.0 + DEFAULT_LIMITS.transfer_stalled_s
    parts.transfers.send_chunk(chunk(0, target=3))
    assert sends_until_s() == 32.0 + DEFAULT_LIMITS.transfer_active_s
    await trio.sleep(DEFAULT_LIMITS.transfer_active_s)
    parts.transfers.send_chunk(chunk(6))
    assert sends_until_s() == 37.0 + DEFAULT_LIMITS.transfer_active_s, "another transfer"


async def test_received_chunks_are_stored_in_order_and_reported_to_the_core(parts, autojump_clock):
    parts.transfers.store_chunk(StoreChunk(HERE, 0, b"012345", 10))
    parts.transfers.store_chunk(StoreChunk(HERE, 6, b"6789", 10))
    await trio.testing.wait_all_tasks_blocked()
    assert parts.store.stored == [(HERE, 0, b"012345", 10), (HERE, 6, b"6789", 10)]
    assert parts.posted == [ChunkStored(HERE, 6, False), ChunkStored(HERE, 10, True)]
    assert parts.transfers.statistics() == SnapshotTransferStatistics(0, 0, 2, 10)


async def test_a_chunk_without_space_is_dropped_and_the_next_one_stored(parts, autojump_clock):
    parts.store.is_full = True
    parts.transfers.store_chunk(StoreChunk(HERE, 0, b"012345", 10))
    await trio.testing.wait_all_tasks_blocked()
    assert parts.posted == []
    parts.store.is_full = False
    parts.transfers.store_chunk(StoreChunk(HERE, 0, b"012345", 10))
    await trio.testing.wait_all_tasks_blocked()
    assert parts.posted == [ChunkStored(HERE, 6, False)]
