"""The client side of drawn plans, and the routes that its runs cover."""

from random import Random

import pytest

from telegraft.harness.chat.workloads.api_calls import ADDED_CALLS, ADMINISTRATIVE, CALLS, DRAWN_CALLS, UNRECORDABLE
from telegraft.harness.chat.workloads.chat import MIX
from telegraft.harness.chat.workloads.visitors import Visitors
from telegraft.harness.simulation.chat.client_mix import FIXED_SEEDS, draw_clients
from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.plans.coverage import required_events
from telegraft.harness.simulation.plans.draw import draw_plan
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.impl.api.openapi import OPERATIONS, template


def test_fifty_plans_enable_every_action_call_and_mode():
    drawn = [draw_clients(Random(seed), 6.0) for seed in range(50)]
    assert {name for fields in drawn for name in fields["mix"]} == MIX.keys()
    assert {name for fields in drawn for name in fields["visits"]} == DRAWN_CALLS.keys()
    assert {fields["auth"] for fields in drawn} == {"header", "sessions", "required"}


def test_added_call_changes_no_fixed_seed_and_is_enabled_in_others(monkeypatch):
    before = [draw_plan(seed) for seed in range(30)]
    monkeypatch.setitem(ADDED_CALLS, "example", CALLS["read"])
    monkeypatch.setitem(CALLS, "example", CALLS["read"])
    assert [draw_plan(seed) for seed in range(30)] == before
    assert any("example" in draw_plan(FIXED_SEEDS + number).visits for number in range(100))


def test_every_route_is_required_of_a_campaign_or_has_an_added_call():
    added = {f"route: {template(call.route)}" for call in ADDED_CALLS.values()}
    required = {*required_events(), *required_events(has_state_machine=True)}
    assert {f"route: {operation.method} {template(operation.path)}" for operation in OPERATIONS} <= required | added


@pytest.mark.long
def test_new_call_does_not_shift_a_plan(monkeypatch):
    plan = Plan(seed=1, duration_s=0.3, voters=1, visits={"send": 1, "join": 1}, visit_rate=10.0)
    digest = run_plan(plan).digest
    monkeypatch.setitem(CALLS, "new", CALLS["mute"])
    assert run_plan(plan).digest == digest


@pytest.mark.long
@pytest.mark.parametrize("auth", ["header", "required"])
def test_each_enabled_call_is_made_even_in_a_short_run(auth, monkeypatch):
    made, call = [], Visitors._call

    async def noting(self, name, *arguments):
        await call(self, name, *arguments)  # raises unless there is a response
        made.append(name)

    monkeypatch.setattr(Visitors, "_call", noting)
    names = [name for name in CALLS if name not in UNRECORDABLE and "password" not in name] + ["close_registration"]
    outcome = run_plan(Plan(seed=1, duration_s=0.5, voters=1, auth=auth, visits=dict.fromkeys(names, 1)))
    assert outcome.failure is None
    assert set(names) <= set(made)
    privileged = [
        "delete",
        "leave",
        "give_role",
        "remove",
        "delete_chat",
        *(ADMINISTRATIVE if auth == "required" else ()),
    ]
    assert {f"route: {template(CALLS[name].route)}" for name in privileged} <= outcome.coverage.keys()
    assert "route: POST /v1/administrators" not in outcome.coverage  # without a bootstrap, it is refused
