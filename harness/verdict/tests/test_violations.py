"""A violation is a value: every output reads it, one table ranks it, and nobody searches its words."""

import io
import json
from itertools import combinations
from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace
from rich.console import Console

from telegraft.harness.campaign.real.campaign import _violation
from telegraft.harness.report import violation_headline
from telegraft.harness.report.summary import headline_text, show
from telegraft.harness.run.tests.conclusion import idle_run
from telegraft.harness.saved_runs.tests.saved_results import saved_result
from telegraft.harness.verdict import violations
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.decide import result_of
from telegraft.harness.verdict.doubts import KeyIgnored
from telegraft.harness.verdict.findings import Excuse, PowerLoss
from telegraft.harness.verdict.hints import JobsNotArrived, ProcessingStopped
from telegraft.harness.verdict.merge import merge
from telegraft.harness.verdict.remarks import HARNESS_RUN, KINDS
from telegraft.harness.verdict.result import Result
from telegraft.harness.verdict.result_keys import CrashFinding, PowerLossKeys, SystemKeys
from telegraft.harness.verdict.tests.sample_findings import PARAMS, findings
from telegraft.harness.verdict.violations import Violation

ROW = "order of J. Smith has no items (not checked: x); its log ends: The End"
"""A user's text, with all that a parser could trip over."""

HISTORY = HistoryCheck(
    "invalid",
    f"a read returned {ROW}. Nobody wrote that",
    core=[3, 9],
    key="J. Smith",
    anomaly="phantom",
    violations={"phantom": 2},
    summary=f"a read returned {ROW}",
    details="Nobody wrote that",
)

LOSS = {"anomaly": "lost-write", "detail": ROW}
STOP = ProcessingStopped(at_s=2, adds=12, faults=["kill"], tiers=["worker"], logs=["worker.log"])
IMAGE = {"state": "kill", "last_call": "write J. Smith", "next_call": "", "lost_summary": "", "cannot": ""}

LOSSES = [
    violations.Loss(**LOSS),
    violations.LostWrites(**LOSS, missing=2, acknowledged=9, operation="add", together=2, span_s=[1, 2], node=1),
    violations.MissingJobs(**LOSS, fate=STOP),
    violations.MissingJobs(**LOSS, fate=JobsNotArrived(patience_s=5, logs=[])),
]

OTHERS = [
    violations.FailedCheck(detail=f"`check` printed: {ROW}", at_s=4.0, evidence=[ROW]),
    violations.DigestMismatch(detail=f"node 1 prints {ROW}", outputs={1: [ROW], 2: ["7"]}, evidence=[ROW]),
    violations.ImpossibleStep(detail=f"in line 3: {ROW}"),
    violations.ReplicasDiffer(detail=ROW),
    violations.CrashImage(anomaly="lost-update", reason=ROW, **IMAGE),
    violations.TwoLeaders(term=4, nodes=[1, 2]),
    violations.FailedRestart(node=1, name="node 1", cannot="restart", lost="", error=ROW),
    violations.RefusingMember(node=2, name="node 2", patience_s=5, answer=ROW, error=ROW, is_cured=True),
]
"""In the order of their ranks."""


def with_violations(*found):
    result = findings(violations=list(found))
    if any(isinstance(violation, violations.Loss) for violation in found):
        return replace(result, history_check=HISTORY)
    return result


def concluded(found, **keys):
    """Return the result as a later command reads it."""
    result = result_of(PARAMS, replace(found, **keys), run_dir="x", replay="y", duration_s=1)
    return Result.model_validate_json(json.dumps(result.record()))


def outputs(result):
    console = Console(file=io.StringIO(), width=5000)
    show(result, HARNESS_RUN, console)
    campaign = _violation(result)
    lines = [*console.file.getvalue().splitlines(), headline_text(result, HARNESS_RUN), result.reason]
    return [*lines, *violation_headline.statements(result, HARNESS_RUN), campaign.summary, campaign.details]


def test_every_kind_has_an_example():
    kinds = {kind for kind in KINDS.values() if issubclass(kind, Violation)}
    missing = kinds - set(map(type, LOSSES + OTHERS))
    assert missing == {violations.InvalidHistory, violations.OtherViolation}, "add one to OTHERS, in the order of RANKS"


@pytest.mark.parametrize("violation", LOSSES + OTHERS, ids=lambda violation: violation.code)
def test_violation_is_stored_and_its_quotation_never_cut(violation):
    result = concluded(with_violations(violation))
    assert (result.verdict, result.anomaly) == ("invalid", violation.anomaly)
    assert result.violation.model_dump() == violation.model_dump()
    assert violation.sentence(HARNESS_RUN) in result.reason
    for line in outputs(result):
        assert line.count("rder of J.") == line.count(ROW[1:])


def test_history_is_placed_by_its_fields():
    result = concluded(findings(history_check=HISTORY))
    assert violation_headline.opening(result, HARNESS_RUN)[:2] == [
        "phantom value in operations #3 and #9 of key J. Smith",
        f"a read returned {ROW}",
    ]
    assert violation_headline.details(result) == "Nobody wrote that"


@pytest.mark.parametrize(("first", "second"), list(combinations(OTHERS, 2)), ids=lambda violation: violation.code)
def test_reason_class_and_anomaly_name_the_same_violation(first, second):
    result = concluded(with_violations(second, first))
    assert [violation.code for violation in result.coded_violations] == [first.code, second.code]
    assert result.reason.endswith(first.sentence(HARNESS_RUN))
    assert result.violation_class == result.anomaly == first.anomaly
    assert list(result.violations) == [first.anomaly, second.anomaly]


