"""What a chat shows as messages and lists of chats arrive, in whatever order."""

import pytest

from telegraft.impl.ui.web.tests.chat_data import OPEN, RECEIVE, SHOW, entry, listed
from telegraft.impl.ui.web.tests.engine import Engine

COUNTS = "() => [tea.marker.unread, tea.marker.mentions]"


@pytest.fixture
def page():
    page = Engine("chat.js", answer=lambda request: {})
    page.call(OPEN, listed(1))
    return page


def test_a_list_from_before_a_message_leaves_it_unread(page):
    page.call(RECEIVE, entry(2, "@ann, tea?"))
    page.call("(item) => tea.update(item)", listed(1))
    assert page.call(COUNTS) == [1, 0]
    page.call("(item) => tea.update(item)", listed(2, read=2))
    assert page.call(COUNTS) == [0, 0]


def test_names_that_arrive_replace_only_the_messages_that_show_them(page):
    page.call(SHOW, [entry(1), entry(2, author="9")])
    page.call("() => { globalThis.rows = [...tea.messages.children]; }")
    page.call("() => { chats.nameOf = (id) => (id === '9' ? 'bob' : `user ${id}`); tea.redraw(); }")
    assert page.call("() => tea.messages.children.map((row, at) => row === rows[at])") == [True, False, True]


@pytest.mark.parametrize("departure", [entry(2, "", kind="leave"), entry(2, "8", kind="remove", author="7")])
def test_departed_member_is_shown_offline(page, departure):
    present = "() => tea.header.present.textContent + tea.writing.textContent"
    page.call("() => (chats.presence.set('5', { here: ['7', '8'], typing: ['8'] }), tea.drawPresence())")
    assert page.call(present).startswith("Online: user 8")
    page.call(RECEIVE, departure)
    assert page.call(present) == ""
