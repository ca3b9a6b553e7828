"""Runs a breadth-first search in several processes, with the same results as in one.

The search forks after ``FORK_THRESHOLD`` states. Each process inherits all caches and drops the states that it does not
own (see ``System.owned``). The processes then synchronize three times per level:

    agree    New parts are announced and numbered in worker order, so a state is the same integer everywhere.
    share    Each reached state is sent to its owner, which decides whether it is new.
    add_up   Counts and violations are summed in every process, so all continue or stop together.

Pairs of processes communicate over pipes in a fixed order, the lower worker sending first, which prevents deadlock.
Only worker 0 returns; it gathers the other workers' levels if a path is needed. If a worker dies, its pipes close and
the search fails. A multithreaded process cannot fork safely, so it searches without workers.
"""

from __future__ import annotations

import contextlib
import marshal
import multiprocessing
import os
import pickle
import sys
import threading
from collections.abc import Sequence
from multiprocessing.connection import Connection
from typing import Any, NoReturn

from impl.runtime.shutdown import end_with_parent
from model_checks.explorer.breadth_first import BreadthFirst, Communicator, Level
from model_checks.explorer.limits import ignore_progress
from model_checks.explorer.property_checker import Occurrence
from model_checks.explorer.transition_system import ExplorerError, Key, System, Tally, WorkerLost, canonical_bytes

FORK_THRESHOLD = 50_000
"""States seen before forking. With fewer, synchronization costs more than it saves."""

MAX_WORKERS = 64
"""Each pair of workers has a pipe."""


def peak_bytes() -> int:
    """Return the peak RSS of this process, or 0 on Windows, where it is unavailable."""
    if sys.platform == "win32":
        return 0
    import resource

    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)


def can_fork() -> bool:
    """Return whether forking is safe. A child would inherit other threads' locks and never release them."""
    try:
        threads = len(os.listdir("/proc/self/task"))  # includes threads that Python did not start
    except OSError:
        threads = threading.active_count()
    return hasattr(os, "fork") and threads == 1


class PipeCommunicator(Communicator):
    """One worker's pipes to all other workers."""

    def __init__(self, worker: int, pipes: Sequence[Connection | None], system: System) -> None:
        self.worker = worker
        self.size = len(pipes)
        self._pipes = pipes
        self._system = system

    def _exchange(self, messages: Sequence[bytes]) -> list[bytes]:
        """Send each other worker its message, and return one message per worker, including this one."""
        received = list(messages)
        for other, pipe in enumerate(self._pipes):
            if pipe is None:
                continue
            try:
                if self.worker < other:
                    pipe.send_bytes(messages[other])
                    received[other] = pipe.recv_bytes()
                else:
                    received[other] = pipe.recv_bytes()
                    pipe.send_bytes(messages[other])
            except (EOFError, OSError):
                raise WorkerLost from None
        return received

    def _all_gather(self, value: Any) -> list[Any]:
        """Broadcast a value and return the values of all workers, in worker order."""
        return [pickle.loads(each) for each in self._exchange([pickle.dumps(value)] * self.size)]

    def agree(self, parts: list[tuple[int, Any]]) -> list[tuple[int, Any]]:
        return list(dict.fromkeys(part for theirs in self._all_gather(parts) for part in theirs))

    def share(self, reached: dict[str, set[Key]]) -> dict[str, set[Key]]:
        for_others: list[dict[str, list[Key]]] = [{} for _ in range(self.size)]
        for name, keys in reached.items():
            for other in range(self.size):
                if other != self.worker:
                    theirs = for_others[other][name] = self._system.owned(keys, other, self.size)
                    keys.difference_update(theirs)
        for other, message in enumerate(self._exchange([pack(theirs) for theirs in for_others])):
            if other != self.worker:
                for name, given in unpack(message).items():
                    reached.setdefault(name, set()).update(given)
        return reached

    def add_up(self, level: Level) -> Level:
        total = Level()
        for each in self._all_gather(level):
            total.new += each.new
            total.timed_out = total.timed_out or each.timed_out
            total.violations += each.violations
            total.by_action += each.by_action
            for index, seen in each.reached.items():
                known = total.reached.get(index)
                if known is None or self._encoding(seen) < self._encoding(known):
                    total.reached[index] = seen
        return total

    def _encoding(self, seen: Occurrence) -> tuple[bytes, bytes]:
        return canonical_bytes(self._system.decode(seen.key)), canonical_bytes(seen.action)

    def gather(self, search: BreadthFirst, with_levels: bool) -> None:
        """In worker 0, add the other workers' step counts, peak memory and optionally levels to ``search``."""
        for pipe in self._pipes:
            if pipe is None:
                continue
            try:
                pipe.send_bytes(pickle.dumps(with_levels))
                generated, cut, levels, peak = pickle.loads(pipe.recv_bytes())
            except (EOFError, OSError):
                raise WorkerLost from None
            search.tally.generated += generated
            search.tally.cut += cut
            search.worker_peaks_bytes.append(peak)
            for mine, theirs in zip(search.levels, levels, strict=False):
                mine += theirs


