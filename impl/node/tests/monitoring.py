"""Compares what a scripted node reports over HTTP with its real state."""

import msgspec

from telegraft.harness.simulation.faults.file_damage import snapshots_of


async def readiness(machine):
    """Check the status of a node at rest. Return "ready", "disconnected", or another reason why it is not."""
    shown = (await machine.http("GET", "/v1/status")).json()
    status = msgspec.json.decode(msgspec.json.encode(machine.node.status()))
    del status["comparison"], status["write_ms"]  # they grow with time
    status |= {name: str(status[name]) for name in ("incarnation", "epoch")}
    assert {name: shown[name] for name in status} == status

    response = await machine.http("GET", "/readyz")
    assert response.status_code in (200, 503)
    return "ready" if response.is_success else response.json().get("reason", "disconnected")


def _true_samples(machine):
    """Return the values of some series, by name without the common prefix."""
    raft = machine.raft
    core = raft.driver.core
    status = raft.status()
    statistics = machine.node.statistics()
    snapshot_indexes = [int(path.name.split("-")[1]) for path in snapshots_of(machine.disk)]
    of_group = {
        "server_has_leader": core.leader_id > 0,
        "server_is_leader": core.leader is not None,
        "server_is_learner": status.membership == "learner",
        "server_is_superseded": status.membership == "superseded",
        "server_term": core.term,
        "server_commit_index": core.commit_index,
        "server_applied_index": raft.applier.applied_index,
        "server_configuration_index": core.configuration_index,
        "server_snapshot_index": max(snapshot_indexes, default=0),
        "server_proposals_pending": core.log.last_index - core.released_index,
        "server_proposals_committed_total": core.commit_index,
        "server_proposals_applied_total": raft.applier.applied_index,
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
    samples[f'server_info{{cluster_name="{machine.cluster.name}",node_id="{machine.node_id}"}}'] = 1
    samples['http_requests_total{status="500"}'] = 0
    samples["http_connections_total"] = machine.process.server.counters.connections
    is_confirmed = status.comparison is not None and status.comparison.result == "confirmed"
    samples['server_state_comparison_result{result="confirmed"}'] = is_confirmed
    for alarm in status.alarms:
        samples[f'server_alarm{{alarm="{alarm}"}}'] = 1

    for peer, progress in core.progress.items():
        of_peer = {
            "server_member_is_reachable": bool(statistics.members[peer].reachable),
            "server_member_is_lagging": statistics.members[peer].state == "lagging",
            "server_member_behind_entries": core.log.last_index - progress.match + progress.backlog,
            "server_member_has_lost_entries": 0,
            "network_refused_streams_total": 0,
        }
        samples |= {f'{name}{{peer="{peer}"}}': value for name, value in of_peer.items()}
    return samples


async def assert_true_metrics(machine):
    """Scrape a node that has started with an empty log."""
    before = _true_samples(machine)
    response = await machine.http("GET", "/metrics")
    after = _true_samples(machine)

    scraped = dict(line.rsplit(" ", 1) for line in response.text.splitlines() if not line.startswith("#"))
    for series in before:
        least, most = sorted((before[series], after[series]))
        assert least <= float(scraped[f"telegraft_{series}"]) <= most, series
