"""The translation of Slack's message format."""

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from impl.api.slack import layout, mrkdwn
from impl.api.slack.payload import SlackPayload
from impl.chat.markdown import MarkdownNode, parse
from impl.chat.tests.formatting import AS_TYPED, WORDS
from impl.http.limits import TEXT_MAX_CHARACTERS
from impl.tests.budget import examples


def text_of(**payload):
    return layout.message_text(SlackPayload(**payload))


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
    ({"type": "user", "user_id": "ann"}, "@ann"),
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
    *((ITEMS | {"style": "ordered", "offset": offset}, "1. a\n2. a") for offset in (None, -3, 1000)),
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
def test_parts_in_any_order_are_translated_one_by_one_and_blocks_replace_the_text(phrases, spans, blocks):
    text = " ".join(in_slack(phrases))
    assert text_of(text=text, blocks=[{"type": "divider"}]) == in_markdown(" ", phrases)
    blocks.insert(2, (group("rich_text_section", *in_slack(spans)), in_markdown("", spans)))
    assert text_of(text=text, blocks=in_slack(blocks)) == in_markdown("\n", blocks)


def attachment_with(keys):
    links = {link: URL for key, link in (("author_name", "author_link"), ("title", "title_link")) if key in keys}
    slack = {key: ATTACHMENT[key][0] if key in (*keys, "fallback") else None for key in ATTACHMENT}
    shown = keys - {"fallback"} if keys & {"title", "text", "fields", "blocks"} else keys | {"fallback"}
    return slack | links, in_markdown("\n", [pair for key, pair in ATTACHMENT.items() if key in shown])


@pytest.mark.long
@settings(max_examples=examples(30))
@given(st.lists(st.sets(st.sampled_from(list(ATTACHMENT))).map(attachment_with), min_size=1, max_size=4))
@example([attachment_with(keys) for keys in (set(ATTACHMENT), *({key} for key in ATTACHMENT))])
def test_attachments_show_their_parts_in_order_and_a_fallback_only_if_empty(attachments):
    assert text_of(text="Hi", attachments=in_slack(attachments)) == "Hi\n\n" + in_markdown("\n\n", attachments)


def test_only_a_text_past_the_limit_is_cut_and_between_words():
    assert text_of(text="茶" * TEXT_MAX_CHARACTERS) == "茶" * TEXT_MAX_CHARACTERS
    assert text_of(text="茶" * (TEXT_MAX_CHARACTERS + 1)) == layout.TRUNCATED.rjust(TEXT_MAX_CHARACTERS, "茶")
    assert set(text_of(text="1234567 " * 9000).split()) == {"1234567", "[truncated]"}

    room = TEXT_MAX_CHARACTERS - len(layout.TRUNCATED)
    assert text_of(text="a " + "a" * TEXT_MAX_CHARACTERS) == "a " + "a" * (room - 2) + layout.TRUNCATED
    first = "a" * (room - 500)
    both = f"{first} ".ljust(room, "b")
    assert text_of(text=f"{both}\n{'c' * 20}") == both + layout.TRUNCATED
    assert text_of(text=f"{both}b\n{'c' * 20}") == first + layout.TRUNCATED
    assert text_of(text="&amp;" * 2000) == "&" * 2000


def test_only_a_payload_with_too_many_elements_levels_or_characters_is_cut():
    deepest = {"text": [{"text": [{"text": [{"text": "b"}]}]}]}
    for rest in ([*[[]] * 998, "b"], [deepest]):
        assert text_of(blocks=["a", *rest]) == "a\nb"
    for rest in ([*[[]] * 999, "b"], [[deepest]], [*[" " * TEXT_MAX_CHARACTERS] * 3, "b"]):
        assert text_of(blocks=["a", *rest]) == "a" + layout.TRUNCATED


@pytest.mark.parametrize("text", ["", "*a* " * 100])
def test_work_for_a_huge_payload_is_bounded(text, monkeypatch):
    translated = []
    monkeypatch.setattr(mrkdwn, "from_mrkdwn", lambda text: translated.append(text) or text)
    assert text_of(blocks=[typed("mrkdwn", text)] * 5000).endswith(layout.TRUNCATED)
    assert len(translated) <= layout.MAX_ELEMENTS + 1
    assert sum(map(len, translated)) <= layout.MAX_READ_CHARACTERS


KEYS = st.sampled_from(["type", "text", "elements", "fields", "style", "offset", "url", "title", "blocks"])
LEAVES = st.sampled_from([None, True, 7, "", "ordered", "header", "rich_text_section", "rich_text_list", "a" * 3000])
VALUES = st.recursive(LEAVES, lambda inner: st.lists(inner) | st.dictionaries(KEYS, inner), max_leaves=8)


@pytest.mark.long
@settings(max_examples=examples(150))
@given(st.dictionaries(KEYS, VALUES, max_size=3))
def test_values_of_any_type_give_a_text_within_the_limit(element):
    assert 0 < len(text_of(text="a", blocks=[element], attachments=[element])) <= TEXT_MAX_CHARACTERS
