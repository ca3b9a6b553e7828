"""Exports a node's statistics as Prometheus metrics, named after etcd's so that dashboards carry over.

Each component keeps its own counters (``statistics()``), and the collector converts them on every scrape. The labels
are ``group`` (Raft group), ``peer`` and ``status`` (HTTP status). The Prometheus library adds the ``process_*`` metrics
where the platform supports them.

Prometheus takes a counter that falls for one that restarted at 0, so every counter starts at 0 with the process. It
also misses the first increase of a new series, so the series that alerts depend on exist from the start.
"""

import platform
from collections.abc import Callable, Iterator, Mapping
from itertools import accumulate
from typing import Any, get_args

from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
    SummaryMetricFamily,
)
from prometheus_client.registry import Collector

from telegraft.impl.chat.node.node import ChatStatistics
from telegraft.impl.http.counters import HttpCounters
from telegraft.impl.node.disk.group_commit import SYNC_BUCKETS_S
from telegraft.impl.node.service import ComparisonResult, NodeStatus
from telegraft.impl.runtime.output import ERROR
from telegraft.impl.storage.repair.safety_copies import ALL_CAUSES
from telegraft.impl.transport.tcp import NetworkStatistics

Family = type[CounterMetricFamily | GaugeMetricFamily]

GROUP = "0"
"""The ``group`` label. Each process runs one Raft group."""

INITIAL_STATUSES = (200, 500, 503, 504)
"""The HTTP statuses that are reported even before their first response."""

DAY_S = 24 * 60 * 60


