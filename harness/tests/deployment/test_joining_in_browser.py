"""An administrator invites people by link, in Chromium, as docs/chat/team.md describes.

With ``SCREENSHOTS=FOLDER``, each view is saved at 390 and 1,400 px.
"""

import pytest

from telegraft.dev.browser.user import SIZES, User, inspect_layout
from telegraft.harness.tests.deployment.accessibility import axe_violations, small_touch_targets
from telegraft.harness.tests.deployment.chromium import chromium
from telegraft.harness.tests.deployment.nginx import wait_until
from telegraft.harness.tests.deployment.single_node import single_node

pytestmark = pytest.mark.external

# Playwright has granted the permission. The page sees that only once it has asked.
ASK_FIRST = """Object.defineProperty(Notification, "permission", { get: () => localStorage.permission ?? "default" });
Notification.requestPermission = async () => (localStorage.permission = "granted")"""


@pytest.fixture
def browser():
    with chromium() as browser:
        yield browser


def inspect(user, view):
    inspect_layout(user.page, view, None)
    assert small_touch_targets(user.page, view) + axe_violations(user.page, view, [SIZES["phone"]], ["light"]) == []


def lose_response(user, path, respond):
    """Let the next POST to this path take effect, and call ``respond`` with its route in place of responding."""
    lost = []

    def handle(route):
        if lost or route.request.method != "POST":
            return route.continue_()
        lost.append(route.fetch())
        return respond(route)

    user.page.route(f"**/v1{path}", handle)


def test_a_newcomer_joins_by_link_and_is_notified_of_an_alert(browser, tmp_path):
    with single_node(tmp_path) as node:
        ann = User(browser, node.url, "ann", "desk")
        chat = set_up_team(node, ann)
        link = create_link(ann)
        bob = User(browser, node.url, "bob", "phone")
        open_link(bob, link)
        join(bob, chat)
        alert(node, ann, bob, chat)
        consider_removal(ann)
        leave(bob)
        revoke(ann, bob, link)
    assert ann.errors + bob.errors == []
    assert link.rpartition("/")[2] not in (tmp_path / "node.log").read_text()


def test_an_outsider_is_invited_and_cannot_return_by_link_once_the_account_is_closed(browser, tmp_path):
    with single_node(tmp_path, trust_user_header=True) as node:
        ann = User(browser, node.url, "ann", "desk")
        bob = User(browser, node.url, "bob", "phone")
        bob.register()
        ann.register()
        invite_outsider(ann, bob)
        invite_everyone(ann, bob)
        close_with_links(node, ann)
    assert ann.errors + bob.errors == []


def test_a_user_of_a_former_development_cluster_claims_it_in_the_settings(browser, tmp_path):
    with single_node(tmp_path, trust_user_header=True) as node:
        ann = User(browser, node.url, "ann", "desk")
        ann.register()
        ann.page.close()

    with single_node(tmp_path) as node:
        ann = User(browser, node.url, "ann", "desk")
        ann.log_in()
        ann.open_settings("Administration")
        ann.fill("Claim secret", "a guess")
        ann.press("Become administrator")
        ann.sees("The claim secret is wrong")
        inspect(ann, "claim_in_settings")
        ann.fill("Claim secret", node.claim_secret())
        ann.press("Become administrator")
        ann.sees("You are the first administrator.")
    assert ann.errors == []


def test_forms_that_end_all_sessions_say_that_codes_and_links_end_too(browser, tmp_path):
    warning = "Any reset codes and join links that you issued stop working."
    with single_node(tmp_path, trust_user_header=True) as node:
        ann = User(browser, node.url, "ann", "desk")
        bob = User(browser, node.url, "bob", "desk")
        bob.register()
        ann.register()
        for user in (ann, bob):
            user_id = node.call(user.token(), "GET", "/users/me")["user_id"]
            node.call(ann.token(), "PUT", f"/administrators/{user_id}")
        node.call(ann.token(), "POST", "/tokens", label="bot")

        ann.open_settings("Administration")
        ann.press("Reset password")
        ann.sees("The reset codes and join links that it issued then stop working too.")
        inspect(ann, "reset_password")
        ann.press("Cancel")
        ann.open_settings("Password")
        ann.sees(warning)
        inspect(ann, "change_password")
        ann.open_settings("Sessions")
        ann.press("End all other sessions")
        ann.sees(warning)
        inspect(ann, "end_other_sessions")

        cat = User(browser, node.url, "cat", "desk")
        cat.page.goto(node.url)
        cat.press("Forgot your password?")
        cat.sees(warning)
        inspect(cat, "redeem_code")
    assert ann.errors + bob.errors + cat.errors == []


def invite_outsider(ann, bob):
    ann.create_chat("incident", is_private=True)
    ann.send(f"@nobody @{'long' * 20} the password is tea, @bob.")
    ann.sees("@bob is not in this chat")
    inspect(ann, "outsider")
    ann.press("Invite")
    ann.sees("@bob is invited")
    wait_until(lambda: bob.page.evaluate("window.notified"))
    assert bob.page.evaluate("notified") == ["ann invited you to incident: Open Telegraft to accept or decline."]
    bob.press("Accept the invitation to incident")
    ann.page.wait_for_selector(".outsiders", state="hidden")
    shown = "async () => (await (await navigator.serviceWorker.ready).getNotifications()).length"
    wait_until(lambda: bob.page.evaluate(shown) == 0)


