"""Runs plans in parallel, each in a process of its own.

Nothing leaks from one plan into the next, and a busy loop or a crash ends only one plan. Forking is unsafe in a process
that has threads, as a Dask worker does, so the first call starts a *fork server*: a new interpreter that imports and
warms up everything once, and serves all later calls. For each plan it receives a socket and forks a *supervisor*, which
forks the child that runs the plan. When the socket closes, even because the caller was killed, the supervisor ends the
child and cleans up.
"""

import atexit
import gc
import os
import signal
import socket
import subprocess
import sys
import threading
import traceback
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from multiprocessing.connection import Connection, Pipe, wait
from pkgutil import resolve_name
from typing import Any

import msgspec

from telegraft.harness.message import Text
from telegraft.impl.runtime.processes.shutdown import end_with_parent

LOOKAHEAD = 16
"""Plans per job that may start before an earlier one is yielded, so that one slow plan does not idle the other jobs."""

TICK_S = 1.0


class NoResult(msgspec.Struct, frozen=True):
    """Stands in for the outcome of a plan whose process died or hung."""

    reason: Text


class Notice(msgspec.Struct, frozen=True):
    """What a plan's process may send to the caller before its result. Several plans may have the same ``subject``."""

    subject: str
    text: str


class RunnerError(Exception):
    """No further plans can be run. The message says why, and what to do."""


type Results[P, R] = Generator[tuple[P, R | NoResult]]
"""Plans, each with its result, by default in the order in which they were given. Closing cancels the running ones."""

type Runner[P, R] = Callable[[Iterable[P]], Results[P, R]]

Jobs = int | Callable[[], int]
"""How many plans run at a time, or a function that returns the current number."""


def run_in_processes[P, R](
    plans: Iterable[P],
    jobs: Jobs,
    server: ForkServer,
    supervise: Callable[[P, Connection], R | NoResult],
    *,
    ordered: bool = True,
    notify: Callable[[Notice], None] = lambda notice: None,
    tick: Callable[[], None] = lambda: None,
) -> Results[P, R]:
    """Run up to ``jobs`` plans at a time, each by a call of ``supervise`` in its supervisor.

    That function must be picklable, and must cancel the plan if the connection that it is given closes.
    ``tick`` is called at least once in ``TICK_S`` while plans are running.
    """
    remaining = iter(plans)
    started: deque[tuple[P, Connection]] = deque()
    results: dict[Connection, R | NoResult] = {}
    try:
        while True:
            limit = jobs() if callable(jobs) else jobs
            running = len(started) - len(results)
            room = min(limit - running, LOOKAHEAD * limit - len(started))
            if room > 0 and (following := list(islice(remaining, 1))):
                [plan] = following
                started.append((plan, server.submit(partial(supervise, plan))))
                continue  # this plan may have changed the limit
            if not started:
                return

            unfinished = [connection for _, connection in started if connection not in results]
            tick()
            for connection in wait(unfinished, TICK_S):
                assert isinstance(connection, Connection)
                received = _receive(connection)
                if isinstance(received, Notice):
                    notify(received)
                    continue
                connection.close()
                results[connection] = received or NoResult("the process that supervised it died")
            yield from take_finished(started, results, ordered=ordered)
    finally:
        for _, connection in started:
            connection.close()


def take_finished[P, R](
    started: deque[tuple[P, Any]], results: dict[Any, R], *, ordered: bool
) -> Iterator[tuple[P, R]]:
    """Remove and yield the plans whose handles have a result; if ``ordered``, up to the first unfinished one."""
    for entry in list(started):
        plan, handle = entry
        if handle in results:
            started.remove(entry)
            yield plan, results.pop(handle)
        elif ordered:
            return


def _receive(connection: Connection) -> Any:
    with suppress(EOFError, OSError):
        return connection.recv()
    return None


