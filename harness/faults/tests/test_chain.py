"""A chain kills a node while it catches up, and then takes away the peer from which it was copying."""

import io
import json
import subprocess
import sys
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from telegraft.dev.sizes import sampled
from telegraft.harness.campaign.real.suspects import read_timeline
from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.network.proxy import Direction
from telegraft.harness.faults.family import Chain
from telegraft.harness.faults.nemesis import Nemesis
from telegraft.harness.faults.schedule import Schedule, draw_schedule
from telegraft.harness.faults.schedule_file import InvalidSchedule, read_schedule
from telegraft.harness.faults.tests.support import cut_pairs, plan, state, system, target
from telegraft.harness.saved_runs.run_folder import load_params
from telegraft.harness.verdict.result import Result
from telegraft.harness.workloads.recorder import Recorder

HEALED = (["up"] * 3, set())

PUSHED = ((1, 3), Direction.FORWARD)
PULLED = ((3, 1), Direction.BACKWARD)
FROM_LEADER = ((2, 3), Direction.FORWARD)


async def run_chain(here, chain, flow, limit_s=60):
    """Kill node 3, which then copies through ``flow``. Return the successive states and cuts, and the notes."""
    links = dict(here.cluster.links.between_nodes())
    links[2, 3].admit_datagram(Direction.FORWARD, 10**6)  # before the kill, so it does not count
    fault = plan("kill", "one", aim="follower", chain=chain)
    nemesis = Nemesis(Schedule(1, 4, (fault,)), here, Recorder(io.BytesIO(), lanes=1))
    seen = []

    async def watch():
        while True:
            now = (" ".join(state(here)[0]), cut_pairs(here))
            if now not in seen[-1:]:
                seen.append(now)
            if flow and here.cluster.nodes[3].state == "up":
                links[flow[0]].admit_datagram(flow[1], 400)
                links[2, 3].admit_datagram(Direction.FORWARD, 10)
                links[3, 2].admit_datagram(Direction.FORWARD, 1000)
            await trio.sleep(0.013)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch)
        with trio.move_on_after(limit_s):
            await nemesis.run()
        nursery.cancel_scope.cancel()

    assert state(here) == HEALED
    assert not any(link.delay_s for link in links.values())
    assert nemesis.problems == []
    assert not here.cluster.nodes[3].may_exit
    return seen, list(map(str, nemesis.notes))


@pytest.mark.parametrize("flow", [PUSHED, PULLED])
@pytest.mark.parametrize(
    ("source", "becomes", "cut"),
    [("kill", "down", set()), ("pause", "paused", set()), ("partition", "up", {(1, 2), (1, 3), (2, 1), (3, 1)})],
)
async def test_the_peer_that_sent_the_most_is_away_when_the_node_restarts(source, becomes, cut, flow, autojump_clock):
    seen, [note] = await run_chain(target(), Chain(source), flow)
    assert [states for states, _ in seen[:3]] == ["up up up", "up up down", "up up up"]
    assert seen[3:5] == [(f"{becomes} up down", cut), (f"{becomes} up up", cut)]
    assert "after 2,400 bytes from node 1" in note


async def test_in_a_bare_majority_the_spare_peer_returns_as_the_source_leaves(autojump_clock):
    seen, _ = await run_chain(target(), Chain("pause", bare_majority=True), FROM_LEADER)
    assert [states for states, _ in seen[2:6]] == ["paused up down", "paused up up", "up paused down", "up paused up"]


async def test_nodes_may_refuse_to_start_while_the_source_is_away(autojump_clock):
    here = target()
    nodes = here.cluster.nodes
    refused = set()

    async def start(number):
        if nodes[2].state == "down":
            refused.add(number)
            raise NodeFailed("no peer")
        nodes[number].state = "up"

    for number in (1, 3):
        nodes[number].start = partial(start, number)
    await run_chain(here, Chain(bare_majority=True), FROM_LEADER)
    assert refused == {1, 3}


