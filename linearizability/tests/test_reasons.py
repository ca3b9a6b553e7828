"""A reason keeps its parts, so its wording decides nothing, and a user's text is never cut or searched."""

import copy
import pickle
from dataclasses import astuple, replace
from html import escape

import pytest

from linearizability import History, HistoryError, Operation, Verdict, check, checker, models
from linearizability.__main__ import main
from linearizability.command.summary import text_summary
from linearizability.explanation import explanation
from linearizability.history import OK
from linearizability.message import sentences, with_period, without_period
from linearizability.report.page import render
from linearizability.root_causes import value_sources
from linearizability.tests.command_line import history
from linearizability.verdict import Decision
from linearizability.wording import reason_lines

USERS_TEXT = "the order of J. Doe is empty. It had two items"


def in_turn(*calls):
    return [
        Operation(index=n, process=0, input=input, output=output, call=10 * n, ret=10 * n + 5, outcome=OK)
        for n, (input, output) in enumerate(calls)
    ]


STALE = in_turn((("write", 1), None), (("write", 2), None), (("read", None), 1))


class Orders(type(models.find("register"))):
    guarantee = "whole, paid orders"

    def decide(self, operations, tick):
        return Decision(Verdict.INVALID, USERS_TEXT, core=tuple(operations[-1:]))


def test_the_page_does_not_cut_the_texts_of_a_users_model():
    page = render(Orders(), History("orders", tuple(STALE)), check(Orders(), STALE))
    assert escape(USERS_TEXT[1:]) in page
    assert '"brand">Whole, paid orders <span>' in page


def test_a_reason_is_a_plain_string_whose_parts_survive_copies():
    result = check(models.find("register"), STALE)
    parts = result.message
    assert type(result.reason) is str
    assert parts.details
    assert result.reason == f"{parts.summary}. {parts.details}"
    for other in (replace(result, seconds=0.0), copy.deepcopy(result), pickle.loads(pickle.dumps(result))):
        assert astuple(other.message) == astuple(parts)


def test_a_replaced_reason_or_progress_wins_over_the_old_parts():
    parts = replace(check(models.find("register"), STALE), reason=USERS_TEXT).message
    assert (parts.summary, parts.details) == (USERS_TEXT, "")

    unknown = check(models.find("register"), STALE, max_configurations=1, fast=False)
    assert reason_lines(unknown)[0].startswith(f"{unknown.reason}; ")
    assert reason_lines(replace(unknown, progress="half")) == [unknown.reason, "half"]
    assert reason_lines(replace(unknown, reason="tired"))[0] == "tired"


def test_only_our_own_last_period_is_removed():
    assert without_period(with_period(sentences("first", "it read etc."))).details == "it read etc."
    assert without_period("it read etc.").text == "it read etc."


def test_the_partition_is_named_although_a_users_text_contains_its_name():
    class Store(type(models.find("kv"))):
        def explain(self, core):
            return "the monkey 'b' is missing"

    operations = in_turn((("put", ("a", "1")), None), (("get", "b"), "2"))
    result = check(Store(), operations, fast=False)
    lines = text_summary(Store(), History("", tuple(operations)), result, None, explain=False)
    assert lines[1].startswith("in key 'b': the monkey")


@pytest.mark.parametrize("wording", ["Seen. At #3", "no order. Of these"])
def test_rewording_a_sentence_changes_only_that_sentence(monkeypatch, wording):
    monkeypatch.setattr(value_sources, "_sentence", lambda *_: wording)
    monkeypatch.setattr(explanation, "_describe_core", lambda *_: wording)
    result = check(models.find("register"), STALE, fast=False)
    assert (result.message.summary, result.message.details, result.last_reader) == (wording, wording, 2)


def test_the_advice_about_the_deadline_does_not_depend_on_the_wording(monkeypatch, tmp_path, capsys):
    path = tmp_path / "history.jsonl"
    records = [f'{{"process": 0, "type": "{kind}", "f": "write", "value": 1}}\n' for kind in ("invoke", "ok")]
    path.write_text("".join(records))

    def give_up(*_, **__):
        checker.Limits(iter(range(0, 1000, 10)).__next__, 1.0).tick_after_batch()

    monkeypatch.setattr("linearizability.wording.NO_VERDICT", "undecided: ")
    monkeypatch.setattr(checker, "_split", give_up)
    assert main([str(path), "--model", "register"]) == 3
    printed = capsys.readouterr().out
    assert "undecided: " in printed
    assert "raise --deadline" in printed


@pytest.mark.parametrize(
    "error", [HistoryError("its value is odd", index=2), HistoryError("operation 2 has an odd value")], ids=str
)
def test_an_error_gets_its_line_from_its_index_or_as_the_manual_says(monkeypatch, tmp_path, capsys, error):
    def reject(*_):
        raise error

    monkeypatch.setattr(checker, "_split", reject)
    assert main([str(history(tmp_path)), "--model", "register"]) == 2
    assert f"history.jsonl, line 3: {error.fault}" in capsys.readouterr().err
