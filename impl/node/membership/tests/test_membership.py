"""Changes of the cluster in virtual time: growing, shrinking, replacing, and directories that are not a member's."""

import math
from pathlib import Path

import pytest
import structlog.testing
import trio
from msgspec import structs

from telegraft.harness.simulation.runtime.network import LinkConditions
from telegraft.impl.node import reasons
from telegraft.impl.node.membership.address_book import QUESTION_KIND
from telegraft.impl.node.membership.changes import (
    Change,
    MembershipStatistics,
    client_urls,
    configured_addresses,
    membership_status,
    peer_addresses,
)
from telegraft.impl.node.membership.member_health import MIN_WAIT_S, POLL_S
from telegraft.impl.node.membership.own_membership import MEMBERSHIP_LOST_MESSAGES
from telegraft.impl.node.membership.peer_verification import MemberAt
from telegraft.impl.node.replication.futures import LeaderChanged
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.node.tests.chatting import OFTEN, chatting
from telegraft.impl.raft import Core, Settings
from telegraft.impl.raft.messages import Base, Configuration, HardState, Member, TimeoutNow
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.storage.identity import FIRST_INCARNATION
from telegraft.impl.transport import tcp
from telegraft.impl.transport.links import LINGER_S


async def until_removed(node):
    with trio.fail_after(5):
        while node.status().membership != "removed":
            await trio.sleep(0.02)


def membership_losses(logged):
    """What nodes have said in the log of the loss of their places, in short."""
    words = {text: place for place, text in MEMBERSHIP_LOST_MESSAGES.items()}
    return [words[line["event"]] for line in logged if line["event"] in words]


@pytest.mark.long
async def test_a_cluster_adds_two_nodes_without_peers_and_removes_two_initial_members(tmp_path, virtual_clock):
    async with chatting(tmp_path, **OFTEN) as chat:
        cluster = chat.cluster
        sent = await chat.send_many(chat.leader, "a", 100)
        for node_id in (4, 5):
            assert (await cluster.join(node_id)).status().membership == "voter"
            sent += await chat.send_many(await cluster.leader(), f"with {node_id}: ", 30)
        # With unequal latencies, the next election could overtake the response of a leader that removes itself.
        cluster.network.conditions = LinkConditions(latency_s=(0.0005, 0.0005))
        for node_id in (1, 2):
            await cluster.change(remove=[node_id], through=cluster.nodes[5])
            await until_removed(cluster.nodes[node_id])
            await cluster.stop(node_id)
        sent += await chat.send_many(cluster.nodes[4], "c", 30)
        await cluster.settled()
        assert await chat.texts(cluster.nodes[5]) == sent
        assert len(set(cluster.digests().values())) == 1
        # Where 3, a founder, is reached, its own streams tell the others.
        assert {node_id: cluster.peers_of(node_id) for node_id in (3, 4, 5)} == {3: {4, 5}, 4: {3, 5}, 5: {3, 4}}


@pytest.mark.long
@pytest.mark.parametrize("linger_s", [LINGER_S, 0.0])
async def test_a_leader_removes_itself_and_transfers_leadership_while_clients_write(
    linger_s, tmp_path, virtual_clock, monkeypatch
):
    """Also where no link lasts longer than it must."""
    async with chatting(tmp_path) as chat:
        cluster, leader, stay = chat.cluster, chat.leader, chat.followers
        monkeypatch.setattr(tcp, "LINGER_S", linger_s)
        term = leader.status().term
        asked_to_take_over, acknowledged = [], []

        def watch(source, message):
            if isinstance(message, TimeoutNow):
                asked_to_take_over.append(source)

        async def write(node_id):
            for number in range(100):
                text = f"{node_id}: {number}"
                await chat.send(cluster.nodes[node_id], text, timeout_s=5.0)
                acknowledged.append(text)

        cluster.observe_send = watch
        async with trio.open_nursery() as nursery:
            for node_id in stay:
                nursery.start_soon(write, node_id)
            await trio.sleep(0.1)
            index = await cluster.change(remove=[chat.leader_id], through=leader)
        assert asked_to_take_over == [chat.leader_id], "its last act is to ask one of the others"
        await until_removed(leader)
        assert leader.status().configuration_index == index
        await cluster.stop(chat.leader_id)
        successor = await cluster.leader()
        assert successor.status().term == term + 1
        assert sorted(await chat.texts(successor)) == sorted(acknowledged)


