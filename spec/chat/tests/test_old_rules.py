"""Today's rules know nothing of the old ones, and the version of a command selects either."""

import doctest
import re
from pathlib import Path

import pytest

from telegraft.spec import chat
from telegraft.spec.chat import old_rules, service, without_accounts
from telegraft.spec.chat.account_rules import erasure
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
    folder = Path(chat.__file__).parent
    files = [file.relative_to(folder) for file in folder.rglob("*.py")]
    sources = {str(file): (folder / file).read_text(encoding="utf-8") for file in files if "tests" not in file.parts}
    versioned = {name for name, source in sources.items() if re.search("rules_version|RULES_V|old_rules", source)}
    expected = {"__init__.py", "old_rules.py", "permissions.py", "without_accounts.py"}
    assert versioned == expected, "move the rule to spec/chat/old_rules.py"


@pytest.mark.parametrize(("version", "invited"), [({}, {BOB}), ({"rules_version": 0}, set())])
def test_invitation_stays_pending_except_under_version_0(state, version, invited):
    invitation = chat.Invite(ANN, TEA, "t", BOB)
    for after in (
        without_accounts.apply(state.chat, invitation, **version)[0],
        without_accounts.write(state.chat, invitation, 4, **version)[0],
        old_rules.apply(state, invitation, **version)[0].chat,
    ):
        assert chat.chat_of(after, TEA).invited == invited


def test_issuer_of_a_code_is_recorded_except_under_an_old_version(state):
    state = state._replace(administrators=frozenset({ANN}))
    issue = IssueResetCode(ANN, BOB, "code")
    assert service.dispatch(state, issue, 0, 0)[0].reset_codes[0].issuer == ANN
    assert old_rules.dispatch(state, issue, 0, 0, chat.RULES_V6)[0].reset_codes[0].issuer == UNKNOWN_ISSUER


def test_long_chat_without_a_step_limit_is_deleted_in_batches_only_by_the_old_rules(state):
    tea = chat.chat_of(state.chat, TEA)
    state = erasure.with_chat(state, tea._replace(messages=tea.messages * (old_rules.DELETE_LIMIT + 1)))
    deletion = DeleteChat(ANN, TEA)
    assert service.apply(state, deletion)[1] == Done()
    assert old_rules.apply(state, deletion)[1] == DoneInPart(0)
