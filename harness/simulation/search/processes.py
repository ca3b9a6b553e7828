"""Runs plans in parallel, each in a process of its own with limits on CPU time and memory.

Nothing leaks from one plan into the next, and a busy loop or a crash ends only one plan. Forking is unsafe in a process
that has threads, as a Dask worker does, so the first call starts a *fork server*: a new interpreter that imports and
warms up everything once, and serves all later calls. For each plan it receives a socket and forks a *supervisor*, which
forks the child that runs the plan. When the socket closes, even because the caller was killed, the supervisor kills the
child and removes its files.
"""

from __future__ import annotations

import atexit
import faulthandler
import gc
import os
import resource
import signal
import socket
import subprocess
import sys
import threading
import traceback
from collections import deque
from collections.abc import Callable, Generator, Iterable
from contextlib import suppress
from itertools import islice
from multiprocessing.connection import Connection, Pipe, wait
from pathlib import Path

import msgspec

from harness.chat.workloads.subscribers import Behavior
from harness.simulation.cluster.outcome import Failure, Outcome
from harness.simulation.cluster.plan import Plan
from impl.runtime.shutdown import end_with_parent

LOOKAHEAD = 16
"""Plans per job that may start before an earlier one is yielded, so that one slow plan does not idle the other jobs."""

WARM_UP = Plan(seed=5, duration_s=0.2, voters=2, auth="sessions", clients=1, subscribers=(Behavior(),))
"""Imports what most plans need. With this seed, that includes the transport of httpx2."""


class NoResult(msgspec.Struct, frozen=True):
    """Stands in for the outcome of a plan whose process died or hung."""

    reason: str


class RunnerError(Exception):
    """No further plans can be run. The message says why, and what to do."""


class Sandbox(msgspec.Struct, frozen=True):
    """The function that a child calls, and its limits."""

    run: Callable[..., Outcome] | None = None
    """A picklable replacement for ``run_plan``, called with the plan and the keyword ``scratch``."""
    cpu_limit_s: float = 20.0
    """A plan that needs more has failed with a busy loop. Unlike elapsed time, this does not depend on the load."""
    timeout_s: float = 300.0
    memory_bytes: int = 4 << 30
    """Of writable memory, not of address space: a user's state machine inherits it, and a JVM reserves far more."""


DEFAULT_SANDBOX = Sandbox()

Results = Generator[tuple[Plan, Outcome | NoResult], None, None]


def run_plans(plans: Iterable[Plan], jobs: int, sandbox: Sandbox = DEFAULT_SANDBOX) -> Results:
    """Run up to ``jobs`` plans at a time, and yield each with its result, in order. Closing kills the running ones."""
    remaining = iter(plans)
    started: deque[tuple[Plan, Connection]] = deque()
    results: dict[Connection, Outcome | NoResult] = {}
    try:
        while True:
            running = len(started) - len(results)
            for plan in islice(remaining, min(jobs - running, LOOKAHEAD * jobs - len(started))):
                started.append((plan, FORK_SERVER.submit(plan, sandbox)))
            if not started:
                return
            for connection in wait([each for _, each in started if each not in results]):
                assert isinstance(connection, Connection)
                with connection:
                    results[connection] = _receive(connection) or NoResult("the process that supervised it died")
            while started and started[0][1] in results:
                plan, connection = started.popleft()
                yield plan, results.pop(connection)
    finally:
        for _, connection in started:
            connection.close()


def _receive(connection: Connection) -> Outcome | NoResult | None:
    with suppress(EOFError, OSError):
        result: Outcome | NoResult = connection.recv()
        return result
    return None


