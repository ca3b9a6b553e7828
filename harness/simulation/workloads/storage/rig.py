"""Runs storage code in a process of its own, crashes it and fails its calls, and judges the errors that it raises.

A step of a storage workload is one *round*: the life of one disk. Sites are remembered across rounds, so that the
faults move on to ever rarer code.
"""

from __future__ import annotations

import errno
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from io import BytesIO
from pathlib import Path
from types import ModuleType
from typing import Any, Generic, TypeVar

import trio

from harness.randomness import deck
from harness.simulation.call_sites import CallSites, InjectedError
from harness.simulation.disk import TEAR_BYTES, SimulatedDisk
from harness.simulation.failing_disk import FailedCall, FailingDisk
from harness.simulation.runtime.scheduler import Process
from harness.simulation.workloads.state.verdict import Steps, Violation
from harness.simulation.workloads.storage.promises import BrokenPromise, require, require_equal
from harness.simulation.workloads.workload import Workload
from impl.runtime.config import NodeConfig
from impl.runtime.output import leaf_exceptions
from impl.storage.errors import RECOVERY_ADVICE, DiskFull, StorageFailed
from impl.storage.identity import Identity

T = TypeVar("T")

HOST = "storage"
DIRECTORY = Path("/srv/telegraft/node")

KILL = "a kill"
POWER_LOSS = "a power loss"
FINE_TEAR = "a power loss that tears sectors"
REORDERING = "a power loss that keeps only the last change of a directory"
CRASHES = (KILL, POWER_LOSS, FINE_TEAR)

SECTORS = (512,)
SITE_FRAMES = 4

MAX_VIRTUAL_S = 200.0
"""No round begins later, because the run would be given up before it ends."""

ADVICE = {
    errno.ENOSPC: "free some space on",
    errno.EDQUOT: "raise the disk quota",
    errno.EFBIG: "raise the limit",
    **dict.fromkeys((errno.EACCES, errno.EPERM, errno.EROFS), "permission"),
    **dict.fromkeys((errno.EMFILE, errno.ENFILE), "limit on open files"),
    errno.ENOMEM: "free some memory",
}
"""What a message must tell the operator. After any other error, it is to check the disk."""


@contextmanager
def substituted(module: ModuleType, **values: object) -> Iterator[None]:
    """Replace globals of a module. If nodes use them too, the block must not await."""
    originals = {name: getattr(module, name) for name in values}
    vars(module).update(values)
    try:
        yield
    finally:
        vars(module).update(originals)


def snapshot_as_machine(_identity: object, _base: object, _entries: object, read_blocks: Any) -> Any:
    """Serve as ``open_machine``. The state is a buffer with the newest snapshot's payload."""
    return BytesIO(b"".join(read_blocks() or ()))


@dataclass
class Attempt(Generic[T]):
    """The outcome of one operation."""

    value: T | None = None
    error: Exception | None = None
    failed_calls: Sequence[FailedCall] = ()
    has_crashed: bool = False

    @property
    def succeeded(self) -> bool:
        return self.error is None and not self.has_crashed

    @property
    def must_restart(self) -> bool:
        return self.has_crashed or isinstance(self.error, StorageFailed)

    @property
    def was_interrupted(self) -> bool:
        return self.must_restart or isinstance(self.error, DiskFull)

    def has_failed(self, call: str, suffix: str = "") -> bool:
        return any(failed.call == call and failed.path.name.endswith(suffix) for failed in self.failed_calls)


def _is_cleanup(failed: FailedCall) -> bool:
    return failed.call == "close" or (failed.call == "remove" and failed.path.name.startswith("snapshot"))


