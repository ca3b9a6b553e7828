"""A campaign counts each run as its verdict says, and a run that was cut short never as valid."""

import math
from types import SimpleNamespace

import pytest

from telegraft.harness.campaign.campaign_verdict import BaseSummary, SeedWithoutResult, run_seeds
from telegraft.harness.campaign.processes import NoResult
from telegraft.harness.campaign.real import processes
from telegraft.harness.campaign.real.processes import RunOutcome, RunPlan
from telegraft.harness.campaign.real.tests.fake_system import FakeSystem, params_of
from telegraft.harness.saved_runs.tests.saved_results import saved_result

WAIT_S = 60


@pytest.fixture
def supervised(monkeypatch, tmp_path):
    """Returns a function that makes a run with these keys end, without a process, and returns what it yields."""
    for name in ("adopt_orphans", "kill_descendants", "enter_network"):
        monkeypatch.setattr(processes, name, lambda *arguments: None)
    monkeypatch.setattr(processes, "call_in_child", lambda function, *arguments: (function(), 0, 0.0))

    def supervise(keys, *, interrupted=False, deadline=math.inf):
        async def run(params, out, display, *, report, limits):
            display.expect_delay(WAIT_S)
            result = saved_result({"reason": "why", **keys})
            return SimpleNamespace(folder=SimpleNamespace(path=tmp_path), result=result, interrupted=interrupted)

        monkeypatch.setattr(processes, "run", run)
        return processes._supervise(RunPlan(params_of(1), tmp_path, deadline=deadline), None)

    return supervise


@pytest.mark.parametrize("deadline", [0, math.inf])
@pytest.mark.parametrize("interrupted", [False, True])
@pytest.mark.parametrize("verdict", ["valid", "invalid", "unknown"])
def test_an_interrupted_run_has_a_result_only_if_it_found_a_violation(verdict, interrupted, deadline, supervised):
    outcome = supervised({"verdict": verdict}, interrupted=interrupted, deadline=deadline)
    if interrupted and verdict != "invalid":
        assert isinstance(outcome, NoResult)
        assert ("canceled at the time limit" in str(outcome.reason)) == (deadline == 0)
    else:
        assert (outcome.result.verdict, outcome.folder.exists()) == (verdict, True)


def test_a_wait_for_missing_adds_extends_the_time_limit_of_its_run(supervised, monkeypatch):
    received = []

    def call_in_child(function, name, timeout_s, callers, grace_s, extensions):
        outcome = function()
        received.append(extensions.poll() and extensions.recv())
        return outcome, 0, 0.0

    monkeypatch.setattr(processes, "call_in_child", call_in_child)
    supervised({"verdict": "invalid"})
    assert received == [WAIT_S]


class Reporting(FakeSystem):
    """Its runs are valid, but for the second, whose result has these keys."""

    def __init__(self, keys):
        super().__init__(lambda plan, rng: "valid")
        self.keys = keys

    def _record(self, plan, result, elapsed_s):
        outcome = super()._record(plan, result, elapsed_s)
        if plan.params.seed != 2:
            return outcome
        return RunOutcome(outcome.folder, saved_result(outcome.result.record() | self.keys), elapsed_s)


@pytest.mark.parametrize(
    ("keys", "verdict", "failures"),
    [
        ({}, "valid", {}),
        ({"verdict": "unknown", "class": "lost-write"}, "unknown", {}),
        ({"verdict": "invalid", "class": "wide", "violations": {"narrow": 2, "other": 1}}, "invalid", {"narrow": 1}),
        ({"verdict": "invalid", "class": "wide"}, "invalid", {"wide": 1}),
        ({"verdict": "invalid"}, "invalid", {"violation": 1}),
    ],
)
def test_one_run_decides_the_campaign_whether_or_not_it_names_its_violation(keys, verdict, failures, tmp_path):
    summary = Reporting(keys).campaign(tmp_path, range(1, 4), keep_going=True)
    assert (summary.verdict, summary.seeds, summary.failures_by_property) == (verdict, 3, failures)


def test_a_campaign_claims_only_the_faults_that_were_tested(tmp_path):
    outcomes = {"kill": {"tested": 2, "untested": 1, "missed": 1}}
    keys = {"faults": {"kill": 4}, "fault_outcomes": outcomes, "faults_not_tried": ["kill", "pause"]}
    summary = Reporting(keys).campaign(tmp_path, range(2, 3))
    assert (summary.faults, summary.faults_tested, summary.operations) == (4, 2, 5)
    assert summary.faults_not_tried == ["pause"]


@pytest.mark.parametrize(
    ("lost", "seeds", "verdict"), [(0, 30, "valid"), (1, 30, "unknown"), (19, 30, "unknown"), (20, 20, "unknown")]
)
def test_one_seed_without_a_result_is_a_doubt_and_twenty_end_the_campaign(lost, seeds, verdict):
    summary = BaseSummary(first_seed=0)

    def add(seed, result):
        if seed < lost:
            summary.without_result.append(SeedWithoutResult(seed, "why", "again"))

    folder = SimpleNamespace(verdict=None, write_json=lambda *arguments: None)
    run_seeds(summary, ((seed, None) for seed in range(30)), add, folder, keep_going=False)
    assert (summary.seeds, summary.verdict) == (seeds, verdict)


def test_a_hundred_failures_of_each_property_are_kept_and_all_are_counted():
    summary = BaseSummary(first_seed=0)
    assert [summary.count_failure("a") for _ in range(101)] == [True] * 100 + [False]
    assert summary.count_failure("b")
    assert summary.failed == 102
