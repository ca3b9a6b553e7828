"""The message pane in Chromium: what depends on layout, on the keyboard or on touch."""

import os
import secrets

import httpx2
import pytest

from telegraft.dev.browser.user import SIZES
from telegraft.harness.tests.deployment.accessibility import axe_violations, small_touch_targets
from telegraft.harness.tests.deployment.chromium import chromium
from telegraft.harness.tests.deployment.nginx import Nodes, wait_until

pytestmark = pytest.mark.external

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
SAVE_MS = 1000  # longer than the page waits before it saves the read marker
ON_SCREEN = """() => {
  const { top, bottom } = document.querySelector(".messages").getBoundingClientRect();
  const isInside = (box) => top <= box.top + 8 && box.bottom - 8 <= bottom;
  const shown = [...document.querySelectorAll("article[id]")].filter((one) => isInside(one.getBoundingClientRect()));
  return shown.map((one) => Number(one.id.slice(1)));
}"""
SCROLL_BY = """async (px) => {
  const list = document.querySelector(".messages");
  do await new Promise(requestAnimationFrame); while (list.ariaBusy === "true");
  await new Promise(requestAnimationFrame);
  const before = list.scrollTop;
  list.scrollTop += px;
  return list.scrollTop !== before;
}"""
SHIFT_BY_OLDER_PAGE = """async () => {
  const list = document.querySelector(".messages");
  list.scrollTop = 0;
  const { seq } = list.firstChild.dataset;
  const top = () => list.querySelector(`#m${seq} .text`).getBoundingClientRect().top;
  const before = top();
  while (list.firstChild.dataset.seq === seq) await new Promise(requestAnimationFrame);
  return top() - before;
}"""
COUNT_ROWS = """() => {
  document.createElement = (tag) => {
    if (tag === "article") window.built += 1;
    return Document.prototype.createElement.call(document, tag);
  };
}"""
WAIT_FOR_TEXT = """async ([id, text]) => {
  while (!document.getElementById(id).textContent.includes(text)) await new Promise(requestAnimationFrame);
}"""
WIDE = "wide " * 60
WORST_AVATAR_CONTRAST = """async () => {
  const { colorOf } = await import("/page/authors.js");
  const colors = new Set(Array.from({ length: 200 }, (_, at) => colorOf(String(BigInt(at) << 22n))));
  const canvas = new OffscreenCanvas(1, 1).getContext("2d");
  const linear = (value) => (value <= 10 ? value / 3294.6 : ((value / 255 + 0.055) / 1.055) ** 2.4);
  const contrasts = [...colors].map((color) => {
    canvas.fillStyle = color;
    canvas.fillRect(0, 0, 1, 1);
    const [red, green, blue] = [...canvas.getImageData(0, 0, 1, 1).data].map(linear);
    return 1.05 / (0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05);
  });
  return [colors.size, Math.min(...contrasts)];
}"""


class Team:
    """Ann, who has a browser, and Bob and Bobby, who use the API."""

    def __init__(self, url, http, browser):
        self.http = http
        self.url, self.browser, self.sessions, self.errors = url, browser, {}, []
        for name in ("ann", "bob", "bobby"):
            login = {"username": name, "password": PASSWORD}
            self.call(None, "POST", "/users", login)
            self.sessions[name] = self.call(None, "POST", "/sessions", login) | {"username": name}

    def call(self, name, method, path, body=None):
        headers = {"Authorization": f"Bearer {self.sessions[name]['token']}"} if name else {}
        response = self.http.request(method, f"{self.url}/v1{path}", json=body, headers=headers)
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

    def say_many(self, texts, name="bob"):
        messages = [{"chat_id": self.chat, "txn_id": secrets.token_hex(8), "text": text} for text in texts]
        for start in range(0, len(messages), 250):
            outcomes = self.call(name, "POST", "/messages", {"messages": messages[start : start + 250]})["outcomes"]
            assert {outcome["status"] for outcome in outcomes} == {201}

    def alert(self, text):
        """Post through a webhook of Ann."""
        token = self.call("ann", "POST", "/tokens", {"label": "monitor", "scope": "webhook", "chat_id": self.chat})
        self.http.post(f"{self.url}/v1/webhooks/{token['token']}", json={"text": text}).raise_for_status()
        return self.summary()["as_of"]

    def summary(self):
        return self.call("ann", "GET", f"/chats/{self.chat}")

    def mark_read(self, seq):
        self.call("ann", "PUT", f"/chats/{self.chat}/marker", {"read": seq})

    def wait_for_marker(self, seq):
        wait_until(lambda: self.summary()["read"] >= seq)
        assert self.summary()["read"] == seq


