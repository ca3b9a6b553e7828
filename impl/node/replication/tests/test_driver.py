"""When the driver steps the core, and what it does with the effects."""

from random import Random
from unittest.mock import Mock

import pytest
import trio
import trio.testing
from msgspec.structs import replace

from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.node.tests.effect_handlers import handlers
from telegraft.impl.raft import Core, Settings
from telegraft.impl.raft.events import Effects, Persist, Persisted, Propose, Read, Receive, Tick, Unreachable
from telegraft.impl.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Base,
    Entry,
    InstallSnapshot,
    InstallSnapshotResponse,
    RequestVoteResponse,
    TimeoutNow,
)
from telegraft.impl.runtime.checksum import crc32c
from telegraft.impl.runtime.limits import Limits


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


async def test_each_effect_reaches_its_handler_once_and_dependent_ones_in_order(driver, nursery, autojump_clock):
    base, batch = Base(5, 1), Persist(1, None, ())
    ordered = {"persist": batch, "accepted": ["write"], "restore": base, "apply": ["entry"], "store": ["chunk"]}
    names = {
        "refused": "refused",
        "reads": "read_ready",
        "completed": "completed",
        "store": "store_chunk",
        "chunks": "send_chunk",
        "load": "load",
    }
    calls = Mock()
    observed = {name: getattr(calls, name) for name in ("persist", "accepted", "restore", "apply", *names.values())}
    nursery.start_soon(driver.run, handlers(**observed))

    async def calls_for(**effects):
        calls.reset_mock()
        driver.core.step = lambda _: Effects(**effects)
        driver.post(Unreachable(2))
        await trio.testing.wait_all_tasks_blocked()
        return [(name, *arguments) for name, arguments, _ in calls.mock_calls]

    assert await calls_for(**ordered) == [
        ("persist", batch),
        ("accepted", "write"),
        ("restore", base),
        ("apply", ["entry"]),
        ("store_chunk", "chunk"),
    ]
    for field, name in names.items():
        assert await calls_for(**{field: [1, 2]}) == [(name, 1), (name, 2)]


async def test_responses_carry_the_backlog_and_follow_a_new_configuration(driver, nursery, autojump_clock):
    responses = [
        AppendEntriesResponse(0, 1, 2, 1, True, 0, 0, 0, 1),
        InstallSnapshotResponse(0, 1, 2, 1, 5, 0, False, 1),
    ]
    other = TimeoutNow(0, 1, 2, 1)
    driver.core.step = lambda _: Effects(send=[*responses, other], configuration=driver.core.configuration)
    done = []
    nursery.start_soon(driver.run, handlers(send=done.extend, configured=lambda: done.append("configured")))
    driver.post(Unreachable(2))
    await trio.testing.wait_all_tasks_blocked()
    assert done == ["configured", "configured", *(replace(response, backlog=1) for response in responses), other]


async def test_only_appends_that_probe_a_log_carry_a_checksum(driver, nursery, autojump_clock):
    sent = []
    nursery.start_soon(
        driver.run, handlers(send=sent.extend, persist=lambda batch: driver.post(Persisted(batch.sequence)))
    )
    for event in (
        Receive(AppendEntries(0, 2, 1, 1, 0, 0, (Entry(1, 1, b"x"),), 0, 1)),
        Receive(TimeoutNow(0, 2, 1, 1)),
        Receive(RequestVoteResponse(0, 2, 1, 2, 2, True)),
        Receive(AppendEntriesResponse(0, 2, 1, 2, True, 2, 0, 0, 1)),
        Propose(((1, b"y"),)),
    ):
        driver.post(event)
        await trio.testing.wait_all_tasks_blocked()
    appends = [message for message in sent if type(message) is AppendEntries]
    assert {(append.prev_log_index, append.prev_log_checksum) for append in appends} == {(1, crc32c(b"x")), (2, None)}


async def test_each_new_term_or_leader_and_each_tick_is_announced_once(driver, nursery, autojump_clock):
    changed, ticked = Mock(), Mock()
    nursery.start_soon(driver.run, handlers(leadership_changed=changed, ticked=ticked))
    await trio.sleep(0.15)
    for message, changes, leaders in (
        (AppendEntries(0, 2, 1, 1, 0, 0, (), 0, 1), 1, 1),
        (AppendEntries(0, 2, 1, 1, 0, 0, (), 0, 2), 1, 1),
        (AppendEntries(0, 2, 1, 2, 0, 0, (), 0, 1), 2, 2),
        (TimeoutNow(0, 2, 1, 2), 3, 2),
    ):
        driver.take(Receive(message))
        driver.check_invariants()
        assert (changed.call_count, driver.statistics().leader_changes, ticked.call_count) == (changes, leaders, 1)


async def test_appends_and_snapshots_of_the_leader_decide_readiness(driver, nursery, autojump_clock):
    nursery.start_soon(driver.run, handlers())
    await trio.testing.wait_all_tasks_blocked()
    driver.take(Receive(AppendEntries(0, 2, 1, 1, 0, 0, (), 0, 1)))
    assert not driver.catch_up.backlog
    driver.take(Receive(InstallSnapshot(0, 2, 1, 1, Base(20, 1), offset=0, data=b"", total_bytes=1, round=2)))
    assert driver.catch_up.backlog
    driver.applied(20)
    assert not driver.catch_up.backlog


async def test_a_leader_change_gives_queued_writes_a_turn(driver, nursery, autojump_clock):
    take_proposals = Mock(return_value=())
    nursery.start_soon(driver.run, handlers(take_proposals=take_proposals))
    driver.propose(Mock(token=1, arrival_s=0.0))
    await trio.testing.wait_all_tasks_blocked()
    take_proposals.reset_mock()
    driver.take(Receive(AppendEntries(0, 2, 1, 1, 0, 0, (), 0, 1)))
    await trio.testing.wait_all_tasks_blocked()
    take_proposals.assert_called_once()
