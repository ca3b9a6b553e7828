"""The translation of Slack's message format."""

import json

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from telegraft.impl.api.slack import colors, layout, mrkdwn
from telegraft.impl.api.slack.mentions import Mentions
from telegraft.impl.api.slack.splitting import split
from telegraft.impl.chat.markdown import MarkdownNode, parse
from telegraft.impl.chat.tests.formatting import AS_TYPED, WORDS
from telegraft.impl.http.limits import TEXT_MAX_CHARACTERS
from telegraft.impl.tests.budget import examples


def text_of(**payload):
    return layout.message_text(json.loads(json.dumps(payload)), Mentions())


def typed(kind, text, **fields):
    return {"type": kind, "text": text, **fields}


def group(kind, *elements, **fields):
    return {"type": kind, "elements": [*elements], **fields}


@pytest.mark.parametrize(
    ("sent", "stored"),
    [
        ("*a b* _c_ ~d~ `*e* <@f>` **g**", "**a b** _c_ ~~d~~ `*e* <@f>` **g**"),
        ("*<http://a/?b=1&amp;c=(2 3)|run &lt;7&gt;>*", "**[run <7>](http://a/?b=1&c=%282%203%29)**"),
        ("<http://a/*b*> <mailto:a@b.example|Ann>", "<http://a/*b*> [Ann](mailto:a@b.example)"),
        ("<@U1|ann> <@bob> <#C1|ops> <!here> <!date^1^{date}|May 1>", "@ann @bob #ops @here May 1"),
        ("*:warning: Disk full*", "**:warning: Disk full**"),
        ("&gt; a &amp;lt; &copy; &lt;!here&gt;", "> a &lt; &copy; <!here>"),
        ("1 < 2 || 3 > 2, <nil> <javascript:a|b>", "1 < 2 || 3 > 2, <nil> <javascript:a|b>"),
        ("log:```*a* &lt; b\nc``` done", "log:\n```\n*a* < b\nc\n```\ndone"),
        ("< http://a/ | b c > <http://a|cpu > 9, io <= 1>", "[b c](http://a/) [cpu > 9, io <= 1](http://a)"),
        ("<http://a|up -> down> <http://a?b&gt;1|>", "[up -> down](http://a) <http://a?b%3E1>"),
        ("<!-- a | b --> <#7 failed|c>", "<!-- a | b --> <#7 failed|c>"),
        ("a```b``````c```", "a\n```\nb\n```\n```\nc\n```"),
    ],
)
def test_mrkdwn_becomes_markdown(sent, stored):
    assert text_of(text=sent) == stored


@pytest.mark.parametrize(
    "sent", ["Failed!<http://a|log>", "<http://a|0 to 1]>", "<http://a|C:\\>", "<http://a|b\n\nc>"]
)
def test_link_next_to_markdown_syntax_stays_a_link(sent):
    link = parse(text_of(text=sent))[0][-1].children[-1]
    assert isinstance(link, MarkdownNode)
    assert link.href == "http://a"


def test_technical_texts_are_stored_as_sent():
    for text in (*WORDS, *AS_TYPED):
        assert text_of(text=text.replace("&", "&amp;")) == text


def test_plain_text_is_displayed_with_its_markers():
    text = "*a* _b_ ~~c~~ 2*3*4"
    assert parse(text_of(text=text, mrkdwn=False))[0] == [MarkdownNode("p", [text])]


