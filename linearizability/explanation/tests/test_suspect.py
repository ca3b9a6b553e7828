"""A search that gives up shows where it is stuck."""

import pytest

from linearizability import History, check
from linearizability.command.summary import json_summary, text_summary
from linearizability.report.page import render
from telegraft.harness.bench.histories.concurrent_clients import Shape, history
from telegraft.harness.bench.histories.own_models import Server, StoreWithHooks, Stream, with_stale_read


class Described(Stream):
    def describe_state(self, state):
        return f"<tail> at {state[0]}"


@pytest.fixture(scope="module")
def stuck():
    operations, stale = with_stale_read(history(Server(Stream()), Shape(400, 8, 0.1)))
    result = check(Described(), operations, max_configurations=2000)
    return (Described(), History("h.jsonl", tuple(operations)), result), stale


def test_the_order_leads_to_the_state_which_refuses_the_suspect(stuck):
    (model, _, result), stale = stuck
    assert (result.verdict, result.suspect, result.offending, result.core) == ("unknown", stale, None, ())
    state = model.init()
    for op in result.explained_order:
        (state,) = model.step(state, op.input, op.output)
    assert result.states == (state,)
    assert state[0] > stale.output[0]


def test_every_form_shows_the_reply_the_state_and_the_hooks(stuck):
    checked, stale = stuck
    text = "\n".join(text_summary(*checked, None, explain=False))
    page = render(*checked)
    for shown in (text, page):
        assert all(part in shown for part in ("not proven wrong", str(stale.output[1]), "leads_to"))
    assert "<tail> at" in text
    assert "<tail>" not in page
    assert "&lt;tail&gt; at" in page.partition('id="suspect"')[2]
    assert json_summary(*checked, None, partition="", explain=False)["suspect"] == stale.index


def test_a_search_that_is_still_advancing_suspects_nothing():
    result = check(Stream(), history(Server(Stream()), Shape(400, 8, 0.0)), max_configurations=200)
    assert (result.verdict, result.suspect) == ("unknown", None)


def test_with_lookahead_the_suspect_is_the_read_that_rules_everything_out():
    operations, stale = with_stale_read(history(Server(StoreWithHooks()), Shape(600, 8, 0.15)))
    result = check(StoreWithHooks(), operations, max_configurations=800)
    assert result.suspect is stale
    assert "leads_to" not in result.progress