@pytest.fixture(scope="module")
def shared_team(tmp_path_factory):
    with (
        chromium() as browser,
        Nodes(tmp_path_factory.mktemp("nodes")).run() as nodes,
        httpx2.Client(trust_env=False, timeout=30) as http,
    ):
        nodes.open_registration()
        yield Team(nodes.urls[0], http, browser)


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
    team.mark_read(newest)
    team.open_chat()
    page.fill("[aria-label='Search messages']", "zebra")
    page.keyboard.press("Enter")
    page.click("nav[aria-label=Chats] >> text=ancient")
    page.click(f"#m{old} .reactions [aria-pressed=true]:has-text('2')")
    page.wait_for_selector(f"#m{old} .reactions [aria-pressed=false]:has-text('1')")
    team.call("bobby", "DELETE", "/users/me/messages")
    page.wait_for_selector(f"#m{old} .deleted")


# --- appearance --------------------------------------------------------------------------------------------------


def test_a_desktop_screen_holds_at_least_twelve_short_messages_in_full_size_type(team):
    page = team.start_chat(viewport={"width": 1280, "height": 720})
    for name in 6 * ["ann", "bob", "bobby"]:
        team.say("on my way", name)
    team.open_chat()
    assert len(page.evaluate(ON_SCREEN)) >= 12
    page.set_viewport_size(SIZES["desk"])
    assert len(page.evaluate(ON_SCREEN)) >= 15
    assert page.eval_on_selector(".text", "(text) => getComputedStyle(text).fontSize") == "16px"


def test_initials_are_whole_characters_on_legible_colors(team):
    page = team.start_chat()
    team.open_chat()
    initials = {"ann": "A", "ann.lee": "AL", "Jan van (Eyck)": "JE", "e\u0301va": "E\u0301", "юля жук": "ЮЖ"}
    initials |= {"山田 太郎": "山", "किरण राव": "कि", "محمد علي": "م", "👩‍🚀": "👩‍🚀", "🎉 Bob": "B"}
    script = "async (names) => names.map((await import('/page/authors.js')).initialsOf)"
    assert page.evaluate(script, list(initials)) == list(initials.values())
    colors, contrast = page.evaluate(WORST_AVATAR_CONTRAST)
    assert colors >= 10
    assert contrast >= 4.5


def test_a_bot_has_its_label_and_mark_wherever_its_message_appears(team):
    page = team.start_chat()
    team.open_chat()
    seq = team.alert("@ann the quokka is down")
    team.say("on it", kind="reply", about=seq)
    assert "added by ann" in page.inner_text(f"#m{seq}:not(.mine) .by")
    page.hover(f"#m{seq}")
    page.click(f"#m{seq} [title=Reply]")
    page.fill("[aria-label='Search messages']", "quokka")
    page.keyboard.press("Enter")
    for place in (".by", ".quote", ".about", "nav .found"):
        page.wait_for_selector(f"{place}:has(.bot-mark) b:has-text('monitor')")
    page.goto(f"{team.url}/#mentions")
    page.wait_for_selector(".page .found:has(.bot-mark) b:has-text('monitor')")


