"""Tests the model ``echo``."""

import pytest

from linearizability import HistoryError, Operation, Outcome, Verdict, check
from linearizability.history import UNKNOWN
from linearizability.models import find
from linearizability.tests.support import sequence, verdict


@pytest.mark.parametrize("reply", ["hello", {"echo": "hello", "type": "echo_ok"}])
def test_the_payload_may_come_back_alone_or_in_a_message(reply):
    assert verdict("echo", (("echo", "hello"), reply)) is Verdict.VALID


@pytest.mark.parametrize(
    ("payload", "reply"),
    [("a", "b"), ("a", None), ("a", {"echo": "b"}), ("a", {"text": "a"}), (1, True), (1, {"echo": "1"})],
)
def test_any_other_reply_is_a_violation(payload, reply):
    result = check(find("echo"), sequence((("echo", "fine"), "fine"), (("echo", payload), reply)))
    assert result.verdict is Verdict.INVALID
    assert result.anomalies == {"wrong-echo": 1}
    assert [op.index for op in result.core] == [1]


def test_without_a_reply_nothing_is_checked():
    assert verdict("echo", (("echo", "a"), UNKNOWN)) is Verdict.UNKNOWN
    lost = Operation(0, 0, 0, None, ("echo", "a"), outcome=Outcome.UNKNOWN)
    assert check(find("echo"), [lost]).verdict is Verdict.UNKNOWN


def test_another_operation_is_rejected():
    with pytest.raises(HistoryError, match="'read' is not supported"):
        verdict("echo", (("read", None), 1))
