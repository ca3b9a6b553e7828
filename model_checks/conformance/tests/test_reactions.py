"""Reactions can be erased, in lockstep with the specification, but not by log entries of earlier releases."""

import pytest

from telegraft.model_checks.conformance.tests.crowd import Crowd
from telegraft.spec import chat as spec
from telegraft.spec.chat.account_types import Done, ForgetTexts

pytestmark = pytest.mark.long


@pytest.fixture
def crowd():
    both = Crowd(3)
    yield both
    both.end()


def react(crowd, text):
    return crowd.do(spec.SendAbout(crowd.bob, crowd.tea, crowd.txn, "react", crowd.seq, text)).seq


def remaining(crowd):
    crowd.lockstep.compare_states()
    messages = spec.chat_of(crowd.lockstep.state.chat, crowd.tea).messages
    return sum(message.kind == "react" and not spec.is_deleted(message) for message in messages)


def test_the_author_the_owner_and_moderators_delete_a_reaction(crowd):
    for actor in (crowd.bob, crowd.ann, crowd.users[3]):
        seq = react(crowd, "spam " * 800)
        assert crowd.do(spec.SendAbout(crowd.users[2], crowd.tea, crowd.txn, "delete", seq, "")).reason == "not-allowed"
        assert crowd.do(spec.SendAbout(crowd.bob, crowd.tea, crowd.txn, "edit", seq, "x")).reason == "no-such-message"
        assert remaining(crowd) == 1
        crowd.do(spec.SendAbout(actor, crowd.tea, crowd.txn, "delete", seq, ""))
        assert remaining(crowd) == 0


def test_erasing_a_users_texts_erases_the_reactions_in_steps(crowd):
    for number in range(9):
        react(crowd, f"{number} @u0" * 30 * number + "!")
    crowd.do(spec.SendAbout(crowd.ann, crowd.tea, crowd.txn, "react", crowd.seq, "+1"))
    assert crowd.repeat(ForgetTexts(crowd.bob, crowd.bob, 0)) == Done()
    assert remaining(crowd) == 1


def test_entries_of_earlier_releases_erase_no_reaction(crowd):
    crowd.lockstep.rules_version = 0
    seq = react(crowd, "+1")
    assert crowd.do(spec.SendAbout(crowd.bob, crowd.tea, crowd.txn, "delete", seq, "")).reason == "no-such-message"
    assert crowd.do(ForgetTexts(crowd.bob, crowd.bob, 0)) == Done()
    assert remaining(crowd) == 1
