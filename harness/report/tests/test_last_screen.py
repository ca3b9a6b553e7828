"""The rules of a run's summary: one sentence first, every doubt and warning, one line of scope, and a next step."""

import io
import json
import re
from pathlib import Path
from typing import Any

import pytest
from rich.console import Console

from linearizability import PartitionResult, Verdict, wording
from linearizability import Result as CheckResult
from telegraft.harness.cli.replay import recorded_result
from telegraft.harness.report.scope import scope_of
from telegraft.harness.report.summary import details_text, headline_text, show
from telegraft.harness.saved_runs.tests.saved_results import saved_result
from telegraft.harness.saved_runs.upgrade import first_sentence
from telegraft.harness.systems.adapter_calls import describe_error
from telegraft.harness.systems.system import NotConnected, NotDone, UnknownOutcome
from telegraft.harness.verdict.remarks import HARNESS_RUN
from telegraft.harness.verdict.result import Result

RECORDINGS = Path(__file__).parents[2] / "saved_runs/tests/recordings"

each_recording = pytest.mark.parametrize("name", sorted(folder.name for folder in RECORDINGS.iterdir()))


def recorded(name: str, **changes: Any) -> Result:
    return saved_result(json.loads((RECORDINGS / name / "verdict.json").read_text()) | changes)


def screen(result: Result, replayed: Result | None = None) -> list[str]:
    """Return the lines of the summary, none of which is wrapped."""
    stream = io.StringIO()
    show(result, HARNESS_RUN, Console(file=stream, width=5000), replayed)
    return [line.rstrip() for line in stream.getvalue().splitlines()]


@each_recording
def test_the_first_line_is_the_verdict_and_one_sentence(name: str) -> None:
    result = recorded(name)
    word, _, text = screen(result)[0].partition("  ")
    assert word == result.verdict.upper()
    assert text.endswith(".")
    assert first_sentence(text) == (text, "")


@pytest.mark.long
@each_recording
def test_a_narrow_screen_gets_the_first_sentence_as_one_line(name: str) -> None:
    result = recorded(name)
    stream = io.StringIO()
    show(result, HARNESS_RUN, Console(file=stream, width=40))
    assert stream.getvalue().splitlines()[0].rstrip() == screen(result)[0]


@each_recording
def test_every_doubt_and_warning_is_on_the_screen(name: str) -> None:
    result = recorded(name)
    lines = screen(result)
    assert all(f"warning: {warning}" in lines for warning in result.warnings)

    words = re.sub(r"\W+", " ", " ".join(lines)).lower()
    for doubt in result.doubts:
        statement = doubt.splitlines()[0].removesuffix("; its log ends:")
        assert re.sub(r"\W+", " ", statement).lower().strip() in words


def test_only_a_valid_replay_of_a_violation_says_that_it_did_not_recur() -> None:
    valid, invalid = (recorded_result(RECORDINGS / name) for name in ("tiers-valid", "tiers-lost-jobs"))
    assert valid
    assert invalid
    assert screen(valid, replayed=invalid)[1].endswith("did not recur.")
    assert screen(valid, replayed=valid) == screen(valid)
    assert screen(invalid, replayed=invalid) == screen(invalid)


def test_a_replay_needs_no_recorded_verdict(tmp_path: Path) -> None:
    assert recorded_result(tmp_path) is None
    (tmp_path / "verdict.json").write_text("{")
    assert recorded_result(tmp_path) is None


@each_recording
def test_one_line_has_the_scope_and_the_next_has_the_next_step(name: str) -> None:
    lines = screen(recorded(name))
    [position] = [number for number, line in enumerate(lines) if line.startswith(("Checked: ", "Not checked: "))]
    assert lines[position + 1].startswith("Next: ")


@pytest.mark.parametrize(
    ("name", "first_line"),
    [
        ("demo", "VALID  1,114 operations under 5 faults behaved like one correct server."),
        ("tiers-valid", "VALID  3,757 operations under 3 faults showed no violation of eventual consistency."),
        ("toml-stale", "INVALID  Stale read in operations #43 and #61 of key 0-2."),
        ("bank-new-account", "INVALID  Wrong total in operations #79 and #95."),
        ("tiers-worker-crashed", "UNKNOWN  The adapter does not work yet: worker exited unexpectedly (exit code 1)."),
    ],
)
def test_the_first_sentence_says_what_happened_and_where(name: str, first_line: str) -> None:
    assert screen(recorded(name))[0] == first_line


