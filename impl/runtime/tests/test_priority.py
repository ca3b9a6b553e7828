"""The node's own work gets a turn, however many clients are ready. A client's work is a jump of the loop's clock."""

import os
from contextlib import suppress
from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from telegraft.impl.runtime import event_loop
from telegraft.impl.runtime.event_loop import Alarm, Readable, Waiter, Wakeup, next_turn

CLIENTS = 100
REQUEST_S = 0.003


class BusyNode:
    """Records the order in which clients, a peer, the alarm and the driver run."""

    def __init__(self):
        self.now_s, self.order, self.files = 0.0, [], []
        self.alarm, self.wakeup = Alarm(), Wakeup()
        self.peer_file, self._peer_writes = self.pipe()

    def pipe(self):
        ends = os.pipe()
        os.set_blocking(ends[0], False)  # a spurious wakeup raises
        self.files += ends
        return ends

    def serve_client(self):
        if not self.order:
            os.write(self._peer_writes, b".")
            self.alarm.set(0.0)
            self.wakeup.notify()
        self.now_s += REQUEST_S
        self.order.append("client")

    async def peer(self):
        readable = Readable(self.peer_file, is_urgent=True)
        while await readable.wait():
            os.read(self.peer_file, 1)
            self.order.append("peer")

    async def note(self, name, wait):
        await wait()
        self.order.append(name)

    async def run_clients(self, how):
        """Make all clients ready at once, and wait until they have been served."""
        pipes, waiters, event = [self.pipe() for _ in range(CLIENTS)], [Waiter() for _ in range(CLIENTS)], trio.Event()

        async def client(number):
            if how == "readable":
                await Readable(pipes[number][0]).wait()
            elif how == "woken":
                await waiters[number].outcome()
            else:
                await event.wait()
                if how == "pipelining":
                    await next_turn()
            self.serve_client()

        async with trio.open_nursery() as nursery:
            for number in range(CLIENTS):
                nursery.start_soon(client, number)
            await wait_all_tasks_blocked()
            event.set()
            for (_, file), waiter in zip(pipes, waiters, strict=True):
                os.write(file, b".")
                waiter.wake(True)


@pytest.fixture
async def node(monkeypatch):
    assert event_loop.install()
    node = BusyNode()
    monkeypatch.setattr(event_loop, "time", SimpleNamespace(perf_counter=lambda: node.now_s))
    event_loop._current_loop()._urgent_at_s = 0.0
    yield node
    for file in node.files:
        with suppress(OSError):
            os.close(file)


@pytest.mark.parametrize("how", ["readable", "woken", "in trio", "pipelining"])
async def test_peers_the_alarm_and_the_driver_wait_for_few_clients(how, node, nursery):
    nursery.start_soon(node.peer)
    nursery.start_soon(node.note, "alarm", node.alarm.wait)
    nursery.start_soon(node.note, "driver", node.wakeup.wait)
    await node.run_clients(how)
    most = event_loop.URGENT_INTERVAL_S // REQUEST_S + 1
    assert 0 < node.order.index("peer") <= most
    assert node.order[node.order.index("peer") :][:3] == ["peer", "driver", "alarm"]
    assert node.order.count("peer") == 1


@pytest.mark.parametrize("how", ["readable", "woken", "pipelining"])
async def test_trio_gets_turns_between_clients(how, node, nursery):
    """Timeouts and blocked writes need them."""
    served = [0]

    class Turns(trio.abc.Instrument):
        def after_io_wait(self, timeout):
            served.append(len(node.order))

    trio.lowlevel.add_instrument(Turns())
    await node.run_clients(how)
    assert max(map(int.__sub__, [*served[1:], CLIENTS], served)) <= 2 * event_loop.MAX_EVENTS_PER_POLL


async def test_a_file_that_was_read_in_an_urgent_turn_is_not_read_again(node, nursery):
    """The poll reports both files, and the urgent turn comes between them."""
    file, into = node.pipe()

    async def client():
        await Readable(file).wait()
        node.now_s += 1

    async def other_client():
        await Readable(other).wait()

    other, into_other = node.pipe()
    for task in (client, other_client, node.peer):
        nursery.start_soon(task)
    await wait_all_tasks_blocked()
    for end in (into, into_other, node._peer_writes):
        os.write(end, b".")
    await wait_all_tasks_blocked()
    assert node.order == ["peer"]
