"""The client recovers promptly from a fault at any point while others write, and loses or repeats nothing."""

import json
from functools import partial
from io import BytesIO
from random import Random

import pytest
import trio

from telegraft.dev.sizes import sampled
from telegraft.impl.chat import commands
from telegraft.impl.client.errors import NotDone, TelegraftError
from telegraft.impl.client.files import downloads
from telegraft.impl.client.tests.interleaving import FAULTS, FAULTS_OF_REQUESTS, Schedule, play

pytestmark = pytest.mark.long

DATA = Random(1).randbytes(commands.CHUNK_BYTES + 100)
TEXTS = ["one", "two", "three"]


def ids_of(messages):
    return [message.message_id for message in messages]


def sent_by_ann(cluster):
    return [one for one in cluster.log(cluster.chat) if one.kind == "text" and one.author == cluster.service.ann]


async def collect(cluster, iterator):
    items = []
    while (item := await cluster.persist(anext, iterator, None)) is not None:
        items.append(item)
    return items


async def subscribe(cluster, *, backlog, since=0, is_filtered=False):
    chats = [cluster.chat] if is_filtered else [cluster.chat, cluster.other_chat]
    await cluster.write(backlog)
    events = cluster.ann.events(since, chat_id=cluster.chat if is_filtered else 0)
    received = []

    async def catch_up():
        while len(received) < len(expected := [one for one in ids_of(cluster.log(*chats)) if one > start]):
            received.append((await cluster.persist(anext, events)).message.message_id)
            assert received == expected[: len(received)]
            assert events.position == received[-1]

    try:
        before = cluster.service.machine.last_id
        start = await cluster.persist(events.begin)
        if since is None:
            assert before <= start <= cluster.service.machine.last_id
        else:
            assert start == since

        await catch_up()
        await cluster.write(2)  # anything that the stream repeats comes before these
        await catch_up()
    finally:
        await events.aclose()


async def send_one(cluster, text, **options):
    try:
        return await cluster.ann.send(cluster.chat, text, txn_id=text, **options)
    except NotDone:
        assert text not in [message.text for message in sent_by_ann(cluster)]
        raise


def assert_posted_once(cluster, replies):
    posted = [(reply.seq, text) for text, reply in replies.items()]
    assert [(message.seq, message.text) for message in sent_by_ann(cluster)] == sorted(posted)


async def send(cluster):
    assert_posted_once(cluster, {"one": await cluster.persist(send_one, cluster, "one")})


async def send_all(cluster, call):
    """Send ``TEXTS`` with a function that returns the outcome of each."""

    async def attempt():
        outcomes = dict(zip(TEXTS, await call(), strict=True))
        for message in sent_by_ann(cluster):
            assert not isinstance(outcomes[message.text], NotDone)
        for outcome in outcomes.values():
            if isinstance(outcome, TelegraftError):
                raise outcome
        return outcomes

    assert_posted_once(cluster, await cluster.persist(attempt))


async def send_batch(cluster):
    await send_all(cluster, partial(cluster.ann.send_many, [(cluster.chat, text) for text in TEXTS], txn_ids=TEXTS))


async def send_concurrently(cluster):
    outcomes = {}

    async def record(text):
        try:
            outcomes[text] = await send_one(cluster, text)
        except TelegraftError as error:
            outcomes[text] = error

    async def gather():
        async with trio.open_nursery() as nursery:
            for text in TEXTS:
                nursery.start_soon(record, text)
        return [outcomes[text] for text in TEXTS]

    await send_all(cluster, gather)


async def transfer_file(cluster):
    reply = await cluster.persist(partial(send_one, cluster, "one", files=[("a.bin", DATA)]))
    assert_posted_once(cluster, {"one": reply})

    (file,) = sent_by_ann(cluster)[0].files
    assert b"".join(await collect(cluster, cluster.ann.download(cluster.chat, file))) == DATA


