"""The cost of the log on a real disk, as ratios to the disk's own cost for the same bytes.

Theory of operation
-------------------
*Append*: a batch of entries is appended to the log and synced; a bare file of the same kind (allocated beforehand, its
blocks written once) takes the same number of bytes with one write and one fdatasync. The two take turns, operation by
operation, so that other work of the disk affects both, and the medians are compared.

*Recovery*: a log is written, and then opened, in turn with the least that any log must do to trust its files: read them
and compute their checksums. Each turn is in a process of its own (``opening``), as when a node starts. Both find the
files on the disk, as after the crash of a machine: the system is asked to forget them before each turn. With the files
in its cache, as after the crash of a process, the disk costs nothing, and only the creation of every entry remains:
``cached_ratio`` is the ratio then. ``keep_s`` is the time of reading the files and keeping their content: a log cannot
be opened in less, because its entries are in memory afterwards, and on a virtual machine new memory may cost as much as
the disk.
"""

from __future__ import annotations

import os
import statistics
import time
from collections.abc import Iterator
from pathlib import Path

from harness.bench.opening import IDENTITY, measured, segments
from impl.raft.messages import Entry, HardState
from impl.storage.codec import encode_record, frame_bytes
from impl.storage.disk import RealDisk, RealFile
from impl.storage.wal import Wal

BATCH = 64

APPEND_PAYLOAD = b"m" * 100
"""About the size of a short chat message as a command."""

RECOVERY_PAYLOAD = b"m" * 1024

APPENDS = 400
OPENINGS = 3


def batches(payload: bytes, count: int) -> Iterator[list[Entry]]:
    """Batches of entries, dense from index 1."""
    for number in range(count):
        first = number * BATCH + 1
        yield [Entry(index, 1, payload) for index in range(first, first + BATCH)]


def append_ratio(directory: Path, *, appends: int = APPENDS) -> dict[str, float]:
    """The cost of a durable append of one batch, and of a bare write and fdatasync of as many bytes.

    Returns ``ratio``, ``append_s``, ``bare_s`` (medians, in seconds) and ``bytes`` of one frame.
    """
    wal, _ = Wal.open(RealDisk(), directory / "append", IDENTITY, format_new=True)
    wal.append(HardState(1, 0), ())
    wal.sync()
    size_bytes = frame_bytes(len(encode_record(None, next(batches(APPEND_PAYLOAD, 1)), None, drops=False)))
    blob = bytes(size_bytes)
    bare = os.open(directory / "bare", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    sync = RealFile(bare).sync  # the same system call as the log's; macOS has no fdatasync
    append_s: list[float] = []
    bare_s: list[float] = []
    made = list(batches(APPEND_PAYLOAD, appends))  # beforehand: what is done just before a turn makes that turn slower
    try:
        room = bytes(1024 * 1024)
        for offset in range(0, size_bytes * (appends + 1), len(room)):
            os.pwrite(bare, room, offset)
        os.fsync(bare)
        for number, batch in enumerate(made):
            began = time.perf_counter()
            wal.append(None, batch)
            wal.sync()
            append_s.append(time.perf_counter() - began)
            began = time.perf_counter()
            os.pwrite(bare, blob, number * size_bytes)
            sync()
            bare_s.append(time.perf_counter() - began)
    finally:
        os.close(bare)
        wal.close()
    mine, theirs = statistics.median(append_s), statistics.median(bare_s)
    return {"ratio": mine / theirs, "append_s": mine, "bare_s": theirs, "bytes": size_bytes}


def recovery_ratio(directory: Path, size_bytes: int, *, openings: int = OPENINGS) -> dict[str, float]:
    """The cost of opening a log of about this size, and of reading its files and computing their checksums.

    Returns ``ratio``, ``open_s``, ``read_s``, ``keep_s`` (medians, in seconds), ``cached_ratio``, ``bytes`` and
    ``entries``.
    """
    home = directory / "recovery"
    wal, _ = Wal.open(RealDisk(), home, IDENTITY, format_new=True)
    wal.append(HardState(1, 0), ())
    for batch in batches(RECOVERY_PAYLOAD, max(size_bytes // (BATCH * len(RECOVERY_PAYLOAD)), 1)):
        wal.append(None, batch)
        if wal.statistics().last_index % (BATCH * 64) == 0:
            wal.sync()
    wal.close()
    cold, entries = _open_and_read(home, openings, forget=True)
    cached, _ = _open_and_read(home, openings, forget=False)
    return {
        "ratio": cold["open"] / cold["read"],
        **{f"{what}_s": seconds for what, seconds in cold.items()},
        "cached_ratio": cached["open"] / cached["read"],
        "bytes": sum(path.stat().st_size for path in segments(home)),
        "entries": entries,
    }


def _open_and_read(home: Path, openings: int, *, forget: bool) -> tuple[dict[str, float], int]:
    """Median seconds of opening the log, of reading its files with checksums, and of doing so and keeping the content;
    and the number of entries in the log."""
    seconds: dict[str, list[float]] = {"read": [], "keep": [], "open": []}
    entries = 0
    for _ in range(openings):
        for what, taken in seconds.items():
            if forget:
                _forget(segments(home))
            taken_s, found = measured(home, what)
            taken.append(taken_s)
            entries = max(entries, found)
    return {what: statistics.median(taken) for what, taken in seconds.items()}, entries


def _forget(files: list[Path]) -> None:
    """Ask the system to drop files, which are synced, from its cache."""
    if not hasattr(os, "posix_fadvise"):
        return
    for path in files:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
        finally:
            os.close(descriptor)
