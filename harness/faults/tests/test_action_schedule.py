"""Drawn and written schedules give each action its turns, and leave the other faults as they are."""

import json

import pytest

from telegraft.harness.faults.action_schedule import CLOSING
from telegraft.harness.faults.families.action import ALONE, AT_ONCE, IN_TURN, REPEATED
from telegraft.harness.faults.families.adapter_fault import AdapterFault
from telegraft.harness.faults.outage import is_outage
from telegraft.harness.faults.schedule import draw_schedule
from telegraft.harness.faults.schedule_file import InvalidSchedule, read_schedule
from telegraft.harness.faults.tests.support import system, with_adapter_faults
from telegraft.harness.run.options import check_faults

CALLS = ("compact", "backup", "grant")
STOPS = ("wipe", "upgrade")
ACTIONS = (
    *(AdapterFault(name, run="step", by_default=True) for name in CALLS),
    *(AdapterFault(name, while_down="step", by_default=True) for name in STOPS),
)


class Methods:
    step = print


def with_actions(*named, declared=ACTIONS, **changes):
    return with_adapter_faults(Methods, declared, named or ["all"], **changes)


def drawn(*named, **changes):
    return draw_schedule(with_actions(*named, **changes)).faults


def written(tmp_path, entries, **changes):
    (tmp_path / "faults.json").write_text(json.dumps(entries))
    return read_schedule(tmp_path / "faults.json", with_actions(**changes))


@pytest.mark.parametrize("changes", [{}, {"nodes": 1}, {"duration_s": 2}, {"tiers": {"db": 1}}, {"targets": ("all",)}])
def test_each_action_gets_a_turn_and_displaces_nothing(changes, tmp_path):
    for seed in range(3):
        params = with_actions(seed=seed, **changes)
        schedule = draw_schedule(params)
        others = tuple(plan for plan in schedule.faults if plan.family not in CALLS + STOPS and plan.kind != CLOSING)
        assert others == draw_schedule(system(seed=seed, **changes)).faults
        assert {plan.family for plan in schedule.faults} >= {*CALLS, *STOPS}
        assert {plan.kind for plan in schedule.faults if plan.family in STOPS} == {IN_TURN}
        assert sorted(schedule.faults, key=is_outage) == list(schedule.faults)

        (tmp_path / "schedule.json").write_bytes(schedule.encode())
        assert read_schedule(tmp_path / "schedule.json", params) == schedule.faults


def test_each_call_has_one_plan_that_begins_before_the_faults():
    assert [(plan.family, plan.kind) for plan in drawn()[: len(CALLS)]] == [(name, REPEATED) for name in CALLS]
    assert sum(plan.family in CALLS for plan in drawn()) == len(CALLS)


@pytest.mark.parametrize(("duration_s", "stops"), [(10, 1), (30, 3), (120, 6)])
def test_a_long_run_stops_less_often(duration_s, stops):
    assert sum(plan.family == "upgrade" for plan in drawn("upgrade", duration_s=duration_s)) == stops


def test_an_upgrade_goes_through_the_members():
    assert sorted(plan.order[0] for plan in drawn("upgrade") if plan.family == "upgrade") == [1, 2, 3]


@pytest.mark.parametrize(
    ("changes", "kills"),
    [
        ({}, [("kill", 3)]),
        ({"faults": ("power-loss",)}, [("power-loss", 3)]),
        ({"targets": ("minority",)}, [("kill", 1)]),
        ({"faults": ("pause",)}, []),
    ],
)
def test_a_kill_follows_the_calls_if_the_run_allows_it(changes, kills):
    assert [(plan.family, plan.count) for plan in drawn(**changes) if plan.kind == CLOSING] == kills


@pytest.mark.parametrize("named", ["none", "compact"])
def test_crash_images_have_all_calls_and_keep_their_episodes(named):
    params = with_adapter_faults(Methods, ACTIONS, {named} - {"none"}, faults=("crash-images",))
    check_faults(params, "--faults")
    assert (params.faults, params.actions) == (("crash-images",), CALLS)
    assert draw_schedule(params) == draw_schedule(system(faults=("crash-images",)))


@pytest.mark.parametrize(
    ("keys", "kind"),
    [({"start_s": 4}, AT_ONCE), ({}, ALONE), ({"kind": AT_ONCE}, AT_ONCE), ({"start_s": 4, "kind": ALONE}, ALONE)],
)
def test_a_written_schedule_may_ask_for_a_peer_that_lags(keys, kind, tmp_path):
    assert written(tmp_path, [{"family": "partition"}, {"family": "wipe", **keys}])[1].kind == kind


@pytest.mark.parametrize("keys", [{"nodes": [1, 2]}, {"target": "db"}])
def test_a_written_action_addresses_one_top_level_node(keys, tmp_path):
    with pytest.raises(InvalidSchedule, match="addresses one top-level node"):
        written(tmp_path, [{"family": "compact", **keys}], tiers={"db": 1})


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        (AdapterFault("a"), "needs a `start`, a `run` or a `while_down`"),
        (AdapterFault("a", "step", run="step"), "takes only `run`"),
        (AdapterFault("a", while_down="stop"), "a method of the adapter, not 'stop'"),
    ],
)
def test_mistakes_in_an_adapters_action_are_explained(fault, message):
    with pytest.raises(ValueError, match=message):
        with_actions(declared=[fault])


def test_written_repeated_calls_go_to_any_member(tmp_path):
    assert written(tmp_path, [{"family": "compact", "kind": REPEATED}])[0].aim == "anyone"
    with pytest.raises(InvalidSchedule, match="go to changing members"):
        written(tmp_path, [{"family": "compact", "kind": REPEATED, "nodes": [3]}])


def test_a_written_call_may_be_undisturbed(tmp_path):
    plans = written(tmp_path, [{"family": "compact", "kind": "undisturbed"}, {"family": "compact"}])
    assert [plan.kind for plan in plans] == ["undisturbed", "one"]