# Each of these tables pairs a part in Slack's format with the same in Markdown.
URL = "https://ci.test/7"
PHRASES = [
    *((text, text) for text in ("_a_", "`*a* <@a>`", "2*3*4", f"<{URL}>", "<ftp://a|b>", "<!unknown>", "\\*a*")),
    ("*tea a* ~b~", "**tea a** ~~b~~"),
    ("a &lt;b&gt; &amp;amp;", "a <b> &amp;"),
    (f"a!<{URL}|log>", f"a! [log]({URL})"),
    (f"<{URL}|a]>", f"a] <{URL}>"),
    ("<@ann> <#C1|#ops>", "@ann #ops"),
    ("log:```*a*``` end", "log:\n```\n*a*\n```\nend"),
]
STYLES = {"bold": "**", "italic": "_", "strike": "~~", "code": "`"}
SPANS = [
    *(({"text": "a", "style": {name: True}}, f"{mark}a{mark}") for name, mark in STYLES.items()),
    ({"text": " a a ", "style": {"bold": True, "italic": False}}, " **a a** "),
    ({"text": "/var/", "style": {"bold": True}}, "/var/"),
    ({"text": "a`b", "style": {"code": True}}, "a`b"),
    ({"text": "", "style": {"code": True}}, ""),
    ({"text": "*a*", "style": "bold"}, "\\*a*"),
    (typed("link", "a", url=URL), f"[a]({URL})"),
    ({"type": "channel", "channel_id": "ops"}, "#ops"),
    ({"type": "emoji", "name": "tea"}, ":tea:"),
    (None, ""),
]
LABEL = typed("plain_text", "tea")
ITEMS = group("rich_text_list", *[{"elements": [{"text": "a"}]}] * 2)
BLOCKS = [
    (typed("header", LABEL), "**tea**"),
    (
        typed("section", typed("mrkdwn", "*a*"), fields=[LABEL, 7], accessory=typed("button", LABEL, url=URL)),
        f"**a**\ntea\n7\n[tea]({URL})",
    ),
    ({"type": "of_the_future", "description": "*a* ~~b~~ &amp;"}, "\\*a* \\~~b~~ &"),
    (typed("markdown", "*a* &amp;"), "*a* &amp;"),
    ({"type": "divider"}, ""),
    (group("context", {"type": "image", "alt_text": " a ", "image_url": URL}), f"[a]({URL})"),
    ({"type": "image", "image_url": "ftp://a"}, "ftp://a"),
    (group("actions", typed("button", LABEL, url="ftp://a")), "tea (ftp://a)"),
    (group("rich_text_quote", {"text": "a\nb\n"}), "> a\n> b"),
    (group("rich_text_preformatted", {"text": "```*a* "}, {"url": URL}), f"````\n```*a* {URL}\n````"),
    (group("rich_text", ITEMS, group("rich_text_quote", typed("text", "b"))), "- a\n- a\n> b"),
    (ITEMS | {"style": "ordered", "offset": 1}, "2. a\n3. a"),
    *((ITEMS | {"style": "ordered", "offset": offset}, "1. a\n2. a") for offset in (None, -3, 10**6)),
]
ATTACHMENT = {
    "pretext": ("*New*", "**New**"),
    "author_name": ("CI", f"[CI]({URL})"),
    "title": ("[FIRING:1] Disk ", f"**[[FIRING:1] Disk]({URL})**"),
    "text": ("*full*", "**full**"),
    "fields": (
        [{"title": "Free", "value": 0}, None, {"title": "/var/", "value": "*a*\nb"}],
        "**Free**: 0\n/var/:\n**a**\nb",
    ),
    "blocks": ([typed("header", LABEL)], "**tea**"),
    "fallback": ("*else*", "**else**"),
    "image_url": (URL, f"<{URL}>"),
    "actions": ([typed("button", "Mute", url=URL)], f"[Mute]({URL})"),
    "footer": ("*v1*", "**v1**"),
}


def in_slack(pairs):
    return [slack for slack, _ in pairs]


def in_markdown(separator, pairs):
    return separator.join(markdown for _, markdown in pairs if markdown)


@pytest.mark.long
@settings(max_examples=examples(15))
@given(st.permutations(PHRASES), st.permutations(SPANS), st.permutations(BLOCKS))
def test_parts_in_any_order_are_translated_one_by_one(phrases, spans, blocks):
    text = " ".join(in_slack(phrases))
    assert text_of(text=text, blocks=[{"type": "divider"}]) == in_markdown(" ", phrases)
    blocks.insert(2, (group("rich_text_section", *in_slack(spans)), in_markdown("", spans)))
    assert text_of(blocks=in_slack(blocks)) == in_markdown("\n", blocks)


def test_mention_in_rich_text_is_separated_from_the_words_that_it_touches():
    ann = {"type": "user", "user_id": "ann"}
    spans = [{"text": "a"}, ann, {"text": "b ("}, ann, {"text": ")"}]
    assert text_of(blocks=[group("rich_text_section", *spans)]) == "a @ann b (@ann)"


