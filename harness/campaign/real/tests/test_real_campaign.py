"""The search and the shrinking of campaigns of real runs, on a fake runner."""

from html import unescape
from pathlib import Path

import pytest

from telegraft.harness.campaign.real.campaign import FRESH_RUNS, RUNS_KEPT, WRAP_UP_S
from telegraft.harness.campaign.real.processes import RunPlan
from telegraft.harness.campaign.real.report import detail_lines, write_report
from telegraft.harness.campaign.real.shrink import faults_of
from telegraft.harness.campaign.real.tests import fake_system
from telegraft.harness.campaign.real.tests.fake_system import STRETCH, FakeSystem, params_of

SEED = range(1, 2)
FAULTS = faults_of(RunPlan(params_of(1), Path()))
REMOVING = [fault.index for fault in FAULTS if fault.family != "client-link"]
CULPRIT = REMOVING[2]


def needs(*culprits, chance=1.0, shows_after=None):
    """Return the rule of a bug that shows in the seed's own run, and by chance in schedules with these faults."""

    def rule(plan, rng):
        present = {fault.index for fault in faults_of(plan)}
        is_hit = plan.params.schedule is None or (present.issuperset(culprits) and rng.random() < chance)
        return ("lost-write", shows_after or max(culprits)) if is_hit else "valid"

    return rule


def shrunk_to(system):
    """Return the indices of the faults in the last run, which is one of the fresh ones."""
    return [fault.index for fault in faults_of(system.plans[-1])]


def test_the_first_guess_is_the_fault_before_the_violation_in_a_short_run(tmp_path):
    system = FakeSystem(needs(CULPRIT))
    example = system.campaign(tmp_path, SEED, shrink_s=900).counterexample
    assert [(fault.index, fault.start_ms) for fault in faults_of(system.plans[1])] == [(CULPRIT, 2000)]
    assert (len(example.faults), example.original_faults) == (1, len(FAULTS))
    assert (example.reproduced, example.runs) == (FRESH_RUNS, FRESH_RUNS)
    assert example.duration_s <= 10
    assert example.trials <= 7
    assert {plan.params.drawn_options["size"] for plan in system.plans} == {"1"}


def test_only_the_search_fails_fast(tmp_path, monkeypatch):
    monkeypatch.setattr(fake_system, "params_of", lambda seed: params_of(seed).model_copy(update={"fail_fast": True}))
    system = FakeSystem(needs(CULPRIT))
    system.campaign(tmp_path, SEED, shrink_s=900)
    first, *trials = (plan.params.fail_fast for plan in system.plans)
    assert (first, set(trials)) == (True, {False})


def test_a_violation_that_shows_during_the_next_fault_is_traced_to_the_one_before(tmp_path):
    system = FakeSystem(needs(CULPRIT, shows_after=REMOVING[3]))
    system.campaign(tmp_path, SEED, shrink_s=900)
    assert [fault.index for fault in faults_of(system.plans[2])] == shrunk_to(system) == [CULPRIT]


@pytest.mark.long
def test_a_bug_that_recurs_in_one_run_of_four_is_shrunk_in_most_campaigns(tmp_path):
    sizes = []
    for luck in range(5):
        system = FakeSystem(needs(CULPRIT, chance=0.25), luck)
        example = system.campaign(tmp_path / str(luck), SEED, budget_s=900, shrink_s=1).counterexample
        assert system.now_s <= 900 - WRAP_UP_S
        sizes.append(len(example.faults))
    assert sum(size <= 3 for size in sizes) >= 4


@pytest.mark.long
def test_faults_far_from_the_violation_are_found_by_delta_debugging(tmp_path):
    system = FakeSystem(needs(REMOVING[0], REMOVING[-1]))
    system.campaign(tmp_path, SEED, shrink_s=10_000)
    assert shrunk_to(system) == [REMOVING[0], REMOVING[-1]]