async def page_forward(cluster):
    await cluster.write(4)
    before = cluster.log(cluster.chat)
    found = await collect(cluster, cluster.ann.iter_messages(cluster.chat, page_size=3))
    assert len(found) >= len(before)
    assert ids_of(found) == ids_of(cluster.log(cluster.chat))[: len(found)]


async def page_backward(cluster):
    await cluster.write(3)
    found = await collect(cluster, cluster.ann.iter_mentions(page_size=2))
    mentions = [message for message in cluster.log(cluster.chat, cluster.other_chat) if message.kind == "text"]
    assert len(found) >= 3
    assert ids_of(one.message for one in reversed(found)) == ids_of(mentions)[: len(found)]


async def export(cluster):
    async def attempt():
        file = BytesIO()
        try:
            count = await cluster.ann.export_chat(cluster.chat, file)
        except NotDone:
            if not file.getvalue() and cluster.points[-1] != "body":
                raise
            file = BytesIO()  # an export that has begun is not resumed
            count = await cluster.ann.export_chat(cluster.chat, file)
        return count, [json.loads(line) for line in file.getvalue().splitlines()]

    await cluster.write(4)
    before = cluster.log(cluster.chat)
    count, (*records, end) = await cluster.persist(attempt)
    assert (end["type"], count) == ("end", len(records))

    found = [int(record["message_id"]) for record in records if record["type"] == "message"]
    assert len(found) >= len(before)
    assert found == ids_of(cluster.log(cluster.chat))[: len(found)]


PROGRAMS = {
    "live subscription": partial(subscribe, backlog=0, since=None),
    "short gap": partial(subscribe, backlog=1),
    "long gap in one chat": partial(subscribe, backlog=12, is_filtered=True),
    "send": send,
    "batch": send_batch,
    "concurrent sends": send_concurrently,
    "file": transfer_file,
    "pages forward": page_forward,
    "pages backward": page_backward,
    "export": export,
}


@pytest.fixture(params=PROGRAMS)
def program(request, monkeypatch):
    monkeypatch.setattr(downloads, "RANGE_BYTES", commands.CHUNK_BYTES)
    return PROGRAMS[request.param]


async def schedules_with(fault, program):
    """Return a schedule for each point at which the fault can strike."""
    points = await play(program, Schedule())
    assert points
    possible = [at for at, kind in enumerate(points) if kind == "request" or fault not in FAULTS_OF_REQUESTS]
    return [Schedule(fault, at) for at in possible]


@sampled("subscription-1", "gap-1", "chat-1", "-11")
@pytest.mark.parametrize("burst", [1, 11])
async def test_write_at_any_point_is_neither_lost_nor_repeated(program, burst, autojump_clock):
    for at in range(len(await play(program, Schedule()))):
        await play(program, Schedule(writes_at=[at], burst=burst))


@sampled(
    "-crash",
    *("short gap-", "send-"),
    *("live subscription-silence", "file-silence", "export-silence", "batch-outage", "pages forward-outage"),
    *("long gap in one chat-cancellation", "concurrent sends-cancellation", "file-cancellation"),
    *("concurrent sends-rate limit", "pages backward-rate limit", "batch-not done", "export-not done"),
    *("batch-unknown", "concurrent sends-unknown", "file-unknown"),
)
@pytest.mark.parametrize("fault", FAULTS)
async def test_fault_at_any_point_is_overcome_while_others_write(program, fault, autojump_clock):
    for schedule in await schedules_with(fault, program):
        await play(program, schedule._replace(writes_at=range(schedule.fault_at, schedule.fault_at + 3)))


@sampled("short gap-crash")
@pytest.mark.parametrize("fault", FAULTS)
async def test_fault_at_any_point_is_overcome_with_a_write_at_any_later_point(program, fault, autojump_clock):
    for schedule in await schedules_with(fault, program):
        for at in range(schedule.fault_at, len(await play(program, schedule))):
            await play(program, schedule._replace(writes_at=[at]))
