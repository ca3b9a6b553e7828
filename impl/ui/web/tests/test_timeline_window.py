"""An open chat draws a bounded part of its timeline, updates single rows, and retries every load."""

import pytest

from telegraft.impl.ui.web.tests.chat_data import listed
from telegraft.impl.ui.web.tests.engine import Engine
from telegraft.impl.ui.web.tests.fake_chat import CHAT, CY, TIMELINE, FakeChat
from telegraft.impl.ui.web.tests.fake_node import OPEN, page_of

pytestmark = pytest.mark.long

MAX_ROWS = 180
STATUS = f"{CHAT}.list.status"
FOCUS = """
  const message = document.getElementById("m1");
  globalThis.focused = values[0] ? message.all.find((one) => one.value === values[0]) : message;
  focused.focus()
"""
FOCUSED = (
    "[document.activeElement.closest('[id]').id, document.activeElement.value, document.activeElement === focused]"
)


def test_a_chat_that_ends_with_many_edits_shows_its_messages():
    tab = FakeChat(3)
    tab.post_many(300, text="done", kind="edit", about=3)
    assert (tab.open().drawn, "done(edited)" in tab.shown) == ([1, 2, 3], True)


def test_scrolling_both_ways_keeps_the_position_and_a_bounded_window_without_gaps():
    tab = FakeChat(260).open()
    top = 251
    for rows in 50 * [-5] + 50 * [5]:
        tab.scroll(rows)
        top += rows
        assert tab.on_screen == list(range(top, top + 10))
        assert tab.value(f"{CHAT}.messages.childNodes.length") <= MAX_ROWS + 1
    assert tab.drawn == list(range(261 - MAX_ROWS, 261))


def test_a_burst_below_leaves_the_screen_alone_and_the_window_bounded():
    tab = FakeChat(20).open()
    tab.scroll(-5)
    tab.post_many(300)
    tab.deliver()
    assert (tab.on_screen[0], len(tab.drawn), tab.buttons) == (6, MAX_ROWS, ["↓ 99+ new"])
    tab.click("↓ 99+ new")
    assert (tab.on_screen[-1], tab.read) == (320, 320)


@pytest.mark.parametrize(
    ("change", "rows", "requests"),
    [
        ({}, 1, 0),
        ({"kind": "reply", "about": 2}, 1, 1),
        ({"kind": "react", "about": 2}, 1, 1),
        ({"kind": "edit", "about": 2}, 1, 1),
        ({"kind": "edit", "about": 2, "text": "*now*"}, 2, 1),  # as typed, then formatted
    ],
)
def test_an_event_builds_only_its_own_row(change, rows, requests):
    tab = FakeChat(5).open()
    tab.routes["POST /v1/markdown"] = lambda _: {"items": [[{"tag": "em", "children": ["now"]}]]}
    before = tab.value("built")
    tab.requests.clear()
    tab.post(**change)
    tab.deliver()
    assert (tab.value("built") - before, tab.requests.count(TIMELINE)) == (rows, requests)


def test_a_quote_follows_its_message_outside_the_window():
    tab = FakeChat(70)
    tab.post("yes", kind="reply", about=1)
    tab.open().do("clearInterval(all.polling)")
    for kind, text, quote in (("edit", "at five", "at five"), ("delete", "", "a deleted message")):
        tab.post(text, kind=kind, about=1)
        tab.deliver()
        assert (quote in tab.shown, 1 in tab.drawn) == (True, False)


@pytest.mark.parametrize("sign", ["a later event", "the list of chats"])
def test_missed_events_are_made_up_for(sign):
    tab = FakeChat(1).open()
    tab.post("changed", kind="edit", about=1)
    tab.post_many(2)
    if sign == "a later event":
        tab.receive(tab.events[-1])
    else:
        tab.do("all.stream.refresh()")
    assert (tab.drawn, "changed" in tab.shown) == ([1, 3, 4], True)


@pytest.mark.parametrize(
    ("failure", "status"), [(None, "be loaded."), ("too-many-requests", "be loaded."), ("not-found", "is upgraded")]
)
def test_chat_that_fails_to_open_shows_an_error_stays_unread_and_loads_later(failure, status):
    tab = FakeChat(2, read=0)
    tab.do("clearInterval(all.polling)")
    working = tab.routes[TIMELINE]
    tab.routes[TIMELINE] = lambda _: failure
    tab.open().page.run(60_000)
    tab.post()
    tab.deliver()
    assert (status in tab.text(STATUS), tab.read) == (True, 0)

    tab.routes[TIMELINE] = working
    tab.page.run(5000)
    assert (tab.drawn, tab.text(STATUS), tab.read) == ([1, 2, 3], "", 3)


