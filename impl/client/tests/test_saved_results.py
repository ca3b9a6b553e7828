"""A result that a program saves and loads, or copies, keeps its meaning."""

import dataclasses
import inspect
from datetime import UTC, datetime
from functools import cache
from types import UnionType
from typing import get_args, get_origin, get_type_hints

import msgspec
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

import telegraft
from telegraft import Message
from telegraft.impl.api.schemas import response_builders
from telegraft.impl.chat.commands import ABOUT, MessageKind
from telegraft.impl.client import requests
from telegraft.impl.client.tests.round_trips import assert_survives, copies_of

KINDS = [kind for group in get_args(MessageKind) for kind in get_args(group) or [group]]

SCALARS = {
    int: st.integers(0, 2**63 - 1),
    float: st.floats(0, 1e9),
    str: st.text('012 a"\n\N{SNOWMAN}', max_size=6),
    datetime: st.datetimes(timezones=st.just(UTC)),
}


def is_record(kind):
    return inspect.isclass(kind) and (issubclass(kind, msgspec.Struct | tuple) or dataclasses.is_dataclass(kind))


RESULT_TYPES = [name for name in telegraft.__all__ if name[0].isupper() and is_record(getattr(telegraft, name))]


@cache
def values_of(kind):
    if kind in SCALARS:
        return SCALARS[kind]
    if is_record(kind):
        return st.deferred(lambda: st.builds(kind, *map(values_of, get_type_hints(kind).values())))

    origin = get_origin(kind)
    if origin in (tuple, list):
        return st.lists(values_of(get_args(kind)[0]), max_size=2).map(origin)
    if origin is dict:
        return st.dictionaries(*map(values_of, get_args(kind)), max_size=2)
    if origin is UnionType:
        return st.one_of(*map(values_of, get_args(kind)))
    return st.from_type(kind)


@pytest.mark.long
@pytest.mark.parametrize("name", RESULT_TYPES)
@settings(max_examples=10)
@given(data=st.data())
def test_result_of_any_type_survives_saving_and_copying(name, data):
    assert_survives(data.draw(values_of(getattr(telegraft, name))))


@pytest.mark.long
@settings(max_examples=15)
@given(text=SCALARS[str], target=st.integers(1, 2**63 - 1), id_ahead_ms=st.integers(0, 9))
@example(text="40 cups", target=3, id_ahead_ms=0)
def test_received_message_of_any_kind_survives_saving_and_copying(text, target, id_ahead_ms):
    for kind in KINDS:
        logged = Message(5, 2**40, kind, 7, "t", f"{target} {text}" if kind in ABOUT else text, id_ahead_ms)
        body = response_builders.event(9, logged)
        page = b'{"items":[%b],"as_of":5,"next":null,"position":"1","more":false}' % body
        for decode in (requests.messages, requests.found_messages, requests.missed_of):
            assert_survives(decode(page))

        sent = msgspec.json.decode(body)
        for way, event in copies_of(requests.event_of(body)):
            assert event.message.about == sent.get("about", 0), way
            assert event.message.text == event.message.remark == sent["text"], way


def test_replacing_the_text_or_the_target_of_a_reply_keeps_the_other():
    reply = Message(5, 6, "reply", 7, "t", "40 cups", about=3)
    reworded = msgspec.structs.replace(reply, text="2 pots")
    moved = msgspec.structs.replace(reply, about=4)
    assert (reworded.about, reworded.remark) == (3, "2 pots")
    assert (moved.about, moved.remark) == (4, "40 cups")


@pytest.mark.parametrize(
    "saved", [b'[5,6,"reply",7,"t","3 40 cups"]', b'[5,6,"reply",7,"t","40 cups",0,3]'], ids=["0.2.0", "0.5.0"]
)
def test_reply_that_an_earlier_release_saved_keeps_its_meaning(saved):
    for way, reply in copies_of(msgspec.json.decode(saved, type=Message)):
        assert (reply.about, reply.remark) == (3, "40 cups"), way
