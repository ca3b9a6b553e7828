"""The kills that make the members of a cluster catch up, and their schedule."""

import io
import math
from contextlib import contextmanager
from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio

from telegraft.harness.faults import episodes
from telegraft.harness.faults.episodes import BRIEF_UPDATES, LONGEST_DURATIONS, UPDATES_PER_S
from telegraft.harness.faults.nemesis import Nemesis
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.faults.schedule_file import read_schedule
from telegraft.harness.faults.tests.support import system, target
from telegraft.harness.workloads.recorder import Recorder
from telegraft.harness.workloads.workload import Request

DURATION_S = 10
TICK_S = 0.1
LEADER = 2


def images(**changes):
    return system(**{"faults": ("crash-images",), "nodes": 3, "duration_s": DURATION_S} | changes)


async def run_episodes(*, hurried=50, needs_leader=False, healthy_times=math.inf, silent_s=0, needs_rest=False):
    """Each tick has one update, or ``hurried`` ones. A member answers ``silent_s`` after its start."""
    recorder = Recorder(io.BytesIO(), lanes=1)
    seen = SimpleNamespace(outages=[], is_hurrying=False, is_resting=False, health_checks=0)

    @contextmanager
    def hurrying():
        seen.is_hurrying = True
        yield
        seen.is_hurrying = False

    @contextmanager
    def resting():
        seen.is_resting = True
        yield
        seen.is_resting = False

    async def wait_until_healthy():
        await trio.sleep(math.inf if needs_rest and not seen.is_resting else 2)
        seen.health_checks += 1
        return seen.health_checks <= healthy_times

    here = replace(target(leader=LEADER), hurrying=hurrying, resting=resting, wait_until_healthy=wait_until_healthy)
    nodes = here.cluster.nodes

    async def work():
        down = set()
        answers_s = dict.fromkeys(nodes, 0)
        while True:
            await trio.sleep(TICK_S)
            were_down = down
            down = {number for number, node in nodes.items() if node.state == "down"}
            if down and not were_down:
                outage = SimpleNamespace(down=down, missed=0, ticks=0, was_hurried=False, checks=seen.health_checks)
                outage.all_had_answered = max(answers_s.values()) < trio.current_time()
                seen.outages.append(outage)
            answers_s |= dict.fromkeys(down, trio.current_time() + silent_s)
            can_update = len(down) < 2 and not (needs_leader and LEADER in down)
            updates = can_update * (hurried if seen.is_hurrying else 1)
            recorder.ledger.updates += updates
            if down:
                outage.missed += updates
                outage.ticks += 1
                outage.was_hurried |= seen.is_hurrying
            for number in nodes:
                if can_update and answers_s[number] < trio.current_time():
                    request = Request("write", "k", 1).recorded
                    recorder.invoke(0, "write", request)
                    recorder.complete(0, "ok", {"request": request, "reply": None, "node": number})

    nemesis = Nemesis(draw_schedule(images()), here, recorder)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(work)
        await nemesis.run()
        nursery.cancel_scope.cancel()
    assert {node.state for node in nodes.values()} == {"up"}
    assert not seen.is_hurrying
    seen.notes = " ".join(map(str, nemesis.notes))
    return seen


async def test_leader_misses_few_updates_and_then_many_before_all_restart(autojump_clock):
    brief, long, restart = (await run_episodes()).outages
    assert [brief.down, long.down, restart.down] == [{LEADER}, {LEADER}, {1, 2, 3}]
    assert BRIEF_UPDATES <= brief.missed < 10 * BRIEF_UPDATES
    assert 1 <= long.missed / (UPDATES_PER_S * DURATION_S) < 1.1
    assert [brief.was_hurried, long.was_hurried, restart.was_hurried] == [False, True, False]


async def test_long_outage_of_a_slow_cluster_ends_at_its_time_limit(autojump_clock):
    _, long, _ = (await run_episodes(hurried=1)).outages
    assert long.ticks * TICK_S == pytest.approx(LONGEST_DURATIONS * DURATION_S, abs=1)


async def test_long_outage_hits_a_follower_if_nobody_replaces_the_leader(autojump_clock):
    brief, long, _ = (await run_episodes(needs_leader=True)).outages
    assert (brief.down, brief.missed) == ({LEADER}, 0)
    assert LEADER not in long.down
    assert long.missed >= UPDATES_PER_S * DURATION_S


async def test_each_episode_waits_for_a_healthy_cluster_and_an_answer_of_the_last_victim(autojump_clock):
    outages = (await run_episodes(silent_s=episodes.SERVING_S - 1)).outages
    assert [(outage.checks, outage.all_had_answered) for outage in outages] == [(0, True), (1, True), (2, True)]


async def test_clients_rest_if_the_cluster_is_never_healthy_under_load(autojump_clock):
    seen = await run_episodes(needs_rest=True)
    assert (len(seen.outages), seen.is_resting, seen.notes) == (3, False, "")


async def test_member_without_clients_does_not_hold_up_the_episodes_for_good(autojump_clock):
    assert len((await run_episodes(silent_s=math.inf)).outages) == 3


@pytest.mark.parametrize("healthy_times", [0, 1])
async def test_no_kill_follows_an_episode_from_which_the_cluster_does_not_recover(autojump_clock, healthy_times):
    seen = await run_episodes(healthy_times=healthy_times)
    assert len(seen.outages) == healthy_times + 1
    assert "the episodes ended early" in seen.notes


def test_episodes_depend_only_on_the_seed_and_a_single_node_has_none():
    assert draw_schedule(images()).encode() == draw_schedule(images()).encode()
    assert len({draw_schedule(images(seed=seed)).faults[0].order for seed in range(10)}) > 1
    assert [plan.count for plan in draw_schedule(images(nodes=5)).faults] == [1, 1, 5]
    assert draw_schedule(images(nodes=1)).faults == ()


@pytest.mark.parametrize("lose_unsynced", [False, True])
def test_chosen_kills_replace_the_episodes_and_only_the_images_lose_power(lose_unsynced):
    for seed in range(5):
        params = images(faults=("kill", "crash-images"), lose_unsynced=lose_unsynced, seed=seed, duration_s=30)
        plans = draw_schedule(params).faults
        assert {plan.family for plan in plans} == {"kill"}
        assert not any(map(episodes.is_episode, plans))
        assert not any(point.after_timer or point.keeps_power for plan in plans for point in plan.crashes)


def test_schedule_file_of_the_episodes_repeats_them_with_the_images(tmp_path):
    schedule = draw_schedule(images())
    path = tmp_path / "schedule.json"
    path.write_bytes(schedule.encode())
    other = images(seed=2)
    repeated = other.with_schedule(read_schedule(path, other))
    assert draw_schedule(repeated).faults == schedule.faults
    assert repeated.image_faults == ("crash-images",)
