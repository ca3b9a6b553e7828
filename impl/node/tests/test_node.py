"""Requests to complete nodes in virtual time: through leaders and followers, across changes of leader, with each of the
three outcomes. A message was *done* if it can be read afterwards."""

from contextlib import nullcontext

import pytest
import trio
import trio.testing

from telegraft.impl.chat.commands import CreateUser, ListChats, Posted, Rejected, Send, SetMuted, UserCreated
from telegraft.impl.chat.store.logical_state import RETENTION_MS
from telegraft.impl.node.requests import request_routing
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster, ask
from telegraft.impl.raft.messages import RequestVote, RequestVoteResponse
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.storage.errors import StorageFailed
from telegraft.model_checks.mutants import injected
from telegraft.model_checks.mutants.node import BUGS

pytestmark = pytest.mark.long


@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.usefixtures("everywhere")
async def test_any_node_serves_writes_and_linearizable_reads(count, tmp_path, virtual_clock):
    async with chatting(tmp_path, count) as chat:
        for number in range(20):
            writer, reader = (chat.cluster.nodes[1 + (number + step) % count] for step in (0, 1))
            assert (await chat.send(writer, f"{number}")).seq == number + 2
            assert (await chat.texts(reader))[-1] == f"{number}"


@pytest.mark.parametrize("asked", [0, 1], ids=["leader", "follower"])
async def test_writes_that_are_sent_together_share_a_sync_and_have_an_outcome_each(asked, tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        node = chat.cluster.nodes[[chat.leader_id, *chat.followers][asked]]
        syncs = chat.leader.statistics().persistence.syncs
        sends = [Send(chat.user, chat.chat, f"t{number}", f"{number}") for number in range(50)]
        sends[20] = Send(chat.user, 404, "t20", "to nobody")
        replies = await node.execute_many(sends, timeout_s=3.0)
        assert replies.pop(20) == Rejected("unknown-chat", 0)
        assert [reply.seq for reply in replies] == list(range(2, 51))
        if node is chat.leader:  # from a follower they may come one by one
            assert chat.leader.statistics().persistence.syncs - syncs <= 2
        assert await chat.texts(node) == [send.text for send in sends if send.chat_id == chat.chat]


async def test_of_writes_that_are_sent_together_each_is_retried_at_the_next_leader(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        for node in (chat.leader, chat.cluster.nodes[chat.followers[0]]):
            leader = await chat.cluster.leader()
            chat.cluster.isolate(leader.config.node_id)
            sends = [Send(chat.user, chat.chat, f"{id(node)} {number}", "x") for number in range(10)]
            outcomes = []

            async def send(node=node, sends=sends, outcomes=outcomes):
                outcomes += await node.execute_many(sends, timeout_s=10.0)

            async with trio.open_nursery() as nursery:
                nursery.start_soon(send)
                await trio.sleep(1.5)
                chat.cluster.heal()
            assert {type(outcome) for outcome in outcomes} == {Posted}
            await chat.cluster.settled()
        assert await chat.texts(chat.leader) == ["x"] * 20


# --- the leader is lost ----------------------------------------------------------------------------------------------


async def stops(chat):
    await chat.cluster.stop(chat.leader_id)


async def falls_silent(chat):
    chat.cluster.isolate(chat.leader_id)


async def loses_outgoing_links(chat):
    """It takes the forwarded write into its log, and can neither commit it nor say so."""
    chat.cluster.dropped |= {(chat.leader_id, follower) for follower in chat.followers}


async def has_a_disk_that_hangs(chat):
    chat.cluster.machines[chat.leader_id].disk_delay_s = 60.0


@pytest.mark.parametrize(
    ("leader", "asked"),
    [(stops, 0), (falls_silent, 0), (loses_outgoing_links, 0), (has_a_disk_that_hangs, 0), (has_a_disk_that_hangs, 1)],
)
async def test_a_write_is_retried_at_the_next_leader(leader, asked, tmp_path, virtual_clock):
    """Whether a follower was asked or the leader itself, and soon after there is a next one."""
    async with chatting(tmp_path) as chat:
        node = (chat.cluster.nodes[chat.followers[0]], chat.leader)[asked]
        await leader(chat)
        started = trio.current_time()
        await chat.send(node, "carried over", timeout_s=30.0)
        assert trio.current_time() - started < 5.0
        assert await chat.texts(chat.cluster.nodes[chat.followers[0]]) == ["carried over"]


async def test_an_interrupted_write_without_a_transaction_id_does_not_undo_a_later_one(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        asked = chat.followers[0]
        node = chat.cluster.nodes[asked]

        async def mute():
            with pytest.raises(OutcomeUnknown, match="lost before it responded"):
                await node.execute(SetMuted(chat.user, chat.chat, True), timeout_s=5.0)

        chat.cluster.dropped.add((chat.leader_id, asked))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(mute)
            await trio.sleep(0.05)
            await chat.leader.execute(SetMuted(chat.user, chat.chat, False), timeout_s=5.0)
            last_index = chat.leader.status().last_index
            chat.cluster.heal()
            node.raft.on_loss(chat.leader_id)
        assert chat.leader.status().last_index == last_index


async def test_a_request_that_waits_for_a_leader_resumes_after_the_election(tmp_path, virtual_clock):
    """Elections that fail in between, from no leader in one term to none in the next, must not orphan it."""
    async with chatting(tmp_path) as chat:
        cluster = chat.cluster
        for seed in range(3):
            for node_id in (2, 3):
                await cluster.stop(node_id)
            await trio.sleep(2)
            done = []

            async def create(seed=seed, done=done):
                assert isinstance(await ask(cluster.nodes[1], CreateUser("t", f"user-{seed}"), 10.0), UserCreated)
                done.append(trio.current_time())

            async with trio.open_nursery() as nursery:
                nursery.start_soon(create)
                await cluster.start(2)
                await cluster.leader()
                elected = trio.current_time()
            assert done[0] - elected < request_routing.LEADER_WAIT_S / 3
            await cluster.start(3)


# --- not done, or unknown --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("timeout_s", [0.1, 1.0], ids=["while it leads", "after it has stepped down"])
async def test_a_write_on_an_isolated_leader_has_an_unknown_outcome(timeout_s, tmp_path, virtual_clock):
    """The others hear it, so the write is done. Reads that wait beside it are refused, which says nothing of it."""
    async with chatting(tmp_path) as chat:
        chat.cluster.dropped |= {(other, chat.leader_id) for other in chat.followers}

        async def read():
            with pytest.raises(NotDone):
                await ask(chat.leader, ListChats(chat.user), timeout_s)

        async with trio.open_nursery() as nursery:
            for _ in range(10):
                nursery.start_soon(read)
            with pytest.raises(OutcomeUnknown):
                await chat.send(chat.leader, "done all the same", timeout_s)
        chat.cluster.heal()
        await chat.cluster.settled()
        assert await chat.texts(chat.leader) == ["done all the same"]


async def test_a_forwarded_write_in_the_log_of_a_leader_that_steps_down_is_unknown(tmp_path, virtual_clock):
    """Both are cut off together, so there is nobody to ask next. Another leader's entries take its place."""
    async with chatting(tmp_path, 5) as chat:
        follower, *others = chat.followers
        chat.cluster.partition({chat.leader_id, follower})

        async def send(text):
            with pytest.raises(OutcomeUnknown):
                await chat.send(chat.cluster.nodes[follower], text)

        async with trio.open_nursery() as nursery:
            for text in ("perhaps", "maybe"):  # in the place of the first comes the new leader's no-op
                nursery.start_soon(send, text)
        assert chat.leader.status().role != "leader"
        await chat.send(await chat.cluster.leader(among=set(others)), "instead")
        chat.cluster.heal()
        await chat.cluster.settled()
        assert chat.leader.statistics().writes.lost == 2
        assert await chat.texts(chat.leader) == ["instead"]


def jump(clock, pause_s):
    """Let time pass while nothing runs, as when the machine of all nodes is suspended."""
    clock.now += pause_s


def after_queuing(node, action):
    """Return a replacement for a driver's ``propose`` that calls ``action`` before the write can leave the queue."""
    propose = node.raft.driver.propose

    def propose_and_act(write):
        propose(write)
        action()

    return propose_and_act


async def test_a_write_that_was_called_not_done_after_a_pause_stays_so(tmp_path, virtual_clock):
    """The machine pauses between the arrival of a write and its proposal, until its time is up: it is withdrawn."""
    async with chatting(tmp_path) as chat:
        chat.leader.raft.driver.propose = after_queuing(chat.leader, lambda: jump(virtual_clock, 0.06))
        not_done = set()
        for number in range(20):
            try:
                await chat.send(chat.leader, f"{number}", timeout_s=0.05)
            except NotDone:
                not_done.add(f"{number}")
            except OutcomeUnknown:
                pass
            await trio.sleep(0.05)
        await chat.cluster.settled()
        assert not_done
        assert not_done.isdisjoint(await chat.texts(await chat.cluster.leader()))


async def test_a_reply_to_the_process_before_a_restart_is_dropped(tmp_path, virtual_clock):
    """A follower forwards a write, loses its power and forwards another one, as many requests on as it was then."""
    async with chatting(tmp_path) as chat:
        cluster, asked = chat.cluster, chat.followers[0]
        cluster.machines[chat.leader_id].disk_delay_s = 0.4
        async with trio.open_nursery() as nursery:

            async def send():
                with pytest.raises(OutcomeUnknown):
                    await cluster.while_up(asked, lambda: chat.send(cluster.nodes[asked], "earlier", 5.0))

            nursery.start_soon(send)
            await trio.sleep(0.1)
            await cluster.crash(asked)
            follower = await cluster.start(asked)
            posted = await chat.send(follower, "later", timeout_s=5.0)
        assert (await chat.texts(follower))[posted.seq - 2] == "later"


@pytest.mark.parametrize("asked", [0, 1], ids=["leader", "follower"])
async def test_a_failed_read_names_the_cause_in_words_that_also_suit_a_write(asked, tmp_path, virtual_clock):
    """A write fails with the error of the read that looks up its token."""
    async with chatting(tmp_path) as chat:
        node = chat.cluster.nodes[[chat.leader_id, *chat.followers][asked]]
        chat.cluster.isolate(node.config.node_id)
        for timeout_s in (0.01, 3.0, 3.0):
            with pytest.raises(NotDone) as caught:
                await chat.texts(node, timeout_s, "linearizable")
            assert "read" not in caught.value.detail
            assert "majority" in caught.value.detail
            await trio.sleep(3 if timeout_s > 1 else 0)


async def test_a_follower_that_is_cut_off_answers_only_reads_that_may_be_stale(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        follower = chat.cluster.nodes[chat.followers[0]]
        before = await chat.send_many(chat.leader, "a", 3)
        await chat.cluster.settled()
        chat.cluster.isolate(follower.config.node_id)
        await chat.send(chat.leader, "late")
        for consistency in ("linearizable", "lease"):
            with pytest.raises(NotDone):
                await chat.texts(follower, 1.5, consistency)
        started = trio.current_time()
        assert await chat.texts(follower, 1.5, "stale") == before
        assert trio.current_time() == started


# --- load and time ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("count", [1, 3], ids=["asked by clients", "asked by two followers"])
async def test_requests_beyond_the_bound_are_refused_at_once(count, tmp_path, virtual_clock):
    async with chatting(tmp_path, count, limits=Limits(max_open_requests=20)) as chat:
        chat.cluster.machines[chat.leader_id].disk_delay_s = 1.0
        asked = [chat.cluster.nodes[node_id] for node_id in chat.followers or [chat.leader_id]]
        refused = []

        async def send(number):
            try:
                await chat.send(asked[number % len(asked)], f"{number}", timeout_s=0.5)
            except NotDone as error:
                if trio.current_time() < started + 0.1:
                    refused.append(error.reason)
            except OutcomeUnknown:
                pass

        started = trio.current_time()
        async with trio.open_nursery() as nursery:
            for number in range(30):
                nursery.start_soon(send, number)
            together = await asked[0].execute_many([CreateUser("t", "ann")] * 21, timeout_s=0.5)
            assert {outcome.reason for outcome in together} == {"overloaded"}
        assert refused == ["overloaded"] * 10
        await trio.sleep(1.0)
        assert chat.leader.statistics().requests.open == 0


async def test_a_peer_that_sends_more_than_a_node_can_take_is_held_up(tmp_path, virtual_clock):
    async with chatting(tmp_path, limits=Limits(max_inbox=50)) as chat:
        follower = chat.cluster.nodes[chat.followers[0]]
        stale = RequestVoteResponse(0, chat.leader_id, chat.followers[0], 0, 0, False)
        for _ in range(200):
            await follower.raft.deliver(stale)
            assert follower.statistics().driver.inbox <= 50
        await chat.send(follower, "in between")


async def test_a_pause_of_the_machine_costs_no_leader_its_leadership(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        term = chat.leader.status().term
        for pause_s in (0.5, 2.0, 60.0):
            jump(virtual_clock, pause_s)
            await trio.sleep(1.0)
            assert (chat.leader.status().role, chat.leader.status().term) == ("leader", term)
        assert {node.status().leader_id for node in chat.cluster.nodes.values()} == {chat.leader_id}


async def test_a_leader_does_not_answer_by_its_lease_after_a_pause(tmp_path, virtual_clock):
    """Another one may have been elected meanwhile."""
    async with chatting(tmp_path, lease_ms=200) as chat:
        for _ in range(4):  # in some of them the read reaches the core before the next tick does
            chat.cluster.isolate(chat.leader_id)
            assert await chat.texts(chat.leader, 0.05, "lease") == []
            jump(virtual_clock, 0.25)
            with pytest.raises(NotDone):
                await chat.texts(chat.leader, 0.05, "lease")
            chat.cluster.heal()
            await trio.sleep(1.0)


async def test_a_leader_whose_clock_is_a_day_ahead_forgets_no_stored_response(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        cluster, (wrong_id, right_id) = chat.cluster, chat.followers
        cluster.machines[wrong_id].clock_ahead_ms = RETENTION_MS + 60_000
        first = await chat.send(chat.leader, "once")
        for leader_id in (wrong_id, right_id):
            await cluster.settled()
            await (await cluster.leader()).transfer(leader_id, timeout_s=3.0)
            leader = await cluster.leader(among={leader_id})
            await chat.send_many(leader, f"by {leader_id}: ", 40)
            for node in cluster.nodes.values():
                assert await chat.send(node, "once") == first
        await cluster.settled()
        assert len(set(cluster.digests().values())) == 1


async def test_a_failed_sync_ends_the_node(tmp_path, virtual_clock):
    with pytest.RaisesGroup(StorageFailed, flatten_subgroups=True):
        async with ScriptedCluster(tmp_path, 1, seed=9).running() as cluster:
            await cluster.leader()
            cluster.machines[1].disk.fail_nth_sync(1)
            await ask(cluster.nodes[1], CreateUser("t", "ann"))


@pytest.mark.parametrize(
    ("bug", "times"), [(nullcontext(), 1), (injected(BUGS["lost-vote"]), 2)], ids=["real", "lost-vote"]
)
async def test_a_node_votes_once_in_a_term_unless_it_forgets_its_vote_at_a_restart(bug, times, tmp_path, virtual_clock):
    """Random runs seldom restart a node between the requests of two candidates of one term."""
    votes = []

    def watch(source, message):
        if isinstance(message, RequestVoteResponse) and message.granted and not message.pre_vote:
            votes.append((source, message.target))

    with bug:
        async with chatting(tmp_path) as chat:
            cluster, (voter, other) = chat.cluster, chat.followers
            cluster.observe_send = watch
            cluster.drop_messages_of(voter)
            for candidate in (chat.leader_id, other):
                await trio.sleep(0.5)  # it hears of no leader any more
                await cluster.nodes[voter].raft.deliver(RequestVote(0, candidate, voter, 50, 1000, 50))
                await trio.sleep(0.05)
                await cluster.crash(voter)
                await cluster.start(voter)
    assert votes == [(voter, chat.leader_id), (voter, other)][:times]


async def test_a_node_that_waits_to_be_added_refuses_requests_quickly(tmp_path, virtual_clock):
    """A proxy may send it a share of all requests, and no election will give it a leader."""
    async with chatting(tmp_path) as chat:
        chat.cluster.format(4)
        outsider = await chat.cluster.start(4)
        started = trio.current_time()
        with pytest.raises(NotDone, match="node 4 is not a member") as caught:
            await chat.send(outsider, "x")
        assert caught.value.reason == "no-leader"
        with pytest.raises(NotDone, match="node 4 is not a member"):
            await chat.texts(outsider)
        assert trio.current_time() - started <= 0.2 + 1e-6


async def test_a_node_names_its_leader_even_before_the_turn_has_ended(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:
        raft = chat.cluster.nodes[chat.followers[0]].raft
        seen = set()
        raft.driver.on_step.append(lambda core, *_: seen.add((raft.leadership().leader_id, core.leader_id)))
        await chat.leader.transfer(raft.config.node_id, timeout_s=2.0)
        await trio.sleep(0.2)
        assert len(seen) > 1
        assert all(named == true for named, true in seen)
