"""Subscribers on nodes that crash, are partitioned and take snapshots, with and without injected bugs."""

import re
from contextlib import suppress
from random import Random
from types import SimpleNamespace

import pytest
import trio

from telegraft.dev.seed_search import seeds_from
from telegraft.dev.sizes import sampled
from telegraft.harness.chat.workloads.revoked_subscribers import SessionSubscriber
from telegraft.harness.chat.workloads.subscribers import Subscriber, Subscribers, first_wrong_delivery, missing_delivery
from telegraft.impl.api.tests.subscription_server import subscription_server
from telegraft.impl.chat.commands import (
    CreateUser,
    EndSession,
    Event,
    Invite,
    Join,
    Leave,
    LogIn,
    MakePrivate,
    Manage,
    Message,
    Messages,
    ReadMessages,
    Rejected,
    Send,
    SetPassword,
)
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.chat.subscriptions import subscriber as listener_module
from telegraft.impl.chat.subscriptions.dispatcher import Dispatcher
from telegraft.impl.chat.subscriptions.subscriber import Ended
from telegraft.impl.client.client import Client
from telegraft.impl.client.credentials import session_of
from telegraft.impl.client.errors import RequestRejected
from telegraft.impl.http.header_formats import token_of
from telegraft.impl.node.service import NotDone, OutcomeUnknown
from telegraft.impl.node.tests.chatting import OFTEN, chatting, readable
from telegraft.impl.node.tests.scripted_cluster import ask
from telegraft.impl.runtime.limits import Limits
from telegraft.model_checks.mutants import Bug, Replacement, injected
from telegraft.model_checks.mutants.node import SUBSCRIPTION_BUGS as BUGS

LOG = [
    Message(1, 10, "create", 1, "t", "tea"),
    Message(2, 11, "join", 2, "t", ""),
    Message(3, 12, "text", 1, "t1", "a"),
    Message(4, 13, "text", 1, "t2", "b"),
    Message(5, 14, "leave", 2, "t", ""),
    Message(6, 15, "text", 1, "t3", "c"),
    Message(7, 16, "join", 2, "t4", ""),
    Message(8, 17, "text", 1, "t4", "d"),
]


def text_of(wrong):
    return wrong.text if wrong else ""


def delivery_error(*arguments):
    return text_of(first_wrong_delivery(*arguments))


@pytest.mark.parametrize(
    ("seqs", "wrong"),
    [
        ([2, 3, 4, 5, 7, 8], ""),
        ([2, 3, 5, 7, 8], ""),  # it was away when the user left
        ([7, 8], ""),
        ([2, 4], "those in between were lost"),
        ([8], "those in between were lost"),
        ([2, 3, 3], "twice"),
        ([2, 3, 2], "twice"),
        ([2, 3, 4, 5, 6], "not a member"),
        ([1], "not a member"),
    ],
)
def test_deliveries_are_compared_with_the_log(seqs, wrong):
    found = delivery_error([Event(9, LOG[seq - 1]) for seq in seqs], 2, {9: LOG})
    assert wrong in found if wrong else not found


def test_a_message_that_was_never_posted_is_found():
    assert "does not match the log" in delivery_error([Event(9, Message(2, 11, "join", 2, "t", "x"))], 2, {9: LOG})
    assert "does not match the log" in delivery_error([Event(8, LOG[1])], 2, {9: LOG})


@pytest.mark.parametrize(
    ("kind", "text", "erased"),
    [("text", "a", ""), ("reply", "2 a", "2 "), ("edit", "2 a", "2 "), ("react", "2 👍", "2 ")],
)
def test_a_text_may_be_deleted_after_its_delivery_but_not_before(kind, text, erased):
    whole, deleted = (Message(3, 12, kind, 1, "t1", one) for one in (text, erased))
    assert not delivery_error([Event(9, LOG[1]), Event(9, whole)], 2, {9: [*LOG[:2], deleted]})
    assert "does not match the log" in delivery_error([Event(9, LOG[1]), Event(9, deleted)], 2, {9: [*LOG[:2], whole]})


def test_the_label_of_a_bot_is_erased_with_its_text():
    delivered = [Event(9, LOG[1]), Event(9, Message(3, 12, "text", 1, "t1", "alert", bot="monitor"))]
    assert not delivery_error(delivered, 2, {9: [*LOG[:2], Message(3, 12, "text", 1, "t1", "", bot="webhook")]})
    assert delivery_error(delivered, 2, {9: [*LOG[:2], Message(3, 12, "text", 1, "t1", "")]})


