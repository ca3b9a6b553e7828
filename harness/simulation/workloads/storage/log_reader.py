"""Reads evicted entries back from the log, while it is appended to and compacted, and while reads fail.

A member that asks gets the entries that it needs next, once, unless they were compacted meanwhile. A failed read of
entries that are still needed stops the node; one that has lost a race with a compaction does not.
"""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, TypeVar

import trio

from harness.simulation.checks.stored_log import LogState, Record
from harness.simulation.workloads.storage.promises import require, require_equal
from harness.simulation.workloads.storage.records import base_at, draw_record
from harness.simulation.workloads.storage.rig import DIRECTORY, HOST, Rig
from impl.node.log_reader import LogReader
from impl.raft.events import Loaded
from impl.raft.messages import Entry
from impl.storage.errors import StorageFailed
from impl.storage.identity import Identity
from impl.storage.wal import Wal

T = TypeVar("T")

STEPS = 40
READ_S = 0.001


async def run_round(rig: Rig) -> None:
    await _ReaderRound(rig).run()


class _ReaderRound:
    """Also stands in for the core's log, of which the entries after ``evicted`` are in memory."""

    def __init__(self, rig: Rig) -> None:
        self._rig = rig
        self._state = LogState()
        self.base = self._state.base
        self.evicted = 0
        self._first = 0  # of the current read
        self._loaded: list[Loaded] = []
        self._progress: dict[int, SimpleNamespace] = {}
        segment_bytes = rig.deal("segment", (300, 4000))
        self._wal, _ = Wal.open(rig.view, DIRECTORY, Identity("r", 1), segment_bytes=segment_bytes, format_new=True)
        driver: Any = SimpleNamespace(core=SimpleNamespace(log=self, progress=self._progress), take=self._loaded.append)
        self._reader = LogReader(self._wal, driver, self._run_blocking)

    def slice(self, first: int, last: int) -> tuple[Entry, ...]:
        return self._state.between(max(first, self.evicted + 1), last)

    def bytes_between(self, first: int, last: int) -> int:
        return sum(len(entry.payload) for entry in self.slice(first, last))

    def _write(self, record: Record) -> None:
        self._wal.append(*record)
        self._wal.sync()
        self._state = self._state.after(record)
        self.base = self._state.base

    async def _run_blocking(self, function: Callable[..., T], /, *arguments: Any) -> T:
        await trio.sleep(READ_S)
        try:
            return function(*arguments)
        finally:
            index = self._first - self._rig.random.randrange(2)
            if self._rig.chance(0.35) and index >= self.base.index:
                self._rig.note(f"the log is compacted up to {index} meanwhile")
                self._write(Record(base=base_at(self._state, index)))

    async def run(self) -> None:
        random = self._rig.random
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._reader.run)
            for _ in range(STEPS):
                self._write(draw_record(random, self._state, ("entries",)))
                self.evicted = random.randint(max(self.evicted, self.base.index + 1), self._state.last.index)
                self._first = random.choice((self.evicted, random.randint(self.base.index + 1, self.evicted)))
                await random.choice((self._read, self._read, self._load))()
            nursery.cancel_scope.cancel()

    def _check_entries(self, entries: tuple[Entry, ...], last: int) -> None:
        expected = self._state.between(self._first, last) if self._first > self.base.index else ()
        require_equal("what is read", entries, expected[: max(len(entries), 1)])

    async def _read(self) -> None:
        rig = self._rig
        self._first = min(self._first + rig.random.choice((0, 0, 0, 1)), self._state.last.index)
        last = rig.random.randint(self._first, self._state.last.index)
        rig.note(f"read {self._first} to {last} of a log that is evicted up to {self.evicted}")
        held = [entry.index for entry in self._state.between(self._first - 3, min(last, self.evicted))]
        on_disk = self._wal.bytes_between(held[0], held[-1]) if held else 0
        size_bytes = self._reader.bytes_between(self._first - 3, last)
        require_equal("the size of some entries", size_bytes, on_disk + self.bytes_between(0, last))

        with rig.call_sites.arming(HOST, "disk.read", rig.random, repeats=100):
            try:
                self._check_entries(await self._reader.read(self._first, last), last)
            except StorageFailed:
                require(self._first > self.base.index, "a failed read of compacted entries stops the node")

    async def _load(self) -> None:
        self._rig.note(f"a member needs entry {self._first}, and one that is gone asks too")
        self._progress[2] = SimpleNamespace(next=self._first)
        self._reader.load(3)
        self._reader.load(2)
        await trio.sleep(READ_S / 2)
        self._reader.load(2)
        await trio.sleep(3 * READ_S)
        served = [event.peer for event in self._loaded]
        require_equal("the list of served members", served, [2] if self._first > self.base.index else [])
        if self._loaded:
            self._check_entries(self._loaded.pop().entries, self.evicted)