@pytest.mark.long
async def test_a_chain_without_a_source_says_so(autojump_clock):
    _, [note] = await run_chain(target(), Chain(bare_majority=True), None)
    assert "its chain ended early: no peer sent anything" in note


@pytest.mark.parametrize("limit_s", [3.05, 3.12, 3.2, 4])
@pytest.mark.parametrize("source", ["kill", "partition"])
async def test_a_canceled_chain_heals_every_step(source, limit_s, autojump_clock):
    await run_chain(target(), Chain(source, bare_majority=True), FROM_LEADER, limit_s)


def chains(**changes):
    schedules = (draw_schedule(system(seed=seed, **changes)) for seed in range(30))
    return [fault.chain for schedule in schedules for fault in schedule.faults if fault.chain]


def test_default_schedules_have_chains_on_leaders_and_on_followers():
    faults = [fault for seed in range(30) for fault in draw_schedule(system(seed=seed)).faults]
    assert {fault.aim for fault in faults if fault.chain} >= {"leader", "follower"}


def test_drawn_chains_use_only_the_selected_families():
    assert {chain.source for chain in chains()} == {"kill", "pause", "partition"}
    assert {chain.source for chain in chains(faults=("kill",))} == {"kill"}


@pytest.mark.parametrize(
    "changes",
    [{"targets": ("leader",)}, {"fault_duration_s": (1, 2)}, {"lose_unsynced": True}, {"nodes": 2}, {"duration_s": 14}],
)
def test_no_chain_is_drawn_against_the_choices_of_the_user(changes):
    assert chains(faults=("kill",), **changes) == []


def test_a_chain_survives_schedule_files_and_saved_parameters(tmp_path):
    params = system(faults=("kill",), duration_s=120)
    schedule = draw_schedule(params)
    assert any(fault.chain for fault in schedule.faults)
    (tmp_path / "s.json").write_bytes(schedule.encode())
    replayed = params.with_schedule(read_schedule(tmp_path / "s.json", params))
    assert type(params).model_validate_json(replayed.model_dump_json()).schedule == schedule.faults


@pytest.mark.parametrize(
    "entry", [{"family": "pause"}, {"target": "all"}, {"chain": {"source": "rollback"}}, {"chain": {"bytes": 1}}]
)
def test_an_impossible_chain_is_rejected(entry, tmp_path):
    (tmp_path / "s.json").write_text(json.dumps([{"family": "kill", "chain": {}} | entry]))
    with pytest.raises(InvalidSchedule, match=r"fault 1: .*chain"):
        read_schedule(tmp_path / "s.json", system())


@pytest.mark.long
@sampled("finds-bug")
@pytest.mark.parametrize(
    ("chain", "options", "verdict"),
    [({}, ["--option", "bug"], "invalid"), ({}, [], "valid"), (None, ["--option", "bug"], "valid")],
    ids=["finds-bug", "correct", "unchained"],
)
def test_only_a_chain_exposes_a_store_that_trusts_half_a_copy(chain, options, verdict, tmp_path):
    kill = {"family": "kill", "nodes": [2], "start_s": 0.5, "duration_s": 1, "chain": chain}
    (tmp_path / "s.json").write_text(json.dumps([kill]))
    command = [
        sys.executable,
        "-P",
        "-m",
        "telegraft.impl.cli.app",
        "harness",
        "run",
        "--json",
        "--no-report",
        "--seed",
        "1",
    ]
    command += ["--system", Path(__file__).with_name("copying_system.py")]
    command += ["--schedule", tmp_path / "s.json"]
    command += ["--duration", "4", "--out", tmp_path, *options]
    record = json.loads(subprocess.run(command, capture_output=True, timeout=300, check=False).stdout)
    assert record["verdict"] == verdict, record

    folder = Path(record["run_dir"])
    [described] = read_timeline(
        load_params(folder), SimpleNamespace(folder=folder, result=Result(**record))
    ).descriptions
    assert ("after node 2 copied from it" in described) == (chain is not None)
