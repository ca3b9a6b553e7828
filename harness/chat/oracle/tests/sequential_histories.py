"""Builds a history without concurrency from commands and replies of the specification."""

from linearizability import Operation, Outcome
from telegraft.harness.chat.oracle.history_records import reply_record
from telegraft.harness.chat.oracle.tests.chat_histories import request_record
from telegraft.spec import chat as spec
from telegraft.spec.chat import without_accounts

ANN = 1 << 22
BEN = 2 << 22
TEA = 3 << 22


def sequential_history(*last: tuple[spec.Command, spec.Reply]) -> list[Operation]:
    """Create Ann, Ben and a chat of both, and then append these commands with these replies."""
    state, answers = spec.initial(), []
    for command in (
        spec.CreateUser("a", "ann", ANN),
        spec.CreateUser("b", "ben", BEN),
        spec.CreateChat(ANN, "c", "tea", TEA),
        spec.Join(BEN, TEA, "j", TEA + 1),
    ):
        state, reply = without_accounts.apply(state, command)
        answers.append((command, reply))
    return [
        Operation(n, 0, 10 * n, 10 * n + 5, request_record(command), reply_record(reply), Outcome.OK)
        for n, (command, reply) in enumerate([*answers, *last])
    ]
