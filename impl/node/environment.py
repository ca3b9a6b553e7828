"""Defines the environment of a node: its disk, clocks, entropy, worker threads and signals.

A node reaches the outside world only through its ``Environment`` and trio's sockets. The defaults are those of a real
process. A simulation passes its own, and so runs the same code in virtual time.
"""

import sqlite3
import sys
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from pathlib import Path
from random import Random, SystemRandom
from typing import Any

import trio

from telegraft.impl.node.threads.disk_io import RunBlocking, ThreadPool, run_detached
from telegraft.impl.node.threads.low_priority_thread import run_at_low_priority
from telegraft.impl.node.threads.worker_thread import Worker, WorkerThread
from telegraft.impl.runtime.free_space import FreeBytes, real_free_bytes
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits
from telegraft.impl.storage.disk import Disk, RealDisk

CLOCK_BOOTTIME = 7
"""From ``<linux/time.h>``: a Python that was built with old headers lacks ``time.CLOCK_BOOTTIME``."""


def monotonic_ms() -> int:
    """Return the monotonic time in milliseconds that leases use. On Linux it keeps running during suspend."""
    clock = CLOCK_BOOTTIME if sys.platform == "linux" else time.CLOCK_MONOTONIC
    return time.clock_gettime_ns(clock) // 1_000_000


def unix_ms() -> int:
    """Return the time of the wall clock in Unix milliseconds."""
    return time.time_ns() // 1_000_000


@dataclass(frozen=True, kw_only=True)
class Environment:
    """The resources of one node process. Create a new one for each start."""

    disk: Disk = field(default_factory=RealDisk)
    """Holds the log, the snapshots and the other files of the data directory."""
    database_dir: Path | None = None
    """The folder of SQLite's files, which do not go through ``disk``. None means the data directory."""
    connect_database: Callable[..., sqlite3.Connection] = sqlite3.connect
    """Opens a running node's SQLite connections."""
    free_bytes: FreeBytes = real_free_bytes
    """Returns the space that is left for SQLite's files in a folder."""
    process: Callable[[Path], Any] | None = None
    """Returns the process of an out-of-process state machine, given its database. None means a real process."""
    clock_ms: Callable[[], int] = unix_ms
    """Returns Unix milliseconds. It may be wrong and may jump, so timestamps come from ``Node.clock``."""
    monotonic_ms: Callable[[], int] = monotonic_ms
    """The clock for leases."""
    wall_clock_s: Callable[[], float] = time.time
    """Returns Unix seconds for the ``Date`` header and the expiry of certificates. It may jump."""
    timer_s: Callable[[], float] = time.monotonic
    """Measures short durations, on any thread."""
    entropy: Random = field(default_factory=SystemRandom)
    """The source of ids and secrets, and of the seeds of faster generators."""
    worker: Callable[[str, float], Worker] = WorkerThread
    """Creates a dedicated thread, given its name and how long a canceled call waits for it."""
    thread_pool: Callable[[int], RunBlocking] = ThreadPool
    """Creates a pool with the given number of threads."""
    low_priority_thread: RunBlocking = run_at_low_priority
    """Runs long computations, such as password hashes."""
    detached_thread: RunBlocking = run_detached
    """Runs calls that may hang and that shutdown must not wait for."""
    password_cost: tuple[int, int] | None = None
    """The passes and the KiB of memory of a password hash. None means the recommended cost."""
    signals: Callable[..., AbstractContextManager[AsyncIterator[int]]] = trio.open_signal_receiver
    """Receives the given signals for the duration of a ``with`` block."""
    open_files: int | None = None
    """The limit on open files. None means the operating system's."""
    proc_dir: str = "/proc"
    """The source of the metrics of the process. They are omitted if it does not exist."""
    wrap_service: Callable[[Any], Any] = lambda service: service
    """Given a chat node, returns the ``ChatService`` that its HTTP API and its subscribers call."""
    push_transport: Callable[[], Any] | None = None
    """Returns the transport to one Web Push service (``telegraft.impl.chat.push.client``). None means HTTP."""
    limits: Limits = DEFAULT_LIMITS

    def new_random(self) -> Random:
        """Return a fast generator with a new seed, for timeouts and jitter."""
        return Random(self.entropy.getrandbits(64))
