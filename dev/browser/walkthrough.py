"""A scripted session in which two users chat while the node that served the page is killed."""

from collections.abc import Callable
from typing import Any

import httpx2

from telegraft.dev.browser.nodes import Nodes
from telegraft.dev.browser.user import SIZES, WAIT_MS, User

Screenshot = Callable[[Any, str], None]

ADD_POLICY = """(content) => {
  const policy = { httpEquiv: "Content-Security-Policy", content };
  document.head.append(Object.assign(document.createElement("meta"), policy));
}"""
POLL_MS = 50
FAULT = "kill -9 of <b>node 1</b>"
TEXT = "a <b>bold</b> one & https://example.org/?a=1"


def register(browser: Any, url: str, name: str, size: str) -> User:
    user = User(browser, url, name, size)
    user.page.route("**/page/*", lambda route: route.abort())  # as if that node were down from here on
    user.register()
    user.page.unroute("**/page/*")
    return user


def check_failed_script(browser: Any, url: str) -> None:
    """Check that the page reports a script that failed to load."""
    page = browser.new_page()
    page.route("**/page/main.js*", lambda route: route.abort())
    page.goto(url)
    page.wait_for_selector("text=has not loaded completely", timeout=WAIT_MS)
    page.close()


def check_reload_for_new_node(browser: Any, urls: dict[int, str], screenshot: Screenshot) -> None:
    """Check that the web UI offers a reload if its content security policy blocks a node, and then shows that node."""
    page = browser.new_page(viewport=SIZES["phone"])
    page.set_default_timeout(WAIT_MS)
    page.goto(urls[1])
    page.evaluate(ADD_POLICY, f"connect-src 'self' {urls[2]}")
    page.click("text=Cluster status")
    page.wait_for_selector("td >> text=reload to see it")
    page.wait_for_selector("tr:has(th:text-is('2')) >> text=/leader|follower/")  # the others are still polled
    screenshot(page, "new_node")
    page.click("button:has-text('Reload')")
    page.wait_for_selector("tr:has(th:text-is('3')) >> text=/leader|follower/")
    page.click("a.back")
    page.wait_for_selector("text=Create an account")
    screenshot(page, "log_in")
    page.close()