class GrowingChat:
    """The client of user 2. Chat 9 gains a message after each read, and chat 8 is deleted just after it is listed."""

    user_id = 2
    length = 2

    async def chats(self):
        return SimpleNamespace(items=[SimpleNamespace(chat_id=8), SimpleNamespace(chat_id=9)])

    async def read(self, chat_id, **_):
        if chat_id == 8:
            raise RequestRejected(Rejected("unknown-chat", 0), attempts=1, node=1)
        self.length += 1
        return Messages(tuple(LOG[: self.length]), self.length)


@pytest.mark.parametrize(("seqs", "wrong"), [([2, 3, 4], ""), ([2, 4], "lost"), ([2, 3, 4, 5], "does not match")])
async def test_guests_may_write_and_delete_while_deliveries_are_compared(seqs, wrong):
    received = [Event(8, Message(1, 5, "create", 2, "t", "gone")), *(Event(9, LOG[seq - 1]) for seq in seqs)]
    subscribers = Subscribers([Subscriber(GrowingChat(), Random(0), [], received=received)])

    assert not await subscribers.compare({}, has_guests=lambda: True)
    assert wrong in subscribers.violation if wrong else not subscribers.violation
    assert subscribers.unread_chats == {8}


def test_a_subscriber_must_catch_up():
    assert missing_delivery([Event(9, LOG[6])], 2, {9: LOG}) == "user 2 did not receive message 8 of chat 9"
    assert not missing_delivery([Event(9, LOG[7])], 2, {9: LOG})


# --- whole nodes -----------------------------------------------------------------------------------------------------


async def follow(cluster, user, received, random):
    """As a client does it: at any node that is up, with nothing but the position."""
    while True:
        node_id = random.choice(sorted(cluster.nodes))
        subscriber = cluster.nodes[node_id].subscriptions.subscribe(
            user, position=received[-1].message.message_id if received else 0
        )

        async def read(subscriber=subscriber):
            while True:
                received.extend(Event(event.chat_id, event.message) for event in await subscriber.read())
                await readable(subscriber)

        with trio.move_on_after(random.uniform(0.1, 2.0)):
            try:
                await cluster.while_up(node_id, read)
            except Ended, NotDone, OutcomeUnknown:
                await trio.sleep(0.1)
        subscriber.close()


async def disturb(cluster, random):
    """Nodes crash, start again, and are cut off, a majority being there at any time."""
    while True:
        victim = random.randint(1, 3)
        if random.random() < 0.5:
            with trio.CancelScope(shield=True):
                await cluster.crash(victim)
            await trio.sleep(random.uniform(0.1, 3.0))
            await cluster.start(victim)
        else:
            cluster.isolate(victim)
            await trio.sleep(random.uniform(0.1, 3.0))
            cluster.heal()
        await trio.sleep(random.uniform(0.1, 2.0))


async def kill_before_delivery(cluster, random):
    """Nodes are killed when they have applied a message, and before any subscriber gets it."""
    while True:
        victim = random.randint(1, 3)
        applied = trio.Event()

        def tell_nobody(applied=applied):
            applied.set()
            return ()

        cluster.nodes[victim].subscriptions.dispatch = tell_nobody
        with trio.CancelScope(shield=True):
            with trio.move_on_after(1):
                await applied.wait()
            await cluster.crash(victim)
        await trio.sleep(random.uniform(0.1, 1.0))
        await cluster.start(victim)
        await trio.sleep(random.uniform(0.1, 1.0))


def in_public(chat, guest, step):
    """The guest joins the chat, and leaves it."""
    return (Join, Leave)[step % 2](guest, chat.chat, f"m{step}")


def in_private(chat, guest, step):
    """The host makes the chat private. It invites the guest, who joins, and removes it."""
    host, txn_id = chat.user, f"m{step}"
    if step == 0:
        return MakePrivate(host, chat.chat, txn_id)
    return (
        Manage(host, chat.chat, txn_id, "remove", guest),
        Invite(host, chat.chat, txn_id, guest),
        Join(guest, chat.chat, txn_id),
    )[step % 3]


