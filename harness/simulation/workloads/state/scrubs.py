"""Scrubs a replica's database between writes and under injected errors, and checks that only old bytes are lost."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from functools import partial

from harness.simulation.cluster.databases import FAILED_SYNC
from harness.simulation.workloads.state.history import (
    leave_stale_copies,
    marker,
    markers_in_live_files,
    markers_in_state,
)
from harness.simulation.workloads.state.replica import Interrupted, Replica, Stopped
from harness.simulation.workloads.state.restarts import stop_up_to_date
from harness.simulation.workloads.state.verdict import require, require_equal

PERIOD_MS = 1000
FAULTY_STEPS = 6
MAX_STEPS = 100


def scrub(replica: Replica, write: Callable[[], object]) -> None:
    stop_up_to_date(replica)
    leave_stale_copies(replica.path, marker("stale"))
    replica.start()
    replica.note("is scrubbed")
    now_ms = 10 * PERIOD_MS * replica.history.last_index  # long after any earlier pass
    step = partial(replica.machine.scrub, now_ms, PERIOD_MS)

    with closing(replica.machine.open_snapshot()):
        replica.counts["snapshots"] += 1
        before = replica.path.read_bytes()
        is_waiting = not step() and replica.path.read_bytes() == before
        require(is_waiting, "erasure", "a pass goes on although a snapshot is open")

    for number in range(MAX_STEPS):
        write()
        replica.apply_without_errors(commit=True)
        is_done = _step_with_errors(replica, step) if number < FAULTY_STEPS else step()
        if is_done:
            break

    erased = markers_in_live_files(replica.path) - markers_in_state(replica.state)
    require_equal("erasure", "the erased words in a scrubbed database", sorted(erased), [])
    replica.compare_state()

    write()
    replica.apply_without_errors(commit=True)
    wal_bytes = replica.size_of("-wal")
    is_skipped = replica.machine.scrub(now_ms + PERIOD_MS, PERIOD_MS) and replica.size_of("-wal") == wal_bytes
    require(is_skipped, "bounded-work", "a database is scrubbed twice in one period")


def _step_with_errors(replica: Replica, step: Callable[[], bool]) -> bool:
    """Take a step. If a sync fails, check that the node would stop, and go on with a new pass."""

    def has_sync_failed() -> bool:
        return any(injected.error in (FAILED_SYNC, "EIO") for injected in replica.injected)

    def step_or_stop() -> bool:
        try:
            return step()
        except RuntimeError as error:  # how a separate process reports ``StorageFailed``
            if has_sync_failed():
                raise Stopped from error
            raise

    try:
        is_done = replica.call(step_or_stop)
    except Stopped:
        require(has_sync_failed(), "database-error", "a step stops the node, although a later one would do")
        return False
    except Interrupted:
        is_done = False
    require(not has_sync_failed(), "database-error", "a step hides a failed sync")
    return is_done
