"""A schedule for tiers ends with outages, and its faults wait for the workers. The application is a stand-in."""

import io
import math
from dataclasses import replace

import msgspec
import pytest
import trio

from telegraft.harness.faults.activity import ACTIVITY_S
from telegraft.harness.faults.families.kill import Kill
from telegraft.harness.faults.nemesis import Nemesis
from telegraft.harness.faults.outage import OUTAGE_S, is_outage, with_victims
from telegraft.harness.faults.schedule import Schedule, draw_schedule
from telegraft.harness.faults.schedule_file import read_schedule
from telegraft.harness.faults.tests.support import plan
from telegraft.harness.faults.tests.test_tiers import running, tiered
from telegraft.harness.faults.worker_readiness import CYCLE_S
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import decide, sanity_rows
from telegraft.harness.verdict.findings import Findings
from telegraft.harness.workloads.recorder import Recorder
from telegraft.harness.workloads.tests.test_job_flow import Queue
from telegraft.harness.workloads.workload import Request

DB = (3, 4, 5)
WORKERS = (7, 8)


def outages(**changes):
    return [fault for fault in draw_schedule(tiered(**{"model": "eventual-set"} | changes)).faults if is_outage(fault)]


def kill(nodes, index=0):
    start_ms = 1000 + 3000 * index
    return plan("kill", "all", index=index, start_ms=start_ms, aim="anyone", order=nodes, count=len(nodes))


def drawn(fault):
    return msgspec.structs.replace(fault, awaits_workers=True, seed=1)


class Application:
    """Each worker greets the database when it starts, and takes jobs after its time in ``warm_up_s``."""

    def __init__(self, warm_up_s=(0, 0), hangs=False, has_jobs=True):
        self.queue = Queue()
        self.target = replace(running([(1, 3), (7, 3), (8, 3)]), jobs=self.queue.flow if has_jobs else None)
        self.recorder = Recorder(io.BytesIO(), lanes=1)
        self.warm_up_s = dict(zip(WORKERS, warm_up_s, strict=True))
        self.hangs = hangs
        self.has_heartbeats = False
        self.starts = []  # the time and the backlog at each fault

    async def serve(self):
        nodes = self.target.cluster.nodes
        links = dict(self.target.cluster.links.between_nodes())
        ledger = self.recorder.ledger
        up_s = dict.fromkeys(WORKERS, 0.0)
        is_hung = False
        while True:
            await trio.sleep(0.2)
            if nodes[3].state == "down":
                is_hung = self.hangs
                continue
            for number in WORKERS:
                up_s[number] = up_s[number] + 0.2 if nodes[number].state == "up" else 0
                is_working = up_s[number] > self.warm_up_s[number] and not is_hung
                if is_working:
                    self.queue.finish()
                if is_working or 0 < up_s[number] < 1 or self.has_heartbeats:
                    links[number, 3].counts.forward_bytes += 1
            for _ in range(5):
                self.queue.step()
            links[1, 3].counts.forward_bytes += 1
            links[1, 3].counts.backward_bytes += 1
            ledger.acknowledge([("add", "a"), ("read", "a")], ledger.tick())

    async def run(self, faults, deadline_s=math.inf):
        def announce(plan, description, started):
            if started:
                self.starts.append((trio.current_time(), len(self.queue.jobs)))

        self.nemesis = Nemesis(Schedule(1, 2, tuple(faults)), self.target, self.recorder, announce)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.serve)
            await self.nemesis.run(deadline_s)
            nursery.cancel_scope.cancel()
        unreached = self.nemesis.workers.unreached()
        return [self.recorder.ledger.outcome(entry, unreached) for entry in self.recorder.ledger.entries]


@pytest.mark.parametrize(
    ("changes", "lengths_s"),
    [
        ({}, [10, 10]),
        ({"model": "set", "duration_s": 2}, [10]),
        ({"fault_duration_s": (1, 2)}, [2, 2]),
        ({"fault_s": (20, 25)}, [25, 25]),
        ({"faults": ("power-loss",)}, [10, 10]),
        ({"faults": ("pause", "rolling-restart")}, []),
        ({"targets": ("minority",)}, []),
        ({"tiers": {}}, []),
    ],
)
def test_schedule_with_tiers_and_kills_ends_with_outages(changes, lengths_s):
    assert [fault.duration_ms / 1000 for fault in outages(**changes)] == lengths_s


