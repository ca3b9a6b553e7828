"""What a campaign shows of its runs: warnings, restarts and a failed control."""

import html
import warnings
from pathlib import Path

import pytest

from telegraft.harness.campaign.real.report import detail_lines, write_report
from telegraft.harness.campaign.real.tests.fake_system import FakeSystem
from telegraft.harness.pytest_helpers import assertions
from telegraft.harness.report.tests.records import headline_text
from telegraft.harness.verdict.doubts import NeverSucceeded, ValueWrapped
from telegraft.harness.verdict.remarks import HARNESS_RUN
from telegraft.harness.verdict.warnings import AboutFile, AboutHistory, ServerKilled

LOST = ("lost-write", 0)
CONTROL = {"failed_control": "No fault and no concurrency were needed", "contradiction": ["#7 read <b> -> null"]}


def outputs(summary, notes=()):
    page = write_report(Path(summary.run_dir)).read_text()
    assert " <b> " not in page
    return "\n".join([*notes, *detail_lines(summary, report=True)]), html.unescape(page)


def warned(seed):
    coded = [
        ServerKilled(nodes=[], detail=f"tier <b> {'x' * seed} is idle"),
        AboutFile(detail="db1 is unused"),
        AboutFile(detail="db2 is unused"),
        AboutHistory(detail=f"{seed} calls are open" if seed < 3 else "no reads"),
    ]
    texts = [warning.sentence(HARNESS_RUN) for warning in coded]
    return {"warnings": texts, "coded_warnings": coded, "restarts": {"worker": seed}}


@pytest.mark.parametrize("verdict", ["valid", "unknown", LOST])
def test_each_kind_of_warning_is_shown_once_with_the_restarts(tmp_path, verdict):
    system = FakeSystem(lambda *_: verdict, keys=warned)
    summary = system.campaign(tmp_path, range(1, 4), keep_going=True)
    assert sum(line.startswith("warning: ") for line in system.notes) == 5
    assert [warning.seeds for warning in summary.coded_warnings] == [[1, 2, 3]] * 3 + [[1, 2], [3]]
    for output in outputs(summary, system.notes):
        assert output.count("is idle (seed 1 and 2 others)") == 1
        assert "6 (worker: 6)" in output


def test_warnings_without_codes_are_grouped_by_their_words(tmp_path):
    system = FakeSystem(lambda *_: "valid", keys=lambda seed: {"warnings": [f"node {seed} is idle", "no reads"]})
    assert [warning.seeds for warning in system.campaign(tmp_path, range(1, 3)).coded_warnings] == [[1, 2]] * 2


def test_single_run_shows_all_its_warnings():
    assert headline_text({"verdict": "valid", "warnings": list("abcdefgh")}).count("Warning:") == 8


@pytest.mark.parametrize("verdict", ["unknown", LOST])
@pytest.mark.parametrize(("keep_going", "runs"), [(False, 1), (True, 2)])
def test_failed_control_ends_the_campaign_without_shrinking(tmp_path, verdict, keep_going, runs):
    system = FakeSystem(lambda *_: verdict, keys=lambda _: CONTROL)
    summary = system.campaign(tmp_path, range(1, 3), shrink_s=900, keep_going=keep_going)
    assert len(system.plans) == runs
    for output in outputs(summary):
        assert "harness shrink" not in output
        assert output.count("No fault and no concurrency") == 1
        assert "#7 read <b> -> null" in output
        assert "--schedule" not in output


def test_unknown_seeds_with_one_reason_share_a_paragraph(tmp_path):
    system = FakeSystem(lambda *_: "unknown", keys=lambda seed: {"reason": f"{seed} calls: status {400 + seed // 3}"})
    for output in outputs(system.campaign(tmp_path, range(1, 4))):
        assert "eed 1 (likewise 2):" in output
        assert "status 401" in output


def test_helper_warns_without_failing_a_valid_campaign(monkeypatch):
    monkeypatch.setattr(assertions, "_run_campaign", lambda *_: {"warnings": ["No reads."], "restarts": {"worker": 2}})
    with warnings.catch_warnings(record=True, action="error") as issued:
        assertions.assert_valid_under_faults("service.toml")
    assert [warning.filename for warning in issued] == [__file__] * 2


def test_unknown_run_is_announced_before_the_campaign_ends(tmp_path):
    system = FakeSystem(lambda plan, rng: "unknown" if plan.params.seed == 2 else "valid")
    system.campaign(tmp_path, range(1, 4))
    assert [notice.text for notice in system.notices] == ["seed 2 is unknown: the reason"]


def unknown_because(doubt):
    text = doubt.sentence(HARNESS_RUN)
    return {"reason": text, "doubts": [text], "coded_doubts": [doubt], "outlines": []}


def test_unknown_seeds_are_grouped_by_the_code_and_the_fields_of_their_doubt(tmp_path, monkeypatch):
    monkeypatch.setattr(NeverSucceeded, "template", "status {calls}: {error}; {detail}")

    def keys(seed):
        error = f"HTTP {500 + seed // 3} from port {40_000 + seed}"
        return unknown_because(NeverSucceeded(operation="add", calls=400 + seed, times=seed, error=error, detail="x"))

    for output in outputs(FakeSystem(lambda *_: "unknown", keys=keys).campaign(tmp_path, range(1, 4))):
        assert "eed 1 (likewise 2):" in output
        assert "HTTP 501" in output


def test_the_headline_and_the_notice_quote_all_of_an_unknown_seeds_cause(tmp_path):
    doubt = ValueWrapped(value="Dr. A. Weber")
    system = FakeSystem(lambda *_: "unknown", keys=lambda _: unknown_because(doubt))
    first, rest = system.campaign(tmp_path, range(1, 2)).headline()
    for text in (first, system.notices[0].text):
        assert text.endswith("Dr. A. Weber instead of the value that was written")
    assert rest.startswith(f"{doubt.remedy}. Try: ")


def test_counterexample_does_not_repeat_the_damage_in_the_verdict(tmp_path):
    summary = FakeSystem(lambda plan, rng: ("lost-write", 0)).campaign(tmp_path, range(1, 2))
    assert "the reason" in summary.reason
    assert "the reason" not in "".join(detail_lines(summary, report=False))
