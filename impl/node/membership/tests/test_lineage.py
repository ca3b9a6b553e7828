"""Members admit each other however far they lag, others are refused, and only the side in the wrong stops serving."""

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st
from structlog.testing import capture_logs
from trio.testing import MockClock

from telegraft.impl.node.tests.directories import INITIAL, LOG_ENTRIES, Cluster, acquaint, log_of, must_clash
from telegraft.impl.raft.messages import Base, Member
from telegraft.impl.tests.budget import examples


@pytest.fixture(params=[False, True], ids=["initial members", "one added"])
async def cluster(request, nursery):
    """A cluster that the test must leave unharmed."""
    with capture_logs():
        cluster = Cluster(nursery)
        cluster.members = await cluster.bootstrap((1, 2, 3))
        if request.param:
            await cluster.add(4)
        yield cluster
        await cluster.check_unharmed()


@pytest.mark.long
@settings(max_examples=examples(15))
@given(st.lists(st.tuples(st.sampled_from(["add", "lose power", "format again"]), st.integers(3, 5)), max_size=8))
def test_members_admit_each_other_and_expose_a_reformatted_node_after_any_history(steps):
    async def main():
        async with trio.open_nursery() as nursery:
            cluster = Cluster(nursery)
            cluster.members = await cluster.bootstrap((1, 2, 3))
            for step, number in steps:
                member = cluster.members[number - 3]
                if step == "add":
                    await cluster.add(number)
                elif step == "lose power":
                    member.lose_power()
                else:
                    stray = cluster.format(Member(member.member.node_id % 3 + 1))
                    await must_clash(member, stray)
                    assert not stray.is_serving
            await cluster.check_unharmed()
            nursery.cancel_scope.cancel()

    with capture_logs():
        trio.run(main, clock=MockClock(autojump_threshold=0))


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_reformatted_member_stops_at_its_first_contact(cluster, is_replaced, autojump_clock):
    if is_replaced:
        await cluster.add(3)
    for member in cluster.others(3):
        stray = cluster.format(Member(3))
        await must_clash(member, stray)
        assert not stray.is_serving


@pytest.mark.parametrize("node_ids", [(3,), (3, 9)])
async def test_empty_cluster_stops_for_good_once_a_real_majority_outnumbers_its_voters(
    cluster, node_ids, autojump_clock
):
    cluster.members[1].log = cluster.members[0].log
    stray, *_ = await cluster.bootstrap(node_ids, log_of(map(Member, node_ids)))
    for witnesses, member in enumerate(cluster.others(3), 1):
        await must_clash(member, stray)
        is_outvoted = 2 * witnesses > len(cluster.members) and witnesses > len(node_ids)
        assert stray.is_serving != is_outvoted
    stray.lose_power()
    assert stray.is_serving != is_outvoted


@pytest.mark.parametrize("entries", [LOG_ENTRIES, LOG_ENTRIES + 1])
async def test_reformatted_majority_stops_for_a_survivor_unless_its_log_is_longer(cluster, entries, autojump_clock):
    for stray in await cluster.bootstrap((2, 3), log_of(INITIAL.configuration.members, entries=entries)):
        await must_clash(cluster.members[0], stray)
        assert stray.is_serving == (entries > LOG_ENTRIES)


async def test_new_node_that_was_formatted_as_an_initial_member_is_foreign(cluster, autojump_clock):
    stray = cluster.format(Member(9), log_of(map(Member, (1, 2, 3, 9))))
    for member in cluster.members[:2]:
        await must_clash(member, stray)
        assert stray.is_serving


@pytest.mark.parametrize("changed_at", [0, 90])
async def test_cluster_and_its_restored_backup_each_serve_their_own_data(cluster, changed_at, autojump_clock):
    restored = log_of([Member(node_id, 77) for node_id in (1, 2, 3)], changed_at)
    for stray in await cluster.bootstrap((2, 3), restored):
        await must_clash(cluster.members[0], stray)
        assert stray.is_serving


