"""How the texts of messages are rendered, and when their Markdown is requested."""

import json

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from telegraft.impl.chat import markdown
from telegraft.impl.chat.tests.formatting import AS_TYPED, PIECES, TEXTS, lost_and_added
from telegraft.impl.chat.tests.texts import SEEDED
from telegraft.impl.http import limits
from telegraft.impl.ui.web.static_files import assets
from telegraft.impl.ui.web.tests.chat_data import OPEN, RECEIVE, SHOW, entry, listed
from telegraft.impl.ui.web.tests.engine import Engine
from telegraft.impl.ui.web.tests.fake_node import parsed

CONNECT = "() => { chats.cluster = tea.markdown.cluster = new cluster.Cluster('http://a'); }"
FIND = """(tag) => tea.messages.querySelectorAll(tag).map(
  (one) => [one.textContent, one.getAttribute("href") ?? one.getAttribute("className")]
).filter(([, href]) => !href?.startsWith("#"))"""  # without the time stamps
USERS = [{"user_id": "7", "username": "ann"}, {"user_id": "8", "username": "bob", "name": "Émile Zola"}]


class Node:
    def __init__(self):
        self.batches, self.has_markdown, self.users = [], True, [*USERS]
        self.tree_of = lambda text: msgspec.to_builtins(markdown.parse(text)[0])

    def __call__(self, request):
        if "/members" in request["url"]:
            return {"status": 200, "content": {"items": [user["user_id"] for user in self.users], "next": None}}
        if "/v1/users" in request["url"]:
            return {"status": 200, "content": {"items": self.users}}
        if "/v1/markdown" not in request["url"]:
            return {}
        texts = json.loads(request["body"])["texts"]
        assert len(texts) <= limits.MARKDOWN_MAX_TEXTS
        assert len(request["body"].encode()) <= limits.BODY_MAX_BYTES
        self.batches.append(texts)
        if not self.has_markdown:
            return {"status": 404, "content": {"type": "urn:telegraft:problem:not-found"}}
        return {"status": 200, "content": parsed(texts) | {"items": [*map(self.tree_of, texts)]}}


def showing(node, *texts):
    page = Engine("chat.js", answer=node)
    page.call(OPEN, listed(len(texts)))
    page.call(CONNECT)
    page.call(SHOW, [entry(1, text) | {"seq": seq} for seq, text in enumerate(texts, 1)])
    return page


def test_texts_are_plain_until_one_request_brings_their_trees():
    node = Node()
    page = showing(node, "*a*", "snake_case, 1 < 2!", "*b*", "*a*")
    assert (page.call(FIND, "em"), "*b*" in page.call("() => tea.messages.textContent")) == ([], True)
    page.run(0)
    page.call("() => tea.redraw()")
    page.run(0)
    assert [text for text, _ in page.call(FIND, "em")] == ["a", "b", "a"]
    assert node.batches == [["*b*", "*a*"]]


@pytest.mark.long
def test_many_and_long_texts_are_split_within_the_limits():
    node, texts = Node(), [f"*{n}*" for n in range(110)] + [f"*{n}{'茶' * 3990}*" for n in range(8)]
    page = showing(node, *texts)
    page.run(0)
    assert sorted(text for batch in node.batches for text in batch) == sorted(texts)
    assert len(page.call(FIND, "em")) == len(texts)


def test_a_node_that_fails_to_parse_markdown_is_asked_rarely_until_it_succeeds():
    node = Node()
    node.has_markdown = False
    page = showing(node, "*a*")
    page.run(60_000)
    assert (len(node.batches), page.call(FIND, "em")) == (5, [])
    node.has_markdown = True
    page.run(15_000)
    assert len(page.call(FIND, "em")) == 1


cache = Engine("markdown_cache.js")


@pytest.mark.long
@given(st.lists(st.sampled_from([*PIECES, "    ", "+", "1)", "a", "é"]), max_size=8).map("".join))
def test_a_text_that_is_not_requested_has_no_markup(text):
    is_requested = (
        "(text) => { const one = new markdown_cache.MarkdownCache(); one.get(text); return one.wanted.size; }"
    )
    if not cache.call(is_requested, text):
        for block in markdown.parse(text)[0]:
            assert (block.tag, {type(child) for child in block.children} - {str}) == ("p", set())


def test_only_known_elements_and_safe_links_are_built_from_a_tree():
    node = Node()
    link = {"tag": "a", "href": "javascript:alert(1)", "children": ["a"]}
    node.tree_of = lambda _: [{"tag": "script", "children": [link, {"tag": "img", "children": []}]}]
    page = showing(node, "*a*")
    page.run(0)
    assert page.call(FIND, "script, img, a") == []


def test_bare_links_end_before_punctuation_and_are_not_made_in_code_or_labels():
    page = showing(Node(), "(http://a.example/b_(c)), **http://d.example**. `http://e` [http://f](http://g.example)")
    page.run(0)
    hrefs = [href for _, href in page.call(FIND, "a")]
    assert hrefs == ["http://a.example/b_(c)", "http://d.example", "http://g.example"]


@pytest.mark.long
def test_mentions_of_members_are_highlighted():
    node = Node()
    page = showing(node, "@Ann, **@bob**. @cid `@bob` x@bob")
    page.run(0)
    assert page.call(FIND, "bdi") == [["@Ann", "mention me"], ["@bob", "mention"], ["@cid", None]]
    node.users.append({"user_id": "9", "username": "cid"})
    page.call(RECEIVE, entry(2, "", kind="join", author="9"))
    page.call("() => tea.redraw()")
    page.run(0)
    assert page.call(FIND, "bdi")[2] == ["@cid", "mention"]


