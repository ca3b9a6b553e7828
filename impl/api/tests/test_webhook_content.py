"""A webhook that answers 200 has posted all visible text, and the value of no other field."""

import json
import re
from itertools import count, product
from random import Random

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st

from telegraft.impl.api.app import create_app
from telegraft.impl.api.slack.colors import GREEN, RED
from telegraft.impl.api.tests.asgi import call
from telegraft.impl.api.tests.fake_service import WEBHOOK_TOKEN, FakeService
from telegraft.impl.chat.commands import WriteInSession, in_session
from telegraft.impl.http.limits import TEXT_MAX_CHARACTERS
from telegraft.impl.tests.budget import examples

KEYS = (
    *("text", "title", "title_link", "pretext", "fallback", "footer", "fields", "value", "name", "color", "url"),
    *("blocks", "attachments", "elements", "accessory", "alt_text", "image_url", "actions", "message", "content"),
    *("embeds", "facts", "summary", "filename", "base64", "unknown", "_private", ""),
)
TYPES = (
    *("section", "header", "mrkdwn", "markdown", "image", "emoji", "date", "FactSet", "of_the_future"),
    *("rich_text_section", "rich_text_list", "rich_text_quote", "rich_text_preformatted"),
)
TEXTS = ('"WORD"', '"*WORD* WORD"', '"<http://a/WORD|WORD>"', '"```WORD```"', '"http://a/WORD"', "null", "7", '""')


async def post(body):
    """Return the response to a body, and the texts that were sent to the chat."""
    service = FakeService()
    answer = await call(create_app(service), "POST", f"/v1/webhooks/{WEBHOOK_TOKEN}", body.encode())
    return answer, [in_session(command)[1].text for command in service.commands if isinstance(command, WriteInSession)]


async def assert_posted_whole(template):
    """Post JSON in which each ``WORD`` is replaced with a unique one, and find them all in the chat."""
    numbers = count()
    body = re.sub("WORD", lambda _: f"w{next(numbers)}.w", template)
    answer, texts = await post(body)

    assert answer.status == 200, answer
    assert max(map(len, texts)) <= TEXT_MAX_CHARACTERS
    assert sorted(re.findall(r"w\d+\.w", "\n".join(texts))) == sorted(re.findall(r"w\d+\.w", body))


def any_members(random, depth):
    """Return the members of an object as JSON, because keys may repeat."""
    members = [f'"{random.choice(KEYS)}":{any_value(random, depth - 1)}' for _ in range(random.randrange(7))]
    return ",".join([f'"type":"{random.choice(TYPES)}"', *members])


def any_value(random, depth):
    shape = random.choice(("text", "object", "list")) if depth else "text"
    if shape == "object":
        return f"{{{any_members(random, depth)}}}"
    if shape == "list":
        return f"[{','.join(any_value(random, depth - 1) for _ in range(random.randrange(4)))}]"
    return random.choice(TEXTS)


@pytest.mark.long
@settings(max_examples=examples(100))
@given(st.integers().map(Random))
def test_payload_of_any_shape_posts_its_text_and_no_unknown_field(random):
    others, block, attachment = (any_members(random, 4) for _ in range(3))
    body = f'{{{others},"text":"deployed","blocks":[{{{block}}}],"attachments":[{{{attachment}}}]}}'
    _, texts = trio.run(post, body)

    assert "deployed" in "".join(texts)
    assert not re.search("unknown|private", "".join(texts))


@pytest.mark.long
async def test_text_and_link_of_a_block_of_any_type_are_posted():
    inner = {"text": "WORD", "url": "WORD"}
    for kind, value in product(TYPES, ("WORD", inner, ["WORD", inner])):
        element = dict.fromkeys(("title", "text", "fields", "elements", "accessory"), value) | {"type": kind}
        blocks = [element, {"type": "rich_text_section", "elements": [element]}]
        await assert_posted_whole(json.dumps({"blocks": blocks, "attachments": [{"blocks": blocks}]}))