def test_wide_code_scrolls_by_keyboard_and_leaves_the_list_as_wide_as_the_screen(team):
    page = team.start_chat(viewport=SIZES["phone"])
    team.say(f"> - ```\n>   {WIDE}\n>   ```")
    team.open_chat()
    page.wait_for_selector("pre[tabindex='0']")
    page.focus(".messages")
    press(page, "Tab", "ArrowRight")
    wait_until(lambda: page.eval_on_selector("pre", "(block) => block.scrollLeft") > 0)
    assert page.eval_on_selector(".messages", "(list) => list.scrollWidth - list.clientWidth") == 0


def test_the_controls_of_a_message_are_large_enough_on_a_touch_screen(team):
    page = team.start_chat()
    seq = team.say("yes", "ann", kind="reply", about=team.say("?"))
    team.say("1", kind="react", about=seq)
    team.open_chat()
    page.hover(f"#m{seq}")
    page.click(f"#m{seq} [title=Reply]")
    page.set_input_files("[type=file]", {"name": "a.txt", "mimeType": "text/plain", "buffer": b"a"})
    page.focus(f"#m{seq}")
    assert small_touch_targets(page, "actions") == []


def test_a_button_leads_to_a_notification_that_is_scrolled_out_of_the_sidebar(team):
    page = team.start_chat(viewport={"width": 1000, "height": 400})
    first, *_ = [team.call("ann", "POST", "/chats", {"name": f"a {number}"})["chat_id"] for number in range(10)]
    page.goto(f"{team.url}/#{first}")
    team.chat = team.call("bob", "PUT", f"/users/{team.sessions['ann']['user_id']}/chat")["chat_id"]
    team.say("hello")
    page.wait_for_selector(f"#chat-{team.chat}[data-notifications='1']")
    while page.is_visible(".more.below"):  # other tests leave notifications too
        page.click(".more.below")
        page.evaluate("new Promise(requestAnimationFrame)")
    pytest.importorskip("playwright.sync_api").expect(page.locator(f"#chat-{team.chat}")).to_be_in_viewport()


# --- links to messages -------------------------------------------------------------------------------------------


def wait_for_target(page, seq):
    page.wait_for_selector(f".is-target #m{seq}")
    wait_until(lambda: seq in page.evaluate(ON_SCREEN))


def test_a_link_shows_an_old_message_after_logging_in_and_joining_and_again_when_repeated(team):
    page = team.start_chat()
    team.chat = team.call("bob", "POST", "/chats", {"name": "without Ann"})["chat_id"]
    team.say_many(200 * ["hello"])
    page.evaluate("localStorage.clear()")
    page.goto(f"{team.url}/#{team.chat}/20")
    page.fill("[name=username]", "ann")
    page.fill("[name=password]", PASSWORD)
    page.keyboard.press("Enter")
    page.get_by_role("button", name="Join", exact=True).click()
    wait_for_target(page, 20)

    page.keyboard.press("End")
    page.wait_for_selector("#m200")
    page.evaluate("location.assign(location.href)")
    wait_for_target(page, 20)
    page.click("#m22 .permalink")
    wait_for_target(page, 22)
    page.go_back()
    wait_for_target(page, 20)


def test_a_link_to_a_deleted_changed_or_missing_message_shows_what_there_is(team):
    page = team.start_chat()
    deleted = team.say("regretted")
    edited = team.say("draft")
    edit = team.say("final", kind="edit", about=edited)
    team.call("bob", "DELETE", f"/chats/{team.chat}/messages-by-seq/{deleted}")
    for linked, shown in ((deleted, deleted), (edit, edited)):
        page.goto(f"{team.url}/#{team.chat}/{linked}")
        wait_for_target(page, shown)
    page.goto(f"{team.url}/#{team.chat}/{10**30}")
    page.wait_for_selector(".toast:has-text('no such message')")
    assert page.evaluate(ON_SCREEN) == [deleted, edited]


