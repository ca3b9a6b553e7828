"""Actions in Chromium whose outcome is uncertain: with lost replies, without a majority, and in two tabs."""

import copy
import os
import secrets
from contextlib import contextmanager
from pathlib import Path

import httpx2
import pytest

from telegraft.dev.browser.user import User, inspect_layout
from telegraft.harness.tests.deployment.accessibility import axe_violations
from telegraft.harness.tests.deployment.chromium import chromium
from telegraft.harness.tests.deployment.nginx import Nodes, wait_until
from telegraft.harness.tests.deployment.single_node import single_node

pytestmark = pytest.mark.external

NOTICES = ".task-notices"
MAY_HAVE = "This may have taken effect."
HAS = "This has taken effect."
HAS_NOT = "This has not taken effect so far."
SKIP_RETRIES = "() => { const { now } = Date; Date.now = () => now() + 61_000; }"


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with Nodes(tmp_path_factory.mktemp("nodes")).run() as nodes:
        nodes.open_registration()
        yield nodes


@pytest.fixture(scope="module")
def browser():
    with chromium() as browser:
        yield browser


@pytest.fixture
def ann(nodes, browser):
    """A user who has posted in her own chat."""
    user = User(browser, nodes.urls[0], f"ann-{secrets.token_hex(2)}", "desk")
    user.password = secrets.token_urlsafe()
    user.register()
    user.chat = user.create_chat("tea")
    user.send("still here")
    user.wait_for_message("still here")
    yield user
    user.page.context.close()
    assert user.errors == []


def get(nodes, token, path):
    return httpx2.get(f"{nodes.urls[0]}/v1{path}", headers={"Authorization": f"Bearer {token}"}, trust_env=False)


def second_tab(user):
    other = copy.copy(user)
    other.page = user.page.context.new_page()
    other.page.on("pageerror", lambda error: user.errors.append(str(error)))
    other.page.goto(user.page.url)
    other.wait_for_message("still here")
    return other


def look(user, name):
    folder = os.environ.get("SCREENSHOTS")
    inspect_layout(user.page, name, Path(folder) if folder else None)
    user.errors += axe_violations(user.page, name, [user.page.viewport_size], ["light"])


@contextmanager
def no_majority(nodes):
    for index in (1, 2):
        nodes.kill(index)
    try:
        yield
    finally:
        for index in (1, 2):
            nodes.restart(index)
        wait_until(lambda: httpx2.get(f"{nodes.urls[0]}/v1/registration", trust_env=False, timeout=30).is_success)


class Outage:
    """Cuts off a window's requests, from its first write to ``path`` on. If that ``lands``, only its reply is lost."""

    def __init__(self, user, path, *, lands):
        self.writes = []  # those after the outage
        self._page, self._path, self._lands, self._phase = user.page, path, lands, "before"
        user.page.route("**/v1/**", self._handle)

    def _handle(self, route):
        is_write = route.request.method != "GET" and route.request.url.endswith(self._path)
        if self._phase == "before" and is_write:
            self._held = route.request
            if self._lands:
                assert route.fetch().ok
            self._phase = "during"
        if self._phase == "during":
            return route.abort()
        if is_write:
            self.writes.append(route.request.url)
        return route.fallback()

    def wait_for_start(self):
        wait_until(lambda: self._page.evaluate("true") and self._phase == "during")

    def end(self):
        self._phase = "after"

    def land_late(self):
        """Deliver the first write, as a node does that has stalled with it."""
        held = self._held
        response = httpx2.request(held.method, held.url, headers=held.headers, content=held.post_data, trust_env=False)
        assert response.is_success

    def remove(self):
        self._page.unroute("**/v1/**", self._handle)


def confirm_closing(user, *, erases):
    user.open_settings("Your data")
    user.press("Close account")
    user.fill("Password", user.password)
    user.page.set_checked("dialog [type=checkbox]", erases)


def is_untouched(nodes, user):
    return "still here" in get(nodes, user.token(), f"/chats/{user.chat}/timeline").text


