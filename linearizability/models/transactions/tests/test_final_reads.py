"""Checks that a read which is marked as final must have every acknowledged write, at each level."""

import pytest

from linearizability import Verdict, check
from linearizability.models.transactions.levels import LEVELS
from linearizability.models.transactions.list_append import ListAppend
from linearizability.models.transactions.tests.notation import checked, checked_registers, history

BOTH = pytest.mark.parametrize("checked", [checked, checked_registers])


@BOTH
@pytest.mark.parametrize("level", LEVELS)
def test_a_final_read_that_lacks_a_write_violates_every_level(checked, level):
    result = checked("x+1 | x+2 | y+3 | y=3 . | x=1 .", level, "realtime")
    assert result.verdict is Verdict.INVALID
    assert result.anomalies["lost-write"] == 1
    assert result.weakest_violated == "read-uncommitted"


@BOTH
def test_a_loss_on_one_replica_counts_although_a_later_read_has_the_write(checked):
    result = checked("x+1 | x= . | x= . | x=1 .", "serializable", "realtime")
    assert (result.anomaly, result.anomalies) == ("lost-write", {"lost-write": 1})
    assert result.core[0].index == 0
    assert "is a final read, but lacks the 1 of T0 in key 'x'" in result.reason


def test_the_proof_for_a_register_has_the_older_write():
    result = checked_registers("x+1 | x+2 | x+3 | x=1 . | x=3 .", "serializable", "realtime")
    assert result.anomalies == {"lost-write": 2}
    assert [op.index for op in result.core] == [0, 1, 3]
    assert "it shows the older write of T0" in result.reason


@BOTH
@pytest.mark.parametrize(
    ("text", "order"),
    [
        ("x+1 | x+2 | x=1 .", ""),
        ("x+1 | x+2 ? | x=1 .", "realtime"),
        ("x+1 | x+2 ! | x=1 .", "realtime"),
        ("x+1 | x=1 . | x+2", "realtime"),
        ("x+1 | x= | x=1 .", "realtime"),
    ],
)
def test_a_write_that_is_concurrent_doubtful_later_or_only_late_is_not_lost(checked, text, order):
    result = checked(text, "serializable", order)
    assert (result.verdict, result.warnings) == (Verdict.VALID, ())


@pytest.mark.parametrize("text", ["x+1 | x+2 | x=2 .", "x+1 ? | x+2 | x=1 ."])
def test_a_write_that_another_may_have_overwritten_is_not_lost(text):
    assert checked_registers(text, "serializable", "realtime").verdict is Verdict.VALID


def test_a_loss_violates_read_uncommitted_beside_a_transaction_without_a_reply():
    assert checked("x+1 | y+2 ? | x= .", "read-uncommitted", "realtime").anomaly == "lost-write"


def test_the_excerpt_of_a_loss_is_a_loss_too():
    operations = history("x+1 | x+2 | x+3 | x=13 .", "realtime")
    model = ListAppend("serializable")
    excerpt = model.excerpt(check(model, operations).core, operations)
    assert check(model, excerpt).anomaly == "lost-write"


@BOTH
@pytest.mark.parametrize(
    ("ending", "verdict"), [("y= ?.", "unknown"), ("y= !.", "unknown"), ("y= ?. | y=2 .", "valid")]
)
def test_a_key_needs_an_answer_to_one_of_its_final_reads(checked, ending, verdict):
    assert checked(f"x+1 | y+2 | x=1 . | {ending}", "serializable", "realtime").verdict == verdict


def test_a_write_is_lost_if_the_final_read_shows_the_value_that_it_has_replaced():
    assert checked_registers("x+1 ? | x=1 x+2 | x=1 .", "serializable", "realtime").anomaly == "lost-write"