@pytest.mark.parametrize("has_clipboard", [True, False])
def test_a_copied_link_that_is_pasted_into_a_chat_opens_in_the_same_tab(team, has_clipboard):
    page = team.start_chat(permissions=["clipboard-read", "clipboard-write"])
    seq = team.say("hello")
    team.open_chat()
    if not has_clipboard:
        page.evaluate("delete Navigator.prototype.clipboard")
    page.hover("article")
    page.click("article [title='Copy link']")
    page.wait_for_selector(".toast" if has_clipboard else "dialog input:focus")
    if not has_clipboard:
        press(page, "ControlOrMeta+c", "Escape")
        page.wait_for_selector("dialog", state="detached")

    page.focus("textarea")
    press(page, "ControlOrMeta+v", "Enter")
    page.click("article[id] .text a")
    wait_for_target(page, seq)
    assert page.url == f"{team.url}/#{team.chat}/{seq}"


@pytest.mark.parametrize("has_state", [True, False], ids=["this release", "earlier release"])
def test_a_restored_page_does_not_join_a_chat_that_was_left_but_the_same_link_does(team, has_state):
    page = team.start_chat()
    team.open_chat()
    url = page.url
    if not has_state:
        page.evaluate("history.replaceState(null, '')")
    page.goto("about:blank")
    team.call("ann", "DELETE", f"/chats/{team.chat}/members/me")
    for restore in (page.go_back, page.reload):
        restore()
        page.wait_for_selector("text=You are not in this chat")
    assert team.sessions["ann"]["user_id"] not in team.call("bob", "GET", f"/chats/{team.chat}/members")["items"]

    page.goto(url)
    page.wait_for_selector("textarea")


def test_a_new_link_joins_after_a_reload_at_the_login_form(team):
    page = team.start_chat()
    team.chat = team.call("bob", "POST", "/chats", {"name": "without Ann"})["chat_id"]
    page.evaluate("localStorage.clear()")
    page.goto(f"{team.url}/#{team.chat}")
    page.reload()
    page.fill("[name=username]", "ann")
    page.fill("[name=password]", PASSWORD)
    page.keyboard.press("Enter")
    page.wait_for_selector("textarea")


# --- reading -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("size", SIZES)
def test_the_marker_stops_at_the_last_message_on_screen_also_after_sending(team, size):
    page = team.start_chat(viewport=SIZES[size])
    read = team.say("read")
    team.mark_read(read)
    team.say_many([*40 * ["unread"], "@ann in the middle", *40 * ["unread"]])
    team.open_chat()
    last = page.evaluate(ON_SCREEN)[-1]
    team.wait_for_marker(last)

    page.fill("textarea", "back again")
    page.keyboard.press("Enter")
    page.wait_for_selector("article[id]:has-text('back again')")
    page.wait_for_timeout(SAVE_MS)
    assert (team.summary()["read"], team.summary()["mentions"]) == (read + 40, 1)
    page.click(".to-unread")
    while page.evaluate(SCROLL_BY, 400):
        pass
    team.wait_for_marker(team.summary()["as_of"])


@pytest.mark.parametrize("cover", ["dialog", "suggestions", "list of chats"])
def test_a_message_that_arrives_while_covered_is_read_only_afterward(team, cover):
    page = team.start_chat(viewport=SIZES["phone"])
    team.open_chat()
    if cover == "suggestions":
        page.type("textarea", "@")
        page.wait_for_selector("#suggestions li")
    else:
        page.click("[aria-label=Members]" if cover == "dialog" else "a.back")
    seq = team.say("@ann hello")
    page.wait_for_selector(f"#chat-{team.chat} .unread", state="attached")
    page.wait_for_timeout(SAVE_MS)
    assert team.summary()["mentions"] == 1

    if cover == "list of chats":
        page.click(f"#chat-{team.chat}")
    else:
        page.keyboard.press("Escape")
    team.wait_for_marker(seq)


def test_a_message_taller_than_the_screen_is_read_once_both_ends_were_shown(team):
    page = team.start_chat()
    team.open_chat()
    seq = team.say("@ann" + "\nline" * 60)
    page.wait_for_selector(".to-unread")
    page.wait_for_timeout(SAVE_MS)
    assert team.summary()["mentions"] == 1
    page.click(".to-unread")
    team.wait_for_marker(seq)


