"""Joins the history up to an image's moment with the calls of its recovery, and has the usual checker judge that.

The calls that were in flight at that moment stay pending. Their later outcomes belong to a future that the image never
had, and without them the image could hold a value that nobody wrote.
"""

import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from hashlib import blake2b
from pathlib import Path
from typing import Any

import msgspec
import trio

from linearizability.formats.fields import FINAL
from linearizability.values import is_transaction
from telegraft.harness.checks.history.non_durable_reads import with_non_durable_reads
from telegraft.harness.checks.system_check import SystemView, check_here, check_options
from telegraft.harness.cluster.tracer.messages import Take
from telegraft.harness.params.shape import KeyPool
from telegraft.harness.systems.system import System
from telegraft.harness.verdict.checker_process import HistoryCheck, check_in_subprocess
from telegraft.harness.workloads.built_in_workloads import WORKLOADS
from telegraft.harness.workloads.checked_workload import CheckedWorkload
from telegraft.harness.workloads.keyed_workload import progress_key
from telegraft.harness.workloads.operation_effects import READ_STEPS, OperationEffects, are_steps
from telegraft.harness.workloads.recorder import CLUSTER, IMAGE_CRASH
from telegraft.harness.workloads.workload import FINAL_READ, Request


class Histories:
    def __init__(self, run: SystemView, system: System, workload: CheckedWorkload) -> None:
        self._run = run
        self._system = system
        self._workload = workload
        self._own_key = progress_key(KeyPool(run.params.shape, run.course.first_generation))  # that of a recovery
        self._started_ns = run.recorder.started_ns
        self._file = run.folder.path / "nodes" / "image-history.jsonl"
        self._lines = run.folder.history.read_bytes().splitlines(keepends=True)
        self._checks: dict[tuple[int, bytes], HistoryCheck] = {}
        self._times_ns: list[int] = []
        self._uses_ns: defaultdict[Any, list[int]] = defaultdict(list)
        self._updated_ns: dict[Any, int] = {}  # when the first update of each key was acknowledged
        self._first_update_ns = math.inf
        assert run.course.workload is not None
        effects = OperationEffects(run.course.workload, workload.read_request(self._own_key))
        invoked: dict[int, Request] = {}  # the last call of each process
        for record in map(msgspec.json.decode, self._lines):
            self._times_ns.append(record["time"])
            if record["type"] == "invoke":
                request = invoked[record["process"]] = Request.from_record(record["f"], record["value"])
                for key in workload.keys_of(request):
                    self._uses_ns[key].append(record["time"])
            elif record["type"] == "ok":
                for key in self._changed_keys(invoked[record["process"]], record["value"].get("reply"), effects):
                    self._updated_ns.setdefault(key, record["time"])
                if record["f"] not in run.course.workload.reads:
                    self._first_update_ns = min(self._first_update_ns, record["time"])

    def _changed_keys(self, request: Request, reply: Any, effects: OperationEffects) -> list[Any]:
        """Return those that have had no update before. A transaction may only read some of its keys."""
        keys = self._workload.keys_of(request)
        if all(key in self._updated_ns for key in keys):
            return []
        if not any(kind in ("add", "overwrite") for kind, _ in effects(request.f, request.recorded, reply)):
            return []
        if is_transaction((request.f, request.value)) and are_steps(request.value):
            changes = [step for step in request.value if step[0] not in READ_STEPS]
            return self._workload.keys_of(request._replace(value=changes))
        return keys

    def has_update_at(self, take: Take) -> bool:
        """Before the first acknowledged update, a checker may find nothing to check, and a crash can lose nothing."""
        return self._first_update_ns < take.at_ns - self._started_ns

    def updated_keys_at(self, take: Take) -> list[Any]:
        """Return the keys that had an acknowledged update, in the order of their first."""
        return [key for key, at_ns in self._updated_ns.items() if at_ns < take.at_ns - self._started_ns]

    def length_at(self, take: Take) -> int:
        return bisect_left(self._times_ns, take.at_ns - self._started_ns)

    def keys_at(self, take: Take) -> list[Any]:
        """Return the keys that had been used, in the order of their last use."""
        last_use_ns = {}
        for key, uses_ns in self._uses_ns.items():
            if earlier := bisect_left(uses_ns, take.at_ns - self._started_ns):
                last_use_ns[key] = uses_ns[earlier - 1]
        return sorted(last_use_ns, key=last_use_ns.__getitem__)

    def write(self, file: Path, take: Take, recovery: bytes, proof: Sequence[int] = ()) -> None:
        """A record marks the crash. For the report, it names the calls that prove a violation."""
        lines = self._lines[: self.length_at(take)]
        crash_ns = take.at_ns - self._started_ns
        crash = {"index": len(lines), "time": crash_ns, "process": CLUSTER, "type": "info", "f": IMAGE_CRASH}
        lines.append(msgspec.json.encode(crash | {"value": {"proof": proof}}) + b"\n")

        later_reads = self._reads_of_later_keys(take)
        final_reads = self._reads_of(self.keys_at(take)) if self._run.params.allows_stale_reads else set()
        for record in map(msgspec.json.decode, recovery.splitlines()):
            request = record["value"] if record["type"] == "invoke" else record["value"]["request"]
            call = msgspec.json.encode(("read" if record["f"] == FINAL_READ else record["f"], request))
            if call in later_reads:
                continue
            if call in final_reads:
                record[FINAL] = True
            record["index"] = len(lines)
            record["time"] += crash_ns
            lines.append(msgspec.json.encode(record) + b"\n")
        file.write_bytes(b"".join(lines))

    @contextmanager
    def written(self, take: Take, recovery: bytes) -> Iterator[Path]:
        """Yield a file that has this history until the block ends."""
        try:
            self.write(self._file, take, recovery)
            yield self._file
        finally:
            self._file.unlink(missing_ok=True)

    async def fails_first_at_own_key(self, take: Take, recovery: bytes) -> bool:
        """Return whether the first wrong reply is to the first read of the recovery's key, which the image lacks."""
        if self._own_key in self.updated_keys_at(take):
            return False
        own_reads = self._reads_of([self._own_key])
        lines = recovery.splitlines(keepends=True)
        for index, record in enumerate(map(msgspec.json.decode, lines)):
            if record["type"] == "ok" and msgspec.json.encode((record["f"], record["value"]["request"])) in own_reads:
                before = await self.check(take, b"".join(lines[:index]))
                after = await self.check(take, b"".join(lines[: index + 1]))
                return before.verdict != "invalid" and after.verdict == "invalid"
        return False

    def _reads_of_later_keys(self, take: Take) -> set[bytes]:
        """A recovery that is shared with a later image reads that one's keys too, and those reads must not count."""
        return self._reads_of(self._uses_ns) - self._reads_of([*self.keys_at(take), self._own_key])

    def _reads_of(self, keys: Iterable[Any]) -> set[bytes]:
        reads = filter(None, map(self._workload.read_request, keys))
        return {msgspec.json.encode((read.f, read.recorded)) for read in reads}

    async def check(self, take: Take, recovery: bytes) -> HistoryCheck:
        """Neighboring images mostly give the same replies after the same calls, and then share a result."""
        key = (self.length_at(take), digest(recovery))
        if key not in self._checks:
            self._checks[key] = await self._check(take, recovery)
        return self._checks[key]

    async def _check(self, take: Take, recovery: bytes) -> HistoryCheck:
        run = self._run
        params = self._run.params
        options = check_options(run)
        arguments = (self._file, run.params.check_deadline_s, params.model_name, params.partition_by)
        with self.written(take, recovery):
            if params.model_name in WORKLOADS or params.has_load:  # a process would take longer than the check
                return await trio.to_thread.run_sync(self._check_built_in, take, abandon_on_cancel=True)
            return await check_in_subprocess(*arguments, run.machine.move_on_after, options)

    def _check_built_in(self, take: Take) -> HistoryCheck:
        crash_ns = take.at_ns - self._started_ns
        check = check_here(self._run, self._file)
        return with_non_durable_reads(check, self._file, [(crash_ns, crash_ns)], self._run, self._system)


def replies(recovery: bytes) -> set[bytes]:
    """Return the distinct replies of a recovery. Members are read concurrently, so their order means nothing."""
    records = map(msgspec.json.decode, recovery.splitlines())
    return {msgspec.json.encode(record["value"]) for record in records if record["type"] == "ok"}


def digest(recovery: bytes) -> bytes:
    """Identify the calls and replies of a recovery, whatever their times."""
    records = map(msgspec.json.decode, recovery.splitlines())
    return blake2b(msgspec.json.encode([(record["type"], record["f"], record["value"]) for record in records])).digest()
