"""No view keeps a text that the user may no longer see: in Chromium, with two tabs and three nodes."""

import json
import re
import secrets

import httpx2
import pytest

from telegraft.dev.browser.user import SIZES, WAIT_MS
from telegraft.harness.tests.deployment.chromium import chromium
from telegraft.harness.tests.deployment.nginx import Nodes, is_listening, wait_until
from telegraft.harness.tests.deployment.test_navigation_in_browser import register

pytestmark = pytest.mark.external

READS = re.compile(r"/v1/(chats|search|users/me)")


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with Nodes(tmp_path_factory.mktemp("nodes")).run() as nodes:
        nodes.open_registration()
        yield nodes


class Team:
    """Ann, who has a browser, and Bob, who owns her chats."""

    def __init__(self, browser, url):
        self.url = url
        self.name = f"ann{secrets.token_hex(2)}"
        self.session, self.ann = register(url, self.name)
        self.bob_session, self.bob = register(url, f"bob-{self.name}")
        self.context = browser.new_context(viewport=SIZES["desk"], has_touch=True)
        self.context.set_default_timeout(WAIT_MS)
        stored = json.dumps(json.dumps(self.session))
        self.context.add_init_script(f"localStorage.setItem('telegraft.session', {stored})")

    def new_chat(self, name):
        chat = self.bob("POST", "/chats", {"name": name})["chat_id"]
        self.ann("PUT", f"/chats/{chat}/members/me")
        return chat

    def say(self, chat, text, *, author=None, **fields):
        path = f"/chats/{chat}/messages/{secrets.token_hex()}"
        return (author or self.bob)("PUT", path, {"text": text, **fields})["seq"]

    def open(self, fragment="", *, search=None):
        tab = self.context.new_page()
        tab.goto(f"{self.url}/#{fragment}")
        tab.wait_for_selector(".chat-lists li", state="attached")
        if search:
            tab.fill("[role=search] input", search)
            tab.keyboard.press("Enter")
        return tab

    def prepare_losses(self):
        """Mention Ann in a chat for each way to lose a text. Return the functions that cause the losses."""
        ann = self.session["user_id"]
        _, cy = register(self.url, f"cy-{self.name}")
        losses = {
            "deletion": lambda chat, seq: self.bob("DELETE", f"/chats/{chat}/messages-by-seq/{seq}"),
            "edit": lambda chat, seq: self.say(chat, "never mind", kind="edit", about=seq),
            "removal": lambda chat, _: self.bob("DELETE", f"/chats/{chat}/members/{ann}"),
            "ban": lambda chat, _: self.bob("PUT", f"/chats/{chat}/bans/{ann}"),
            "departure": lambda chat, _: self.ann("DELETE", f"/chats/{chat}/members/me"),
            "deleted chat": lambda chat, _: self.bob("DELETE", f"/chats/{chat}"),
            "erasure": lambda *_: cy("DELETE", "/users/me/messages"),
        }
        self.say(self.new_chat("kept"), f"@{self.name} secret that stays")
        causes = {}
        for name, lose in losses.items():
            chat = self.new_chat(name)
            cy("PUT", f"/chats/{chat}/members/me")
            seq = self.say(chat, f"@{self.name} secret of {name}", author=cy if name == "erasure" else None)
            causes[name] = lambda lose=lose, chat=chat, seq=seq: lose(chat, seq)
        return causes

    def open_lists(self):
        """Return a tab with search results and one with the mentions."""
        tabs = [self.open(search="secret"), self.open("mentions")]
        for tab in tabs:
            wait_for_secrets(tab, 8)
        return tabs


@pytest.fixture
def team(nodes):
    with chromium() as browser:
        yield Team(browser, nodes.urls[0])


def wait_for_secrets(tab, count):
    rows = tab.locator("a.found", has_text="secret")
    rows.nth(count - 1).wait_for()
    rows.nth(count).wait_for(state="detached")


def test_events_clear_both_tabs_although_every_reply_is_lost(team):
    causes = team.prepare_losses()
    tabs = team.open_lists()
    team.context.route(READS, lambda route: route.abort())
    for name in ("deletion", "removal", "ban", "departure", "edit"):
        causes[name]()
        for tab in tabs:
            tab.get_by_text(f"secret of {name}").wait_for(state="detached")

    team.context.unroute(READS)
    causes["deleted chat"]()
    causes["erasure"]()
    for tab in tabs:
        tab.get_by_text("secret that stays").wait_for()
        wait_for_secrets(tab, 1)


def test_tabs_that_were_offline_find_out_once_a_majority_is_back(team, nodes):
    causes = team.prepare_losses()
    tabs = team.open_lists()
    team.context.set_offline(True)
    nodes.kill(0)  # ends the open sockets
    nodes.restart(0)
    for tab in tabs:
        tab.get_by_text("Connecting …").wait_for()
    wait_until(lambda: is_listening(httpx2.URL(team.url).port))
    for cause in causes.values():
        cause()

    for index in (1, 2):
        nodes.kill(index)
    team.context.set_offline(False)
    for tab in tabs:
        wait_for_secrets(tab, 8)
    for index in (1, 2):
        nodes.restart(index)
    for tab in tabs:
        wait_for_secrets(tab, 1)
        tab.get_by_text("secret that stays").wait_for()


def test_a_result_shows_its_match_and_never_joins_its_chat(team, tmp_path):
    chat = team.new_chat("Release planning")
    headers = {"Authorization": f"Bearer {team.bob_session['token']}"}
    uploads = f"{team.url}/v1/chats/{chat}/uploads"
    files = [
        httpx2.put(f"{uploads}/{name}", content=b"FROM scratch", headers=headers, trust_env=False).json()["file_id"]
        for name in ("lodz.xml", "Dockerfile")
    ]
    team.say(chat, "A long caption. " * 30, files=files)
    team.say(chat, "A long story. " * 30 + "We meet in Łódź. " + "And so on. " * 30)
    tab = team.open(chat, search="lodz")
    for shown in ("We meet in Łódź", "lodz.xml"):
        tab.locator("a.found", has_text=shown).wait_for()
    tab.locator("samp", has_text="FROM scratch").nth(1).wait_for()
    link = tab.locator("a.found").first.get_attribute("href")
    tab.screenshot(path=tmp_path / "desk.png")

    tab.set_viewport_size(SIZES["phone"])
    assert tab.locator(".pane > header h2").evaluate("(name) => name.scrollWidth <= name.clientWidth")
    tab.screenshot(path=tmp_path / "phone.png")

    team.new_chat("other")
    team.ann("DELETE", f"/chats/{chat}/members/me")
    tab = team.open(link.removeprefix("#"))
    tab.get_by_text("You are not in this chat").wait_for()
    assert [item["name"] for item in team.ann("GET", "/users/me/chats")["items"]] == ["other"]


def test_exactly_the_listed_mentions_are_highlighted_after_edits(team):
    chat = team.new_chat("tea")
    tab = team.open(chat)
    added, kept = team.say(chat, "hello"), team.say(chat, f"helo @{team.name}")
    for seq in (added, kept):
        team.say(chat, f"hello @{team.name} and @all", kind="edit", about=seq)
    tab.wait_for_selector(f"#m{kept}.mentions-me:has(.edited)")
    assert tab.locator(".mention").all_inner_texts() == [f"@{team.name}"]
    assert tab.locator(".mentions-me").count() == 1
    assert [item["seq"] for item in team.ann("GET", "/users/me/mentions")["items"]] == [kept]
