"""Paced faults begin and end at events, on a cluster without processes that elects leaders."""

import io
import math
from collections import Counter
from contextlib import contextmanager
from dataclasses import replace
from itertools import islice, pairwise
from types import SimpleNamespace

import pytest
import trio

from telegraft.harness.faults.action_schedule import CLOSING
from telegraft.harness.faults.effects import FEW_UPDATES
from telegraft.harness.faults.families.action import REPEATED
from telegraft.harness.faults.families.adapter_fault import AdapterFault
from telegraft.harness.faults.family import Target
from telegraft.harness.faults.nemesis import Nemesis
from telegraft.harness.faults.paced_faults import COMPARISON_S
from telegraft.harness.faults.schedule import Schedule, draw_schedule, further_faults
from telegraft.harness.faults.schedule_file import read_schedule
from telegraft.harness.faults.tests.support import cut_pairs, plan, system, target, with_adapter_faults
from telegraft.harness.run.fault_phase import schedule_scale
from telegraft.harness.workloads.recorder import Recorder, Tally

TICK_S = 0.1
UPDATES_PER_TICK = 5
PATIENCE_S = 20
ON_QUORUM = ("kill", "pause", "partition")
CALLS = ("compact", "backup", "grant")


class Methods:
    step = print


def with_calls(**changes):
    declared = [AdapterFault(name, run="step", by_default=True) for name in CALLS]
    return with_adapter_faults(Methods, declared, ["all"], **changes)


def paced(family, index=0, **changes):
    kind = "isolate-one" if family == "partition" else "one"
    values = {"index": index, "start_ms": 1000 + index, "duration_ms": 8000, "begins": "when-serving"}
    return plan(family, kind, **values | {"missed_updates": FEW_UPDATES} | changes)


class World:
    """A majority elects a leader in ``election_s``. A node serves ``return_s`` after it was last away."""

    def __init__(self, election_s=1.0, return_s=0.0):
        self.election_s = election_s
        self.return_s = return_s
        self.leader = 2
        self.faults = []
        self.is_hurrying = False
        self.comparisons = []
        self.are_equal = True
        self.asks_leader = False  # and then has conflicts all the time
        self.recorder = Recorder(io.BytesIO(), lanes=1)
        self.target = Target(
            target().cluster,
            lambda: self.leader,
            call_adapter=self._call,
            hurrying=self._hurrying,
            wait_until_equal=self._compare,
            patience_s=PATIENCE_S,
        )
        self._began_s = trio.current_time()
        self._open = {}

    @property
    def now_s(self):
        return trio.current_time() - self._began_s

    @contextmanager
    def _hurrying(self):
        self.is_hurrying = True
        yield
        self.is_hurrying = False

    async def _call(self, method, node, poll):
        await trio.sleep(0.3)

    async def _compare(self):
        self.comparisons.append((self.now_s, set(self.target.actions.running)))
        return self.are_equal

    async def _serve(self):
        nodes = self.target.cluster.nodes
        tally = self.recorder.tallies["write"] = Tally()
        away_s = dict.fromkeys(nodes, -math.inf)
        led_s = 0
        while True:
            cuts = cut_pairs(self.target)
            up = {number for number, node in nodes.items() if node.state == "up"}
            present = [n for n in sorted(up) if any(not {(n, peer), (peer, n)} & cuts for peer in up - {n})]
            away_s |= dict.fromkeys(nodes.keys() - present, self.now_s)
            if present and self.leader not in present and self.now_s - led_s >= self.election_s:
                self.leader = present[0]
            serving = [n for n in present if self.leader in present and self.now_s - self.return_s > away_s[n]]
            if self.leader in present:
                led_s = self.now_s
                for _ in range(UPDATES_PER_TICK * (10 if self.is_hurrying else 1)):
                    self.recorder.ledger.acknowledge([("add", "key")], 0)
            self.recorder.replies_by_node.update([self.leader] * len(serving) if self.asks_leader else serving)
            self.recorder.pinned_calls.update(nodes.keys())
            self.recorder.pinned_replies.update(serving)
            tally.ok += len(serving)
            tally.fail += len(nodes) - len(serving) + self.asks_leader
            await trio.sleep(TICK_S)

    def _announce(self, fault, description, has_started):
        updates = self.recorder.ledger.updates
        if has_started:
            nodes = self.nemesis.active[fault.index].nodes if fault.index in self.nemesis.active else ()
            seen = SimpleNamespace(plan=fault, nodes=nodes, start_s=self.now_s, leader=self.leader, missed=-updates)
            self._open[fault.family, fault.index] = seen
            self.faults += [seen] if fault.family != "chain" else []
        else:
            seen = self._open.pop((fault.family, fault.index))
            seen.end_s = self.now_s
            seen.missed += updates

    async def run(self, schedule, params=None, **options):
        if not isinstance(schedule, Schedule):
            schedule = Schedule(1, 4, tuple(schedule))
        families = (params or with_calls()).families
        self.nemesis = Nemesis(schedule, self.target, self.recorder, self._announce, 1, families, **options)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._serve)
            await self.nemesis.run()
            nursery.cancel_scope.cancel()
        return self.faults

    async def run_drawn(self, params):
        return await self.run(draw_schedule(params), params, further=further_faults(params))