class ForkServer:
    """The caller's handle on its fork server, which runs until the caller exits. Thread-safe."""

    def __init__(self, *warm_up: Callable[[], None], environment: Mapping[str, str] | None = None) -> None:
        """The server imports and calls the functions in ``warm_up`` one after the other."""
        self._warm_up = [f"{step.__module__}:{step.__name__}" for step in warm_up]
        self._environment = environment or {}
        self._lock = threading.RLock()
        self._process: subprocess.Popen[bytes] | None = None
        atexit.register(self.stop)

    def start(self) -> None:
        """Start the server unless it is running, without waiting for it to warm up."""
        with self._lock:
            if self._process is not None and self._process.poll() is None:
                return
            self.stop()
            self._requests, theirs = socket.socketpair()
            # Not in PYTHONPATH, which the programs under test would inherit, even those of another Python.
            program = f"import sys; sys.path[:] = {list(map(os.path.abspath, sys.path))!r}; "
            program += f"import {__name__} as server; server.serve({theirs.fileno()}, {self._warm_up!r})"
            with theirs:
                self._process = subprocess.Popen(
                    [sys.executable, "-P", "-c", program],
                    stdin=subprocess.PIPE,  # never written to: its end tells every supervisor to stop
                    stdout=subprocess.DEVNULL,
                    env={**os.environ, **self._environment},
                    pass_fds=[theirs.fileno()],
                    start_new_session=True,  # Ctrl-C must not interrupt the cleanup
                )

    def submit(self, supervise: Callable[[Connection], object]) -> Connection:
        """Start a plan. Return the connection on which its result arrives; closing it cancels the plan."""
        ours, theirs = Pipe()
        with suppress(ConnectionError):  # the server has died, which the reader of ``ours`` finds out
            with self._lock, theirs:
                self.start()
                socket.send_fds(self._requests, [b"."], [theirs.fileno()])
            ours.send(supervise)
        return ours

    def stop(self) -> None:
        """Cancel all plans, and wait until their processes and files are gone."""
        process = self._process
        self._process = None
        if process is not None:
            self._requests.close()
            process.communicate()


def serve(descriptor: int, warm_up: list[str]) -> None:
    """Be the fork server: warm up, then fork a supervisor for each socket that arrives on the socket ``descriptor``."""
    for step in warm_up:
        resolve_name(step)()
    gc.collect()
    gc.freeze()  # otherwise the first collection in each child would copy every page
    requests = socket.socket(fileno=descriptor)
    while descriptors := socket.recv_fds(requests, 1, 1)[1]:
        with Connection(descriptors[0]) as caller:
            _fork(_supervise, caller, requests)
        _reap_children(os.WNOHANG)
    _reap_children(0)
    os._exit(0)  # finalizing the interpreter would only keep the caller waiting


def _reap_children(options: int) -> None:
    with suppress(ChildProcessError):
        while os.waitpid(-1, options)[0]:
            pass


def _fork(function: Callable[..., None], *arguments: object) -> int:
    """Call ``function`` in a forked process, and return the id of that process."""
    if child := os.fork():
        return child
    try:
        function(*arguments)
        os._exit(0)
    except BaseException:
        traceback.print_exc()
    finally:
        os._exit(1)


def _supervise(caller: Connection, requests: socket.socket) -> None:
    requests.close()
    with suppress(EOFError, ConnectionError):  # the caller has canceled the plan
        supervise = caller.recv()
        caller.send(supervise(caller))


def call_in_child[R](
    function: Callable[[], R],
    name: str,
    timeout_s: float,
    callers: Sequence[Connection],
    grace_s: float = 0.0,
    extensions: Connection | None = None,
) -> tuple[R | NoResult, int, float]:
    """Call ``function`` in a forked process. Return its result, and the exit code and CPU time of that process.

    It is killed early if standard input or one of ``callers`` closes, ``grace_s`` after a SIGTERM if that is given.
    A result that arrives within that time counts. Each number that arrives on ``extensions`` adds to ``timeout_s``.
    """
    reader, writer = Pipe(duplex=False)
    supervisor = os.getpid()

    def run() -> None:
        end_with_parent(supervisor)
        try:
            writer.send(function())
        except Exception as error:
            writer.send(NoResult(f"{name} raised {traceback.format_exception_only(error)[-1].strip()}"))
            raise

    with reader:
        with writer:
            child = _fork(run)
        watched: list[Connection | int] = [reader, sys.stdin.fileno(), *callers]
        ready = wait(watched, timeout_s)
        while not ready and extensions and extensions.poll():
            extra_s = extensions.recv()
            timeout_s += extra_s
            ready = wait(watched, extra_s)

        has_ended = reader in ready
        result = _receive(reader) if has_ended else NoResult(f"it did not end within {timeout_s:g} s")
        if not has_ended:
            if grace_s:
                os.kill(child, signal.SIGTERM)
                if reader.poll(grace_s):
                    result = _receive(reader) or result
            os.kill(child, signal.SIGKILL)
    _, status, usage = os.wait4(child, 0)
    code = os.waitstatus_to_exitcode(status)
    ending = f"was killed by signal {-code} ({signal.strsignal(-code)})" if code < 0 else f"exited with code {code}"
    return result or NoResult(f"its process {ending}"), code, usage.ru_utime + usage.ru_stime