def pack(by_name: dict[str, list[Key]]) -> bytes:
    """Serialize keys with ``marshal``, which is much faster, or with ``pickle`` if they are not integers."""
    try:
        return b"m" + marshal.dumps(by_name)
    except ValueError:
        return b"p" + pickle.dumps(by_name)


def unpack(message: bytes) -> dict[str, list[Key]]:
    found: dict[str, list[Key]] = (marshal if message[:1] == b"m" else pickle).loads(message[1:])
    return found


class WorkerPool:
    """Context manager that forks workers once a search is large enough, and joins them on exit."""

    def __init__(self, workers: int, fork_threshold: int = FORK_THRESHOLD) -> None:
        if not 1 <= workers <= MAX_WORKERS:
            raise ExplorerError(f"invalid number of workers {workers}; expected 1 to {MAX_WORKERS}")
        self._workers = workers
        self._fork_threshold = fork_threshold
        self.communicator: PipeCommunicator | None = None
        self._processes: list[Any] = []

    def __enter__(self) -> WorkerPool:
        return self

    def __exit__(self, *exc: object) -> None:
        for process in self._processes:
            if exc[0] is not None:
                process.terminate()
            process.join()

    def __call__(self, search: BreadthFirst) -> PipeCommunicator | None:
        if self._workers == 1 or search.distinct < self._fork_threshold or not can_fork():
            return None
        count = self._workers
        context = multiprocessing.get_context("fork")
        ends: list[list[Connection | None]] = [[None] * count for _ in range(count)]
        for one in range(count):
            for other in range(one + 1, count):
                ends[one][other], ends[other][one] = context.Pipe()
        for worker in range(1, count):
            process = context.Process(target=_work, args=(os.getpid(), worker, ends, search), daemon=True)
            process.start()
            self._processes.append(process)
        self.communicator = _join(0, ends, search)
        return self.communicator


def _join(worker: int, ends: Sequence[Sequence[Connection | None]], search: BreadthFirst) -> PipeCommunicator:
    """Close the other workers' pipes, drop their states and return this worker's communicator."""
    for one, pipes in enumerate(ends):
        if one != worker:
            for pipe in pipes:
                if pipe is not None:
                    pipe.close()
    communicator = PipeCommunicator(worker, ends[worker], search.system)
    search.seen = set(search.system.owned(search.seen, worker, communicator.size))
    search.frontier = search.system.owned(search.frontier, worker, communicator.size)
    return communicator


def _work(parent_id: int, worker: int, ends: Sequence[Sequence[Connection | None]], search: BreadthFirst) -> NoReturn:
    """Run a forked worker. Exits with ``os._exit`` so that none of the parent's cleanup runs."""
    end_with_parent(parent_id)  # a level may take minutes, and closed pipes are only noticed at its end
    status = 1
    with contextlib.suppress(ExplorerError, KeyboardInterrupt, MemoryError):
        before = search.system.tally()
        search.levels = [[] for _ in search.levels]  # worker 0 keeps the earlier levels
        communicator = _join(worker, ends, search)
        search.on_progress = ignore_progress
        search.communicator = communicator
        search.run()
        _send_results(communicator, search, before)
        status = 0
    os._exit(status)


def _send_results(communicator: PipeCommunicator, search: BreadthFirst, before: Tally) -> None:
    pipe = communicator._pipes[0]
    assert pipe is not None
    try:
        with_levels = pickle.loads(pipe.recv_bytes())
        tally = search.system.tally()
        generated, cut = tally.generated - before.generated, tally.cut - before.cut
        levels = search.levels if with_levels else []
        pipe.send_bytes(pickle.dumps((generated, cut, levels, peak_bytes())))
    except (EOFError, OSError):
        raise ExplorerError("the search was aborted") from None
