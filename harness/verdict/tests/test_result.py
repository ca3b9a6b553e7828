"""A stored result keeps its reason, whichever command shows it."""

import subprocess
import sys

import pytest

from telegraft.harness.saved_runs.tests.saved_results import saved_result
from telegraft.harness.verdict.doubts import FaultsMissed, NoProgress
from telegraft.harness.verdict.remarks import HARNESS_RUN
from telegraft.harness.verdict.result import Result

STUCK = NoProgress(detail="no write")
MISSED = FaultsMissed(
    not_fired=["kill"], ineffective=[], untested=[], unreached={}, has_workload_begun=True, has_notes=False
)


@pytest.mark.parametrize(
    ("keys", "shown"),
    [
        ({"verdict": "valid", "coded_hints": [MISSED]}, f"linearizable; {MISSED.sentence(HARNESS_RUN)}"),
        ({"verdict": "invalid", "coded_hints": [MISSED]}, "linearizable; stored"),
        ({"verdict": "unknown", "coded_doubts": [STUCK], "doubts": ["linearizable; stored"]}, "no progress: no write"),
        ({"verdict": "invalid", "coded_doubts": [STUCK], "doubts": ["replaced by a hook"]}, "linearizable; stored"),
    ],
)
def test_a_reason_is_reworded_only_if_it_came_from_a_code(keys, shown):
    assert (
        saved_result(reason="linearizable; stored", history_reason="linearizable", **keys).reason_for(HARNESS_RUN)
        == shown
    )


@pytest.mark.parametrize(
    ("keys", "history_reason"),
    [({"lost": "2 are missing"}, "why"), ({"lost": "2 are missing", "history_reason": "own"}, "own"), ({}, "")],
)
def test_only_an_old_result_gets_keys_from_its_sentences(keys, history_reason):
    assert saved_result(verdict="invalid", reason="2 are missing: why", **keys).history_reason == history_reason


@pytest.mark.parametrize(("lost", "hints"), [(0, []), (1, ["files-lost", "sync-suspected"])])
def test_a_power_loss_is_suspected_only_if_it_lost_something(lost, hints):
    result = saved_result(verdict="invalid", unsynced_writes_lost=lost, beyond_ext4=[])
    assert [hint.code for hint in result.coded_hints] == hints


def test_a_saved_warning_whose_code_is_gone_keeps_its_text():
    coded = [{"code": "tiers-idle", "tiers": ["db"], "detail": "idle"}, {"code": "about-file", "detail": "a typo"}]
    result = saved_result({"verdict": "valid", "warnings": ["idle", "a typo"], "coded_warnings": coded})
    assert result.record()["coded_warnings"] == [{"code": "warning", "detail": "idle"}, coded[1]]


@pytest.mark.long
def test_a_result_knows_the_codes_of_warnings_without_other_imports():
    program = f"""
from {Result.__module__} import Result
print(Result(verdict="valid", coded_warnings=[dict(code="about-file", detail="a typo")]).coded_warnings[0].code)
"""
    assert subprocess.check_output([sys.executable, "-P", "-c", program], text=True).strip() == "about-file"
