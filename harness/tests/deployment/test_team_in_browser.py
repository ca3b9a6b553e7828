"""Two users go through a team's first week in Chromium, while the leader is killed again and again.

With ``SCREENSHOTS=FOLDER``, each view is saved at 390 and 1,400 px, light and dark. axe-core checks each view as its
user has it, and with ``AXE=all`` in all four forms.
"""

import os
import shlex
from itertools import pairwise
from pathlib import Path

import httpx2
import pytest

from telegraft.dev.browser.files import HEIC
from telegraft.dev.browser.user import WAIT_MS, User, inspect_layout
from telegraft.harness.tests.deployment.accessibility import axe_violations, small_touch_targets
from telegraft.harness.tests.deployment.chromium import chromium
from telegraft.harness.tests.deployment.nginx import Nodes, wait_until

pytestmark = pytest.mark.external

HEBREW = "שלום לכולם!"
MARKDOWN = """**Plan** for *today*, see [the notes](https://example.org/notes):

- run `make`
- ship

> quoted

```
if a < b:
\tdeploy()
```

<img src=x onerror=alert(1)> [click](javascript:alert(1))"""
LEFT_PX = """(element, at) => {
  const [range, text] = [new Range(), document.createTreeWalker(element, NodeFilter.SHOW_TEXT).nextNode()];
  range.setStart(text, at);
  range.setEnd(text, at + 1);
  return range.getBoundingClientRect().left;
}"""


class Team:
    """The cluster, and the windows of Ann (at a desk) and Bob (on a phone)."""

    def __init__(self, nodes, folder, browser):
        self.nodes, self.folder, self.browser = nodes, folder, browser
        self.expect = pytest.importorskip("playwright.sync_api").expect
        self.expect.set_options(timeout=WAIT_MS)
        self.windows, self.killed_terms, self.down = [], [], None
        self.ann, self.bob = self.open_window("ann", "desk"), self.open_window("bob", "phone")

    def live_url(self):
        return next(url for index, url in enumerate(self.nodes.urls) if index != self.down)

    def open_window(self, name, size="desk"):
        self.windows.append(User(self.browser, self.live_url(), name, size))
        return self.windows[-1]

    def claim_secret(self):
        return next(self.folder.glob("data*/first-administrator")).read_text()

    def look(self, user, name):
        folder = os.environ.get("SCREENSHOTS")
        inspect_layout(user.page, name, Path(folder) if folder else None)
        user.errors += axe_violations(user.page, name, [user.page.viewport_size], ["light"])
        user.errors += small_touch_targets(user.page, name)

    def heal(self):
        """Restart the node that is down, and return the status of the leader once all nodes follow it."""
        if self.down is not None:
            self.nodes.restart(self.down)
        self.down, statuses = None, []

        def is_healthy():
            try:
                for url in self.nodes.urls:
                    httpx2.get(f"{url}/readyz", trust_env=False).raise_for_status()
                statuses[:] = [httpx2.get(f"{url}/v1/status", trust_env=False).json() for url in self.nodes.urls]
            except httpx2.HTTPError:
                return False
            return len({status["leader_id"] for status in statuses}) == 1 and statuses[0]["leader_id"]

        wait_until(is_healthy)
        return statuses[statuses[0]["leader_id"] - 1]

    def kill_leader(self):
        """Kill the leader. The next step begins during the election."""
        leader = self.heal()
        self.down = leader["node_id"] - 1
        self.nodes.kill(self.down)
        self.killed_terms.append(leader["term"])

    def lose_response(self, user, path):
        """Kill the leader once the user's next write to this path has succeeded, before the response arrives."""
        self.heal()
        lost = []

        def handle(route):
            if lost or route.request.method == "GET":
                return route.continue_()
            response = route.fetch()
            if not response.ok:
                return route.fulfill(response=response)
            lost.append(response)
            self.kill_leader()
            return route.abort()

        user.page.route(f"**/v1{path}", handle)

    def run_example(self, example):
        """Make the request of a curl command that the web UI shows. Return the status."""
        words = shlex.split(example.replace("\\\n", ""))
        url = httpx2.URL(next(word for word in words if word.startswith("http")))
        options = list(pairwise(words))
        headers = dict(value.split(": ") for option, value in options if option == "-H")
        self.heal()
        method, body = dict(options).get("-X", "GET"), dict(options).get("-d")
        return httpx2.request(method, url, headers=headers, content=body, trust_env=False, timeout=30).status_code


