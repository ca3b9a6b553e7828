"""Benchmarks storage: log appends and recovery relative to the raw disk, and snapshot export and import.

*Append.* A synced log append alternates with one write and fdatasync of as many bytes to a preallocated file.

*Recovery.* Opening a log alternates with the least that any log must do: read its files and compute their checksums.
Each runs in a new process, as when a node starts, after the files were dropped from the page cache, as after a reboot.
A third variant also keeps the content in memory, as an open log must; on a VM, new memory can cost as much as the disk.

*Snapshots.* A chat state is exported by one thread while another applies batches, and then imported into a new
database. All files are in the page cache, so these figures measure the work, not the disk.
"""

import itertools
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from telegraft.harness.bench.framework import Figure, Log, medians, python, run, timed
from telegraft.impl.chat.commands import CreateChat, CreateUser, Send, Write, encode_command
from telegraft.impl.chat.snowflake import TIME_SHIFT
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.snapshots import prepare_state
from telegraft.impl.raft.messages import Entry, HardState
from telegraft.impl.runtime.checksum import crc32c
from telegraft.impl.storage.codec import encode_record, frame_bytes
from telegraft.impl.storage.disk import RealDisk, RealFile
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.initialization import STATE_FILE
from telegraft.impl.storage.wal import Wal

IDENTITY = Identity("bench", 1)


BATCH = 64

APPEND_PAYLOAD = b"m" * 100
"""About the size of the command for a short chat message."""

RECOVERY_PAYLOAD = b"m" * 1024


APPENDS = 400
QUICK_APPENDS = 100
RECOVERY_BYTES = 1_000_000_000
QUICK_RECOVERY_BYTES = 64_000_000
RECOVERY_ROUNDS = 3

TARGET_APPEND_RATIO = 1.3
TARGET_RECOVERY_RATIO = 1.5


def batches(payload: bytes, count: int) -> Iterator[list[Entry]]:
    """Yield ``count`` batches of consecutive entries, starting at index 1."""
    for number in range(count):
        first = number * BATCH + 1
        yield [Entry(index, 1, payload) for index in range(first, first + BATCH)]


def append_ratio(directory: Path, *, appends: int = APPENDS) -> dict[str, float]:
    """Time durable appends of one batch against a plain write and fdatasync of the same size.

    Returns ``ratio``, the medians ``append_s`` and ``bare_s``, and the ``bytes`` of one frame.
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
    prepared_batches = list(batches(APPEND_PAYLOAD, appends))  # built in advance, so as not to slow the timed calls

    try:
        zeros = bytes(1024 * 1024)
        for offset in range(0, size_bytes * (appends + 1), len(zeros)):
            os.pwrite(bare, zeros, offset)
        os.fsync(bare)

        # The two alternate, so that a change in the disk's speed affects both.
        for number, batch in enumerate(prepared_batches):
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

    logged = statistics.median(append_s)
    plain = statistics.median(bare_s)
    return {"ratio": logged / plain, "append_s": logged, "bare_s": plain, "bytes": size_bytes}


def recovery_ratio(directory: Path, size_bytes: int, *, rounds: int = RECOVERY_ROUNDS) -> dict[str, float]:
    """Time opening a log of about ``size_bytes`` against reading and checksumming its files.

    Returns ``ratio``, the medians ``open_s``, ``read_s`` and ``keep_s``, ``bytes`` and ``entries``.
    """
    log_dir = directory / "recovery"
    wal, _ = Wal.open(RealDisk(), log_dir, IDENTITY, format_new=True)
    wal.append(HardState(1, 0), ())
    for batch in batches(RECOVERY_PAYLOAD, max(size_bytes // (BATCH * len(RECOVERY_PAYLOAD)), 1)):
        wal.append(None, batch)
        if wal.statistics().last_index % (BATCH * 64) == 0:
            wal.sync()
    wal.close()
    cold, entries = _recover_in_new_processes(log_dir, rounds)
    return {
        "ratio": cold["open"] / cold["read"],
        **{f"{mode}_s": seconds for mode, seconds in cold.items()},
        "bytes": sum(path.stat().st_size for path in segments(log_dir)),
        "entries": entries,
    }


def _recover_in_new_processes(log_dir: Path, rounds: int) -> tuple[dict[str, float], int]:
    """Return the median seconds to read a log's files, to keep them in memory and to open it, and its entry count."""
    entries = []

    def measure(mode: str) -> float:
        _drop_from_page_cache(segments(log_dir))
        seconds, count = run("log recovery", python("-m", __name__, str(log_dir), mode)).stdout.split()
        entries.append(int(count))
        return float(seconds)

    return medians(("read", "keep", "open"), measure, rounds), max(entries)