@pytest.mark.long
async def test_members_keep_their_links_to_a_removed_one_until_that_is_committed(tmp_path, virtual_clock):
    """Until then the leader, which removes itself here, needs their answers."""
    async with chatting(tmp_path) as chat:
        cluster, linked = chat.cluster, []

        def watch(source, _):
            core = cluster.nodes[source].raft.driver.core
            if core.configuration_index > core.commit_index:
                linked.append(cluster.peers_of(source) | {source})

        cluster.observe_send = watch
        await cluster.change(remove=[chat.leader_id], through=chat.leader)
        assert linked
        assert all(nodes == {1, 2, 3} for nodes in linked)


@pytest.mark.long
async def test_only_a_leader_hands_over_at_an_orderly_end(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        started = trio.current_time()
        await chat.cluster.nodes[chat.followers[0]].hand_over(2.0)
        assert trio.current_time() == started

        await chat.leader.hand_over(2.0)
        assert trio.current_time() - started < 0.5
        assert chat.leader.status().leader_id in chat.followers


@pytest.mark.long
async def test_a_leader_that_finds_no_successor_ends_in_time_and_reports_it(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        started = trio.current_time()
        chat.cluster.isolate(chat.leader_id)
        with structlog.testing.capture_logs() as logged:
            await chat.leader.hand_over(0.2)
        assert trio.current_time() <= started + 0.2 + 1e-6
        assert [(line["log_level"], "why" in line) for line in logged] == [("info", True)]


@pytest.mark.long
async def test_every_node_reports_who_leads_and_where_also_after_a_change(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster = chat.cluster

        async def told():
            """By all nodes, as their status has it too."""
            await cluster.settled()
            found = {node.leadership()[1:4] for node in cluster.nodes.values()}
            assert found == {(s.term, s.leader_id, s.leader_url) for s in (n.status() for n in cluster.nodes.values())}
            return found

        term = chat.leader.status().term
        assert await told() == {(term, chat.leader_id, cluster.machines[chat.leader_id].url)}
        members = [cluster.member(node_id) for node_id in (1, 2, 3)]
        moved = tuple(structs.replace(member, url=f"http://moved-{member.node_id}") for member in members)
        view = await chat.leader.cluster(timeout_s=3)
        await chat.leader.reconfigure(view.configuration_index, view.configuration_term, moved, (1, 2, 3), timeout_s=3)
        assert await told() == {(term, chat.leader_id, f"http://moved-{chat.leader_id}")}
        for node in cluster.nodes.values():
            assert set(node.leadership().urls) == {node.config.url, *(member.url for member in moved)}
        successor = chat.followers[0]
        await chat.leader.transfer(successor, timeout_s=3)
        await cluster.leader(among={successor})
        assert await told() == {(term + 1, successor, f"http://moved-{successor}")}


@pytest.mark.long
@pytest.mark.parametrize("allows_plain", [False, True])
async def test_a_member_beyond_loopback_is_added_only_if_plaintext_is_allowed(tmp_path, virtual_clock, allows_plain):
    async with chatting(tmp_path, peer_allow_plain=allows_plain) as chat:
        leader = chat.leader
        members = (*map(chat.cluster.member, (1, 2, 3)), Member(4, 7, peer="10.0.0.4:9101"))
        view = await leader.cluster(timeout_s=3)
        adding = leader.reconfigure(view.configuration_index, view.configuration_term, members, (1, 2, 3), timeout_s=3)
        if allows_plain:
            await adding
        else:
            with pytest.raises(NotDone, match="peer_allow_plain"):
                await adding
        assert len((await leader.cluster(timeout_s=3)).members) == 3 + allows_plain


async def test_a_member_with_a_malformed_address_is_refused(tmp_path, virtual_clock):
    async with chatting(tmp_path, peer_allow_plain=True) as chat:
        members = (*map(chat.cluster.member, (1, 2, 3)), Member(4, 7, peer="nowhere"))
        view = await chat.leader.cluster(timeout_s=3)
        expected = view.configuration_index, view.configuration_term
        with pytest.raises(NotDone, match="not an address"):
            await chat.leader.reconfigure(*expected, members, (1, 2, 3), timeout_s=3)


async def test_a_change_names_the_term_of_the_one_before(tmp_path, virtual_clock):
    """Two leaders may have changed the cluster at the same index: only one of the changes was committed."""
    async with chatting(tmp_path) as chat:
        leader, members = chat.leader, tuple(map(chat.cluster.member, (1, 2, 3)))
        view = await leader.cluster(timeout_s=3)
        await leader.reconfigure(view.configuration_index, view.configuration_term, members, (1, 2, 3), timeout_s=3)
        view = await leader.cluster(timeout_s=3)
        assert view.configuration_term == leader.status().term
        with pytest.raises(NotDone):
            await leader.reconfigure(
                view.configuration_index, view.configuration_term + 1, members, (1, 2, 3), timeout_s=3
            )


@pytest.mark.long
async def test_a_snapshot_between_a_view_and_a_change_causes_no_conflict(tmp_path, virtual_clock):
    async with chatting(tmp_path, **OFTEN) as chat:
        leader, members = chat.leader, tuple(map(chat.cluster.member, (1, 2, 3)))
        await chat.cluster.change()
        view = await leader.cluster(timeout_s=3)
        await chat.send_many(leader, "a", 100)
        assert view.configuration_term
        assert not (await leader.cluster(timeout_s=3)).configuration_term
        await leader.reconfigure(view.configuration_index, view.configuration_term, members, (1, 2, 3), timeout_s=3)


@pytest.mark.long
async def test_a_joined_leader_asks_for_the_address_of_a_member_that_missed_the_join(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster, stale, questions = chat.cluster, min(chat.followers), []
        cluster.observe_send = lambda _, sent: getattr(sent, "kind", 0) == QUESTION_KIND and questions.append(sent)
        await cluster.stop(stale)
        await cluster.join(4)
        await chat.leader.transfer(4, timeout_s=3)
        await cluster.leader(among={4})
        await cluster.start(stale)
        await cluster.settled()
        assert {question.source for question in questions} == {4}
        questions.clear()
        await trio.sleep(2)
        assert not questions


@pytest.mark.long
async def test_leader_counts_each_request_once_by_its_outcome(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        membership = chat.leader.raft.membership
        index = await chat.cluster.change()
        with pytest.raises(NotDone) as refusal:
            await membership.transfer(9, math.inf)
        assert refusal.value.reason == reasons.UNKNOWN_MEMBER
        assert membership.statistics() == MembershipStatistics(completed=1, refused=1)

        chat.cluster.isolate(chat.leader_id)
        change = Change(index, tuple(map(chat.cluster.member, (1, 2, 3))), (1, 2, 3), force=True)
        with pytest.raises(LeaderChanged), trio.fail_after(2):
            await membership.change(change, math.inf)
        assert membership.statistics() == MembershipStatistics(completed=1, refused=1, overtaken=1)

        with pytest.raises(NotDone) as refusal:
            await membership.view(False, math.inf)
        assert refusal.value.reason == reasons.NOT_LEADER


@pytest.mark.long
@pytest.mark.parametrize(("timeout_s", "wait_s"), [(5.0, MIN_WAIT_S), (0.6, 0.3)])
async def test_member_with_a_backlog_is_awaited_but_gets_no_vote_or_leadership(
    timeout_s, wait_s, tmp_path, virtual_clock
):
    async with chatting(tmp_path) as chat:
        membership = chat.leader.raft.membership
        voter, learner = chat.followers
        index = await chat.cluster.change(demote=[learner])
        promotion = Change(index, tuple(map(chat.cluster.member, (1, 2, 3))), (1, 2, 3), force=True)
        for node_id in chat.followers:
            chat.cluster.nodes[node_id].raft.driver.catch_up.is_out_of_service = True
        await trio.sleep(0.2)

        for execute, request, reason in (
            (membership.transfer, voter, reasons.TRANSFER_FAILED),
            (membership.change, promotion, reasons.NOT_CAUGHT_UP),
        ):
            started_s = trio.current_time()
            with pytest.raises(NotDone) as refusal:
                await execute(request, started_s + timeout_s)
            assert refusal.value.reason == reason
            assert trio.current_time() - started_s == pytest.approx(wait_s, abs=2 * POLL_S)
        assert membership.statistics().refused == 2

        chat.cluster.nodes[learner].raft.driver.catch_up.is_out_of_service = False
        assert await membership.change(promotion, trio.current_time() + timeout_s) > index


OWN = 7
OTHER = 8


@pytest.mark.parametrize(
    ("incarnation", "listed", "reported", "was_member", "expected"),
    [
        (OWN, None, MemberAt(0, 0), False, "waiting"),
        (OWN, None, MemberAt(5, OWN), False, "learner"),
        (OWN, OWN, MemberAt(1, 0), False, "voter"),
        (OWN, OWN, MemberAt(2, 0), False, "removed"),
        (OWN, OWN, MemberAt(2, OTHER), False, "superseded"),
        (OWN, OTHER, MemberAt(0, 0), False, "learner"),
        (OWN, OTHER, MemberAt(0, 0), True, "superseded"),
        (FIRST_INCARNATION, OTHER, MemberAt(0, 0), False, "superseded"),
    ],
)
def test_membership_status_follows_the_newest_known_configuration(incarnation, listed, reported, was_member, expected):
    """``listed`` is the incarnation in the node's own log, at index 1. With None, that log is empty."""
    base = Base() if listed is None else Base(1, 1, Configuration((Member(1, listed), Member(2)), (1, 2)), 1)
    core = Core(Settings(1, incarnation=incarnation), HardState(1, 0), [], base.index, base, base if listed else None)
    assert membership_status(core, reported, superseded=False, was_member=was_member) == expected
    assert membership_status(core, reported, superseded=True, was_member=was_member) == "superseded"


# --- directories that are not a member's -----------------------------------------------------------------------------


@pytest.mark.long
async def test_a_node_that_lost_its_disk_counts_again_once_it_was_removed_and_added(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster, (wiped, other) = chat.cluster, chat.followers
        await cluster.stop(wiped)
        cluster.format(wiped, joins=True)
        node = await cluster.start(wiped)
        await trio.sleep(2.0)
        assert node.status().membership == "waiting"
        await cluster.stop(other)
        with pytest.raises((NotDone, OutcomeUnknown)):  # the leader and a node without a memory are no majority
            await chat.send(chat.leader, "not yet", timeout_s=1.5)
        await cluster.start(other)
        await cluster.leader()
        await cluster.change(remove=[wiped])
        await cluster.change(add=[wiped])
        await trio.sleep(1.0)
        await cluster.change(promote=[wiped])
        await cluster.settled()
        assert node.status().membership == "voter"
        assert len(set(cluster.digests().values())) == 1


@pytest.mark.long
async def test_a_node_that_was_removed_or_replaced_while_it_was_down_learns_it(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster, away = chat.cluster, chat.followers[0]
        machine = cluster.machines[away]
        await cluster.stop(away)
        database = machine.database.read_bytes()
        await cluster.change(remove=[away])
        with structlog.testing.capture_logs() as logged:
            node = await cluster.start(away)
            await trio.sleep(3.0)
        assert node.status().membership == "removed"
        assert membership_losses(logged) == ["removed"]
        await cluster.stop(away)
        disk = machine.disk
        cluster.format(away, joins=True)
        await cluster.start(away)
        await cluster.change(add=[away])
        await cluster.settled()
        await cluster.stop(away)
        machine.disk = disk
        machine.database.write_bytes(database)
        with structlog.testing.capture_logs() as logged:
            node = await cluster.start(away)
            await trio.sleep(3.0)
        assert node.status().membership == "superseded"
        assert membership_losses(logged) == ["superseded"]
        await chat.send(await cluster.leader(), "all the same")


@pytest.mark.long
@pytest.mark.parametrize("replaces", [False, True])
async def test_a_learner_that_lacks_the_entry_that_adds_it_was_not_removed(replaces, tmp_path, virtual_clock):
    """Neither its own configuration lists it, nor that of a peer that lags."""
    async with chatting(tmp_path) as chat:
        cluster, (lagging, replaced) = chat.cluster, chat.followers
        new = replaced if replaces else 4
        await chat.send_many(chat.leader, "a", 10)
        stale_hello = cluster.nodes[lagging].raft.introduce(new)
        if replaces:
            await cluster.stop(new)
            await cluster.change(remove=[new])
        leader = chat.leader.raft.driver.core
        leader.settings = leader.leader._settings = structs.replace(leader.settings, max_entries_per_append=1)
        cluster.format(new)
        core = (await cluster.start(new)).raft.driver.core

        def stop_catching_up(*_):
            if core.log.last_index >= 3:
                cluster.drop_messages_of(new)

        cluster.nodes[new].raft.driver.on_step.append(stop_catching_up)
        await cluster.change(add=[new])
        await trio.sleep(1.0)
        assert cluster.nodes[new].status().membership == "learner"
        await cluster.stop(new)
        cluster.isolate(new)
        with structlog.testing.capture_logs() as logged:
            node = await cluster.start(new)
            assert 3 <= node.status().last_index < 10
            await node.raft.admit(structs.replace(stale_hello, expects=0))
        assert node.status().membership == "learner"
        assert membership_losses(logged) == []


@pytest.mark.long
async def test_a_node_that_joined_and_was_removed_still_knows_it_after_a_restart(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster = chat.cluster
        node = await cluster.join(4)
        await cluster.change(remove=[4])
        await until_removed(node)
        await cluster.stop(4)
        cluster.isolate(4)
        assert (await cluster.start(4)).status().membership == "removed"


@pytest.mark.long
async def test_a_node_that_joined_and_was_removed_still_knows_it_after_compaction(tmp_path, virtual_clock):
    async with chatting(tmp_path, keep_entries=0) as chat:
        cluster = chat.cluster
        node = await cluster.join(4)
        await cluster.change(remove=[4])
        await trio.sleep(2 * LINGER_S)
        await cluster.while_up(4, lambda: node.raft.backups.verified(fresh=True))
        await trio.sleep(1.0)
        assert not any(one.member(4) for one in node.raft.driver.core.log.configurations_since(0))
        assert node.status().membership == "removed"


@pytest.mark.long
async def test_a_reformatted_initial_member_does_not_count_toward_a_majority(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster, (behind, twice), late = chat.cluster, chat.followers, chat.leader_id
        await cluster.stop(behind)
        sent = await chat.send_many(chat.leader, "a", 50)  # held by two of three, one of which is lost
        for node_id in (twice, late):
            await cluster.stop(node_id)
        cluster.format(twice, joins=False)
        cluster.machines[behind].power_off()
        for node_id in (twice, behind):
            await cluster.start(node_id)
        with pytest.raises(trio.TooSlowError):
            await cluster.leader(within_s=10)
        await cluster.start(late)
        leader = await cluster.leader()
        assert leader.config.node_id == late, "it alone holds everything"
        assert await chat.texts(leader) == sent
        await trio.sleep(1.0)
        for node_id in (late, behind):
            assert cluster.nodes[node_id].statistics().peer_verifier.refused[twice] > 0
        assert cluster.nodes[twice].status().membership == "superseded"
        assert not leader.statistics().peer_verifier.superseded
        await cluster.stop(behind)
        with pytest.raises((NotDone, OutcomeUnknown)):
            await chat.send(leader, "not with two of three")


@pytest.mark.long
async def test_members_that_never_met_an_initial_member_know_which_directory_is_its_first(tmp_path, virtual_clock):
    """Those who have met it have told them."""
    async with chatting(tmp_path) as chat:
        cluster, twice = chat.cluster, chat.followers[0]
        cluster.joiners_know_peers = True
        await cluster.stop(twice)
        for node_id in (4, 5):
            await cluster.join(node_id)
        await cluster.settled()
        cluster.format(twice, joins=False)
        await cluster.start(twice)
        minority = {twice, 4, 5}
        cluster.partition(minority)
        await trio.sleep(3.0)  # a leader on this side has stepped down
        with pytest.raises(trio.TooSlowError):
            await cluster.leader(among=minority, within_s=10)


CONFIG = NodeConfig(
    cluster="town",
    node_id=1,
    data_dir=Path("data"),
    http="10.0.0.1:8101",
    peer="10.0.0.1:9101",
    peers={2: "10.0.0.2:9101", 3: "10.0.0.3:9101"},
    peer_urls={2: "http://10.0.0.2:8101", 3: "http://10.0.0.3:8101"},
)


def test_an_initial_member_has_its_configured_address_until_it_moves():
    moved = Member(2, peer="10.0.0.9:9101", url="http://10.0.0.9:8101")
    group = Configuration((Member(1), moved, Member(3)), (1, 2, 3))
    assert peer_addresses(group, CONFIG) == {2: ("10.0.0.9", 9101), 3: ("10.0.0.3", 9101)}
    assert client_urls(group, CONFIG) == {
        1: "http://10.0.0.1:8101",
        2: "http://10.0.0.9:8101",
        3: "http://10.0.0.3:8101",
    }


def test_the_dial_option_overrides_the_replicated_address():
    group = Configuration((Member(1), Member(2, peer="10.0.0.9:9101"), Member(3), Member(4)), (1, 2, 3))
    config = CONFIG.model_copy(update={"dial": {2: "127.0.0.1:7002", 4: "127.0.0.1:7004"}})
    assert peer_addresses(group, config) == {2: ("127.0.0.1", 7002), 3: ("10.0.0.3", 9101), 4: ("127.0.0.1", 7004)}
    config = CONFIG.model_copy(update={"dial": {1: "127.0.0.1:7001", 3: "127.0.0.1:7003"}})
    assert configured_addresses(config) == {2: ("10.0.0.2", 9101), 3: ("127.0.0.1", 7003)}