def test_a_long_draft_on_a_low_screen_leaves_room_to_read_a_mention(team):
    page = team.start_chat(viewport={"width": 667, "height": 300}, has_touch=True, is_mobile=True)
    team.open_chat()
    page.fill("textarea", "line\n" * 20)
    seq = team.say("@ann look")
    team.wait_for_marker(seq)
    assert page.locator(".messages").bounding_box()["height"] >= 90


def test_a_tall_mention_in_a_low_list_is_read_by_steps_that_are_higher_than_the_list(team):
    page = team.start_chat(viewport={"width": 667, "height": 200})
    team.mark_read(team.say("read"))
    seq = team.say("@ann" + "\nline" * 9)
    team.say_many(20 * ["hello"])
    team.open_chat()
    while page.evaluate(SCROLL_BY, 120):
        pass
    wait_until(lambda: team.summary()["read"] >= seq)


def test_typing_several_lines_keeps_the_view_at_the_end(team):
    page = team.start_chat()
    team.say_many(40 * ["hello"], "ann")
    team.open_chat()
    for key in 6 * ["a", "Shift+Enter"]:
        page.keyboard.press(key)
    team.wait_for_marker(team.say("still following"))


# --- cost --------------------------------------------------------------------------------------------------------


def measure(page, action):
    """Return the rows that ``action`` builds, and the CPU time of the page's main thread in milliseconds."""
    session = page.context.new_cdp_session(page)
    session.send("Performance.enable", {"timeDomain": "threadTicks"})
    page.evaluate("window.built = 0")
    action()
    metrics = {metric["name"]: metric["value"] for metric in session.send("Performance.getMetrics")["metrics"]}
    session.detach()
    return page.evaluate("built"), 1000 * metrics["TaskDuration"]


def test_typing_and_edits_build_the_same_rows_after_scrolling_far_back(team):
    """With ``-s``, this prints CPU times. ``MESSAGES`` in the environment sets the distance."""
    page = team.start_chat(viewport=SIZES["desk"])
    team.say_many([f"build {number}" for number in range(int(os.environ.get("MESSAGES", "1000")))])
    team.mark_read(team.summary()["as_of"])
    team.open_chat()
    page.evaluate(COUNT_ROWS)

    def edit(seq):
        for number in range(20):
            team.say(f"version {number}", kind="edit", about=seq)
            page.evaluate(WAIT_FOR_TEXT, [f"m{seq}", f"version {number}"])

    def count_rows():
        seq = page.evaluate(ON_SCREEN)[-1]
        typed, typing_ms = measure(page, lambda: page.keyboard.type(40 * "a", delay=30))
        edited, editing_ms = measure(page, lambda: edit(seq))
        page.fill("textarea", "")
        drawn = page.locator(".messages > [data-seq]").count()
        print(f"{drawn} rows: {typing_ms / 40:.1f} ms per key, {editing_ms / 20:.1f} ms per edit")
        return drawn, typed, edited

    assert count_rows() == (60, 0, 20)
    while page.get_attribute(".messages", "data-has-older") == "true":
        assert page.evaluate(SHIFT_BY_OLDER_PAGE) == pytest.approx(0, abs=1.5)
    assert count_rows() == (179, 0, 20)  # of 180 items, two joins share a row


# --- keyboard and accessibility ----------------------------------------------------------------------------------


def press(page, *keys):
    """Press the keys, and return the id or the name of what has the focus then."""
    for key in keys:
        page.keyboard.press(key)
    return page.evaluate("(({ id, ariaLabel, textContent }) => id || ariaLabel || textContent)(document.activeElement)")


