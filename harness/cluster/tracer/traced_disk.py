"""Gives any program a disk that loses unsynced writes, has slow, hung or failing syncs, and stops at crash points.

This is the harness's side. The work is done by a process for each node
(``telegraft.harness.cluster.tracer.tracer_main``).
"""

import os
import platform
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Callable, Sequence
from multiprocessing.connection import Connection, Pipe
from pathlib import Path

from telegraft.harness.cluster.fault_interface import FaultUnsupported
from telegraft.harness.cluster.tracer import start_calls
from telegraft.harness.cluster.tracer.crash_points import CrashPoint
from telegraft.harness.cluster.tracer.messages import (
    Aim,
    Attach,
    Begin,
    BeginWorkload,
    End,
    EndStart,
    EndWorkload,
    FirstStart,
    ListTakes,
    LostFile,
    PowerOff,
    Query,
    Request,
    Restore,
    StartFault,
    StartTrace,
    SyncFault,
    TakeDirectory,
    Takes,
    TakeWritten,
    TracerSettings,
    TracerStatus,
    UnjudgedFile,
    VisitMoment,
    WatchStart,
)
from telegraft.harness.cluster.tracer.system_calls import aimed_calls, ptrace, seccomp, sync_calls

REPLY_TIMEOUT_S = 120.0
"""A rollback of the most data that a node may have takes seconds."""

PASSING_SYNCS = (0, 1, 0, 2, 1, 3)
"""How many syncs still return once a power loss without a crash point is due. Successive losses use these in turn, so
that they also strike the later syncs of an operation that needs several."""

REQUIREMENTS = "ptrace and seccomp filters (Linux 5.3 or newer, on x86-64 or aarch64)"


