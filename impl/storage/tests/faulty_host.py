"""Runs storage code on a simulated disk under scheduled faults, and checks the errors that it raises."""

from contextlib import contextmanager
from dataclasses import dataclass
from io import BytesIO
from itertools import count
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import run_state_machine_as_test
from structlog.testing import capture_logs

from telegraft.harness.simulation.disk import TEAR_BYTES, SimulatedDisk
from telegraft.harness.simulation.failing_disk import FailingDisk
from telegraft.impl.node.disk.data_directory import open_directory
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.storage.errors import DiskFull, StorageFailed
from telegraft.impl.tests.budget import examples

DIRECTORY = Path("/srv/telegraft/node")
CONFIG = NodeConfig(cluster="town", node_id=1, data_dir=DIRECTORY, http="127.0.0.1:8101", peer="127.0.0.1:9101")
SECTORS = (512,)

ERROR = "error"
NO_SPACE = "no space"
KILL = "kill"
POWER_LOSS = "power loss"
FINE_TEAR = "power loss that tears sectors"
REORDERING = "power loss that keeps only the last change of a directory"
CRASHES = (KILL, POWER_LOSS, FINE_TEAR)


class Fault(NamedTuple):
    kind: str
    delay: int = 0  # how many calls that it could hit are spared first
    variant: int = 0  # selects the error number, and how the process ends afterwards


seeds = st.integers(0, 2**16)
crashes = st.sampled_from(CRASHES)
_faults = st.builds(
    Fault, st.sampled_from((ERROR, NO_SPACE, NO_SPACE, *CRASHES)), st.integers(0, 1) | st.integers(0, 30), seeds
)
fault_lists = st.lists(_faults, max_size=6)


@dataclass
class Attempt:
    """The outcome of one operation."""

    failed_calls: list
    value: Any = None
    error: Exception | None = None
    has_crashed: bool = False

    @property
    def succeeded(self):
        return self.error is None and not self.has_crashed

    @property
    def must_restart(self):
        return self.has_crashed or isinstance(self.error, StorageFailed)

    @property
    def was_interrupted(self):
        return self.must_restart or isinstance(self.error, DiskFull)

    def has_failed(self, call, suffix=""):
        return any(failed.call == call and failed.path.name.endswith(suffix) for failed in self.failed_calls)


