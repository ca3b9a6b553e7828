"""Rejections of callers who may not read a chat report no length, and are verified by the side checks."""

from dataclasses import replace

import pytest

from harness.chat.oracle import chat_model
from harness.chat.oracle.history_records import reply_record
from harness.chat.oracle.non_log_checks import opaque_rejections, run_side_checks
from harness.chat.oracle.tests.chat_histories import WIDE, request_record, simulate
from linearizability import UNKNOWN, Operation, Outcome, Verdict, check
from spec import chat as spec

MANY_LEAVES = replace(
    WIDE, weights=(("send", 5), ("read", 4), ("join", 2), ("leave", 3), ("list_members", 1), ("create_chat", 0.3))
)


def judged(operations: list[Operation]):
    return check(chat_model(), operations, deadline_s=30)


@pytest.mark.parametrize("hides_lengths", [True, False])
def test_what_the_specification_refuses_is_valid(hides_lengths: bool):
    hidden = 0
    for seed in range(30):
        operations = simulate(seed, replace(MANY_LEAVES, hides_lengths=hides_lengths))
        hidden += len(opaque_rejections(operations))
        assert judged(operations).verdict is Verdict.VALID, seed
    assert hidden > 100


def test_an_answer_that_reports_a_length_is_left_to_the_engines():
    operations = simulate(3, replace(MANY_LEAVES, hides_lengths=False, stranger=0))
    found = opaque_rejections(operations)
    told = [
        op
        for op in operations
        if op.output is not UNKNOWN and op.output["type"] == "rejected" and op.index not in found
    ]
    assert told
    assert {op.index for op in told} <= {op.index for op in run_side_checks(operations)[1]}


ANN, BEN, TEA = 1 << 22, 2 << 22, 3 << 22
CLIENT_ERRORS = spec.Rejected("not-a-member", 0)


def sequential_history(*last: tuple[spec.Command, spec.Reply]) -> list[Operation]:
    """Create Ann, Ben and a chat of both, and then append these commands with these replies."""
    state, answers = spec.initial(), []
    for command in (
        spec.CreateUser("a", "ann", ANN),
        spec.CreateUser("b", "ben", BEN),
        spec.CreateChat(ANN, "c", "tea", TEA),
        spec.Join(BEN, TEA, "j", TEA + 1),
    ):
        state, reply = spec.apply(state, command)
        answers.append((command, reply))
    return [
        Operation(n, 0, 10 * n, 10 * n + 5, request_record(command), reply_record(reply), Outcome.OK)
        for n, (command, reply) in enumerate([*answers, *last])
    ]


LEFT = (spec.Leave(BEN, TEA, "l"), spec.Posted(3, TEA + 2, 3))


@pytest.mark.parametrize(
    ("last", "verdict", "shown"),
    [
        ([(spec.Send(BEN, TEA, "s", "hello"), CLIENT_ERRORS)], "invalid", {3, 4}),
        ([(spec.ReadMessages(ANN, TEA, 0, 10), CLIENT_ERRORS)], "invalid", {2, 4}),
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
        assert judged(concurrent).verdict is Verdict.VALID
        member, chat = operations[-1].input[1]["actor"], str(TEA)
        leave = ("leave", {"actor": member, "chat": chat, "txn_id": "lost"})
        lost = Operation(9, 9, 1, None, leave, UNKNOWN, Outcome.UNKNOWN)
        is_about_user = operations[-1].output.get("reason") == "unknown-user"
        assert (judged([*operations, lost]).verdict is Verdict.VALID) is not is_about_user
