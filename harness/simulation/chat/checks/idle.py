"""Checks that an idle node holds nothing for requests, and uses no more of its disk than its options allow."""

import math
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from telegraft.harness.simulation.chat.machines import ChatCluster, ChatProcess
from telegraft.harness.simulation.cluster.machines import DATA_DIR, HTTP_PORT
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.faults.file_damage import segments_of, snapshots_of
from telegraft.harness.simulation.runtime.scheduler import wait_out
from telegraft.impl.raft.messages import NORMAL, Entry
from telegraft.impl.storage.codec import decode_segment_header
from telegraft.impl.storage.disk import Disk, RealDisk
from telegraft.impl.storage.repair.safety_copies import COPIES_FOLDER, KEEP_FILE

IDLE_TIMEOUT_S = 15.0
"""The time in which an idle cluster must release everything: longer than any request that was abandoned can last."""

RELEASE_S = 30.0
"""The time in which a node must notice that a subscriber has gone: two keep-alives or the longest poll."""


def held_for_requests(process: ChatProcess) -> dict[str, int]:
    """Count the resources that a node holds for requests in progress, by name. On an idle node, all must be 0."""
    assert process.server is not None
    raft = process.node.raft
    reported = process.node.statistics()
    http = process.server.counters
    limits = process.server.quotas
    quotas = [quota.statistics() for quota in (limits.writes, limits.reads, limits.uploads, limits.downloads)]

    # Count the HTTP clients that are still connected. An idle socket becomes readable when its client closes it.
    sockets = process.machine.cluster.network.connections_of(process.host)
    connected = sum(sock.getsockname()[1] == HTTP_PORT and not sock.is_readable() for sock in sockets)

    return {
        "open requests": reported.requests.open,
        "forwarded requests": reported.requests.awaited_replies,
        "waiting writes": reported.writes.waiting + reported.writes.in_log + reported.writes.shared_entries,
        "queued writes": len(raft.driver.write_queue),
        "waiting reads": reported.reads.waiting + reported.raft.pending_reads,
        "waiting queries and jobs": reported.applier.waiting_queries + reported.applier.open_requests,
        "waiting membership changes": reported.membership.waiting,
        "unwritten log batches": reported.persistence.waiting_batches,
        "open snapshots": process.state_machine.statistics().open_snapshots + reported.snapshots.held,
        "undispatched changes": process.node.subscriptions.queue_statistics().pending_changes,
        "turns": sum(quota.clients_in_flight + quota.clients_waiting + quota.clients_paced for quota in quotas),
        "closed connections": max(http.open_connections - connected, 0),
        "requests without a connection": max(http.open_requests - connected, 0),
        "subscribers": reported.subscriptions.subscribers,
    }


class _Measurement(NamedTuple):
    """A statistic or a use of the disk, and the range of its correct values."""

    name: str
    value: float
    least: float
    most: float


def _exactly(name: str, value: float, expected: float) -> _Measurement:
    return _Measurement(name, value, expected, expected)


def _measure_pending_work(process: ChatProcess) -> Iterator[_Measurement]:
    raft = process.node.raft
    yield _exactly("backlog", raft.driver.catch_up.backlog, 0)
    yield _exactly("count of full disks", raft.statistics().disk_full, 0)
    if raft.limits.commit_period_s < 1:  # with a longer period, waiting for the commit would slow the run
        yield _exactly("count of uncommitted writes", raft.machine.uncommitted, 0)


def _measure_log(process: ChatProcess, segments: Sequence[bytes]) -> Iterator[_Measurement]:
    """Yield a node's log statistics, each with its correct value. ``segments`` are the contents of its log files."""
    raft = process.node.raft
    log = raft.driver.core.log
    reported = raft.statistics().persistence.log
    yield _exactly("count of log segments", reported.segments, len(segments))
    yield _exactly("size of the log's files", reported.allocated_bytes, sum(map(len, segments)))
    yield _exactly("last index of the log's files", reported.last_index, log.last_index)
    yield _exactly("base index of the log's files", reported.base_index, log.base.index)

    # Fully compacted segments must have been deleted, so the oldest one must reach past the log's base index.
    # Its last index is recorded in the header of the second segment.
    if len(segments) > 1:
        header, _, _ = decode_segment_header(segments[1])
        yield _Measurement("last index of the oldest segment", header.last_index, log.base.index + 1, math.inf)


def _count_safety_copies(process: ChatProcess) -> int:
    """Count the safety copies in a node's files, except those that it has marked as a possible only copy."""
    machine = process.machine
    count = 0
    places: list[tuple[Disk, Path]] = [(machine.disk, DATA_DIR), (RealDisk(), machine.database_dir)]
    for disk, directory in places:
        if COPIES_FOLDER in disk.list_directory(directory):
            folder = directory / COPIES_FOLDER
            count += sum(KEEP_FILE not in disk.list_directory(folder / name) for name in disk.list_directory(folder))
    return count


def _last_index_in(segments: Sequence[bytes], entries: Sequence[Entry]) -> int:
    """Return the index of the last of these entries whose payload is in a segment, or 0."""
    for entry in reversed(entries):
        if any(entry.payload in segment for segment in segments):
            return entry.index
    return 0