def unaimed(**changes):
    return system(faults=("pause", "partition"), **changes)


@pytest.mark.parametrize("family", ON_QUORUM)
@pytest.mark.parametrize("election_s", [1, 5])
async def test_a_fault_on_the_leader_lasts_until_another_has_taken_updates(family, election_s, autojump_clock):
    world = World(election_s)
    [fault] = await world.run([paced(family)])
    assert (world.leader, fault.missed >= FEW_UPDATES) == (1, True)
    assert fault.end_s - fault.start_s == pytest.approx(election_s + 0.2, abs=0.2)


@pytest.mark.parametrize(
    ("fault", "election_s", "lasts_s"),
    [
        (paced("kill"), math.inf, 8),
        (paced("kill", missed_updates=0), 1, 8),
        (paced("pause", aim="follower"), 1, 4),
        (paced("kill", aim="follower"), 1, 0.5),
        (paced("kill", count=3), 1, 0.5),
    ],
)
async def test_a_fault_lasts_as_planned_unless_it_has_had_its_effect(fault, election_s, lasts_s, autojump_clock):
    [seen] = await World(election_s).run([fault])
    assert seen.end_s - seen.start_s == pytest.approx(lasts_s, abs=0.2)


async def test_a_lagging_victim_misses_its_updates_while_the_clients_hurry(autojump_clock):
    [fault] = await World().run([paced("partition", missed_updates=6000)])
    assert 6000 <= fault.missed < 6200
    assert fault.end_s - fault.start_s < 15


@pytest.mark.parametrize("return_s", [0, 10])
async def test_the_next_fault_begins_once_every_member_serves(return_s, autojump_clock):
    first, second = await World(return_s=return_s).run([paced("kill"), paced("pause", 1, start_ms=60_000)], further=())
    assert return_s < second.start_s - first.end_s < return_s + 2.5


async def test_a_deposed_leader_need_not_answer_if_its_clients_ask_the_new_one(autojump_clock):
    world = World()
    world.asks_leader = True
    faults = await world.run([paced("kill", index) for index in range(40)])
    assert (len(faults), world.nemesis.notes, bool(world.comparisons)) == (40, [], True)
    assert world.now_s < 100


async def test_no_fault_follows_a_member_that_stays_away(autojump_clock):
    world = World(return_s=1000)
    closing = plan("kill", CLOSING, index=2, count=3, begins="when-serving")
    [fault] = await world.run([paced("partition"), paced("kill", 1), closing])
    assert PATIENCE_S <= world.now_s - fault.end_s < 1.5 * PATIENCE_S
    assert world.nemesis.notes == [
        "the faults ended early, because a member did not serve again after a fault had healed"
    ]
    assert world.target.actions.has_left_out_kill
    assert len(world.nemesis.schedule.faults) == 3  # so that their families are still required


