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

import contextlib
import io
import marshal
import multiprocessing
import os
import pickle
import sys
import traceback
from collections.abc import Iterator, Sequence
from enum import Enum
from itertools import combinations
from multiprocessing.connection import Connection
from types import FunctionType
from typing import Any, NoReturn
lazy import resource

lazy import psutil

from telegraft.impl.runtime.processes.shutdown import end_with_parent
from telegraft.model_checks.explorer.limits import ignore_progress
from telegraft.model_checks.explorer.named_tuples import ClassesMerged
from telegraft.model_checks.explorer.search.breadth_first import BreadthFirst, Communicator, Level
from telegraft.model_checks.explorer.transitions.transition_system import (
    ExplorerError,
    Key,
    System,
    Tally,
    WorkerFailed,
    WorkerLost,
)

FORK_THRESHOLD = 50_000
"""States seen before forking. With fewer, synchronization costs more than it saves."""

MAX_WORKERS = 64
"""Each pair of workers has a pipe."""

ERROR_MAX_CHARACTERS = 1000
"""The end of a traceback. It fits into a pipe, so a failing worker does not wait for a reader."""

Pipes = dict[int, Connection]
"""One worker's ends of its pipes, by the other worker, in ascending order."""


def peak_bytes() -> int:
    """Return the peak RSS of this process, or 0 on Windows, where it is unavailable."""
    if sys.platform == "win32":
        return 0
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)


def can_fork() -> bool:
    """Return whether forking is available and safe. With several threads, a child could inherit a held lock."""
    threads = psutil.Process().num_threads()  # includes threads that Python did not start
    return hasattr(os, "fork") and threads == 1


@contextlib.contextmanager
def _detecting_lost_workers() -> Iterator[None]:
    try:
        yield
    except EOFError, OSError:
        raise WorkerLost from None


class PipeCommunicator(Communicator):
    """One worker's pipes to all other workers."""

    def __init__(self, worker: int, pipes: Pipes, system: System) -> None:
        self.worker = worker
        self.size = len(pipes) + 1
        self._pipes = pipes
        self._system = system

    def _exchange(self, messages: Sequence[bytes]) -> list[bytes]:
        """Send each other worker its message, and return one message per worker, including this one."""
        received = list(messages)
        with _detecting_lost_workers():
            for other, pipe in self._pipes.items():
                if self.worker < other:
                    pipe.send_bytes(messages[other])
                    received[other] = pipe.recv_bytes()
                else:
                    received[other] = pipe.recv_bytes()
                    pipe.send_bytes(messages[other])
        return received

    def _all_gather(self, value: Any) -> list[Any]:
        """Broadcast a value and return the values of all workers, in worker order."""
        return [pickle.loads(each) for each in self._exchange([pickle.dumps(value)] * self.size)]

    def agree(self, parts: list[tuple[int, Any]]) -> list[tuple[int, Any]]:
        return list(dict.fromkeys(part for theirs in self._all_gather(parts) for part in theirs))

    def share(self, reached: dict[str, set[Key]]) -> dict[str, set[Key]]:
        for_others: list[dict[str, list[Key]]] = [{} for _ in range(self.size)]
        for name, keys in reached.items():
            for other in self._pipes:
                theirs = for_others[other][name] = self._system.owned(keys, other, self.size)
                keys.difference_update(theirs)
        received = self._exchange([pack(theirs) for theirs in for_others])
        for other in self._pipes:
            for name, given in unpack(received[other]).items():
                reached.setdefault(name, set()).update(given)
        return reached

    def add_up(self, level: Level) -> Level:
        total = Level()
        for each in self._all_gather(level):
            total.new += each.new
            total.timed_out = total.timed_out or each.timed_out
            total.violations += each.violations
            total.deadlocks += each.deadlocks
            total.by_action += each.by_action
            total.reached += each.reached
        return total

    def gather(self, search: BreadthFirst, with_levels: bool) -> None:
        """In worker 0, add the other workers' step counts, peak memory and optionally visited states to ``search``."""
        for pipe in self._pipes.values():
            with _detecting_lost_workers():
                pipe.send_bytes(pickle.dumps(with_levels))
                generated, cut, levels, peak, samples, covered = pickle.loads(pipe.recv_bytes())
            search.tally.generated += generated
            search.tally.cut += cut
            search.checker.covered += covered
            search.worker_peaks_bytes.append(peak)
            for occasion, sample in samples.items():
                search.observer.add(occasion, sample)
            for mine, theirs in zip(search.levels, levels, strict=False):
                mine += theirs

    def send_results(self, search: BreadthFirst, before: Tally) -> None:
        """Send this worker's results to worker 0's ``gather``, minus the steps counted ``before`` the fork."""
        with _detecting_lost_workers():
            levels = search.levels if pickle.loads(self._pipes[0].recv_bytes()) else []
            tally = search.system.tally()
            generated = tally.generated - before.generated
            cut = tally.cut - before.cut
            results = (generated, cut, levels, peak_bytes(), search.observer.samples, search.checker.covered)
            self._pipes[0].send_bytes(pickle.dumps(results))


