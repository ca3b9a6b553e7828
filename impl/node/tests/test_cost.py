"""What a request costs a node, in turns of the scheduler, calls and syncs: quantities that no busy machine changes."""

from collections import Counter

import pytest
import trio

from telegraft.impl.chat.commands import ReadMessages, Send
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.counting import counted_calls
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits

CLIENTS = 50
IDLE_S = 60
ROUNDS = 4
MESSAGES = 40
"""Of one client, one after the other."""


class Turns(trio.abc.Instrument):
    """How often the scheduler ran tasks, by the name of their function."""

    def __init__(self):
        self.of = Counter()

    def before_task_step(self, task):
        self.of[task.name] += 1


async def requests(chat, node, kind):
    """Each client makes its requests one after another."""

    async def client(number):
        for turn in range(ROUNDS):
            name = f"{kind} {number} {turn}"
            command = (
                ReadMessages(chat.user, chat.chat, 0, 1) if kind == "read" else Send(chat.user, chat.chat, name, "x")
            )
            await node.execute(command, timeout_s=3.0)

    async with trio.open_nursery() as nursery:
        for number in range(CLIENTS):
            nursery.start_soon(client, number)


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "asked", "turns"), [("write", 0, 1), ("write", 1, 1), ("read", 0, 1), ("read", 1, 1)], ids=str
)
async def test_a_client_waits_once_for_each_request(kind, asked, turns, tmp_path, virtual_clock):
    """Asked is the leader, or a follower."""
    async with chatting(tmp_path) as chat:
        counted = Turns()
        trio.lowlevel.add_instrument(counted)
        await requests(chat, chat.cluster.nodes[[chat.leader_id, *chat.followers][asked]], kind)
        trio.lowlevel.remove_instrument(counted)
        assert counted.of[f"{__name__}.requests.<locals>.client"] == CLIENTS * (1 + turns * ROUNDS)


@pytest.mark.long
async def test_the_driver_of_a_leader_is_woken_once_for_a_write_and_that_of_a_follower_never(tmp_path, virtual_clock):
    """What peers and the log say takes effect in the task that brings it."""
    async with chatting(tmp_path) as chat:
        counted = Turns()
        trio.lowlevel.add_instrument(counted)
        for turn in range(ROUNDS):
            await chat.leader.execute(Send(chat.user, chat.chat, f"alone {turn}", "x"), timeout_s=3.0)
        trio.lowlevel.remove_instrument(counted)
        assert counted.of["telegraft.impl.node.replication.driver.Driver.run"] == ROUNDS


@pytest.mark.long
async def test_an_idle_cluster_wakes_only_for_heartbeats(tmp_path, virtual_clock):
    """With the times that nodes have by default. Each message takes one turn of the node that gets it. The test ends
    before the first comparison of states; ``test_comparison`` counts those of an idle cluster."""
    limits = Limits(comparison_period_s=2 * IDLE_S + 10)
    async with chatting(tmp_path, limits=limits, tick_ms=10, heartbeat_ticks=6, election_ticks=30):
        await trio.sleep(1 + DEFAULT_LIMITS.search_index_period_s)  # for the last streams, and to index the chat
        counted = Turns()
        trio.lowlevel.add_instrument(counted)
        await trio.sleep(IDLE_S)
        trio.lowlevel.remove_instrument(counted)
    rounds = counted.of.pop("telegraft.impl.node.replication.driver.Driver.tick")
    assert rounds == pytest.approx(IDLE_S / 0.06, abs=1)
    assert counted.of.pop("telegraft.impl.transport.tcp.TcpNetwork._serve") == 4 * rounds, (
        "two heartbeats and their answers"
    )
    assert counted.of.pop("telegraft.impl.http.server.Connections._close_idle") <= 6, (
        "each server sweeps twice a minute"
    )
    checks = 3 * (IDLE_S / DEFAULT_LIMITS.disk_check_s + 1)
    assert counted.of.pop("telegraft.impl.node.disk.disk_watchdog.DiskWatchdog.run") <= 2 * checks, (
        "each disk is inspected on a thread"
    )
    nodes = {name: turns for name, turns in counted.of.items() if name.startswith("telegraft.impl.")}
    assert sum(nodes.values()) <= 1, nodes


@pytest.mark.long
async def test_followers_batch_sequential_writes(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat:

        def batches():
            return [node.statistics().machine.batches for node in chat.cluster.nodes.values()]

        before = batches()
        for turn in range(MESSAGES):
            await chat.leader.execute(Send(chat.user, chat.chat, f"alone {turn}", "x"), timeout_s=3.0)
        await trio.sleep(1)
        leader, *followers = sorted(
            (after - begun for begun, after in zip(before, batches(), strict=True)), reverse=True
        )
        assert leader == MESSAGES
        assert 0 < max(followers) <= MESSAGES // 8


@pytest.mark.long
async def test_a_message_takes_an_append_to_each_follower_and_its_answer(tmp_path, virtual_clock):
    """That it is committed goes with the next append, or with a heartbeat."""
    async with chatting(tmp_path) as chat:
        frames = []
        chat.cluster.observe_send = lambda _, message: frames.append(message)
        for turn in range(MESSAGES):
            await chat.leader.execute(Send(chat.user, chat.chat, f"alone {turn}", "x"), timeout_s=3.0)
        assert 4 * MESSAGES <= len(frames) <= 4.4 * MESSAGES
        frames.clear()
        await requests(chat, chat.leader, "write")
        assert len(frames) <= 0.2 * CLIENTS * ROUNDS


@pytest.mark.long
@pytest.mark.parametrize(("kind", "most_calls"), [("write", 36), ("read", 44)])
async def test_concurrent_requests_share_syncs_and_calls(kind, most_calls, tmp_path, virtual_clock):
    """The bounds are a fifth above what is needed."""
    async with chatting(tmp_path, 1, check_invariants=False) as chat:
        before = chat.leader.statistics()
        with counted_calls() as calls:
            await requests(chat, chat.leader, kind)
        after = chat.leader.statistics()
        assert after.persistence.syncs - before.persistence.syncs <= ROUNDS * (kind == "write")
        assert calls.total() / (CLIENTS * ROUNDS) <= most_calls, calls


@pytest.mark.parametrize(("state_machine", "most_calls"), [(False, 2.2), (True, 27)])
async def test_messages_of_one_request_share_what_an_entry_costs(state_machine, most_calls, tmp_path, virtual_clock):
    """The bounds are a fifth above what is needed."""
    async with chatting(tmp_path, 1, check_invariants=False) as chat:
        sends = [Send(chat.user, chat.chat, f"{number}", "x") for number in range(100)]
        before = chat.leader.statistics().machine.applied_index
        with counted_calls(state_machine=state_machine) as calls:
            await chat.leader.execute_many(sends, timeout_s=3.0)
        assert chat.leader.statistics().machine.applied_index == before + 1
        assert calls.total() / len(sends) <= most_calls, calls
