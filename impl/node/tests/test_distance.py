"""Complete nodes on long and slow links, with the production timeouts."""

import re
from dataclasses import replace
from itertools import count, permutations

import pytest
import trio

from telegraft.dev.sizes import sampled
from telegraft.harness.simulation.cluster.machines import SIMULATED_LIMITS
from telegraft.harness.simulation.runtime.links import Link
from telegraft.impl.node.integrity.tests import summing_cluster
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import direct, until
from telegraft.impl.node.tests.snapshotting import files
from telegraft.impl.raft.messages import AppendEntries, ReadIndex
from telegraft.impl.raft.window import Window
from telegraft.impl.runtime.sockets.socket_progress import PathStatistics
from telegraft.impl.transport.framing import Ping
from telegraft.impl.transport.stream import DirectStream

pytestmark = pytest.mark.long


def leaders_seen(cluster):
    return [node.statistics().driver.leader_changes for node in cluster.nodes.values()]


async def test_pings_keep_the_leader_while_messages_are_held_up(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        machines = await chat.cluster.by_role()
        await trio.sleep(0.5)
        before = leaders_seen(chat.cluster)

        for machine in machines:
            machine.route = lambda message: direct(message) if type(message) is Ping else []
        await trio.sleep(2.0)
        assert all(machine.node.status().leader_id for machine in machines)
        assert leaders_seen(chat.cluster) == before

        await trio.sleep(2.0)
        assert not any(machine.node.status().leader_id for machine in machines), "pings alone keep no leader"


def routes_between(*machines):
    return list(permutations([machine.host for machine in machines], 2))


def links_of(node, machines):
    return [route for route in routes_between(*machines) if node.host in route]


async def send_large(chat, machine):
    await machine.execute(chat.new_message("tea " * 800), timeout_s=0.01)


@sampled("15-3")
@pytest.mark.parametrize(("election_ticks", "within_s"), [(15, 3), (30, 6), (75, 12)])  # of 20 ms
async def test_a_leader_whose_large_writes_vanish_is_replaced_until_its_links_work(
    election_ticks, within_s, tmp_path, virtual_clock
):
    async with chatting(tmp_path, election_ticks=election_ticks) as chat:
        machines = await chat.cluster.by_role()
        leader, *others = machines
        await trio.sleep(0.5)

        with chat.cluster.network.black_hole(links_of(leader, machines)):
            await send_large(chat, leader)
            with trio.fail_after(within_s):
                await until(lambda: leader.node.status().refuses_reads)
                assert leader.node.status().role == "leader"
                await until(lambda: any(other.node.status().role == "leader" for other in others))
                assert (await others[0].execute(chat.new_message())).message_id

            term = others[0].node.status().term
            await trio.sleep(6)
            assert others[0].node.status().term == term
            response = await leader.http("GET", "/readyz")
            assert (response.status_code, response.json()["reason"]) == (503, "link-stalled")
            assert all(f"to node {other.node_id}" in response.text for other in others)

        await until(lambda: not leader.node.status().refuses_reads, within_s=within_s + 3)


async def test_a_leader_gives_way_if_large_requests_hold_up_the_answers_of_its_followers(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        leader, *others = await chat.cluster.by_role()
        await trio.sleep(0.5)
        with chat.cluster.network.black_hole([(other.host, leader.host) for other in others]):
            for other in others:
                await send_large(chat, other)
            await until(lambda: any(other.node.status().role == "leader" for other in others), within_s=3)
            await trio.sleep(6)
            assert "link-stalled" in leader.node.status().alarms


async def test_a_node_that_gave_way_passes_on_the_entries_that_only_it_has(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        stalled, *others = await chat.cluster.by_role()
        with chat.cluster.network.black_hole([(stalled.host, other.host) for other in others]):
            await send_large(chat, stalled)
            await trio.sleep(8)
            behind, leader = sorted(others, key=lambda other: other.node.status().role == "leader")
            with behind.isolated():
                assert (await leader.execute(chat.new_message())).message_id
                await chat.cluster.stop(leader.node_id)

            await until(lambda: behind.node.status().role == "leader", within_s=6)
            assert (await behind.execute(chat.new_message("tea " * 800))).message_id


async def test_a_bad_link_to_the_only_other_voter_causes_no_elections(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        leader, follower, stopped = await chat.cluster.by_role()
        await chat.cluster.stop(stopped.node_id)
        term = leader.node.status().term
        with chat.cluster.network.black_hole(routes_between(leader, follower)):
            await send_large(chat, leader)
            await trio.sleep(15)
            assert (leader.node.status().term, [*leader.node.status().alarms]) == (term, ["link-stalled"])
        await until(lambda: leader.node.status().role == "leader" and not leader.node.status().alarms, within_s=6)


async def test_elections_become_rare_if_probes_miss_the_fault(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        leader, follower, stopped = await chat.cluster.by_role()
        await chat.cluster.stop(stopped.node_id)
        term = leader.node.status().term

        def drops_entries(message):
            has_command = type(message) is AppendEntries and any(entry.payload for entry in message.entries)
            return [] if has_command else direct(message)

        leader.route = follower.route = drops_entries
        await send_large(chat, leader)
        await trio.sleep(40)
        assert 1 <= leader.node.status().term - term <= 4


async def test_a_round_trip_beyond_the_timeout_raises_an_alarm_until_it_is_short_again(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        chat.cluster.set_links(Link(round_trip_s=0.7))
        await chat.cluster.stop(chat.leader_id)
        nodes = chat.cluster.nodes.values()
        await until(lambda: all(node.status().alarms for node in nodes), within_s=10)
        for node in nodes:
            assert re.search(r"takes 7\d\d ms.*election_ticks = 3\d0 ", node.status().alarms["long-round-trip"])

        chat.cluster.set_links(Link(round_trip_s=0.2))
        await until(lambda: not any(node.status().alarms for node in nodes), within_s=4)


@pytest.mark.parametrize("lost", ["all its messages", "requests", "entries"])
async def test_a_follower_that_hears_its_leader_but_cannot_read_is_not_ready(lost, tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        leader, follower, _ = await chat.cluster.by_role()
        await trio.sleep(0.5)  # for the streams of pings

        def is_lost(message):
            if lost == "all its messages":
                return message.source == follower.node_id
            if lost == "requests":
                return type(message) is ReadIndex
            return type(message) is AppendEntries and message.entries and message.target == follower.node_id

        leader.route = follower.route = lambda message: [] if is_lost(message) else direct(message)
        await chat.post()
        if lost != "all its messages":
            assert (await follower.execute(chat.query, timeout_s=0.1)).reason == "read-timeout"
        await trio.sleep(5.5)
        response = await follower.http("GET", "/readyz")
        assert (response.status_code, response.json()["reason"]) == (503, "read-timeout")
        assert leader.node.statistics().members[follower.node_id].state != "healthy"
        assert follower.node.statistics().raft.pending_reads <= 1, "reads past their deadline are gone"

        leader.route = follower.route = direct
        await trio.sleep(1.0)
        assert (await follower.http("GET", "/readyz")).status_code == 200


async def test_leadership_is_transferred_at_200_ms_with_a_write_in_flight(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        leader, target, _ = await chat.cluster.by_role()
        chat.cluster.set_links(Link(round_trip_s=0.2))
        await leader.execute(chat.new_message(), timeout_s=0.01)
        assert await leader.call(leader.node.transfer, target.node_id, timeout_s=2.0) is None
        assert (await chat.cluster.by_role())[0] is target


async def test_a_transfer_outlasts_backups_and_a_lost_connection(tmp_path, virtual_clock):
    limits = replace(SIMULATED_LIMITS, snapshot_chunk_bytes=100, max_queued_chunks=2, transfer_active_s=1.0)
    async with chatting(tmp_path, limits=limits, keep_entries=0) as chat:
        leader, _, far = await chat.cluster.by_role()
        with far.down():
            await chat.send_many(leader.node, "a", 30)
            size_bytes = len(await leader.backup())
            chat.cluster.set_links(Link(round_trip_s=0.2), distant_node=far.node_id)
        await until(lambda: leader.node.statistics().transfers.sent_bytes > 500)

        for _ in range(3):
            await chat.post()
            await leader.backup()
        assert len(files(chat.cluster, leader.node)) == 2
        leader.raft.on_loss(far.node_id)

        await chat.cluster.by_role()
        assert leader.node.statistics().transfers.sent_bytes <= size_bytes + 300
        await until(lambda: len(files(chat.cluster, leader.node)) == 1, within_s=2)
        assert leader.raft.driver.core.log.base.index == leader.node.statistics().snapshots.newest_index


async def test_an_entry_that_takes_many_election_timeouts_causes_no_election(tmp_path, virtual_clock, monkeypatch):
    monkeypatch.setattr(summing_cluster, "TICKS", {})
    async with summing_cluster.summing(tmp_path) as (cluster, leader, *_):
        cluster.set_links(Link(round_trip_s=0.03, mbit_per_s=0.4))
        term = leader.node.status().term
        entry = bytes(256 << 10)
        assert await leader.call(leader.raft.execute, entry, trio.current_time() + 7) == entry
        assert leader.node.status().term == term


@pytest.mark.parametrize(
    ("link", "outage_s"), [(Link(round_trip_s=0.01, mbit_per_s=2), 3), (Link(round_trip_s=0.2, mbit_per_s=5), 0)]
)
async def test_a_diverged_node_fetches_a_snapshot_once_at_the_speed_of_its_link(
    link, outage_s, tmp_path, virtual_clock, monkeypatch
):
    size_bytes = 2 << 20
    monkeypatch.setattr(summing_cluster, "PADDING", b" " * size_bytes)
    monkeypatch.setattr(summing_cluster, "LIMITS", replace(summing_cluster.LIMITS, snapshot_chunk_bytes=1 << 20))
    async with summing_cluster.summing(tmp_path) as (cluster, leader, other, far):
        cluster.set_links(link, distant_node=far.node_id)
        far.damage()
        await cluster.write()
        await until(lambda: far.files_in("snapshots.fetched"))
        if outage_s:
            await trio.sleep(4)
            with far.isolated():
                await trio.sleep(outage_s)
        await until(lambda: far.rebuilds, within_s=1.3 * size_bytes * 8 / 1e6 / link.mbit_per_s)
        carried = [cluster.network.bottleneck((source.host, far.host)).carried_bytes for source in (leader, other)]
        assert sum(carried) < 1.1 * size_bytes


@pytest.mark.parametrize("transfer", ["from the leader", "fetched"])
async def test_retransmissions_reach_the_window_of_a_snapshot(transfer, tmp_path, virtual_clock, monkeypatch):
    packets = count(1)
    monkeypatch.setattr(DirectStream, "path", lambda _: PathStatistics(0.2, 0.2, next(packets)))
    allowed_ticks = set()
    acknowledge = Window.acknowledge

    def observe(window, end):
        if window.max_link_ticks is None:  # only the windows of appends have that bound
            allowed_ticks.add(window.loss_ticks)
        acknowledge(window, end)

    monkeypatch.setattr(Window, "acknowledge", observe)
    link = Link(round_trip_s=0.2)
    if transfer == "fetched":
        monkeypatch.setattr(summing_cluster, "PADDING", b" " * 2000)
        monkeypatch.setattr(summing_cluster, "LIMITS", replace(summing_cluster.LIMITS, snapshot_chunk_bytes=100))
        async with summing_cluster.summing(tmp_path) as (cluster, _, _, far):
            cluster.set_links(link, distant_node=far.node_id)
            far.damage()
            await cluster.write()
            await until(lambda: far.rebuilds)
    else:
        async with chatting(
            tmp_path, limits=replace(SIMULATED_LIMITS, snapshot_chunk_bytes=100), keep_entries=0
        ) as chat:
            leader, _, far = await chat.cluster.by_role()
            with far.down():
                await chat.send_many(leader.node, "a", 30)
                await leader.backup()
                chat.cluster.set_links(link, distant_node=far.node_id)
            await chat.cluster.by_role()
    assert max(allowed_ticks) > 0


async def test_a_transfer_is_not_repeated_after_another_has_undone_it(tmp_path, virtual_clock):
    async with chatting(tmp_path, limits=replace(SIMULATED_LIMITS, retry_pause_s=1.0)) as chat:
        first, second, _ = await chat.cluster.by_role()
        term = first.node.status().term
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lambda: second.call(second.node.transfer, second.node_id, timeout_s=3.0))
            await trio.sleep(0.3)
            await second.call(second.node.transfer, first.node_id, timeout_s=3.0)
        assert (first.node.status().role, first.node.status().term) == ("leader", term + 2)
