"""The fault families that run only on request, and the doubts about faults that had no effect."""

import io
import json
import os
import subprocess
import sys
from itertools import combinations

import pytest
import trio

from telegraft.dev.sizes import sampled, sized
from telegraft.harness.faults.nemesis import Nemesis
from telegraft.harness.faults.schedule import Schedule, draw_schedule
from telegraft.harness.faults.tests.support import SCHEDULED, cut_pairs, observed, params, plan, state, target
from telegraft.harness.params.base import OPTIONAL_FAULTS
from telegraft.harness.systems.clusters.system_cluster import prepare
from telegraft.harness.systems.params import SYSTEM_FAULTS
from telegraft.harness.systems.registry import load
from telegraft.harness.systems.tests.scripted_system import PATIENCE_S, SMALL
from telegraft.harness.verdict.decide import sanity_rows
from telegraft.harness.verdict.tests.sample_findings import findings
from telegraft.harness.workloads.recorder import Recorder


@pytest.mark.parametrize(
    ("kind", "count", "pairs"),
    [
        ("one-link", 2, {(2, 1)}),
        ("bridge", 4, {(2, 3), (2, 4), (1, 3), (1, 4)}),
        ("ring", 5, {(2, 3), (2, 4), (1, 4), (1, 5), (3, 5)}),
    ],
)
async def test_a_partial_partition_cuts_these_links_both_ways(kind, count, pairs, autojump_clock):
    here = target(5)
    fault = plan("partial-partition", kind, count=count, order=(1, 2, 3, 4, 5))
    both = pairs | {(j, i) for i, j in pairs}
    assert await observed(fault, here, lambda: cut_pairs(here)) == [set(), both, set()]


@pytest.mark.parametrize("nodes", range(5, 10))
async def test_in_a_ring_each_node_reaches_another_majority(nodes, autojump_clock):
    here, ids = target(nodes), range(1, nodes + 1)
    fault = plan("partial-partition", "ring", count=nodes, order=tuple(ids))
    _, cut, _ = await observed(fault, here, lambda: cut_pairs(here))
    reached = [{j for j in ids if (i, j) not in cut} for i in ids]
    assert all(nodes / 2 < len(some) < nodes for some in reached)
    assert all(one != other for one, other in combinations(reached, 2))


async def test_slow_links_are_those_between_a_node_and_the_others(autojump_clock):
    here = target()

    def slow():
        return {link.name: link.delay_s for link in here.cluster.links.routes.values() if link.delay_s}

    wanted = dict.fromkeys(("1->2", "2->1", "2->3", "3->2"), 0.2)
    assert await observed(plan("slow-link", "one"), here, slow) == [{}, wanted, {}]


async def test_shared_proxies_delay_nodes_and_not_clients(tmp_path):
    (tmp_path / "nodes").mkdir()
    links = (await prepare(load(str(SMALL))(), tmp_path, 3)).links
    async with trio.open_nursery() as nursery:
        nursery.start_soon(links.serve)
        await trio.testing.wait_all_tasks_blocked()
        links.delay([1], 0.5)
        slow = {link.name for link in links.routes.values() if link.delay_s}
        assert slow == {"1->2", "2->1", "1->3", "3->1"}
        nursery.cancel_scope.cancel()


async def test_a_rolling_restart_has_one_node_down_at_a_time(autojump_clock):
    here = target()
    seen = await observed(plan("rolling-restart", "all", count=3), here, lambda: state(here)[0])
    assert [[node for node, one in enumerate(states, 1) if one == "down"] for states in seen] == [
        [], [2], [], [3], [], [1], []
    ]  # fmt: skip


async def test_a_rolling_restart_leaves_a_node_to_the_fault_that_has_it(autojump_clock):
    here = target()
    here.cluster.nodes[3].state = "down"
    seen = await observed(plan("rolling-restart", "all", count=3), here, lambda: state(here)[0])
    assert {states[2] for states in seen} == {"down"}


async def test_a_rolling_restart_that_is_cut_short_leaves_no_node_down(autojump_clock):
    here = target()
    fault = plan("rolling-restart", "all", count=3)
    with trio.move_on_after(1.1):
        await Nemesis(Schedule(1, 4, (fault,)), here, Recorder(io.BytesIO(), lanes=1)).run()
    assert state(here)[0] == ["up"] * 3


