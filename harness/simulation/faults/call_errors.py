"""Fails the calls of a node's disk and threads by call site, and judges the node's reaction.

A node waits for space and for threads. After any other error, it stops promptly with a ``StorageFailed`` that names
that error, unless nothing depends on the call. After a failed read, it may instead warn and go on.
"""

import math
from collections.abc import Mapping
from functools import partial
from typing import Any

import trio

from telegraft.harness.simulation.call_sites import InjectedError
from telegraft.harness.simulation.cluster.machines import NodeProcess
from telegraft.harness.simulation.cluster.supervisor import EXIT_S
from telegraft.harness.simulation.faults.injection import FaultKinds, Injection
from telegraft.impl.node.threads.disk_io import RETRY_S
from telegraft.impl.runtime import log_events

OPTIONAL_CALLS = ("disk.file_id", "disk.file_size", "disk.list_directory", "disk.remove", "disk.truncate", "disk.close")
"""The calls that are also used to poll or to clean up, where a node may ignore their errors."""

READS = ("disk.read", "disk.list_directory", "disk.file_size")

CALL_GROUPS = (
    "disk.",
    READS,
    ("disk.write", "disk.allocate", "disk.truncate"),
    ("disk.sync", "space.sync"),
    ("disk.rename", "disk.close"),
    ("disk.remove", "space.remove"),
    ("disk.create", "disk.open_file", "disk.make_directory"),
)
"""A fault fails one of these groups, or else it would seldom get past the first calls of an operation."""

SPACE_CALLS = ("space.write", "space.allocate", "space.create", "space.rename", "space.make_directory", "space.remove")

FAILED_STARTS = 10
START_S = 0.002


def _note_error(injection: Injection, injected: InjectedError) -> None:
    process = injected.process
    assert isinstance(process, NodeProcess)
    cause = f"{injected.error} from {injected.call.partition('.')[2]} in {injected.site}"
    injection.journal.note("fault", f"{injection.target_name} gets {cause}", process.node_id)
    injection.count()

    is_failure = injected.call.startswith("disk.") and injected.call not in OPTIONAL_CALLS
    is_read = injected.call == "disk.read_at" and process.has_recovered
    is_segment = injected.path is not None and injected.path.suffix == ".segment"
    if is_read and not is_segment:  # a compaction may overtake a read of the log, so ``checks.storage`` judges that one
        injection.supervisor.expect_failed_read(process, process.clock.now, cause)

    if (is_failure and not is_read) or injected.call == "space.sync_directory":
        injection.supervisor.require_exit(process, EXIT_S, "survived-disk-error", cause)
    else:
        # The node may retry later, or raise an alarm until its next check.
        injection.supervisor.allow_delay(injection.target, RETRY_S + 2 * injection.cluster.limits.disk_check_s)


async def _fail_calls(injection: Injection, calls: str | tuple[str, ...], limit: float, repeats: float) -> None:
    """Fail up to ``limit`` calls of the target, once it has started, within the fault's duration."""
    with trio.move_on_after(injection.fault.duration_s):
        while injection.target.node_id not in injection.cluster.nodes:  # noqa: ASYNC110 - there is no such event
            await trio.sleep(0.02)
        with injection.cluster.call_sites.arming(
            injection.target.host,
            calls,
            injection.random,
            partial(_note_error, injection),
            limit=limit,
            repeats=repeats,
            by_operation=limit == 1,
        ) as arming:
            await arming.exhausted.wait()


async def _fail_one_call(injection: Injection) -> None:
    await _fail_calls(injection, injection.random.choice(CALL_GROUPS), limit=1, repeats=0.15)


async def _fail_starts(injection: Injection) -> None:
    """Crash the target, and fail one disk call in each of its next starts."""
    machine = injection.target
    if machine.process is None:
        return
    injection.journal.note("fault", f"{injection.target_name} crashes{injection.occasion}", machine.node_id)
    injection.random.choice((machine.kill, machine.power_off))()

    note_error = partial(_note_error, injection)
    try:
        for _ in range(FAILED_STARTS):
            calls = injection.random.choice((*CALL_GROUPS, READS, READS, READS))
            with injection.cluster.call_sites.arming(machine.host, calls, injection.random, note_error, repeats=0.05):
                injection.supervisor.start(machine)
                await trio.sleep(START_S)
            if machine.node_id in injection.cluster.nodes:
                return
    finally:
        injection.supervisor.start(machine)


def explains(process: NodeProcess, message: str, fields: Mapping[str, Any]) -> bool:
    """Return whether a node reports a file as missing because looking it up has failed."""
    is_missing = fields.get("alarm") in ("files-missing", "snapshot-lost") or message == log_events.SNAPSHOT_LOST
    return is_missing and any(failed.call == "file_id" for failed in process.disk.failed_calls)


KINDS: FaultKinds = {
    "disk-error": _fail_one_call,
    "read-error": partial(_fail_calls, calls="disk.read", limit=1, repeats=0.3),
    "space-errors": partial(_fail_calls, calls=SPACE_CALLS, limit=6, repeats=0.1),
    "startup-errors": _fail_starts,
    "thread-errors": partial(_fail_calls, calls="thread.", limit=math.inf, repeats=0.3),
}
