"""Asks a node for its status, readiness and metrics over HTTP, and compares them with its real state."""

from __future__ import annotations

from typing import Any

import msgspec

from harness.simulation.cluster.machines import NodeProcess
from harness.simulation.faults.file_damage import snapshots_of
from harness.simulation.workloads.operations.operated_cluster import OperatedCluster, OperatedMachine


def _status_of(machine: OperatedMachine) -> dict[str, Any]:
    """Return a node's status in the API's format, without the fields that grow with time."""
    status: dict[str, Any] = msgspec.to_builtins(machine.node.status(), str_keys=True)
    del status["comparison"], status["write_ms"]
    return status | {"incarnation": str(status["incarnation"]), "epoch": str(status["epoch"])}


async def check_readiness(machine: OperatedMachine) -> None:
    """Check the HTTP responses against the node's own status, which ``checks.status`` compares with the truth."""
    expect = machine.cluster.expect
    status = _status_of(machine)
    shown = (await machine.request("GET", "/v1/status")).json()
    readiness = await machine.request("GET", "/readyz")
    if status != _status_of(machine):
        return  # either state may be shown

    for name, value in status.items():
        expect("wrong-status", f"{name} in the status of {machine}", shown[name], value)

    is_connected = status["membership"] in ("voter", "learner") and status["leader_id"]
    reasons = {status["refuses_users"], status["refuses_reads"]} - {""}
    is_ready = is_connected and not reasons
    expect("wrong-readiness", f"the status of /readyz on {machine}", readiness.status_code, 200 if is_ready else 503)
    if is_connected and len(reasons) == 1:
        expect("wrong-readiness", f"why {machine} is not ready", readiness.json().get("reason"), reasons.pop())


class Metrics:
    """Scrapes the nodes of a cluster. Gauges must be true, and counters must not fall."""

    def __init__(self, cluster: OperatedCluster) -> None:
        self._cluster = cluster
        self._first_indexes: dict[NodeProcess, int] = {}  # the end of the log at the start
        self._scraped: dict[NodeProcess, dict[str, float]] = {}
        cluster.on_start.append(self._observe)

    def _observe(self, process: NodeProcess) -> None:
        self._first_indexes[process] = process.node.raft.driver.core.log.last_index
        self._scraped[process] = {}

    def _true_samples(self, process: NodeProcess) -> dict[str, float]:
        """Return the values of some series now, by name without the common prefix."""
        assert process.server is not None
        raft = process.node.raft
        core = raft.driver.core
        status = raft.status()
        statistics = process.node.statistics()
        first_index = self._first_indexes[process]
        snapshot_indexes = [int(path.name.split("-")[1]) for path in snapshots_of(process.machine.disk)]
        of_group: dict[str, float] = {
            "server_has_leader": core.leader_id > 0,
            "server_is_leader": core.leader is not None,
            "server_is_learner": status.membership == "learner",
            "server_is_superseded": status.membership == "superseded",
            "server_term": core.term,
            "server_commit_index": core.commit_index,
            "server_applied_index": raft.applier.applied_index,
            "server_configuration_index": core.configuration_index,
            "server_snapshot_index": max(snapshot_indexes, default=0),
            "server_proposals_pending": core.log.last_index - core.commit_index,
            "server_proposals_committed_total": max(core.commit_index - first_index, 0),
            "server_proposals_applied_total": max(raft.applier.applied_index - first_index, 0),
            "server_changes_completed_total": statistics.membership.completed,
            "server_changes_refused_total": statistics.membership.refused,
            "server_changes_overtaken_total": statistics.membership.overtaken,
            "server_state_rebuilds_total": 0,
            "server_clock_offset_seconds": raft.clock.offset_ms / 1000,
            "server_write_duration_seconds_count": statistics.driver.measured_writes,
            "disk_full": core.durability.disk_full,
            "disk_wal_fsync_duration_seconds_count": statistics.persistence.syncs,
        }

        samples = {f'{name}{{group="0"}}': value for name, value in of_group.items()}
        samples[f'server_info{{cluster_name="{self._cluster.name}",node_id="{process.node_id}"}}'] = 1
        samples['http_requests_total{status="500"}'] = 0
        samples["http_connections_total"] = process.server.counters.connections
        is_confirmed = status.comparison is not None and status.comparison.result == "confirmed"
        samples['server_state_comparison_result{result="confirmed"}'] = is_confirmed
        for alarm in status.alarms:
            samples[f'server_alarm{{alarm="{alarm}"}}'] = 1

        for peer, progress in core.progress.items():
            of_peer: dict[str, float] = {
                "server_member_is_reachable": bool(statistics.members[peer].reachable),
                "server_member_is_lagging": statistics.members[peer].state == "lagging",
                "server_member_behind_entries": core.log.last_index - progress.match + progress.backlog,
                "server_member_has_lost_entries": 0,
                "network_refused_streams_total": 0,
            }
            samples |= {f'{name}{{peer="{peer}"}}': value for name, value in of_peer.items()}
        return samples

    async def check(self, machine: OperatedMachine) -> None:
        process = machine.process
        assert process is not None
        before = self._true_samples(process)
        response = await machine.request("GET", "/metrics")
        after = self._true_samples(process)

        scraped = {}
        for line in response.text.splitlines():
            if not line.startswith("#"):
                series, _, value = line.rpartition(" ")
                scraped[series.removeprefix("telegraft_")] = float(value)

        for series in sorted(before.keys() & after.keys()):
            least, most = sorted((before[series], after[series]))
            if series not in scraped or not least <= scraped[series] <= most:
                self._cluster.expect("wrong-metric", f"{series} of {machine}", scraped.get(series), float(most))
        for series, earlier in self._scraped[process].items():
            if "_total" in series and scraped.get(series, earlier) < earlier:
                self._cluster.journal.fail("wrong-metric", f"the counter {series} of {machine} has fallen")
        self._scraped[process] = scraped
