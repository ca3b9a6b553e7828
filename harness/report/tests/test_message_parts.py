"""The screen of a valid or unknown run takes its parts from where they were made, and never cuts a user's text."""

import io
import pickle

import pytest
from rich.console import Console

from telegraft.harness.checks.nodes.failed_restarts import Restarts
from telegraft.harness.cluster.fault_interface import NodeFailed
from telegraft.harness.cluster.node import Failure
from telegraft.harness.message import as_message, joined, prefixed, suffixed, with_log
from telegraft.harness.report.summary import details_text, headline_text, show
from telegraft.harness.run.tests.conclusion import check_in, concluded, fail_with, idle_run, set_course
from telegraft.harness.run.tests.test_one_run import PARAMS, inject_pause
from telegraft.harness.saved_runs.tests.saved_results import saved_result
from telegraft.harness.verdict import doubts, hints
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.remarks import HARNESS_RUN, KINDS, Doubt, Problem
from telegraft.harness.verdict.result import Result

ROW = "invoice of Dr. A. Weber; see No. 7"
CRASH = with_log("node 2 is gone. Exit status 9", "here; is its log", "  one\n  two")
USUAL = HistoryCheck("valid", "Nothing. Wrong", is_usual=True)


@pytest.fixture
def run(tmp_path):
    run = idle_run(PARAMS, tmp_path, PARAMS.kinds)
    inject_pause(run)
    return run


def stored(run, history_check=USUAL):
    return Result.model_validate(concluded(run, history_check)[1])


def screen(result):
    console = Console(file=io.StringIO(), width=500)
    show(result, HARNESS_RUN, console)
    return [line.rstrip() for line in console.file.getvalue().splitlines()]


def parts(message):
    return message.summary, message.details, message.brief


def test_a_message_keeps_its_parts_when_it_is_extended_or_sent_to_another_process():
    message = prefixed("A. ", with_log(suffixed(joined(ROW, "", "Fix it"), " now"), "the log", "x\ny"))
    assert message == f"A. {ROW}. Fix it now; the log:\nx\ny"
    assert parts(message) == (f"A. {ROW}", "Fix it now; the log:\nx\ny", f"A. {ROW}. Fix it now")
    assert parts(as_message(pickle.loads(pickle.dumps(NodeFailed(message))))) == parts(message)


def test_every_doubt_derives_its_sentence_from_its_parts():
    assert [kind for kind in KINDS.values() if issubclass(kind, Doubt) and kind.sentence is not Doubt.sentence] == []


@pytest.mark.parametrize(
    "happen",
    [
        lambda run: run.state.supervisor.doubts.append(Problem(detail=ROW)),
        lambda run: fail_with(run, NodeFailed(ROW)),
        lambda run: run.state.supervisor.doubts.append(
            doubts.CheckUndecided(detail=joined(f"it printed {ROW}", "Correct it"))
        ),
        lambda run: run.state.supervisor.doubts.append(doubts.NewKeyHasValue(key="k", value=ROW)),
        lambda run: run.state.supervisor.doubts.append(
            doubts.NeverSucceeded(operation="add", calls=1, times=1, error="500", detail=ROW)
        ),
        lambda run: set_course(run.state, liveness=ROW),
    ],
)
def test_the_headline_has_all_of_a_users_text(run, happen):
    happen(run)
    assert screen(stored(run))[0].endswith(f"{ROW}.")


def test_advice_follows_the_headline_however_it_is_worded(run, monkeypatch):
    monkeypatch.setattr(doubts.KeyIgnored, "template", "keys are mixed up. Badly")
    monkeypatch.setattr(doubts.KeyIgnored, "remedy", "`key` helps")
    run.state.supervisor.doubts.append(doubts.KeyIgnored())
    assert stored(run).headline == ["UNKNOWN  The run is inconclusive: keys are mixed up. Badly.", "`key` helps"]


def test_an_undecided_history_has_its_cause_in_the_headline(run):
    check = HistoryCheck("unknown", f"{ROW}. try again", summary=ROW, details="try again")
    assert stored(run, check).headline == [f"UNKNOWN  The run is inconclusive: {ROW}.", "try again"]


