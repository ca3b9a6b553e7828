"""The order and the badges of the chats in the sidebar."""

import pytest

from telegraft.impl.ui.web.tests.chat_data import entry, listed
from telegraft.impl.ui.web.tests.fake_node import FakeNode

pytestmark = pytest.mark.long

LISTS = "() => all.sidebar.list.querySelectorAll('ul').map((list) => list.querySelectorAll('a').map(({ id }) => id))"
BADGES = """() => all.sidebar.list.all
  .filter((one) => one.getAttribute("role") === "img").map((one) => one.getAttribute("aria-label"))"""


def test_chats_and_people_keep_their_alphabetical_places_and_the_focus_when_a_message_arrives():
    others = {"2": {"user_id": "9"}, "3": {"user_id": "8"}, "6": {"name": "coffee"}}
    node = FakeNode(listed(1), *(listed(1) | {"chat_id": chat_id} | fields for chat_id, fields in others.items()))
    node.do("document.getElementById('chat-5').focus()")
    node.chats[0] = listed(2, unread=1)
    node.receive(entry(2) | {"message_id": "99"})
    assert node.page.call(LISTS) == [["chat-6", "chat-5"], ["chat-3", "chat-2"]]
    assert node.page.call("() => document.activeElement.id") == "chat-5"


@pytest.mark.parametrize(
    ("counts", "labels"),
    [
        ({"unread": 3, "notifications": 0}, ["3 new"]),
        ({"unread": 100, "notifications": 100}, ["99+ new"]),
        ({"unread": 3, "mentions": 1, "notifications": 2}, ["mentions you", "3 new", "2 for you"]),
    ],
)
def test_badges_have_names_for_screen_readers(counts, labels):
    last = {"last_notification": {"seq": 200} if counts["notifications"] else None}
    assert FakeNode(listed(200) | counts | last).page.call(BADGES) == labels