@pytest.mark.parametrize("violation", LOSSES + OTHERS, ids=lambda violation: violation.code)
def test_rewording_a_claim_changes_nothing_else(violation, monkeypatch):
    def run_with(words):
        monkeypatch.setattr(type(violation), "claim", words)
        result = concluded(with_violations(violation))
        texts = [line.replace(words, "CLAIM") for line in outputs(result)]
        return texts, result.violations, result.violation_class

    assert run_with("`one` claim") == run_with("`In` key 3. The (not checked: y), during: z. Found at least 1 x")


def test_rewording_a_claim_adds_no_violation_to_an_earlier_run(monkeypatch):
    monkeypatch.setattr(violations.FailedRestart, "claim", "node 1 stays down")
    text = "node 1 cannot restart after kill -9. Its error: bad page"
    result = saved_result({"verdict": "invalid", "reason": text, "failed_restarts": [text]})
    assert [violation.code for violation in result.coded_violations] == ["failed-restart"]


def test_reason_names_every_term_with_two_leaders():
    found = with_violations(*(violations.TwoLeaders(term=term, nodes=[1, 2]) for term in (4, 6)))
    assert concluded(found).reason.endswith("led term 4; nodes 1 and 2 both led term 6")


def test_violation_of_a_check_gives_the_result_its_evidence_and_its_faults():
    result = concluded(merge(findings(), [OTHERS[0].model_copy(update={"faults": ["kill"]})]))
    assert (result.violation_class, result.evidence, result.active_faults) == ("failed-check", [ROW], ["kill"])


def test_new_kind_needs_only_its_class(monkeypatch):
    monkeypatch.setitem(KINDS, "leaked-lock", None)
    del KINDS["leaked-lock"]

    class LeakedLock(Violation, code="leaked-lock"):
        template = "{name} is still held"
        name: str

    violation = LeakedLock(name=ROW, at_s=3.0, evidence=["held by 7"], faults=["pause"])
    result = concluded(merge(findings(), [violation]))
    assert (result.violation, result.violation_class, result.evidence) == (violation, "leaked-lock", ["held by 7"])
    assert outputs(result)[0] == f"INVALID  Leaked lock: {ROW} is still held."
    assert outputs(result)[1] == "The violation occurred during: pause."

    excused = concluded(merge(findings(), [violation, Excuse(KeyIgnored(), only=["leaked-lock"])]))
    assert (excused.verdict, ROW in excused.reason) == ("unknown", True)


def test_violation_of_a_later_release_is_still_one():
    result = Result.model_validate({"verdict": "invalid", "coded_violations": [{"code": "newer"}]})
    assert "newer" in outputs(result)[0]


@pytest.mark.parametrize(
    ("losses", "kills_s", "is_advised"),
    [
        ([(5, True)], [], True),
        ([(5, True), (6, False)], [1, 9], True),
        ([(1, True)], [5], False),
        ([(1, True)], [], False),
        ([(5, True)], [6], False),
        ([(1, True), (5, False)], [], False),
    ],
)
def test_advice_about_fsync_needs_a_power_loss_as_the_only_crash_at_that_time(losses, kills_s, is_advised):
    found = findings(history_check=replace(HISTORY, since_s=4, at_s=8), kills_s=kills_s)
    found = replace(found, power_losses=[PowerLoss(*loss) for loss in losses])
    result = concluded(found, keys=[PowerLossKeys(unsynced_writes_lost=3)])
    assert ("fsync" in headline_text(result, HARNESS_RUN)) == is_advised


@pytest.mark.parametrize(
    ("family", "loses_unsynced", "cuts_power", "kills"),
    [
        ("kill", False, [False, False], 2),
        ("power-loss", False, [True, False, True], 0),
        ("kill", True, [True, False, True], 0),
        ("rolling-restart", True, [False], 1),
    ],
)
async def test_only_crashes_outside_a_power_loss_are_other_causes(tmp_path, family, loses_unsynced, cuts_power, kills):
    run = idle_run(PARAMS, tmp_path)
    node = SimpleNamespace(node_id=1, state="down", has_exited=False, loses_unsynced=loses_unsynced)
    run._faults_scope = trio.CancelScope()
    entry = run.state.recorder.ledger.start(family, family, kills=(1,))
    for is_losing_power in cuts_power:
        node.is_losing_power = is_losing_power
        run._node_changed(node, "down")
        run._node_changed(node, "up")
    run.state.recorder.ledger.healed(entry)

    run._faults_scope = None
    node.is_losing_power = False
    run._node_changed(node, "down")  # the end of the run
    assert len(run.findings(HISTORY).kills_s) == kills


@pytest.mark.parametrize("active", [[], ["pause"]])
def test_fault_that_overlaps_a_violation_points_to_shrinking(active):
    result = concluded(findings(history_check=replace(HISTORY, active_faults=active), faults={"pause": 1}))
    assert ("harness shrink" in headline_text(result, HARNESS_RUN)) == bool(active)


def test_screen_states_the_damage_of_a_crash_image_once():
    finding = CrashFinding(anomaly="lost-write", reason="3 of 9 adds are missing", state="kill", calls=["a"] * 3)
    finding.contradiction = ["a call"] * 30
    images = {"states": ["kill"], "findings": [finding.record()]}
    result = concluded(with_violations(finding.violation), keys=[SystemKeys(crash_images=images)])
    console = Console(file=io.StringIO(), width=100)
    show(result, HARNESS_RUN, console)
    assert console.file.getvalue().count("3 of 9") == 1