class ForkServer:
    """The caller's handle on its fork server, which runs until the caller exits. Thread-safe."""

    def __init__(self) -> None:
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
            with theirs:
                self._process = subprocess.Popen(
                    [sys.executable, "-P", "-c", f"import {__name__} as server; server.serve({theirs.fileno()})"],
                    env=os.environ | {"PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path))},
                    stdin=subprocess.PIPE,  # never written to: its end tells every supervisor to stop
                    stdout=subprocess.DEVNULL,
                    pass_fds=[theirs.fileno()],
                    start_new_session=True,  # Ctrl-C must not interrupt the cleanup
                )

    def submit(self, plan: Plan, sandbox: Sandbox) -> Connection:
        """Start a plan. Return the connection on which its result arrives; closing it cancels the plan."""
        ours, theirs = Pipe()
        with suppress(ConnectionError):  # the server has died, which the reader of ``ours`` finds out
            with self._lock, theirs:
                self.start()
                socket.send_fds(self._requests, [b"."], [theirs.fileno()])
            ours.send((plan, sandbox))
        return ours

    def stop(self) -> None:
        """Cancel all plans, and wait until their processes and files are gone."""
        process, self._process = self._process, None
        if process is not None:
            self._requests.close()
            process.communicate()


FORK_SERVER = ForkServer()


def serve(descriptor: int) -> None:
    """Be the fork server: warm up, then fork a supervisor for each socket that arrives on the socket ``descriptor``."""
    from harness.simulation.cluster.run import run_plan

    # A run completes the lazy imports and fills caches. A child tries it first, since faulty code might never return.
    trial = _run_in_child(WARM_UP, Sandbox(cpu_limit_s=5.0))
    if isinstance(trial, Outcome) and trial.failure is None:
        run_plan(WARM_UP)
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
        plan, sandbox = caller.recv()
        caller.send(_run_in_child(plan, sandbox, caller))


def _run_in_child(plan: Plan, sandbox: Sandbox, *callers: Connection) -> Outcome | NoResult:
    """Run a plan in a forked process. Kill that process early if standard input or one of ``callers`` closes."""
    from harness.simulation.cluster.run import run_plan, scratch_folder

    with scratch_folder() as scratch:
        reader, writer = Pipe(duplex=False)
        stack, supervisor = Path(scratch) / "stack.txt", os.getpid()

        def run() -> None:
            end_with_parent(supervisor)
            # Unlike a Python handler, this one also works in a loop of C code. The signal then ends the process.
            faulthandler.register(signal.SIGPROF, stack.open("w"), chain=True)
            signal.setitimer(signal.ITIMER_PROF, sandbox.cpu_limit_s)
            with suppress(ValueError):  # the limit is already lower, or the system does not support it
                resource.setrlimit(resource.RLIMIT_DATA, (sandbox.memory_bytes, sandbox.memory_bytes))
            try:
                writer.send((sandbox.run or run_plan)(plan, scratch=Path(scratch)))
            except Exception as error:
                writer.send(NoResult(f"the simulator raised {traceback.format_exception_only(error)[-1].strip()}"))
                raise

        with reader:
            with writer:
                child = _fork(run)
            has_ended = reader in wait([reader, sys.stdin.fileno(), *callers], sandbox.timeout_s)
            result = _receive(reader) if has_ended else NoResult(f"it did not end within {sandbox.timeout_s:g} s")
        if not has_ended:
            os.kill(child, signal.SIGKILL)
        _, status, usage = os.wait4(child, 0)
        code, cpu_s = os.waitstatus_to_exitcode(status), usage.ru_utime + usage.ru_stime
        if result is None and code == -signal.SIGPROF:
            detail = f"the run did not end within {sandbox.cpu_limit_s:g} s of CPU time"
            failure = Failure("busy-loop", detail, time_s=0.0, traceback=stack.read_text())
            result = Outcome(plan.seed, failure, "", {}, {}, operations=0, simulated_s=0.0, cpu_s=cpu_s, events=())
    if isinstance(result, Outcome):
        return msgspec.structs.replace(result, cpu_s=cpu_s)
    ending = f"was killed by signal {-code} ({signal.strsignal(-code)})" if code < 0 else f"exited with code {code}"
    return result or NoResult(f"its process {ending}")
