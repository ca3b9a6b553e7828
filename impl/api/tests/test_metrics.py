"""The Prometheus metrics of an active node."""

import pytest
import trio
from msgspec.structs import replace
from prometheus_client.parser import text_string_to_metric_families

from impl.api.metrics import metrics_of
from impl.http.counters import HttpCounters
from impl.node.membership import MembershipStatistics
from impl.node.service import NotDone, OutcomeUnknown
from impl.node.tests.chatting import chatting
from impl.transport.tcp import LinkStatistics, NetworkStatistics


async def test_a_leader_counts(tmp_path, virtual_clock):
    network = NetworkStatistics({2: LinkStatistics(True, 1, 7, 700, 3, 0)}, {2: 900}, 0)
    http = HttpCounters(5, 6, 2, 1, 0, 3, {200: 40, 503: 4}, 7, 4, 1024, 512)
    async with chatting(tmp_path, snapshot_entries=20) as chat:
        leader = chat.leader
        await chat.send_many(leader, "a", 50)
        await chat.cluster.settled()
        leader.certificate_days = lambda: 12
        text = metrics_of(leader.statistics, lambda: network, leader.status, lambda: http)().decode()
    samples = {
        (sample.name, *sample.labels.values()): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }
    assert samples["telegraft_server_has_leader", "0"] == samples["telegraft_server_is_leader", "0"] == 1
    assert samples["telegraft_server_leader_changes_seen_total", "0"] == 1
    assert samples["telegraft_server_proposals_committed_total", "0"] == 53
    assert samples["telegraft_server_proposals_applied_total", "0"] == 53
    assert samples["telegraft_server_snapshots_taken_total", "0"] >= 2
    assert samples["telegraft_server_snapshots_lost_total", "0"] == 0
    assert samples["telegraft_server_writes_applied_total", "0"] == 52, "all but the no-op of the leader"
    assert samples["telegraft_server_open_requests", "0"] == 0
    assert samples["telegraft_disk_wal_fsync_duration_seconds_count", "0"] >= 40
    measured = samples["telegraft_server_write_duration_seconds_count", "0"]
    assert measured >= 1
    assert 0 < samples["telegraft_server_write_duration_seconds_sum", "0"] < measured
    assert samples["telegraft_server_is_superseded", "0"] == samples["telegraft_disk_full", "0"] == 0
    assert samples["telegraft_server_certificate_days", "0"] == 12
    peers = {1, 2, 3} - {leader.config.node_id}
    assert {samples["telegraft_server_member_behind_entries", str(peer)] for peer in peers} == {0}
    assert {samples["telegraft_server_member_has_lost_entries", str(peer)] for peer in peers} == {0}
    assert samples["telegraft_network_peer_sent_bytes_total", "2"] == 700
    assert samples["telegraft_network_peer_received_bytes_total", "2"] == 900
    assert samples[("telegraft_http_open_connections",)] == 5
    assert samples[("telegraft_http_connections_total",)] == 6
    assert samples[("telegraft_http_refused_connections_total",)] == 2
    assert samples[("telegraft_http_evicted_connections_total",)] == 7
    assert samples[("telegraft_http_address_open_connections",)] == 4
    assert samples[("telegraft_http_max_connections",)] == 1024
    assert samples[("telegraft_http_address_max_connections",)] == 512
    assert samples[("telegraft_http_stalled_connections_total",)] == 1
    assert samples[("telegraft_http_failed_connections_total",)] == 0
    assert samples[("telegraft_http_open_requests",)] == 3
    assert samples["telegraft_http_requests_total", "200"] == 40
    assert samples["telegraft_http_requests_total", "503"] == 4


async def test_every_part_of_a_node_counts_its_requests(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        leader = chat.leader
        before = leader.statistics()
        await chat.send_many(leader, "a", 5)
        await chat.texts(leader)
        await chat.texts(leader, consistency="stale")
        view = await leader.cluster(timeout_s=3)
        members, voters = leader.raft.driver.core.configuration.members, leader.raft.driver.core.configuration.voters
        with pytest.raises(NotDone):
            await leader.reconfigure(view.configuration_index + 1, 0, members, voters, timeout_s=3)
        await leader.reconfigure(view.configuration_index, view.configuration_term, members, voters, timeout_s=3)
        after = leader.statistics()
    assert after.requests == replace(before.requests, open=0, failed=before.requests.failed + 1)
    assert after.reads == replace(before.reads, confirmed=before.reads.confirmed + 1, stale=before.reads.stale + 1)
    assert after.writes == replace(before.writes, waiting=0, in_log=0, applied=before.writes.applied + 5)
    assert after.membership == MembershipStatistics(waiting=0, completed=1, refused=1, overtaken=0)


async def test_a_leader_that_is_cut_off_counts_what_it_cannot_answer(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        leader = chat.leader
        applied = leader.statistics().writes.applied
        chat.cluster.isolate(chat.leader_id)
        async with trio.open_nursery() as nursery:

            async def in_vain(request, *arguments):
                with pytest.raises((NotDone, OutcomeUnknown)):
                    await request(leader, *arguments)

            nursery.start_soon(in_vain, chat.send, "x")
            nursery.start_soon(in_vain, chat.texts)
            await trio.sleep(0.1)
            during = leader.statistics()
        after = leader.statistics()
    assert (during.requests.open, during.writes.waiting, during.writes.in_log, during.reads.waiting) == (2, 1, 1, 1)
    assert (after.writes.overtaken, after.writes.applied, after.writes.in_log) == (1, applied, 0)
    assert after.reads.refused >= 1
    assert (after.requests.open, after.requests.failed) == (0, 2)
    assert after.requests.repeated >= 2