def test_a_log_follows_the_headline_and_its_crash_is_not_listed_again(run, monkeypatch):
    monkeypatch.setattr(doubts.AllNodesExited, "template", "no node is left. Cause: {detail}")
    run._note_crash(Failure(2, CRASH))
    run.state.supervisor.doubts.append(doubts.AllNodesExited(detail=CRASH))
    lines = screen(stored(run))
    assert lines[0].endswith("Cause: node 2 is gone. Exit status 9.")
    assert lines[1:4] == ["Here; is its log:", "  one", "  two"]
    assert "Other doubts:" not in lines


@pytest.mark.parametrize("check", [USUAL, HistoryCheck("invalid", "a read is stale")])
def test_a_list_shows_a_crash_without_its_log(run, check):
    run.state.supervisor.is_interrupted = True
    run._note_crash(Failure(2, CRASH))
    (line,) = [line for line in screen(stored(run, check)) if "node 2" in line]
    assert line.endswith(" node 2 is gone. Exit status 9")


def test_a_fault_note_is_shown_without_its_log(run):
    run.state.supervisor.is_interrupted = True
    check_in(run, Restarts)._notes.append(suffixed(prefixed("kill (", CRASH), ")"))
    (line,) = [line for line in screen(stored(run)) if "node 2" in line]
    assert line.endswith("kill (node 2 is gone. Exit status 9")


def test_a_doubt_is_listed_although_the_reason_ends_with_its_words(run):
    run.state.supervisor.doubts += [Problem(detail="the audit failed"), Problem(detail="failed")]
    assert "  - failed" in screen(stored(run))


def test_a_reason_that_begins_like_a_warning_stays_below_the_headline(run):
    run.state.supervisor.doubts += [Problem(detail="the audit printed:\nwarning: no rows"), Problem(detail="another")]
    assert screen(stored(run))[1:3] == ["Warning: no rows.", "Other doubts:"]


def test_a_valid_reason_is_shown_unless_its_maker_calls_it_usual(run):
    assert stored(run).headline[1:] == []
    words = "all 5 operations could have run one at a time, or so"
    assert stored(run, HistoryCheck("valid", words)).headline[1:] == [words]


def test_a_reason_that_was_replaced_in_a_saved_run_is_shown(run):
    valid = saved_result(concluded(run, USUAL)[1] | {"reason": ROW})
    assert screen(valid)[1].endswith(f"{ROW[1:]}.")
    assert headline_text(valid, HARNESS_RUN).count(ROW[1:]) == 1

    run.state.supervisor.doubts.append(Problem(detail="no table"))
    lines = screen(saved_result(concluded(run, USUAL)[1] | {"reason": ROW}))
    assert lines[0].endswith(f"{ROW}.")
    assert lines[1:3] == ["Other doubts:", "  - no table"]


def test_a_remark_on_an_undecided_history_follows_its_advice(run):
    check = HistoryCheck("unknown", f"{ROW}. try again", summary=ROW, details="try again").amended(remark="Or not")
    assert stored(run, check).headline == [f"UNKNOWN  The run is inconclusive: {ROW}.", "try again. Or not"]


def test_what_was_not_checked_is_data(run):
    result = stored(run, HistoryCheck("valid", "a reply was (not checked: so)", not_checked=["f(x) of guests"]))
    assert result.not_checked == ["f(x) of guests"]
    for text in ("\n".join(screen(result)), details_text(result)):
        assert "Not checked: f(x) of guests." in text


def test_the_successes_of_a_stored_smoke_test_stay_hidden_after_rewording(run):
    adapter = {"works": True, "hints": ["as it was worded then", "no leader"]}
    keys = {"adapter": adapter, "coded_hints": [hints.AdapterWorks(detail="add 5")]}
    lines = screen(saved_result(concluded(run, USUAL)[1] | keys))
    assert "No leader." in lines
    assert "As it was worded then." not in lines