def _recover(directory: Path, mode: str) -> None:
    entries = 0
    began = time.perf_counter()
    kept = []
    if mode == "open":
        _, result = Wal.open(RealDisk(), directory, IDENTITY)
        entries = len(result.entries)
    else:
        for path in segments(directory):
            content = path.read_bytes()
            crc32c(content)
            if mode == "keep":
                kept.append(content)
    print(time.perf_counter() - began, entries)


def segments(directory: Path) -> list[Path]:
    """Return the log's segment files, oldest first."""
    return sorted(directory.glob("*.segment"))


def _drop_from_page_cache(files: list[Path]) -> None:
    if not hasattr(os, "posix_fadvise"):
        return
    for path in files:
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def log_figures(directory: Path, *, quick: bool, log: Log) -> Iterator[Figure]:
    """Measure appends and recovery in ``directory``. Raises ``StorageError``."""
    log("appending to a log and to a plain file")
    result = append_ratio(directory, appends=QUICK_APPENDS if quick else APPENDS)
    detail = f"{result['append_s'] * 1e6:.0f} and {result['bare_s'] * 1e6:.0f} microseconds for {result['bytes']} bytes"
    name = f"log append of {BATCH} entries / plain write and fdatasync"
    yield Figure(name, result["ratio"], "", target=TARGET_APPEND_RATIO, detail=detail)
    log("opening a log, and reading and checksumming its files")
    result = recovery_ratio(directory, QUICK_RECOVERY_BYTES if quick else RECOVERY_BYTES)
    detail = (
        f"{result['open_s']:.2f} and {result['read_s']:.2f} s for {result['bytes'] / 1e6:.0f} MB, "
        f"{result['entries']:,.0f} entries; reading into memory takes {result['keep_s']:.2f} s"
    )
    name = "log recovery / reading and checksumming its files"
    yield Figure(name, result["ratio"], "", target=TARGET_RECOVERY_RATIO, detail=detail)


# --- snapshots ------------------------------------------------------------------------------------------------------


STATE_BYTES = 200_000_000
QUICK_STATE_BYTES = 20_000_000
TEXT: Final = "m" * 200
"""A fairly long chat message."""

BYTES_PER_MESSAGE: Final = 340
"""Logical state per message: its text, its ids and its stored response."""

PRELOAD_BATCH: Final = 4096
APPLY_BATCH: Final = 16
"""Entries per timed batch, as on a busy node."""

BUSY_BATCHES: Final = 1000
"""Batches applied during the time that an undisturbed export takes. Without this pacing, a slow machine writes more
than an export may hold back, and the export is abandoned."""

QUIET_BATCHES: Final = 200
CHUNK_BYTES: Final = 1024 * 1024


class SnapshotTimes(msgspec.Struct, frozen=True):
    """The results of the snapshot benchmark. ``apply_*`` are times for one batch of ``APPLY_BATCH`` entries."""

    state_bytes: int  # of the snapshot
    entries: int
    export_s: float  # without concurrent writes
    export_busy_s: float  # while batches are applied
    import_s: float  # until the new database is verified and durable
    apply_quiet_s: float  # median
    apply_busy_s: float  # median, while a snapshot is exported
    apply_quiet_p99_s: float
    apply_busy_p99_s: float
    apply_busy_max_s: float
    wal_bytes: int  # of the -wal file when the export was done

    @property
    def export_mb_per_s(self) -> float:
        return self.state_bytes / 1e6 / self.export_s

    @property
    def import_mb_per_s(self) -> float:
        return self.state_bytes / 1e6 / self.import_s


def measure_snapshot(directory: Path, *, state_bytes: int = STATE_BYTES) -> SnapshotTimes:
    """Measure export and import in ``directory``, which needs about five times ``state_bytes`` of space.

    Raises ``sqlite3.Error``, ``OSError``, or ``SnapshotAbandoned`` if the export cannot keep up with the writes.
    """
    with (
        closing(ChatStateMachine.open(directory / STATE_FILE)) as machine,
        closing(ChatStateMachine.open(directory / "other.db")) as other,
    ):
        return _measure(directory, machine, other, state_bytes)