def pack(by_name: dict[str, list[Key]]) -> bytes:
    """Serialize states for another worker with the faster ``marshal``, or with ``pickle`` if they are not integers."""
    try:
        return b"m" + marshal.dumps(by_name)
    except ValueError:
        message = io.BytesIO()
        pickler = _StatePickler(message)
        pickler.dump(by_name)
        if pickler.suspect and pickle.loads(message.getvalue()) != by_name:
            problem = f"a state contains a {pickler.suspect}, which workers cannot share; use --jobs 1"
            raise TypeError(problem) from None
        return b"p" + message.getvalue()


class _StatePickler(pickle.Pickler):
    """Notices an object that compares by identity, because its copy in another worker may make a different state."""

    suspect = ""  # its class

    def reducer_override(self, value: Any) -> Any:
        kind: Any = type(value)
        if isinstance(value, tuple) and hasattr(kind, "_fields") and not hasattr(value, "__dict__"):
            return tuple.__new__, (kind, tuple(value))  # a named tuple's own methods take twice as long
        if kind.__eq__ is object.__eq__ and not isinstance(value, Enum | type | FunctionType):
            self.suspect = kind.__qualname__
        return NotImplemented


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
        self._errors: list[Connection] = []  # one pipe from each worker

    def __enter__(self) -> WorkerPool:
        return self

    def __exit__(self, *exc: object) -> None:
        for process in self._processes:
            if exc[0] is not None:
                process.terminate()
            process.join()
        errors = []
        for pipe in self._errors:
            with pipe, contextlib.suppress(EOFError, OSError):
                errors.append(pipe.recv())
        if errors and exc[0] is WorkerLost:
            raise errors[0] from None

    def fork(self, search: BreadthFirst) -> None:
        if self._workers == 1 or search.distinct < self._fork_threshold or not can_fork():
            return
        context = multiprocessing.get_context("fork")
        ends: list[Pipes] = [{} for _ in range(self._workers)]
        for one, other in combinations(range(self._workers), 2):
            ends[one][other], ends[other][one] = context.Pipe()
        for worker in range(1, self._workers):
            reader, writer = context.Pipe(duplex=False)
            process = context.Process(target=_work, args=(os.getpid(), worker, ends, search, writer), daemon=True)
            process.start()
            writer.close()
            self._errors.append(reader)
            self._processes.append(process)
        self.communicator = _join(0, ends, search)


def _join(worker: int, ends: Sequence[Pipes], search: BreadthFirst) -> PipeCommunicator:
    """Make this process a search worker: drop the other workers' pipes and states, and return its communicator."""
    for one, pipes in enumerate(ends):
        if one != worker:
            for pipe in pipes.values():
                pipe.close()
    communicator = search.communicator = PipeCommunicator(worker, ends[worker], search.system)
    search.seen = set(search.system.owned(search.seen, worker, communicator.size))
    search.frontier = search.system.owned(search.frontier, worker, communicator.size)
    return communicator


def _work(parent_id: int, worker: int, ends: Sequence[Pipes], search: BreadthFirst, errors: Connection) -> NoReturn:
    """Run a forked worker. Exits with ``os._exit`` so that none of the parent's cleanup runs."""
    end_with_parent(parent_id)  # a level may take minutes, and closed pipes are only noticed at its end
    status = 1
    try:
        before = search.system.tally()
        search.levels = [[] for _ in search.levels]  # worker 0 keeps the earlier levels
        search.checker.covered.clear()  # and their counts
        communicator = _join(worker, ends, search)
        search.on_progress = ignore_progress
        search.run()
        communicator.send_results(search, before)
        status = 0
    except WorkerLost, KeyboardInterrupt, MemoryError:
        pass  # worker 0 notices the closed pipes
    except ClassesMerged as merged:
        errors.send(merged)
    except ExplorerError as error:
        errors.send(ExplorerError(str(error)[:ERROR_MAX_CHARACTERS]))
    except Exception, SystemExit:
        errors.send(WorkerFailed(traceback.format_exc(limit=-2)[-ERROR_MAX_CHARACTERS:].rstrip()))
    finally:
        os._exit(status)