class Rig:
    """One machine. ``disk`` is the truth, and ``view`` is what the current process gets."""

    disk: SimulatedDisk
    view: FailingDisk

    def __init__(self, workload: Workload) -> None:
        self.random = workload.random
        self.journal = workload.journal
        self.clock = workload.cluster.clock
        self.folder = workload.cluster.folder
        self.call_sites = CallSites(SITE_FRAMES)
        self.process = Process(self.clock, HOST)
        self.process.on_log = lambda _, fields: self.logged.append(fields["event"])
        self.logged: list[str] = []
        """The messages of the last operation."""
        self.changes: list[tuple[str, Path]] = []
        """The calls with which the last operation has changed the disk."""
        self.steps = Steps(workload)
        self._workload = workload
        self._config = workload.cluster.machines[1].config()
        self._crash = ""
        self._decks: dict[tuple[str, int], Iterator[int]] = {}

    def config(self, identity: Identity, **options: object) -> NodeConfig:
        values = {"cluster": identity.cluster, "node_id": identity.node_id, "data_dir": DIRECTORY, "trace_file": None}
        return self._config.model_copy(update=values | options)

    def note(self, step: str) -> None:
        self.steps.note(step)

    def begin(self, disk: SimulatedDisk) -> None:
        """Start over on a disk to which the earlier steps do not matter."""
        self.steps = Steps(self._workload)
        self.use(disk)

    def _note_error(self, injected: InjectedError) -> None:
        call = injected.call.partition(".")[2] or "a change"
        self.note(f"{injected.error} at {call} in {injected.site}")

    def deal(self, name: str, cards: Sequence[T]) -> T:
        """Return each of ``cards`` once, in random order, before any is repeated."""
        positions = self._decks.setdefault((name, len(cards)), deck(self.random, range(len(cards))))
        return cards[next(positions)]

    def pick(self, weights: Mapping[T, int]) -> T:
        return self.random.choices(list(weights), list(weights.values()))[0]

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def files(self) -> dict[str, bytes]:
        return self.disk.files(DIRECTORY)

    def use(self, disk: SimulatedDisk) -> None:
        """Start a new process on a disk."""
        self.disk = disk
        self.view = FailingDisk(disk, self.call_sites, self.random)
        self._crash = ""
        disk.observe = self._before_change

    def restart(self, crash: str = "") -> str:
        """End the process, unless it has crashed, and start another. Return the kind of crash."""
        crash = self._crash or crash or self.random.choice((KILL, POWER_LOSS, *CRASHES))
        self.note(f"restart after {crash}")
        self.journal.coverage["storage: crash"] += 1
        disk = self.disk.hand_over()
        if crash == REORDERING:
            disk.reorder_names()
        if crash != KILL:
            disk = disk.crash(self.random, TEAR_BYTES if crash == FINE_TEAR else SECTORS)
        self.use(disk)
        return crash

    def _before_change(self, _: int, call: str, path: Path) -> None:
        self.changes.append((call, path))
        if not self.call_sites.armings:
            return
        self._crash = self.call_sites.draw(f"crash.{call}", CRASHES)
        if not self._crash and self.disk.can_reorder_names:
            self._crash = self.call_sites.draw("reorder", (REORDERING,))
        if self._crash:
            self.disk = self.disk.hand_over()

    def attempt(
        self,
        step: str,
        operation: Callable[[], T],
        *expected: type[Exception],
        has_faults: bool = True,
        waits_for_space: bool = False,
        may_ignore: Callable[[FailedCall], bool] = lambda _: False,
    ) -> Attempt[T]:
        """Run an operation, which may raise ``expected``, or else only an error that names a failed call."""
        self.note(step)
        self.changes = []
        self.logged = []
        self.view.failed_calls = []
        attempt = Attempt[T](failed_calls=self.view.failed_calls)
        with ExitStack() as stack:
            if has_faults:
                calls = self.random.choice(("disk", "space", ("disk", "space"), ("crash", "reorder"), "reorder"))
                limit = self.random.choice((1, 3))
                stack.enter_context(self.call_sites.arming(HOST, calls, self.random, self._note_error, limit=limit))
            try:
                attempt.value = operation()
            except Exception as error:
                attempt.error = error

        self.journal.coverage["storage: failed call"] += len(attempt.failed_calls)
        if self._crash:
            return Attempt(failed_calls=attempt.failed_calls, has_crashed=True)
        if isinstance(attempt.error, StorageFailed | DiskFull):
            check_named_error(attempt.error, attempt.failed_calls, waits_for_space=waits_for_space)
        elif attempt.error is not None and not isinstance(attempt.error, expected):
            raise attempt.error
        if not attempt.must_restart:
            for failed in attempt.failed_calls:
                require(not failed.is_fatal or _is_cleanup(failed) or may_ignore(failed), f"it goes on after {failed}")
        return attempt

    def require_refusal(self, step: str, operation: Callable[[], object], kind: type[Exception]) -> Any:
        """Check that an operation raises exactly ``kind``, with a message, and changes no file. Return the error."""
        before = self.files()
        error = self.attempt(step, operation, kind, has_faults=False).error
        require(type(error) is kind and str(error), f"it should be refused with {kind.__name__}, not with: {error}")
        require(self.files() | {"lock": b""} == before | {"lock": b""}, "it is refused, but has changed files")
        return error

    def require_released(self) -> None:
        require_equal("the list of open files", [file.path.name for file in self.view.open_files], [])
        require(not self.disk.is_locked, "the directory stays locked")


def check_named_error(error: StorageFailed | DiskFull, calls: Sequence[FailedCall], *, waits_for_space: bool) -> None:
    """Check that an error names a call that has failed, with its file, and gives the right advice."""
    cause = next((failed for failed in calls if failed.error is error.error), None)
    if cause is None:
        raise BrokenPromise(f"no failed call explains this error: {error}")
    is_nearby = isinstance(error.file, Path) and {error.file, error.file.parent} & {cause.path, cause.path.parent}
    require(is_nearby and str(error.file) in str(error), f"{cause} is reported for another file: {error}")
    advice = ADVICE.get(cause.error.errno or 0, "check the disk")
    require(advice in str(error).lower(), f"the message for {cause} lacks the advice {advice!r}: {error}")
    if isinstance(error, DiskFull):
        require(cause.lacks_space and error.needed_bytes >= 0, f"{cause} is reported as a full disk")
    else:
        require(error.operation.isalpha(), f"{cause} is reported without its operation: {error}")
        require(cause.is_fatal or not waits_for_space, f"it gives up after {cause}, instead of waiting for space")


async def run_rounds(name: str, run_round: Callable[[Rig], Awaitable[None] | None], workload: Workload) -> None:
    """Run the workload's rounds. The first violation or unexpected exception fails the property ``name``."""
    rig = Rig(workload)
    for _ in range(workload.steps):
        await trio.lowlevel.checkpoint()
        if rig.clock.now > MAX_VIRTUAL_S:
            return
        rig.begin(SimulatedDisk(rig.random.getrandbits(32)))
        try:
            with rig.process.entered():
                if (running := run_round(rig)) is not None:
                    await running
        except* Exception as errors:
            error = leaf_exceptions(errors)[0]
            problem = str(error) if isinstance(error, BrokenPromise) else f"it raises {type(error).__name__}: {error}"
            problem = problem.removesuffix(f" {RECOVERY_ADVICE}")
            rig.steps.fail(Violation(name, problem).with_traceback(error.__traceback__))
