"""Executes each real run in a process of its own, which takes its nodes with it however it ends."""

import io
import math
import resource
import shutil
import sys
import tarfile
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from importlib import import_module
from multiprocessing.connection import Connection, Pipe
from pathlib import Path

import msgspec
import trio
from msgspec.structs import replace

from telegraft.harness.campaign.processes import (
    ForkServer,
    Jobs,
    NoResult,
    Notice,
    Results,
    call_in_child,
    run_in_processes,
)
from telegraft.harness.campaign.real.incomplete_runs import is_short_of_time
from telegraft.harness.cluster.reaper import adopt_orphans, kill_descendants
from telegraft.harness.message import prefixed
from telegraft.harness.params.base import Params
from telegraft.harness.report.crash_findings import FOLDER
from telegraft.harness.run.display import Display
from telegraft.harness.run.one_run import run
from telegraft.harness.run.progress import FAILURES_SHOWN_AFTER
from telegraft.harness.run.run_setup import enter_network
from telegraft.harness.run.state import TimeLimits
from telegraft.harness.verdict.doubts import NeverSucceeded
from telegraft.harness.verdict.remarks import HARNESS_RUN
from telegraft.harness.verdict.result import Result

TIMEOUT_S = 900.0
TIMEOUT_PER_DURATION = 60
"""A run is given up after ``TIMEOUT_S`` plus this multiple of its duration. Its phases have lower limits."""

STOP_GRACE_S = 6.0
"""Time for a canceled run to stop its nodes cleanly and check its history so far."""


class RunPlan(msgspec.Struct, frozen=True):
    """A run to execute in a new folder under ``out``."""

    params: Params
    out: Path
    report: bool = False
    is_remote: bool = False  # whether its files travel in the outcome
    attempt: int = 0  # distinguishes repetitions
    deadline: float = math.inf  # the Unix time at which it is canceled, unless its faults are over
    longest_faults_s: float = math.inf  # after this time, it leaves out its remaining faults


class RunOutcome(msgspec.Struct, frozen=True):
    """A finished run."""

    folder: Path
    result: Result
    elapsed_s: float = 0.0
    cpu_s: float = 0.0  # of the harness, the nodes and the checker
    files: dict[Path, bytes] = {}
    crash_images: bytes = b""  # of a remote run; an archive, which keeps modes, links and empty folders

    def unpack(self) -> RunOutcome:
        """Write the files of a remote run, and return the outcome without them."""
        for file, content in self.files.items():
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(content)
        if self.crash_images:
            with tarfile.open(fileobj=io.BytesIO(self.crash_images)) as archive:
                archive.extractall(self.folder, filter="tar")
        return replace(self, files={}, crash_images=b"")

    @property
    def violations(self) -> list[str]:
        """The kinds of violation found, starting with the one that the verdict names."""
        result = self.result
        return list(result.violations or [result.violation_class or "violation"]) if result.verdict == "invalid" else []


class NeverWorked(NoResult, frozen=True):
    """A canceled run in which an operation had only failed, so that more time would not have helped."""


class OutOfTime(NoResult, frozen=True):
    """A run that was canceled at its deadline, and had shown nothing suspicious."""


def run_plans(
    plans: Iterable[RunPlan],
    jobs: Jobs,
    notify: Callable[[Notice], None] = lambda notice: None,
    tick: Callable[[], None] = lambda: None,
) -> Results[RunPlan, RunOutcome]:
    """Execute up to ``jobs`` runs at a time, and yield each as it ends, so that a stalled one hides no violation."""
    return run_in_processes(plans, jobs, FORK_SERVER, _supervise, ordered=False, notify=notify, tick=tick)


def warm_up() -> None:
    import_module("telegraft.harness.run.adapter.nodes")


FORK_SERVER = ForkServer(warm_up)


class _Supervised(Display):
    """Extends the run's time limit by its waits, since a run that is canceled in one has no verdict.

    It passes on only the errors of operations that never succeed.
    """

    def __init__(self, seed: int, supervisor: Connection, campaign: Connection) -> None:
        self._seed = seed
        self._supervisor = supervisor
        self._campaign = campaign

    def operation_fails(self, f: str, text: str) -> None:
        with suppress(ConnectionError):  # the campaign has just canceled this run
            self._campaign.send(Notice(f, f"seed {self._seed}: {text}"))

    def expect_delay(self, longest_s: float) -> None:
        self._supervisor.send(longest_s)


def _supervise(plan: RunPlan, caller: Connection) -> RunOutcome | NoResult:
    if sys.platform == "linux":
        adopt_orphans()  # such as the client processes of an adapter
    timeout_s = min(TIMEOUT_S + TIMEOUT_PER_DURATION * plan.params.duration_s, plan.deadline - time.time())
    extensions, supervisor = Pipe(duplex=False)
    with extensions, supervisor:
        execute = partial(_execute, plan, _Supervised(plan.params.seed, supervisor, caller))
        result, _, _ = call_in_child(execute, "the run", max(timeout_s, 0), [caller], STOP_GRACE_S, extensions)
    kill_descendants()
    if isinstance(result, NoResult):
        if isinstance(result, NeverWorked):
            return result
        if time.time() < plan.deadline:
            return NoResult(result.reason)
        reason = f"it was canceled at the time limit; use a shorter --duration or more time ({result.reason})"
        return replace(result, reason=reason)
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return replace(result, cpu_s=usage.ru_utime + usage.ru_stime)


def _execute(plan: RunPlan, display: Display) -> RunOutcome | NoResult:
    started = time.monotonic()
    enter_network(plan.params)
    limits = TimeLimits(plan.deadline, plan.longest_faults_s)
    try:
        done = trio.run(partial(run, plan.params, plan.out, display, report=plan.report, limits=limits))
    except OSError as error:
        return NoResult(f"the run cannot be recorded: {error.strerror or error}")
    if done.interrupted and done.result.verdict != "invalid":
        for doubt in done.result.coded_doubts:
            if isinstance(doubt, NeverSucceeded) and doubt.calls >= FAILURES_SHOWN_AFTER:
                return NeverWorked(doubt.message(HARNESS_RUN))
        reason = done.result.outlined(done.result.reason_for(HARNESS_RUN))
        kind_of_end = OutOfTime if is_short_of_time(done.result) else NoResult
        return kind_of_end(prefixed(f"after {time.monotonic() - started:.0f} s, ", reason))
    folder = done.folder.path
    files = {}
    images = b""
    if plan.is_remote:  # everything but the nodes' data
        files = {file: file.read_bytes() for file in (*folder.glob("*"), *folder.glob("*/*")) if file.is_file()}
        images = pack_images(folder)
        shutil.rmtree(folder, ignore_errors=True)
    return RunOutcome(folder, done.result, time.monotonic() - started, files=files, crash_images=images)


def pack_images(folder: Path) -> bytes:
    packed = io.BytesIO()
    if (folder / FOLDER).is_dir():
        with tarfile.open(fileobj=packed, mode="w:gz", compresslevel=1) as archive:
            archive.add(folder / FOLDER, FOLDER)
    return packed.getvalue()