@pytest.mark.long
def test_a_reliable_schedule_is_preferred_to_a_smaller_one_that_failed_once(tmp_path):
    reliable = needs(REMOVING[1], CULPRIT)
    system = FakeSystem(lambda plan, rng: ("lost-write", CULPRIT) if len(system.plans) == 2 else reliable(plan, rng))
    system.campaign(tmp_path, SEED, shrink_s=10_000)
    assert len(faults_of(system.plans[1])) == 1
    assert shrunk_to(system) == [REMOVING[1], CULPRIT]


@pytest.mark.long
@pytest.mark.parametrize("otherwise", ["unknown", "crash", ("stale-read", CULPRIT)])
def test_only_the_same_violation_counts_as_reproduced(tmp_path, otherwise):
    system = FakeSystem(lambda plan, rng: ("lost-write", CULPRIT) if len(system.plans) == 1 else otherwise)
    summary = system.campaign(tmp_path, SEED, shrink_s=600)
    assert (summary.verdict, summary.failed) == ("invalid", 1)
    assert (len(summary.counterexample.faults), summary.counterexample.reproduced) == (len(FAULTS), 0)
    assert "did not shrink" in summary.counterexample.shrinking
    assert f"shrink      telegraft harness shrink {summary.counterexample.folder}" in detail_lines(
        summary, report=False
    )


def test_the_reported_rate_counts_only_fresh_runs(tmp_path):
    hits = []

    def rule(plan, rng):
        hits.append(result := needs(CULPRIT, chance=0.6)(plan, rng))
        return result

    example = FakeSystem(rule).campaign(tmp_path, SEED, shrink_s=10_000).counterexample
    assert len(hits) == 1 + example.trials + FRESH_RUNS
    assert 0 < example.reproduced == FRESH_RUNS - hits[-FRESH_RUNS:].count("valid") < FRESH_RUNS
    assert f"in {example.reproduced} of {FRESH_RUNS} fresh runs" in example.shrinking


@pytest.mark.long
@pytest.mark.parametrize("budget_s", [500, 520, 540])
def test_a_fresh_run_starts_only_if_it_has_time_to_wait_for_lost_adds(tmp_path, budget_s):
    system = FakeSystem(needs(REMOVING[0], REMOVING[-1]))
    system.wait_s = 60
    example = system.campaign(tmp_path, SEED, budget_s=budget_s, shrink_s=1).counterexample
    assert not example.runs or system.now_s <= budget_s - WRAP_UP_S


def test_ctrl_c_during_shrinking_keeps_the_smallest_schedule_so_far(tmp_path):
    def rule(plan, rng):
        if len(system.plans) == 3:
            raise KeyboardInterrupt
        return needs(CULPRIT)(plan, rng)

    system = FakeSystem(rule)
    summary = system.campaign(tmp_path, SEED, shrink_s=900)
    assert (summary.verdict, summary.interrupted, len(summary.counterexample.faults)) == ("invalid", True, 1)
    assert "was not measured" in summary.counterexample.shrinking
    assert summary.counterexample.shrinking.endswith("Shrinking was interrupted.")


def test_the_progress_of_shrinking_compares_planned_faults_with_planned_faults(tmp_path):
    system = FakeSystem(needs(CULPRIT))
    system.campaign(tmp_path, SEED, shrink_s=900)
    assert system.activities[1] == f"shrinking: {len(FAULTS)} of {len(FAULTS)} planned faults left, 1 trial"
    assert system.activities[-1].startswith(f"shrinking: 1 of {len(FAULTS)} planned faults left, ")


def test_a_valid_campaign_has_one_sentence_and_says_what_it_has_not_checked(tmp_path):
    check = {"verdict": "valid", "not_checked": ["whether `check` holds under load"]}
    system = FakeSystem(lambda *_: "valid", keys=lambda _: {"history_verdict": "valid", "check": check})
    summary = system.campaign(tmp_path, range(1, 3))
    assert summary.headline() == [f"2 seeds passed, with 10 operations under {summary.faults} faults"]
    assert system.notes == [
        "Checked: linearizability; `check`. Not checked: whether `check` holds under load. Not tried: power-loss.",
        "Next: to find a missing fsync, use --faults all,power-loss.",
    ]
    assert "A missing fsync shows only in a power loss" in write_report(Path(summary.run_dir)).read_text()


