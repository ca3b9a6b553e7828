"""The read marker follows what was on screen, and passes no unseen notification. The screen has ten rows."""

import pytest

from telegraft.impl.ui.web.tests.fake_chat import ANN, CHAT, MARKER, TIMELINE, FakeChat

ABOVE = ["↑ Unread", "Mark all read"]


@pytest.mark.long
def test_a_chat_opens_at_its_first_unread_message_and_is_read_by_scrolling():
    tab = FakeChat(150, read=40).open()
    assert (tab.on_screen[:2], tab.read, tab.buttons) == ([40, 41], 48, ["↓ 99+ new"])
    tab.scroll(8)
    assert (tab.read, tab.buttons) == (56, ["↓ 94 new"])


@pytest.mark.long
@pytest.mark.parametrize(
    "jump",
    ["list.showEnd()", "find(28)", "messages.scrollTop = 1e6", f"composer.text.value = 'hi'; {CHAT}.composer.send()"],
)
def test_notifications_that_a_jump_skips_stay_unread_until_they_are_seen(jump):
    tab = FakeChat(30, read=5)
    tab.level = "all"
    tab.open().do(f"{CHAT}.{jump}")
    assert (tab.on_screen[-1], tab.read, tab.buttons) == (30, 13, ABOVE)
    tab.click("↑ Unread")
    assert (tab.read, tab.buttons, tab.title) == (30, ["↓ Newest"], "Telegraft")


@pytest.mark.long
@pytest.mark.parametrize("jump", ["list.showEnd()", f"composer.text.value = 'hi'; {CHAT}.composer.send()"])
def test_the_end_of_the_window_is_not_seen_while_the_end_of_the_chat_loads(jump):
    tab = FakeChat(200, read=50).open()
    last = tab.drawn[-1]
    tab.routes[TIMELINE] = lambda _: None
    tab.do(f"{CHAT}.{jump}")
    assert last in tab.on_screen
    assert not tab.value(f"{CHAT}.marker.isCleared({last})")


@pytest.mark.long
def test_a_new_member_starts_at_the_end_with_nothing_unread():
    tab = FakeChat(200, read=0).open()
    assert (tab.on_screen[-1], tab.read, tab.buttons) == (200, 200, [])


def chat_with_mentions(*seqs, **summary):
    tab = FakeChat(1, **summary)
    for seq in range(2, 201):
        tab.post("@ann" if seq in seqs else "hello")
    return tab.open()


@pytest.mark.long
@pytest.mark.parametrize("mentions", [[100], [99, 101]])
def test_following_a_notification_reads_the_ordinary_messages_above_but_none_below(mentions):
    tab = chat_with_mentions(*mentions)
    tab.do(f"{CHAT}.find(100)")
    assert (tab.read, tab.title) == (104, "• Telegraft")


@pytest.mark.long
def test_the_marker_waits_before_each_notification_that_was_skipped():
    tab = chat_with_mentions(50, 100, 150, 200)
    tab.do(f"{CHAT}.find(100)")
    tab.do(f"{CHAT}.find(200)")
    assert (tab.read, tab.title) == (49, "(4) Telegraft")
    tab.click("↑ Unread @")
    assert (tab.read, tab.title) == (149, "(2) Telegraft")
    tab.do(f"{CHAT}.find(150)")
    assert (tab.read, tab.title) == (200, "Telegraft")


@pytest.mark.long
def test_an_ordinary_burst_is_read_once_a_summary_covers_it():
    tab = FakeChat(1).open()
    tab.post_many(30)
    tab.deliver()
    assert (tab.read, tab.buttons) == (31, [])


@pytest.mark.long
def test_without_the_oldest_notification_only_the_user_skips_messages():
    tab = chat_with_mentions(50, 200, first_addressed=0)
    read = tab.read
    tab.do(f"{CHAT}.find(200)")
    assert tab.read == read < 50
    tab.click("Mark all read")
    assert (tab.read, tab.buttons) == (200, [])


@pytest.mark.long
def test_a_mention_below_the_screen_is_announced_and_stays_unread():
    tab = FakeChat(15).open()
    tab.scroll(-1)
    tab.post("@ann look")
    tab.post()
    tab.deliver()
    assert (tab.read, tab.buttons, tab.title) == (15, ["↓ 2 new, 1 @"], "(1) Telegraft")
    tab.scroll(2)
    assert (tab.read, tab.buttons, tab.title) == (16, ["↓ 1 new"], "• Telegraft")


