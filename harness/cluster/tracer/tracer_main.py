"""The process that traces one node: it decides when each sync returns, and whether it fails.

A sync is held after the kernel has executed it, before the program learns the result. It becomes durable only when it
is released without an error. Slow and hung disks hold syncs, and so does a crash point that has been reached.
"""

import errno
import os
import resource
import select
import signal
import sys
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from multiprocessing.connection import Connection
from pathlib import Path

import msgspec

from telegraft.harness.cluster import vdso
from telegraft.harness.cluster.disk_control import DiskState, read_state
from telegraft.harness.cluster.tracer.crash_images import CrashImages
from telegraft.harness.cluster.tracer.crash_points import CallCounts, CrashPoint, DiskCall, Trigger
from telegraft.harness.cluster.tracer.downtime import Downtime
from telegraft.harness.cluster.tracer.durability.power_loss import PowerLoss, Sync
from telegraft.harness.cluster.tracer.failing_syncs import FailingSyncs
from telegraft.harness.cluster.tracer.file_calls import FileCalls, Watched
from telegraft.harness.cluster.tracer.messages import (
    KILL,
    Aim,
    Attach,
    Begin,
    BeginWorkload,
    End,
    EndStart,
    EndWorkload,
    ListTakes,
    PowerOff,
    Query,
    Request,
    Restore,
    TakeDirectory,
    TakeWritten,
    TracerSettings,
    TracerStatus,
    UnjudgedFile,
    VisitMoment,
    WatchStart,
)
from telegraft.harness.cluster.tracer.outside_files import OutsideFiles
from telegraft.harness.cluster.tracer.start_calls import StartCalls
from telegraft.harness.cluster.tracer.system_calls import aimed_calls, refused_calls
from telegraft.harness.cluster.tracer.system_calls.ptrace import Call, Event, Exec, Exit, Return, Tracer
from telegraft.harness.cluster.tracer.system_calls.seccomp import FOREIGN_CALL
from telegraft.harness.cluster.tracer.system_calls.sync_calls import FOREIGN_PROGRAM, RENAMES, written_path

POLL_S = 0.005
"""How often the disk's faults are read while a sync is held."""

WAKEUP_BYTES = 4096

MAX_WRITTEN_PATHS = 4096
"""Older ones are forgotten if the harness does not take them."""


@dataclass
class HeldSync:
    """A sync that the kernel has executed, and whose thread is stopped."""

    sync: Sync | None
    due_s: float
    can_fail: bool  # ``sync`` has no way to report an error, and each call has one chance to fail
    call: DiskCall | None
    has_hung: bool = False