@pytest.fixture
def browser():
    with chromium() as browser:
        yield browser


@pytest.fixture
def team(browser, tmp_path):
    with Nodes(tmp_path).run() as nodes:
        team = Team(nodes, tmp_path, browser)
        yield team
        for number, user in enumerate(team.windows):  # what a failed test left on the screen
            user.page.screenshot(path=tmp_path / f"end-{number}-{user.name}.png")


def test_a_window_reports_api_text_errors_and_overflow(browser):
    policy = """<meta http-equiv="Content-Security-Policy" content="style-src 'none'">"""
    body = f"<p>Send PUT /v1/chats</p><style>p {{}}</style><script>missing()</script><pre>{'w' * 100}</pre>"
    user = User(browser, f"data:text/html,{policy}{body}", "ann", "desk")
    with pytest.raises(AssertionError, match="too wide for a phone"):
        inspect_layout(user.page, "wide", None)
    for expected in ("API text: Send PUT", "Content Security Policy", "missing is not defined"):
        assert any(expected in error for error in user.errors)


def test_two_users_use_every_feature_while_the_leader_is_killed(team):
    register_and_claim(team)
    invite(team)
    browse(team)
    write(team)
    notify(team)
    post_with_a_token(team)
    export(team)
    ban(team)
    manage_sessions(team)
    administer(team)
    reset_password(team)
    close_own_account(team)
    assert [error for user in team.windows for error in user.errors] == []
    assert len(set(team.killed_terms)) == 10


def test_settings_default_to_the_post_scope_and_manage_webhooks(team):
    ann = team.ann
    ann.set_up_administrator(team.claim_secret())
    ann.create_chat("alerts")
    ann.open_settings("API tokens")
    ann.press("New token")
    access = ann.page.get_by_role("combobox", name="Access")
    team.expect(access).to_have_value("post")
    access.select_option("write")
    ann.sees("give a chat away")
    team.look(ann, "wide_token")
    ann.press("Cancel")

    ann.press("New webhook")
    ann.fill("Label", "monitoring")
    ann.page.get_by_role("combobox", name="Chat").select_option(label="alerts")
    team.look(ann, "new_webhook")
    ann.confirm()
    example = ann.page.inner_text("[aria-label=Example]")
    assert ann.page.inner_text("[aria-label=URL]") in example
    team.look(ann, "webhook")
    ann.press("Done")
    ann.sees("Post only · alerts · Never expires")
    team.look(ann, "webhooks")
    assert team.run_example(example) == 200

    ann.press("Revoke")
    ann.confirm()
    ann.sees("The webhook is revoked.")
    assert team.run_example(example) == 401
    look_at_other_views(team)
    assert ann.errors == []


def test_settings_offer_backup_tokens_only_to_administrators(team):
    ann, bob = team.ann, team.bob
    ann.set_up_administrator(team.claim_secret())
    ann.create_chat("alerts")
    open_registration(ann, bob)
    bob.register()
    bob.open_settings("API tokens")
    bob.press("New token")
    options = bob.page.get_by_role("combobox", name="Access").locator("option")
    team.expect(options).to_have_text(["Read and post", "Read only", "Read, post and manage"])

    ann.press("API tokens")
    ann.press("New token")
    access = ann.page.get_by_role("combobox", name="Access")
    ann.fill("Label", "nightly")
    ann.page.get_by_role("combobox", name="Chat").select_option(label="alerts")  # must not be sent
    access.select_option("backup")
    team.expect(ann.page.get_by_role("combobox", name="Chat")).to_be_hidden()
    team.look(ann, "new_backup_token")
    ann.confirm()
    assert ann.page.inner_text("[aria-label=Token]") in ann.page.inner_text("[aria-label=Example]")
    team.look(ann, "backup_token")
    ann.press("Done")
    ann.sees("Take backups · Everyone's chats")
    team.look(ann, "backup_tokens")
    assert ann.errors == []


