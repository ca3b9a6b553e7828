"""A breadth-first search in several processes, with the same counts as in one.

Theory of operation
-------------------
A search begins in one process. Once it has seen ``WORTH_FORKING`` states it *forks*: every process begins with all that
is known (tables, numbers of parts, states seen) and drops the states that it does not own. From then on all run the
same loop over levels, each over its own states, and synchronise three times in each level:

``agree``   numbers of parts are the same in all processes. A process announces new parts before it numbers them; all
            number the parts of worker 0, then those of worker 1, and so on. So a state is the same integer everywhere,
            and can be sent as it is.
``share``   every state reached goes to its owner, which alone knows whether it is new.
``add_up``  counts and violations are added up, in all processes alike, so that all continue or end together.

The owner of a state is a function of the state (see ``System.owned``). A level is the union of the workers' shares, so
counts, depth and counterexample are the same as in one process.

Processes communicate in pairs, over pipes. The pairs have a fixed order, and the lower worker sends first, so there is
no deadlock. The first worker is the process that began the search, and the only one to return. At the end it gathers
the levels of the others, if there is a path to show. A worker that dies closes its pipes, and the search ends with an
error. A process with more than one thread cannot fork safely, so there the search continues without workers.
"""

from __future__ import annotations

import contextlib
import marshal
import multiprocessing
import os
import pickle
import sys
import threading
from collections import Counter
from collections.abc import Sequence
from multiprocessing.connection import Connection
from typing import Any, NoReturn

from impl.runtime.shutdown import end_with_parent
from model_checks.explorer.breadth_first import BreadthFirst, Level
from model_checks.explorer.fingerprint import content
from model_checks.explorer.progress import silent
from model_checks.explorer.property_checker import Seen
from model_checks.explorer.transition_system import ExplorerError, Key, System, Tally, WorkerLost

WORTH_FORKING = 50_000
"""States seen before the search forks. With fewer states, synchronising costs more than the shared work saves."""

MAX_WORKERS = 64
"""Each pair of workers has a pipe."""

KIBIBYTE = 1024


def peak_bytes() -> int:
    """The peak memory of this process; 0 on Windows, where it is not available."""
    if sys.platform == "win32":
        return 0
    import resource

    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else KIBIBYTE)


def can_fork() -> bool:
    """Whether this process can fork safely: a child would inherit the locks of other threads, never to be released."""
    try:
        threads = len(os.listdir("/proc/self/task"))  # includes threads that Python did not start
    except OSError:
        threads = threading.active_count()
    return hasattr(os, "fork") and threads == 1


class Team:
    """One process of a crew, and its pipes to the others."""

    def __init__(self, me: int, pipes: Sequence[Connection | None], system: System) -> None:
        self.me = me
        self.size = len(pipes)
        self._pipes = pipes
        self._system = system
        self.peaks_bytes: list[int] = []  # of the others, once they were gathered

    def _meet(self, messages: Sequence[bytes]) -> list[bytes]:
        """Send each other worker its message. Returns one message of each worker, including this one."""
        received = list(messages)
        for other, pipe in enumerate(self._pipes):
            if pipe is None:
                continue
            try:
                if self.me < other:
                    pipe.send_bytes(messages[other])
                    received[other] = pipe.recv_bytes()
                else:
                    received[other] = pipe.recv_bytes()
                    pipe.send_bytes(messages[other])
            except (EOFError, OSError):
                raise WorkerLost from None
        return received

    def _all(self, value: Any) -> list[Any]:
        """The values of all workers, in their order."""
        return [pickle.loads(each) for each in self._meet([pickle.dumps(value)] * self.size)]

    def agree(self, parts: list[tuple[int, Any]]) -> list[tuple[int, Any]]:
        met: dict[tuple[int, Any], None] = {}
        for theirs in self._all(parts):
            met.update(dict.fromkeys(theirs))
        return list(met)

    def share(self, reached: dict[str, set[Key]]) -> dict[str, set[Key]]:
        for_others: list[dict[str, list[Key]]] = [{} for _ in range(self.size)]
        for name, keys in reached.items():
            for other in range(self.size):
                if other != self.me:
                    theirs = for_others[other][name] = self._system.owned(keys, other, self.size)
                    keys.difference_update(theirs)
        mine = reached
        for other, message in enumerate(self._meet([packed(theirs) for theirs in for_others])):
            if other != self.me:
                for name, given in unpacked(message).items():
                    mine.setdefault(name, set()).update(given)
        return mine

    def add_up(self, level: Level) -> Level:
        total = Level()
        for each in self._all(level):
            total.new += each.new
            total.late = total.late or each.late
            total.violations += each.violations
            total.by_action += each.by_action
            for place, seen in each.reached.items():
                known = total.reached.get(place)
                if known is None or self._content(seen) < self._content(known):
                    total.reached[place] = seen
        return total

    def _content(self, seen: Seen) -> tuple[bytes, bytes]:
        return content(self._system.decode(seen.key)), content(seen.action)

    # The end

    def gathered(self, search: BreadthFirst, with_levels: bool) -> Tally:
        """In worker 0: the counts of all workers. Adds the levels of all to ``search``."""
        tally = search.system.tally()
        for pipe in self._pipes:
            if pipe is None:
                continue
            try:
                pipe.send_bytes(pickle.dumps(with_levels))
                generated, cut, levels, peak = pickle.loads(pipe.recv_bytes())
            except (EOFError, OSError):
                raise WorkerLost from None
            tally.generated += generated
            tally.cut += cut
            self.peaks_bytes.append(peak)
            for mine, theirs in zip(search.levels, levels, strict=False):
                mine += theirs
        return tally


