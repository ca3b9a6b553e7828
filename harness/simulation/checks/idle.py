"""Checks that an idle node holds nothing for requests, reports true statistics, and has taken snapshots and removed
files as its options demand."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from functools import partial

from harness.simulation.cluster.machines import DATA_DIR, HTTP_PORT, NodeProcess, SimulatedCluster
from harness.simulation.cluster.outcome import Journal
from harness.simulation.cluster.plan import Plan
from harness.simulation.runtime.scheduler import wait_out
from impl.node.snapshots import LOG_TO_SNAPSHOT_RATIO
from impl.raft import Core
from impl.raft.events import ChunkStored, Compact, Effects, Event, Persisted, Propose, Read
from impl.raft.log import ENTRY_OVERHEAD_BYTES
from impl.raft.messages import NORMAL, Entry
from impl.storage.codec import decode_segment_header, first_sequence_of
from impl.storage.initialization import SNAPSHOTS_FOLDER

IDLE_TIMEOUT_S = 15.0
"""The time in which an idle cluster must release everything: longer than any request that was abandoned can last."""

RELEASE_S = 30.0
"""The time in which a node must notice that a subscriber has gone: two keep-alives or the longest poll."""


def held_for_requests(process: NodeProcess) -> dict[str, int]:
    """Return how much a node holds of each thing that only a request in progress needs."""
    assert process.server is not None
    raft, now, http = process.node.raft, process.node.statistics(), process.server.counters
    quotas = process.server.quotas
    sockets = process.machine.cluster.network.connections_of(process.host)
    connected = sum(sock.getsockname()[1] == HTTP_PORT and not sock.is_readable() for sock in sockets)
    return {
        "open requests": now.requests.open,
        "forwarded requests": len(raft.requests._futures) + len(raft.requests._asked),
        "waiting writes": now.writes.waiting + now.writes.in_log + len(raft.writes._sizes),
        "queued writes": len(raft.driver.write_queue),
        "waiting reads": now.reads.waiting + now.raft.pending_reads,
        "waiting queries and jobs": now.applier.waiting_queries + len(raft.applier._futures),
        "waiting membership changes": now.membership.waiting,
        "unwritten log batches": now.persistence.waiting_batches,
        "open snapshots": process.state_machine.statistics().open_snapshots + len(raft.snapshotter._readers),
        "undispatched changes": len(process.node.subscriptions._pending),
        "turns": sum(
            len(quota._in_flight) + len(quota._waiting) + len(quota.paced) for quota in (quotas.writes, quotas.reads)
        ),
        "closed connections": max(http.open_connections - connected, 0),
        "requests without a connection": max(http.open_requests - connected, 0),
        "subscribers": now.subscriptions.subscribers,
    }


class IdleChecker:
    """Counts what passes through each node's core, and compares the node with those counts at the end of a run."""

    def __init__(self, plan: Plan, cluster: SimulatedCluster, journal: Journal) -> None:
        self._cluster, self._journal = cluster, journal
        self._limits = plan.limits
        self._faults = Counter(fault.kind for fault in plan.faults)
        self._erases = "max_erase_s" in plan.limits and cluster.machines[1].config().erase_hours > 0
        self._seen: dict[NodeProcess, Counter[object]] = defaultdict(Counter)  # what has passed through each core
        cluster.on_start.append(self._observe)

    def _observe(self, process: NodeProcess) -> None:
        process.node.raft.driver.on_step.append(partial(self._count, self._seen[process]))
        process.node.raft.on_applied.append(partial(self._count_applied, self._seen[process]))

    def _count_applied(self, seen: Counter[object], entries: Sequence[Entry], _: object) -> None:
        seen["applied"] += len(entries)
        seen["applied bytes"] += sum(len(entry.payload) for entry in entries)

    def _count(self, seen: Counter[object], _: Core, event: Event, effects: Effects) -> None:
        requests = event.proposals if type(event) is Propose else event.tokens if type(event) is Read else ()
        seen[type(event)] += len(requests) or 1
        seen["transfers"] += sum(chunk.offset == 0 for chunk in effects.chunks)
        if type(event) is Compact:
            seen["covered bytes"] = seen["applied bytes"]
        seen["restores"] += effects.restore is not None

    def _figures(self, process: NodeProcess, expired: Sequence[Entry]) -> Iterable[tuple[str, float, float, float]]:
        """Return the name, value, and least and greatest correct value of each statistic and use of the disk."""
        raft, disk, seen = process.node.raft, process.machine.disk, self._seen[process]
        now, config, log = raft.statistics(), raft.config, raft.driver.core.log
        names = [name for name in disk.list_directory(DATA_DIR) if first_sequence_of(name) is not None]
        segments = [disk.read_file(DATA_DIR / name) for name in names]
        folder, writer, snapshots = DATA_DIR / SNAPSHOTS_FOLDER, now.persistence, now.snapshots
        files = disk.list_directory(folder) if folder.name in disk.list_directory(DATA_DIR) else []
        sizes = {int(name.split("-")[1]): disk.file_size(folder / name) for name in files if "." not in name}
        is_passed_over = seen[ChunkStored] and snapshots.newest_index in (0, *sizes)  # a received one may be needless
        newest = snapshots.newest_index if is_passed_over else max(sizes, default=0)
        for name, value, true in (
            ("count of proposals", now.driver.proposals, seen[Propose]),
            ("count of reads", now.driver.reads, seen[Read]),
            ("count of syncs", writer.syncs, seen[Persisted]),
            ("count of syncs in the histogram", sum(writer.sync_counts), seen[Persisted]),
            ("count of received chunks", now.transfers.received_chunks, seen[ChunkStored]),
            ("count of log segments", writer.log.segments, len(segments)),
            ("size of the log's files", writer.log.allocated_bytes, sum(map(len, segments))),
            ("last index of the log's files", writer.log.last_index, log.last_index),
            ("base index of the log's files", writer.log.base_index, log.base.index),
            ("index of the newest snapshot", snapshots.newest_index, newest),
            ("size of the newest snapshot", snapshots.newest_bytes, sizes.get(newest, 0)),
            ("count of entries since the snapshot", snapshots.entries_since, raft.applier.applied_index - newest),
            ("backlog", raft.driver.catch_up.backlog, 0),
            ("count of full disks", now.disk_full, 0),
        ):
            yield name, value, true, true
        if len(segments) > 1:
            end = decode_segment_header(segments[1])[0].last_index
            yield "last index of the oldest segment", end, log.base.index + 1, max(end, log.base.index + 1)
        if raft.limits.commit_period_s < 1:  # a longer one is not worth waiting for
            yield "count of uncommitted writes", raft.machine.uncommitted, 0, 0
        if not snapshots.failed and raft.transfers.sends_until_s() < process.clock.now:
            waiting_bytes = 0 if seen["restores"] else seen["applied bytes"] - seen["covered bytes"]
            log_bytes = waiting_bytes + snapshots.entries_since * ENTRY_OVERHEAD_BYTES
            if snapshots.newest_bytes <= max(config.snapshot_bytes, log_bytes // LOG_TO_SNAPSHOT_RATIO):
                yield "count of bytes that await a snapshot", waiting_bytes, 0, config.snapshot_bytes - 1
                yield "count of entries that await a snapshot", snapshots.entries_since, 0, config.snapshot_entries - 1
        extra = 1 + self._faults["backup"] + seen[ChunkStored]
        if snapshots.taken or now.applier.restored:
            yield "count of snapshot files", len(sizes), 1, extra
        if snapshots.taken and not self._erases and not seen["restores"] and not self._cluster.has_wrong_row:
            due = seen["applied"] // config.snapshot_entries + seen["applied bytes"] // config.snapshot_bytes
            due += seen["transfers"] if "max_log_memory_bytes" in self._limits else 0  # each may renew the snapshot
            yield "count of snapshots taken", snapshots.taken, seen[Compact], min(due + extra, seen[Compact])
            most = config.keep_entries + config.snapshot_entries
            yield "count of entries that the log keeps before the snapshot", newest - log.base.index, 0, most
        # This search is slow unless it succeeds at once. So it comes last, and begins with the entry that expires last.
        kept = (entry.index for entry in reversed(expired) for segment in segments if entry.payload in segment)
        yield "last index of the expired entries in files", next(kept, 0), 0, 0

    def _idle_violation(self, process: NodeProcess, expired: Sequence[Entry]) -> tuple[str, str] | None:
        if held := [f"{name}: {n}" for name, n in held_for_requests(process).items() if n]:
            return "leak", f"still holds {', '.join(held)}"
        for name, value, least, most in self._figures(process, expired):
            if not least <= value <= most:
                return "idle-node", f"has {value} as its {name}, not {least if value < least else most}"
        return None

    async def check(self, committed: Sequence[Entry]) -> None:
        """Once the clients have stopped and all faults have healed, check that each member comes to rest."""
        had_wrong_clocks = any(machine.had_wrong_clock for machine in self._cluster.machines.values())
        must_erase = self._erases and not had_wrong_clocks
        expired = [entry for entry in committed if must_erase and entry.kind == NORMAL and entry.payload]
        for node_id, node in self._cluster.nodes.items():
            if await wait_out(node.subscriptions.has_subscribers, RELEASE_S):
                self._journal.fail("leaked-subscriber", f"node {node_id} keeps a subscriber whose client has gone")
        deadline = self._cluster.clock.now + IDLE_TIMEOUT_S
        leader = self._cluster.nodes.get(self._cluster.leader_id())
        for member in leader.raft.driver.core.configuration.members if leader else ():
            process, left_s = self._cluster.machines[member.node_id].process, deadline - self._cluster.clock.now
            if process and (violation := await wait_out(partial(self._idle_violation, process, expired), left_s)):
                detail = f"{IDLE_TIMEOUT_S:g} s after the last request, node {member.node_id}"
                self._journal.fail(violation[0], f"{detail} {violation[1]}")