def look_at_other_views(team):
    ann = team.ann
    ann.open_chat("alerts")
    image = {"name": "screen.png", "mimeType": "image/png", "buffer": ann.page.screenshot()}
    ann.page.set_input_files("[type=file]", [image, {"name": "a.log", "mimeType": "text/plain", "buffer": b"line"}])
    ann.send("evidence")
    ann.page.wait_for_selector(".frame img")
    team.look(ann, "files")
    ann.page.set_input_files("[type=file]", {"name": "a.heic", "mimeType": "image/heic", "buffer": HEIC})
    ann.sees("cannot shrink this photo")
    team.look(ann, "photo")
    ann.press("Remove: a.heic")

    buttons = {"image": ".picture", "text": ".lines", "levels": "[title^=Notif]", "new_chat": "[title='New chat']"}
    for view, button in buttons.items():
        ann.page.click(button)
        ann.page.wait_for_selector("dialog")
        team.look(ann, view)
        ann.page.keyboard.press("Escape")

    ann.show_list()
    ann.fill("Search messages", "evidence")
    ann.page.keyboard.press("Enter")
    ann.sees("evidence", "nav")
    team.look(ann, "search")
    ann.page.click("a[href='#nodes']")
    ann.page.wait_for_selector("tr.leader")
    team.look(ann, "nodes")


def open_registration(administrator, visitor):
    administrator.open_settings("Administration")
    administrator.press("Open registration")
    administrator.sees("Registration is open.")
    visitor.page.reload()


def register_and_claim(team):
    ann, bob = team.ann, team.bob
    ann.sees("Registration is closed.")
    team.look(ann, "first_visit")
    ann.press("Set up an administrator")
    ann.fill("Claim secret", "a guess")
    ann.press("Continue")
    ann.sees("The claim secret is wrong")
    team.look(ann, "claim")
    ann.press("Cancel")
    team.lose_response(ann, "/users")
    ann.set_up_administrator(team.claim_secret())

    open_registration(ann, bob)
    team.look(bob, "login")
    bob.name = "bob smith"
    bob.submit_login("Create an account")
    bob.sees("A username starts with a letter or digit")
    bob.name = "bob"
    bob.submit_login()
    bob.sees("The username or password is wrong.")
    bob.register()
    ann.page.get_by_role("button", name="Close registration").last.click()
    ann.sees("Registration is closed.")

    with bob.page.expect_response(lambda response: "/administrators" in response.url and response.ok):
        bob.open_settings("Profile")
    bob.fill("Display name", "B" * 65)
    bob.sees("65 of 64 characters")
    bob.fill("Display name", "בוב")
    bob.fill("About you", "Release manager")
    bob.press("Save")
    bob.sees("Your profile is saved.")
    assert bob.page.locator(".tabs button").all_inner_texts()[-1] == "Your data"
    team.look(bob, "profile")


def invite_bob(ann):
    ann.press("Members")
    ann.press("Invite")
    ann.page.click("button[aria-label^=Invite][aria-label*='בוב']")
    ann.sees("invited", "dialog.picker")


def invite(team):
    ann, bob = team.ann, team.bob
    chat = ann.create_chat("launch", is_private=True)
    ann.page.wait_for_selector(".pane h2 [aria-label=private]")
    bob.show_list()
    bob.page.evaluate(f"location.hash = '{chat}'")
    bob.sees("This chat is private")
    team.look(bob, "outsider")
    bob.show_list()

    team.kill_leader()
    invite_bob(ann)
    team.look(ann, "invite")
    bob.sees("from ann", ".invitations")
    team.expect(bob.page).to_have_title("(1) Telegraft")
    team.look(bob, "invitation")
    bob.press("Decline the invitation to launch")
    bob.confirm()
    team.expect(bob.page.locator("section.invitations")).to_be_hidden()
    ann.open_chat("launch")
    ann.sees("declined the invitation")
    invite_bob(ann)
    bob.press("Accept the invitation to launch")
    bob.page.wait_for_selector(".pane h2 [aria-label=private]")
    bob.sees("ann created this chat")