def invite_everyone(ann, bob):
    ann.press("New chat")
    ann.fill("Name", "lunch")
    ann.page.get_by_label("Invite everyone").check()
    inspect(ann, "invite_everyone")
    ann.confirm()
    wait_until(lambda: "ann invited you to lunch" in bob.page.evaluate("notified.at(-1)"))


def close_with_links(node, ann):
    ann.open_settings("Administration")
    ann.press("Become administrator")
    ann.sees("newcomers need a join link")
    inspect(ann, "first_administrator")
    ann.confirm()
    for label in ("one", "two"):
        node.call(ann.token(), "POST", "/join-links", label=label, chat_ids=[])
    ann.press("Close account")
    ann.page.get_by_label("Also revoke all join links").check()
    inspect(ann, "close_account")
    ann.confirm()
    ann.sees("The account bob is closed.")
    assert node.call(ann.token(), "GET", "/join-links")["items"] == []


def set_up_team(node, ann):
    ann.page.goto(f"{node.url}/#join/{node.claim_secret()}")
    ann.sees("Your new account will be an administrator.")
    inspect(ann, "join_as_administrator")
    ann.log_in("Join")
    ann.create_chat("general")
    chat = ann.create_chat("operations", is_private=True)
    assert ann.page.get_by_text("Registration is open").count() == 0
    ann.open_settings("Administration")
    ann.sees("There are no join links.")
    ann.press("Open registration")
    ann.sees("Registration is open.")

    ann.open_chat("operations")
    ann.sees("Registration is open", ".banners")
    inspect(ann, "open_registration")
    ann.press("Close registration")
    ann.page.wait_for_selector(".registration", state="hidden")
    return chat


def create_link(ann):
    ann.press("Members")
    ann.press("Invite by link")
    ann.page.get_by_role("checkbox", name="general").check()
    inspect(ann, "new_join_link")
    lose_response(ann, "/join-links", lambda route: route.abort())
    ann.confirm()
    inspect(ann, "join_link")
    return ann.page.inner_text("[aria-label='Join link']")


def open_link(bob, link):
    bob.sees("ask an administrator for a join link")
    bob.page.add_init_script(ASK_FIRST)
    bob.page.goto(link[:-1])
    bob.sees("This link is incomplete")
    bob.page.goto(f"{link}).")
    bob.sees("ann invites you to operations and general.")
    inspect(bob, "join")
    history = bob.page.context.new_cdp_session(bob.page).send("Page.getNavigationHistory")["entries"]
    assert [entry["url"] for entry in history if "#join/" in entry["url"]] == []


def join(bob, chat):
    bob.fill("Username", "ann")
    bob.fill("Password", bob.password)
    bob.press("Join")
    bob.sees("This username is taken.")

    lose_response(bob, "/users", lambda route: route.fulfill(status=400, json={}))  # as a proxy might
    bob.submit_login("Join")
    bob.sees("Reload the page")
    bob.page.reload()
    bob.fill("Your name", "Bob Builder")
    bob.fill("Password", "copper heron 58 dune")
    bob.press("Join")
    bob.sees("Enter the password that you chose then.")
    bob.log_in("Join")
    bob.sees("Bob Builder", ".messages")
    assert bob.page.url.endswith(f"/#{chat}")
    assert "join" not in bob.page.evaluate("JSON.stringify(sessionStorage)")


def alert(node, ann, bob, chat):
    inspect(bob, "welcome")
    bob.press("Turn on")
    bob.open_settings("Notifications")
    bob.sees("operator has not enabled push")
    inspect(bob, "notification_settings")

    webhook = node.call(ann.token(), "POST", "/tokens", label="monitor", scope="webhook", chat_id=chat)["token"]
    ann.page.request.post(f"{node.url}/v1/webhooks/{webhook}", data={"text": "@all The disk is full"})
    wait_until(lambda: bob.page.evaluate("window.notified"))
    assert bob.page.evaluate("notified") == ["monitor (bot) in operations: @all The disk is full"]
    bob.open_chat("operations")
    bob.send("I will look")
    ann.sees("Bob Builder", ".messages")  # he joined before he had this name


def consider_removal(ann):
    ann.open_chat("operations")
    ann.press("Members")
    for action in ("Remove", "Ban"):
        ann.page.click(f"button[aria-label^={action}][aria-label*=Bob]")
        ann.sees("Existing join links will no longer lead to this chat.")
        ann.sees("Any pending invitations that they sent end.")
        inspect(ann, action.lower())
        ann.press("Cancel")


def leave(bob):
    bob.press("More")
    bob.press("Leave")
    bob.sees("To return, you will need a new invitation. Any webhooks that you created for it end for good.")
    inspect(bob, "leave")
    bob.confirm()


def revoke(ann, bob, link):
    bob.page.goto(link)
    bob.sees("You are logged in as bob.")
    inspect(bob, "join_logged_in")
    bob.press("Log out and create another")
    bob.sees("ann invites you")

    ann.open_settings("Administration")
    ann.sees("operations, general · By ann · Used 1 time")
    inspect(ann, "join_links")
    ann.press("Revoke")  # the only one: the lost response has left no second link
    ann.confirm()
    ann.sees("There are no join links.")

    bob.name = "cy"
    bob.submit_login("Join")
    bob.sees("This link does not work")
    bob.page.reload()
    bob.sees("This link does not work")
