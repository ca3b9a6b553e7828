"""The result of the checker reaches the run, with everything that the history and the options say."""

from dataclasses import replace

import pytest

from linearizability import Verdict
from linearizability.models.keyed import Keyed
from telegraft.harness.saved_runs.saved_verdict import ReportError, read_verdict
from telegraft.harness.verdict.checker_process import check_history, load_model
from telegraft.harness.workloads.recorder import Recorder


def checked(tmp_path, calls, model="register", key="a", **options):
    """Check calls that follow each other. Each is an operation, its value, its outcome and its reply."""
    history = tmp_path / "history.jsonl"
    with history.open("wb") as stream:
        recorder = Recorder(stream, lanes=1)
        for f, value, outcome, reply in calls:
            request = {"key": key, "value": value}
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


def test_a_single_call_does_not_say_since_when_a_violation_may_have_existed(tmp_path):
    alone = checked(tmp_path, [("write", 1, "ok", None), ("read", None, "ok", 5)])
    assert (len(alone.core), alone.since_s) == (1, None)

    pair = checked(tmp_path, [("write", 1, "ok", None), ("read", None, "ok", None)])
    assert pair.since_s < pair.at_s


def test_an_unknown_option_is_refused():
    with pytest.raises(ValueError, match="unknown check option 'levle'"):
        load_model("register", "", {"levle": "x"})


def test_an_unreadable_history_is_unknown(tmp_path):
    history = tmp_path / "history.jsonl"
    history.write_text('{"process": 0, "type": "ok", "f": "read", "value": 1}\n')
    found = check_history(history, 60, "register")
    assert (found.verdict, found.is_unreadable) == ("unknown", True)


def test_replies_that_may_be_wrong_results_give_unknown_with_advice_for_a_run(tmp_path):
    calls = [("write", 1, "ok", None), ("write", 2, "ok", 1), ("write", 3, "ok", 1), ("read", None, "ok", 3)]
    found = checked(tmp_path, calls)
    assert (found.verdict, found.is_unreadable) == ("unknown", False)
    assert "`check_options`" in found.parts[1]
    assert checked(tmp_path, calls, replies="ack").verdict == "valid"


def test_the_words_of_a_model_reach_the_run_as_plain_text(tmp_path, monkeypatch):
    monkeypatch.setattr(Keyed, "check_recording", lambda self, _, result, __: replace(result, reason="\x1b[2J\ud83d"))
    assert checked(tmp_path, [("write", 1, "ok", None)]).reason == r"\x1b[2J\ud83d"


def test_a_run_without_a_verdict_is_advised_to_check_its_folder(tmp_path):
    with pytest.raises(ReportError, match=f"run `telegraft check {tmp_path}`"):
        read_verdict(tmp_path)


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


def test_the_summary_of_a_violation_is_not_cut_inside_a_value(tmp_path):
    calls = [("write", "J. Doe", "ok", None), ("write", "K. Roe", "ok", None), ("read", None, "ok", "J. Doe")]
    found = checked(tmp_path, calls)
    assert found.reason == f"{found.summary}. {found.details}"
    assert "K. Roe" in found.summary
    assert "operation 0 " in found.details
    assert "operation 0 " not in found.summary


@pytest.mark.parametrize("key", ["a", "b, from 1.0 s", 0, [1, 2]])
def test_a_violation_has_the_key_of_its_calls(tmp_path, key):
    assert checked(tmp_path, [("write", 1, "ok", None), ("read", None, "ok", 2)], key=key).key == str(key)


def test_each_violation_of_transactions_has_its_own_summary_and_no_key(tmp_path):
    calls = [
        ("txn", [["append", "x", 1]], "fail", None),
        ("txn", [["append", "x", 2]], "ok", [["append", "x", 2]]),
        ("txn", [["r", "x", None]], "ok", [["r", "x", [1, 2]]]),
        ("txn", [["append", "y", 1]], "ok", [["append", "y", 1]]),
        ("txn", [["r", "y", None]], "ok", [["r", "y", []]]),
    ]
    found = checked(tmp_path, calls, "list-append")
    assert found.others
    for each in (found, *found.others):
        assert (each.reason, each.key) == (". ".join(filter(None, [each.summary, each.details])), "")


def test_a_reason_that_a_model_replaces_is_one_summary(tmp_path, monkeypatch):
    reason = "the order of J. Doe is empty. It had two items"
    monkeypatch.setattr(Keyed, "check_recording", lambda self, history, result, _: replace(result, reason=reason))
    found = checked(tmp_path, [("write", 1, "ok", None), ("write", 2, "ok", None), ("read", None, "ok", 1)])
    assert (found.summary, found.details) == (reason, "")
    assert not checked(tmp_path, [("write", 1, "ok", None), ("read", None, "ok", 1)]).is_usual


def test_a_valid_reason_is_usual_unless_it_says_more(tmp_path):
    assert checked(tmp_path, [("write", 1, "ok", None), ("read", None, "ok", 1)]).is_usual
    assert not checked(tmp_path, [("write", 1, "ok", None)]).is_usual


def test_an_unknown_verdict_has_its_cause_and_its_advice(tmp_path):
    found = checked(tmp_path, [("txn", [["r", "x", None]], "ok", [["r", "x", []]])], "list-append")
    assert (found.verdict, found.reason) == ("unknown", f"{found.summary}. {found.details}")


def test_a_run_gets_no_advice_about_an_option_of_the_command(tmp_path):
    found = checked(tmp_path, [("jump", 1, "ok", None)])
    assert (found.is_unreadable, found.reason) == (True, f"{found.summary}. {found.details}")
    assert "--partition" not in found.reason


def test_each_counted_class_has_an_example(tmp_path):
    calls = [("write", 1, "ok", None), ("write", 2, "ok", None), ("read", None, "ok", 1), ("read", None, "ok", 2)]
    found = checked(tmp_path, [*calls, ("read", None, "ok", 5)])
    assert len(found.violations) == 2
    assert [example["anomaly"] for example in found.examples] == list(found.violations)[1:]