def _node(node: ChatStatistics, status: NodeStatus) -> Iterator[Metric]:
    """Yield the metrics of this node's Raft core, storage, state machine and subscriptions."""
    raft = node.raft
    driver = node.driver
    applier = node.applier
    snapshots = node.snapshots
    persistence = node.persistence
    committed = max(raft.commit_index - node.recovered_index, 0)
    applied = max(status.applied_index - node.recovered_index, 0)

    counters = {
        "telegraft_server_leader_changes_seen": ("Leader changes seen by this node.", driver.leader_changes),
        "telegraft_server_proposals_committed": ("Entries committed, except those in the log at startup.", committed),
        "telegraft_server_proposals_applied": ("Entries applied, except those in the log at startup.", applied),
        "telegraft_server_proposals_failed": ("Requests that ended as not done or unknown.", node.requests.failed),
        "telegraft_server_requests_repeated": ("Request retries.", node.requests.repeated),
        "telegraft_server_read_indexes": ("Read indexes confirmed for queries.", node.reads.confirmed),
        "telegraft_server_read_indexes_failed": ("Reads that could not be confirmed.", node.reads.refused),
        "telegraft_server_stale_reads": ("Stale reads, served without a read index.", node.reads.stale),
        "telegraft_server_writes_applied": ("Writes proposed here and applied.", node.writes.applied),
        "telegraft_server_writes_refused": ("Writes refused before they were in the log.", node.writes.refused),
        "telegraft_server_writes_lost": ("Writes replaced in the log by another leader's.", node.writes.lost),
        "telegraft_server_writes_overtaken": ("Writes in the log when leadership was lost.", node.writes.overtaken),
        "telegraft_server_changes_completed": ("Member or leader changes completed.", node.membership.completed),
        "telegraft_server_changes_refused": ("Member or leader changes rejected.", node.membership.refused),
        "telegraft_server_changes_overtaken": ("Changes with an unknown outcome.", node.membership.overtaken),
        "telegraft_server_reads": ("Queries answered from this node's state.", applier.queries),
        "telegraft_server_forwarded_requests": ("Requests forwarded to the leader.", node.requests.forwarded),
        "telegraft_server_snapshots_taken": ("Snapshots taken here.", snapshots.taken),
        "telegraft_server_snapshots_failed": ("Snapshots that failed.", snapshots.failed),
        "telegraft_server_snapshots_lost": ("Latest snapshots found corrupt or missing.", snapshots.lost),
        "telegraft_server_snapshots_restored": ("States replaced by a received snapshot.", applier.restored),
        "telegraft_server_state_comparisons": ("Comparisons of this state with the peers'.", node.comparisons.rounds),
        "telegraft_server_state_comparison_seconds": ("Time spent reading only for them.", node.comparisons.seconds),
        "telegraft_server_state_rebuilds": ("Diverged states rebuilt.", applier.rebuilds + node.startup_rebuilds),
        "telegraft_server_snapshot_sent_bytes": ("Snapshot bytes sent.", node.transfers.sent_bytes),
        "telegraft_server_snapshot_received_bytes": ("Snapshot bytes received.", node.transfers.received_bytes),
        "telegraft_server_messages_told": ("Messages queued for subscribers.", node.subscriptions.delivered),
        "telegraft_server_listeners_behind": ("Times a subscriber fell behind.", node.subscriptions.fallen_behind),
        "telegraft_server_log_lines_dropped": ("Lines that standard error did not take.", ERROR.lost),
        "telegraft_push_requests_accepted": ("Pushes that a push service accepted.", node.push.sent),
        "telegraft_push_requests_failed": ("Pushes that got another response, or none.", node.push.failed),
        "telegraft_push_notifications_abandoned": ("Failed pushes that are not retried.", node.push.abandoned),
        "telegraft_push_subscriptions_dropped": ("Subscriptions dropped after a 404 or 410.", node.push.dropped),
        "telegraft_disk_wal_write_bytes": ("Payload of entries written to the log.", persistence.written_bytes),
    }  # fmt: skip

    gauges = {
        "telegraft_server_has_leader": ("1 if this node knows a leader.", int(raft.leader_id != 0)),
        "telegraft_server_is_leader": ("1 if this node is the leader.", int(raft.role == "leader")),
        "telegraft_server_is_learner": ("1 if this node is a learner.", int(status.membership == "learner")),
        "telegraft_server_is_superseded": (
            "1 if another data directory has superseded this node: replace it.",
            int(status.membership == "superseded"),
        ),
        "telegraft_disk_full": ("1 while writes are blocked by a full disk.", int(node.disk_full)),
        "telegraft_server_clock_offset_seconds": (
            "How far this node's clock is ahead of the median of the voters' clocks.",
            node.clock_offset_ms / 1000,
        ),
        "telegraft_server_term": ("The term of this node.", raft.term),
        "telegraft_server_commit_index": ("The commit index.", raft.commit_index),
        "telegraft_server_applied_index": ("The applied index.", status.applied_index),
        "telegraft_server_proposals_pending": ("Entries in the log and not committed.", raft.uncommitted_entries),
        "telegraft_server_apply_backlog": ("Committed entries to be applied.", applier.backlog),
        "telegraft_server_search_backlog": ("Messages to be indexed for search (estimate).", node.search_backlog),
        "telegraft_server_open_requests": ("Requests in progress.", node.requests.open),
        "telegraft_server_listeners": ("Current subscribers.", node.subscriptions.subscribers),
        "telegraft_server_snapshot_index": ("Last index in the newest snapshot.", snapshots.newest_index),
        "telegraft_server_snapshot_bytes": ("Size of the newest snapshot.", snapshots.newest_bytes),
        "telegraft_server_snapshot_seconds": ("Duration of the last snapshot.", snapshots.last_seconds),
        "telegraft_server_state_comparison_age_seconds": (
            "Time since the last comparison of states, or else since the start.",
            node.comparisons.age_s,
        ),
        "telegraft_server_state_comparison_interval_seconds": (
            "Current time between periodic comparisons.",
            node.comparisons.interval_s,
        ),
        "telegraft_server_configuration_index": ("Index of the current configuration.", raft.configuration_index),
        "telegraft_server_files": ("Stored files and unsent uploads.", node.machine.files),
        "telegraft_server_file_used_bytes": ("Bytes of files and uploads.", node.machine.file_bytes),
        "telegraft_server_file_quota_bytes": ("This node's quota for files; 0 if they are off.", node.file_quota_bytes),
        "telegraft_server_file_effective_quota_bytes": (
            "The quota for files that this node's disk allows. The leader's is in effect.",
            node.effective_file_quota_bytes,
        ),
        "telegraft_push_subscriptions": ("Push subscriptions; 0 except on the leader.", node.push.subscriptions),
        "telegraft_push_subscriptions_unusable": ("Those that the leader's options rule out.", node.push.unusable),
        "telegraft_disk_wal_bytes": ("Bytes in the segments of the log.", persistence.log.bytes),
        "telegraft_disk_state_bytes": ("Bytes of the state machine's file.", node.machine.database_bytes),
    }  # fmt: skip

    for family, values in ((CounterMetricFamily, counters), (GaugeMetricFamily, gauges)):
        grouped = {name: (help_text, {GROUP: value}) for name, (help_text, value) in values.items()}
        yield from labeled(family, "group", grouped)

    alarms = {"telegraft_server_alarm": ("1 for each active alarm of this node.", dict.fromkeys(status.alarms, 1))}
    yield from labeled(GaugeMetricFamily, "alarm", alarms)
    last_result = status.comparison.result if status.comparison else None
    results = {result: int(result == last_result) for result in get_args(ComparisonResult)}
    comparison = {"telegraft_server_state_comparison_result": ("1 for the result of the last comparison.", results)}
    yield from labeled(GaugeMetricFamily, "result", comparison)

    copy_bytes = dict.fromkeys(ALL_CAUSES, 0)
    for copy in status.safety_copies:
        copy_bytes[copy.cause] += copy.size_bytes
    copies = {"telegraft_disk_safety_copy_bytes": ("Bytes that repairs and operators have set aside.", copy_bytes)}
    yield from labeled(GaugeMetricFamily, "cause", copies)

    yield _syncs(node)
    writes = SummaryMetricFamily(
        "telegraft_server_write_duration_seconds",
        "Write latency at the leader, from arrival until applied; sampled a few times per second.",
        labels=("group",),
    )
    writes.add_metric((GROUP,), driver.measured_writes, driver.measured_writes_seconds)
    yield writes


