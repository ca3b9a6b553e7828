"""Who is there and who is typing, as complete nodes tell it to each other and to their subscribers."""

import msgspec
import pytest
import trio

from telegraft.impl.chat.commands import CreateUser, Join, Leave, Send
from telegraft.impl.chat.subscriptions import presence
from telegraft.impl.chat.subscriptions.chat_presence import ChatPresence
from telegraft.impl.chat.subscriptions.presence import PresenceReport
from telegraft.impl.http.header_formats import ID_MAX
from telegraft.impl.node.tests.chatting import chatting
from telegraft.impl.node.tests.scripted_cluster import ask


class Listening:
    """Somebody with a stream at one node."""

    def __init__(self, cluster, node_id, user, *, wants_presence=False):
        self.subscriptions = cluster.nodes[node_id].subscriptions
        self.told = []
        self.scope = trio.CancelScope()
        self._subscriber = self.subscriptions.subscribe(user, position=ID_MAX, wants_presence=wants_presence)

    async def run(self):
        subscriber = self._subscriber
        with self.scope:
            while True:
                while subscriber.is_readable:
                    await subscriber.read()
                self.told.extend(subscriber.presence_updates.values())
                subscriber.presence_updates = {}
                woken = trio.Event()
                subscriber.wake = woken.set
                await woken.wait()
        subscriber.close()


@pytest.mark.long
async def test_presence_is_gathered_from_all_nodes(tmp_path, virtual_clock, monkeypatch):
    for name, seconds in (("REPORT_EXPIRY_S", 6.0), ("REPEAT_S", 3.0), ("GRACE_S", 2.0), ("TYPING_S", 4.0)):
        monkeypatch.setattr(presence, name, seconds)
    async with chatting(tmp_path) as chat, trio.open_nursery() as nursery:
        cluster, ann = chat.cluster, chat.user
        bob, cid = [(await ask(chat.leader, CreateUser(name, name))).user_id for name in ("bob", "cid")]
        await ask(chat.leader, Join(bob, chat.chat, "t1"))
        await cluster.settled()

        async def listen(node_id, user, **options):
            found = Listening(cluster, node_id, user, **options)
            nursery.start_soon(found.run)
            await trio.sleep(2.5)
            return found

        def told(here, typing=()):
            return ChatPresence(chat.chat, tuple(here), tuple(typing))

        of_ann = await listen(1, ann, wants_presence=True)
        of_cid = await listen(3, cid, wants_presence=True)
        of_bob = await listen(2, bob)
        assert of_ann.told == [told([ann]), told([ann, bob])]
        assert of_cid.told == of_bob.told == []

        of_ann.told.clear()
        for user in (bob, cid):
            cluster.nodes[3].subscriptions.presence.set_typing(chat.chat, user)
        await trio.sleep(2.5)
        assert of_ann.told == [told([ann, bob], [bob])]
        await trio.sleep(presence.TYPING_S)
        assert of_ann.told.pop() == told([ann, bob])
        cluster.nodes[3].subscriptions.presence.set_typing(chat.chat, bob)
        await trio.sleep(2.5)
        await ask(chat.leader, Send(bob, chat.chat, "t2", "hello"))
        await trio.sleep(2.5)
        assert of_ann.told[-2:] == [told([ann, bob], [bob]), told([ann, bob])]

        of_bob.scope.cancel()  # his client moves to another node
        await trio.sleep(1)
        of_ann.told.clear()
        of_bob = await listen(3, bob)
        assert of_ann.told == []
        of_bob.scope.cancel()
        await trio.sleep(presence.GRACE_S + 2.5)
        assert of_ann.told == [told([ann])]

        await listen(2, bob)
        await cluster.crash(2)
        await trio.sleep(presence.REPORT_EXPIRY_S - presence.REPEAT_S - 1)
        assert of_ann.told[-1] == told([ann, bob])
        await trio.sleep(presence.REPORT_EXPIRY_S)
        assert of_ann.told[-1] == told([ann])

        await ask(await cluster.leader(), Leave(ann, chat.chat, "t3"))
        await trio.sleep(0.5)
        assert of_ann.told.pop() == told([]), "not even she"
        of_ann.told.clear()
        await listen(3, bob)
        assert of_ann.told == []
        nursery.cancel_scope.cancel()


