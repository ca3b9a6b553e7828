"""What the merge promises for any combination of findings."""

from copy import deepcopy

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from telegraft.harness.checks.tests.support import VALID, invalid
from telegraft.harness.verdict import doubts, warnings
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import decide, violations_in
from telegraft.harness.verdict.findings import Comment, Excuse, Findings
from telegraft.harness.verdict.found_violations import proof_in
from telegraft.harness.verdict.merge import explained, merge
from telegraft.harness.verdict.remarks import Doubt, Problem
from telegraft.harness.verdict.violations import ImpossibleStep, OtherViolation, Violation

ANOMALIES = ["lost-write", "phantom", "stale-read"]
CAUSES = [
    doubts.KeyIgnored(),
    doubts.HealthCheckDeletes(),
    doubts.ReadsPaged(size=5),
    doubts.ProxiesBypassed(detail="x"),
]
PLAIN = [warnings.RunNotShortened(detail="x"), warnings.AboutFile(detail="x")]
POSSIBLE_CAUSE = warnings.NoPeerTraffic()
STEP = ImpossibleStep(detail="why", evidence=["line 2"])
OWN = Problem(detail="own")
REMARKS = [*CAUSES, *PLAIN, POSSIBLE_CAUSE, STEP, Comment("a "), Comment("b ", " c")]

subsets = st.sampled_from([(), ("lost-write",), ("phantom", "stale-read"), ("impossible-step",)])
excuses = st.builds(
    Excuse, st.sampled_from(CAUSES), subsets, subsets, st.booleans(), st.sampled_from(["", "late", "slow"])
)
combinations = st.lists(st.sampled_from(REMARKS) | excuses, max_size=8)


@st.composite
def violations(draw):
    anomalies = draw(st.lists(st.sampled_from(ANOMALIES), min_size=1, unique=True))
    shared = {"violations": dict.fromkeys(anomalies, 1), "follows_fault": draw(st.booleans())}
    first, *others = (HistoryCheck("invalid", anomaly, anomaly=anomaly, **shared) for anomaly in anomalies)
    first.others = others
    return first


histories = violations() | st.sampled_from([VALID, HistoryCheck("unknown", "too slow")])
quick = settings(max_examples=60)


def run_with(history):
    return Findings(history, {}, {}, 0)


def verdict(history, found):
    return decide(merge(run_with(history), found), [])[0]


@quick
@given(histories, combinations, st.data())
def test_order_does_not_matter_and_inputs_are_not_changed(history, found, data):
    own = run_with(history)
    found = [OWN, PLAIN[0], *found]
    before = deepcopy((own, found))
    assert merge(own, found) == merge(own, data.draw(st.permutations(found))) == merge(own, found[::-1])
    assert (own, found) == before


@quick
@given(violations(), combinations, st.data())
def test_violation_that_no_excuse_covers_stays_invalid(history, found, data):
    anomaly = data.draw(st.sampled_from(list(history.violations)))
    limits = [{"only": (), "never": [anomaly]}, {"only": set(ANOMALIES) - {anomaly}}]
    limits += [{"from_start": True}] if history.follows_fault else []
    found = [one._replace(**data.draw(st.sampled_from(limits))) if isinstance(one, Excuse) else one for one in found]
    result = merge(run_with(history), found)
    assert decide(result, [])[0] == "invalid"
    assert {anomaly, result.history_check.anomaly} <= result.history_check.violations.keys()
    assert (POSSIBLE_CAUSE in result.warnings) == (POSSIBLE_CAUSE in found)


@quick
@given(violations(), combinations)
def test_excused_violation_is_unknown_and_names_its_excuse(history, found):
    result = merge(run_with(history), [*found, Excuse(doubts.AmountIgnored())])
    assert (result.history_check.verdict, result.history_check.violations) == ("unknown", {})
    assert result.history_check.reason.endswith(history.reason)
    assert doubts.AmountIgnored() in result.doubts
    assert POSSIBLE_CAUSE not in result.warnings


@quick
@given(histories, combinations)
def test_no_doubt_plain_warning_or_violation_is_lost(history, found):
    own = warnings.OtherWarning(detail="own")
    violation = OtherViolation(anomaly="kept-bytes", detail="x")
    in_order = [Problem(detail="z"), Problem(detail="a")]
    result = merge(run_with(history), [*in_order, own, violation, *found])
    kept = [*result.doubts, *result.warnings]
    assert all(one in kept for one in found if one in CAUSES + PLAIN)
    assert own in kept
    assert violation in result.violations
    assert [doubt for doubt in result.doubts if doubt in in_order] == in_order
    assert all(result.doubts.count(doubt) == 1 for doubt in result.doubts)
    assert (STEP.undecided() in kept) + (STEP in result.violations) == (STEP in found)


@quick
@given(histories, combinations)
def test_run_is_valid_exactly_if_nothing_speaks_against_it(history, found):
    objections = [one for one in found if isinstance(one, Doubt | Violation)]
    assert (verdict(history, found) == "valid") == (history == VALID and not objections)


@pytest.mark.parametrize(
    ("only", "expected"), [((), "invalid"), (["phantom"], "invalid"), (["impossible-step"], "unknown")]
)
def test_violation_outside_the_history_needs_an_excuse_that_names_it(only, expected):
    assert verdict(VALID, [STEP, Excuse(CAUSES[0], only)]) == expected


@quick
@given(histories, combinations, combinations)
def test_explanation_cannot_change_the_verdict(history, found, later):
    decided = merge(run_with(history), found)
    assert decide(explained(decided, later), []) == decide(decided, [])


def test_causes_precede_their_effects():
    assert merge(run_with(VALID), [OWN, *CAUSES[::-1]]).doubts == [*CAUSES[:3], OWN, CAUSES[3]]


@pytest.mark.parametrize(("history", "evidence"), [(VALID, ["line 2"]), (invalid(evidence=["a read"]), ["a read"])])
def test_evidence_belongs_to_the_reported_violation(history, evidence):
    assert proof_in(violations_in(merge(run_with(history), [STEP]))).evidence == evidence


@pytest.mark.parametrize(("anomaly", "expected"), [("phantom", "invalid"), ("lost-write", "unknown")])
def test_violation_without_a_name_has_the_class_that_was_counted(anomaly, expected):
    history = HistoryCheck("invalid", "why", violations={anomaly: 1})
    assert verdict(history, [Excuse(CAUSES[0], never=["phantom"])]) == expected


def test_doubt_about_images_precedes_that_of_an_unused_directory():
    causes = [doubts.ImagesUndecided(detail="the data is elsewhere"), doubts.DiskNotTracked(detail="no write")]
    assert merge(run_with(VALID), causes[::-1]).doubts == causes