@pytest.mark.parametrize("load", ["scroll", "jump", "event", "poll"])
def test_a_later_load_that_fails_is_shown_and_retried(load):
    tab = FakeChat(0, read=62)
    tab.post("wanted")
    tab.post_many(61)
    tab.open().do("clearInterval(all.polling)")
    working = tab.routes[TIMELINE]
    tab.routes[TIMELINE] = lambda _: None
    if load in ("event", "poll"):
        tab.post("wanted", kind="reply" if load == "event" else "edit", about=62)  # an edit's event has its text
    actions = {
        "scroll": lambda: tab.scroll(-50),
        "jump": lambda: tab.do(f"{CHAT}.find(1)"),
        "event": tab.deliver,
        "poll": lambda: tab.do(f"{CHAT}.poll()"),
    }
    actions[load]()
    assert ("Trying again" in tab.text(STATUS), "wanted" in tab.shown) == (True, False)

    tab.routes[TIMELINE] = working
    tab.page.run(5000)
    assert (tab.text(STATUS), "wanted" in tab.shown) == ("", True)


@pytest.mark.parametrize(
    ("fragment", "route"), [("mentions", "GET /v1/users/me/mentions"), ("6", "PUT /v1/chats/6/members/me")]
)
def test_unanswered_page_or_link_shows_an_error_and_is_retried(fragment, route):
    tab = FakeChat(1)
    tab.routes[route] = lambda _: None
    tab.go_to(fragment)
    tab.page.run(21_000)
    assert "not responding" in tab.text("all.pane")
    tab.routes[route] = lambda _: page_of([])
    tab.requests.clear()
    tab.page.run(60_000)
    assert tab.requests.count(route) == 1


@pytest.mark.parametrize(
    ("button", "change", "focused"),
    [
        (None, {}, ["m1", None, True]),
        (None, {"kind": "edit", "about": 1}, ["m1", None, False]),
        ("Reply", {"kind": "edit", "about": 1}, ["m1", "Reply", False]),
        ("+", {"kind": "react", "about": 1, "text": "+", "author": CY}, ["m1", "+", False]),
        ("Reply", {"kind": "delete", "about": 1, "text": ""}, ["m1", None, False]),
    ],
)
def test_the_focus_stays_in_its_message_across_updates(button, change, focused):
    tab = FakeChat(1)
    tab.post("+", kind="react", about=1)
    tab.open().do(FOCUS, button)
    tab.post(**change)
    tab.deliver()
    assert tab.value(FOCUSED) == focused


@pytest.mark.parametrize(("typed", "focused"), [("", "article"), ("meanwhile", "textarea")])
def test_a_jump_takes_the_focus_unless_the_user_has_typed_since(typed, focused):
    tab = FakeChat(61).open()
    tab.do(f"const {{ text }} = {CHAT}.composer; text.focus(); {CHAT}.find(1); text.value = values[0]", typed)
    assert (tab.on_screen[0], tab.value("document.activeElement.tag")) == (1, focused)


def test_a_list_of_chats_that_has_not_loaded_does_not_claim_to_be_empty():
    page = Engine("chat_list.js", answer=lambda request: {"isCut": True})
    page.call(OPEN)
    page.run(1000)
    page.call("() => all.draw()")
    assert page.call("() => [all.sidebar.state.textContent, all.sidebar.list.textContent]") == [
        "Connecting …",
        "Loading chats …",
    ]


def test_only_the_last_eight_chats_keep_their_rows():
    tab = FakeChat(2).open()
    others = [listed(1) | {"chat_id": str(number)} for number in range(10, 18)]
    tab.do("all.updateList(values)", listed(2), *others)
    for other in others:
        assert tab.drawn == [1, 2]
        tab.go_to(other["chat_id"])
    assert tab.drawn == []
    tab.go_to("5")
    assert tab.drawn == [1, 2]


@pytest.mark.parametrize(("in_use", "kept"), [(10, 600), (700, 700)])
def test_the_markdown_cache_is_bounded_but_keeps_the_texts_in_use(in_use, kept):
    page = Engine("markdown_cache.js")
    page.call(
        """(inUse) => {
      const texts = Array.from({ length: 1000 }, (_, number) => `*${number}*`);
      const request = async (method, path, { body }) => ({ items: body.texts.map(() => []) });
      const use = (text) => cache.get(text);
      globalThis.cache = new markdown_cache.MarkdownCache({ request }, () => texts.slice(-inUse).forEach(use));
      texts.forEach(use);
    }""",
        in_use,
    )
    page.run(0)
    assert page.call("() => [cache.trees.size, cache.trees.has('*999*')]") == [kept, True]
