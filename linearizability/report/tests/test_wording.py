"""The terminal and the page tell the same story, once, in the terms of the history."""

import pytest

from linearizability import check
from linearizability.command.summary import text_summary
from linearizability.history import History, Operation, Outcome
from linearizability.models import find
from linearizability.models.keyed import Keyed
from linearizability.models.transactions.tests.notation import history
from linearizability.models.transactions.tests.stores import as_registers
from linearizability.report import page


def text_and_page(model, operations):
    checked = model, History("h", tuple(operations)), check(model, operations)
    return "\n".join(text_summary(*checked, None, explain=True)), page.render(*checked)


@pytest.mark.parametrize(
    ("model", "write", "read"),
    [
        (Keyed(find("register"), "0"), "write", (("read", ["a", None]), ["a", 1])),
        (find("map"), "put", (("get", "a"), 1)),
    ],
)
def test_a_stale_read_is_named_with_its_key_and_the_write_that_it_missed(model, write, read):
    calls = [*(((write, entry), None) for entry in (["a", 1], ["a", 2], ["b", 1])), read]
    operations = [Operation(n, 0, 2 * n, 2 * n + 1, *call, Outcome.OK) for n, call in enumerate(calls)]
    text, html = text_and_page(model, operations)

    assert text.startswith("invalid at operation 3 of h: stale read\n")
    assert f"({write} 1), which operation 1 had overwritten" in text
    assert "the register" not in text
    assert "Violation: stale read in key" in html
    assert "The contradiction is in key" in html


@pytest.mark.parametrize(
    ("model", "operations", "name"),
    [
        ("multi-register", as_registers(history("x+1 | x=1 x+2 | x=1 x+3", "realtime")), "lost update"),
        ("list-append", history("x+1 | x= x=1", "realtime"), "non-repeatable read"),
    ],
)
def test_transactions_of_several_classes_are_shown_and_counted_once(model, operations, name):
    for report in text_and_page(find(model, level="strict-serializable"), operations):
        assert f"Found at least 1 {name}." in report
        assert f"The {name} shown also counts as G" in report
        assert "example of G" not in report
        assert "<h3>G" not in report


def test_an_allowed_example_claims_no_violation_and_its_legend_names_its_own_transaction():
    _, html = text_and_page(find("list-append", level="snapshot-isolation"), history("x= y+1 | y= x+1"))
    assert "no order" not in html
    assert "T0 is operation #0" in html