class TracedDisk:
    """The disk of one node, through all its starts. The methods block, and any thread may call them."""

    def __init__(self, settings: TracerSettings) -> None:
        self.settings = settings
        self.seed = 0
        """Selects the syncs during which the power fails."""
        self.partial_loss_seed: str | None = None
        """If set, a loss keeps a random part of the unsynced data, drawn from this seed."""
        self.kills_cut_power = settings.loses_unsynced
        """Whether every fault that kills the node is a power loss."""
        self.coming_losses: set[int] | None = None
        """The indices of the faults that will yet cut the node's power. Until none is left, a loss spares what the
        first start has not synced. With None, that gets no special treatment."""
        self.has_workload_begun = False
        self.is_aimed = False
        self.status = TracerStatus()
        """The tracer's last reply."""
        self.unjudged: list[UnjudgedFile] = []
        """The written files that a power loss could not roll back; set by ``close``."""
        self.process: subprocess.Popen[bytes] | None = None
        self._connection: Connection | None = None
        self._lock = threading.RLock()
        self._start_rules: seccomp.Rules | None = None
        self._losses = 0
        self._is_after_timer = False
        self._has_traced_start = False
        self._taken: Counter[SyncFault] = Counter()

    @property
    def feature(self) -> str:
        if self.settings.disturbs_starts:
            return "a fault during a start"
        if not self.settings.takes_places:
            return "--faults start-errors"
        if self.settings.crash_states:
            return "--faults crash-images"
        if self.kills_cut_power:
            return "--lose-unsynced"
        return "--faults power-loss" if self.settings.loses_unsynced else "a disk fault"

    def has_withdrawn(self) -> bool:
        """Return whether the node was traced only to aim kills, and must run untraced from now on."""
        return self.settings.only_aims and bool(self.query().problem)

    def has_killed_node(self) -> bool:
        """Return whether the node's last start has ended because the tracer has withdrawn."""
        return self._has_traced_start and self.has_withdrawn()

    def describe_problem(self) -> str:
        return f"{self.feature} is not supported for this program: {self.status.problem}"

    def begin(self, harness_files: Sequence[Path] = ()) -> None:
        """Before the node starts, take what was written since ``end`` as durable. Raises ``FaultUnsupported``.

        Writes to ``harness_files``, such as the node's output, are ignored.
        """
        if sys.platform != "linux" or platform.machine() not in seccomp.ARCHITECTURES:
            here = f"{platform.system()} on {platform.machine()}"
            if self.settings.only_aims:
                self.status.problem = f"this is {here}"
                return
            raise FaultUnsupported(f"{self.feature} needs {REQUIREMENTS}, but this is {here}")

        with self._lock:
            self._has_traced_start = False
            if self.process is None:
                self._start_tracer()
            request = Begin(frozenset(os.path.realpath(path) for path in harness_files))
            problem = self._ask(request).problem
            if problem and not self.settings.only_aims:  # a rollback that failed halfway may have damaged the files
                raise FaultUnsupported(self.describe_problem())

    def _start_tracer(self) -> None:
        self._connection, theirs = Pipe()
        to_peers = self.settings.peers.descriptors if self.settings.peers else ()
        with theirs:
            self.process = subprocess.Popen(
                [sys.executable, "-P", "-m", f"{__package__}.tracer_main", str(theirs.fileno())],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=[theirs.fileno(), *to_peers],
                process_group=0,  # it must outlive Ctrl-C, so that the nodes can shut down
            )
        self._connection.send(self.settings)

    def spawn[T](self, start: Callable[..., T]) -> T:
        """Trace the process that ``start`` creates, and its descendants. Raises ``FaultUnsupported``.

        ``start`` gets the argument ``before_exec``, a function that the new process must call.
        """
        with self._lock:
            if self.has_withdrawn():
                return start(before_exec=None)
            try:
                process = start(before_exec=self._become_traced)
            except subprocess.SubprocessError as error:
                cause = self.query().problem or "the filter was rejected"
                if self.settings.only_aims:
                    self._stop_tracer()
                    self.status.problem = cause
                    return start(before_exec=None)
                message = f"{self.feature} needs {REQUIREMENTS}, which are not available ({cause})"
                raise FaultUnsupported(message) from error
            self._has_traced_start = True
            return process

    def _become_traced(self) -> None:
        """Runs in the new process, which borrows the connection while its parent waits for the exec."""
        assert self.process is not None
        ptrace.allow_tracer(self.process.pid)
        if problem := self._exchange(Attach(os.getpid())).problem:
            raise OSError(problem)
        rules = aimed_calls.RULES if self.settings.only_aims else sync_calls.RULES
        if self.settings.crash_states:
            rules = sync_calls.IMAGE_RULES
        if not self.settings.stops_at_syncs:
            rules = aimed_calls.MINIMAL_RULES
        rules = self._start_rules or rules
        seccomp.install_filter({**rules, **sync_calls.WATCHING_RULES} if self.settings.watches_files else rules)

    def begin_workload(self) -> None:
        self.has_workload_begun = True
        self._ask(BeginWorkload())

    def visit_moment(self, name: str) -> None:
        """Make this moment a place of the crash images."""
        self._ask(VisitMoment(name))

    def end_workload(self) -> None:
        self._ask(EndWorkload())

    def list_takes(self) -> Takes:
        """Return the crash images of a node that has been killed. Raises ``FaultUnsupported``."""
        takes = self._require(ListTakes()).takes
        assert takes is not None
        return takes

    def restore(self, request: Restore) -> list[LostFile]:
        """Raises ``FaultUnsupported``, or ``OSError`` if a copy cannot be written."""
        status = self._require(request)
        if status.copy_error:
            raise status.copy_error
        return status.lost

    def take_directory(self) -> int:
        """Return the number of an image of what a recovery has left. Raises ``FaultUnsupported``."""
        image = self._require(TakeDirectory()).image
        assert image is not None
        return image

    def for_starts(self) -> TracedDisk:
        """Return a tracer for the starts on this disk's images, which leaves this one's record of the files alone."""
        settings = self.settings
        return TracedDisk(
            TracerSettings(settings.directory, settings.control_file, loses_unsynced=False, disturbs_starts=True)
        )

    def watch_start(self, fault: StartFault | None, *, lists_errors: bool) -> None:
        """Only with ``lists_errors`` does a start without a fault show its reads. Raises ``FaultUnsupported``."""
        self._start_rules = start_calls.rules(fault, lists_errors=lists_errors)
        with self._lock:
            if self.process is None:
                self._start_tracer()
            self._require(WatchStart(fault))

    def end_start(self) -> StartTrace:
        """Raises ``FaultUnsupported``."""
        trace = self._require(EndStart()).start
        assert trace is not None
        return trace

    def _require(self, request: Request) -> TracerStatus:
        status = self._ask(request)
        if status.problem:
            raise FaultUnsupported(self.describe_problem())
        return status

    def aim(self, point: CrashPoint | None) -> None:
        """Stop the node at this point, or at none. ``status.reached`` tells when it is there."""
        self.is_aimed = point is not None
        self._is_after_timer = point is not None and point.after_timer is True
        self._ask(Aim(point))

    def hold_syncs(self) -> None:
        """Let only a few more syncs return, so that the coming power loss strikes during one."""
        skip = PASSING_SYNCS[(self.seed + self._losses) % len(PASSING_SYNCS)]
        self.aim(CrashPoint(call="sync", skip=skip))

    def end(self) -> None:
        """Note that the node is down. A later power loss can still discard what it has not synced."""
        self._ask(End())

    def power_off(self) -> None:
        """Kill what is left of the node, and roll back its directory if it loses unsynced writes."""
        self._losses += 1
        seed = None if self.partial_loss_seed is None else f"{self.partial_loss_seed} {self._losses}"
        self._ask(PowerOff(seed, is_after_timer=self._is_after_timer, first_start=self._first_start()))

    def _first_start(self) -> FirstStart:
        if self.coming_losses is None:
            return "ordinary"
        return "spared" if self.coming_losses else "taken"

    def query(self) -> TracerStatus:
        return self._ask(Query())

    def take_written(self) -> set[str]:
        """Return the node's paths of the files that it has opened for writing, or replaced, since the last call."""
        return self._ask(TakeWritten()).written

    def applies(self, fault: SyncFault) -> bool:
        """Return whether the tracer injects this fault, rather than the node itself."""
        return fault == "failed" or self.settings.delays_syncs

    def take_affected(self, fault: SyncFault) -> int:
        """Return how many syncs this fault has affected since the last call."""
        with self._lock:
            new = self.query().affected_syncs[fault] - self._taken[fault]
            self._taken[fault] += new
            return new

    def close(self) -> None:
        """Stop tracing, which kills any process of the node. The files stay as they are."""
        with self._lock:
            if self._connection is not None:
                self.unjudged = self._ask(Query(with_files=True)).unjudged
            self._stop_tracer()

    def _stop_tracer(self) -> None:
        if self._connection is not None and self.process is not None:
            self._connection.close()
            self._connection = None
            self.process.kill()
            self.process.wait()

    def _ask(self, request: Request) -> TracerStatus:
        """Update ``status`` and return it. If the tracer fails, that becomes the ``problem``."""
        with self._lock:
            if self._connection is not None:
                try:
                    self.status = self._exchange(request)
                except OSError, EOFError:
                    self.status.problem = self.status.problem or "its tracer process has exited or does not respond"
                    self._stop_tracer()
            return self.status

    def _exchange(self, request: Request) -> TracerStatus:
        assert self._connection is not None
        self._connection.send(request)
        if not self._connection.poll(REPLY_TIMEOUT_S):
            raise TimeoutError
        status: TracerStatus = self._connection.recv()
        return status