def browse(team):
    ann, bob = team.ann, team.bob
    ann.create_chat("tea")
    bob.show_list()
    bob.page.click("#page-browse")
    team.expect(bob.page.locator(".page .rows .summary")).to_have_text(["tea"])
    team.look(bob, "browse")
    bob.press("Join tea")
    ann.sees("בוב\u2069 joined")
    ann.page.click("#page-people")
    ann.sees("Release manager")
    team.look(ann, "people")
    ann.page.click("button[aria-label^=Message][aria-label*='בוב']")
    ann.sees("בוב", ".pane h2")


def write(team):
    ann, bob = team.ann, team.bob
    ann.open_chat("launch")
    bob.open_chat("launch")
    team.kill_leader()
    ann.send(MARKDOWN)
    bob.send(HEBREW)
    for user in (ann, bob):
        text = user.page.locator("article[id]:has(pre) .text")
        for tag, expected in {"strong": ["Plan"], "em": ["today"], "a": ["the notes"], "li code": ["make"]}.items():
            team.expect(text.locator(tag)).to_have_text(expected)
        assert (text.locator("li").count(), text.locator("blockquote").inner_text()) == (2, "quoted")
        assert text.locator("pre").text_content().rstrip() == "if a < b:\n\tdeploy()"
        assert text.locator("a").get_attribute("href") == "https://example.org/notes"
        assert "<img src=x onerror=alert(1)> [click](javascript:alert(1))" in text.inner_text()
        user.wait_for_message(HEBREW)
        hebrew = user.page.locator("article[id] .text").get_by_text(HEBREW)
        assert hebrew.evaluate(LEFT_PX, len(HEBREW) - 1) < hebrew.evaluate(LEFT_PX, 0)  # it ends on the left

    ann.page.hover(f"article:has-text('{HEBREW}')")
    ann.press("Add a reaction")
    team.look(ann, "emoji")
    ann.fill("Search emoji", "rocket")
    ann.page.keyboard.press("Enter")
    bob.sees("🚀 1", ".reactions")

    bob.send("x" * 4001)
    bob.sees("4001 of 4000 characters")
    assert len(bob.page.input_value("textarea")) == 4001
    bob.page.fill("textarea", "")
    bob.page.type("textarea", "thanks @a")
    bob.sees("@ann", "#suggestions")
    team.look(bob, "completion")
    bob.page.keyboard.press("Tab")
    bob.page.keyboard.press("Enter")
    ann.sees("@ann", "article .mention")
    for user in (ann, bob):
        team.expect(user.page.locator("article")).to_have_count(3)
    team.look(ann, "chat")


def notify(team):
    ann, bob = team.ann, team.bob
    bob.open_chat("tea")
    bob.press("Notifications: Addressed to me")
    team.look(bob, "levels")
    bob.press("Nothing")
    bob.page.wait_for_selector("button[title='Notifications: Nothing']")
    bob.show_list()
    team.expect(bob.page).to_have_title("Telegraft")
    team.kill_leader()
    for chat, text in (("tea", "@bob a muted mention"), ("launch", "@bob please review"), ("בוב", "between us")):
        ann.open_chat(chat)
        ann.send(text)
        ann.wait_for_message(text)
    team.expect(bob.page).to_have_title("(2) Telegraft")
    wait_until(lambda: "ann: between us" in bob.page.evaluate("window.notified ?? []"))
    invitations = 2 * ["ann invited you to launch: Open Telegraft to accept or decline."]  # he declined the first
    expected = ["ann in launch: @bob please review", *invitations, "ann: between us"]
    assert sorted(bob.page.evaluate("notified")) == expected
    team.look(bob, "unread")

    bob.page.click("#page-mentions")
    team.expect(bob.page.locator(".page .found")).to_contain_text(["please review", "a muted mention"])
    team.look(bob, "mentions")
    bob.page.click(".found:has-text('please review')")
    team.expect(bob.page).to_have_title("(1) Telegraft")
    bob.open_chat("ann")
    team.expect(bob.page).to_have_title("Telegraft")