def _info(status: NodeStatus) -> Iterator[Metric]:
    """Yield the constant metrics whose labels give the node's version and identity."""
    build = {"version": status.version, "python_version": platform.python_version()}
    identity = {"cluster_name": status.cluster, "node_id": str(status.node_id)}
    for name, help_text, labels in (
        ("telegraft_build_info", "The versions of Telegraft and Python; always 1.", build),
        ("telegraft_server_info", "The cluster and id of this node; always 1.", identity),
    ):
        metric = GaugeMetricFamily(name, help_text, labels=tuple(labels))
        metric.add_metric(tuple(labels.values()), 1)
        yield metric


def _certificates(status: NodeStatus) -> Iterator[Metric]:
    days = {} if status.certificate_days is None else {GROUP: status.certificate_days}
    gauges = {
        "telegraft_server_certificate_remaining_seconds": (
            "Time until the earliest certificate expiry, rounded down to whole days; reported only with TLS.",
            {group: left * DAY_S for group, left in days.items()},
        ),
        "telegraft_server_certificate_days": ("Days until the earliest certificate expiry; only with TLS.", days),
    }
    yield from labeled(GaugeMetricFamily, "group", gauges)


def _syncs(node: ChatStatistics) -> Metric:
    histogram = HistogramMetricFamily(
        "telegraft_disk_wal_fsync_duration_seconds", "Time to write and sync a log frame.", labels=("group",)
    )
    bounds = (*map(str, SYNC_BUCKETS_S), "+Inf")
    buckets = list(zip(bounds, accumulate(node.persistence.sync_counts), strict=True))
    histogram.add_metric((GROUP,), buckets, node.persistence.sync_seconds)
    return histogram


