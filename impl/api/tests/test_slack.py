"""The translation of Slack's message format."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.api.slack import layout, mrkdwn
from impl.api.slack.payload import SlackPayload
from impl.chat.markdown import MarkdownNode, parse
from impl.chat.tests.formatting import AS_TYPED, WORDS
from impl.chat.tests.texts import SEEDED
from impl.http.limits import TEXT_MAX_CHARACTERS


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


def test_attachments_show_their_parts_in_order_and_a_fallback_only_if_empty():
    full = {
        "fallback": "unused",
        "pretext": "New",
        "author_name": "CI",
        "title": "[FIRING:1] Disk ",
        "title_link": "http://a",
        "text": "*full*",
        "fields": [{"title": "Free", "value": 0}, None, {"title": "/var/", "value": "a\nb"}],
        "actions": [typed("button", "Silence", url="http://b")],
        "footer": "v1",
    }
    assert text_of(text="Hi", attachments=[full, {"fallback": "used", "text": "", "fields": None}]) == (
        "Hi\n\nNew\nCI\n**[[FIRING:1] Disk](http://a)**\n**full**\n**Free**: 0\n/var/:\na\nb\n[Silence](http://b)\nv1"
        "\n\nused"
    )


def test_blocks_replace_the_text_unless_they_have_none():
    button = typed("button", typed("plain_text", "Open"), url="http://a")
    blocks = [
        typed("header", typed("plain_text", "Release")),
        typed("section", typed("mrkdwn", "*done*"), fields=[typed("mrkdwn", "eu")], accessory=button),
        group("context", {"type": "image", "image_url": "http://b", "alt_text": "graph"}),
        typed("markdown", "*new*"),
        typed("of_next_year", typed("mrkdwn", "kept")),
    ]
    expected = "**Release**\n**done**\neu\n[Open](http://a)\n[graph](http://b)\n*new*\nkept"
    assert text_of(text="summary", blocks=blocks) == expected
    assert text_of(text="summary", blocks=[{"type": "divider"}]) == "summary"


def test_rich_text_keeps_its_styles_and_numbers():
    spans = typed("text", "not ", style={"strike": True}), typed("link", "ready", url="http://a")
    block = group(
        "rich_text",
        group("rich_text_list", group("rich_text_section", *spans), style="ordered", offset=2),
        group("rich_text_quote", typed("text", "a\n"), {"type": "emoji", "name": "tea"}),
        group("rich_text_preformatted", typed("text", "```")),
    )
    assert text_of(blocks=[block]) == "3. ~~not~~ [ready](http://a)\n> a\n> :tea:\n````\n```\n````"


def test_only_a_text_past_the_limit_is_cut_and_between_words():
    assert text_of(text="茶" * TEXT_MAX_CHARACTERS) == "茶" * TEXT_MAX_CHARACTERS
    assert text_of(text="茶" * (TEXT_MAX_CHARACTERS + 1)) == layout.TRUNCATED.rjust(TEXT_MAX_CHARACTERS, "茶")
    assert set(text_of(text="1234567 " * 9000).split()) == {"1234567", "[truncated]"}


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
@SEEDED
@given(st.dictionaries(KEYS, VALUES, max_size=3))
def test_values_of_any_type_give_a_text_within_the_limit(element):
    assert 0 < len(text_of(text="a", blocks=[element], attachments=[element])) <= TEXT_MAX_CHARACTERS
