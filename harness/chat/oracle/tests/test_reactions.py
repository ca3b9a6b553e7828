"""Histories in which a reaction or the owner's message is deleted, which not every release allows."""

from dataclasses import replace

import pytest

from linearizability import UNKNOWN, Outcome
from telegraft.harness.chat.oracle.tests.chat_script import judged
from telegraft.harness.chat.oracle.tests.sequential_histories import ANN, BEN, TEA, sequential_history
from telegraft.spec import chat as spec

DELETED = spec.Posted(5, TEA + 4, 5)
REFUSED = spec.Rejected("no-such-message", 4)


@pytest.mark.parametrize(
    ("reply", "shown", "verdict"),
    [(DELETED, "3 ", "valid"), (DELETED, "3 +1", "invalid"), (REFUSED, "3 +1", "valid"), (REFUSED, "3 ", "invalid")],
)
def test_a_reaction_loses_its_text_if_and_only_if_it_is_deleted(reply, shown, verdict):
    page = spec.Messages((spec.Message(4, TEA + 3, "react", BEN, "r", shown),), reply.as_of)
    operations = sequential_history(
        (spec.Send(ANN, TEA, "s", "hello"), spec.Posted(3, TEA + 2, 3)),
        (spec.SendAbout(BEN, TEA, "r", "react", 3, "+1"), spec.Posted(4, TEA + 3, 4)),
        (spec.SendAbout(ANN, TEA, "d", "delete", 4, ""), reply),
        (spec.ReadMessages(ANN, TEA, 3, 1), page),
    )
    assert judged(operations).verdict.value == verdict


def test_an_edit_whose_retry_is_rejected_does_not_become_a_reaction():
    edit = (spec.SendAbout(ANN, TEA, "e", "edit", 3, "early"), spec.Rejected("no-such-message", 2))
    operations = sequential_history(
        edit,
        (spec.Send(ANN, TEA, "s", "hello"), spec.Posted(3, TEA + 2, 3)),
        edit,
        (spec.SendAbout(ANN, TEA, "d", "delete", 3, ""), spec.Posted(4, TEA + 3, 4)),
    )
    operations[4] = replace(operations[4], ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN)
    assert judged(operations).verdict.value == "valid"


@pytest.mark.parametrize(
    ("is_moderator", "reply", "verdict"),
    [(True, DELETED, "valid"), (True, spec.Rejected("not-allowed", 4), "valid"), (False, DELETED, "invalid")],
)
def test_only_a_moderator_may_have_deleted_the_owners_message(is_moderator, reply, verdict):
    second = spec.Manage(ANN, TEA, "m", "moderator", BEN) if is_moderator else spec.Send(ANN, TEA, "m", "again")
    operations = sequential_history(
        (spec.Send(ANN, TEA, "s", "hello"), spec.Posted(3, TEA + 2, 3)),
        (second, spec.Posted(4, TEA + 3, 4)),
        (spec.SendAbout(BEN, TEA, "d", "delete", 3, ""), reply),
    )
    assert judged(operations).verdict.value == verdict
