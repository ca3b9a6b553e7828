"""The faults of a system with tiers: what a schedule promises, and which links they hit."""

import io
import json
from collections import Counter
from dataclasses import replace
from itertools import pairwise

import pytest

from telegraft.harness.checks.setup.tiers import left_out, unused_tiers
from telegraft.harness.cluster.topology import Topology
from telegraft.harness.faults.nemesis import Nemesis
from telegraft.harness.faults.registry import FAMILIES
from telegraft.harness.faults.schedule import Schedule, draw_schedule
from telegraft.harness.faults.schedule_file import InvalidSchedule, read_schedule
from telegraft.harness.faults.tests.support import SCHEDULED, cut_pairs, plan, state, system, target
from telegraft.harness.faults.tier_links import link_of, used_links, with_link
from telegraft.harness.systems.params import TIER_FAULTS
from telegraft.harness.workloads.recorder import Recorder

TIERS = {"db": 3, "cache": 1, "worker": 2}
TOPOLOGY = Topology(2, TIERS)  # db is 3 to 5, the cache 6, and the workers are 7 and 8

CALLS = [(1, 3), (2, 3), (1, 6), (7, 4), (3, 4)]


def tiered(**changes):
    return system(**{"adapter": "app.toml", "nodes": 2, "tiers": TIERS, "faults": TIER_FAULTS} | changes)


def running(calls=CALLS):
    here = replace(target(TOPOLOGY.size, leader=None), topology=TOPOLOGY)
    for pair, link in here.cluster.links.between_nodes():
        if pair in calls:
            link.counts.connections_accepted = link.counts.forward_bytes = link.counts.backward_bytes = 1
    return here


def lost_replies(kind="lose-replies", **changes):
    return plan("client-link", kind, **{"reset": True, "callers": "all", "seed": 1} | changes)


def written(tmp_path, params, **entry):
    (tmp_path / "faults.json").write_text(json.dumps([entry]))
    return read_schedule(tmp_path / "faults.json", params)[0]


def test_every_default_schedule_kills_each_tier_has_each_family_and_overlaps_nothing():
    callers = set()
    for seed in range(20):
        faults = draw_schedule(tiered(seed=seed)).faults
        killed = {node for fault in faults[:-1] if fault.family == "kill" for node in fault.order[: fault.count]}
        assert killed == set(range(1, 9))
        assert {fault.family for fault in faults} == set(TIER_FAULTS)
        assert {fault.kind for fault in faults if fault.family == "rolling-restart"} == {"graceful"}
        assert all(one.end_ms < following.start_ms for one, following in pairwise(faults))
        first = Counter((fault.kind, fault.callers, fault.reset) for fault in faults[: 2 * len(TIERS)])
        assert first == {(kind, "all", True): len(TIERS) for kind in ("lose-replies", "lose-replies-close")}
        assert faults[-2].end_ms < 30_000
        assert faults[-1].kind == "outage"

        lost = [fault.callers for fault in faults if fault.callers and fault.reset]
        assert len(lost) >= 6
        callers.update(lost)
    assert callers == {"one", "all"}


@pytest.mark.parametrize("targets", [(), ("db",), ("minority",), ("all", "worker")])
def test_schedule_of_any_family_keeps_to_its_targets_and_can_be_read_again(tmp_path, targets):
    params = tiered(faults=SCHEDULED, targets=targets, duration_s=120)
    schedule = draw_schedule(params)
    (tmp_path / "schedule.json").write_bytes(schedule.encode())
    assert read_schedule(tmp_path / "schedule.json", params) == schedule.faults
    assert targets != ("db",) or {fault.tier for fault in schedule.faults} == {"db"}
    assert all(fault.tier == "db" for fault in schedule.faults if FAMILIES[fault.family].exclusive)
    with pytest.raises(InvalidSchedule, match="it is for other nodes"):
        read_schedule(tmp_path / "schedule.json", tiered(nodes=3, duration_s=120))


@pytest.mark.parametrize(
    ("entry", "hit"),
    [
        ({"target": "worker"}, {7, 8}),
        ({"target": "node"}, {1, 2}),
        ({"target": "all"}, set(range(1, 9))),
        ({"nodes": ["db2", 1, "node2"]}, {4, 1, 2}),
    ],
)
def test_schedule_file_names_tiers_and_their_nodes(tmp_path, entry, hit):
    assert set(FAMILIES["kill"].choose(written(tmp_path, tiered(), family="kill", **entry), running())) == hit