def test_cancel_and_escape_stop_the_closing_of_an_account(nodes, ann):
    confirm_closing(ann, erases=True)
    writes = []
    ann.page.on("request", lambda request: "/users/me/" in request.url and writes.append(request.method))
    with no_majority(nodes):
        ann.press("Close account")
        ann.sees("Waiting for the server")
        look(ann, "pending")
        ann.press("Cancel")

    confirm_closing(ann, erases=True)
    outage = Outage(ann, "/messages", lands=False)
    assert set(writes) <= {"GET"}
    ann.press("Close account")
    outage.wait_for_start()
    ann.page.keyboard.press("Escape")
    ann.sees(MAY_HAVE, NOTICES)
    look(ann, "unknown")
    outage.end()
    ann.sees("This is not complete so far.", NOTICES)
    ann.press("Dismiss")
    assert "PUT" not in writes
    assert outage.writes == []
    assert is_untouched(nodes, ann)


@pytest.mark.parametrize("lands", [False, True])
def test_a_canceled_deletion_of_a_chat_reports_its_outcome(nodes, ann, lands):
    outage = Outage(ann, ann.chat, lands=lands)
    for button in ("More", "Delete chat", "Delete"):
        ann.press(button)
    outage.wait_for_start()
    ann.page.keyboard.press("Escape")
    ann.sees(MAY_HAVE, NOTICES)
    outage.end()
    ann.sees(HAS if lands else HAS_NOT, NOTICES)
    look(ann, "outcome")
    assert outage.writes == []
    assert is_untouched(nodes, ann) is not lands


def cancel_too_late(user, path, *buttons):
    """Press buttons that lead to a write, lose its reply, close the dialog, and expect the page to find out."""
    outage = Outage(user, path, lands=True)
    for button in buttons:
        user.press(button)
    outage.wait_for_start()
    user.page.keyboard.press("Escape")
    user.sees(MAY_HAVE, NOTICES)
    outage.end()
    user.sees(HAS, NOTICES)
    user.press("Dismiss")
    outage.remove()
    assert outage.writes == []


def test_other_dialogs_find_out_that_they_were_closed_too_late(browser, tmp_path):
    with single_node(tmp_path) as node:
        ann = User(browser, node.url, "ann", "desk")
        ann.password = secrets.token_urlsafe()
        ann.set_up_administrator(node.claim_secret())
        bob = node.new_account(join_secret=node.call(ann.token(), "POST", "/join-links", chat_ids=[])["secret"])
        name = node.call(bob["token"], "GET", "/users/me")["username"]

        ann.press("New chat")
        ann.fill("Name", "tea")
        cancel_too_late(ann, "/chats", "Create")
        ann.open_chat("tea")
        ann.press("More")
        ann.press("Set topic")
        ann.fill("Topic", "green")
        cancel_too_late(ann, "/topic", "Save")
        cancel_too_late(ann, "/private", "More", "Make private", "Make private")
        cancel_too_late(ann, bob["user_id"], "Members", "Invite", f"Invite {name}")
        cancel_too_late(ann, bob["user_id"], "Ban someone", f"Ban {name}", "Ban")
        ann.open_chat("tea")
        cancel_too_late(ann, "/members/me", "More", "Leave", "Leave")

        ann.open_settings("Profile")
        ann.fill("Display name", "Ann")
        cancel_too_late(ann, "/profile", "Save")
        ann.open_settings("Administration")
        cancel_too_late(ann, "/registration/closed", "Open registration")
        ann.open_settings("Administration")
        cancel_too_late(ann, bob["user_id"], "Make administrator", "Make administrator")
        ann.sees(f"{name} is an administrator.")
        outage = Outage(ann, bob["user_id"], lands=False)
        ann.page.get_by_role("group", name=name).get_by_role("button", name="Remove role").click()
        ann.press("Remove role")
        outage.wait_for_start()
        ann.page.keyboard.press("Escape")
        outage.remove()
        ann.sees(HAS_NOT, NOTICES)
        outage.land_late()
        ann.sees(f"{name} is no longer an administrator.")
        ann.press("Dismiss")

        cancel_too_late(ann, "/closed", "Close account", "Close account")
        ann.sees(f"The account {name} is closed.")
        assert ann.page.get_by_role("group", name=name).count() == 0
        ann.page.context.close()
    assert ann.errors == []