@pytest.mark.long
def test_a_mention_that_a_burst_pushes_past_the_screen_stays_unread():
    tab = FakeChat(1).open()
    tab.post("@ann look")
    tab.post_many(10)
    tab.deliver()
    assert (tab.read, tab.buttons[0]) == (1, "↑ Unread @")


@pytest.mark.long
def test_a_hidden_tab_reads_nothing_until_it_is_shown():
    tab = FakeChat(1).open()
    tab.do("document.visibilityState = 'hidden'")
    tab.post()
    tab.deliver()
    assert tab.read == 1
    tab.do("document.visibilityState = 'visible'; document['on visibilitychange']()")
    assert tab.read == 2


@pytest.mark.long
def test_a_window_without_the_focus_reads_nothing_until_it_regains_it():
    tab = FakeChat(1).open()
    tab.do("document.hasFocus = () => false")
    tab.post("@ann")
    tab.deliver()
    assert (tab.read, tab.title) == (1, "(1) Telegraft")
    tab.do("document.hasFocus = () => true; dispatchEvent({ type: 'focus' })")
    assert (tab.read, tab.title) == (2, "Telegraft")


@pytest.mark.long
def test_a_message_of_the_users_bot_is_unread_and_is_not_edited_with_up():
    tab = FakeChat(1).open()
    tab.do("document.hasFocus = () => false")
    tab.post("mine", author=ANN)
    tab.post("alert", author=ANN, bot="monitor")
    tab.deliver()
    tab.do(f"{CHAT}.composer.editLast()")
    assert tab.value(f"[{CHAT}.marker.unread, {CHAT}.composer.text.value]") == [1, "mine"]


@pytest.mark.long
def test_own_messages_outside_the_window_do_not_hold_the_marker_back():
    tab = FakeChat(0)
    tab.post_many(100, author=ANN)
    tab.post_many(2)
    tab.level = "all"
    assert (tab.open().read, tab.buttons) == (102, [])


def test_the_marker_is_saved_after_a_long_outage():
    tab = FakeChat(2, read=0)
    working = tab.routes[MARKER]
    tab.routes[MARKER] = lambda _: None
    tab.open().page.run(60_000)
    tab.routes[MARKER] = working
    tab.page.run(4000)
    assert tab.read == 2


@pytest.mark.long
@pytest.mark.parametrize("jump", ["list.showEnd()", "find(200)"])
def test_the_end_of_a_direct_chat_reads_the_skipped_messages_and_the_middle_does_not(jump):
    tab = FakeChat(200, read=5, user_id="8")
    tab.level = "all"
    tab.open().do(f"{CHAT}.find(100)")
    assert tab.read == 13
    tab.do(f"{CHAT}.{jump}")
    assert (tab.read, tab.buttons, tab.title) == (200, [], "Telegraft")


def test_the_end_of_a_direct_chat_reads_nothing_in_a_window_without_the_focus():
    tab = FakeChat(1, user_id="8").open()
    tab.do("document.hasFocus = () => false")
    tab.post()
    tab.deliver()
    assert tab.read == 1


@pytest.mark.long
@pytest.mark.parametrize(("top_px", "height_px"), [(300, 200), (0, 60)], ids=["keyboard", "low list"])
def test_the_button_leads_to_a_mention_in_the_part_of_the_list_that_can_be_seen(top_px, height_px):
    tab = FakeChat(30).open()
    tab.do(f"Object.assign(visualViewport, {{ offsetTop: {top_px}, height: {height_px} }})")
    tab.post("@ann look")
    tab.post_many(12)
    tab.deliver()
    assert tab.read == 30
    tab.click("↑ Unread @")
    assert tab.read >= 31


def test_a_mention_that_the_keyboard_has_pushed_off_the_screen_gets_the_button():
    tab = FakeChat(20).open()
    tab.do("Object.assign(visualViewport, { offsetTop: 300, height: 200 })")
    tab.post("@ann look")
    tab.post_many(6)
    tab.deliver()
    assert (tab.read, tab.buttons[0]) == (20, "↑ Unread @")