def test_only_copy_of_the_data_is_never_damaged(tmp_path):
    with pytest.raises(InvalidSchedule, match="one tier with at least 3 nodes"):
        written(tmp_path, tiered(), family="corrupt-file", target="cache")


async def test_each_used_link_gets_its_turn_and_is_saved(autojump_clock):
    here = running()
    kinds = ["lose-replies", "lose-replies-close"] * 3
    drawn = tuple(lost_replies(kind, index=n, start_ms=3000 * n) for n, kind in enumerate(kinds))
    nemesis = Nemesis(Schedule(1, 10, drawn), here, Recorder(io.BytesIO(), lanes=1))
    await nemesis.run()

    saved = nemesis.schedule.faults
    assert {link_of(fault, TOPOLOGY) for fault in saved} == {("node", "db"), ("node", "cache"), ("worker", "db")}
    assert [await with_link(fault, saved, running([(8, 6)])) for fault in saved] == list(saved)
    assert not nemesis.effective  # no reply came while they lasted

    params = tiered(faults=("client-link",))
    used = used_links(here.cluster.links, TOPOLOGY)
    assert not list(left_out(params, used, saved))
    others = [fault for fault in saved if fault.callers != (7, 8)]
    assert list(left_out(params, used, others)) == [
        "lost replies from db to worker with a reset",
        "lost replies from db to worker with a clean close",
    ]
    others = [fault for fault in saved if (fault.callers, fault.kind) != ((7, 8), "lose-replies-close")]
    assert list(left_out(params, used, others)) == ["lost replies from db to worker with a clean close"]


@pytest.mark.parametrize(
    ("entry", "ending"),
    [({}, "a reset"), ({"kind": "lose-replies"}, "a reset"), ({"kind": "lose-replies-close"}, "a clean close")],
)
async def test_written_fault_ends_in_a_reset_unless_it_asks_for_a_close(tmp_path, autojump_clock, entry, ending):
    here = running()
    endings = set()
    for _, link in here.cluster.links.between_nodes():
        link.on_reset = lambda cleanly: endings.add("a clean close" if cleanly else "a reset")
    fault = FAMILIES["client-link"].prepare(
        written(tmp_path, tiered(), family="client-link", target="db", **entry), here
    )
    await fault.start()
    await fault.heal()
    assert endings == {ending}
    assert fault.description.endswith(f"are dropped, ending in {ending}")


async def test_fault_for_one_caller_spares_its_peers_and_the_replication_within_the_tier(autojump_clock):
    here = running()
    fault = FAMILIES["client-link"].prepare(await with_link(lost_replies(callers="one", tier="worker"), [], here), here)
    await fault.start()
    assert fault.description == "responses from db1, db2 and db3 to worker1 are dropped, ending in a reset"
    assert state(here)[1] == {f"7->{node}/backward" for node in (3, 4, 5)}
    await fault.heal()
    assert not state(here)[1]


@pytest.mark.parametrize(("tier", "far_side"), [("db", {4, 5}), ("worker", {1, 2, 3, 4, 5, 6, 8})])
async def test_halves_split_a_tier_only_if_it_is_a_cluster(tier, far_side):
    here = running()
    order = TOPOLOGY.members[tier]
    await FAMILIES["partition"].prepare(plan("partition", "halves", tier=tier, order=order), here).start()
    assert {far for near, far in cut_pairs(here) if near == order[0]} == far_side


def test_deployment_spares_the_tiers_that_call_no_other():
    deployment = plan("rolling-restart", "graceful", callers="all", order=tuple(range(1, 9)), count=8)
    assert FAMILIES["rolling-restart"].choose(deployment, running()) == (1, 2, 7, 8)


def test_tiers_that_talk_only_among_themselves_are_unused():
    assert unused_tiers(running([(3, 4), (7, 6), (1, 6)]).cluster.links, TOPOLOGY) == ["db"]
    assert unused_tiers(running([(7, 3), (1, 6)]).cluster.links, TOPOLOGY) == ["db", "worker"]


def test_link_that_only_the_health_check_has_used_gets_no_fault():
    links = running([(1, 3), (1, 6)]).cluster.links
    links.replies_before_workload = running([(1, 6)]).cluster.links.reply_bytes()
    assert list(used_links(links, TOPOLOGY)) == [("node", "db")]
