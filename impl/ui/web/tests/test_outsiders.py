"""An author is told of mentioned users who are not in the chat. Ann and Bob are members, and Cy is not."""

import pytest

from telegraft.impl.ui.web.tests.fake_chat import ANN, BOB, CHAT, CY, FakeChat
from telegraft.impl.ui.web.tests.fake_node import USERS, page_of

pytestmark = pytest.mark.long

INVITE = "PUT /v1/chats/5/invitations/9"


def after_message(text, author=ANN, invited=(), **summary):
    def find_users(query):
        return page_of([user for user in USERS if query.get("username") in (None, user["username"])])

    tab = FakeChat(1, **summary)
    tab.routes |= {
        "GET /v1/users": find_users,
        "GET /v1/chats/5/members": lambda _: page_of(["7", "8"]),
        "GET /v1/chats/5/invitations": lambda _: page_of(list(invited)),
        INVITE: lambda _: {},
    }
    tab.open().post(text, author=author)
    tab.deliver()
    return tab


def notice(tab):
    return tab.value(f"{CHAT}.outsiders.element.children.map((part) => part.textContent)")


def test_the_notice_offers_an_invitation_and_ends_when_the_user_joins():
    tab = after_message("@bob @cy look")
    assert notice(tab) == ["@cy is not in this chat, and will not be notified.", "Dismiss", "Invite"]
    tab.click("Invite")
    assert tab.requests.count(INVITE) == 1
    assert notice(tab) == ["@cy is invited, and can read your message after joining.", "Dismiss"]
    tab.post("", kind="join", author=CY)
    tab.deliver()
    assert notice(tab) == []


@pytest.mark.parametrize(("text", "author"), [("@bob @ann @all @nobody me@cy", ANN), ("@cy", BOB)])
def test_members_unknown_names_and_the_messages_of_others_cause_no_notice(text, author):
    assert notice(after_message(text, author)) == []


@pytest.mark.parametrize("situation", [{"user_id": "8"}, {"invited": ["9"]}])
def test_no_invitation_is_offered_in_a_direct_chat_or_for_a_second_time(situation):
    assert notice(after_message("@cy", **situation))[1:] == ["Dismiss"]
