"""Users choose the targets, lengths and ports of faults, or supply the schedule."""

import hashlib
import io
import json
import re

import pytest

from telegraft.harness.chat.params import ChatParams
from telegraft.harness.cluster.network.proxy import Direction
from telegraft.harness.faults.family import Target
from telegraft.harness.faults.nemesis import Nemesis
from telegraft.harness.faults.schedule import Schedule, draw_schedule
from telegraft.harness.faults.schedule_file import MAX_FILE_BYTES, InvalidSchedule, read_schedule
from telegraft.harness.faults.tests.support import cut_pairs, observed, plan, state, system, target
from telegraft.harness.saved_runs.run_folder import create, load_params
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import sanity_rows
from telegraft.harness.verdict.tests.sample_findings import findings, verdict
from telegraft.harness.workloads.recorder import Recorder

SEEDS = range(40)


def schedules(**changes):
    return [draw_schedule(system(seed=seed, **changes)).faults for seed in SEEDS]


def total_kills(**changes):
    return sum(any((f.family, f.count) == ("kill", 3) for f in faults) for faults in schedules(**changes))


@pytest.mark.long
def test_schedules_of_a_system_kill_all_nodes():
    assert total_kills() == len(SEEDS)
    assert len(SEEDS) / 2 < total_kills(duration_s=15) < len(SEEDS)
    assert [total_kills(faults=("kill",), duration_s=s) for s in (3, 8, 30)] == [len(SEEDS)] * 3


@pytest.mark.long
def test_the_default_schedules_of_the_chat_are_those_of_the_last_release():
    runs = [ChatParams(seed=s, duration_s=d, nodes=n) for s in range(50) for d in (2, 9, 30, 120) for n in (1, 3, 5)]
    encoded = b"".join(draw_schedule(params).encode() for params in runs)
    without_new_keys = re.sub(rb',\s+"(seed|strength_offset)": \d+', b"", encoded)
    digest = hashlib.sha256(without_new_keys).hexdigest()
    assert digest.startswith("3e9918f62aba37c8")


@pytest.mark.parametrize(("kind", "allows_retry"), [("", False), ("lasting", False), ("transient", True)])
def test_a_schedule_file_selects_how_syncs_fail(kind, allows_retry, tmp_path):
    path = tmp_path / "schedule.json"
    path.write_text(json.dumps([{"family": "disk-failing", "kind": kind}] * 2))
    family = system().families["disk-failing"]
    assert [family.state(fault).allows_retry for fault in read_schedule(path, system())] == [allows_retry] * 2


@pytest.mark.parametrize("targets", [(), ("leader", "all")])
def test_drawn_failures_of_syncs_are_read_back_with_both_kinds(targets, tmp_path):
    params = system(faults=("disk-failing",), targets=targets)
    path = tmp_path / "schedule.json"
    path.write_bytes(draw_schedule(params).encode())
    family = params.families["disk-failing"]
    assert {family.state(fault).allows_retry for fault in read_schedule(path, params)} == {False, True}


@pytest.mark.parametrize(("family", "strengths"), [("slow-link", 3), ("disk-slow", 3), ("clock-step", 6)])
def test_the_first_fault_has_every_strength_in_some_seed(family, strengths):
    here = target()
    describe = system().families[family].describe
    assert len({describe(faults[0], (1,), here) for faults in schedules(faults=(family,), duration_s=5)}) == strengths


@pytest.mark.parametrize(
    ("targets", "victims"),
    [
        (("leader",), {("leader", 1)}),
        (("follower", "all"), {("follower", 1), ("leader", 5)}),
        (("minority", "majority"), {("anyone", 2), ("anyone", 3)}),
    ],
)
def test_targets_decide_the_victims(targets, victims):
    for faults in schedules(targets=targets, nodes=5):
        assert {(fault.aim, fault.count) for fault in faults} == victims


