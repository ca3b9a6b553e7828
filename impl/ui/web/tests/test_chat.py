"""What a chat shows as messages and lists of chats arrive, in whatever order."""

import pytest

from impl.ui.web.tests.chat_data import OPEN, RECEIVE, SHOW, entry, listed
from impl.ui.web.tests.engine import Engine
from impl.ui.web.tests.fake_node import FakeNode

COUNTS = "() => [tea.marker.unread, tea.marker.mentions]"


@pytest.fixture
def page():
    page = Engine("chat.js", answer=lambda request: {})
    page.call(OPEN, listed(1))
    return page


def test_a_list_from_before_a_message_leaves_it_unread(page):
    page.call(RECEIVE, entry(2, "@ann, tea?"))
    page.call("(item) => tea.update(item)", listed(1))
    assert page.call(COUNTS) == [1, 1]
    page.call("(item) => tea.update(item)", listed(2, read=2))
    assert page.call(COUNTS) == [0, 0]


def test_similar_username_is_not_a_mention(page):
    page.call(RECEIVE, entry(2, "@anna, tea?"))
    assert page.call(COUNTS) == [1, 0]
    page.call(RECEIVE, entry(3, "and you, @Ann?"))
    assert page.call(COUNTS) == [2, 1]


def test_names_that_arrive_replace_only_the_messages_that_show_them(page):
    page.call(SHOW, [entry(1), entry(2, author="9")])
    page.call("() => { globalThis.rows = [...tea.messages.children]; }")
    page.call("() => { chats.nameOf = (id) => (id === '9' ? 'bob' : `user ${id}`); tea.redraw(); }")
    assert page.call("() => tea.messages.children.map((row, at) => row === rows[at])") == [True, False, True]


def test_the_numbers_of_new_messages_have_a_name_for_screen_readers(page):
    page.call(RECEIVE, entry(2, "@ann, tea?"))
    named = "() => tea.entry().all.filter((one) => one.getAttribute('aria-label')).map(({ attributes }) => attributes)"
    assert [(one["aria-label"], one["role"]) for one in page.call(named)] == [("mentions you", "img"), ("1 new", "img")]


@pytest.mark.long
def test_a_chat_that_moves_up_in_the_list_keeps_the_focus():
    page = Engine("chat_list.js", answer=lambda request: {})
    page.call(
        """(items) => {
      globalThis.all = new chat_list.ChatList(new cluster.Cluster("http://a"), { user_id: "7", username: "ann" }, {});
      document.body.append(all.element);
      all.updateList(items);
      document.getElementById("chat-5").focus();
    }""",
        [listed(1), {**listed(1), "chat_id": "6"}],
    )
    shown = "() => all.list.children.map((line) => [line.id, line === document.activeElement])"
    assert page.call(shown) == [["chat-6", False], ["chat-5", True]]
    page.call("(item) => all.onMessage(item)", {**entry(2), "message_id": "9"})
    assert page.call(shown) == [["chat-5", True], ["chat-6", False]]


@pytest.mark.long
def test_chats_are_ordered_by_their_last_activity_which_an_edit_does_not_change():
    activity = {"4": "100", "5": "99", "6": "20"}
    node = FakeNode(
        *(listed(1) | {"chat_id": id_, "last_activity": {"message_id": at}} for id_, at in activity.items())
    )
    node.receive(entry(2, kind="edit", about=1) | {"message_id": "101"})
    assert node.page.call("() => all.list.children.map((line) => line.id)") == ["chat-4", "chat-5", "chat-6"]


@pytest.mark.parametrize("departure", [entry(2, "", kind="leave"), entry(2, "8", kind="remove", author="7")])
def test_departed_member_is_shown_offline(page, departure):
    present = "() => tea.header.present.textContent + tea.writing.textContent"
    page.call("() => (chats.presence.set('5', { here: ['7', '8'], typing: ['8'] }), tea.drawPresence())")
    assert page.call(present).startswith("Online: user 8")
    page.call(RECEIVE, departure)
    assert page.call(present) == ""