@pytest.mark.parametrize("are_equal", [True, False])
async def test_a_long_run_compares_its_members_before_a_kill_could_cure_them(are_equal, autojump_clock):
    world = World()
    world.are_equal = are_equal
    calls = plan("compact", REPEATED, index=99, aim="anyone")
    faults = await world.run(Schedule(1, 100, (calls, *(paced("kill", index) for index in range(40)))))
    kills = [fault for fault in faults if fault.plan.family == "kill"]
    assert COMPARISON_S <= world.comparisons[0][0] < COMPARISON_S + 6
    assert not any(running for _, running in world.comparisons)
    assert (len(kills) == 40, kills[-1].start_s > world.comparisons[0][0]) == (are_equal, are_equal)


async def test_a_second_fault_meets_the_leader_that_has_just_been_elected(autojump_clock):
    second = paced("pause", 1, start_ms=5000, begins="during-previous")
    first, met = await World().run([paced("kill"), second])
    assert (first.nodes, met.nodes) == ((2,), (1,))
    assert met.start_s < first.end_s < first.start_s + 9
    assert met.start_s - first.start_s == pytest.approx(1, abs=0.2)


@pytest.mark.parametrize(("aim", "victim"), [("previous", 2), ("leader", 1)])
async def test_a_second_fault_meets_a_deposed_leader_before_it_serves(aim, victim, autojump_clock):
    first, met = await World(return_s=5).run([paced("partition"), paced("kill", 1, begins="on-return", aim=aim)])
    assert (first.nodes, met.nodes) == ((2,), (victim,))
    assert 0 <= met.start_s - first.end_s <= 0.5


@pytest.mark.parametrize("seed", range(3))
async def test_a_cluster_that_recovers_quickly_gets_further_faults_within_the_duration(seed, autojump_clock):
    params = unaimed(seed=seed, duration_s=120, fault_s=(6, 10), targets=("leader",))
    world = World()
    faults = await world.run_drawn(params)
    assert len(faults) > 1.5 * 120 / 9  # planned faults and their gaps would take 9 s each
    assert 120 <= world.now_s < 135


@pytest.mark.parametrize("seed", [1, 2, 4])
async def test_a_saved_schedule_says_what_happened_and_replays_exactly(seed, tmp_path, autojump_clock):
    params = unaimed(seed=seed, duration_s=90, fault_s=(6, 10))
    world = World()
    faults = await world.run_drawn(params)
    saved = world.nemesis.schedule
    assert [plan.index for plan in saved.faults] == [fault.plan.index for fault in faults]
    for written, fault in zip(saved.faults, faults, strict=True):
        assert written.begins == "during-previous" or written.start_ms / 1000 == pytest.approx(fault.start_s, abs=0.05)
    assert saved.has_faults_of(draw_schedule(params))
    assert not saved.has_faults_of(draw_schedule(params.changed(seed=9)))

    (tmp_path / "schedule.json").write_bytes(saved.encode())
    assert read_schedule(tmp_path / "schedule.json", params) == saved.faults
    again = World()
    assert [(f.plan, f.nodes) for f in await again.run(saved)] == [(f.plan, f.nodes) for f in faults]
    assert again.nemesis.schedule == saved


async def test_calls_go_on_all_the_time_overlap_and_precede_each_fault_on_its_victim(autojump_clock):
    calls = [plan(name, REPEATED, index=10 + place, aim="anyone", duration_ms=100) for place, name in enumerate(CALLS)]
    faults = await World().run(Schedule(1, 30, (*calls, *(paced("partition", index) for index in range(1, 6)))))
    made = [fault for fault in faults if fault.plan.family in CALLS]
    assert min(Counter(call.plan.family for call in made).values()) >= 7
    assert {call.nodes for call in made} == {(1,), (2,), (3,)}
    assert max(later.start_s - call.start_s for call, later in pairwise(made)) <= 3.5
    assert sum(later.start_s < call.end_s and later.nodes == call.nodes for call, later in pairwise(made)) >= 10
    for fault in (fault for fault in faults if fault.plan.family == "partition"):
        assert fault.nodes in [call.nodes for call in made if -0.01 <= fault.start_s - call.start_s <= 0.51]