@pytest.mark.parametrize(("low", "high"), [(0.1, 0.3), (6, 6), (20, 40)])
def test_every_fault_has_the_chosen_length(low, high):
    faults = [fault for faults in schedules(fault_duration_s=(low, high)) for fault in faults]
    assert all(low * 1000 <= fault.duration_ms <= high * 1000 and fault.end_ms <= 29_001 for fault in faults)
    assert {"kill", "client-link"} <= {fault.family for fault in faults}


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"targets": ("primary",)}, "invalid target 'primary'"),
        ({"fault_duration_s": (3, 2)}, "invalid fault duration"),
        ({"fault_duration_s": (float("nan"), 2)}, "invalid fault duration"),
        ({"fault_duration_s": (28, 29)}, "longer --duration"),
    ],
)
def test_invalid_choices_are_rejected(changes, message):
    with pytest.raises(ValueError, match=message):
        system(**changes)


@pytest.mark.parametrize(
    ("changes", "is_required"),
    [
        ({}, True),
        ({"targets": ("leader",)}, True),
        ({"targets": ("follower", "all")}, False),
        ({"fault_duration_s": (0.1, 0.2)}, False),
        ({"faults": ("partition",), "fault_ports": ("gossip",)}, False),
        ({"faults": ("kill",), "duration_s": 4}, False),
    ],
)
def test_a_leader_change_is_required_only_if_the_faults_force_one(changes, is_required):
    assert ("leader changes" in [row.name for row in sanity_rows(system(**changes), findings())]) == is_required


async def test_a_partition_of_all_nodes_cuts_every_link(autojump_clock):
    here = target()
    seen = await observed(plan("partition", "halves", count=3), here, lambda: len(cut_pairs(here)))
    assert seen == [0, 6, 0]


@pytest.mark.parametrize(
    ("family", "kind", "used", "unused"),
    [
        ("partition", "isolate-one", "peer", "client"),
        ("partial-partition", "one-link", "peer", "client"),
        ("slow-link", "one", "peer", "client"),
        ("client-link", "silence", "client", "peer"),
    ],
)
async def test_link_faults_affect_only_the_chosen_ports(family, kind, used, unused, autojump_clock):
    cluster, fault = target().cluster, plan(family, kind, count=2)
    links = cluster.links.routes.values()
    nemesis = Nemesis(Schedule(1, 4, (fault,)), Target(cluster, lambda: 2, (used,)), Recorder(io.BytesIO(), lanes=1))
    await nemesis.run()
    assert not nemesis.effective
    assert f"has used the ports {used}" in str(nemesis.notes[0])

    def is_affected():
        return any(link.delay_s or not link.valves[Direction.FORWARD].is_open for link in links)

    cluster.links.has_carried = lambda ports, clients: True
    assert await observed(fault, Target(cluster, lambda: 2, (used,)), is_affected) == [False, True, False]
    assert await observed(fault, Target(cluster, lambda: 2, (unused,)), is_affected) == [False]
    assert state(Target(cluster, lambda: 2))[1] == set()


def read(tmp_path, content, **changes):
    path = tmp_path / "faults.json"
    path.write_bytes(content if isinstance(content, bytes) else json.dumps(content).encode())
    return read_schedule(path, system(**changes))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_the_schedule_of_a_run_is_read_back(encoding, tmp_path):
    schedule = draw_schedule(system(seed=7))
    assert read(tmp_path, schedule.encode().decode().replace("\n", "\r\n\r\n").encode(encoding)) == schedule.faults


def test_a_hand_written_schedule_has_defaults(tmp_path):
    entries = [
        {"family": "partition", "duration_s": 5},
        {"family": "kill", "target": "all"},
        {"family": "corrupt-file", "kind": "truncate", "nodes": [3], "start_s": 0},
    ]
    plans = read(tmp_path, entries)
    assert [(p.family, p.kind, p.start_ms, p.duration_ms, p.aim, p.count) for p in plans] == [
        ("corrupt-file", "truncate", 0, 3500, "anyone", 1),
        ("partition", "isolate-one", 2000, 5000, "leader", 1),
        ("kill", "all", 8800, 3500, "leader", 3),
    ]
    assert plans[0].order[0] == 3

    params = system().with_schedule(plans)
    assert params.required_faults == ("kill", "partition", "corrupt-file")
    assert draw_schedule(load_params(create(tmp_path, params, draw_schedule(params)).path)).faults == plans


