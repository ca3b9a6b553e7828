"""When the notifications that a node reports are announced, counted and withdrawn."""

import pytest

from telegraft.impl.ui.web.tests.fake_chat import ANN, FakeChat
from telegraft.impl.ui.web.tests.fake_node import page_of

pytestmark = pytest.mark.long

SUMMARY = "GET /v1/chats/5"
BROWSER = """
  globalThis.notified = [];
  globalThis.displayed = null;
  globalThis.Notification = class {
    static permission = "granted";
    constructor(title, { body, data }) { this.data = data; notified.push((displayed = `${title}: ${body}`)); }
    close() { displayed = null; }
  };
"""


@pytest.fixture
def tab():
    """A tab that has loaded its list, and has no chat open."""
    tab = FakeChat(1)
    tab.post("a question", author=ANN)
    return tab.load(BROWSER)


def say(tab, text, **fields):
    seq = tab.post(text, **fields)
    tab.deliver()
    return seq


def test_what_the_node_reports_is_announced_as_plain_text_and_counted(tab):
    say(tab, "@anna hi")
    assert tab.title == "• Telegraft"
    say(tab, "**no**", kind="reply", about=2)
    say(tab, "@channel down", author=ANN, bot="monitor")
    say(tab, "lunch?")
    assert tab.value("notified") == ["bob in tea: no", "monitor (bot) in tea: @channel down"]
    assert tab.title == "(2) Telegraft"


def list_invitations(tab, *chat_ids):
    fields = {"invited_by": "8", "notification": {"seq": 2, "message_id": "102"}}
    items = [fields | {"chat_id": chat_id, "name": f"room {chat_id}"} for chat_id in chat_ids]
    tab.routes["GET /v1/users/me/invitations"] = lambda _: page_of(items)
    tab.do("all.invitations.refresh()")


def test_a_new_invitation_is_announced_once_and_withdrawn_when_it_ends(tab):
    for chat_ids in (["1"], ["1", "2"], ["2"]):
        list_invitations(tab, *chat_ids)
    text = "bob invited you to room 2: Open Telegraft to accept or decline."
    assert tab.value("[notified, displayed]") == [[text], text]
    list_invitations(tab)
    assert tab.value("displayed") is None


def test_the_icon_counts_notifications_and_invitations_until_logout(tab):
    tab.do("globalThis.badges = []; globalThis.navigator = { setAppBadge: async (count) => badges.push(count) }")
    say(tab, "@ann")
    list_invitations(tab, "1")
    tab.open().do("all.stop()")
    assert tab.value("badges") == [1, 2, 1, 0]


def test_the_backlog_at_load_is_only_counted():
    tab = FakeChat(1)
    tab.post("@ann")
    say(tab.load(BROWSER), "lunch?")
    assert (tab.value("notified"), tab.title) == ([], "(1) Telegraft")


def test_the_first_message_of_a_new_direct_chat_is_announced():
    tab = FakeChat(1, name="", user_id="8")
    tab.do(BROWSER)
    tab.level = "all"
    say(tab, "hi")
    assert tab.value("notified") == ["bob: hi"]


def test_messages_in_a_gap_share_one_notification(tab):
    for text in ("@ann 1", "@ann 2", "lunch?"):
        tab.post(text)
    tab.do("all.stream.handle({ event: 'gap' })")
    assert tab.value("notified") == ["bob in tea: @ann 2"]


def test_unmuting_announces_only_later_messages(tab):
    tab.level = "none"
    say(tab, "@ann early")
    assert tab.title == "Telegraft"
    tab.level = "addressed"
    say(tab, "lunch?")
    say(tab, "@ann late")
    assert (tab.value("notified"), tab.title) == (["bob in tea: @ann late"], "(2) Telegraft")


def test_a_deletion_withdraws_its_message_and_announces_no_older_one(tab):
    tab.post("@ann 1")
    say(tab, "", kind="delete", about=say(tab, "@ann 2"))
    assert (tab.value("[notified, displayed]"), tab.title) == ([["bob in tea: @ann 2"], None], "(1) Telegraft")