def _peers(node: ChatStatistics, network: NetworkStatistics) -> Iterator[Metric]:
    """Yield the connection and replication metrics of each peer."""
    members = node.raft.peers.items()
    links = network.links.items()
    sent = {peer: link.sent_bytes for peer, link in links}
    dropped = {peer: link.dropped_messages for peer, link in links}
    counters = {
        "telegraft_network_refused_streams": (
            "Streams rejected because of the peer's data directory or its version. The log has the reason.",
            dict.fromkeys(network.links, 0) | node.peer_verifier.refused,
        ),
        "telegraft_network_peer_sent_bytes": ("Bytes sent to a peer.", sent),
        "telegraft_network_peer_received_bytes": ("Bytes received from a peer.", network.received_bytes),
        "telegraft_network_peer_dropped_messages": ("Messages that could not be sent to a peer.", dropped),
    }

    gauges = {
        "telegraft_network_active_peers": (
            "1 while the peer is connected.",
            {peer: int(link.connected) for peer, link in links},
        ),
        "telegraft_server_member_is_reachable": (
            "1 if a member answers the leader's heartbeats; reported only by the leader, also for itself.",
            {peer: int(bool(health.reachable)) for peer, health in node.members.items()},
        ),
        "telegraft_server_member_is_lagging": (
            "1 if a reachable member does not keep up with the log; reported only by the leader, also for itself.",
            {peer: int(health.state == "lagging") for peer, health in node.members.items()},
        ),
        "telegraft_server_member_behind_entries": (
            "A member's replication lag in entries; reported only by the leader.",
            {peer: node.raft.last_index - progress.match + progress.backlog for peer, progress in members},
        ),
        "telegraft_server_member_has_lost_entries": (
            "1 if a member has lost acknowledged entries and awaits its repair; reported only by the leader.",
            {peer: int(progress.has_lost) for peer, progress in members},
        ),
    }

    yield from labeled(CounterMetricFamily, "peer", counters)
    yield from labeled(GaugeMetricFamily, "peer", gauges)


def _clients(http: HttpCounters) -> Iterator[Metric]:
    """Yield the metrics of the HTTP server's connections and responses."""
    counters = {
        "telegraft_http_connections": ("Connections accepted.", http.connections),
        "telegraft_http_refused_connections": ("Connections refused at the limit.", http.refused_connections),
        "telegraft_http_evicted_connections": ("Idle connections evicted.", http.evicted_connections),
        "telegraft_http_stalled_connections": ("Connections closed for not reading.", http.stalled_connections),
        "telegraft_http_failed_connections": ("Connections closed by internal errors.", http.failed_connections),
    }

    gauges = {
        "telegraft_http_open_connections": ("Connections open now.", http.open_connections),
        "telegraft_http_max_connections": ("The connection limit.", http.connections_max),
        "telegraft_http_address_open_connections": (
            "The highest number of open connections from one client address.",
            http.address_connections,
        ),
        "telegraft_http_address_max_connections": (
            "The connection limit per client address.",
            http.address_connections_max,
        ),
        "telegraft_http_open_requests": ("Requests in progress, including this scrape.", http.open_requests),
    }

    for name, (help_text, count) in counters.items():
        yield CounterMetricFamily(name, help_text, value=count)
    for name, (help_text, value) in gauges.items():
        yield GaugeMetricFamily(name, help_text, value=value)
    by_status = {status: http.responses.get(status, 0) for status in sorted({*INITIAL_STATUSES, *http.responses})}
    responses = ("Responses, by status.", by_status)
    yield from labeled(CounterMetricFamily, "status", {"telegraft_http_requests": responses})


def labeled(family: Family, label: str, metrics: Mapping[str, tuple[str, Mapping[Any, float]]]) -> Iterator[Metric]:
    """Yield a Prometheus metric for each item of ``metrics``, which maps name -> (help text, {label value: sample})."""
    for name, (help_text, values) in metrics.items():
        metric = family(name, help_text, labels=(label,))
        for value, number in values.items():
            metric.add_metric((str(value),), number)
        yield metric


def metrics_of(
    node: Callable[[], ChatStatistics],
    network: Callable[[], NetworkStatistics],
    status: Callable[[], NodeStatus],
    http: Callable[[], HttpCounters],
    proc_dir: str = "/proc",
) -> Callable[[], bytes]:
    """Return a function that renders the body of ``GET /metrics`` from the components' current statistics."""

    class NodeCollector(Collector):
        def collect(self) -> list[Metric]:
            statistics = node()
            node_status = status()
            return [
                *_info(node_status),
                *_node(statistics, node_status),
                *_certificates(node_status),
                *_peers(statistics, network()),
                *_clients(http()),
            ]

    registry = CollectorRegistry()
    registry.register(NodeCollector())
    ProcessCollector(proc=proc_dir, registry=registry)
    return lambda: generate_latest(registry)