def test_an_action_without_a_dialog_can_be_canceled(ann):
    outage = Outage(ann, "/notifications", lands=True)
    ann.page.click("button[title^='Notifications: ']")
    ann.press("Nothing")
    ann.sees("Waiting for the server", NOTICES)
    ann.press("Cancel")
    ann.sees(MAY_HAVE, NOTICES)
    outage.end()
    ann.sees(HAS, NOTICES)
    ann.page.wait_for_selector("button[title='Notifications: Nothing']")


def test_a_webhook_whose_reply_was_lost_is_reported_and_listed(ann):
    ann.open_settings("API tokens")
    ann.press("New webhook")
    ann.fill("Label", "   ")
    assert ann.page.locator("dialog input:invalid").count() == 1
    ann.fill("Label", "alerts")
    ann.page.get_by_label("Chat").last.select_option(label="tea")
    outage = Outage(ann, "/tokens", lands=True)
    ann.press("Create webhook")
    outage.wait_for_start()
    ann.press("Cancel")
    outage.end()
    ann.sees("alerts was created, but its secret was lost", NOTICES)
    ann.sees("alerts", ".settings .rows")
    assert outage.writes == []


def test_the_examples_of_two_tokens_have_different_ids(ann):
    ann.open_settings("API tokens")
    urls = set()
    for label in ("one", "two"):
        ann.press("New token")
        ann.fill("Label", label)
        ann.press("Create token")
        urls.add(ann.page.inner_text("[aria-label=Example]").splitlines()[0])
        ann.page.wait_for_selector("[aria-label='New API token']", state="detached")
        ann.press("Done")
    assert len(urls) == 2


def test_a_new_password_whose_reply_was_lost_is_found_to_be_in_force(ann):
    def change(old, new):
        for label, text in (("Current password", old), ("New password", new), ("Repeat the password", new)):
            ann.fill(label, text)
        ann.press("Change password")

    ann.open_settings("Password")
    outage = Outage(ann, "/password", lands=True)
    change(ann.password, "violet ladder 93 moss")
    outage.wait_for_start()
    ann.page.evaluate(SKIP_RETRIES)
    ann.sees("Your new password may be in force.")
    look(ann, "password")
    outage.end()
    ann.sees("Your password is changed.")

    change(ann.password, "copper heron 58 dune")
    ann.sees("Your current password is wrong.")
    assert ann.page.get_by_text("Your password is changed.").count() == 0


def test_an_account_whose_reply_was_lost_is_found_to_be_closed(ann):
    other = second_tab(ann)
    confirm_closing(ann, erases=False)
    outage = Outage(ann, "/closed", lands=True)
    ann.press("Close account")
    outage.wait_for_start()
    other.page.wait_for_selector(".log-in")
    outage.end()
    ann.sees("Your account is closed.", ".log-in")


def test_an_account_that_a_held_attempt_closes_after_cancel_is_reported_and_leaves_nothing_stored(ann):
    ann.page.route("**/messages/*", lambda route: route.abort())
    ann.send("never sent")
    confirm_closing(ann, erases=False)
    outage = Outage(ann, "/closed", lands=False)
    ann.press("Close account")
    outage.wait_for_start()
    ann.press("Cancel")
    outage.remove()
    ann.sees(HAS_NOT, NOTICES)
    outage.land_late()
    ann.sees("Your account is closed.", ".log-in")
    ann.sees(HAS, NOTICES)
    assert "never sent" not in ann.page.evaluate("JSON.stringify(localStorage)")


