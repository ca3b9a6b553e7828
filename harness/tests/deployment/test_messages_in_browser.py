"""The message pane in Chromium: what depends on layout, on the keyboard or on touch."""

import secrets

import httpx2
import pytest

from harness.tests.deployment.nginx import Nodes
from harness.tests.deployment.programs import program

pytestmark = pytest.mark.deploy

PASSWORD = "kq7 zebra wolke 91"
TOP = "(id) => document.getElementById(id).getBoundingClientRect().top"
LEFT_OF_CHARACTER = """([selector, character]) => {
  const walker = document.createTreeWalker(document.querySelector(selector), NodeFilter.SHOW_TEXT);
  while (!walker.nextNode().data.includes(character));
  const range = new Range(), node = walker.currentNode;
  range.setStart(node, node.data.indexOf(character));
  range.setEnd(node, node.data.indexOf(character) + 1);
  return range.getBoundingClientRect().left;
}"""


class Team:
    """Ann, who has a browser, and Bob and Bobby, who use the API."""

    def __init__(self, url, browser):
        self.url, self.browser, self.sessions, self.errors = url, browser, {}, []
        for name in ("ann", "bob", "bobby"):
            login = {"username": name, "password": PASSWORD}
            self.call(None, "POST", "/users", login)
            self.sessions[name] = self.call(None, "POST", "/sessions", login) | {"username": name}

    def call(self, name, method, path, body=None):
        headers = {"Authorization": f"Bearer {self.sessions[name]['token']}"} if name else {}
        response = httpx2.request(method, f"{self.url}/v1{path}", json=body, headers=headers, trust_env=False)
        return response.raise_for_status().json()

    def start_chat(self, **options):
        self.chat = self.call("ann", "POST", "/chats", {"name": "tea"})["chat_id"]
        for name in ("bob", "bobby"):
            self.call(name, "PUT", f"/chats/{self.chat}/members/me")
        self.page = self.browser.new_page(**options)
        self.page.on("pageerror", lambda error: self.errors.append(str(error)))
        self.page.on("console", lambda line: "Content Security Policy" in line.text and self.errors.append(line.text))
        self.page.goto(f"{self.url}/livez")
        self.page.evaluate(
            "(one) => localStorage.setItem('telegraft.session', JSON.stringify(one))", self.sessions["ann"]
        )
        return self.page

    def open_chat(self):
        self.page.goto(f"{self.url}/#{self.chat}")
        self.page.wait_for_selector(".messages .day")

    def say(self, text, name="bob", **fields):
        path = f"/chats/{self.chat}/messages/{secrets.token_hex(8)}"
        return self.call(name, "PUT", path, {"text": text, **fields})["seq"]


@pytest.fixture(scope="module")
def shared_team(tmp_path_factory):
    executable = program("chromium")
    with (
        pytest.importorskip("playwright.sync_api").sync_playwright() as playwright,
        Nodes(tmp_path_factory.mktemp("nodes")).run() as nodes,
    ):
        yield Team(nodes.urls[0], playwright.chromium.launch(executable_path=executable))


@pytest.fixture
def team(shared_team):
    yield shared_team
    shared_team.page.close()
    errors, shared_team.errors = shared_team.errors, []
    assert errors == []


@pytest.mark.parametrize("is_at_end", [True, False])
def test_the_view_stays_in_place_when_markdown_arrives(team, is_at_end):
    page, held = team.start_chat(), []
    numbers = [team.say(f"```\n{number}\n```\n\n\n\n- a", "ann") for number in range(25)]
    page.route("**/v1/markdown", lambda route: held.append(route))
    with page.expect_request("**/v1/markdown"):
        team.open_chat()
    watched = f"m{numbers[12]}"
    if not is_at_end:
        page.evaluate("(id) => document.getElementById(id).scrollIntoView()", watched)
        page.evaluate("document.querySelector('.messages').scrollTop -= 5")
    before = page.evaluate(TOP, watched)
    held[0].continue_()
    page.wait_for_selector("pre")
    hidden = page.eval_on_selector(".messages", "(one) => one.scrollHeight - one.scrollTop - one.clientHeight")
    assert (hidden if is_at_end else page.evaluate(TOP, watched) - before) == pytest.approx(0, abs=1.5)


