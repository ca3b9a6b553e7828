"""Today's rules know nothing of the old ones, and the names of release 0.5.0 still select either."""

import doctest
import re
from pathlib import Path

import pytest

from telegraft.spec import chat
from telegraft.spec.chat import accounts, erasure, service, sessions
from telegraft.spec.chat.account_types import UNKNOWN_ISSUER, DeleteChat, Done, DoneInPart, IssueResetCode

ANN, BOB, TEA = 1, 2, 3


@pytest.fixture
def state():
    state = service.initial()
    for command in (chat.CreateUser("t", "ann"), chat.CreateUser("t", "bob"), chat.CreateChat(ANN, "t", "tea")):
        state, _ = service.apply(state, command)
    return state


def test_example_in_the_overview_runs():
    assert doctest.testmod(chat) == (0, 3)


def test_todays_rules_name_no_version():
    sources = {file.stem: file.read_text(encoding="utf-8") for file in Path(chat.__file__).parent.glob("*.py")}
    versioned = {name for name, source in sources.items() if re.search("rules_version|RULES_V|old_rules", source)}
    assert versioned == {"__init__", "compat", "old_rules", "permissions"}, "move the rule to spec/chat/old_rules.py"


@pytest.mark.parametrize(("version", "invited"), [({}, {BOB}), ({"rules_version": 0}, set())])
def test_released_functions_keep_an_invitation_pending_unless_given_version_0(state, version, invited):
    invitation = chat.Invite(ANN, TEA, "t", BOB)
    for after in (
        chat.apply(state.chat, invitation, **version)[0],
        chat.write(state.chat, invitation, 4, **version)[0],
        chat.invite(state.chat, chat.chat_of(state.chat, TEA), 4, invitation, **version)[0],
        accounts.apply(state, invitation, **version)[0].chat,
    ):
        assert chat.chat_of(after, TEA).invited == invited


@pytest.mark.parametrize(("version", "issuer"), [({}, ANN), ({"rules_version": chat.RULES_V6}, UNKNOWN_ISSUER)])
def test_released_functions_record_the_issuer_of_a_code_unless_given_an_old_version(state, version, issuer):
    state = state._replace(administrators=frozenset({ANN}))
    issue = IssueResetCode(ANN, BOB, "code")
    for after, _ in (sessions.issue_reset_code(state, issue, **version), accounts.write(state, issue, 0, **version)):
        assert after.reset_codes[0].issuer == issuer


def test_long_chat_without_a_step_limit_is_deleted_in_batches_only_by_the_released_functions(state):
    tea = chat.chat_of(state.chat, TEA)
    state = erasure.with_chat(state, tea._replace(messages=tea.messages * (erasure.DELETE_LIMIT + 1)))
    deletion = DeleteChat(ANN, TEA)
    assert service.apply(state, deletion)[1] == Done()
    assert accounts.apply(state, deletion)[1] == erasure.delete_chat(state, deletion, 0)[1] == DoneInPart(0)


def test_released_first_step_takes_nothing_without_a_limit(state):
    messages = chat.chat_of(state.chat, TEA).messages
    assert erasure.first_step(messages, 0) == []
    assert erasure.first_step(messages, 1) == [*messages]
