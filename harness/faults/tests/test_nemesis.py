"""The nemesis: faults start and end in the history, hit who they should, and are healed whatever happens."""

import io
import json

import pytest
import trio
import trio.testing

from linearizability.shared_output.palette import family_colors
from telegraft.harness.chat.params import ChatParams
from telegraft.harness.cluster.disk_control import DiskState
from telegraft.harness.faults.families.disk import SLOW_MS
from telegraft.harness.faults.family import FaultPlan, draw_size, victims
from telegraft.harness.faults.nemesis import RECOVERED_OPERATIONS, Nemesis
from telegraft.harness.faults.registry import FAMILIES
from telegraft.harness.faults.schedule import Schedule, draw_schedule
from telegraft.harness.faults.tests.support import FakeNode, plan, state, target
from telegraft.harness.params.base import DEFAULT_FAULTS, OPTIONAL_FAULTS
from telegraft.harness.randomness import substream
from telegraft.harness.workloads.recorder import Recorder

ALL_OF_2 = {f"{a}->{b}/{d}" for a, b in ((1, 2), (2, 1), (2, 3), (3, 2)) for d in ("forward", "backward")}

EFFECTS: list[tuple[FaultPlan, list[str], set[str], list[int]]] = [
    (plan("kill", "one"), ["up", "down", "up"], set(), [2]),
    (plan("kill", "all", count=3), ["down"] * 3, set(), [2, 3, 1]),
    (plan("pause", "minority", aim="anyone"), ["up", "up", "paused"], set(), [3]),
    (plan("partition", "isolate-one"), ["up"] * 3, ALL_OF_2, [2]),
    (plan("partition", "halves", aim="anyone", count=2), ["up"] * 3, ALL_OF_2, [3, 1]),
    (
        plan("partition", "one-way-out"),
        ["up"] * 3,
        {"2->1/forward", "1->2/backward", "2->3/forward", "3->2/backward"},
        [2],
    ),
    (
        plan("partition", "one-way-in"),
        ["up"] * 3,
        {"1->2/forward", "2->1/backward", "3->2/forward", "2->3/backward"},
        [2],
    ),
    (plan("client-link", "lose-replies"), ["up"] * 3, {"clients->2/backward"}, [2]),
    (plan("client-link", "silence"), ["up"] * 3, {"clients->2/backward", "clients->2/forward"}, [2]),
    (plan("client-link", "reset", count=3), ["up"] * 3, set(), [2, 3, 1]),
    (plan("disk-full", "one"), ["up"] * 3, {f"node 2: {DiskState(full=True)}"}, [2]),
    (plan("disk-slow", "one", aim="anyone"), ["up"] * 3, {f"node 3: {DiskState(slow_ms=SLOW_MS[0])}"}, [3]),
    (plan("disk-hung", "some", count=2), ["up"] * 3, {f"node {n}: {DiskState(hung=True)}" for n in (2, 3)}, [2, 3]),
]


@pytest.mark.parametrize(
    ("fault", "nodes", "valves", "hit"), EFFECTS, ids=[f"{p.family}-{p.kind}" for p, *_ in EFFECTS]
)
async def test_each_fault_has_its_effect_and_is_undone(
    fault: FaultPlan, nodes: list[str], valves: set[str], hit: list[int], autojump_clock: trio.testing.MockClock
) -> None:
    here, stream = target(), io.BytesIO()
    nemesis = Nemesis(Schedule(1, 10, (fault,)), here, Recorder(stream, lanes=1))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(nemesis.run)
        await trio.sleep(0.9)
        assert state(here) == (["up"] * 3, set())
        assert not nemesis.active
        await trio.sleep(1)
        assert state(here) == (nodes, valves)
        assert nemesis.active
    assert state(here) == (["up"] * 3, set())
    start, end = [json.loads(line) for line in stream.getvalue().splitlines()]
    assert (start["process"], start["type"], start["f"]) == ("nemesis", "info", fault.family)
    assert (start["value"]["phase"], end["value"]["phase"]) == ("start", "end")
    assert start["value"]["nodes"] == end["value"]["nodes"] == hit
    assert start["value"]["description"]
    assert nemesis.fired == {fault.family: 1}


