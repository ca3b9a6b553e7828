"""The node's counters as Prometheus reads them, named after etcd's so that dashboards and habits carry over.

Theory of operation
-------------------
Nothing is counted here. The parts of a node have their own counters and return them as frozen records
(``statistics()``); when Prometheus asks, a collector turns these records into samples. Metrics of a Raft group have the
label ``group``, metrics of another node ``peer``, and counts of answers to clients ``status``. The library adds the
resources that the process has used (``process_cpu_seconds_total`` and the like), if the system reports them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
    SummaryMetricFamily,
)
from prometheus_client.registry import Collector

from impl.chat.node.node import ChatStatistics
from impl.http.counters import HttpStatistics
from impl.node.group_commit import SYNC_BUCKETS_S
from impl.node.service import NodeStatus
from impl.transport.tcp import NetworkStatistics

Family = type[CounterMetricFamily | GaugeMetricFamily]

GROUP = "0"
"""One group for each process, so far."""


class NodeCollector(Collector):
    """Samples of one node."""

    def __init__(
        self,
        node: Callable[[], ChatStatistics],
        network: Callable[[], NetworkStatistics],
        status: Callable[[], NodeStatus],
        http: Callable[[], HttpStatistics],
    ) -> None:
        self._node = node
        self._network = network
        self._status = status
        self._http = http

    def collect(self) -> Iterator[Metric]:
        node, status = self._node(), self._status()
        raft = node.raft
        driver, applying, snapshots, persistence = node.driver, node.applying, node.snapshots, node.persistence
        counters = {
            "telegraft_server_leader_changes_seen": ("Leaders that this node has known.", driver.leader_changes),
            "telegraft_server_proposals_committed": ("The commit index.", raft.commit_index),
            "telegraft_server_proposals_applied": ("Entries applied: the applied index.", status.applied_index),
            "telegraft_server_proposals_failed": ("Requests that ended as not done or unknown.", node.requests.failed),
            "telegraft_server_requests_repeated": ("Attempts after the first one.", node.requests.repeated),
            "telegraft_server_read_indexes": ("Read indexes confirmed for queries.", node.reads.confirmed),
            "telegraft_server_read_indexes_failed": ("Reads that could not be confirmed.", node.reads.refused),
            "telegraft_server_stale_reads": ("Queries that asked for no read index.", node.reads.stale),
            "telegraft_server_writes_applied": ("Writes proposed here and carried out.", node.writes.applied),
            "telegraft_server_writes_refused": ("Writes refused before they were in the log.", node.writes.refused),
            "telegraft_server_writes_lost": ("Writes replaced in the log by another leader's.", node.writes.lost),
            "telegraft_server_writes_overtaken": ("Writes in the log when leadership was lost.", node.writes.overtaken),
            "telegraft_server_changes_completed": ("Changes of group or leader done here.", node.membership.completed),
            "telegraft_server_changes_refused": ("Changes of group or leader refused.", node.membership.refused),
            "telegraft_server_changes_overtaken": ("Changes that may still happen.", node.membership.overtaken),
            "telegraft_server_reads": ("Queries answered from this node's state.", applying.queries),
            "telegraft_server_forwarded_requests": ("Requests sent on to the leader.", node.requests.forwarded),
            "telegraft_server_snapshots_taken": ("Snapshots taken here.", snapshots.taken),
            "telegraft_server_snapshots_failed": ("Snapshots given up.", snapshots.failed),
            "telegraft_server_snapshots_lost": ("Newest snapshots found damaged or gone.", snapshots.lost),
            "telegraft_server_snapshots_restored": ("States replaced by a received snapshot.", applying.restored),
            "telegraft_server_snapshot_sent_bytes": ("Pieces of snapshots sent.", node.transfers.sent_bytes),
            "telegraft_server_snapshot_received_bytes": ("Pieces of snapshots stored.", node.transfers.received_bytes),
            "telegraft_server_messages_told": ("Messages put into queues of listeners.", node.feed.delivered),
            "telegraft_server_listeners_behind": ("Times that a listener was too slow.", node.feed.fallen_behind),
            "telegraft_disk_wal_write_bytes": ("Payload of entries written to the log.", persistence.written_bytes),
        }  # fmt: skip
        gauges = {
            "telegraft_server_has_leader": ("1 if this node knows a leader.", int(raft.leader_id != 0)),
            "telegraft_server_is_leader": ("1 if this node leads.", int(raft.role == "leader")),
            "telegraft_server_is_learner": ("1 if this node is a learner.", int(status.membership == "learner")),
            "telegraft_server_is_superseded": (
                "1 if the group knows another data directory as this node: replace it.",
                int(status.membership == "superseded"),
            ),
            "telegraft_server_certificate_days": (
                "Until the first certificate of this node expires; infinite without one.",
                float("inf") if status.certificate_days is None else status.certificate_days,
            ),
            "telegraft_disk_full": ("1 while writes wait for room on the disk.", int(node.disk_full)),
            "telegraft_server_term": ("The term of this node.", raft.term),
            "telegraft_server_proposals_pending": ("Entries in the log and not committed.", raft.uncommitted_entries),
            "telegraft_server_apply_backlog": ("Committed entries to be applied.", applying.backlog),
            "telegraft_server_open_requests": ("Requests in progress.", node.requests.open),
            "telegraft_server_listeners": ("Clients that wait for new messages.", node.feed.listeners),
            "telegraft_server_snapshot_index": ("Where the newest snapshot ends.", snapshots.newest_index),
            "telegraft_server_snapshot_bytes": ("Size of the newest snapshot.", snapshots.newest_bytes),
            "telegraft_server_snapshot_seconds": ("How long the last one took.", snapshots.last_seconds),
            "telegraft_server_configuration_index": ("Of the group as it is.", raft.configuration_index),
            "telegraft_disk_wal_bytes": ("Bytes in the segments of the log.", persistence.log.bytes),
            "telegraft_disk_state_bytes": ("Bytes of the state machine's file.", node.machine.database_bytes),
        }  # fmt: skip
        for family, values in ((CounterMetricFamily, counters), (GaugeMetricFamily, gauges)):
            yield from labelled(
                family, "group", {name: (words, {GROUP: value}) for name, (words, value) in values.items()}
            )
        yield self._syncs(node)
        writes = SummaryMetricFamily(
            "telegraft_server_write_duration_seconds",
            "Writes at the leader, from their arrival until they are applied; some a second are measured.",
            labels=("group",),
        )
        writes.add_metric((GROUP,), driver.measured_writes, driver.measured_writes_seconds)
        yield writes
        yield from self._peers(node)
        yield from self._clients()

    def _syncs(self, node: ChatStatistics) -> Metric:
        histogram = HistogramMetricFamily(
            "telegraft_disk_wal_fsync_duration_seconds", "Writing and syncing one frame of the log.", labels=("group",)
        )
        below = 0
        buckets = []
        for bound, count in zip((*SYNC_BUCKETS_S, None), node.persistence.sync_counts, strict=True):
            below += count
            buckets.append(("+Inf" if bound is None else str(bound), float(below)))
        histogram.add_metric((GROUP,), buckets, node.persistence.sync_seconds)
        return histogram

    def _peers(self, node: ChatStatistics) -> Iterator[Metric]:
        network, members = self._network(), node.raft.peers.items()
        links = network.links.items()
        sent = {peer: link.sent_bytes for peer, link in links}
        dropped = {peer: link.dropped_messages for peer, link in links}
        lost = {peer: int(progress.has_lost) for peer, progress in members}
        counters = {
            "telegraft_network_refused_streams": (
                "Streams of a node whose data directory is not the one that is known: replace that node.",
                node.admission.refused,
            ),
            "telegraft_network_peer_sent_bytes": ("Bytes sent to a peer.", sent),
            "telegraft_network_peer_received_bytes": ("Bytes received from a peer.", network.received_bytes),
            "telegraft_network_peer_dropped_messages": ("Messages that could not be sent to a peer.", dropped),
        }
        gauges = {
            "telegraft_network_active_peers": (
                "1 while a stream to it is up.",
                {peer: int(link.connected) for peer, link in links},
            ),
            "telegraft_server_member_behind_entries": (
                "Entries that a member is not known to hold; told by the leader alone.",
                {peer: node.raft.last_index - progress.match for peer, progress in members},
            ),
            "telegraft_server_member_has_lost_entries": (
                "1 for a member that has lost entries which it had acknowledged: replace it; told by the leader alone.",
                lost,
            ),
        }
        yield from labelled(CounterMetricFamily, "peer", counters)
        yield from labelled(GaugeMetricFamily, "peer", gauges)

    def _clients(self) -> Iterator[Metric]:
        http = self._http()
        counters = {
            "telegraft_http_connections": ("Connections accepted.", http.connections),
            "telegraft_http_refused_connections": ("New ones without a place.", http.refused_connections),
            "telegraft_http_evicted_connections": ("Idle ones closed to make room.", http.evicted_connections),
            "telegraft_http_stalled_connections": ("Given up: the client stopped reading.", http.stalled_connections),
            "telegraft_http_failed_connections": ("Ended by an error of the node's own.", http.failed_connections),
        }
        gauges = {
            "telegraft_http_open_connections": ("Connections open now.", http.open_connections),
            "telegraft_http_max_connections": ("The bound of open connections.", http.connections_max),
            "telegraft_http_address_open_connections": (
                "Connections open now of the client address that has the most.",
                http.address_connections,
            ),
            "telegraft_http_address_max_connections": (
                "The bound of open connections of one client address.",
                http.address_connections_max,
            ),
            "telegraft_http_open_requests": ("Requests in progress, /metrics among them.", http.open_requests),
        }
        for name, (words, count) in counters.items():
            yield CounterMetricFamily(name, words, value=count)
        for name, (words, value) in gauges.items():
            yield GaugeMetricFamily(name, words, value=value)
        answers = ("Requests answered, by status.", dict(sorted(http.answers.items())))
        yield from labelled(CounterMetricFamily, "status", {"telegraft_http_requests": answers})


def labelled(family: Family, label: str, metrics: Mapping[str, tuple[str, Mapping[Any, float]]]) -> Iterator[Metric]:
    """Metrics, each as name -> (description, {value of the label: number})."""
    for name, (words, values) in metrics.items():
        metric = family(name, words, labels=(label,))
        for value, number in values.items():
            metric.add_metric((str(value),), number)
        yield metric


def metrics_of(
    node: Callable[[], ChatStatistics],
    network: Callable[[], NetworkStatistics],
    status: Callable[[], NodeStatus],
    http: Callable[[], HttpStatistics],
) -> Callable[[], bytes]:
    """A function that returns the answer to ``GET /metrics``."""
    registry = CollectorRegistry()
    registry.register(NodeCollector(node, network, status, http))
    ProcessCollector(registry=registry)
    return lambda: generate_latest(registry)