def create_token(team, label, access):
    """Have Ann create a token for the chat "launch", and return the example that comes with it."""
    ann = team.ann
    ann.press("New token")
    ann.fill("Label", label)
    for name, option in {"Access": access, "Chat": "launch", "Expires": "In 30 days"}.items():
        ann.page.get_by_role("combobox", name=name).select_option(label=option)
    team.look(ann, "new_token")
    ann.confirm()
    example = ann.page.inner_text("[aria-label=Example]")
    assert ann.page.inner_text("[aria-label=Token]") in example
    team.look(ann, f"token_{label}")
    ann.press("Done")
    ann.sees(f"{access} · launch · Expires in 30 days")
    return example


def post_with_a_token(team):
    ann, bob = team.ann, team.bob
    bob.open_chat("launch")
    ann.open_settings("API tokens")
    team.lose_response(ann, "/tokens")
    posting = create_token(team, "builds", "Read and post")
    reading = create_token(team, "archive", "Read only")
    team.expect(ann.page.locator(".settings .summary > span")).to_have_text(["builds", "archive"])
    team.expect(ann.page.locator(".settings .note", has_text="never notify you")).to_have_count(1)
    team.look(ann, "tokens")
    assert [team.run_example(example) for example in (posting, posting, reading)] == [201, 201, 200]
    bob.wait_for_message("The build passed")
    ann.page.click(".settings li:has-text('builds') button")
    ann.confirm()
    ann.sees("The token is revoked.")
    assert [team.run_example(example) for example in (posting, reading)] == [401, 200]


def texts_in(lines):
    return sorted(line["text"] for line in lines if line.get("kind") == "text")


def export(team):
    ann, bob = team.ann, team.bob
    ann.open_chat("launch")
    ann.press("More")
    team.look(ann, "menu")
    team.kill_leader()
    posted = [MARKDOWN, HEBREW, "thanks @ann", "@bob please review", "The build passed"]
    assert texts_in(ann.download("Export messages")) == sorted(posted)

    def cut_off(route):
        response = route.fetch()
        route.fulfill(response=response, body=response.body().splitlines(keepends=True)[0])

    bob.open_settings("Your data")
    team.heal()
    bob.page.route("**/export", cut_off, times=1)
    assert texts_in(bob.download("Export my data")) == sorted([HEBREW, "thanks @ann"])
    team.look(bob, "data")


def ban(team):
    ann, bob = team.ann, team.bob
    bob.open_chat("tea")
    link = bob.page.url
    ann.open_chat("tea")
    ann.press("Members")
    ann.page.click("button[aria-label^=Ban][aria-label*='בוב']")
    team.look(ann, "confirmation")
    team.kill_leader()
    ann.confirm()
    ann.sees("בוב", "[aria-label=Banned]")
    team.look(ann, "members")
    bob.sees("You are no longer a member of tea.")
    bob.page.goto(link)
    bob.sees("You are banned from this chat")
    bob.show_list()
    ann.page.click("button[aria-label^='Lift ban']")
    ann.sees("Nobody is banned.")
    bob.page.goto(link)
    bob.sees("ann lifted the ban on")


def manage_sessions(team):
    bob, laptop = team.bob, team.open_window("bob")
    laptop.page.wait_for_selector(".log-in")
    laptop.page.route("**/page/*.js*", lambda route: route.abort())  # as if the node failed during any reload
    for button in ("End", "End all other sessions"):
        laptop.log_in()
        laptop.open_settings("Profile")
        bob.open_settings("Sessions")
        team.expect(bob.page.locator(".settings .summary small")).to_have_text(
            ["This session", "Active in the last hour"]
        )
        team.look(bob, "sessions")
        bob.press(button)
        bob.confirm()
        team.expect(bob.page.locator(".settings .summary")).to_have_count(1)
        laptop.sees("Your session has ended. Log in again.", ".log-in")
        assert laptop.page.locator("dialog").count() == 0

    bob.open_settings("Password")
    for current, repeated, problem in (
        (bob.password, "a slip of the finger", "The two new passwords differ."),
        ("not the password", "grüne Kannen 47", "Your current password is wrong."),
    ):
        bob.fill("Current password", current)
        bob.fill("New password", "grüne Kannen 47")
        bob.fill("Repeat the password", repeated)
        bob.press("Change password")
        bob.sees(problem)
    team.look(bob, "password")
    bob.fill("Current password", bob.password)
    team.lose_response(bob, "/users/me/password")
    bob.press("Change password")
    bob.sees("Your password is changed.")
    laptop.password = "gru\u0308ne Kannen 47"  # another normalization form
    laptop.log_in()


