"""Optionally records every step of the Raft core in a trace file.

Lines are buffered and written in one call before any effect of their steps leaves the process. The trace thus covers
everything that peers have observed, even after a kill. It is never synced, so a power loss may truncate it.

Tracing never stops the node. At ``limit_bytes`` or on a write error, the trace ends with a marker, which replaces the
last lines if space is short. An existing file is appended to, with a start record per run. A line torn by an earlier
kill is left in place; readers detect it by its missing end.
"""

import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

import structlog

from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Effects, Event
from telegraft.impl.raft.messages import Base, Entry, HardState
from telegraft.impl.raft.step_record import TraceEncoder

DEFAULT_LIMIT_BYTES = 1024 * 1024 * 1024
"""Enough for hours on a small cluster, without letting a forgotten trace fill the disk."""

log = structlog.get_logger()


class Trace:
    """Appends the Raft steps of one process, from its start to its exit, to a trace file."""

    def __init__(
        self,
        path: Path,
        node: int,
        life: str,
        limit_bytes: int = DEFAULT_LIMIT_BYTES,
        write: Callable[[int, bytes], int] = os.write,
    ) -> None:
        """Open or create the file. On failure, log a warning and record nothing."""
        self._path = path
        self._encoder = TraceEncoder(node, life)
        self._limit_bytes = limit_bytes
        self._write = write
        self._lines: list[bytes] = []
        self._size: int  # of the file
        self._previous_size: int  # its size before the last write
        self._descriptor = -1
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            self._descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o640)
            self._size = os.lseek(self._descriptor, 0, os.SEEK_END)
            if self._size and os.pread(self._descriptor, 1, self._size - 1) != b"\n":
                self._put(b"\n")  # ends a line that a kill has torn
                self._size += 1
            self._previous_size = self._size
        except OSError as error:
            log.warning("cannot open the trace file", file=str(path), why=str(error.strerror))
            self._close_file()

    @property
    def recording(self) -> bool:
        """Whether steps are still recorded."""
        return self._descriptor >= 0

    def start(self, core: Core, cluster: str, hard_state: HardState, base: Base, entries: Sequence[Entry]) -> None:
        """Write the start record, which holds the core's state as recovered from disk."""
        if self.recording:
            self._lines.append(self._encoder.start(core, cluster, hard_state.term, hard_state.voted_for, base, entries))
            self.flush()

    def step(self, core: Core, event: Event, effects: Effects) -> None:
        """Buffer the record of one core step. Call ``flush`` before the step's effects leave the process."""
        if self.recording:
            self._lines.append(self._encoder.step(core, event, effects))

    def flush(self) -> None:
        """Write the buffered lines. Never raises."""
        if not self._lines or not self.recording:
            return

        data = b"".join(self._lines)
        self._lines.clear()
        if self._size + len(data) > self._limit_bytes:
            self._end(f"the trace has reached its limit of {self._limit_bytes} bytes")
            return

        try:
            self._put(data)
        except OSError as error:
            self._end(f"the trace cannot be written: {error.strerror}")
            return
        self._previous_size = self._size
        self._size += len(data)

    def close(self) -> None:
        """Write the last lines, and close the file."""
        self.flush()
        self._close_file()

    def _close_file(self) -> None:
        if self.recording:
            os.close(self._descriptor)
            self._descriptor = -1

    def _put(self, data: bytes) -> None:
        while data:
            written = self._write(self._descriptor, data)
            data = data[written:]

    def _end(self, reason: str) -> None:
        """Truncate the file to a line boundary and write the end marker, dropping the last write if space is short."""
        log.warning("tracing stopped", file=str(self._path), why=reason)
        for kept in (self._size, self._previous_size):
            with suppress(OSError):
                os.ftruncate(self._descriptor, kept)
                os.lseek(self._descriptor, kept, os.SEEK_SET)
                self._put(self._encoder.end(reason))
                break
        self._close_file()