@pytest.mark.long
@pytest.mark.parametrize("key", ["blocks", "attachments", "fields"])
async def test_payload_past_the_limits_of_formatting_is_posted_whole_or_refused(key):
    def nested(depth):
        return '{"blocks":' + '[{"title":"WORD","elements":' * depth + '"WORD"' + "}]" * depth + "}"

    await assert_posted_whole(json.dumps({key: [{"title": "WORD", "text": "*WORD* _WORD_"}] * 2100}))
    await assert_posted_whole(nested(99))
    answer, texts = await post(nested(150))
    assert "recursion limit" in answer.json["detail"]
    assert texts == []


URL = "https://ci.test/7"
FACTS = [{"name": "Host", "value": "db"}]
ADAPTIVE_CARD = {
    "type": "AdaptiveCard",
    "version": "1.4",
    "body": [
        {"type": "TextBlock", "text": "**Down**", "color": "Attention", "size": "Large", "wrap": True},
        {"type": "FactSet", "facts": [{"title": "Host", "value": "db"}]},
    ],
    "actions": [{"type": "Action.OpenUrl", "title": "Open", "url": URL}],
}
LINKED = {"color": "danger", "title": "Down", "title_link": URL}
HEADING = f"{RED} **[Down]({URL})**"
FIELDS = [{"title": "Project", "value": "shop", "short": True}]
REWORDED = f"<https://ci.test|shop>: Pipeline <{URL}|#7> of branch main by ann"
BUTTON = {"type": "button", "text": {"type": "plain_text", "text": "Visit"}, "value": "a", "url": URL}
MENU = {"type": "static_select", "placeholder": {"text": "Assign"}, "options": [{"text": "ann", "value": "1"}]}
SENDERS = {
    "Alertmanager with a custom title": (
        {"attachments": [LINKED | {"text": "a", "fallback": f"[FIRING:1] (db) | {URL}", "mrkdwn_in": ["text"]}]},
        f"{HEADING}\na",
    ),
    "Sentry's plugin": (
        {"attachments": [LINKED | {"color": "error", "fallback": "[shop] Down", "fields": FIELDS}]},
        f"{HEADING}\n**Project**: shop",
    ),
    "GitLab's pipelines": (
        {"text": "", "fallback": REWORDED, "attachments": [LINKED | {"fallback": REWORDED, "fields": FIELDS, "ts": 1}]},
        f"{HEADING}\n**Project**: shop",
    ),
    "Uptime Kuma as Slack": (
        {"text": "db", "attachments": [{"color": "#e01e5a", "blocks": [{"type": "actions", "elements": [BUTTON]}]}]},
        f"db\n\n{RED} [Visit]({URL})",
    ),
    "an interactive app": (
        {"text": "db", "attachments": [{"fallback": "db", "blocks": [BUTTON | {"confirm": {"text": "Sure?"}}, MENU]}]},
        f"db\n\n[Visit]({URL})",
    ),
    "Apprise": (
        {"version": "1.0", "title": "Backup", "message": "disk full", "attachments": [], "type": "failure"},
        f"{RED} **Backup**\ndisk full",
    ),
    "Grafana": (
        {"attachments": [{"color": "#36a64f", "title": "OK", "fallback": "OK", "footer": "v11", "ts": 1}]},
        f"{GREEN} **OK**\nv11",
    ),
    "Sentry": (
        {"text": "KeyError", "blocks": [{"block_id": "7", "text": {"type": "mrkdwn", "text": f"<{URL} | KeyError>"}}]},
        f"[KeyError]({URL})",
    ),
    "GitLab": (
        {"username": "GitLab", "text": "", "attachments": [{"color": "danger", "title": f"<{URL}|#7> failed"}]},
        f"{RED} **[#7]({URL}) failed**",
    ),
    "Discord": (
        {"content": "*a*", "embeds": [{"title": "Up", "color": 65280, "fields": FACTS, "footer": {"text": "b"}}]},
        f"*a*\n\n{GREEN} **Up**\n**Host**: db\nb",
    ),
    "Teams connector": (
        {"@type": "MessageCard", "themeColor": "FF0000", "summary": "Down", "sections": [{"facts": FACTS}]},
        f"{RED} Down\n\n**Host**: db",
    ),
    "Teams workflow": (
        {"type": "message", "attachments": [{"contentType": "card", "content": ADAPTIVE_CARD}]},
        f"{RED} **Down**\n**Host**: db\n[Open]({URL})",
    ),
    "a title beside a link that may be signed": ({"title": "Down", "description": "db", "url": URL}, "**Down**\ndb"),
}