def test_the_list_is_one_tab_stop_and_arrow_keys_reach_every_control(team):
    page = team.start_chat()
    first = team.say("https://example.org\n```\nnarrow\n```")
    reply = team.say("yes", kind="reply", about=first)
    team.say("+1", kind="react", about=reply)
    team.open_chat()
    page.wait_for_selector("pre")
    page.focus("[aria-label=More]")
    assert [press(page, "Tab"), press(page, "Tab"), press(page, "Shift+Tab")] == ["Messages", "Message", "Messages"]
    assert [press(page, "ArrowUp"), press(page, "ArrowUp")] == [f"m{reply}", f"m{first}"]
    assert press(page, "Tab", "Tab") == "https://example.org"  # after the time stamp
    assert press(page, *5 * ["Tab"]) == "Add a reaction"

    page.keyboard.press("Enter")
    team.say("changed", kind="edit", about=first)
    page.wait_for_selector(".edited")
    page.keyboard.press("Escape")
    page.wait_for_selector(f"#m{first} [title='Add a reaction']:focus")
    assert [press(page, "Tab"), press(page, "Home"), press(page, "Escape")] == ["Reply", "m1", "Message"]


@pytest.mark.parametrize("field", ["edit", "search", "new chat", "emoji"])
def test_the_keys_of_an_input_method_neither_submit_nor_cancel(team, field):
    page = team.start_chat()
    team.say("mine", "ann")
    team.open_chat()
    page.hover("article")
    titles = {"edit": "Edit", "search": "Search messages", "new chat": "New chat", "emoji": "Add a reaction"}
    page.click(f"[aria-label='{titles[field]}']")
    page.fill(":focus", "tea")
    page.evaluate("addEventListener('submit', () => (window.submitted = true))")

    session = page.context.new_cdp_session(page)
    safari_enter = {"type": "keyDown", "key": "Enter", "windowsVirtualKeyCode": 229}
    session.send("Input.dispatchKeyEvent", safari_enter | {"text": "" if field == "edit" else "\r"})
    session.send("Input.imeSetComposition", {"text": "ちゃ", "selectionStart": 2, "selectionEnd": 2})
    press(page, "Escape", "Alt+ArrowDown")
    assert page.evaluate("[document.activeElement.value, window.submitted]") == ["teaちゃ", None]


@pytest.mark.parametrize("size", SIZES)
def test_axe_finds_no_violation_in_the_chat_view(team, size):
    page = team.start_chat(viewport=SIZES[size])
    violations = []

    def check(view):
        if folder := os.environ.get("SCREENSHOTS"):
            page.screenshot(path=f"{folder}/{view}-{SIZES[size]['width']}.png")
        violations.extend(axe_violations(page, view, [SIZES[size]]))

    first = team.say("an unread\n" * 20)
    team.say("regretted")
    team.alert("<!channel> the disk is full")
    team.call("bob", "DELETE", f"/chats/{team.chat}/messages-by-seq/{first + 1}")
    for name, mention in (("bob", "@bobby"), ("bob", "@ann @bobby"), ("ann", "@bob")):
        seq = team.say("draft", name, kind="reply", about=first)
        team.say(f"{mention} https://example.org\n> `quoted`\n```sh\n{WIDE}\n```", name, kind="edit", about=seq)
        team.say("+1", name, kind="react", about=seq)
    team.open_chat()
    page.wait_for_selector(".mine pre")
    page.focus(f"#m{seq}")
    check("messages")

    page.click(f"#m{seq} [title='Show reactions']")
    page.wait_for_selector("dialog li")
    check("reactions")
    page.keyboard.press("Escape")
    page.click(f"#m{seq} [title=Reply]")
    page.evaluate(SCROLL_BY, -100)
    team.say("@ann below")
    page.wait_for_selector(".to-end:has-text('@')")
    page.route("**/timeline?*", lambda route: route.abort())
    team.say("+2", kind="react", about=seq)
    page.wait_for_selector(".load-status:not(:empty)")
    check("failure")

    page.type("textarea", "@")
    page.wait_for_selector("#suggestions li")
    check("suggestions")
    assert not violations, "\n".join(map(str, violations))
