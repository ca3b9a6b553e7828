"""The result of the checker reaches the run, with everything that the history and the options say."""

from dataclasses import replace

import pytest

from harness.run.checker_process import check_history, load_model
from harness.run.recorder import Recorder
from linearizability import Verdict
from linearizability.models.keyed import Keyed


def checked(tmp_path, calls, model="register", **options):
    """Check calls that follow each other. Each is an operation, its value, its outcome and its reply."""
    history = tmp_path / "history.jsonl"
    with history.open("wb") as stream:
        recorder = Recorder(stream, lanes=1)
        for f, value, outcome, reply in calls:
            request = {"key": "a", "value": value}
            recorder.invoke(0, f, request)
            recorder.complete(0, outcome, {"request": request, "reply": reply})
    return check_history(history, 60, model, "key" if model == "register" else "", options)


@pytest.mark.parametrize(
    ("read", "options", "verdict"),
    [(None, {}, "valid"), (5, {}, "invalid"), (5, {"initial": "5"}, "valid"), (None, {"initial": "5"}, "invalid")],
)
def test_the_first_read_must_see_the_initial_value(read, options, verdict, tmp_path):
    calls = [("read", None, "ok", read), ("write", 1, "ok", None), ("read", None, "ok", 1)]
    found = checked(tmp_path, calls, **options)
    assert (found.verdict, bool(found.violations), found.sources) == (verdict, verdict == "invalid", [])
    assert found.operations >= len(calls)


def test_an_unknown_option_is_refused():
    with pytest.raises(ValueError, match="unknown check option 'levle'"):
        load_model("register", "", {"levle": "x"})


def test_an_unreadable_history_is_unknown(tmp_path):
    history = tmp_path / "history.jsonl"
    history.write_text('{"process": 0, "type": "ok", "f": "read", "value": 1}\n')
    found = check_history(history, 60, "register")
    assert (found.verdict, found.is_unreadable) == ("unknown", True)


def test_a_read_of_a_failed_transaction_is_invalid_at_its_level(tmp_path):
    calls = [
        ("txn", [["append", "x", 1]], "fail", None),
        ("txn", [["append", "x", 2]], "ok", [["append", "x", 2]]),
        ("txn", [["r", "x", None]], "ok", [["r", "x", [1, 2]]]),
    ]
    found = checked(tmp_path, calls, "list-append", level="read-committed")
    assert (found.verdict, found.anomaly) == ("invalid", "G1a")
    assert "committed" in found.guarantee


def test_what_the_check_of_a_recording_finds_replaces_the_result_of_the_history(tmp_path, monkeypatch):
    coverage = {"Send": {"checked": 1}}

    def check_recording(self, history, result, deadline_s):
        evidence = [replace(history.operations[0], input="GET /v1/me")]
        found = {"evidence": evidence, "coverage": coverage, "warnings": ["few"], "anomalies": {"wrong-response": 2}}
        return replace(result, verdict=Verdict.INVALID, reason="why", **found)

    monkeypatch.setattr(Keyed, "check_recording", check_recording)
    found = checked(tmp_path, [("write", 1, "ok", None), ("read", None, "ok", 1)])
    assert (found.verdict, found.reason, found.violations) == ("invalid", "why", {"wrong-response": 2})
    assert (found.evidence, found.coverage, found.warnings) == (["GET /v1/me"], coverage, ["few"])
