"""Checks that the expensive parts of a check run only where they can find something."""

import pytest

from linearizability import Verdict
from linearizability.models.transactions.dependency_graph import findings
from linearizability.models.transactions.list_inference import ListInference
from linearizability.models.transactions.tests.notation import checked


def test_readers_that_only_follow_a_cycle_are_not_examined_for_atomicity(monkeypatch: pytest.MonkeyPatch) -> None:
    readers = set()
    monkeypatch.setattr(ListInference, "_examine_views", lambda _, reader, views: readers.add(reader))
    checked("x+1 y+2 | x=1 y=" + " | x=1 y=2" * 20)
    assert readers == {1}


@pytest.mark.parametrize(
    "text",
    ["x= y+1 | y= x+2 | z+1 | z+2", "x= y+1 z+1 | y= x+2 | a= b+1 z+2 | b= a+2"],
    ids=["outside the cycles", "in the order of their calls"],
)
def test_unread_appends_with_an_evident_order_need_no_search(text: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(findings, "search", lambda *_: pytest.fail("it searched"))
    result = checked(text, "snapshot-isolation")
    assert (result.verdict, result.allowed_anomalies) == (Verdict.VALID, ("G2-item",))
