"""What an overloaded leader refuses, in virtual time."""

from collections import Counter

import pytest
import trio

from telegraft.dev.sizes import sampled
from telegraft.impl.chat.commands import Posted, Send
from telegraft.impl.chat.service import execute_each, execute_many, overload
from telegraft.impl.node.replication import admission_control
from telegraft.impl.node.service import NotDone
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.inline_workers import InlineRunner
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits


@pytest.mark.parametrize(
    ("writes", "room", "room_bytes", "length"),
    [
        pytest.param([(0, 10)] * 3, 9, 999, 3, id="all"),
        pytest.param([(0, 10)] * 3, 2, 999, 2, id="room"),
        pytest.param([(0, 10)] * 3, 9, 20, 2, id="room in bytes"),
        pytest.param([(0, 50)] * 3, 9, 999, 2, id="bytes of an entry"),
        pytest.param([(0, 10), (3, 10), (0, 10)], 9, 999, 2, id="writes of an entry"),
        pytest.param([(0, 10), (0, 0), (0, 10)], 9, 999, 1, id="before a write that cannot share"),
        pytest.param([(0, 0), (0, 10)], 9, 999, 1, id="write that cannot share"),
        pytest.param([(0, 500), (0, 10)], 9, 999, 1, id="large write"),
        pytest.param([(5, 10), (0, 10)], 9, 999, 1, id="large batch"),
    ],
)
def test_group_has_the_oldest_writes_up_to_the_first_limit(writes, room, room_bytes, length):
    queue = admission_control.WriteQueue(Limits(max_apply_entries=4, max_apply_bytes=100))
    for token, (batch_size, size_bytes) in enumerate(writes):
        queue[token] = admission_control.PendingWrite(token, "write", batch_size, size_bytes, 0.0, pytest.fail)
    assert [write.token for write in queue.next_group(room, room_bytes)] == [*range(length)]


async def sent_at_once(chat, nodes, batches, size, send=execute_many):
    """What becomes of messages that clients send together, each a batch to one of the nodes: kinds of outcomes, the
    texts of those that were done, and how long the slowest client waited."""
    outcomes, done, waited = Counter(), [], []

    async def client(number):
        began = trio.current_time()
        sends = [Send(chat.user, chat.chat, f"{number}.{at}", f"{number}.{at}") for at in range(size)]
        replies = await send(nodes[number % len(nodes)], sends, timeout_s=4.0)
        for sent, outcome in zip(sends, replies, strict=True):
            outcomes[getattr(outcome, "reason", type(outcome).__name__)] += 1
            if isinstance(outcome, Posted):
                done.append(sent.text)
        waited.append(trio.current_time() - began)

    async with trio.open_nursery() as nursery:
        for number in range(batches):
            nursery.start_soon(client, number)
    return outcomes, done, max(waited)


async def alone(node, sends, timeout_s):
    """As ``execute_many``, but each message is a request of its own."""
    outcomes = {}

    async def send(command):
        (outcomes[command],) = await execute_each(node, [command], timeout_s=timeout_s)

    async with trio.open_nursery() as nursery:
        for command in sends:
            nursery.start_soon(send, command)
    return [outcomes[command] for command in sends]


@pytest.mark.long
@sampled("each-leader", "together-all")
@pytest.mark.parametrize("asked", ["leader", "all"])
@pytest.mark.parametrize(
    ("send", "limit", "room"),
    [(alone, "max_unapplied_entries", 10), (execute_many, "max_unapplied_bytes", 400)],
    ids=["each", "together"],
)
async def test_a_leader_refuses_what_it_cannot_do_in_time_and_leaves_nothing_unknown(
    asked, send, limit, room, tmp_path, virtual_clock
):
    """It takes 0.4 s for 10 messages, so no more than 60 of 200 are done before others have waited for too long."""
    async with chatting(tmp_path, limits=Limits(**{limit: room})) as chat:
        chat.leader.raft.applier._can_run_inline = lambda: False
        chat.leader.raft.applier._run_blocking = InlineRunner(0.4)
        nodes = [chat.leader] if asked == "leader" else list(chat.cluster.nodes.values())
        refused_before = chat.leader.statistics().writes.refused
        outcomes, done, waited = await sent_at_once(chat, nodes, 20, 10, send)
        assert set(outcomes) == {"Posted", "overloaded"}
        assert 30 <= outcomes["Posted"] <= 60
        assert waited < 2.5
        assert chat.leader.statistics().writes.refused - refused_before == outcomes["overloaded"]
        assert sorted(await chat.texts(chat.leader)) == sorted(done)


@pytest.mark.long
async def test_a_leader_with_a_stalled_log_refuses_writes_at_once(tmp_path, virtual_clock):
    async with chatting(tmp_path, limits=Limits(max_unapplied_entries=10)) as chat:
        chat.leader.raft.applier._can_run_inline = lambda: False
        chat.leader.raft.applier._run_blocking = InlineRunner(10.0)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(sent_at_once, chat, [chat.leader], 2, 10, alone)
            await trio.sleep(DEFAULT_LIMITS.long_wait_s + 0.3)
            began = trio.current_time()
            with pytest.raises(NotDone, match="too many writes are queued"):
                await chat.send(chat.leader, "too much")
            refused = chat.leader.statistics().writes.refused
            assert overload(chat.leader, 5).reason == "overloaded"
            assert chat.leader.statistics().writes.refused == refused + 5
            assert trio.current_time() == began


async def test_a_node_with_many_requests_in_progress_takes_as_many_more_as_fit(tmp_path, virtual_clock):
    async with chatting(tmp_path, 1, limits=Limits(max_open_requests=20)) as chat:
        assert overload(chat.leader, 20) is None
        assert overload(chat.leader, 21).reason == "overloaded"
        assert (await chat.send(chat.leader, "one more")).seq == 2


@pytest.mark.long
async def test_writes_queued_at_a_lost_leader_are_executed_by_the_next(tmp_path, virtual_clock):
    async with chatting(tmp_path, limits=Limits(max_unapplied_entries=10)) as chat:
        chat.cluster.isolate(chat.leader_id)
        async with trio.open_nursery() as nursery:

            @nursery.start_soon
            async def heal():
                await trio.sleep(1.0)
                chat.cluster.heal()

            outcomes, *_ = await sent_at_once(chat, [chat.leader], 2, 10, alone)
        assert outcomes == {"Posted": 20}