def administer(team):
    ann = team.ann
    ann.open_chat("tea")  # so that her page has the message that is erased below
    ann.open_settings("Administration")
    cy = team.open_window("cy")
    cy.sees("Registration is closed. If you need an account, ask an administrator for a join link.")
    assert cy.page.get_by_text("Create an account").count() == 0
    team.look(cy, "login_closed")
    ann.press("New account")
    ann.fill("Username", cy.name)
    ann.fill("Initial password", cy.password)
    ann.confirm()
    cy.log_in()
    cy.page.click("#page-browse")
    cy.press("Join tea")
    cy.send("an advertisement")
    cy.wait_for_message("an advertisement")

    def act(username, button):
        ann.page.get_by_role("group", name=username).get_by_text(button).click()

    act("ann", "Remove role")
    ann.press("Remove role")
    ann.sees("There is no other administrator.")
    ann.press("Cancel")
    act("cy", "Make administrator")
    ann.confirm()
    ann.sees("cy is an administrator.")
    team.look(ann, "administration")
    cy.open_settings("Administration")
    act("cy", "Remove role")
    ann.confirm()
    ann.sees("cy is no longer an administrator.")
    for typed, found in (("?", []), ("C", ["cy"])):
        ann.fill("Find a username", typed)
        team.expect(ann.page.locator(".settings .summary > span")).to_have_text(found)
    act("cy", "Close account")
    ann.page.check("dialog [type=checkbox]")
    ann.confirm()
    ann.sees("The account cy is closed.")
    cy.page.wait_for_selector(".log-in")
    ann.press("Open registration")
    ann.sees("Registration is open.")
    ann.open_chat("tea")
    team.expect(ann.page.locator("article").last).to_contain_text("This message was deleted.")


def reset_password(team):
    ann, bob = team.ann, team.bob
    ann.open_settings("Administration")
    ann.page.get_by_role("group", name="bob").get_by_text("Reset password").click()
    ann.confirm()
    code = ann.page.inner_text("[aria-label='Reset code']")
    team.look(ann, "reset_code")

    def use_code(password):
        bob.show_list()
        bob.press("Log out")
        bob.press("Forgot your password?")
        bob.fill("Username", "bob")
        bob.fill("Reset code", f" {code} ")
        bob.fill("New password", password)
        bob.fill("Repeat the password", password)
        bob.press("Set password")

    bob.password = "violet ladder 93 moss"
    team.lose_response(bob, "/password-resets")
    use_code(bob.password)
    bob.sees("launch", "nav")
    team.windows[2].page.wait_for_selector(".log-in")  # his laptop
    use_code("copper heron 58 dune")
    bob.sees("the code has expired or been used")
    team.look(bob, "reset")
    bob.press("Cancel")
    bob.log_in()


def close_own_account(team):
    ann, bob = team.ann, team.bob
    for user in (ann, bob):
        user.open_settings("Your data")
        user.press("Close account")
        user.fill("Password", user.password)
        user.page.check("dialog [type=checkbox]")
    ann.press("Close account")
    ann.sees("There is no other administrator.")
    team.look(ann, "close_account")
    ann.open_chat("launch")
    team.kill_leader()
    bob.press("Close account")
    bob.page.wait_for_selector(".log-in")
    bob.submit_login()
    bob.sees("The username or password is wrong.")
    team.expect(ann.page.locator("article .deleted")).to_have_count(2)
    ann.wait_for_message("please review")  # her own messages survived the refusal