async def talk(chat, guest, random, move):
    """The host talks, and the guest comes and goes."""
    for number in range(80):
        command = Send(chat.user, chat.chat, f"s{number}", f"{number}")
        if number % 7 == 0:
            command = move(chat, guest, number // 7)
        with suppress(NotDone, OutcomeUnknown):
            await chat.cluster.request(random.choice(sorted(chat.cluster.nodes)), command, 1.0)
        await trio.sleep(random.uniform(0, 0.1))


async def wrong_streams(folder, seed, disturb=disturb, move=in_public):
    """Return the delivery errors of two users."""
    limits = Limits(queue_events=3, read_events=5)  # subscribers fall behind all the time
    async with chatting(folder, seed=seed, limits=limits, **OFTEN) as chat:
        cluster, random = chat.cluster, Random(seed)
        guest = (await ask(chat.leader, CreateUser("t", "bob"))).user_id
        received = {chat.user: [], guest: []}
        async with trio.open_nursery() as nursery:
            for user, events in received.items():
                nursery.start_soon(follow, cluster, user, events, random)
            async with trio.open_nursery() as disturbed:
                disturbed.start_soon(disturb, cluster, random)
                await talk(chat, guest, random, move)
                disturbed.cancel_scope.cancel()
            for node_id in {1, 2, 3} - set(cluster.nodes):
                await cluster.start(node_id)
            cluster.heal()
            await cluster.settled()
            log = (await ask(await cluster.leader(), ReadMessages(chat.user, chat.chat, 0, 10_000))).items
            logs = {chat.chat: log}
            with trio.move_on_after(20):
                while any(missing_delivery(events, user, logs) for user, events in received.items()):
                    await trio.sleep(0.1)
            nursery.cancel_scope.cancel()
        assert len(log) > 50
        return [
            found
            for user, events in received.items()
            if (found := delivery_error(events, user, logs) or missing_delivery(events, user, logs))
        ]


@pytest.mark.long
async def test_subscribers_receive_every_message_under_node_faults(tmp_path, virtual_clock):
    assert await wrong_streams(tmp_path, 1) == []


@pytest.mark.long
async def test_crash_before_notifying_subscribers_loses_no_message(tmp_path, virtual_clock):
    assert await wrong_streams(tmp_path, 1, kill_before_delivery, in_private) == []


def _hasty(catch_up):
    async def wrong(self, limit):
        self._has_begun = True
        return await catch_up(self, limit)

    return wrong


MAX_SEEDS = 5
"""Within which a bug has to show."""

ANSWERS_FROM_THE_PAST = Bug(
    "answers-from-the-past",
    "a node that is behind does not wait: it takes the position for one that it does not know",
    replaces=(Replacement(listener_module.Subscriber, "_catch_up", _hasty),),
)


@pytest.mark.long
@sampled("doubled")
@pytest.mark.parametrize(
    ("bug", "what"),
    [
        (BUGS["lost-at-reconnect"], "after message [0-9]+: those in between were lost"),
        (BUGS["doubled-after-snapshot"], "twice or out of order"),
        (BUGS["shown-after-removal"], "which was posted while the user was not a member"),
        (ANSWERS_FROM_THE_PAST, ""),
    ],
    ids=["lost-at-reconnect", "doubled-after-snapshot", "shown-after-removal", "answers-from-the-past"],
)
async def test_an_injected_bug_is_found_and_named(bug, what, tmp_path, virtual_clock):
    found = []
    with injected(bug):
        for seed in range(1, MAX_SEEDS + 1):
            if not found:
                (folder := tmp_path / str(seed)).mkdir()
                found = await wrong_streams(folder, seed)
    assert re.search(
        f"user [0-9]+ (received|did not receive) message [0-9]+ of chat [0-9]+.*{what}", " ".join(found)
    ), found


async def on_a_socket(seconds):
    """Return what a subscriber received on a WebSocket, and any violation of its credits."""
    async with subscription_server() as (service, connect):

        async def connect_to(url):
            return connect()

        await service.say(*map(str, range(30)))
        client = Client(["http://node"], user_id=service.bob)
        listening = Subscriber(client, Random(1), ["http://node"], connect=connect_to)
        with trio.move_on_after(seconds):
            await listening.subscribe("socket")
        return [event.message.text for event in listening.received], text_of(listening.forbidden)


async def test_websocket_delivers_no_message_without_a_credit(autojump_clock):
    texts, wrong = await on_a_socket(60)
    assert (texts[1:], wrong) == ([str(number) for number in range(30)], "")
    with injected(BUGS["credits-ignored"]):
        _, wrong = await on_a_socket(60)
    assert re.fullmatch("user [0-9]+ received message [0-9]+ of chat [0-9]+ without a credit for it", wrong)


class SessionsOfBob:
    """Sessions at the node of ``subscription_server``."""

    def __init__(self, service):
        self._service = service

    async def log_in(self):
        secret = "x" * 43
        opened = await self._service.do(LogIn(self._service.bob, "hash", digest_of(secret), ""))
        return Client(["http://node"], user_id=self._service.bob, token=token_of(opened.session_id, secret))

    async def end(self, session):
        await self._service.do(EndSession(self._service.bob, session_of(session.token)))

    async def newest(self):
        return self._service.machine.last_id


async def in_sessions(seed):
    """A subscriber in sessions that end, on WebSockets, while another user talks."""
    async with subscription_server() as (service, connect):

        async def connect_to(url):
            return connect()

        await service.do(SetPassword(service.bob, "", "hash"))
        client = Client(["http://node"], user_id=service.bob)
        listening = SessionSubscriber(
            client, Random(seed), ["http://node"], connect=connect_to, sessions=SessionsOfBob(service)
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(listening.run)
            for number in range(200):
                await service.say(str(number))
                await trio.sleep(0.1)
            await trio.sleep(5)
            nursery.cancel_scope.cancel()
        logs = {service.chat: await service.log()}
        assert listening.sessions_ended > 1
        return text_of(listening.forbidden), delivery_error(listening.received, service.bob, logs) or missing_delivery(
            listening.received, service.bob, logs
        )


@pytest.mark.long
async def test_ended_session_receives_no_later_message(monkeypatch, autojump_clock):
    monkeypatch.setattr(
        "telegraft.harness.chat.workloads.subscribers.TRANSPORTS", ("socket",)
    )  # the others need a network
    assert await in_sessions(1) == ("", "")
    with injected(BUGS["heard-after-log-out"]):
        for seed in seeds_from(1, MAX_SEEDS):
            violation, _ = await in_sessions(seed)
            if violation:
                break
    received = "user [0-9]+ received message [0-9]+ of chat [0-9]+"
    assert re.fullmatch(f"{received} in a session that had ended before the message was posted", violation)


async def wrong_after_a_snapshot(folder):
    """Return the delivery error of a subscriber whose node caught up by snapshot, after it has reconnected."""
    async with chatting(folder, snapshot_entries=100_000, snapshot_bytes=20_000, keep_entries=5) as chat:
        behind = chat.followers[0]
        node, received = chat.cluster.nodes[behind], []

        async def read():
            subscriber = node.subscriptions.subscribe(
                chat.user, position=received[-1].message.message_id if received else 0
            )
            while True:
                received.extend(Event(event.chat_id, event.message) for event in await subscriber.read())
                await readable(subscriber)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(read)
            await chat.send(chat.leader, "before")
            await chat.cluster.settled()
            chat.cluster.drop_messages_of(behind)
            for number in range(60):
                await chat.send(chat.leader, f"{number} {'x' * 1000}")
            chat.cluster.heal()
            await chat.cluster.settled()
            await chat.send(chat.leader, "after")
            await chat.cluster.settled()
            await trio.sleep(0.1)
            nursery.cancel_scope.cancel()
        with trio.move_on_after(0.1):  # it comes back
            await read()
        assert node.statistics().applier.restored
        logs = {chat.chat: (await ask(chat.leader, ReadMessages(chat.user, chat.chat, 0, 100))).items}
        return delivery_error(received, chat.user, logs) or missing_delivery(received, chat.user, logs)


@pytest.mark.long
async def test_subscriber_loses_no_message_when_a_snapshot_is_installed(tmp_path, virtual_clock):
    assert not await wrong_after_a_snapshot(tmp_path)


@pytest.mark.long
async def test_a_subscriber_that_overlooks_a_snapshot_is_found(tmp_path, monkeypatch, virtual_clock):
    monkeypatch.setattr(Dispatcher, "resync", lambda self: None)
    assert "those in between were lost" in await wrong_after_a_snapshot(tmp_path)