def test_no_key_is_named_if_the_operations_have_several() -> None:
    calls = recorded("toml-stale").contradiction
    result = recorded("toml-stale", contradiction=[calls[0], calls[1].replace("key 0-2", "key 0-3")])
    assert screen(result)[0] == "INVALID  Stale read in operations #43 and #61."


def test_lost_writes_are_counted_once() -> None:
    text = " ".join(screen(recorded("tiers-lost-jobs", violations={"lost-write": 9, "stale-read": 2})))
    assert "11 of 223 acknowledged adds are missing" in text
    assert "Found at least 2 stale reads." in text


def test_a_failed_check_has_its_time_and_no_count() -> None:
    reason = "after the workload, `check` exited with 1"
    check = {"verdict": "invalid", "reason": reason, "failed_ns": 5_200_000_000}
    keys = {"anomaly": "failed-check", "violations": {"failed-check": 1}, "reason": reason, "check": check}
    lines = screen(saved_result({"verdict": "invalid"} | keys))
    assert lines[0] == f"INVALID  Failed check at 5.2 s: {reason}."
    assert "Found at least" not in "".join(lines)


@pytest.mark.parametrize(
    ("name", "changes", "line"),
    [
        (
            "demo",
            {},
            "Checked: linearizability and the chat's rules. Not tried: power-loss and 9 other kinds of fault.",
        ),
        ("demo", {"faults": {"kill": 0}}, "Checked: linearizability and the chat's rules. Not tried: any fault."),
        (
            "demo",
            {"faults": {"kill": 2, "pause": 0}, "faults_not_tried": ["power-loss"]},
            "Checked: linearizability and the chat's rules. Not tried: power-loss, pause.",
        ),
        ("day", {}, "Checked: linearizability and the chat's rules. Not checked: 325 writes of unrecorded clients."),
        ("protocol-undecided", {}, "Checked: linearizability. Not checked: the logged steps. Not tried: any fault."),
        ("bank-no-accounts", {}, "Not checked: a history that got no verdict. Not tried: any fault."),
        (
            "adapter-smoke",
            {"guarantee": "`check`", "check": {"verdict": "valid", "not_checked": ["whether `load` changed any data"]}},
            "Checked: `check`. Not checked: whether `load` changed any data. Not tried: any fault.",
        ),
        (
            "adapter-valid",
            {"crash_images": {"states": ["kill"], "places": 9, "checked": 7}},
            "Checked: linearizability; recovery from kills. Not checked: 2 of 9 places in the file calls. "
            "Not tried: power loss, which needs --lose-unsynced.",
        ),
    ],
)
def test_the_scope_claims_only_what_has_a_verdict(name: str, changes: dict[str, Any], line: str) -> None:
    assert scope_of(recorded(name, **changes)).line() == line


@pytest.mark.parametrize("dropped", [0, 2])
def test_a_valid_reason_is_shown_only_if_the_model_has_dropped_operations(dropped: int) -> None:
    parts = (PartitionResult("key", Verdict.VALID, 4, 4, 4, 0),) * 2
    counts = wording.Counts(given=10, usable=8 + dropped, initial=0, dropped=dropped)
    reason = wording.valid(CheckResult(Verdict.VALID, "register", 8, 0.0, parts), counts).reason
    lines = screen(recorded("toml-valid", reason=reason, history_reason=reason))
    assert ("could have run one at a time" in lines[1]) == bool(dropped)


def test_ci_reports_have_what_the_screen_leaves_out() -> None:
    result = recorded("demo")
    in_ci = f"{headline_text(result, HARNESS_RUN)}\n{details_text(result)}"
    for detail in ("64 of the chat's 82 kinds of request", "clock-step, partial-partition", "The machine was busy"):
        assert detail in in_ci
        assert detail not in "".join(screen(result))


@pytest.mark.parametrize("kind", [NotDone, NotConnected, UnknownOutcome])
def test_an_error_of_the_harness_is_shown_without_its_class(kind: type[Exception]) -> None:
    assert describe_error(kind("status 503")) == "status 503"