@pytest.mark.long
async def test_presence_is_not_broadcast_without_subscribers(tmp_path, virtual_clock):
    async with chatting(tmp_path) as chat, trio.open_nursery() as nursery:
        payload = []
        for node in chat.cluster.nodes.values():
            node.subscriptions.presence.broadcast = payload.append
        nursery.start_soon(Listening(chat.cluster, 1, chat.user).run)
        await trio.sleep(presence.REPEAT_S + 2)
        assert not payload
        curious = Listening(chat.cluster, 2, chat.user, wants_presence=True)
        nursery.start_soon(curious.run)
        await trio.sleep(presence.REPEAT_S + 2)
        assert len(payload) == 2, "once, and again after a while"
        curious.scope.cancel()
        await trio.sleep(1)
        payload.clear()
        await trio.sleep(presence.REPEAT_S + 2)
        assert not payload
        nursery.cancel_scope.cancel()


@pytest.mark.long
async def test_a_large_chat_is_left_out(tmp_path, virtual_clock, monkeypatch):
    monkeypatch.setattr(presence, "LARGE_CHAT", 1)
    async with chatting(tmp_path) as chat, trio.open_nursery() as nursery:
        listening = Listening(chat.cluster, 1, chat.user, wants_presence=True)
        nursery.start_soon(listening.run)
        await trio.sleep(3)
        assert listening.told.pop() == ChatPresence(chat.chat, (chat.user,), ())
        bob = (await ask(chat.leader, CreateUser("bob", "bob"))).user_id
        await ask(chat.leader, Join(bob, chat.chat, "t"))
        chat.leader.subscriptions.presence.set_typing(chat.chat, bob)
        await trio.sleep(3)
        assert not listening.told
        nursery.cancel_scope.cancel()


@pytest.mark.long
@pytest.mark.parametrize("payload", [b"", b"\xc1", msgspec.msgpack.encode([1, 2]), b"\x91" * 5000])
async def test_an_invalid_report_is_ignored(payload, tmp_path, virtual_clock):
    async with chatting(tmp_path, count=1) as chat:
        known = chat.leader.subscriptions.presence
        known.receive_report(2, payload)
        known.receive_report(2, msgspec.msgpack.encode(PresenceReport(False, (1,), ())))
        await trio.sleep(3)


@pytest.mark.long
async def test_the_grace_period_begins_when_the_stream_closes_and_not_at_the_last_round(tmp_path, virtual_clock):
    online = []
    async with chatting(tmp_path, count=1) as chat:
        subscriptions = chat.leader.subscriptions
        known = subscriptions.presence
        known.broadcast = lambda text: online.append(msgspec.msgpack.decode(text, type=PresenceReport).here)
        subscriber = subscriptions.subscribe(chat.user, position=ID_MAX)
        known.receive_report(2, msgspec.msgpack.encode(PresenceReport(True, (), ())))
        await trio.sleep(0.9 * presence.ROUND_S)
        subscriber.close()

        await trio.sleep(presence.GRACE_S)
        assert online == [(chat.user,)]
        await trio.sleep(presence.ROUND_S)
        assert online == [(chat.user,), ()]


async def test_the_number_of_typing_users_is_limited(tmp_path, virtual_clock, monkeypatch):
    monkeypatch.setattr(presence, "MAX_TYPING", 2)
    payload = []
    async with chatting(tmp_path, count=1) as chat:
        known = chat.leader.subscriptions.presence
        known.broadcast = lambda text: payload.append(msgspec.msgpack.decode(text, type=PresenceReport))
        for user in (5, 6, 7, 5):
            known.set_typing(1, user)
        known.receive_report(2, msgspec.msgpack.encode(PresenceReport(True, (), ())))
        await trio.sleep(1)
    assert payload[0].typing == ((1, 5), (1, 6))
