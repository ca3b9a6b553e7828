"""Many tabs, and a phone, in Chromium. The page comes from one node over plain HTTP, so it has no Web Locks."""

import json
import secrets

import pytest

from telegraft.dev.browser.user import OFFLINE_FLAGS, SIZES, WAIT_MS
from telegraft.harness.tests.deployment.accessibility import axe_violations, small_touch_targets
from telegraft.harness.tests.deployment.chromium import chromium
from telegraft.harness.tests.deployment.nginx import Nodes
from telegraft.harness.tests.deployment.test_navigation_in_browser import register

pytestmark = pytest.mark.external

HOST = "chat"
"""Neither a secure origin, nor a member's URL from which the page would fail over."""

FLAGS = [f"--host-resolver-rules=MAP {HOST} 127.0.0.1", "--no-proxy-server", *OFFLINE_FLAGS]

REFUSE_SOCKETS = """window.WebSocket = class extends WebSocket {
  constructor(url, protocols) { super(`${url}&unknown=true`, protocols); }
}"""
STALL_DOWNLOADS = """async (chat) => {
  const { Transfers } = await import("/page/transfers.js");
  const headers = { Authorization: `Bearer ${JSON.parse(localStorage.getItem("telegraft.session")).token}` };
  // Requests with credentials would get six connections of their own.
  const options = { headers, cache: "no-store", credentials: "omit" };
  const stall = (signal) => fetch(`/v1/events?chat=${chat}`, { ...options, signal });
  new Transfers().run("down", async (signal) => (await stall(signal)).text());
}"""


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    with Nodes(tmp_path_factory.mktemp("nodes")).run() as nodes:
        nodes.open_registration()
        yield nodes.urls[0]


@pytest.fixture
def browser():
    with chromium(FLAGS) as browser:
        yield browser


class Reader:
    """A logged-in user with a chat of their own, and a direct chat with a writer."""

    def __init__(self, browser, url, name, **options):
        self.session, call = register(url, name)
        _, self.writer = register(url, f"{name}-writer")
        self.chat = call("POST", "/chats", {"name": "tea"})["chat_id"]
        self.direct = self.writer("PUT", f"/users/{self.session['user_id']}/chat")["chat_id"]
        self.context = browser.new_context(base_url=url.replace("127.0.0.1", HOST), **options)
        self.context.set_default_timeout(WAIT_MS)
        self.context.add_init_script(
            f"localStorage.setItem('telegraft.session', {json.dumps(json.dumps(self.session))})"
        )

    def open(self, fragment, selector=".messages .event"):
        tab = self.context.new_page()
        tab.goto(f"/#{fragment}")
        tab.wait_for_selector(selector)
        return tab

    def receive_direct_message(self):
        self.writer("PUT", f"/chats/{self.direct}/messages/{secrets.token_hex()}", {"text": "hello"})


def wait_for_message(tab, text):
    tab.wait_for_selector(f".messages > [data-seq] >> text={text}")


@pytest.mark.parametrize(("count", "script"), [(20, ""), (7, REFUSE_SOCKETS)], ids=["sockets", "no sockets"])
def test_all_tabs_receive_and_send_beside_stalled_downloads_and_a_paused_tab(browser, url, count, script):
    reader = Reader(browser, url, f"ann{count}", viewport=SIZES["phone"])
    if script:
        reader.context.add_init_script(script)
    tabs = [reader.open(reader.chat) for _ in range(count)]
    assert tabs[0].evaluate("[navigator.locks, document.visibilityState]") == [None, "visible"]
    statuses = set()
    reader.context.on("response", lambda response: statuses.add(response.status))
    for tab in tabs:
        tab.evaluate(STALL_DOWNLOADS, reader.chat)

    # Chromium freezes no visible tab. This one is also the one that would hold an event stream.
    *running, paused = tabs
    debugger = reader.context.new_cdp_session(paused)
    debugger.send("Debugger.enable")
    debugger.send("Debugger.pause")
    tabs[0].fill("textarea", "still there")
    tabs[0].keyboard.press("Enter")
    reader.receive_direct_message()
    for tab in running:
        wait_for_message(tab, "still there")

    debugger.send("Debugger.disable")
    wait_for_message(paused, "still there")
    for tab in tabs:
        tab.wait_for_selector(".back .unread")
        assert tab.title() == "(1) Telegraft"
    assert 429 not in statuses