class NodeTracer:
    """Handles the requests of the harness and the stops of one node's threads."""

    def __init__(self, settings: TracerSettings) -> None:
        self._settings = settings
        self._tracer = Tracer()
        self._status = TracerStatus()
        self._outside: OutsideFiles | None = None
        self._unjudged: dict[str, UnjudgedFile] = {}  # in the directory
        self._power: PowerLoss | None = None
        self._images: CrashImages | None = None
        self._start_calls = StartCalls(settings.directory)
        self._calls = FileCalls()
        self._watched: dict[int, tuple[Call, Watched]] = {}  # by thread
        self._held: dict[int, HeldSync] = {}  # by thread
        self._written: deque[str] = deque(maxlen=MAX_WRITTEN_PATHS)
        self._is_running = False
        self._has_workload_begun = False
        self._downtime: Downtime | None = None  # after a plain kill

        self._counts = CallCounts()
        self._trigger: Trigger | None = None
        self._failing = FailingSyncs(settings.directory)
        self._disk_calls: dict[int, DiskCall] = {}  # those in progress, by thread
        self._stopped_thread: int | None = None  # at the crash point, unless it is in a held sync
        self._has_cut_sync = False  # whether the kill has come during a sync

    def serve(self, connection: Connection) -> None:
        """Run until the harness closes the connection."""
        requests = connection.fileno()
        wakeups, wakeup_writer = os.pipe2(os.O_NONBLOCK)
        signal.set_wakeup_fd(wakeup_writer, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGCHLD})  # the harness's caller may have blocked it

        while True:
            timeout_s = POLL_S if self._held else None
            cuts = self._images and self._images.cuts
            sources = [wakeups, requests, cuts.inbox] if cuts and cuts.inbox is not None else [wakeups, requests]
            ready, _, _ = select.select(sources, [], [], timeout_s if self._tracer.is_idle else 0)
            if cuts and cuts.inbox in ready:
                with self._noting_errors():
                    cuts.follow()
            if wakeups in ready:
                os.read(wakeups, WAKEUP_BYTES)
            for event in self._tracer.events():
                self._handle_event(event)
            self._release_syncs()
            if requests in ready:
                connection.send(self._handle_request(connection.recv()))

    @contextmanager
    def _noting_errors(self, thread: int | None = None) -> Iterator[None]:
        """Turn an error into the node's ``problem``, unless its cause is that ``thread`` has been killed."""
        try:
            yield
        except Exception as error:
            if thread is not None and not self._tracer.is_stopped(thread):
                return
            advice = "; the harness must be allowed to inspect the node (ptrace)"
            self._give_up(f"{error}{advice}" if isinstance(error, PermissionError) else str(error) or repr(error))

    def _give_up(self, problem: str) -> None:
        self._status.problem = self._status.problem or problem
        self._calls.power = None

    # --- requests ---

    def _handle_request(self, request: Request) -> TracerStatus:
        status = self._status
        unjudged = []
        written: set[str] = set()
        takes = image = start = copy_error = None
        lost = []
        with self._noting_errors():
            match request:
                case Begin(harness_files):
                    self._begin(harness_files)
                case Attach(process):
                    self._tracer.attach(process)
                    if self._outside is not None:
                        self._outside.note_command(process)
                case BeginWorkload():
                    self._begin_workload()
                case Aim(point):
                    self._aim(point)
                case End():
                    self._end()
                case PowerOff():
                    self._power_off(request)
                case Query(with_files=True):
                    unjudged = self._unjudged_files()
                case TakeWritten():
                    written.update(self._written)
                    self._written.clear()
                case VisitMoment(name) if self._images:
                    self._images.visit_moment(name)
                case EndWorkload() if self._images:
                    self._images.end_workload()
                case ListTakes() if self._images:
                    takes = self._images.finish()
                case Restore() if self._images:
                    try:
                        lost = self._images.restore(request)
                    except OSError as error:
                        if not request.copy:
                            raise
                        copy_error = error
                case TakeDirectory() if self._images:
                    image = self._images.take_directory()
                case WatchStart(fault):
                    self._start_calls.begin(fault)
                case EndStart():
                    start = self._start_calls.end()
                case Query() if self._images:
                    self._images.note_outside_reads()
        has_groups = bool(self._counts.total)
        return replace(
            status,
            held_syncs=len(self._held),
            has_groups=has_groups,
            unjudged=unjudged,
            written=written,
            takes=takes,
            image=image,
            start=start,
            lost=lost,
            copy_error=copy_error,
        )

    def _begin(self, harness_files: frozenset[str]) -> None:
        self._end()
        self._is_running = True
        self._counts.note_start()
        self._status.refused_calls.clear()
        if self._images:
            self._images.note_start()
        if self._status.problem:
            self._close_power()
        elif self._power is not None:
            self._end_downtime(self._power)
        elif self._settings.loses_unsynced:
            self._outside = self._outside or OutsideFiles(self._settings.scratch_patterns)
            self._power = PowerLoss(self._settings, self._status, self._outside)
        self._calls = FileCalls(self._power, harness_files)

    def _begin_workload(self) -> None:
        self._has_workload_begun = True
        self._counts = CallCounts()
        if self._power is not None and self._outside is not None:
            self._power.note_workload()
            if self._settings.crash_states:
                self._images = CrashImages(self._settings, self._status, self._power, self._outside, self._stop_threads)

    def _stop_threads(self) -> None:
        self._tracer.interrupt(spared=self._watched)  # those stop when their calls return

    def _aim(self, point: CrashPoint | None) -> None:
        if point is None:
            self._trigger = None
            self._status.reached = None
            if self._stopped_thread is not None:
                self._resume(self._stopped_thread)
            self._stopped_thread = None
        elif self._status.reached is None:
            self._trigger = Trigger(point, self._counts, is_recovery=not self._is_running)

    def _end(self) -> None:
        if not self._is_running:
            return
        self._kill()
        if self._power is not None and not self._status.problem:
            self._power.note_closes()
            self._downtime = Downtime(self._power)

    def _end_downtime(self, power: PowerLoss) -> None:
        if self._downtime is not None:
            self._downtime.make_changes_durable(power)
        self._downtime = None

    def _power_off(self, request: PowerOff) -> None:
        was_in_sync = self._kill()
        if was_in_sync:
            self._status.losses_during_sync += 1
        spared = None
        if self._power is not None and not self._status.problem:
            self._end_downtime(self._power)
            spared = self._power.roll_back(
                request.seed, is_after_timer=request.is_after_timer, first_start=request.first_start
            )
            self._unjudged |= {file.path: file for file in self._power.unjudged}
        self._close_power()

        if spared and self._outside:
            self._power = PowerLoss(self._settings, self._status, self._outside)
            self._power.take_over(spared)
            self._downtime = Downtime(self._power)

    def _kill(self) -> bool:
        """Kill what is left of the node, and return whether it was in a sync."""
        self._tracer.kill_all()
        for thread in [*self._watched, *self._held]:
            self._forget(thread)
        self._aim(None)

        has_cut_sync = self._has_cut_sync
        self._has_cut_sync = False
        self._is_running = False
        if self._images:
            self._images.is_down = True
        self._status.has_failed_sync = False
        return has_cut_sync

    def _close_power(self) -> None:
        if self._power is not None:
            self._power.close()
        self._power = None
        self._calls = FileCalls()

    def _unjudged_files(self) -> list[UnjudgedFile]:
        if self._images and self._power:
            self._unjudged |= {file.path: file for file in self._power.unjudged}
        inside = set() if self._power is None else self._power.files_inside()
        outside = [] if self._outside is None else self._outside.unjudged(inside)
        return sorted([*self._unjudged.values(), *outside])

    # --- stops ---

    def _handle_event(self, event: Event) -> None:
        match event:
            case Call() if not self._settings.only_aims and refused_calls.is_refused(event):
                self._refuse(event)
            case Call() if self._settings.disturbs_starts:
                self._disturb(event)
            case Call():
                self._before_call(event)
            case Return(thread, result):
                self._after_call(thread, result)
            case Exit(thread):
                self._forget(thread)
            case Exec(thread):
                self._forget(thread)
                if self._settings.only_aims and aimed_calls.lacks_privileges(thread):
                    self._withdraw("it runs a program that needs privileges, or that the harness may not inspect")
                elif self._settings.clock_file is not None:
                    self._shift_clock(thread, self._settings.clock_file)
                self._tracer.resume(thread)

    def _shift_clock(self, process: int, clock_file: Path) -> None:
        program = Path(f"/proc/{process}/exe")
        name = f"process {process}"
        try:
            name = program.readlink().name
            if vdso.has_go_code(program):
                vdso.patch(process, clock_file)
        except OSError as error:
            if self._tracer.is_stopped(process):
                self._status.clock_problem = f"the clock of {name} cannot be shifted: {error}"

    def _withdraw(self, problem: str) -> None:
        """Kill a node that tracing would break, so that the harness starts it untraced. A filter cannot be removed."""
        if self._has_workload_begun and not self._settings.stops_at_syncs:
            return  # the run may have no kills, and its nodes may then keep their data in memory
        self._give_up(problem)
        self._tracer.kill_all()

    def _forget(self, thread: int) -> None:
        """Abandon the call of a thread that has ended."""
        self._disk_calls.pop(thread, None)
        if thread == self._stopped_thread:
            self._stopped_thread = None
        if thread in self._watched:
            _, watched = self._watched.pop(thread)
            self._has_cut_sync |= watched.is_sync and self._trigger is not None
            self._abandon(watched.sync)
        if thread in self._held:
            self._has_cut_sync |= self._trigger is not None
            self._abandon(self._held.pop(thread).sync)

    def _refuse(self, call: Call) -> None:
        self._status.refused_calls.add(call.name)
        if call.name in refused_calls.NOT_IMPLEMENTED:
            self._tracer.refuse(call.thread, errno.ENOSYS)
        self._tracer.resume(call.thread)

    def _disturb(self, call: Call) -> None:
        fault = None
        with self._noting_errors(call.thread), suppress(FileNotFoundError):  # another thread has moved the file
            fault = self._start_calls.before(call)
        if fault is not None and fault.error == KILL:
            self._tracer.kill_all()
            return

        if fault is not None:
            self._tracer.refuse(call.thread, fault.error)
        self._tracer.resume(call.thread)

    def _before_call(self, call: Call) -> None:
        with suppress(OSError):  # the node may not be inspected, or has been killed
            if self._settings.watches_files and (path := written_path(call)):
                self._written.append(path)

        watched = self._watch(call)
        disk_call = None
        if call.name in RENAMES or (watched is not None and watched.is_sync):
            disk_call = aimed_calls.decode(call, self._settings.directory)
            self._counts.add(disk_call, time.monotonic())
            if self._has_workload_begun and not self._status.has_seen_copy:
                self._status.has_seen_copy = self._is_at_copy(disk_call)

        if self._settings.only_aims and self._trigger is None:  # saves the second stop
            self._tracer.resume(call.thread)
            return
        if disk_call is not None:
            self._disk_calls[call.thread] = disk_call
        if watched is not None or disk_call is not None:
            self._watched[call.thread] = (call, watched or Watched())

        if call.name in RENAMES and self._reaches_point("before", disk_call):
            self._stopped_thread = call.thread
        else:
            self._resume(call.thread)

    def _watch(self, call: Call) -> Watched | None:
        if self._settings.only_aims:
            if call.name == "ptrace":
                self._withdraw("it uses ptrace itself")
            return Watched(is_sync=True) if call.name in aimed_calls.SYNCS else None

        if call.name == FOREIGN_CALL:
            self._give_up(FOREIGN_PROGRAM)
        with self._noting_errors(call.thread):
            if self._images and not self._status.problem:
                self._images.before(call, busy=self._watched.keys() | self._held.keys())
            return self._calls.before(call)
        return None

    def _resume(self, thread: int) -> None:
        self._tracer.resume(thread, until_return=thread in self._watched)

    def _reaches_point(self, moment: str, call: DiskCall | None) -> bool:
        """Return whether this is the moment of the crash point, and if so record it."""
        if call is None or self._trigger is None or self._status.reached is not None:
            return False

        point = self._trigger.point
        awaits_copy = point.after_timer is True and point.group is not None and self._status.has_seen_copy
        if awaits_copy:
            is_reached = moment == "before" and self._is_at_copy(call)
        else:
            is_reached = moment == point.moment and self._trigger.fires_at(call)
        if is_reached:
            self._status.reached = call
            self._status.has_reached_copy = awaits_copy
        return is_reached

    def _is_at_copy(self, call: DiskCall) -> bool:
        return call.kind == "sync" and self._power is not None and self._power.relies_on_unsynced_copy()

    def _return_from(self, thread: int, call: DiskCall | None) -> None:
        """Let a call that has taken effect return, unless the kill is to follow it at once."""
        is_reached = self._reaches_point("after", call)
        if is_reached and self._trigger is not None and not self._trigger.point.hold_ms:
            self._stopped_thread = thread
        else:
            self._tracer.resume(thread)

    def _after_call(self, thread: int, result: int) -> None:
        call, watched = self._watched.pop(thread)
        disk_call = self._disk_calls.pop(thread, None)
        sync = watched.sync
        # msync reports a gap in its range after it has synced the rest.
        has_effect = result >= 0 or (call.name == "msync" and result == -errno.ENOMEM)
        if not has_effect:
            self._abandon(sync)
        elif watched.on_success is not None and not self._status.problem:
            with self._noting_errors(thread):
                sync = watched.on_success(result)
        if has_effect and call.name in RENAMES and self._images and not self._status.problem:
            with self._noting_errors(thread):
                self._images.after_rename(thread)
        if not has_effect or not watched.is_sync:
            self._return_from(thread, disk_call if has_effect else None)
            return

        slow_ms = self._disk().slow_ms
        if slow_ms:
            self._status.affected_syncs["slow"] += 1
        due_s = time.monotonic() + slow_ms / 1000
        self._held[thread] = HeldSync(sync, due_s, can_fail=call.name != "sync", call=disk_call)

    def _abandon(self, sync: Sync | None) -> None:
        if sync is not None and self._power is not None:
            self._power.abandon_sync(sync)

    def _disk(self) -> DiskState:
        state = read_state(self._settings.control_file)
        return state if self._settings.delays_syncs else msgspec.structs.replace(state, slow_ms=0, hung=False)

    def _release_syncs(self) -> None:
        """Let the syncs return that nothing holds any longer, in the order in which they were held."""
        if not self._held:
            return
        disk = self._disk()
        for thread, held in list(self._held.items()):
            if disk.hung and not held.has_hung:
                held.has_hung = True
                self._status.affected_syncs["hung"] += 1
            if disk.hung or time.monotonic() < held.due_s:
                continue

            if self._draws_failure(thread, held, disk):
                del self._held[thread]
                self._fail(thread, held)
                self._tracer.resume(thread)
            elif disk.allows_retry and held.sync and self._power and self._power.saves_skipped_pages(held.sync):
                continue  # the power is to fail first, or the next write to the same page would hide the loss
            elif self._status.reached is None and not self._reaches_point("before", held.call):
                del self._held[thread]
                self._finish(held)
                self._return_from(thread, held.call)

    def _draws_failure(self, thread: int, held: HeldSync, disk: DiskState) -> bool:
        if not held.can_fail or held.call is None:
            return False
        held.can_fail = False
        updates = held.sync.updates.values() if held.sync else ()
        modified_ns = max((update.content.modified_ns for update in updates), default=0)
        return self._failing.fails(thread, held.call, disk, self._counts.while_serving, modified_ns)

    def _fail(self, thread: int, held: HeldSync) -> None:
        if held.sync is not None and self._power is not None:
            self._power.fail_sync(held.sync)
        self._tracer.set_error(thread, errno.EIO)
        self._status.affected_syncs["failed"] += 1
        self._status.has_failed_sync = True

    def _finish(self, held: HeldSync) -> None:
        if held.sync is not None and self._power is not None:
            with self._noting_errors():
                self._power.finish_sync(held.sync)


def main(descriptor: int) -> None:
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))  # for the files that are mapped, or written outside
    low = os.dup(descriptor)  # the harness's number may be too high for ``select``
    with Connection(low) as connection, suppress(EOFError, ConnectionError):
        NodeTracer(connection.recv()).serve(connection)


if __name__ == "__main__":
    main(int(sys.argv[1]))
