"""The driver delivers every tick with few wake-ups."""

from collections import Counter
from random import Random

import pytest
import trio

from telegraft.impl.node.replication.driver import MAX_CATCH_UP_TICKS, Driver, Ticks
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.effect_handlers import handlers
from telegraft.impl.raft import Core, Settings
from telegraft.impl.raft.events import Tick, Unreachable

IDLE_S = 20


@pytest.fixture
def ticks():
    """Ticks of a second from time 0 on, and an election timeout that allows to sleep through ten of them."""
    return Ticks(1.0, 30, 0.0)


def test_a_node_sleeps_through_the_quiet_ticks_and_counts_them(ticks):
    assert ticks.sleep(4, 0.0) == 5.0
    assert ticks.passed(5.0) == 5
    assert ticks.passed(5.9) == 0
    assert ticks.passed(6.1) == 1


def test_an_early_wakeup_delivers_the_elapsed_ticks(ticks):
    ticks.sleep(8, 0.0)
    assert ticks.passed(3.4) == 3
    assert ticks.sleep(2, 3.5) == 6.0


def test_no_sleep_is_longer_than_a_third_of_the_election_timeout(ticks):
    assert ticks.sleep(29, 0.0) == 11.0


def test_ticks_missed_during_a_pause_are_dropped(ticks):
    ticks.sleep(4, 0.0)
    assert ticks.passed(100.5) == 4 + MAX_CATCH_UP_TICKS
    assert (ticks.passed(101.4), ticks.passed(101.5)) == (0, 1)


def test_busy_time_does_not_count_as_planned_sleep(ticks):
    """The events that it was busy with may have come in the middle of it: ticks from before them must not count."""
    assert ticks.sleep(8, 20.5) == 1.0
    assert ticks.passed(20.5) == MAX_CATCH_UP_TICKS


def test_a_wakeup_within_a_tick_keeps_the_schedule(ticks):
    ticks.sleep(4, 0.0)
    assert (ticks.passed(5.4), ticks.passed(5.9), ticks.passed(6.1)) == (5, 0, 1)


def test_a_wakeup_that_is_a_tick_late_restarts_the_schedule(ticks):
    ticks.sleep(4, 0.0)
    assert (ticks.passed(6.5), ticks.passed(7.4), ticks.passed(7.6)) == (6, 0, 1)


def test_a_node_that_was_never_asleep_makes_up_for_two_ticks(ticks):
    assert ticks.passed(50.0) == MAX_CATCH_UP_TICKS


def test_a_due_tick_prevents_sleep(ticks):
    assert ticks.sleep(8, 1.0) == 1.0


async def test_elapsed_ticks_reach_the_core_before_an_event(autojump_clock):
    events = []

    class Recorded(Core):
        def step(self, event):
            events.append(event)
            return super().step(event)

    driver = Driver(Recorded(Settings(1, (1, 2, 3))), Random(1), 100, lambda: 0)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(driver.tick)
        nursery.start_soon(driver.run, handlers())
        await trio.sleep(0.25)
        assert events == []
        driver.post(Unreachable(2))
        await trio.sleep(0.01)
        nursery.cancel_scope.cancel()
    ticks, new_pins = events
    assert (type(ticks), ticks.count, new_pins) == (Tick, 2, Unreachable(2))


class Steps(trio.abc.Instrument):
    """Counts the steps of all tasks, by the function that they run."""

    def __init__(self):
        self.count = Counter()

    def before_task_step(self, task):
        self.count[task.name.rpartition(".")[2]] += 1


async def steps_per_second(folder, nodes):
    """The steps of tasks for a second of a cluster at rest, with the times that nodes have by default."""
    async with chatting(folder, nodes, tick_ms=10, heartbeat_ticks=6, election_ticks=30):
        steps = Steps()
        trio.lowlevel.add_instrument(steps)
        await trio.sleep(IDLE_S)
        trio.lowlevel.remove_instrument(steps)
    return {name: count / IDLE_S for name, count in steps.count.items()}


async def test_a_node_alone_wakes_up_for_heartbeats_and_checks_of_the_quorum(tmp_path, virtual_clock):
    assert sum((await steps_per_second(tmp_path, 1)).values()) < 45


@pytest.mark.long
async def test_followers_are_woken_by_their_leader_alone(tmp_path, virtual_clock):
    """The ticks that wake a node are those of the leader."""
    assert (await steps_per_second(tmp_path, 3))["tick"] < 23
