"""A page of the longest texts is encoded, hashed and sent in steps, and arrives whole."""

import json

import pytest
import trio
import trio.testing

from telegraft.impl.api.schemas import response_builders
from telegraft.impl.api.tests.subscription_server import subscription_server
from telegraft.impl.chat import commands
from telegraft.impl.chat.rules.dispatch import OVER_BUDGET, WithinBudget
from telegraft.impl.http import connection, etags
from telegraft.impl.http.header_formats import ID_MAX
from telegraft.impl.http.limits import TEXT_MAX_CHARACTERS
from telegraft.impl.http.stream import ClientStream
from telegraft.impl.http.tests.memory_net import PlainClient, request_bytes
from telegraft.impl.runtime import steps
from telegraft.impl.runtime.byte_limit import STEP_BYTES
from telegraft.impl.runtime.steps import JOINED_ITEMS, join_in_steps

TEXT = "@bob ".ljust(TEXT_MAX_CHARACTERS, "\a")
WIDE_TEXT = "\N{TEACUP WITHOUT HANDLE}" * TEXT_MAX_CHARACTERS
MESSAGES = 3 * JOINED_ITEMS


def turns_of(module, monkeypatch, progress=int):
    """Return a list that gets the value of ``progress`` whenever the module lets other tasks run."""
    turns = []
    starts = set()

    async def give_way(began_s):
        starts.add(began_s)
        assert len(starts) == 1, "the pauses of a phase share one time limit"
        turns.append(progress())
        await trio.lowlevel.checkpoint()

    monkeypatch.setattr(module, "give_way", give_way)
    return turns


@pytest.mark.long
@pytest.mark.parametrize("path", ["/v1/chats/{}/messages?after=2&", "/v1/chats/{}/timeline?", "/v1/users/me/mentions?"])
async def test_a_large_page_takes_several_turns_in_each_phase(path, monkeypatch):
    async with subscription_server() as (service, connect):
        for number in range(MESSAGES):
            await service.say(TEXT, txn_id=str(number))
        dated = []
        monkeypatch.setattr(response_builders, "sent_at", lambda *message: dated.append(message) or "")
        for name in ("_message_item", "timeline_item"):  # without their caches
            monkeypatch.setattr(response_builders, name, getattr(response_builders, name).__self__._encode)
        encoding = turns_of(steps, monkeypatch, lambda: len(dated))
        hashing = turns_of(etags, monkeypatch)
        sending = turns_of(connection, monkeypatch)

        target = f"{path.format(service.chat)}limit={MESSAGES}"
        answer = await PlainClient(connect()).ask(request_bytes("GET", target, Telegraft_User=str(service.bob)))

    assert [item["text"] for item in answer.json["items"]] == [TEXT] * MESSAGES
    assert answer.headers["etag"] == etags.etag_of(answer.body).decode()
    assert encoding == [JOINED_ITEMS, 2 * JOINED_ITEMS, MESSAGES]
    assert min(len(hashing), len(sending)) >= len(answer.body) // STEP_BYTES > 1


@pytest.mark.parametrize("count", [0, 1, JOINED_ITEMS, JOINED_ITEMS + 1, 100])
async def test_a_small_list_is_joined_in_one_turn(count, monkeypatch):
    turns = turns_of(steps, monkeypatch)
    items = [b"%d" % number for number in range(count)]
    assert await join_in_steps(b"[", iter(items), b"]") == b"[%b]" % b",".join(items)
    assert not turns


async def say_wide_texts(service):
    for number in range(MESSAGES):
        await service.say(WIDE_TEXT, txn_id=str(number))


def assert_whole_and_in_steps(steps):
    """Check the messages that each step has returned."""
    assert [message.seq for step in steps for message in step] == [*range(3, 3 + MESSAGES)]
    assert max(map(len, steps)) * len(WIDE_TEXT.encode()) < 1.1 * STEP_BYTES


@pytest.mark.long
@pytest.mark.parametrize("path", ["/v1/chats/{}/export", "/v1/users/me/export"])
async def test_an_export_of_long_texts_is_sent_in_steps(path, monkeypatch):
    sizes = []
    send = ClientStream.send
    monkeypatch.setattr(ClientStream, "send", lambda stream, data: sizes.append(len(data)) or send(stream, data))
    async with subscription_server() as (service, connect):
        await say_wide_texts(service)
        request = request_bytes("GET", path.format(service.chat), Authorization=f"Bearer {await service.log_in()}")
        answer = await PlainClient(connect()).ask(request)

    *records, end = map(json.loads, answer.body.splitlines())
    assert [record.get("text") for record in records].count(WIDE_TEXT) == MESSAGES
    assert end == {"type": "end", "records": len(records)}
    assert max(sizes) < 1.1 * STEP_BYTES


async def test_a_live_subscriber_reads_long_texts_in_steps_and_yields_between_them():
    async with subscription_server() as (service, _):
        subscriber = service.subscriptions.subscribe(service.bob, position=ID_MAX)
        await subscriber.read()
        await say_wide_texts(service)
        await trio.testing.wait_all_tasks_blocked()

        reads = [await subscriber.read()]
        while subscriber.has_more:
            with trio.testing.assert_checkpoints():
                reads.append(await subscriber.read())
        assert_whole_and_in_steps([[shared.message for shared in read] for read in reads])


@pytest.mark.parametrize("phase", ["scan", "search"])
async def test_a_catch_up_reads_long_texts_in_steps(phase):
    async with subscription_server() as (service, _):
        position = service.machine.last_id
        await say_wide_texts(service)

        reads = []
        while position < service.machine.last_id:
            missed = await service.do(commands.CatchUp(service.bob, position, 100, cursor=commands.Cursor(phase)))
            reads.append([event.message for event in missed.events])
            position = missed.position
        assert_whole_and_in_steps(reads)


@pytest.mark.parametrize(("limit", "is_too_large"), [(10, False), (80, True)])
async def test_a_page_of_long_texts_exceeds_a_budget_by_its_bytes(limit, is_too_large):
    async with subscription_server() as (service, _):
        for number in range(limit):
            await service.say(f"@bob {WIDE_TEXT[5:]}", txn_id=str(number))
        for query in (
            commands.ReadTimeline(service.bob, service.chat, "after", 2, limit),
            commands.ListMentions(service.bob, ID_MAX, limit),
        ):
            assert (service.machine.query(WithinBudget(query, 10**9)) == OVER_BUDGET) == is_too_large
            assert len(service.machine.query(query).items) == limit
