"""A name in a webhook's payload notifies unless the payload says that it must not."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from telegraft.impl.api.tests.test_bots import HERE, in_every_field, rich_text
from telegraft.impl.api.tests.test_webhook_content import post
from telegraft.impl.chat.markdown import parse
from telegraft.impl.chat.text import escape_mentions, names_in
from telegraft.impl.http.limits import TEXT_MAX_CHARACTERS
from telegraft.impl.tests.budget import examples
from telegraft.spec.chat.texts import mentions

OFF = {"link_names": 0}
ALL_FORMS = "@here @ann <!channel> <@bob>"


async def texts_of(payload):
    answer, texts = await post(payload if isinstance(payload, str) else json.dumps(payload))
    assert answer.status == 200
    return texts


async def notified_by(payload):
    return {name for text in await texts_of(payload) for name in mentions.names_in(text)}


def verbatim(text):
    return {"type": "section", "text": {"type": "mrkdwn", "text": text, "verbatim": True}}


@pytest.mark.parametrize(
    ("setting", "notified"),
    [
        *((setting, "channel bob") for setting in (OFF, {"link_names": False}, {"link_names": "0"}, {"parse": "none"})),
        *((setting, "here ann channel bob") for setting in ({}, {"link_names": None}, {"mrkdwn": False}, {"flags": 4})),
        ({"parse": "none", "link_names": 1}, "here ann channel bob"),
        ({"allowed_mentions": {"parse": []}}, ""),
        ({"allowed_mentions": {"parse": ["everyone"]}}, "here channel"),
        ({"allowed_mentions": {"parse": ["users"]}}, "ann bob"),
        ({"allowed_mentions": {"users": ["Bob"]}}, "bob"),
        ({"flags": 4100}, ""),
    ],
)
async def test_settings_decide_which_names_notify(setting, notified):
    assert await notified_by({"content": ALL_FORMS} | setting) == set(notified.split())


async def test_setting_in_a_form_counts():
    assert await notified_by(f"link_names=false&text={ALL_FORMS}") == {"channel", "bob"}


@pytest.mark.long
async def test_typed_name_is_silenced_in_every_field_and_a_reference_is_not():
    for payload in in_every_field("_@here_ @ann, <@bob>"):
        assert await notified_by(payload | OFF) == {"bob"}, payload
    assert await notified_by({"job": {"@ann": "failed"}} | OFF) == set()
    assert await notified_by(rich_text({"text": "@"}, {"text": "ann "}, HERE) | OFF) == {"here"}
    assert await notified_by({"text": "<!subteam^S1|@ops> <@U1|ann> @bob"} | OFF) == {"ops", "ann"}


@pytest.mark.parametrize(
    ("payload", "notified"),
    [
        ({"blocks": [verbatim(ALL_FORMS)]}, "channel bob"),
        ({"text": "@here @ann", "blocks": [verbatim("@here @ann")]}, ""),
        ({"text": "@ann, look", "blocks": [verbatim("@ann @bob")]}, "ann"),
        ({"text": "`@ann` _@all_", "blocks": [verbatim("@ann")]}, "all"),
        ({"text": "@ann", "attachments": [{"text": "@bob"} | OFF]}, "ann"),
    ],
)
async def test_setting_of_a_part_silences_only_that_part(payload, notified):
    assert await notified_by(payload) == set(notified.split())


@pytest.mark.long
@pytest.mark.parametrize(
    "escaped",
    ["&lt;@ann&gt;", "&lt;!here|@here&gt;", "&lt;@U1|@ann&gt;", "&amp;lt;@ann&amp;gt;", "&#60;@ann>", "\\<@ann\\>"],
)
async def test_name_that_the_sender_has_escaped_is_silent_and_others_are_not(escaped):
    for payload in in_every_field(f"{escaped} \\@all @\u200beveryone <@bob>"):
        assert await notified_by(payload) == {"bob"}, payload


async def test_backslash_escapes_a_reference_in_markdown():
    assert await notified_by({"content": "\\<@ann> \\<!here> @bob"}) == {"bob"}


async def test_silencing_changes_nothing_but_mentions():
    kept = "`@a` a@b.test <http://a/@b> \\@c\n```\n@d\n```"
    (text,) = await texts_of({"content": f"*@ann*, **@bob** {kept}"} | OFF)
    assert text == f"*\\@ann*, **\\@bob** {kept}"
    assert [node.tag for node in parse(text)[0][0].children if not isinstance(node, str)][:2] == ["em", "strong"]


@pytest.mark.long
@pytest.mark.parametrize("text", ["@ann " * 800, ",@a" * 5000, "x" * 3979 + "@here " * 9], ids=range(3))
async def test_long_text_stays_whole_and_silent_in_every_message(text):
    texts = await texts_of({"text": text} | OFF)
    assert max(map(len, texts)) <= TEXT_MAX_CHARACTERS
    assert not any(map(mentions.names_in, texts))
    assert "".join(texts).replace("\\", "").split() == text.split()


PIECES = ("@ann", "@bob", "@", "\\", "`", "```", "\n", "\r\n", " ", "    ", "> ", "- ", ".", "_", "a", "http://a/")


@settings(max_examples=examples(50))
@given(st.lists(st.sampled_from(PIECES), max_size=20).map("".join))
def test_escaped_text_mentions_nobody_and_has_only_gained_backslashes(text):
    escaped = escape_mentions(text, ())
    assert mentions.names_in(escaped) == ()
    assert escaped.replace("\\", "") == text.replace("\\", "")
    assert (escaped == text) == (not names_in(text))
