"""A wrong state is rebuilt from a peer exactly once, whatever disturbs that. No other state is replaced."""

from itertools import count
from random import Random

import pytest
import trio
from msgspec.structs import replace

from telegraft.impl.node.alarms import DISPUTED
from telegraft.impl.node.comparison.rounds import COMPARISON_KIND, MIN_PAUSE_S, MIN_PEER_TIMEOUT_S
from telegraft.impl.node.integrity.rebuild import CHUNK_KIND, FETCH_KIND
from telegraft.impl.node.integrity.tests.summing_cluster import (
    DELIVERY_S,
    PADDING,
    SLACK_S,
    SNAPSHOT_ENTRIES,
    Unreadable,
    summing,
)
from telegraft.impl.node.tests.scripted_cluster import altering, delaying, direct, losing, until

pytestmark = pytest.mark.long


async def test_each_kind_of_damage_is_repaired_at_once_although_chunks_arrive_twice(tmp_path, virtual_clock):
    async with summing(tmp_path) as (cluster, leader, follower, other):
        for odd, unreadable_at in ((follower, "open"), (follower, "export"), (follower, "verify"), (leader, "")):
            await cluster.write()
            cluster.set_routes(delaying(CHUNK_KIND, 0.001, 0.003))
            odd.damage(unreadable_at)
            assert await other.compare() == {odd: "diverged"}
            await until(lambda odd=odd: odd.rebuilds, SLACK_S)
            await until(lambda odd=odd: odd.serves, SLACK_S)

            (index,) = odd.rebuilds
            assert odd.raft.snapshots.newest.base.index >= index
            odd.rebuilds.clear()
            await cluster.recover()


async def silent_source(odd):
    """The first peer that is asked for its snapshot never gets a request."""
    asked = []

    def alter(message):
        asked.append(message.target)
        return [] if message.target == asked[0] else direct(message)

    odd.route = altering([FETCH_KIND], alter)


async def slow_chunks(odd):
    """The whole transfer takes longer than the wait for one chunk may, and writes go on."""
    odd.cluster.set_routes(delaying(CHUNK_KIND, 0.4 * MIN_PEER_TIMEOUT_S))
    await trio.sleep(0.7 * MIN_PEER_TIMEOUT_S)
    await odd.cluster.write(SNAPSHOT_ENTRIES + 1)


async def bad_chunks(odd):
    """One chunk is malformed, and a later one has wrong data."""
    numbers = count()

    def alter(message):
        bodies = {0: message.body[:-1], 2: message.body.replace(b"    ", b"  ? ")}
        return direct(replace(message, body=bodies.get(next(numbers), message.body)))

    odd.cluster.set_routes(altering([CHUNK_KIND], alter))


async def full_disk(odd):
    """There is no space for the marker, then none for the download, and then none for its copy."""
    used_bytes = odd.disk.used_bytes
    for room_bytes in (0, 500, 1300):
        odd.disk.capacity_bytes = used_bytes + room_bytes
        rounds = len(odd.state.verified_s)
        await trio.sleep(1.5 * MIN_PAUSE_S)
        assert len(odd.state.verified_s) - rounds <= 4, "failed rebuilds are repeated without a pause"
    odd.disk.capacity_bytes = None


async def restart(odd):
    odd.route = losing(FETCH_KIND)
    await until(lambda: odd.has_marker, SLACK_S)
    odd.kill()
    odd.route = direct
    await odd.cluster.start(odd.node_id)
    await until(lambda: odd.state.verified_s, 2 * SLACK_S)
    await until(lambda: odd.rebuilds, SLACK_S)


async def lost_confirmation(odd):
    odd.route = altering([COMPARISON_KIND], lambda message: [] if odd.rebuilds else direct(message))
    await trio.sleep(2 * MIN_PEER_TIMEOUT_S + SLACK_S)
    assert not odd.serves