@pytest.mark.long
def test_broadcasts_are_highlighted_like_the_users_name():
    page = showing(Node(), "@All and @here", "`@all` a@all example.org/@all")
    page.run(0)
    assert page.call(FIND, "bdi") == [["@All", "mention me"], ["@here", "mention me"]]


@pytest.mark.long
def test_all_is_suggested_after_the_members_except_in_a_direct_chat():
    page = showing(Node(), "@bob")
    suggested = "(typed) => tea.composer.completion.matching(typed).map((user) => user.username)"
    assert page.call(suggested, "") == []
    page.run(0)
    assert [page.call(suggested, typed) for typed in ("", "Al", "b")] == [["bob", "all"], ["all"], ["bob"]]
    page.call("() => { tea.other = '8'; }")
    assert page.call(suggested, "") == ["bob"]


@pytest.mark.parametrize(
    ("typed", "names"), [("", ["bob"]), ("B", ["bob"]), ("emi", ["bob"]), ("zo", ["bob"]), ("a", [])]
)
def test_other_members_are_suggested_by_username_or_name(typed, names):
    page = showing(Node(), "@bob")
    page.run(0)
    assert page.call("(typed) => tea.members.matching(typed).map((user) => user.username)", typed) == names


@pytest.mark.parametrize(
    ("kind", "text", "line"),
    [
        ("ban", "9", "user 8 banned user 9"),
        ("unban", "9", "user 8 lifted the ban on user 9"),
        ("decline", "", "user 8 declined the invitation"),
        ("name", "a\u202eb", "user 8 renamed this chat to ab"),
        ("topic", "שלום!", "user 8 set the topic to \u2068שלום!\u2069"),
        ("of-a-later-release", "9", "user 8 changed this chat"),
    ],
)
def test_events_are_described(kind, text, line):
    page = showing(Node())
    page.call(SHOW, [entry(1, text, kind=kind)])
    assert page.call(FIND, "p")[-1] == [line, "event"]


@pytest.mark.parametrize("excess", [0, 1])
def test_a_message_is_sent_whole_or_stays_in_the_field(excess):
    page, text = showing(Node()), "\N{GRINNING FACE}" * (limits.TEXT_MAX_CHARACTERS + excess)
    sent, left, count = page.call(
        """(text) => {
      const sent = [];
      chats.stream = { ended: new AbortController() };
      chats.outbox.add = (_, message) => sent.push(message.text);
      tea.composer.text.value = text;
      tea.composer.inputChanged();
      tea.composer.send();
      return [sent, tea.composer.text.value, tea.composer.counter.textContent];
    }""",
        text,
    )
    assert (sent, left, "4001 of 4000" in count) == (([], text, True) if excess else ([text], "", False))


def test_no_field_cuts_what_is_pasted():
    assert [name for name, asset in assets().items() if b"maxLength" in asset.content] == []


@pytest.mark.parametrize(
    ("label", "is_revealed"),
    [
        ("https://bank.example", True),
        ("see **www.bank**.example/login", True),
        ("https://www.EXAMPLE.org/", False),
        ("README.md", False),
    ],
)
def test_a_link_that_is_labeled_as_another_site_shows_its_address(label, is_revealed):
    page = showing(Node(), f"[{label}](https://example.org/a)")
    page.run(1000)
    [(text, _)] = page.call(FIND, "a")
    assert text.endswith(" (https://example.org/a)") == is_revealed


@pytest.mark.parametrize(("text", "room"), [("1. a", "3ch"), ("99. a\n100. b", "5ch"), ("2024. What a year", "6ch")])
def test_a_list_has_room_for_its_longest_number(text, room):
    page = showing(Node(), text)
    page.run(1000)
    assert page.call("() => tea.messages.querySelectorAll('ol')[0].style.paddingInlineStart") == room


renderer = Engine("message_text.js")
RENDER = """(text, tree) => {
  const markdown = { get: () => tree, mentionsIn: () => ({ names: [] }) };
  const chat = { markdown, members: new Set(), chats: { me: {}, cluster: { urls: [] } } };
  const element = message_text.textOf(chat, text);
  for (const list of element.querySelectorAll("ol")) {
    const start = Number(list.getAttribute("start") ?? 1);
    list.children.forEach((item, at) => item.replaceChildren(`${start + at}. `, ...item.childNodes));
  }
  return [element.textContent, message_text.startOf(chat, text)];
}"""


def message_and_preview(text):
    return renderer.call(RENDER, text, msgspec.to_builtins(markdown.parse(text)[0]))


def test_ordinary_texts_read_as_typed_in_messages_and_previews():
    assert [text for text in AS_TYPED if message_and_preview(text) != [text, text]] == []


@pytest.mark.parametrize(
    ("text", "preview"),
    [
        ("3. yes\n4. **no**", "3. yes 4. no"),
        ("- tea\n- milk", "• tea • milk"),
        ("it is ~~not~~ ready", "it is ~~not~~ ready"),
        ("> ship it\nno", "“ship it” no"),
        ("```do not\nrun this", "do not run this"),
    ],
)
def test_preview_keeps_the_markers_that_carry_meaning(text, preview):
    assert message_and_preview(text)[1] == preview


@pytest.mark.long
@SEEDED
@given(TEXTS.filter(lambda text: "](http" not in text))
def test_messages_and_previews_lose_only_markers(text):
    for shown in message_and_preview(text):
        lost, added = lost_and_added(text, shown)
        assert lost <= set("*_~`\\<>-")
        assert added <= set("•“”")
