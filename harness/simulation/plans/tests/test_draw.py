"""The plans that consecutive seeds draw."""

from math import gcd

from telegraft.harness.simulation.campaign.campaign import Campaign
from telegraft.harness.simulation.chat.client_mix import FIXED_SEEDS, LAGGING_SUBSCRIBER
from telegraft.harness.simulation.chat.http_transport import HTTPX_SEED_PERIOD
from telegraft.harness.simulation.plans.coverage import required_events
from telegraft.harness.simulation.plans.draw import CYCLE, PLUGIN_CYCLE, draw_plan


def test_one_cycle_of_a_plugin_plans_every_required_fault_and_moment():
    plans = [draw_plan(seed, state_machine="kv.py") for seed in range(len(PLUGIN_CYCLE))]
    faults = [fault for plan in plans for fault in plan.faults]
    planned = {f"fault: {fault.kind}" for fault in faults} | {f"aimed: {fault.trigger}" for fault in faults}
    required = {event for event in required_events(has_state_machine=True) if event.startswith(("fault:", "aimed:"))}
    assert required <= planned
    assert any(plan.loses_history for plan in plans)


def test_plans_with_gaps_have_a_subscriber_that_fills_them_through_the_library():
    seeds = [CYCLE.index("subscribers"), *range(FIXED_SEEDS, FIXED_SEEDS + 2 * len(CYCLE))]
    plans = [plan for plan in map(draw_plan, seeds) if "skip_events" in plan.limits]
    assert {plan.theme for plan in plans} > {"subscribers"}
    assert all(plan.subscribers.count(LAGGING_SUBSCRIBER) == 1 for plan in plans)


def test_every_theme_gets_both_http_transports():
    assert gcd(HTTPX_SEED_PERIOD, len(CYCLE)) == gcd(HTTPX_SEED_PERIOD, len(PLUGIN_CYCLE)) == 1


def test_campaign_of_one_theme_draws_only_that_and_repeats_with_it():
    assert {draw_plan(seed, theme="repair").theme for seed in range(3)} == {"repair"}
    assert Campaign(range(3), theme="repair").command(range(3)).endswith("--seeds 0..2 --theme repair")