@pytest.mark.long
@pytest.mark.parametrize("nodes", [1, 2, 3, 5])
def test_every_family_that_is_named_gets_its_turn(nodes):
    named = (*SYSTEM_FAULTS, *(name for name in OPTIONAL_FAULTS if name in SCHEDULED))
    for seed in range(sized(5, 20)):
        faults = draw_schedule(params(seed=seed, nodes=nodes, faults=named, fault_s=(1.0, 2.0))).faults
        assert {fault.family for fault in faults} == set(named)
        assert all(1 <= fault.count <= nodes for fault in faults)


@pytest.mark.long
@pytest.mark.parametrize(("fault_s", "duration_s"), [((25.0, 30.0), 55), ((8.0, 12.0), 20), ((6.0, 10.0), 15)])
def test_the_leader_is_hit_however_few_faults_there_is_room_for(fault_s, duration_s):
    for seed in range(sized(15, 50)):
        faults = draw_schedule(params(seed=seed, fault_s=fault_s, duration_s=duration_s)).faults
        assert any(fault.aim == "leader" and fault.family != "client-link" for fault in faults)


def test_a_follower_is_cut_off_alone_right_after_the_kill_of_the_leader():
    for seed in range(20):
        _, first, second, *_ = (f for f in draw_schedule(params(seed=seed)).faults if f.family != "client-link")
        assert (first.family, first.aim, first.end_ms < second.start_ms) == ("partition", "follower", True)


def test_with_room_for_three_faults_the_leader_is_cut_off():
    for seed in range(20):
        faults = draw_schedule(params(seed=seed, fault_s=(6.0, 7.0))).faults
        assert ("partition", "leader") in {(fault.family, fault.aim) for fault in faults}


def test_a_leader_has_to_change_in_a_short_run_too():
    rows = sanity_rows(params(duration_s=4.0, has_leader=True), findings(leader_changes=0))
    assert [row.ok for row in rows if row.name == "leader changes"] == [False]


@pytest.mark.long
@sampled("partition")
@pytest.mark.parametrize(
    ("right", "wrong", "faults", "output"),
    [
        ("site.sites[1].advertise", "site.sites[1].bind", "partition", "nodes bypass the proxies|bypassed the proxies"),
        ("opened(site.advertise", "opened(site.bind", "client-link", "clients bypassed the proxies"),
    ],
)
def test_a_run_whose_traffic_bypasses_the_proxies_is_unknown(right, wrong, faults, output, tmp_path):
    adapter = tmp_path / "past.py"
    adapter.write_text(SMALL.read_text().replace(right, wrong).replace("Path(__file__)", f"Path({str(SMALL)!r})"))
    command = [
        sys.executable,
        "-P",
        "-m",
        "telegraft.impl.cli.app",
        "harness",
        "run",
        "--json",
        "--system",
        str(adapter),
    ]
    command += ["--faults", faults, "--duration", "3", "--seed", "1", "--no-report", "--out", str(tmp_path)]
    record = json.loads(subprocess.run(command, capture_output=True, timeout=PATIENCE_S, check=False).stdout)
    assert (record["verdict"], record["history_verdict"]) == ("unknown", "valid")
    assert any(words in record["reason"] for words in output.split("|")), record["reason"]


@pytest.mark.long
async def test_orphans_are_killed_with_their_node(tmp_path):
    (tmp_path / "nodes").mkdir()
    os.mkfifo(tmp_path / "alive")
    script = f"exec 3> {tmp_path / 'alive'}; sleep 600 & exit 1"
    system = load(str(SMALL))()
    system.commands = lambda site: [["sh", "-c", script]]
    cluster = await prepare(system, tmp_path, 1)
    await cluster.start()
    async with trio.lowlevel.FdStream(os.open(tmp_path / "alive", os.O_RDONLY)) as alive:
        await trio.to_thread.run_sync(cluster.nodes[1].processes[0].wait)
        await cluster.stop()
        with trio.fail_after(30):
            assert await alive.receive_some() == b""  # nobody has it open any more
