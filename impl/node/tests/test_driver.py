"""When the driver steps the core."""

from random import Random

import pytest
import trio
import trio.testing

from impl.node.driver import Driver, EffectHandlers
from impl.raft import Core, Settings
from impl.raft.events import Effects, Persist, Persisted, Read, Tick, Unreachable
from impl.raft.messages import AppendEntries, Entry
from impl.runtime.limits import Limits


def handlers(**some):
    return EffectHandlers(**{name: some.get(name, lambda *_: None) for name in EffectHandlers.__dataclass_fields__})


class Recorded(Core):
    def __init__(self):
        super().__init__(Settings(1, (1, 2, 3)))
        self.events = []

    def step(self, event):
        self.events.append(event)
        return super().step(event)


@pytest.fixture
def driver():
    return Driver(Recorded(), Random(1), 100, lambda: 7)


async def test_take_processes_an_event_before_it_returns(driver, autojump_clock):
    async with trio.open_nursery() as nursery:
        driver.take(Unreachable(2))
        assert driver.core.events == []  # nobody carries out effects yet
        nursery.start_soon(driver.run, handlers())
        await trio.testing.wait_all_tasks_blocked()
        driver.take(Unreachable(3))
        assert driver.core.events == [Unreachable(2), Unreachable(3)]
        nursery.cancel_scope.cancel()
    driver.take(Unreachable(2))
    assert len(driver.core.events) == 2, "the parts that would carry out its effects have ended, too"


async def test_an_event_raised_during_a_turn_waits_for_its_end(driver, autojump_clock):
    said = []

    def leadership_changed():
        driver.take(Unreachable(3))
        said.append(list(driver.core.events))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(driver.run, handlers(leadership_changed=leadership_changed))
        await trio.testing.wait_all_tasks_blocked()
        driver.core.term = 1  # as if it had learnt of another term
        driver.take(Unreachable(2))
        assert said == [[Unreachable(2)]]
        await trio.testing.wait_all_tasks_blocked()
        assert driver.core.events == [Unreachable(2), Unreachable(3)]
        nursery.cancel_scope.cancel()


async def test_messages_leave_before_anything_else_is_done(driver, autojump_clock):
    """Other nodes write while this one does."""
    heartbeat, batch, entry = AppendEntries(0, 1, 2, 1, 0, 0, (), 0, 1), Persist(1, None, ()), Entry(1, 1, b"x")
    driver.core.step = lambda _: Effects(persist=batch, send=[heartbeat], apply=[entry])
    done = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(driver.run, handlers(send=done.append, persist=done.append, apply=done.append))
        await trio.testing.wait_all_tasks_blocked()
        driver.take(Unreachable(2))
        assert done == [[heartbeat], batch, [entry]]
        nursery.cancel_scope.cancel()


async def test_a_failed_turn_raises_in_the_driver_and_not_in_the_calling_task(driver, autojump_clock):
    with pytest.RaisesGroup(pytest.RaisesExc(Exception, match="batch 7 reported durable, of 0 given out")):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(driver.run, handlers())
            await trio.testing.wait_all_tasks_blocked()
            driver.take(Persisted(7))
            driver.take(Unreachable(2))  # a core that has failed takes no more
            assert driver.core.events == [Persisted(7)]


async def test_queued_requests_reach_the_core_in_one_batch_after_the_events(driver, autojump_clock):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(driver.run, handlers())
        await trio.sleep(0.1)
        driver.read(1)
        driver.read(2, lease=True)
        driver.read(3)
        driver.take(Unreachable(2))
        new_pins = [Tick(Random(1).getrandbits(32), 7), Unreachable(2)]
        assert driver.core.events == new_pins
        await trio.testing.wait_all_tasks_blocked()
        assert driver.core.events == [*new_pins, Read((1, 3), False, 7), Read((2,), True, 7)]
        assert driver.statistics().reads == 3
        nursery.cancel_scope.cancel()


async def test_links_are_configured_at_startup_and_not_in_every_turn(driver, autojump_clock):
    told = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(driver.run, handlers(configured=lambda: told.append("configured")))
        await trio.testing.wait_all_tasks_blocked()
        for _ in range(3):
            driver.take(Unreachable(2))
        assert told == ["configured"]
        nursery.cancel_scope.cancel()


async def test_a_full_inbox_blocks_peer_streams(autojump_clock):
    driver = Driver(Recorded(), Random(1), 100, lambda: 7, limits=Limits(max_inbox=2))
    driver.take(Unreachable(2))
    await driver.room()
    driver.take(Unreachable(3))
    async with trio.open_nursery() as nursery:
        async with trio.open_nursery() as streams:
            streams.start_soon(driver.room)
            await trio.sleep(1.0)
            assert len(streams.child_tasks) == 1
            nursery.start_soon(driver.run, handlers())
        nursery.cancel_scope.cancel()
    assert driver.core.events[-2:] == [Unreachable(2), Unreachable(3)]
