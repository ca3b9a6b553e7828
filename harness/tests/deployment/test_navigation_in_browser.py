"""Notifications and unread counts in Chromium, with two tabs of one user and a node that is killed."""

import json

import httpx2
import pytest

from telegraft.dev.browser.user import RECORD_NOTIFICATIONS
from telegraft.harness.tests.deployment.chromium import chromium
from telegraft.harness.tests.deployment.nginx import Nodes

pytestmark = pytest.mark.external

WAIT_MS = 60_000
SHARE_NOTIFICATIONS = "window.notified = { push: (text) => shareNotification(text) }"


def register(url, username):
    """Return a new user's session, and a function that makes its requests."""
    headers = {}

    def call(method, path, body=None):
        for _ in range(30):  # 5xx during an election; these requests are safe to repeat
            response = httpx2.request(
                method, f"{url}/v1{path}", json=body, headers=headers, trust_env=False, timeout=30
            )
            if response.status_code < 500:
                break
        return response.raise_for_status().json()

    login = {"username": username, "password": "seven green teapots"}
    call("POST", "/users", login)
    session = call("POST", "/sessions", login) | {"username": username}
    headers["Authorization"] = f"Bearer {session['token']}"
    return session, call


@pytest.fixture
def context():
    with chromium() as browser:
        context = browser.new_context(permissions=["notifications"])
        context.set_default_timeout(WAIT_MS)
        yield context


def test_two_tabs_notify_once_per_message_and_agree_on_the_count(context, tmp_path):
    notified = []
    context.expose_function("shareNotification", lambda text: notified.append(text))
    context.add_init_script(f"{SHARE_NOTIFICATIONS}; {RECORD_NOTIFICATIONS}")

    def say(chat, text):
        return bob("PUT", f"/chats/{chat}/messages/{text.split()[-1]}", {"text": text})["seq"]

    def wait_for(observe, expected):
        for _ in range(WAIT_MS // 100):
            if observe() == expected:
                return
            first.wait_for_timeout(100)
        assert observe() == expected

    def wait_for_titles(title):
        wait_for(lambda: {tab.title() for tab in context.pages}, {title})

    def wait_for_notification(text):
        wait_for(lambda: notified[-1:], [text])

    with Nodes(tmp_path).run() as nodes:
        nodes.open_registration()
        (ann, _), (_, bob) = register(nodes.urls[1], "ann"), register(nodes.urls[1], "bob")
        context.add_init_script(f"localStorage.setItem('telegraft.session', {json.dumps(json.dumps(ann))})")
        first, second = context.new_page(), context.new_page()
        for tab in (first, second):
            tab.goto(nodes.urls[0])
            tab.wait_for_selector("text=No chats yet")

        tea = bob("POST", "/chats", {"name": "tea", "private": True})["chat_id"]
        bob("PUT", f"/chats/{tea}/invitations/{ann['user_id']}")
        wait_for_titles("(1) Telegraft")
        first.click("[aria-label='Accept the invitation to tea']")
        first.wait_for_selector("h2 [aria-label=private]")
        first.click("#page-people")
        wait_for_titles("Telegraft")

        seq = say(tea, "@ann one")
        wait_for_notification("bob in tea: @ann one")
        wait_for_titles("(1) Telegraft")
        bob("DELETE", f"/chats/{tea}/messages-by-seq/{seq}")
        wait_for_titles("Telegraft")

        nodes.kill(0)
        say(tea, "@ann two")
        wait_for_notification("bob in tea: @ann two")
        first.click(f"#chat-{tea}")
        wait_for_titles("Telegraft")
        first.click("button[title^=Notifications]")
        first.click("button[value=none]")
        second.wait_for_selector(f"#chat-{tea} [aria-label=muted]")
        first.click("#page-people")

        second.close()
        say(tea, "@ann three")
        say(bob("PUT", f"/users/{ann['user_id']}/chat")["chat_id"], "four")
        wait_for_notification("bob: four")
        wait_for_titles("(1) Telegraft")
    invitation = "bob invited you to tea: Open Telegraft to accept or decline."
    assert notified == [invitation, "bob in tea: @ann one", "bob in tea: @ann two", "bob: four"]