async def test_cancellation_heals_active_faults(autojump_clock: trio.testing.MockClock) -> None:
    here, stream = target(), io.BytesIO()
    faults = (plan("kill", "one"), plan("partition", "isolate-one", index=1), plan("pause", "one", start_ms=9000))
    nemesis = Nemesis(Schedule(1, 10, faults), here, Recorder(stream, lanes=1))
    with trio.move_on_after(2):
        await nemesis.run()
    assert state(here) == (["up"] * 3, set())
    phases = [json.loads(line)["value"]["phase"] for line in stream.getvalue().splitlines()]
    assert phases == ["start", "start", "end", "end"]


async def test_link_cut_by_two_faults_stays_cut_when_one_heals(autojump_clock: trio.testing.MockClock) -> None:
    here = target()
    long, short = plan("partition", "isolate-one", duration_ms=4000), plan("partition", "one-way-out", index=1)
    nemesis = Nemesis(Schedule(1, 10, (long, short)), here, Recorder(io.BytesIO(), lanes=1))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(nemesis.run)
        await trio.sleep(4)
        assert list(nemesis.active) == [0]
        assert state(here) == (["up"] * 3, ALL_OF_2)
    assert state(here) == (["up"] * 3, set())


async def test_a_node_that_does_not_come_back_is_a_problem(autojump_clock: trio.testing.MockClock) -> None:
    here = target()
    broken = here.cluster.nodes[2]
    assert isinstance(broken, FakeNode)
    broken.comes_back = False
    nemesis = Nemesis(Schedule(1, 10, (plan("kill", "one"),)), here, Recorder(io.BytesIO(), lanes=1))
    await nemesis.run()
    assert nemesis.problems == ["node 2 does not come back"]


@pytest.mark.long
async def test_a_complete_schedule_leaves_nothing_broken(autojump_clock: trio.testing.MockClock) -> None:
    for seed in range(10):
        here = target()
        schedule = draw_schedule(ChatParams(seed=seed))
        nemesis = Nemesis(schedule, here, Recorder(io.BytesIO(), lanes=1))
        await nemesis.run()
        assert state(here) == (["up"] * 3, set())
        assert sum(nemesis.fired.values()) == len(schedule.faults)
        assert nemesis.problems == []


async def test_the_schedule_waits_for_a_node_that_takes_long_to_come_back(
    autojump_clock: trio.testing.MockClock,
) -> None:
    here = target()
    slow = here.cluster.nodes[2]
    assert isinstance(slow, FakeNode)
    slow.start_s = 10.0
    faults = (plan("kill", "one"), plan("pause", "one", index=1, start_ms=6000, duration_ms=1000))
    stream = io.BytesIO()
    recorder = Recorder(stream, lanes=1, clock_ns=lambda: round(trio.current_time() * 1e9))
    began = trio.current_time()
    await Nemesis(Schedule(1, 10, faults), here, recorder).run()
    times = [
        (record["f"], round(record["time"] / 1e9, 3)) for record in map(json.loads, stream.getvalue().splitlines())
    ]
    assert times == [("kill", 1.0), ("kill", 13.0), ("pause", 14.0), ("pause", 15.0)]  # 8 s later than planned
    assert trio.current_time() - began == pytest.approx(18)


async def test_the_schedule_waits_until_clients_are_served_again(autojump_clock: trio.testing.MockClock) -> None:
    faults = (plan("partition", "isolate-one"), plan("pause", "one", index=1, start_ms=6000, duration_ms=1000))
    recorder = Recorder(io.BytesIO(), lanes=1)
    nemesis = Nemesis(Schedule(1, 10, faults), target(), recorder)
    recorder.invoke(0, "send", {})
    async with trio.open_nursery() as nursery:
        nursery.start_soon(nemesis.run)
        await trio.sleep(20)
        assert nemesis.fired == {"partition": 1}
        for _ in range(RECOVERED_OPERATIONS - 1):
            recorder.complete(0, "ok", {})
            recorder.invoke(0, "send", {})
        await trio.sleep(20)
        assert nemesis.fired == {"partition": 1}
        recorder.complete(0, "ok", {})
        await trio.sleep(2)
        assert nemesis.fired == {"partition": 1, "pause": 1}