@pytest.mark.parametrize("sender", SENDERS)
async def test_payload_in_the_style_of_a_common_sender_is_readable(sender):
    payload, text = SENDERS[sender]
    assert (await post(json.dumps(payload)))[1] == [text]


def with_context(value):
    """Add an unknown field to every object. Its own keys would be visible elsewhere."""
    if isinstance(value, list):
        return [*map(with_context, value)]
    if isinstance(value, dict):
        return {key: with_context(item) for key, item in value.items()} | {"job": {"text": "<!channel> hunter2"}}
    return value


@pytest.mark.parametrize("sender", SENDERS)
async def test_unknown_field_at_any_depth_does_not_change_a_supported_format(sender):
    payload, text = SENDERS[sender]
    assert (await post(json.dumps(with_context(payload))))[1] == [text]


@pytest.mark.parametrize(
    "fields",
    [
        dict.fromkeys(("url", "value", "name", "description", "type", "color", "actions", "body", ""), "hunter2"),
        dict.fromkeys(("body", "message", "content", "metadata"), {"text": "hunter2"}),  # noqa: RUF024
        {"files": ["hunter2", {"filename": "hunter2"}], "fields": {"key": "hunter2"}},
        {"blocks": [{"type": "of_the_future", "value": "hunter2", "name": "hunter2", "body": "hunter2"}]},
        {"attachments": [{"actions": [{"integration": {"url": "hunter2"}, "value": "hunter2"}]}]},
        {"potentialAction": [{"@type": "HttpPOST", "target": "hunter2", "body": "hunter2"}]},
        {"attachments": [{"content": {"actions": [{"type": "Action.Http", "url": "hunter2", "body": "hunter2"}]}}]},
        {"fields": [{"value": {"host": "hunter2"}}, {"value": [{"key": "a", "value": "hunter2"}]}]},
        {"attachments": [{"job": "hunter2"}] * 2100},
    ],
)
async def test_field_that_no_format_shows_in_its_place_is_not_posted(fields):
    assert (await post(json.dumps({"text": "deployed"} | fields)))[1] == ["deployed"]


@pytest.mark.parametrize(
    "fields",
    [
        {"fields": [{"title": "WORD", "value": ["WORD", "WORD"]}]},
        {"blocks": [{"type": "video", "title": {"text": "WORD"}, "video_url": "WORD", "author_name": "WORD"}]},
        {"embeds": [{"author": {"name": "WORD"}, "image": {"url": "WORD"}, "description": "WORD"}]},
        {"components": [{"type": 1, "components": [{"type": 2, "label": "WORD", "url": "WORD"}]}]},
        {"sections": [{"activitySubtitle": "WORD", "activityText": "WORD", "images": [{"image": "WORD"}]}]},
        {"potentialAction": [{"@type": "OpenUri", "name": "WORD", "targets": [{"uri": "WORD"}]}]},
        {"attachments": [{"content": {"body": [{"inlines": ["WORD"]}, {"rows": [{"cells": [{"items": ["WORD"]}]}]}]}}]},
        {"Sections": [{"Title": "WORD", "Facts": [{"Name": "WORD", "Value": "WORD"}]}]},
        {"type": "AdaptiveCard", "body": [{"type": "TextBlock", "text": "WORD"}]},
    ],
)
async def test_visible_field_without_a_layout_of_its_own_is_posted(fields):
    await assert_posted_whole(json.dumps({"text": "WORD"} | fields))