def test_a_phone_counts_news_on_every_page_and_keeps_its_keyboard(browser, url):
    reader = Reader(browser, url, "cy", viewport=SIZES["phone"], is_mobile=True, has_touch=True)
    tab = reader.open("nodes", "main.nodes")
    reader.receive_direct_message()
    other = reader.writer("POST", "/chats", {"name": "coffee"})["chat_id"]
    reader.writer("PUT", f"/chats/{other}/invitations/{reader.session['user_id']}")
    views = {"nodes": ".nodes", "people": "[aria-label=People]", reader.chat: "[aria-label=tea]"}
    for fragment, view in views.items():
        tab.evaluate(f"location.hash = '{fragment}'")
        tab.wait_for_selector(f"{view} .back [aria-label='2 new']")

    tab.tap("textarea")
    tab.evaluate("window.blurs = 0; document.activeElement.addEventListener('blur', () => (blurs += 1))")
    tab.keyboard.insert_text("@al")
    tab.tap("#suggestions li")
    tab.get_by_role("button", name="Send").tap()
    wait_for_message(tab, "@all")
    tab.keyboard.press("ArrowUp")
    tab.get_by_role("button", name="Cancel").tap()
    with tab.expect_file_chooser() as chooser:
        tab.get_by_role("button", name="Attach files").tap()
    chooser.value.set_files({"name": "a.txt", "mimeType": "text/plain", "buffer": b"a"})
    tab.wait_for_selector(".upload >> text=ready")
    tab.tap(".upload .remove")
    assert tab.evaluate("[blurs, document.activeElement.tagName]") == [0, "TEXTAREA"]


def test_a_phone_shows_news_above_dialogs_and_search_results(browser, url):
    reader = Reader(browser, url, "di", viewport=SIZES["phone"])
    tab = reader.open(reader.direct)
    tab.get_by_role("button", name="More").click()
    reader.receive_direct_message()
    tab.wait_for_selector("dialog >> text=1 new in your chats")
    tab.keyboard.press("Escape")
    tab.wait_for_function("() => document.title === 'Telegraft'")

    tab.click(".back")
    tab.fill("[type=search]", "hello")
    tab.keyboard.press("Enter")
    tab.wait_for_selector(".found")
    tab.click("button.me")
    reader.receive_direct_message()
    other = reader.writer("POST", "/chats", {"name": "coffee"})["chat_id"]
    reader.writer("PUT", f"/chats/{other}/invitations/{reader.session['user_id']}")
    tab.wait_for_selector("dialog >> text=2 new in your chats")
    assert axe_violations(tab, "dialog_news", [SIZES["phone"]]) + small_touch_targets(tab, "dialog_news") == []

    tab.keyboard.press("Escape")
    tab.wait_for_selector(".invitations >> text=coffee")
    assert axe_violations(tab, "search_news", [SIZES["phone"]]) + small_touch_targets(tab, "search_news") == []
    tab.get_by_role("button", name="1 notification").click()
    tab.wait_for_selector(f"#chat-{reader.direct}:focus")


def test_uploads_and_the_outbox_continue_while_the_nodes_page_is_open(browser, url):
    reader = Reader(browser, url, "ed", viewport=SIZES["desk"])
    tab = reader.open(reader.direct)
    tab.route("**/chunks/*", lambda route: route.abort())
    tab.set_input_files("[type=file]", {"name": "a.bin", "mimeType": "text/plain", "buffer": bytes(300_000)})
    for text in ("first", "second"):
        tab.fill("textarea", text)
        tab.keyboard.press("Enter")
    tab.click("text=Nodes")
    tab.wait_for_selector("main.nodes")

    with tab.expect_response(lambda response: response.ok and b"second" in (response.request.post_data_buffer or b"")):
        tab.unroute("**/chunks/*")
    first, second = reader.writer("GET", f"/chats/{reader.direct}/timeline")["items"][-2:]
    assert (first["text"], first["files"][0]["size"], second["text"]) == ("first", 300_000, "second")

    tab.go_back()
    wait_for_message(tab, "second")
    assert tab.locator(".waiting article").count() == 0


def test_tabs_announce_each_message_once_even_out_of_order_across_chats(browser, url):
    reader = Reader(browser, url, "flo")
    one, other = reader.open(reader.chat), reader.open(reader.chat)
    claim = """async ([chat_id, message_id]) =>
      (await import("/page/notification_content.js")).claimAlert({ user_id: "1", chat_id, message_id })"""
    attempts = [(one, "5", "100"), (other, "5", "100"), (other, "6", "99"), (one, "6", "99"), (one, "5", "98")]
    assert [tab.evaluate(claim, message) for tab, *message in attempts] == [True, False, True, False, False]
