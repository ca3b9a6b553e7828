"""The Prometheus metrics of an active node."""

import platform
from collections import defaultdict
from itertools import pairwise

import pytest
import trio
from msgspec.structs import replace
from prometheus_client.parser import text_string_to_metric_families

from telegraft.impl.api.metrics import metrics_of
from telegraft.impl.chat.store.snapshots import remove_database
from telegraft.impl.http.counters import HttpCounters
from telegraft.impl.node.membership.changes import MembershipStatistics
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.node.tests.chatting import OFTEN, chatting
from telegraft.impl.runtime.version import version
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.transport.tcp import LinkStatistics, NetworkStatistics


@pytest.mark.long
async def test_leader_reports_its_metrics(tmp_path, virtual_clock):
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
    assert samples["telegraft_server_certificate_remaining_seconds", "0"] == 12 * 86400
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


@pytest.mark.long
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


@pytest.mark.long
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


def scrape(node):
    """The node's samples, by type and then by name and label values."""
    network = NetworkStatistics({2: LinkStatistics(True, 1, 0, 0, 0, 0)}, {}, 0)
    text = metrics_of(node.statistics, lambda: network, node.status, HttpCounters, "/nonexistent")().decode()
    samples = defaultdict(dict)
    for family in text_string_to_metric_families(text):
        samples[family.type] |= {(sample.name, *sample.labels.values()): sample.value for sample in family.samples}
    return samples


def proposals(node):
    counters = scrape(node)["counter"]
    return [counters[f"telegraft_server_proposals_{which}_total", "0"] for which in ("committed", "applied")]


@pytest.mark.long
@pytest.mark.parametrize("loses_state", [False, True])
async def test_counters_start_at_zero_and_do_not_count_the_replay_of_the_log(tmp_path, virtual_clock, loses_state):
    async with chatting(tmp_path) as chat:
        cluster, follower = chat.cluster, chat.followers[0]
        await chat.send_many(chat.leader, "a", 20)
        await cluster.settled()
        database = cluster.nodes[follower].raft.machine.path
        await cluster.crash(follower)
        if loses_state:
            remove_database(RealDisk(), database)
        cluster.isolate(follower)
        await cluster.start(follower)
        node = cluster.nodes[follower]
        assert set(scrape(node)["counter"].values()) == {0}
        cluster.heal()
        await chat.send_many(chat.leader, "b", 3)
        await cluster.settled()
        assert proposals(node) == [3, 3]
        gauges = scrape(node)["gauge"]
        assert gauges["telegraft_server_commit_index", "0"] == gauges["telegraft_server_applied_index", "0"] == 26


@pytest.mark.long
async def test_no_counter_falls_at_a_leader_change_or_a_snapshot_install(tmp_path, virtual_clock):
    async with chatting(tmp_path, **OFTEN) as chat:
        cluster, node = chat.cluster, chat.leader
        await chat.send_many(node, "a", 5)
        seen = []

        async def watch():
            while True:
                samples = scrape(node)
                seen.append(samples["counter"] | samples["histogram"] | samples["summary"])
                await trio.sleep(0.1)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch)
            cluster.isolate(chat.leader_id)
            await trio.sleep(2)
            await chat.send_many(cluster.nodes[chat.followers[0]], "b", 100)
            cluster.heal()
            await cluster.settled()
            await trio.sleep(0.2)
            nursery.cancel_scope.cancel()
    assert seen[-1]["telegraft_server_snapshots_restored_total", "0"] >= 1
    assert [key for old, new in pairwise(seen) for key in old if new[key] < old[key]] == []


@pytest.mark.long
async def test_only_the_leader_reports_which_members_are_reachable(tmp_path, virtual_clock):
    def reachable(node):
        gauges = scrape(node)["gauge"].items()
        return {int(key[1]): value for key, value in gauges if key[0] == "telegraft_server_member_is_reachable"}

    async with chatting(tmp_path) as chat:
        dead, alive = chat.followers
        assert reachable(chat.leader) == {1: 1, 2: 1, 3: 1}
        await chat.cluster.crash(dead)
        await trio.sleep(3)
        assert reachable(chat.leader) == {chat.leader_id: 1, alive: 1, dead: 0}
        assert reachable(chat.cluster.nodes[alive]) == {}


async def test_a_node_names_its_build_and_has_the_series_of_errors_before_the_first_one(tmp_path, virtual_clock):
    async with chatting(tmp_path, count=1) as chat:
        samples = scrape(chat.leader)
        cluster_name = chat.leader.config.cluster
    assert samples["gauge"]["telegraft_build_info", platform.python_version(), version()] == 1
    assert samples["gauge"]["telegraft_server_info", cluster_name, "1"] == 1
    assert {samples["counter"]["telegraft_http_requests_total", status] for status in ("500", "503", "504")} == {0}
    assert samples["counter"]["telegraft_network_refused_streams_total", "2"] == 0