@pytest.mark.parametrize("kind", ["edit", "delete"])
def test_a_notification_goes_with_its_text_before_any_node_confirms_it(tab, kind):
    seq = say(tab, "@ann secret")
    tab.routes.clear()
    say(tab, "@ann" if kind == "edit" else "", kind=kind, about=seq)
    assert tab.value("[notified.length, displayed]") == [1, None]


@pytest.mark.parametrize(("after_ms", "count"), [(700, 0), (3000, 1)])
def test_reading_on_another_device_prevents_or_withdraws_the_notification(tab, after_ms, count):
    seq = tab.post("@ann")
    tab.page.call("(item) => all.onMessage(item)", tab.events.pop())
    tab.page.run(after_ms)
    tab.read = seq
    tab.page.run(20_000)
    assert (tab.value("[notified.length, displayed]"), tab.title) == ([count, None], "Telegraft")


def test_a_lively_conversation_on_another_device_is_not_announced(tab):
    for _ in range(20):
        seq = tab.post("@ann")
        tab.page.call("(item) => all.onMessage(item)", tab.events.pop())
        tab.page.run(450)
        tab.read = seq
    tab.page.run(3000)
    assert tab.value("notified") == []


def test_a_steady_stream_delays_no_notification_until_its_end(tab):
    for text in ["@ann down", *["noise"] * 30]:
        tab.post(text)
        tab.page.call("(item) => all.onMessage(item)", tab.events.pop())
        tab.page.run(100)
    assert tab.value("notified") == ["bob in tea: @ann down"]


def test_a_message_below_the_screen_is_announced_and_stays_unread():
    tab = FakeChat(40).load(BROWSER).open()
    tab.scroll(-15)
    say(tab, "@all down")
    assert (tab.value("displayed"), tab.buttons, tab.read) == ("bob in tea: @all down", ["↓ 1 new"], 40)


def test_a_tab_that_lags_withdraws_no_push_of_a_later_message(tab):
    tab.do("""
      const pushed = { data: { seq: 4 }, close: () => (displayed = null) };
      const registration = { active: true, getNotifications: async () => [pushed] };
      globalThis.navigator = { serviceWorker: { getRegistration: async () => registration } };
      displayed = "pushed";
    """)
    for displayed in ("pushed", None):
        tab.read = tab.post("@ann")
        tab.deliver()
        assert tab.value("displayed") == displayed


def test_padding_in_a_label_does_not_push_the_mark_of_a_bot_out_of_the_title(tab):
    say(tab, "@all down", bot="bob" + "\N{BRAILLE PATTERN BLANK}" * 90)
    assert tab.value("notified") == ["bob (bot) in tea: @all down"]


def test_a_message_that_the_user_watches_arrive_needs_no_summary(tab):
    say(tab.open(), "@ann")
    assert (tab.value("notified"), tab.requests.count(SUMMARY)) == ([], 0)


def test_a_summary_that_events_have_overtaken_still_notifies(tab):
    tab.post("@ann")
    summary = tab.routes[SUMMARY]({})
    tab.routes[SUMMARY] = lambda _: summary
    say(tab, "lunch?")
    assert (tab.value("notified"), tab.title) == (["bob in tea: @ann"], "(1) Telegraft")


def test_a_burst_costs_one_request(tab):
    tab.requests.clear()
    tab.post_many(30)
    tab.deliver()
    assert [route for route in tab.requests if "chats" in route] == [SUMMARY]


def test_logging_out_clears_the_title_and_notifies_no_more(tab):
    say(tab, "@ann 1")
    tab.post("@ann 2")
    tab.do("all.onMessage(values[0]); all.stop()", *tab.events)
    assert (tab.value("[notified.length, displayed]"), tab.title) == ([1, None], "Telegraft")