async def test_some_kills_follow_a_single_call_while_the_clients_rest(autojump_clock):
    world = World()
    rests = []

    @contextmanager
    def resting():
        began_s = world.now_s
        yield
        rests.append((began_s, world.now_s))

    world.target = replace(world.target, resting=resting)
    calls = [plan(name, REPEATED, index=20 + place, aim="anyone", duration_ms=100) for place, name in enumerate(CALLS)]
    faults = await world.run([*calls, *(paced("kill", index, start_ms=2000) for index in range(9))])
    assert 0 < len(rests) < 9
    for began_s, ended_s in rests:
        call, kill = [fault for fault in faults if began_s <= fault.start_s <= ended_s and fault.end_s > began_s][:2]
        assert (call.plan.kind, kill.plan.family, kill.start_s) == (REPEATED, "kill", ended_s)
        assert call.end_s < kill.start_s


async def test_every_action_is_called_once_more_after_the_last_fault(autojump_clock):
    calls = [plan(name, REPEATED, index=10 + place, aim="anyone", duration_ms=100) for place, name in enumerate(CALLS)]
    faults = await World().run([*calls, paced("kill", missed_updates=0)])
    [kill] = [fault for fault in faults if fault.plan.family == "kill"]
    assert {call.plan.family for call in faults if call.start_s > kill.end_s} == set(CALLS)


async def test_no_call_keeps_a_run_waiting_for_a_member_that_cannot_restart(autojump_clock):
    world = World()
    world.target = replace(world.target, call_adapter=lambda *_: trio.Event().wait())
    world.target.cluster.nodes[2].comes_back = False
    with trio.fail_after(10):
        await world.run([plan("compact", REPEATED, index=9, aim="follower", start_ms=2000), paced("kill")])
    assert world.nemesis.problems == ["node 2 does not come back"]


async def test_the_shortest_run_calls_every_action(autojump_clock):
    params = with_calls(duration_s=2, faults=())
    assert {fault.plan.family for fault in await World().run(draw_schedule(params), params)} == set(CALLS)


@pytest.mark.parametrize("seed", range(8))
def test_the_kill_of_the_leader_comes_first_and_each_family_has_a_turn_before_the_random_faults(seed):
    faults = [plan for plan in draw_schedule(system(seed=seed, duration_s=60)).faults if plan.begins == "when-serving"]
    assert (faults[0].family, faults[0].aim, faults[0].count) == ("kill", "leader", 1)
    assert {plan.family for plan in faults[:4]} == set(ON_QUORUM)
    assert (faults[4].family, faults[4].count) == ("kill", 3)
    assert not any(plan.missed_updates for plan in faults[:5])  # some bugs need a timeout to expire


@pytest.mark.parametrize("seed", range(8))
def test_with_long_faults_the_kill_of_all_nodes_does_not_displace_that_of_the_leader(seed):
    kills = [plan for plan in draw_schedule(system(seed=seed, fault_s=(6, 10))).faults if plan.family == "kill"]
    assert [(plan.aim, plan.count) for plan in kills[:2]] == [("leader", 1), ("leader", 3)]


def test_further_faults_meet_in_every_way_and_depend_only_on_the_seed():
    faults = list(islice(further_faults(system(duration_s=120)), 300))
    assert faults == list(islice(further_faults(system(duration_s=120)), 300))
    meetings = {(one.family, one.aim, other.begins, other.aim) for one, other in pairwise(faults)}
    assert ("partition", "leader", "on-return", "previous") in meetings
    assert ("kill", "leader", "during-previous", "leader") in meetings
    assert any(one.missed_updates > 1000 and other.begins == "on-return" for one, other in pairwise(faults))
    assert any(plan.chain for plan in faults)


@pytest.mark.parametrize("changes", [{"fault_duration_s": (1, 2)}, {"targets": ("follower",)}])
def test_further_faults_keep_to_the_options(changes):
    faults = list(islice(further_faults(system(duration_s=120, **changes)), 100))
    if "targets" in changes:
        assert {(plan.aim, plan.count) for plan in faults} == {("follower", 1)}
    else:
        assert all(1000 <= plan.duration_ms <= 2000 and not plan.missed_updates for plan in faults)


def test_a_busy_machine_stretches_only_timed_schedules():
    params = system()
    written = Schedule(params.seed, params.duration_s, (plan("kill", "one"),))
    assert [schedule_scale(params, each, 3) for each in (draw_schedule(params), written)] == [1, 3]
