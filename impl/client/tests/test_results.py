"""Results have exported types and the texts of the HTTP API, and every paged list has an iterator."""

import inspect
import json
from io import BytesIO
from typing import get_args, get_type_hints

import pytest

import telegraft
from telegraft import Client, RequestInvalid
from telegraft.impl.client.messages import as_logged
from telegraft.impl.client.tests.clients import INVALID, client
from telegraft.impl.client.tests.round_trips import assert_survives
from telegraft.impl.client.tests.scripted import answers
from telegraft.impl.client.tests.team import team
from telegraft.impl.runtime.limits import Limits

METHODS = {name: method for name, method in vars(Client).items() if not name.startswith("_")}


@pytest.mark.long
def test_text_of_a_reply_is_that_of_http_everywhere(nodes, ann):
    text = "500 boxes @bob"
    bob = ann.as_user(nodes.service.bob)
    question = ann.send(nodes.chat, "how many?")
    with bob.events() as events:
        seq = ann.reply(nodes.chat, question.seq, text).seq
        copies = [next(events).message]
    selections = [{"after": seq - 1}, {"before": seq + 1}, {"around": seq}]
    copies += [bob.read(nodes.chat, limit=1, **selection).items[0] for selection in selections]
    copies += [next(bob.iter_mentions()).message, next(bob.iter_search("boxes")).message]

    assert {(one.text, one.remark, one.about) for one in copies} == {(text, text, question.seq)}
    assert {type(one) for one in copies} == {telegraft.Message}
    bob.export_chat(nodes.chat, file := BytesIO())
    assert text in [json.loads(line).get("text") for line in file.getvalue().splitlines()]


@pytest.mark.long
def test_changes_that_fill_a_gap_have_the_texts_of_http(nodes, ann):
    nodes.service.subscriptions.limits = Limits(read_events=2, skip_events=4)
    kept = ann.send(nodes.chat, "1 kept").seq
    ann.edit(nodes.chat, kept, " 2 edited")
    ann.react(nodes.chat, kept, "100")
    ann.delete(nodes.chat, ann.send(nodes.chat, "gone").seq)
    nodes.call(nodes.service.say, *"abcdefgh")
    log = nodes.call(nodes.service.log)
    with ann.events(0) as events:
        received = [next(events).message for _ in log]
    assert [one.text for one in received[2:7]] == ["1 kept", " 2 edited", "100", "", ""]
    assert list(map(as_logged, received)) == log


def test_every_result_type_is_exported():
    waiting = [get_type_hints(method)["return"] for method in METHODS.values()]
    found = set()
    while waiting:
        kind = waiting.pop()
        waiting += get_args(kind)
        if inspect.isclass(kind) and kind.__module__.startswith("telegraft.impl.") and kind not in found:
            found.add(kind)
            if hasattr(kind, "__struct_fields__"):
                waiting += get_type_hints(kind).values()
    assert telegraft.Quote in found
    assert found - {getattr(telegraft, name) for name in telegraft.__all__ if name[0].isupper()} == set()


def test_every_paged_method_has_an_iterator():
    renamed = {"read": "messages", "roles": "moderators"}
    paged = [name for name, method in METHODS.items() if "limit" in inspect.signature(method).parameters]
    iterators = {name for name in METHODS if "iter_" in name} - {"iter_files"}  # which has no method for one page
    assert {f"iter_{renamed.get(name, name)}" for name in paged} == iterators


@pytest.mark.long
async def test_iterators_yield_every_item_once_at_any_page_size():
    async with team() as (service, _, ann, bob):
        chat = service.chat
        seq = (await ann.send(chat, "hello")).seq
        await ann.set_administrator(service.bob)
        await ann.make_token("bot")
        await ann.give_role(chat, service.bob, "moderator")
        for name in ("xa", "xb"):
            await ann.invite(chat, (await ann.create_user(name + "i", password="a long password")).user_id)
            await ann.ban(chat, (await ann.create_user(name + "b", password="a long password")).user_id)
            await bob.invite((await bob.create_chat(name)).chat_id, service.ann)
            await bob.send(chat, "tea @ann", files=[(name, b"tea")])
            await bob.react(chat, seq, name)
        await ann.create_chat("second")

        entries = (await ann.chat(chat)).as_of
        counts = {"messages": entries, "timeline": entries - 2, "moderators": 1, "chat_directory": 4}
        counts["user_directory"] = 4
        values = {"chat_id": chat, "seq": seq, "text": "tea", "prefix": "x"}
        for name in (name for name in METHODS if name.startswith("iter_")):
            iterate = getattr(ann, name)
            arguments = {key: values[key] for key in inspect.signature(iterate).parameters if key in values}
            items = [item async for item in iterate(**arguments)]
            remedy = f"impl/client/tests/test_results.py: create two items for {name}, or enter their number in counts"
            assert len(set(items)) == len(items) == counts.get(name.removeprefix("iter_"), 2), remedy
            assert [item async for item in iterate(**arguments, page_size=1)] == items, name
            for item in items:
                assert_survives(item)


async def test_search_continues_after_an_empty_page_and_after_an_error():
    hit = {"chat_id": "9", "seq": 2, "message_id": "40", "kind": "text", "author": "7", "txn_id": "t", "text": "tea"}
    empty = answers(200, {"items": [], "next": "50", "as_of": 1})
    ann, transport = client(empty, INVALID, answers(200, {"items": [hit], "next": None, "as_of": 1}))
    results = ann.iter_search("tea")
    with pytest.raises(RequestInvalid):
        await anext(results)
    assert [found.message.seq async for found in results] == [2]
    assert ["before=50" in seen.target for seen in transport.seen] == [False, True, True]
