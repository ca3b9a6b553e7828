"""Guided campaigns, with stand-ins for the runs."""

from itertools import islice
from random import Random

import pytest
from msgspec.structs import replace

from telegraft.harness.saved_runs.run_folder import new_folder
from telegraft.harness.simulation.campaign import campaign
from telegraft.harness.simulation.campaign.campaign import Campaign, run_campaign
from telegraft.harness.simulation.campaign.corpus import Corpus, vary
from telegraft.harness.simulation.campaign.replay import load_campaign, load_plan
from telegraft.harness.simulation.campaign.tests.stand_ins import outcome_of
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.plans.draw import CYCLE, draw_plan
from telegraft.harness.simulation.plans.validation import check_plan

DEPTH = 7


def two_kills(seed, **_):
    return Plan(seed=seed, duration_s=1.0, faults=(Fault("kill", 0.2, 0.1), Fault("kill", 0.6, 0.1)))


def ladder(plan):
    """Stand in for code in which each further fault reaches one more block, and the last block has a bug."""
    reached = frozenset(("ladder.py", step) for step in range(len(plan.faults)))
    return replace(outcome_of(plan, "deep" if len(reached) >= DEPTH else ""), reached=reached, digest=repr(plan))


@pytest.fixture
def run(monkeypatch, tmp_path_factory):
    monkeypatch.setattr(campaign, "draw_plan", two_kills)
    monkeypatch.setattr(campaign, "coverage_of", lambda _: None)

    def run(chosen, lookahead=1):
        def runner(plans):
            while started := list(islice(plans, lookahead)):
                yield from ((plan, ladder(plan)) for plan in started)

        folder = new_folder(tmp_path_factory.mktemp("runs"), "simulate", 1)
        return run_campaign(chosen, runner, folder), folder.path

    return run


def test_only_a_guided_campaign_finds_a_bug_that_is_several_changes_away_from_any_seed(run):
    assert not run(Campaign(range(1, 500)))[0].failures

    summary, folder = run(Campaign(range(1, 500), guided=True))
    [failure] = summary.failures
    assert f"(variant {failure.variant}) failed" in summary.reason
    assert len(load_plan(folder / f"variant-{failure.variant}").faults) >= DEPTH

    kept = [load_plan(file) for file in sorted(folder.glob("corpus/*.json"))]
    assert len(kept) == summary.kept_plans > 1
    assert kept[-1] == two_kills(1)


def test_a_guided_campaign_repeats_exactly_with_any_number_of_jobs(run):
    summary, folder = run(Campaign(range(1, 500), guided=True))
    assert summary.replay.endswith("--guided")
    assert run(load_campaign(folder), lookahead=37)[0].digest == summary.digest


def test_a_plan_that_fails_or_reaches_nothing_new_is_not_kept():
    corpus = Corpus()
    failing = replace(two_kills(3), faults=(Fault("kill", 0.1),) * DEPTH)
    for plan in (two_kills(1), two_kills(2), failing):
        corpus.add(plan, ladder(plan))
    assert corpus.rarest_first() == [two_kills(1)]


def test_a_passing_plan_is_kept_for_code_that_only_a_failing_one_had_reached():
    corpus = Corpus()
    failing = replace(two_kills(1), faults=(Fault("kill", 0.1),) * DEPTH)
    for plan in (failing, two_kills(2)):
        corpus.add(plan, ladder(plan))
    assert corpus.rarest_first() == [two_kills(2)]


@pytest.mark.long
def test_variants_of_every_theme_can_be_loaded_again():
    random = Random(1)
    for seed in range(len(CYCLE)):
        plan = draw_plan(seed)
        for _ in range(10):
            plan = vary(plan, random)
        check_plan(plan)
        assert plan != draw_plan(seed)