def attachment_with(keys):
    links = {link: URL for key, link in (("author_name", "author_link"), ("title", "title_link")) if key in keys}
    slack = {key: ATTACHMENT[key][0] if key in (*keys, "fallback") else None for key in ATTACHMENT}
    shown = keys | {"fallback"}
    return slack | links, in_markdown("\n", [pair for key, pair in ATTACHMENT.items() if key in shown])


@pytest.mark.long
@settings(max_examples=examples(30))
@given(st.lists(st.sets(st.sampled_from(list(ATTACHMENT))).map(attachment_with), min_size=1, max_size=4))
@example([attachment_with(keys) for keys in (set(ATTACHMENT), *({key} for key in ATTACHMENT))])
def test_attachments_show_their_parts_in_order(attachments):
    assert text_of(text="Hi", attachments=in_slack(attachments)) == "Hi\n\n" + in_markdown("\n\n", attachments)


def test_text_and_fallback_are_left_out_only_if_they_are_repeated():
    blocks = [typed("mrkdwn", "*db* is down, web is up")]
    assert text_of(text="Down: DB!", blocks=blocks) == "**db** is down, web is up"
    assert text_of(text="web is slow", blocks=blocks) == "web is slow\n**db** is down, web is up"
    assert text_of(attachments=[{"title": "db", "title_link": URL, "fallback": f"db | {URL}"}]) == f"**[db]({URL})**"
    assert text_of(attachments=[{"text": "db", "fallback": "db failed"}]) == "db\ndb failed"


@pytest.mark.parametrize("key", ["title", "author_name", "footer", "pretext", "content"])
def test_link_in_any_field_is_translated_and_not_nested(key):
    text = text_of(attachments=[{key: f"<{URL}|log>", "title_link": " http://a\n", "author_link": "http://a"}])
    assert f"[log]({URL})" in text
    assert text.count("<http://a>") == 2


COLORS = {
    colors.RED: ["danger", "Red", "#f00", "#D63232", "#e01e5a", "A30200", "#f8d7da", 15158332],
    colors.YELLOW: ["warning", "#daa038", "#ff0"],
    colors.GREEN: ["good", "#36a64f", "#2eb886", "#d4edda", 65280],
    colors.BLUE: ["#439FE0"],
    colors.GRAY: ["#ccc", 0],
}


@pytest.mark.parametrize("symbol", COLORS)
def test_color_becomes_a_symbol_that_keeps_a_quote_intact(symbol):
    for color in COLORS[symbol]:
        assert text_of(attachments=[{"color": color, "text": "a"}]) == f"{symbol} a"
        assert text_of(color=color, text="> a") == f"{symbol}\n> a"


def test_unknown_color_is_named():
    assert text_of(attachments=[{"color": "crimson", "text": "a"}]) == "a\ncolor: crimson"


def test_only_a_text_past_the_limit_is_split():
    assert split("茶" * TEXT_MAX_CHARACTERS) == ["茶" * TEXT_MAX_CHARACTERS]
    first, second = split("茶" * (TEXT_MAX_CHARACTERS + 1))
    assert first + second == "茶" * (TEXT_MAX_CHARACTERS + 1)


@pytest.mark.parametrize("unit", ["1234567 ", "one whole line\n", f"[the log of run 7]({URL}) "])
def test_split_keeps_words_lines_and_links_whole(unit):
    parts = split(unit * 2000)
    assert max(map(len, parts)) <= TEXT_MAX_CHARACTERS
    assert sum(part.count(unit.strip()) for part in parts) == 2000


def test_split_code_block_is_code_in_every_message():
    parts = split(mrkdwn.code_block("```\n" + f"{'a' * 99}\n" * 100) + "\nend")
    assert [[block.tag for block in parse(part)[0]] for part in parts] == [["pre"], ["pre"], ["pre", "p"]]


@pytest.mark.parametrize(("text", "count"), [("z", 2500), ("*z* " * 100, 300)], ids=["elements", "markers"])
def test_huge_payload_is_whole_and_its_formatting_is_bounded(text, count, monkeypatch):
    translated = []
    monkeypatch.setattr(mrkdwn, "from_mrkdwn", lambda text: translated.append(text) or text)
    assert text_of(blocks=[typed("mrkdwn", text)] * count).count("z") == text.count("z") * count
    assert len(translated) <= layout.MAX_ELEMENTS
    assert "".join(translated).count("*") <= layout.MAX_MARKERS