class Host:
    """One machine. ``disk`` is the truth, and ``view`` is what the current process gets."""

    def __init__(self, seed=0):
        self.random = Random(seed)  # for tears and partial writes
        self.faults = []
        """These happen one after the other, and only within ``attempt``."""
        self.armings = False
        """With ``draw``, this is what a ``FailingDisk`` asks of its call sites."""
        self.changes = []
        """The calls with which the last operation has changed the disk."""
        self.logged = []
        self._next_crash = POWER_LOSS
        self.use(SimulatedDisk(seed))

    def files(self):
        return self.disk.files(DIRECTORY)

    def put(self, name, content):
        self.disk.put(DIRECTORY / name, content)

    def use(self, disk):
        """Start a new process on a disk."""
        self.disk = disk
        self.view = FailingDisk(disk, self, self.random)
        self._has_crashed = False
        disk.observe = self._before_change

    def restart(self, crash=None):
        """End the process, by default as the last fault says, and start another. Return the kind of crash."""
        crash = crash or self._next_crash
        self._next_crash = POWER_LOSS

        disk = self.disk.hand_over()
        if crash == REORDERING:
            disk.reorder_names()
        if crash != KILL:
            disk = disk.crash(self.random, TEAR_BYTES if crash == FINE_TEAR else SECTORS)
        self.use(disk)
        return crash

    def open_directory(self, owner, limits, voters=(1,), **options):
        """Open the directory as a node whose state machine is a buffer with the newest snapshot's payload."""

        def open_machine(_identity, _base, _entries, read_blocks):
            return BytesIO(b"".join(read_blocks() or ()))

        peers = {voter: f"127.0.0.1:{voter}" for voter in voters}
        config = CONFIG.model_copy(update={"cluster": owner.cluster, "node_id": owner.node_id, "peers": peers})
        return open_directory(self.view, config, open_machine, limits=limits, **options)

    # Faults

    def _due_fault(self, *kinds):
        if not self.armings or not self.faults or self.faults[0].kind not in kinds:
            return None
        fault = self.faults[0]
        if fault.delay:
            self.faults[0] = fault._replace(delay=fault.delay - 1)
            return None
        return self.faults.pop(0)

    def draw(self, call, errors, path=None):
        fault = errors and self._due_fault(ERROR if call.startswith("disk.") else NO_SPACE)
        if not fault:
            return ""
        self._next_crash = (KILL, POWER_LOSS)[fault.variant // len(errors) % 2]
        return errors[fault.variant % len(errors)]

    def _before_change(self, _number, call, path):
        self.changes.append((call, path))
        fault = self._due_fault(*CRASHES)
        if not fault and self.faults and self.disk.can_reorder_names:
            fault = self._due_fault(REORDERING)
        if fault:
            self.armings = False
            self._has_crashed = True
            self._next_crash = fault.kind
            self.disk = self.disk.hand_over()

    # Checks

    def attempt(self, operation, *expected, has_faults=True, waits_for_space=False, may_ignore=lambda _: False):
        """Run an operation, which may raise ``expected``, or else only an error that names a failed call."""
        self.changes = []
        self.view.failed_calls = []
        attempt = Attempt(self.view.failed_calls)
        self.armings = has_faults and bool(self.faults)
        try:
            with capture_logs() as self.logged:
                attempt.value = operation()
        except Exception as error:
            if not self._has_crashed and not isinstance(error, (StorageFailed, DiskFull, *expected)):
                raise
            attempt.error = error
        finally:
            self.armings = False

        if self._has_crashed:
            return Attempt(attempt.failed_calls, has_crashed=True)
        if attempt.was_interrupted:
            _check_cause(attempt.error, attempt.failed_calls, waits_for_space)
        if not attempt.must_restart:
            for failed in attempt.failed_calls:
                assert not failed.is_fatal or _is_cleanup(failed) or may_ignore(failed), f"it goes on after {failed}"
        return attempt

    @contextmanager
    def refusing(self, kind):
        """Like ``pytest.raises``, for exactly this type, and no file may change."""
        before = self.files()
        with pytest.raises(kind, match=r"\w") as raised:
            yield raised
        assert raised.type is kind
        assert self.files() | {"lock": b""} == before | {"lock": b""}

    def check_released(self):
        if not self._has_crashed:
            assert [file.path for file in self.view.open_files] == []
            assert not self.disk.is_locked


def _is_cleanup(failed):
    return failed.call == "close" or (failed.call == "remove" and failed.path.name.startswith("snapshot"))


def _check_cause(error, failed_calls, waits_for_space):
    (cause,) = [failed for failed in failed_calls if failed.error is error.error]
    assert {error.file, error.file.parent} & {cause.path, cause.path.parent}
    assert str(error.file) in str(error)
    assert cause.error.strerror in str(error)
    if isinstance(error, DiskFull):
        assert cause.lacks_space
        assert error.needed_bytes >= 0
    else:
        assert error.operation.isalpha()
        assert cause.is_fatal or not waits_for_space, f"it gives up after {cause}"


def at_every_call(kind, *then):
    """Yield schedules with a fault at the first call, the second, and so on, until a host leaves one unused.

    Faults of the kinds ``then`` follow at once, and so hit the handling of the first.
    """
    for delay in count():
        faults = [Fault(kind, delay, variant=delay), *map(Fault, then)]
        yield faults
        if len(faults) > len(then):
            assert delay or kind == REORDERING, "no call was hit"
            return


def run_machine(machine, *, in_gate, steps):
    options = settings(max_examples=examples(in_gate), stateful_step_count=steps, suppress_health_check=[*HealthCheck])
    run_state_machine_as_test(machine, settings=options)
