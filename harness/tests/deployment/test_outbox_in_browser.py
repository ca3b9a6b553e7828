"""The outbox in Chromium, with two tabs, lost responses and a lost majority. The page has no Web Locks."""

import json
import signal
from contextlib import contextmanager
from itertools import count, cycle

import pytest

from telegraft.dev.browser.user import SIZES, inspect_layout
from telegraft.harness.tests.deployment.accessibility import axe_violations
from telegraft.harness.tests.deployment.chromium import chromium
from telegraft.harness.tests.deployment.nginx import Nodes
from telegraft.harness.tests.deployment.test_tabs_in_browser import FLAGS, Reader, wait_for_message

pytestmark = pytest.mark.external

USER_NUMBERS = count()
MESSAGES = "**/messages/*"
BLANK_PAGE_ERROR = "Access is denied for this document"  # the script that logs a tab in also runs in about:blank
TEXTS = "(selector) => [...document.querySelectorAll(selector)].map((one) => one.textContent)"
COUNT_ROWS = """(text) => {
  window.counts = [0];
  new MutationObserver(() => {
    const count = [...document.querySelectorAll(".messages .text")].filter((one) => one.textContent === text).length;
    if (count !== counts.at(-1)) counts.push(count);
  }).observe(document, { subtree: true, childList: true });
}"""


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with Nodes(tmp_path_factory.mktemp("nodes")).run() as nodes:
        nodes.open_registration()
        yield nodes


@pytest.fixture
def reader(nodes):
    name = f"user{next(USER_NUMBERS)}"
    with chromium(FLAGS) as browser:
        reader = Reader(browser, nodes.urls[0], name, viewport=SIZES["desk"])
        errors = []
        reader.context.on("weberror", lambda error: errors.append(str(error.error)))
        yield reader
        assert [error for error in errors if BLANK_PAGE_ERROR not in error] == []


@contextmanager
def paused(nodes, *indexes):
    for index in indexes:
        nodes.processes[index].send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        for index in indexes:
            nodes.processes[index].send_signal(signal.SIGCONT)


def send(tab, text):
    tab.fill("textarea", text)
    tab.keyboard.press("Enter")


def shows(tab, selector, texts):
    tab.wait_for_function(
        f"([selector, json]) => JSON.stringify(({TEXTS})(selector)) === json", arg=[selector, compact(texts)]
    )


def compact(value):
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))


def press(tab, text, title):
    message = tab.locator("[data-seq] > article", has_text=text).first
    message.hover()
    message.get_by_title(title, exact=True).click()


def log_of(reader):
    items = reader.writer("GET", f"/chats/{reader.direct}/messages")["items"]
    return [(item["kind"], item["text"]) for item in items if item["kind"] not in ("direct", "join")]


def test_messages_of_open_closed_and_frozen_tabs_are_shown_everywhere_and_posted_in_order(nodes, reader, tmp_path):
    first, closed, frozen = (reader.open(reader.direct) for _ in range(3))
    assert first.evaluate("navigator.locks") is None
    written = []
    with paused(nodes, 1, 2):
        for tab in (frozen, first, first, closed, closed, first):
            written.append(f"message {len(written)}")
            send(tab, written[-1])
            for other in (first, closed, frozen):
                shows(other, ".waiting .text", written)
        closed.close()
        debugger = reader.context.new_cdp_session(frozen)
        debugger.send("Debugger.enable")
        debugger.send("Debugger.pause")

        first.reload()
        shows(first, ".unsent pre", written)
        inspect_layout(first, "unsent_after_reload", tmp_path)

    shows(first, "[data-seq] .text", written)
    debugger.send("Debugger.disable")
    for tab in (first, frozen):
        shows(tab, ".messages .text, .unsent pre", written)
    assert log_of(reader) == [("text", text) for text in written]


def test_a_tab_finishes_the_upload_of_a_closed_one(reader):
    tab, closed = reader.open(reader.direct), reader.open(reader.direct)
    tab.clock.install()
    closed.route("**/chunks/*", lambda route: route.abort())
    with closed.expect_request("**/chunks/*"):
        closed.set_input_files("[type=file]", {"name": "a.bin", "mimeType": "text/plain", "buffer": bytes(300_000)})
    closed.wait_for_function("() => !telegraftModules['file_store.js'].hasUnsavedFiles()")
    send(closed, "first")
    shows(tab, ".waiting .text", ["first"])
    closed.close()
    send(tab, "second")
    tab.clock.fast_forward(20_000)
    shows(tab, "[data-seq] .text", ["first", "second"])
    assert reader.writer("GET", f"/chats/{reader.direct}/timeline")["items"][-2]["files"][0]["size"] == 300_000


def test_a_message_has_one_row_in_each_tab_although_its_responses_are_lost(reader):
    tabs = [reader.open(reader.direct) for _ in range(2)]
    url = reader.context.pages[0].url.replace("//chat:", "//127.0.0.1:").partition("/#")[0]

    def lose_response(route):
        route.fetch(
            url=f"{url}/v1/{route.request.url.partition('/v1/')[2]}", headers={**route.request.headers, "origin": url}
        )
        route.abort()

    reader.context.route(MESSAGES, lose_response)
    for tab in tabs:
        tab.evaluate(COUNT_ROWS, "once")
    send(tabs[0], "once")
    for tab in tabs:
        wait_for_message(tab, "once")
        shows(tab, ".waiting article", [])
        assert tab.evaluate("counts") == [0, 1]
    reader.context.unroute_all(behavior="ignoreErrors")
    assert log_of(reader) == [("text", "once")]