def test_a_mistyped_password_and_a_logout_are_not_taken_for_a_closed_account(ann):
    ann.page.route("**/messages/*", lambda route: route.abort())
    ann.send("never sent")
    confirm_closing(ann, erases=False)
    refusal = {"type": "urn:telegraft:problem:invalid-request"}
    ann.page.route("**/closed", lambda route: route.fulfill(status=422, json=refusal))
    ann.page.route("**/closed", lambda route: route.abort(), times=1)  # the first attempt stays in doubt
    ann.press("Close account")
    ann.sees(HAS_NOT, NOTICES)
    ann.fill("Password", "mistyped password")
    ann.press("Close account")
    ann.sees("Your current password is wrong.")
    for _ in range(2):
        ann.page.keyboard.press("Escape")
    ann.press("Log out")
    with ann.page.expect_response(lambda response: response.url.endswith("/v1/sessions")) as check:
        ann.press("Log out anyway")
    assert check.value.ok  # the page has asked with the right password
    assert "never sent" in ann.page.evaluate("JSON.stringify(localStorage)")


def test_an_action_that_is_unknown_at_a_logout_does_not_name_its_chat(ann):
    ann.page.route("**/v1/**", lambda route: route.abort())
    for button in ("More", "Delete chat", "Delete"):
        ann.press(button)
    ann.page.keyboard.press("Escape")
    ann.sees("tea", NOTICES)
    ann.press("Log out")
    ann.sees("An action before the logout", NOTICES)
    assert "tea" not in ann.page.inner_text(NOTICES)


def test_a_logout_without_a_majority_ends_all_tabs_at_once_and_the_session_at_the_next_visit(nodes, ann):
    other, token = second_tab(ann), ann.token()
    # If the remaining node were the leader, an attempt in its log could end the session before the next visit.
    ann.page.context.route("**/v1/sessions/*", lambda route: route.abort())
    with no_majority(nodes):
        ann.press("Log out")
        for tab in (ann, other):
            tab.sees("Your session ends as soon as the server responds", ".log-in")
        look(other, "logout")
        assert "#" not in other.page.url.rstrip("#")
        other.page.close()
        ann.page.goto("about:blank")
    assert get(nodes, token, "/users/me").status_code == 200

    ann.page.context.unroute("**/v1/sessions/*")
    with ann.page.expect_response(lambda response: response.request.method == "DELETE" and response.ok):
        ann.page.goto(nodes.urls[0])
    assert get(nodes, token, "/users/me").status_code == 401
    ann.page.wait_for_function("() => !Object.keys(localStorage).some((key) => key.startsWith('telegraft.logout'))")
    ann.press("Forgot your password?")
    ann.sees("revokes your API tokens and webhooks")


def test_what_two_tabs_have_not_sent_at_a_logout_waits_for_its_author_alone(nodes, ann):
    other, context = second_tab(ann), ann.page.context
    context.route("**/messages/*", lambda route: route.abort())
    ann.send("unsent one")
    other.sees("unsent one")
    other.send("unsent two")
    ann.sees("unsent two")
    other.page.hover("[data-seq] > article")
    other.page.get_by_title("Edit", exact=True).click()
    other.page.fill("textarea", "unsent edit")
    ann.page.wait_for_function("() => Object.keys(localStorage).some((key) => key.includes('.unstored.'))")
    ann.press("Log out")
    ann.sees("2 unsent messages will wait")
    ann.press("Discard and log out")
    other.page.wait_for_selector(".log-in")
    context.unroute("**/messages/*")

    bob = copy.copy(ann)
    bob.name = f"bob-{secrets.token_hex(2)}"
    bob.register()
    other.page.wait_for_selector("main.chats")
    bob.page.evaluate(f"location.hash = '{ann.chat}'")
    bob.wait_for_message("still here")
    bob.send("from the next user")
    bob.wait_for_message("from the next user")
    assert "unsent" not in get(nodes, bob.token(), f"/chats/{ann.chat}/timeline").text
    for tab in (bob, other):
        assert "unsent" not in tab.page.text_content("body")
    assert "unsent edit" not in bob.page.evaluate("JSON.stringify(localStorage)")

    bob.press("Log out")
    ann.log_in()
    ann.open_chat("tea")
    ann.wait_for_message("unsent two")
    items = get(nodes, ann.token(), f"/chats/{ann.chat}/timeline").json()["items"]
    author = get(nodes, ann.token(), "/users/me").json()["user_id"]
    assert [(item["author"], item["text"]) for item in items[-2:]] == [(author, "unsent one"), (author, "unsent two")]