@pytest.mark.parametrize(
    ("calls", "targets", "first", "last"),
    [
        ([(1, 3), (7, 6)], (), (*DB, 6), (*DB, 6)),
        ([(1, 3), (7, 6)], ("cache", "worker"), (6,), (6,)),
        ([(1, 3), (7, 6)], ("worker",), None, None),
        ([(7, 6), (6, 3)], (), (*DB, 6), DB),
        ([(1, 7), (7, 3)], (), DB, DB),
        ([(7, 1), (1, 3)], (), DB, DB),
        ([(7, 1)], (), (1, 2), (1, 2)),
        ([(3, 4)], (), None, None),
    ],
)
def test_outage_hits_the_targets_that_others_call(calls, targets, first, last):
    target = replace(running(calls), jobs=Queue().flow)
    completed = [with_victims(fault, target) for fault in outages(targets=targets)]
    assert [fault and fault.order[: fault.count] for fault in completed] == [first, last]


async def test_first_outage_meets_a_backlog_and_the_second_none_also_in_a_replay(autojump_clock, tmp_path):
    faults = outages(duration_s=2)
    for _ in range(2):
        application = Application()
        assert await application.run(faults) == ["tested", "tested"]
        assert [bool(backlog) for _, backlog in application.starts] == [True, False]
        ledger = application.recorder.ledger
        assert ledger.updates - ledger.updates_until_healed >= 20

        (tmp_path / "schedule.json").write_bytes(application.nemesis.schedule.encode())
        faults = read_schedule(tmp_path / "schedule.json", tiered(duration_s=2))
        assert [fault.callers for fault in faults] == [(1, 2, *WORKERS)] * 2


async def test_no_second_outage_follows_once_the_workers_hang(autojump_clock):
    application = Application(hangs=True)
    await application.run(outages(duration_s=2))
    assert [fault.kind for fault in application.nemesis.schedule.faults] == ["outage"]
    assert "no jobs were being finished" in application.nemesis.notes[0]


async def test_no_outage_follows_if_an_earlier_fault_has_made_the_workers_hang(autojump_clock):
    application = Application(hangs=True)
    await application.run([kill(DB), *outages(duration_s=5)])
    assert [fault.kind for fault in application.nemesis.schedule.faults] == ["all"]


@pytest.mark.parametrize(("deadline_s", "others_until_s"), [(90, 54), (50, 30), (20, 20)])
async def test_other_faults_make_way_for_the_outages_but_not_all(autojump_clock, deadline_s, others_until_s):
    application = Application()
    await application.run([*(kill(DB, index) for index in range(25)), *outages(duration_s=90)], deadline_s)
    assert trio.current_time() < others_until_s + 36
    *others, first, second = application.nemesis.schedule.faults
    assert (first.kind, second.kind) == ("outage", "idle-outage")
    assert len(others) == len(application.starts) - 2
    assert others_until_s - 5 < application.starts[-3][0] < others_until_s


@pytest.mark.parametrize("exits", [False, True])
async def test_second_outage_hits_one_tier_if_a_caller_has_exited_in_the_first(autojump_clock, monkeypatch, exits):
    application = Application()
    application.target = replace(running([(1, 3), (7, 3), (8, 3), (7, 6)]), jobs=application.queue.flow)
    start = Kill.start

    async def start_with_exit(*arguments):
        application.target.cluster.nodes[7].starts += exits
        return await start(*arguments)

    monkeypatch.setattr(Kill, "start", start_with_exit)
    await application.run(outages(duration_s=2))
    first, second = (fault.order[: fault.count] for fault in application.nemesis.schedule.faults)
    assert first == (*DB, 6)
    assert second in ([DB, (6,)] if exits else [first])
    assert any("worker1 exited" in str(note) for note in application.nemesis.notes) == exits


def test_replay_does_not_require_an_outage_without_chosen_victims():
    params = tiered(schedule=(kill(DB), *outages(targets=("worker",))))
    rows = sanity_rows(params, Findings(HistoryCheck("valid", ""), {}, {"kill": 1}, 0))
    assert next(row for row in rows if row.name == "scheduled faults that started").required == 1


@pytest.mark.long
@pytest.mark.parametrize(("has_jobs", "has_heartbeats"), [(True, False), (True, True), (False, False)])
async def test_each_kill_waits_until_the_workers_have_begun_again(autojump_clock, has_jobs, has_heartbeats):
    application = Application((8, 8), has_jobs=has_jobs)
    application.has_heartbeats = has_heartbeats
    assert await application.run([drawn(kill(WORKERS)), drawn(kill(WORKERS, 1))]) == ["tested", "tested"]
    (first_s, _), (second_s, _) = application.starts
    assert 8 < first_s < 12 + CYCLE_S
    assert 10 < second_s - first_s < 14 + CYCLE_S


