"""Watches the file to which all nodes append their steps: when it grew, whether it only grew, and where nodes died.

A node that dies between an effect and its line leaves a *gap*. Had it lived, it would have written that line next, so
the gap reaches from the last moment at which the node surely ran to the SIGKILL that ends each of its starts.
"""

import os
import zlib
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, Protocol

import trio

from telegraft.harness.cluster.log_timestamps import Growth

FILE = "steps.jsonl"

MARK = b"\t"
"""The first byte, which readers of JSON skip. A program that does not append erases it, even between two polls."""

POLL_S = 0.02

EXIT_DELAY_NS = 250_000_000
"""How long a server may have been dead while its shell or its reaper still ran."""

CHUNK_BYTES = 1 << 20

MAX_BYTES = 256 << 20
"""Each poll removes what lies beyond. Unlike other logs, this one keeps no end, since no check can skip steps."""

BLOCK_BYTES = 3500
"""A buffer has 4 KiB or more, and some runtimes flush it before the line that would not fit."""

BLOCK_LINES = 16


class Gap(NamedTuple):
    """A line of ``node`` may be missing, after ``first_line`` and at the latest right after ``last_line``."""

    node: int
    first_line: int
    last_line: int


class Writer(Protocol):
    """A node that appends its steps, and reports its changes of state to ``step_log``."""

    node_id: int
    step_log: StepLog | None

    @property
    def state(self) -> str: ...

    @property
    def has_exited(self) -> bool: ...


class StepLog:
    """Creates the file anew, and observes ``writers``. ``now_ns`` is the clock of the history."""

    def __init__(self, path: Path, writers: Mapping[int, Writer], now_ns: Callable[[], int]) -> None:
        path.unlink(missing_ok=True)
        path.write_bytes(MARK)
        self.path = path
        self._file = path.open("r+b", buffering=0)
        self._writers = writers
        self._now_ns = now_ns
        self._size = len(MARK)
        self._checksum = zlib.crc32(MARK)
        self._end_of_lines = len(MARK)
        self._running_at_ns: dict[int, int] = {}  # by node, when it was last seen
        self._halted_at: dict[int, int] = {}  # by node, the line since which it may not have run
        self._is_sealed = False
        self._growths = 0  # the polls that found more bytes
        self._blocks = 0  # those that found a whole buffer, after a poll without new lines

        self.lines = Growth([now_ns()], [0])
        """The number of complete lines at each poll."""
        self.gaps: list[Gap] = []
        self.is_cut = False
        """Whether it has outgrown ``MAX_BYTES``. Its first steps may still show a violation, but never a pass."""
        for node in writers.values():
            node.step_log = self

    async def watch(self) -> None:
        while not self._is_sealed:
            self.poll()
            await trio.sleep(POLL_S)

    def poll(self) -> None:
        self._count_lines()
        for number, node in self._writers.items():
            if node.state == "up" and not node.has_exited:
                self._running_at_ns[number] = self.lines.times[-1]

    def note_state(self, node: Writer) -> None:
        """Take note of a node's new state. If the harness ends the node, this comes before the signal."""
        line = self._count_lines()
        if node.state == "up":
            self._halted_at.pop(node.node_id, None)
            self._running_at_ns[node.node_id] = self.lines.times[-1]
            return

        if node.has_exited:
            line = self.lines.size_at(self._running_at_ns[node.node_id] - EXIT_DELAY_NS)
        self._halted_at.setdefault(node.node_id, line)

    def note_killed(self, node: Writer) -> None:
        """Take note that all processes of a node have been sent SIGKILL."""
        if node.node_id in self._halted_at:
            self.gaps.append(Gap(node.node_id, self._halted_at.pop(node.node_id), self._count_lines()))
        elif node.state == "up":  # a last resort, which does not announce itself
            self.gaps.append(Gap(node.node_id, self.lines.sizes[-1], self._count_lines()))

    def seal(self) -> None:
        """End the log once the nodes have stopped. A control may then start one in an empty directory."""
        self._count_lines()
        self._is_sealed = True

    def finish(self) -> str:
        """Remove what was appended after the end. Return what else than appending has happened to the file, or ""."""
        self.seal()
        if not self._is_in_place():
            return "deleted or replaced"

        checksum = 0
        for chunk in self._chunks(0, self._size):
            checksum = zlib.crc32(chunk, checksum)
        if checksum != self._checksum:
            return "truncated or overwritten"
        self._file.truncate(self._end_of_lines if self.is_cut else self._size)
        return ""

    @property
    def seems_buffered(self) -> bool:
        """Whether the file mostly stood still and then grew by many lines at once. Their order then means little."""
        return 2 * self._blocks > self._growths

    def close(self) -> None:
        self._is_sealed = True
        self._file.close()

    def _is_in_place(self) -> bool:
        with suppress(OSError):
            return os.path.samestat(self.path.stat(), os.fstat(self._file.fileno()))
        return False

    def _count_lines(self) -> int:
        count = self.lines.sizes[-1]
        if self._is_sealed:
            return count

        size = os.fstat(self._file.fileno()).st_size
        if size > MAX_BYTES:
            self.is_cut = True
            size = self._file.truncate(MAX_BYTES)
        self.lines.times.append(self._now_ns())
        known_bytes = self._size
        for chunk in self._chunks(self._size, size):
            if b"\n" in chunk:
                self._end_of_lines = self._size + chunk.rindex(b"\n") + 1
            self._size += len(chunk)
            self._checksum = zlib.crc32(chunk, self._checksum)
            count += chunk.count(b"\n")
        self._note_growth(self._size - known_bytes, count - self.lines.sizes[-1])
        self.lines.sizes.append(count)
        return count

    def _note_growth(self, new_bytes: int, new_lines: int) -> None:
        if new_bytes:
            self._growths += 1
        stood_still = len(set(self.lines.sizes[-2:])) == 1
        if stood_still and new_bytes >= BLOCK_BYTES and new_lines >= BLOCK_LINES:
            self._blocks += 1

    def _chunks(self, start: int, end: int) -> Iterator[bytes]:
        for offset in range(start, end, CHUNK_BYTES):
            yield os.pread(self._file.fileno(), min(CHUNK_BYTES, end - offset), offset)