async def lossy_links(odd):
    cluster = odd.cluster
    random = Random(1)
    kinds = (COMPARISON_KIND, FETCH_KIND, CHUNK_KIND)
    cluster.set_routes(altering(kinds, lambda message: direct(message) if random.random() < 0.75 else []))
    async with trio.open_nursery() as nursery:
        for _ in range(15):
            nursery.start_soon(cluster.machines[random.randint(1, 3)].compare)
            await cluster.write(3)
            await trio.sleep(0.25)
        cluster.set_routes(direct)


@pytest.mark.parametrize(
    "fault", [silent_source, slow_chunks, bad_chunks, full_disk, restart, lost_confirmation, lossy_links]
)
async def test_wrong_state_is_rebuilt_once_under_a_fault(fault, tmp_path, virtual_clock):
    async with summing(tmp_path) as (cluster, leader, odd, _):
        await cluster.write()
        await cluster.slow_down(0.03)  # so that no periodic round helps
        odd.damage()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(fault, odd)
            await leader.compare()
        await until(lambda: not odd.is_wrong, 40)
    assert len(odd.rebuilds) == 1, "a second rebuild loses the state that was set aside"


async def test_wrong_state_is_rebuilt_although_every_peer_takes_long_to_begin_sending(tmp_path, virtual_clock):
    async with summing(tmp_path) as (cluster, leader, odd, _):
        cluster.set_routes(delaying(CHUNK_KIND, 2 * MIN_PEER_TIMEOUT_S))
        odd.damage()
        await leader.compare()
        await until(lambda: odd.rebuilds, 40)


async def test_peer_whose_snapshot_is_damaged_sends_a_new_one(tmp_path, virtual_clock):
    async with summing(tmp_path) as (cluster, leader, odd, other):
        for peer in (leader, other):
            snapshot = await peer.call(peer.raft.snapshotter.take)
            await trio.sleep(DELIVERY_S)
            peer.disk.flip_bit(snapshot.path, peer.disk.read_file(snapshot.path).index(PADDING), 0)
        odd.damage()
        assert await leader.compare() == {odd: "diverged"}
        await until(lambda: odd.rebuilds, 2 * MIN_PEER_TIMEOUT_S)
        await cluster.write(SNAPSHOT_ENTRIES)  # replaces the other damaged snapshot


async def test_two_voters_that_differ_keep_comparing_and_take_no_snapshot(tmp_path, virtual_clock):
    async with summing(tmp_path) as (cluster, leader, follower, absent):
        disputed = {leader: "disputed", follower: "disputed", absent: "unconfirmed"}
        absent.exports.abandons = 1000
        follower.damage()
        assert await leader.compare() == disputed
        assert absent.exports.abandons == 999, "a dispute is reported without further attempts"

        absent.kill()
        rounds = len(leader.state.verified_s)
        await cluster.write(SNAPSHOT_ENTRIES)
        await trio.sleep(MIN_PAUSE_S + SLACK_S)
        assert len(leader.state.verified_s) == rounds + 1
        assert await follower.compare() == disputed
        for machine in (leader, follower):
            assert DISPUTED in machine.raft.alarms
            assert machine.raft.snapshots.newest is None


async def test_unreadable_state_stops_its_node_if_no_majority_has_another(tmp_path, virtual_clock):
    async with summing(tmp_path) as (_, leader, follower, absent):
        absent.kill()
        await trio.sleep(SLACK_S)
        follower.may_exit = True
        follower.damage("verify")
        await leader.compare()
        await until(lambda: isinstance(follower.exit_error, Unreadable), SLACK_S)


async def test_equal_state_with_other_bytes_is_confirmed_and_stored(tmp_path, virtual_clock):
    async with summing(tmp_path) as (_, _, odd, _):
        odd.state.content = replace(odd.state.content, layout=1)
        assert await odd.compare() == {}
        await odd.call(odd.raft.snapshotter.take)
        assert odd.stored_content().layout == 1
        assert not odd.rebuilds