async def test_schedule_of_an_earlier_release_keeps_the_gaps_between_its_faults(autojump_clock):
    assert all(fault.awaits_workers for fault in draw_schedule(tiered()).faults)
    application = Application((8, 8))
    assert await application.run([kill(WORKERS), kill(WORKERS, 1)]) == ["tested", "untested"]
    (first_s, _), (second_s, _) = application.starts
    assert second_s - first_s < 5


async def test_kills_do_not_lock_onto_the_cycle_of_a_worker(autojump_clock):
    delays_s = set()
    for seed in range(3):
        application = Application((3, 3))
        began_s = trio.current_time()
        await application.run([msgspec.structs.replace(kill(WORKERS), seed=seed)])
        delays_s.add(round(application.starts[0][0] - began_s, 1))
    assert max(delays_s) - min(delays_s) > 0.5


async def test_outages_do_not_wait_again_for_an_idle_worker(autojump_clock):
    application = Application((0, math.inf))
    await application.run(outages(duration_s=2))
    (first_s, _), (second_s, _) = application.starts
    assert second_s - first_s < OUTAGE_S + ACTIVITY_S


async def test_idle_worker_is_awaited_once_and_its_faults_neither_count_nor_spoil_the_run(autojump_clock):
    application = Application((0, math.inf))
    faults = [kill((8,)), kill((8,), 1), kill((7,), 2)]
    assert await application.run(map(drawn, faults)) == ["untested", "untested", "tested"]
    assert application.starts[-1][0] < 30

    unreached = application.nemesis.workers.unreached()
    findings = Findings(HistoryCheck("valid", ""), {}, {"kill": 2}, 0, unreached=unreached, faults_required=("kill",))
    assert decide(findings, []) == ("valid", "requested faults tested nothing: kill (worker2 had not begun to work)")


@pytest.mark.parametrize(("family", "kind"), [("kill", "all"), ("client-link", "silence")])
async def test_faults_that_a_file_overlaps_do_not_wait_for_the_workers(autojump_clock, family, kind):
    application = Application((8, 8))
    other = plan(family, kind, index=1, start_ms=900, aim="anyone", order=(1, 2))
    await application.run([other, drawn(kill(WORKERS))])
    (first_s, _), (second_s, _) = application.starts
    assert second_s - first_s < 1


async def test_slow_kill_does_not_overlap_the_next_drawn_fault(autojump_clock, monkeypatch):
    start = Kill.start

    async def slow_start(*arguments):
        await trio.sleep(5)
        return await start(*arguments)

    monkeypatch.setattr(Kill, "start", slow_start)
    application = Application()
    await application.run([drawn(kill(DB)), drawn(kill(WORKERS, 1))])
    (first_s, _), (second_s, _) = application.starts
    assert second_s - first_s > 5


async def test_fault_counts_if_one_of_its_workers_had_begun(autojump_clock):
    assert await Application((0, math.inf)).run([kill(WORKERS)]) == ["tested"]


async def test_outage_waits_for_the_slowest_worker(autojump_clock):
    application = Application((0, 12))
    await application.run(outages(duration_s=2))
    assert application.starts[0][0] > 12


async def test_last_outage_spares_a_tier_that_calls_another(autojump_clock):
    application = Application()
    application.target = replace(running([(1, 3), (7, 3), (8, 3), (7, 6), (6, 3)]), jobs=application.queue.flow)
    await application.run(outages(duration_s=2))
    assert [fault.order[: fault.count] for fault in application.nemesis.schedule.faults] == [(*DB, 6), DB]


async def test_outage_for_idle_workers_says_that_it_met_a_backlog(autojump_clock):
    application = Application()
    for value in range(500):
        application.queue.jobs.append(job := Request("add", "early", value))
        application.queue.flow.note_add(job, 0)
    last = outages(duration_s=2)[-1]
    await application.run([last])
    assert application.nemesis.outages.undrained == {last.index}
    assert "did not catch up" in application.nemesis.notes[0]


async def test_no_add_wakes_the_idle_workers_while_the_kill_is_on_its_way(autojump_clock, monkeypatch):
    application = Application()
    added = []

    async def slow_start(*arguments):
        before = application.queue.added
        await trio.sleep(0.5)
        added.append(application.queue.added - before)

    monkeypatch.setattr(Kill, "start", slow_start)
    await application.run(outages(duration_s=2))
    assert [bool(adds) for adds in added] == [True, False]