def packed(by_name: dict[str, list[Key]]) -> bytes:
    """Integers go by ``marshal``, which is faster by far; states that are not integers by ``pickle``."""
    try:
        return b"m" + marshal.dumps(by_name)
    except ValueError:
        return b"p" + pickle.dumps(by_name)


def unpacked(message: bytes) -> dict[str, list[Key]]:
    found: dict[str, list[Key]] = (marshal if message[:1] == b"m" else pickle).loads(message[1:])
    return found


class Crews:
    """Forks workers for a search once it is large enough; ``with`` ends them."""

    def __init__(self, workers: int, worth: int = WORTH_FORKING) -> None:
        if not 1 <= workers <= MAX_WORKERS:
            raise ExplorerError(f"{workers} workers: choose 1 to {MAX_WORKERS}")
        self._workers = workers
        self._worth = worth
        self.team: Team | None = None
        self._processes: list[Any] = []

    def __enter__(self) -> Crews:
        return self

    def __exit__(self, *exc: object) -> None:
        for process in self._processes:
            if exc[0] is not None:
                process.terminate()
            process.join()

    def __call__(self, search: BreadthFirst) -> Team | None:
        if self._workers == 1 or search.distinct < self._worth or not can_fork():
            return None
        count = self._workers
        context = multiprocessing.get_context("fork")
        ends: list[list[Connection | None]] = [[None] * count for _ in range(count)]
        for one in range(count):
            for other in range(one + 1, count):
                ends[one][other], ends[other][one] = context.Pipe()
        for me in range(1, count):
            process = context.Process(target=_work, args=(os.getpid(), me, ends, search), daemon=True)
            process.start()
            self._processes.append(process)
        self.team = _joined(0, ends, search)
        return self.team


def _joined(me: int, ends: Sequence[Sequence[Connection | None]], search: BreadthFirst) -> Team:
    """Close the pipes of others and drop their states."""
    for one, pipes in enumerate(ends):
        if one != me:
            for pipe in pipes:
                if pipe is not None:
                    pipe.close()
    team = Team(me, ends[me], search.system)
    search.seen = set(search.system.owned(search.seen, me, team.size))
    search.frontier = search.system.owned(search.frontier, me, team.size)
    return team


def _work(parent_id: int, me: int, ends: Sequence[Sequence[Connection | None]], search: BreadthFirst) -> NoReturn:
    """The main function of every worker but the first. It ends with ``os._exit``, so that it cleans up nothing of the
    parent's."""
    end_with_parent(parent_id)  # a level may take minutes, and only its end shows that the pipes are closed
    status = 1
    with contextlib.suppress(ExplorerError, KeyboardInterrupt, MemoryError):
        before = search.system.tally()
        search.levels = [[] for _ in search.levels]  # the first keeps what was found before
        team = _joined(me, ends, search)
        search.told = silent
        search.crew = team
        search.run()
        _hand_over(team, search, before)
        status = 0
    os._exit(status)


def _hand_over(team: Team, search: BreadthFirst, before: Tally) -> None:
    pipe = team._pipes[0]
    assert pipe is not None
    try:
        with_levels = pickle.loads(pipe.recv_bytes())
        tally = search.system.tally()
        generated, cut = Counter(tally.generated), Counter(tally.cut)
        generated.subtract(before.generated)
        cut.subtract(before.cut)
        levels = search.levels if with_levels else []
        pipe.send_bytes(pickle.dumps((+generated, +cut, levels, peak_bytes())))
    except (EOFError, OSError):
        raise ExplorerError("the search was ended") from None