def wait_until_at_end(user: User) -> None:
    for _ in range(WAIT_MS // POLL_MS):
        if user.hidden_px() <= 5:
            return
        user.page.wait_for_timeout(POLL_MS)
    raise AssertionError(f"the last messages stay hidden from {user.name}")


def run_scenario(browser: Any, nodes: Nodes, screenshot: Screenshot) -> tuple[list[str], list[str]]:
    """Have two users chat in the browser while a node is killed. Return the texts sent and the texts stored."""
    urls = nodes.urls
    check_failed_script(browser, urls[1])
    check_reload_for_new_node(browser, urls, screenshot)
    ann = register(browser, urls[1], "ann", "desk")
    chat = ann.create_chat("tea & biscuits")
    bob = register(browser, urls[2], "bob", "phone")
    bob.page.goto(f"{urls[2]}/#{chat}")
    bob.page.wait_for_selector("textarea")

    ann.page.wait_for_selector(".present >> text=Online: bob")
    ann.page.type("textarea", "a")
    bob.page.wait_for_selector(".writing >> text=ann is typing")
    screenshot(bob.page, "typing")
    texts = [TEXT, "one", "two", "three", "four"]
    ann.send(TEXT)
    bob.wait_for_message("a <b>bold</b> one")
    nodes.faults.note(1, FAULT, started=True)
    nodes.kill(1)
    for text in texts[1:]:
        ann.send(text)
    bob.wait_for_message("four")
    bob.send("I read you")
    ann.wait_for_message("I read you")
    if ann.page.evaluate(
        "(({ scrollHeight, clientHeight }) => scrollHeight > clientHeight)(document.querySelector('textarea'))"
    ):
        raise AssertionError("the empty input field scrolls")
    ann.page.focus("article:has-text('three')")
    ann.page.press("article:has-text('three') button[title^=React] >> nth=0", "Enter")
    ann.page.wait_for_selector("article:has-text('three') .reactions")
    if not ann.page.evaluate("document.activeElement.title").startswith("React"):
        raise AssertionError("the button lost the focus when its message was redrawn")
    ann.page.click("article:has-text('I read you')")
    ann.page.click("article:has-text('I read you') button[title=Reply]")
    ann.send("so do I")
    if not ann.page.locator("article:has-text('I read you') button[title=Delete]").count():
        raise AssertionError("the owner is not offered to delete the messages of others")
    if bob.page.locator("article:has-text('three') button[title=Delete]").count():
        raise AssertionError("bob must not be offered to delete the messages of others")
    bob.page.click(".quote")
    bob.page.wait_for_selector("article:has-text('I read you'):focus")
    bob.page.set_viewport_size({"width": 390, "height": 400})  # as if a keyboard had opened
    wait_until_at_end(bob)
    bob.page.set_viewport_size({"width": 390, "height": 800})
    screenshot(ann.page, "chat")
    ann.page.click("header >> [aria-label=Members]")
    screenshot(ann.page, "people")
    ann.page.select_option("[aria-label='Role of bob']", "moderator")
    ann.page.wait_for_selector("text=ann made bob a moderator")
    bob.page.click("header >> [aria-label=Members]")
    bob.sees("moderator", "dialog")
    bob.press("Close")
    if bob.page.locator("article:has-text('three') button[title=Delete]").count():
        raise AssertionError("a moderator must not be offered to delete the owner's messages")
    ann.press("Message bob")
    ann.page.wait_for_selector("h2 >> text=bob")
    ann.send("between us")
    bob.page.click("a.back")
    bob.page.wait_for_selector("nav >> text=ann")
    screenshot(bob.page, "list")
    if bob.page.locator("nav a:has-text('tea') .unread").count():
        raise AssertionError("a fully read chat is shown as unread")
    bob.page.click("nav >> text=tea")
    ann.page.fill("[type=search]", "BOLD")
    ann.page.press("[type=search]", "Enter")
    ann.page.click(".found >> text=a <b>bold</b> one")
    screenshot(ann.page, "search")
    ann.page.click("text=Nodes")
    ann.page.wait_for_selector("tr.gone")
    ann.page.wait_for_selector(f".faults >> text={FAULT}")  # although the node that served her page is down
    screenshot(ann.page, "nodes")
    ann.page.set_viewport_size(SIZES["phone"])
    if ann.page.evaluate("[...document.querySelectorAll('.nodes *')].some((one) => one.scrollWidth > innerWidth)"):
        raise AssertionError("the view of the nodes is wider than a phone")
    ann.page.set_viewport_size(SIZES["desk"])
    with httpx2.Client(trust_env=False, headers={"Authorization": f"Bearer {bob.token()}"}) as client:
        items = client.get(f"{urls[2]}/v1/chats/{chat}/messages").raise_for_status().json()["items"]
    delete_all(ann, bob, screenshot)
    if ann.errors or bob.errors:
        raise AssertionError(f"errors on the pages: {ann.errors + bob.errors}")
    return [*texts, "I read you", "so do I"], [item["text"] for item in items if item["kind"] in ("text", "reply")]


def delete_all(ann: User, bob: User, screenshot: Screenshot) -> None:
    """Make the user ``ann`` delete the chat that ``bob`` is viewing, ``bob`` close his account, and ``ann`` log out."""
    ann.page.click("a.back")
    ann.page.click("nav >> text=tea")
    ann.press("More")
    ann.press("Delete chat")
    ann.confirm()
    ann.page.wait_for_selector("text=tea & biscuits was deleted")
    bob.page.wait_for_selector("text=tea & biscuits was deleted")
    screenshot(bob.page, "deleted")

    bob.open_settings("Your data")
    bob.press("Close account")
    bob.page.fill("dialog [type=password]", "not the password")
    bob.page.check("dialog [type=checkbox]")
    bob.press("Close account")
    bob.page.wait_for_selector("dialog .problem:not(:empty)")
    screenshot(bob.page, "account")
    bob.page.fill("dialog [type=password]", bob.password)
    bob.press("Close account")
    bob.page.wait_for_selector("text=Create an account")

    ann.open_settings("Administration")  # a development cluster needs no claim secret
    ann.press("Become administrator")
    ann.confirm()
    ann.sees("You are the first administrator.")
    ann.press("Close")
    ann.page.click("text=Log out")  # the node that served her page is down
    ann.page.wait_for_selector(".log-in")  # without "Create an account", because the first administrator closes that