def _measure(directory: Path, machine: ChatStateMachine, other: ChatStateMachine, state_bytes: int) -> SnapshotTimes:
    """Fill the state machine ``machine``, then time the export of its state and the import into ``other``."""
    entries = _entries()
    count = max(state_bytes // BYTES_PER_MESSAGE, 10 * APPLY_BATCH)
    while machine.applied_index < count:
        machine.apply([next(entries) for _ in range(PRELOAD_BATCH)])

    quiet = [_time_batch(machine, entries) for _ in range(QUIET_BATCHES)]
    with (directory / "alone.snapshot").open("wb") as file:
        export_s, _ = timed(lambda: machine.export_snapshot(file.write))

    busy: list[float] = []
    snapshot = machine.open_snapshot()
    target = directory / "busy.snapshot"

    def export() -> float:
        began = time.perf_counter()
        with target.open("wb") as file:
            snapshot.write_to(file.write)
        return time.perf_counter() - began

    with ThreadPoolExecutor(max_workers=1) as thread:
        exported = thread.submit(export)
        while not exported.done() or not busy:
            busy.append(_time_batch(machine, entries))
            time.sleep(max(export_s / BUSY_BATCHES - busy[-1], 0))
    export_busy_s = exported.result()
    wal_bytes = machine.statistics().wal_bytes

    with target.open("rb") as source:
        chunks = iter(partial(source.read, CHUNK_BYTES), b"")
        import_s, prepared = timed(lambda: prepare_state(directory / "other.db", chunks, other.origin))
    other.install(prepared)
    return SnapshotTimes(
        state_bytes=target.stat().st_size,
        entries=snapshot.applied_index,
        export_s=export_s,
        export_busy_s=export_busy_s,
        import_s=import_s,
        apply_quiet_s=statistics.median(quiet),
        apply_busy_s=statistics.median(busy),
        apply_quiet_p99_s=_p99(quiet),
        apply_busy_p99_s=_p99(busy),
        apply_busy_max_s=max(busy),
        wal_bytes=wal_bytes,
    )


def _time_batch(machine: ChatStateMachine, entries: Iterator[Entry]) -> float:
    batch = [next(entries) for _ in range(APPLY_BATCH)]
    started = time.perf_counter()
    machine.apply(batch)
    return time.perf_counter() - started


def _entries() -> Iterator[Entry]:
    """Yield entries that create a user and a chat, then endless messages, 100 per millisecond."""
    user = 1 << TIME_SHIFT
    chat = 2 << TIME_SHIFT
    first: tuple[Write, ...] = (CreateUser("t", "ann", user), CreateChat(user, "t", "chat", chat))
    for index, command in enumerate(first, start=1):
        yield Entry(index, 1, encode_command(command))
    for index in itertools.count(len(first) + 1):
        stamp = (3 + index // 100) << TIME_SHIFT | index % 100
        yield Entry(index, 1, encode_command(Send(user, chat, f"txn-{index:012}", TEXT, stamp)))


def _p99(times: list[float]) -> float:
    return sorted(times)[len(times) * 99 // 100]


def snapshot_figures(directory: Path, *, quick: bool, log: Log) -> Iterator[Figure]:
    """Measure snapshot export and import in ``directory``, and how an export delays writes."""
    log("filling a chat state, then exporting and importing a snapshot")
    with tempfile.TemporaryDirectory(dir=directory) as folder:
        result = measure_snapshot(Path(folder), state_bytes=QUICK_STATE_BYTES if quick else STATE_BYTES)
    detail = f"{result.state_bytes / 1e6:.0f} MB, {result.entries:,} entries, without concurrent writes"
    yield Figure("snapshot export", result.export_mb_per_s, "MB/s", detail=detail)
    yield Figure("snapshot import", result.import_mb_per_s, "MB/s", detail="into a new database, verified and durable")
    name = f"applying a batch of {APPLY_BATCH} entries"
    detail = f"median; p99 {result.apply_quiet_p99_s * 1e3:.2f} ms"
    yield Figure(f"{name}, no snapshot", result.apply_quiet_s * 1e3, "ms", detail=detail)
    detail = (
        f"median; p99 {result.apply_busy_p99_s * 1e3:.2f} ms, max {result.apply_busy_max_s * 1e3:.0f} ms; "
        f"the export took {result.export_busy_s:.1f} s"
    )
    yield Figure(f"{name}, while a snapshot is exported", result.apply_busy_s * 1e3, "ms", detail=detail)


if __name__ == "__main__":
    _recover(Path(sys.argv[1]), sys.argv[2])