def test_names_are_completed_with_the_keyboard(team):
    page = team.start_chat()
    team.open_chat()
    page.type("textarea", "hi @b")
    page.wait_for_selector("#suggestions >> text=@bobby")
    for key in ("ArrowDown", "Enter", "@", "Tab", "@", "Escape"):
        page.keyboard.press(key)
    assert (page.input_value("textarea"), page.is_visible("#suggestions")) == ("hi @bobby @bob @", False)
    page.type("textarea", "bob")
    page.keyboard.press("Enter")
    page.wait_for_selector("article[id]:has-text('hi @bobby @bob @bob') .mention")


def test_names_are_completed_and_lines_are_added_on_a_phone(team):
    page = team.start_chat(has_touch=True, is_mobile=True, viewport={"width": 390, "height": 700})
    team.open_chat()
    page.type("textarea", "@")
    page.tap("#suggestions >> text=@bobby")
    page.keyboard.press("Enter")
    assert page.input_value("textarea:focus") == "@bobby \n"


@pytest.mark.parametrize(
    ("typed", "tone", "emoji"),
    [("rocket", "", "🚀"), ("thumbs up", "🏽", "👍🏽"), ("flag japan", "", "🇯🇵"), ("👩‍🚀", "", "👩‍🚀"), ("❤", "", "❤️")],
)
def test_any_emoji_is_a_reaction(team, typed, tone, emoji):
    page = team.start_chat()
    team.say("hello")
    team.open_chat()
    page.hover("article")
    page.click("[title='Add a reaction']")
    page.select_option("dialog select", value=tone)
    page.fill("dialog input", typed)
    page.keyboard.press("Enter")
    assert page.text_content(".reactions [aria-pressed=true]") == f"{emoji} 1"


def test_the_owner_deletes_a_reaction(team):
    page = team.start_chat()
    about = team.say("hello")
    for name, text in (("bob", "buy now"), ("bobby", "buy now"), ("bobby", "+1")):
        team.say(text, name, kind="react", about=about)
    team.open_chat()
    page.hover("article")
    page.click("[title='Show reactions']")
    page.click("dialog li:has-text('buy now') button")
    page.click("dialog button[value=yes]")
    page.wait_for_selector(".reactions >> text=buy now", state="detached")
    assert page.text_content(".reactions") == "+1 1"


def test_a_long_paste_is_kept_and_not_sent(team):
    page = team.start_chat()
    team.open_chat()
    page.focus("textarea")
    page.keyboard.insert_text("😀" * 4001)
    page.keyboard.press("Enter")
    assert (len(page.input_value("textarea")), page.locator("article").count()) == (4001, 0)
    assert "4001 of 4000" in page.inner_text(".pane .counter")
    page.keyboard.press("Backspace")
    page.keyboard.press("Enter")
    assert page.text_content("article[id] .text") == "😀" * 4000


def test_right_to_left_text_ends_on_the_left(team):
    page = team.start_chat()
    mention, lines, listed = team.say("@ann שלום!"), team.say("hello?\nשלום!"), team.say("> - שלום!")
    reply = team.say("yes", kind="reply", about=mention)
    team.open_chat()
    page.wait_for_selector("blockquote")

    def order(selector, characters):
        return "".join(sorted(characters, key=lambda one: page.evaluate(LEFT_OF_CHARACTER, [selector, one])))

    assert order(f"#m{mention} .text", "@aש!") == "!ש@a"
    assert (order(f"#m{lines} .text", "h?"), order(f"#m{lines} .text", "ש!")) == ("h?", "!ש")
    assert order(f"#m{listed} .text", "ש!") == order(f"#m{reply} .quote", "ש!") == "!ש"
    page.fill("textarea", "שלום")
    assert page.locator("blockquote:dir(rtl), textarea:dir(rtl)").count() == 2


def test_a_search_result_shows_its_later_reactions_and_then_its_erasure(team):
    page = team.start_chat()
    old = team.say("ancient zebra", "bobby")
    for number in range(200):
        newest = team.say(f"filler {number}", ("ann", "bob")[number % 2])
        if number == 100:
            team.say("\u2764", "ann", kind="react", about=old)
            team.say("\u2764\ufe0f", kind="react", about=old)
    team.call("ann", "PUT", f"/chats/{team.chat}/marker", {"read": newest})
    team.open_chat()
    page.fill("[aria-label='Search messages']", "zebra")
    page.keyboard.press("Enter")
    page.click("nav[aria-label=Chats] >> text=ancient")
    page.click(f"#m{old} .reactions [aria-pressed=true]:has-text('2')")
    page.wait_for_selector(f"#m{old} .reactions [aria-pressed=false]:has-text('1')")
    team.call("bobby", "DELETE", "/users/me/messages")
    page.wait_for_selector(f"#m{old} .deleted")