async def test_on_a_busy_machine_faults_last_longer(autojump_clock: trio.testing.MockClock) -> None:
    stream = io.BytesIO()
    recorder = Recorder(stream, lanes=1, clock_ns=lambda: round(trio.current_time() * 1e9))
    await Nemesis(Schedule(1, 10, (plan("pause", "one"),)), target(), recorder, time_scale=3.0).run()
    assert [round(json.loads(line)["time"] / 1e9, 3) for line in stream.getvalue().splitlines()] == [3.0, 9.0]


def test_the_leader_comes_first_only_if_the_plan_aims_at_it_and_it_is_known() -> None:
    assert victims(plan("kill", "some", count=2), target()) == (2, 3)
    assert victims(plan("kill", "some", count=2, aim="anyone"), target()) == (3, 1)
    assert victims(plan("kill", "some", count=2), target(leader=None)) == (3, 1)


@pytest.mark.parametrize("nodes", [1, 2, 3, 5, 7])
def test_victim_sets_have_the_size_of_their_kind(nodes: int) -> None:
    rng = substream(1, "sizes")
    for _ in range(100):
        kind, count = draw_size(rng, nodes, ("one", "minority", "majority", "some", "all"))
        assert 1 <= count <= nodes
        if kind == "minority" and nodes > 2:
            assert 2 * count < nodes
        if kind == "majority":
            assert 2 * count > nodes
        if kind == "some" and nodes > 1:
            assert count < nodes


def test_every_family_has_a_color_of_its_own() -> None:
    assert FAMILIES.keys() == {*DEFAULT_FAULTS, *OPTIONAL_FAULTS}
    assert len(set(family_colors(FAMILIES).values())) == len(FAMILIES)


async def test_the_schedule_ends_early_if_the_cluster_never_recovers(autojump_clock):
    recorder = Recorder(io.BytesIO(), lanes=1)
    recorder.invoke(0, "read", {})
    schedule = Schedule(1, 60, (plan("kill", "one"), plan("kill", "one", index=1, start_ms=30_000)))
    nemesis = Nemesis(schedule, target(), recorder, recovery_limit=lambda: trio.move_on_after(10))
    with trio.fail_after(30):
        await nemesis.run()
    assert (nemesis.fired, nemesis.active) == ({"kill": 1}, {})
    assert "ended early" in nemesis.notes[0]


@pytest.mark.parametrize(("succeeds", "waits"), [(False, 1), (True, 3)])
async def test_a_wait_in_vain_is_not_repeated_until_something_succeeds(succeeds, waits, autojump_clock):
    recorder = Recorder(io.BytesIO(), lanes=1)
    faults = tuple(plan("kill", "one", index=index, start_ms=10_000 * index) for index in range(3))
    limits = []

    async def call(outcome, after_s):
        await trio.sleep(after_s)
        recorder.complete(0, outcome, {"reply": None, "node": 1})

    def announce(plan, description, started):
        recorder.invoke(0, "read", {})
        nursery.start_soon(call, "ok" if started and succeeds else "fail", 0 if started else 3)

    def limit():
        limits.append(trio.CancelScope())
        return limits[-1]

    async with trio.open_nursery() as nursery:
        await Nemesis(Schedule(1, 30, faults), target(), recorder, announce, recovery_limit=limit).run()
    assert len(limits) == waits


async def test_fault_that_is_cut_short_in_its_start_is_untested(autojump_clock):
    recorder = Recorder(io.BytesIO(), lanes=1)
    restart = plan("rolling-restart", "kill", start_ms=0, count=3)
    with trio.move_on_after(0.15):
        await Nemesis(Schedule(1, 4, (restart,)), target(), recorder).run()
    recorder.ledger.acknowledge([("add", "key")], 0)
    recorder.ledger.acknowledge([("read", "key")], recorder.ledger.tick())
    [note] = recorder.ledger.untested()
    assert note.endswith("(untested: the faults ended before it was complete)")