async def test_replaced_node_is_refused_even_by_a_lagging_member_and_learns_why(cluster, autojump_clock):
    old = cluster.members[-1]
    successor = await cluster.add(old.member.node_id)
    for member in cluster.others(old.member.node_id):
        await member.must_refuse(old)

    for member in cluster.members[:2]:
        await old.must_admit(member)
    assert old.verifier.reported == (successor.log.configuration_index, successor.member.incarnation)
    await old.must_refuse(await cluster.add(8))  # it cannot tell whether that node is of its cluster


async def test_removed_initial_member_is_not_foreign_and_learns_of_its_removal(cluster, autojump_clock):
    removed = cluster.members.pop(1)
    for member in cluster.members:
        member.log = log_of([directory.member for directory in cluster.members], 50)
    await acquaint([cluster.members[0], removed])
    assert removed.verifier.reported == (50, 0)

    newcomer = await cluster.add(8)
    assert await newcomer.admits(removed)
    assert await removed.admits(newcomer)


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_initial_member_that_starts_late_is_admitted_unless_replaced_or_misconfigured(
    cluster, is_replaced, autojump_clock
):
    cluster.members = await cluster.bootstrap((1, 2))
    leader, follower = cluster.members
    await must_clash(follower, cluster.format(Member(3), log_of(map(Member, (2, 3, 4)))))

    late = cluster.format(Member(3))
    leader.log = log_of([Member(1), Member(2), Member(3, 55 if is_replaced else 1)], 10)
    if is_replaced:
        await must_clash(leader, late)
    else:
        await late.must_admit(leader)
        cluster.members.append(late)
    assert late.is_serving != is_replaced


async def test_listing_a_member_of_another_cluster_does_not_take_it_from_there(cluster, autojump_clock):
    stray, _ = await cluster.bootstrap((8, 9), log_of([Member(node_id, 77) for node_id in range(5, 10)], 10))
    leader = cluster.members[0]
    leader.log = log_of([*leader.log.configuration.members, stray.member], 50)
    await must_clash(leader, stray)


async def test_member_whose_repaired_log_begins_with_other_members_is_admitted(cluster, autojump_clock):
    await cluster.add(8)
    leader, _, repaired, *_ = cluster.members
    repaired.log = log_of(map(Member, (2, 3)))
    await acquaint([repaired, leader])
    repaired.log = leader.log


async def test_new_node_stops_for_a_witness_only_until_it_meets_its_own_member_with_that_id(cluster, autojump_clock):
    new = cluster.format(Member(2))
    await must_clash(cluster.members[0], new)
    assert not new.is_serving
    await new.must_admit(cluster.format(Member(1)))
    assert new.is_serving


@pytest.mark.parametrize("member", [Member(9, 55), Member(3, 0)], ids=["not added", "not formatted"])
async def test_node_that_waits_to_join_is_refused_without_an_alarm(cluster, member, autojump_clock):
    waiting = cluster.format(Member(9, 55), Base())
    waiting.member = member
    await cluster.members[0].must_refuse(waiting, is_reported=False)
    assert cluster.members[0].alarms.details() == {}


async def test_peer_is_admitted_only_once_there_is_space_to_record_it(cluster, autojump_clock):
    first, second = (cluster.format(Member(node_id)) for node_id in (1, 2))
    first.disk.capacity_bytes = 0
    await first.must_refuse(second, is_reported=False)
    first.disk.capacity_bytes = None
    await first.must_admit(second)


async def test_one_of_two_directories_that_race_for_an_id_is_admitted_and_their_majorities_stay_apart(
    cluster, autojump_clock
):
    first, last, *rivals = (cluster.format(Member(node_id)) for node_id in (1, 3, 2, 2))
    async with trio.open_nursery() as nursery:
        for rival in rivals:
            nursery.start_soon(first.admits, rival)
    (loser,) = (rival for rival in rivals if rival.id not in first.recorded)

    first.lose_power()
    await last.must_admit(loser)
    await must_clash(first, last)