class IdleChecker:
    """Examines each member at the end of a run."""

    def __init__(self, plan: Plan, cluster: ChatCluster, journal: Journal) -> None:
        self._cluster = cluster
        self._journal = journal
        self._backups = sum(fault.kind == "backup" for fault in plan.faults)
        self._erases = "max_erase_s" in plan.limits and cluster.machines[1].config().erase_hours > 0

    def _measurements(self, process: ChatProcess, expired: Sequence[Entry]) -> Iterator[_Measurement]:
        """Yield all measurements of an idle node. ``expired`` are the entries that its files must no longer hold."""
        disk = process.machine.disk
        segments = [disk.read_file(path) for path in segments_of(disk)]

        yield from _measure_pending_work(process)
        yield from _measure_log(process, segments)
        yield from self._measure_snapshots(process)
        if expired and not process.node.raft.alarms.details():
            yield _exactly("count of safety copies", _count_safety_copies(process), 0)
        # Searching the files is slow. It comes last because the caller stops at the first wrong value.
        yield _exactly("last index of the expired entries in files", _last_index_in(segments, expired), 0)

    def _measure_snapshots(self, process: ChatProcess) -> Iterator[_Measurement]:
        """Yield a node's snapshot statistics, each with the range that its files and its options allow."""
        raft = process.node.raft
        disk = process.machine.disk
        reported = raft.statistics().snapshots
        received_chunks = raft.transfers.statistics().received_chunks
        file_sizes = {}
        for path in snapshots_of(disk):
            log_index = int(path.name.split("-")[1])
            file_sizes[log_index] = disk.file_size(path)

        newest = max(file_sizes, default=0)
        if received_chunks and reported.newest_index in (0, *file_sizes):
            newest = reported.newest_index  # the node may have received a later snapshot without installing it
        entries_since = raft.applier.applied_index - newest
        yield _exactly("index of the newest snapshot", reported.newest_index, newest)
        yield _exactly("size of the newest snapshot", reported.newest_bytes, file_sizes.get(newest, 0))
        yield _exactly("count of entries since the snapshot", reported.entries_since, entries_since)

        # A backup that was being read, and any chunk from a leader, may each have left another file.
        applier = raft.applier.statistics()
        if reported.taken or applier.restored:
            yield _Measurement("count of snapshot files", len(file_sizes), 1, 1 + self._backups + received_chunks)

        config = raft.config
        is_sending = raft.transfers.progress.sends_until_s() >= process.clock.now
        may_postpone = reported.failed or is_sending or reported.newest_bytes > config.snapshot_bytes
        if not may_postpone:
            yield _Measurement("count of entries that await a snapshot", entries_since, 0, config.snapshot_entries - 1)

        is_repaired = self._cluster.has_wrong_row or applier.rebuilds
        if reported.taken and not (self._erases or applier.restored or is_repaired):
            kept = newest - raft.driver.core.log.base.index
            most_kept = config.keep_entries + config.snapshot_entries
            yield _Measurement("count of entries that the log keeps before the snapshot", kept, 0, most_kept)

    def _idle_violation(self, process: ChatProcess, expired: Sequence[Entry]) -> tuple[str, str] | None:
        """Return the name and description of a property that a supposedly idle node violates now, or None."""
        held = [f"{name}: {count}" for name, count in held_for_requests(process).items() if count]
        if held:
            return "leak", f"still holds {', '.join(held)}"

        for name, value, least, most in self._measurements(process, expired):
            if value < least:
                return "idle-node", f"has {value} as its {name}, not {least}"
            if value > most:
                return "idle-node", f"has {value} as its {name}, not {most}"
        return None

    def _expired(self, committed: Sequence[Entry]) -> list[Entry]:
        """Return the entries that the nodes must erase from their files once they are idle."""
        had_wrong_clocks = any(machine.had_wrong_clock for machine in self._cluster.machines.values())
        if not self._erases or had_wrong_clocks:
            return []
        return [entry for entry in committed if entry.kind == NORMAL and entry.payload]

    async def check(self, committed: Sequence[Entry]) -> None:
        """Check that each member releases its resources and reports correct statistics within a time limit.

        Call this after the clients have stopped and all faults have healed.
        """
        cluster = self._cluster
        expired = self._expired(committed)
        for node_id, node in cluster.nodes.items():
            if await wait_out(node.subscriptions.has_subscribers, RELEASE_S):
                self._journal.fail("leaked-subscriber", f"node {node_id} keeps a subscriber whose client has gone")

        deadline_s = cluster.clock.now + IDLE_TIMEOUT_S
        for node_id in cluster.member_ids():
            process = cluster.machines[node_id].process
            if process is None:
                continue
            violation = await wait_out(partial(self._idle_violation, process, expired), deadline_s - cluster.clock.now)
            if violation is not None:
                name, detail = violation
                self._journal.fail(name, f"{IDLE_TIMEOUT_S:g} s after the last request, node {node_id} {detail}")
