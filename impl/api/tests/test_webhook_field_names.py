"""For a body without visible text, a webhook posts the names of its fields and none of their values."""

import json
import re
from random import Random
from urllib.parse import urlencode

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st

from telegraft.impl.api.slack.field_names import MAX_NAME_CHARACTERS, MAX_NAMES
from telegraft.impl.api.tests.test_webhook_content import any_members, post
from telegraft.impl.api.tests.test_webhooks import multipart
from telegraft.impl.tests.budget import examples
from telegraft.spec.chat.texts import mentions


async def listed_for(body):
    """Return the list of fields in the only message for a body, after checking that nothing hidden is posted."""
    answer, (text,) = await post(body if isinstance(body, str) else json.dumps(body))
    assert answer.status == 200
    assert "HIDDEN" not in text
    assert mentions.names_in(text) == ()
    return re.search(r"Its fields: (.*)\.\n", text)[1]


@pytest.mark.parametrize(
    ("body", "listed"),
    [
        ({"event": "HIDDEN", "username": "HIDDEN", "count": 0, "none": None}, "`event`, `username`, `count`"),
        ({"sessions": {"HIDDEN": {"text": "HIDDEN"}}, "codes": [["HIDDEN"]]}, "`sessions`, `codes`"),
        ({"text": " ", "color": "good", "Alert name": "HIDDEN"}, "`color`, `Alert name`"),
        ({"attachments": [{"job": "HIDDEN"}], "message": {"text": "HIDDEN"}}, "`attachments`, `message`"),
        ({"fields": [{"name": "HIDDEN", "value": "HIDDEN"}], "files": [{"id": 1}]}, "`fields`, `files`"),
        ({"mrkdwn": True, "Fields": {"Key": "a", "Value": "HIDDEN"}}, "`mrkdwn`, `Fields`"),
        ("job=HIDDEN&env[HIDDEN]=1&env[0][text]=HIDDEN&job=HIDDEN2&HIDDEN", "`job`, `env`"),
        ({"event": "up", "components": [{"name": "db", "type": "sql", "url": "x://HIDDEN"}]}, "`event`, `components`"),
        (urlencode({"payload": '"HIDDEN"'}), "`payload`"),
        (multipart(b"name=link\r\n\r\nHIDDEN").decode(), "`link`"),
        ('<?xml version="1.0"?><a id="HIDDEN"><b>HIDDEN</b>HIDDEN</a>', "`id`, `b`"),
        ('<?xml version="1.0"?><a><b title="HIDDEN"/><text><message>HIDDEN</message></text></a>', "`b`, `text`"),
        ('<?xml version="1.0"?><token>HIDDEN</token>', "`token`"),
    ],
)
async def test_only_the_names_of_the_outermost_fields_are_posted(body, listed):
    assert await listed_for(body) == listed


@pytest.mark.long
@settings(max_examples=examples(100))
@given(st.integers().map(Random))
def test_nothing_of_an_unknown_field_of_any_shape_is_posted(random):
    body = f'{{"event":"WORD","details":{{{any_members(random, 4)}}}}}'.replace("WORD", "HIDDEN")
    assert trio.run(listed_for, body) == "`event`, `details`"


@pytest.mark.parametrize(
    "name",
    ["@all", "<!channel>", "a` @all `", "a\n\n@all", "**a**", "HIDDEN@a.test", "https://a.test/HIDDEN", "a\u202eb", ""],
)
async def test_name_that_could_notify_format_or_be_an_address_is_only_counted(name):
    assert await listed_for({name: 1, "_event_": 1}) == "`_event_`, 1 not listed"


async def test_names_are_bounded_in_number_and_length():
    names = [str(number).rjust(MAX_NAME_CHARACTERS, "a") for number in range(MAX_NAMES + 2000)]
    listed = await listed_for(dict.fromkeys([f"a{names[0]}", *names], 1))
    assert listed.split(", ") == [*(f"`{name}`" for name in names[:MAX_NAMES]), "2,001 not listed"]


@pytest.mark.parametrize(
    "body",
    ["HIDDEN", "HIDDEN==", '"HIDDEN"', '["HIDDEN"]', '{"text":{"a":"HIDDEN"}}', '{"text":"","channel":"HIDDEN"}'],
)
async def test_body_that_is_no_message_is_refused_without_quoting_it(body):
    answer, texts = await post(body)
    assert (answer.status in (400, 422), texts) == (True, [])
    assert b"HIDDEN" not in answer.body
