"""Which messages cause a desktop notification, and which are counted in the title."""

import pytest

from impl.ui.web.tests.chat_data import entry, listed
from impl.ui.web.tests.fake_node import FakeNode

BROWSER = """
  globalThis.notified = [];
  globalThis.Notification = class {
    static permission = "granted";
    constructor(title, { body }) { notified.push(`${title}: ${body}`); }
    close() {}
  };
  globalThis.navigator = { locks: { request: async (name, options, hold) => %s } };
  document.hasFocus = () => false
"""
DIRECT = {"name": "", "user_id": "8"}


def opened(*chats, has_lock=True):
    return FakeNode(*chats, setup=BROWSER % ("hold()" if has_lock else "new Promise(() => {})"))


def notified(node):
    return node.page.call("() => notified")


@pytest.mark.long
@pytest.mark.parametrize(
    ("chat", "message", "notifications", "title"),
    [
        ({}, entry(2, "@ann hi"), ["bob in tea: @ann hi"], "(1) Telegraft"),
        (DIRECT, entry(2, "hi"), ["bob: hi"], "(1) Telegraft"),
        (DIRECT, entry(2, "@ann", kind="reply", about=1), ["bob: @ann"], "(1) Telegraft"),
        ({}, entry(2, "@anna hi"), [], "• Telegraft"),
        ({}, entry(2, "@ann", author="7"), [], "Telegraft"),
        ({}, entry(2, "@ann", kind="edit", about=1), [], "Telegraft"),
        (DIRECT, entry(2, "+", kind="react", about=1), [], "Telegraft"),
        ({"muted": True}, entry(2, "@ann hi"), [], "Telegraft"),
        ({**DIRECT, "muted": True}, entry(2, "hi"), [], "Telegraft"),
    ],
)
def test_only_mentions_and_direct_messages_by_others_notify(chat, message, notifications, title):
    node = opened(listed(1) | chat)
    node.receive(message)
    assert (notified(node), node.title) == (notifications, title)


def test_the_first_message_of_a_new_direct_chat_notifies():
    node = opened()
    node.chats.append(listed(2, read=0, unread=1) | DIRECT)
    node.receive(entry(1, "7", kind="direct"), entry(2, "hi"))
    assert notified(node) == ["bob: hi"]


@pytest.mark.long
def test_messages_that_were_missed_while_disconnected_share_one_notification():
    node = opened(listed(1))
    node.receive(*(entry(seq, f"@ann {seq}") for seq in range(2, 40)), entry(40, "to all"))
    assert notified(node) == ["bob in tea: @ann 39"]


@pytest.mark.long
@pytest.mark.parametrize("change", [{"read": 2}, {"muted": True}])
def test_a_chat_that_another_device_has_read_or_muted_does_not_notify(change):
    node = opened(listed(1))
    node.chats = [listed(2) | change]
    node.receive(entry(2, "@ann"))
    assert notified(node) == []


@pytest.mark.long
def test_a_message_that_is_deleted_at_once_does_not_notify():
    node = opened(listed(1))
    node.receive(entry(2, "@ann oops"), entry(3, "", kind="delete", about=2))
    assert notified(node) == []


@pytest.mark.long
@pytest.mark.parametrize("has_focus", [True, False])
def test_the_open_chat_notifies_only_from_a_window_in_the_background(has_focus):
    node = opened(listed(1))
    node.do("document.hasFocus = () => values[0]; location.hash = '#5'", has_focus)
    node.receive(entry(2, "@ann"))
    assert len(notified(node)) == (not has_focus)


def test_a_tab_without_the_lock_only_counts():
    node = opened(listed(1), has_lock=False)
    node.receive(entry(2, "@ann"))
    assert (notified(node), node.title) == ([], "(1) Telegraft")


def test_logging_out_clears_the_title_and_notifies_no_more():
    node = opened(listed(1))
    node.do("all.onMessage(values[0]); all.stop()", entry(2, "@ann"))
    assert (notified(node), node.title) == ([], "Telegraft")


def test_a_notification_has_no_markup():
    node = opened(listed(1) | DIRECT)
    tree = [{"tag": "p", "children": [{"tag": "strong", "children": ["hi"]}]}]
    node.routes["POST /v1/markdown"] = lambda _: {"items": [tree]}
    node.receive(entry(2, "**hi**"))
    assert notified(node) == ["bob: hi"]
