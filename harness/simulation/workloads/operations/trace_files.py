"""Records the steps of a Raft core in trace files that are torn, reach their limit, or cannot be opened or written.

Tracing never raises. A file stays readable, keeps what earlier processes wrote, and holds the steps of each process
from the first on: all of them, or else an end marker.
"""

from __future__ import annotations

import errno
import math
import os
from pathlib import Path
from random import Random

from harness.simulation.checks.traces import END_MARKER_BYTES
from harness.simulation.workloads.operations.operated_cluster import dealt
from harness.simulation.workloads.workload import Workload
from impl.node.tracing import Trace
from impl.raft import Core, Settings
from impl.raft.configuration import initial_configuration
from impl.raft.events import Tick
from impl.raft.messages import Base, HardState
from impl.raft.step_record import RecordedEnd
from model_checks.conformance.traces.reader import InvalidTraceFile, TraceFile

ENDINGS = ("exit", "limit", "full disk", "full disk", "write error")
STEPS = 12


class _Writer:
    """Writes short pieces. Beyond ``capacity_bytes`` it fails: always on a full disk, and otherwise once."""

    def __init__(self, random: Random, error: int) -> None:
        self.capacity_bytes = math.inf
        self.descriptor = -1
        self._random = random
        self._error = error

    def __call__(self, descriptor: int, data: bytes) -> int:
        self.descriptor = descriptor
        room_bytes = self.capacity_bytes - os.lseek(descriptor, 0, os.SEEK_CUR)
        if room_bytes <= 0:
            if self._error != errno.ENOSPC:
                self.capacity_bytes = math.inf
            raise OSError(self._error, os.strerror(self._error))
        return os.write(descriptor, data[: int(min(room_bytes, self._random.choice((100, len(data)))))])


def _record(path: Path, life: str, ending: str, random: Random, limit_bytes: int) -> _Writer:
    """Record the steps of one process. Its ending comes after half of them, unless that is the limit."""
    base = Base(configuration=initial_configuration((1, 2, 3)))
    core = Core(Settings(node_id=1), HardState(), [], 0, base, None)
    writer = _Writer(random, errno.EIO if ending == "write error" else errno.ENOSPC)
    if ending == "no space at all":
        writer.capacity_bytes = path.stat().st_size
    trace = Trace(path, 1, life, limit_bytes, writer)
    trace.start(core, "traced", HardState(), base, [])

    for number in range(STEPS):
        event = Tick(0)
        if number == STEPS // 2 and ending in ("full disk", "write error"):
            trace.flush()
            writer.capacity_bytes = path.stat().st_size + random.choice((0, 20, END_MARKER_BYTES))
        trace.step(core, event, core.step(event))
        if number % 2 == 0:
            trace.flush()
    trace.close()
    return writer


def _is_open(descriptor: int) -> bool:
    try:
        os.fstat(descriptor)
    except OSError:
        return False
    return True


def _problem(path: Path, ending: str, random: Random) -> str:
    """Record several processes in a new file, and describe what is wrong with it, or return ""."""
    _record(path, "first", "exit", random, 2**20)
    _record(path / "not-a-folder", "unrecorded", "exit", random, 2**20)
    whole_bytes = path.stat().st_size
    _record(path, "unrecorded", "no space at all", random, 2**20)
    if path.stat().st_size != whole_bytes:
        return "was changed by a process that had no space"

    is_torn = random.random() < 0.5
    if is_torn:
        os.truncate(path, whole_bytes - random.randint(2, 20))

    before = path.read_bytes()
    limit_bytes = len(before) + whole_bytes * 3 // 4 if ending == "limit" else 2**20
    writer = _record(path, "later", ending, random, limit_bytes)
    if _is_open(writer.descriptor):
        return "stays open"
    if not path.read_bytes().startswith(before) or path.stat().st_size > limit_bytes + END_MARKER_BYTES:
        return "has lost the lines of an earlier process, or exceeds its limit"

    file = TraceFile(path)
    try:
        lines = [line for line in file if line.life == "later"]
    except InvalidTraceFile:
        return "cannot be read"
    if file.torn_lines != int(is_torn):
        return f"has {file.torn_lines} torn lines"

    has_marker = bool(lines) and isinstance(lines[-1].body, RecordedEnd)
    if has_marker == (ending == "exit"):
        return "has an end marker" if has_marker else "has no end marker"

    # The first record is the initial state. On a full disk, the marker may take the place of the last write.
    numbers = [line.seq for line in (lines[:-1] if has_marker else lines)]
    least = {"exit": 1 + STEPS, "limit": STEPS // 3, "full disk": STEPS // 2}.get(ending, 1 + STEPS // 2)
    if numbers != list(range(max(len(numbers), least))):
        return f"has the records {numbers}, not the first {least} or more"
    return ""


async def run_trace_files(workload: Workload) -> None:
    """Each step is one file."""
    for number, ending in enumerate(dealt(workload, ENDINGS)):
        path = workload.cluster.folder / "traces" / str(number) / "trace.jsonl"
        if problem := _problem(path, ending, workload.random):
            workload.journal.fail("wrong-trace", f"a trace that ends by {ending} {problem}")
