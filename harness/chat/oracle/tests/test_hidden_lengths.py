"""Rejections of callers who may not read a chat report no length, and are still checked."""

from dataclasses import replace

import pytest

from linearizability import UNKNOWN, Operation, Outcome, Verdict
from telegraft.harness.chat.oracle.tests.chat_histories import WIDE, changed, simulate
from telegraft.harness.chat.oracle.tests.chat_script import judged
from telegraft.harness.chat.oracle.tests.sequential_histories import ANN, BEN, TEA, sequential_history
from telegraft.spec import chat as spec

MANY_LEAVES = replace(
    WIDE, weights=(("send", 5), ("read", 4), ("join", 2), ("leave", 3), ("list_members", 1), ("create_chat", 0.3))
)


@pytest.mark.long
@pytest.mark.parametrize("hides_lengths", [True, False])
def test_rejections_by_the_specification_are_valid(hides_lengths: bool):
    hidden = 0
    for seed in range(30):
        operations = simulate(seed, replace(MANY_LEAVES, hides_lengths=hides_lengths))
        hidden += sum(op.output is not UNKNOWN and op.output["as_of"] == 0 for op in operations)
        assert judged(operations).verdict is Verdict.VALID, seed
    assert hidden > 100 or not hides_lengths


@pytest.mark.parametrize("reason", spec.REASONS)
def test_a_read_by_a_former_member_has_only_one_possible_rejection(reason):
    operations = sequential_history(LEFT, (spec.ReadMessages(BEN, TEA, 0, 10), spec.Rejected(reason, 3)))
    assert judged(operations).verdict == ("valid" if reason == "not-a-member" else "invalid")


NOT_A_MEMBER = spec.Rejected("not-a-member", 0)
LEFT = (spec.Leave(BEN, TEA, "l"), spec.Posted(3, TEA + 2, 3))


@pytest.mark.parametrize(
    ("last", "verdict", "shown"),
    [
        ([(spec.Send(BEN, TEA, "s", "hello"), NOT_A_MEMBER)], "invalid", {3, 4}),
        ([(spec.ReadMessages(ANN, TEA, 0, 10), NOT_A_MEMBER)], "invalid", {2, 4}),
        ([(spec.Leave(BEN, TEA, "l"), spec.Unchanged(0))], "invalid", {3, 4}),
        ([(spec.Leave(BEN, TEA, "l"), spec.Rejected("unknown-user", 0))], "invalid", {1, 4}),
        ([LEFT, (spec.Send(BEN, TEA, "s", "hello"), spec.Rejected("not-a-member", 3))], "valid", set()),
        ([LEFT, (spec.Leave(BEN, TEA, "m"), spec.Unchanged(3))], "valid", set()),
        ([(spec.Join(99, TEA, "n"), spec.Rejected("unknown-user", 0))], "valid", set()),
    ],
)
def test_a_rejection_is_checked_against_earlier_replies(last, verdict: str, shown: set[int]):
    operations = sequential_history(*last)
    result = judged(operations)
    assert result.verdict.value == verdict, result.reason
    assert {op.index for op in result.core} == shown
    if verdict == "invalid":  # what was concurrent, or may have followed a leave of unknown outcome, proves nothing
        concurrent = [replace(op, call=0) if op.index == 4 else op for op in operations]
        is_creator = operations[-1].input[1]["actor"] == str(ANN)  # who is a member as soon as the chat exists
        assert (judged(concurrent).verdict is Verdict.VALID) is not is_creator
        member, chat = operations[-1].input[1]["actor"], str(TEA)
        leave = ("leave", {"actor": member, "chat": chat, "txn_id": "lost"})
        lost = Operation(9, 9, 1, None, leave, UNKNOWN, Outcome.UNKNOWN)
        is_about_user = operations[-1].output.get("reason") == "unknown-user"
        assert judged([*operations, lost]).verdict is Verdict.INVALID  # the caller would learn the leave's position
        operations[-1] = changed(operations[-1], as_of=3)
        assert (judged([*operations, lost]).verdict is Verdict.VALID) is not is_about_user