def test_a_message_keeps_its_row_in_each_tab_while_their_node_is_paused(nodes, reader):
    tabs = [reader.context.new_page() for _ in range(2)]
    for tab in tabs:
        tab.goto(f"{nodes.urls[0]}/#{reader.direct}")  # a member's URL, from which the page fails over
        tab.wait_for_selector(".messages .event")
        tab.evaluate(COUNT_ROWS, "once")
    with paused(nodes, 0):
        send(tabs[0], "once")
        for tab in tabs:
            wait_for_message(tab, "once")
            assert tab.evaluate("counts") == [0, 1]


def test_changes_are_pending_in_their_place(nodes, reader, tmp_path):
    tab, other = reader.open(reader.direct), reader.open(reader.direct)
    for text in ("to edit", "to like", "to delete"):
        send(tab, text)
        wait_for_message(tab, text)
    with paused(nodes, 1, 2):
        press(tab, "to edit", "Edit")
        send(tab, "reworded")
        press(tab, "to like", "React with 👍")
        press(tab, "to delete", "Delete")
        tab.click("dialog button[value=yes]")
        expected = ["reworded", "saving the edit …", "to like", "adding 👍 …", "to delete", "deleting the message …"]
        for one in (tab, other):
            shows(one, "[data-seq] :is(.text, .pending), .waiting article", expected)
        inspect_layout(tab, "pending_changes", tmp_path)

    for one in (tab, other):
        shows(one, ".text, .pending, .reactions", ["reworded", "to like", "👍 1", "This message was deleted."])
    assert [kind for kind, _ in log_of(reader)[3:]] == ["edit", "react", "delete"]


@pytest.mark.parametrize("is_edit", [False, True])
def test_what_the_nodes_keep_failing_on_can_be_discarded_and_frees_the_others(reader, tmp_path, is_edit):
    tab, other = reader.open(reader.direct), reader.open(reader.direct)
    send(tab, "before")
    wait_for_message(tab, "before")

    problems = cycle([(500, "internal-error"), (500, "internal-error"), (503, "not-done")])  # one node is isolated

    def fail_on_poison(route):
        if "poison" in (route.request.post_data or ""):
            status, kind = next(problems)
            return route.fulfill(status=status, json={"type": f"urn:telegraft:problem:{kind}"})
        return route.continue_()

    reader.context.route(MESSAGES, fail_on_poison)
    if is_edit:
        press(tab, "before", "Edit")
    send(tab, "poison")
    send(tab, "after")
    for one in (tab, other):
        one.wait_for_selector(".waiting >> text=keeps failing")
        shows(one, ".waiting .text", ["poison", "after"])
        shows(one, ".unsent pre", ["poison"])
    inspect_layout(tab, "stuck_message", tmp_path)
    assert log_of(reader) == [("text", "before")]

    tab.get_by_role("button", name="Log out").click()
    counts = "1 unsent message and 1 unsent change" if is_edit else "2 unsent messages"
    tab.wait_for_selector(f"dialog >> text={counts} will wait")
    tab.click("dialog >> text=Cancel")

    other.locator(".waiting" if is_edit else ".unsent").get_by_role("button", name="Discard").click()
    for one in (tab, other):
        shows(one, ".messages .text", ["before", "after"])
        shows(one, ".waiting article, .unsent li", [])
    assert log_of(reader) == [("text", "before"), ("text", "after")]


def test_texts_for_a_lost_chat_can_be_copied_until_they_are_discarded(reader, tmp_path):
    chat = reader.writer("POST", "/chats", {"name": "coffee"})["chat_id"]
    tab = reader.open(chat)
    other = reader.open(chat)
    reader.context.route(MESSAGES, lambda route: route.abort())
    send(tab, "too late")
    long_text = "long " * 1000
    tab.fill("textarea", long_text)
    tab.get_by_role("button", name="Attach the text as a file").click()
    tab.wait_for_selector(".upload >> text=ready")
    send(tab, "see above")
    tab.fill("textarea", "half a thought")
    reader.writer("DELETE", f"/chats/{chat}/members/{reader.session['user_id']}")
    reader.context.unroute(MESSAGES)

    tab.wait_for_selector(".unsent >> text=You are not a member")
    tab.reload()
    for one in (tab, other):
        shows(one, ".unsent pre", ["too late", "see above", long_text, "half a thought"])
        shows(one, ".unsent .problem button", 3 * ["Discard"])
    inspect_layout(tab, "lost_chat", tmp_path)
    assert axe_violations(tab, "lost_chat", list(SIZES.values())) == []
    for _ in range(3):
        tab.get_by_role("button", name="Discard").first.click()
    for one in (tab, other):
        one.wait_for_selector(".unsent", state="hidden")


def test_a_reply_keeps_its_target_and_an_edit_is_not_dropped_unasked(reader):
    tab, other = reader.open(reader.direct), reader.open(reader.direct)
    send(tab, "a question")
    press(tab, "a question", "Edit")
    tab.fill("textarea", "a better question")
    press(tab, "a question", "Reply")
    tab.click("dialog >> text=Cancel")
    assert tab.input_value("textarea") == "a better question"
    press(tab, "a question", "Reply")
    tab.click("dialog button[value=yes]")
    tab.wait_for_selector(".about >> text=Replying to")

    tab.fill("textarea", "an answer")
    tab.reload()
    for one in (tab, other):
        one.wait_for_selector(".about >> text=a question")
    tab.press("textarea", "Enter")
    other.wait_for_selector(".quote")
    other.wait_for_selector(".about", state="hidden")
    assert log_of(reader) == [("text", "a question"), ("reply", "an answer")]