def test_an_invalid_campaign_names_the_seed_and_the_operation(tmp_path):
    summary = FakeSystem(needs(CULPRIT)).campaign(tmp_path, SEED)
    assert summary.headline() == ["seed 1 failed (lost-write): the reason (in operation #7)"]


@pytest.mark.parametrize("result", ["unknown", "crash"])
def test_a_run_without_a_verdict_is_neither_valid_nor_invalid(tmp_path, result):
    summary = FakeSystem(lambda plan, rng: result if plan.params.seed == 2 else "valid").campaign(tmp_path, range(1, 4))
    assert (summary.verdict, [lost.seed for lost in summary.without_result]) == ("unknown", [2])
    assert "seeds       3 from 1: 2 valid, 0 invalid, 1 unknown" in detail_lines(summary, report=False)


def test_a_search_starts_only_runs_that_end_in_time_and_keeps_few_folders(tmp_path):
    system = FakeSystem(lambda plan, rng: "valid")
    summary = system.campaign(tmp_path, range(1, 1000), budget_s=1000)
    assert (summary.verdict, summary.seeds, summary.replay) == ("valid", 25, "run 1..25")
    assert system.now_s <= 1000
    assert len(list(Path(summary.run_dir, "run").iterdir())) == RUNS_KEPT


def test_keep_going_leaves_time_for_shrinking(tmp_path):
    summary = FakeSystem(needs(CULPRIT)).campaign(tmp_path, range(1, 99), budget_s=600, shrink_s=300, keep_going=True)
    assert summary.failed > 5
    assert (summary.counterexample.seed, len(summary.counterexample.faults)) == (1, 1)


def test_the_report_shows_the_counterexample_as_text(tmp_path):
    summary = FakeSystem(needs(CULPRIT)).campaign(tmp_path, SEED, shrink_s=900)
    page = write_report(Path(summary.run_dir)).read_text()
    assert f"{FAULTS[CULPRIT].family} &lt;b&gt;" in page
    assert summary.counterexample.replay in page
    assert summary.counterexample.schedule in page
    assert f'<h3>Test a fix</h3><div class="replay"><code id="retest">{summary.counterexample.retest}<' in page
    assert f"--schedule {summary.counterexample.schedule} " in summary.counterexample.retest
    end_s = 2 + FAULTS[CULPRIT].duration_ms / 1000
    assert f"<li>6.0 s to {STRETCH * end_s:.1f} s (planned: 2.0 s to {end_s:.1f} s): " in page
    assert Path(summary.run_dir, "counterexample").resolve() == Path(summary.counterexample.folder)
    assert len(list(Path(summary.run_dir, "shrink", "run").iterdir())) == 1


def test_a_valid_campaign_names_the_faults_that_it_did_not_try(tmp_path):
    summary = FakeSystem(lambda plan, rng: "valid").campaign(tmp_path, SEED)
    assert summary.reason.startswith("1 seed passed. Faults that were not tried: power-loss.")


def test_the_report_of_a_moved_campaign_has_its_new_path_and_links_to_the_failed_seeds(tmp_path):
    system = FakeSystem(lambda plan, rng: ("lost-write", CULPRIT) if plan.params.seed == 2 else "valid")
    summary = system.campaign(tmp_path, range(1, 3), shrink_s=900, keep_going=True)
    for folder in summary.folders.values():
        Path(folder, "report.html").touch()
    moved = Path(summary.run_dir).move(tmp_path / "sent to me")

    page = unescape(write_report(moved).read_text())
    assert summary.run_dir not in page
    assert f"telegraft harness replay '{moved}/" in page
    first, second = (Path(summary.folders[seed]).relative_to(summary.run_dir) / "report.html" for seed in (1, 2))
    assert f'<a href="{second}">Seed 2</a>:' in page
    assert f'<a href="{first}">seed 1</a>: valid' in page
    assert f'<a href="{second}">seed 2</a>: ✗ failed (lost-write)' in page