RECORDED = json.loads(draw_schedule(system()).encode())["faults"][0]


@pytest.mark.long
@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"", "is not a schedule"),
        (b"\xff\x00", "is not a schedule"),
        pytest.param(b"[" * 100_000, "is not a schedule", id="nested"),
        pytest.param(b"[" * 400 + b"]" * 400, "Expected `object`, got `array`", id="nested to the limit"),
        pytest.param(b"[" * 401 + b"]" * 401, "nested more than 400 deep", id="nested beyond the limit"),
        pytest.param(b" " * (MAX_FILE_BYTES + 1), "limit of 4 MiB", id="large"),
        ({"family": "kill"}, "a JSON list such as"),
        ([{}], "fault 1: .*`family`"),
        ([{"family": "kill"}, {"family": "kil"}], "fault 2: unknown fault family 'kil'; expected one of kill, "),
        ([{"family": "kill", "at": 3}], "unknown key 'at'; expected any of family, start_s, duration_s"),
        ([{"family": "kill", "start_s": "3"}], "got `str`.*start_s"),
        ([{"family": "kill", "start_s": 1e300}], "start_s"),
        ([{"family": "kill", "duration_s": 0}], "duration must be positive"),
        ([{"family": "kill", "start_s": 40}], "pass --duration 45"),
        ([{"family": "kill", "target": "primary"}], "invalid target 'primary'"),
        ([{"family": "kill", "target": "all", "nodes": [1]}], "keep one"),
        ([{"family": "kill", "nodes": [1, 1]}], "distinct numbers from 1 to 3"),
        ([{"family": "kill", "nodes": [4]}], "distinct numbers from 1 to 3"),
        ([{"family": "corrupt-file", "nodes": [1, 2]}], "at most 1 of the 3 nodes"),
        ([{"family": "kill", "kind": "hard"}], "kill has no kinds"),
        ([{"family": "partition", "kind": "half"}], "invalid kind 'half'"),
        ([{"family": "partial-partition", "kind": "half"}], "invalid kind 'half'"),
        ([RECORDED | {"order": [1, 2, 3, 4, 5]}], "pass --nodes 5"),
        ([RECORDED | {"count": 0}], "`count` must be from 1 to 3"),
        ([RECORDED, RECORDED], "also has the index 0"),
    ],
)
def test_an_invalid_schedule_is_explained(content, message, tmp_path):
    with pytest.raises(InvalidSchedule, match=message):
        read(tmp_path, content)


def test_a_missing_schedule_is_explained(tmp_path):
    with pytest.raises(InvalidSchedule, match="cannot be read: No such file"):
        read_schedule(tmp_path / "absent.json", system())


def test_a_run_with_an_empty_schedule_is_judged_like_any_other():
    params = system().with_schedule(())
    assert not params.is_smoke_test
    calm = {"faults": {}, "leader_changes": 0, "updates_until_healed": 0}
    assert verdict(findings(**calm), params)[0] == "valid"
    assert verdict(findings(**calm, history_check=HistoryCheck("invalid", "stale")), params) == ("invalid", "stale")


@pytest.mark.parametrize(("started", "word"), [(1, "unknown"), (2, "valid")])
def test_a_run_that_ends_before_its_supplied_schedule_is_unknown(started, word):
    params = ChatParams(seed=1).with_schedule([plan("kill", "one"), plan("kill", "all", index=1, start_ms=9000)])
    assert verdict(findings(faults={"kill": started}), params)[0] == word
