"""The blocking client has the same methods as the async one, and closes cleanly."""

import inspect
import threading
from functools import partial

import httpx2
import pytest
import trio

import telegraft
from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.in_memory_service import InMemoryService
from telegraft.impl.chat.commands import AskForSessions, Unchanged
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import ClientClosed
from telegraft.impl.client.sync import SyncClient
from telegraft.impl.http.header_formats import ID_MAX

PASSWORD = "correct horse"


@pytest.fixture
def client():
    with SyncClient(["http://node"], transport=httpx2.ASGITransport(create_app(InMemoryService()))) as client:
        yield client


@pytest.mark.long
def test_a_user_logs_in_and_talks(client):
    created = client.create_user("ann", password=PASSWORD)
    ann = client.log_in("ann", PASSWORD)
    assert ann.user_id == created.user_id
    chat = ann.create_chat("tea").chat_id
    assert ann.send(chat, "hello").seq == 2
    again = client.in_session(ann.token)
    ann.mark_read(chat, 1)
    assert [(one.read, one.unread) for one in again.own_chats().items] == [(1, 0)]
    for number in range(8):
        ann.send(chat, f"{number}")
    for before, limit, seqs in [
        (ID_MAX, 3, [8, 9, 10]),
        (12, 3, [8, 9, 10]),
        (9, 3, [6, 7, 8]),
        (3, 9, [1, 2]),
        (1, 9, []),
    ]:
        assert [message.seq for message in ann.read(chat, before=before, limit=limit).items] == seqs
    for around, limit, seqs in [(5, 3, [4, 5, 6]), (5, 4, [3, 4, 5, 6]), (1, 3, [1, 2, 3]), (ID_MAX, 2, [9, 10])]:
        assert [message.seq for message in ann.read(chat, around=around, limit=limit).items] == seqs
    with pytest.raises(ValueError, match="only one of after, before and around"):
        ann.read(chat, around=5, before=7)
    assert [message.text for message in again.read(chat, limit=2).items] == ["tea", "hello"]
    assert ann.edit(chat, 2, "hi there").seq == 11
    assert [message.text for message in again.read(chat, around=2, limit=2).items] == ["tea", "hi there"]
    ann.react(chat, 2, "\N{THUMBS UP SIGN}")
    ann.reply(chat, 2, "to myself")
    ann.delete(chat, 2)
    shown = [(message.kind, message.about, message.remark) for message in ann.read(chat, after=9).items]
    assert shown == [
        ("text", 0, "7"),
        ("edit", 2, ""),
        ("react", 2, "\N{THUMBS UP SIGN}"),
        ("reply", 2, "to myself"),
        ("delete", 2, ""),
    ]
    with pytest.raises(telegraft.RequestRejected, match="no-such-message"):
        ann.reply(chat, 1, "to the beginning")
    bob = client.as_user(client.create_user("bob").user_id)
    direct = ann.open_direct(bob.user_id).chat_id
    assert bob.open_direct(ann.user_id).chat_id == direct
    assert [chat.user_id for chat in bob.chats().items] == [ann.user_id]
    with pytest.raises(telegraft.RequestRejected, match="not-allowed"):
        ann.leave(direct)
    secret = ann.create_chat("secret", is_private=True).chat_id
    with pytest.raises(telegraft.RequestRejected, match="not-invited"):
        bob.join(secret)
    closed = ann.create_chat("closed later").chat_id
    assert (ann.make_private(closed).seq, ann.make_private(closed)) == (2, Unchanged(2))
    ann.delete_chat(closed)
    assert bob.mentions().items == ()
    assert [one.message.text for one in ann.search('"HI" there').items] == []  # it was deleted
    assert [(one.chat_id, one.message.remark) for one in ann.search("Myself TO").items] == [(chat, "to myself")]
    assert bob.search("myself").items == ()
    bob.set_profile(name="Bob \N{SNOWMAN}", about="<script>")
    shown = ann.user(bob.user_id)
    assert (shown.username, shown.name, shown.about) == ("bob", "Bob \N{SNOWMAN}", "<script>")
    ann.invite(secret, bob.user_id)
    bob.join(secret)
    assert [message.kind for message in bob.read(secret).items] == ["create", "private", "invite", "join"]
    ann.send(secret, "Welcome, @bob!")
    assert [(one.chat_id, one.message.text) for one in bob.mentions().items] == [(secret, "Welcome, @bob!")]
    assert [(one.unread, one.mentions) for one in bob.own_chats().items] == [(0, 0), (1, 1)]
    bot = client.in_session(ann.make_token("bot", chat_id=chat, lasts_s=60))
    assert bot.read(chat, limit=1).as_of == 14
    with pytest.raises(telegraft.RequestRejected, match="out-of-scope"):
        bot.send(chat, "beep")
    assert [session.scope for session in ann.sessions()] == ["all", "read"]
    assert [session.scope for session in ann.sessions(after=ann.sessions(limit=1)[0].session_id)] == ["read"]
    with pytest.raises(telegraft.RequestRejected, match="not-allowed"):
        bob.rename(secret, "mine")
    ann.rename(secret, "plans")
    ann.set_topic(secret, "for the summer")
    assert [(chat.name, chat.topic) for chat in bob.chats().items] == [("", ""), ("plans", "for the summer")]
    assert bob.roles(direct).owner == 0
    assert (bob.chat(direct).user_id, ann.chat(chat).name) == (ann.user_id, ann.chats().items[0].name)
    assert ann.read(chat, limit=1).items[0].sent_at.tzinfo is not None
    with pytest.raises(telegraft.RequestRejected, match="not-a-member"):
        bob.chat(chat)
    for role in ("moderator", "moderator", "member"):
        ann.give_role(secret, bob.user_id, role)
        assert bob.roles(secret).owner == ann.user_id
        assert bob.roles(secret).moderators == ((bob.user_id,) if role == "moderator" else ())
        assert bob.roles(secret, after=bob.user_id).moderators == ()
    with pytest.raises(telegraft.RequestRejected, match="not-allowed"):
        bob.remove(secret, ann.user_id)
    assert ann.remove(secret, bob.user_id).seq == 10
    assert ann.uninvite(secret, bob.user_id) == Unchanged(10)
    with pytest.raises(telegraft.RequestRejected, match="not-a-member"):
        bob.read(secret)
    with pytest.raises(ValueError, match="boss"):
        ann.give_role(secret, bob.user_id, "boss")
    useless = bob.create_chat("useless").chat_id
    bob.send(useless, "a word")
    with pytest.raises(telegraft.RequestRejected, match="not-allowed"):
        ann.delete_chat(useless)
    bob.delete_chat(useless)
    with pytest.raises(telegraft.RequestRejected, match="unknown-chat"):
        bob.read(useless)
    bob.forget_messages()
    bob.set_password("", PASSWORD)
    bob.close_account(PASSWORD)
    assert client.find_user("bob") is None
    with pytest.raises(telegraft.RequestRejected, match="username-taken"):
        client.create_user("bob")
    ann.log_out()
    with pytest.raises(telegraft.RequestRejected, match="session-ended"):
        again.chats()


@pytest.mark.long
def test_the_secret_of_a_new_cluster_makes_its_first_administrator():
    service = InMemoryService()
    trio.run(partial(service.execute, AskForSessions(digest_of("the secret")), timeout_s=1))
    with SyncClient(["http://node"], transport=httpx2.ASGITransport(create_app(service))) as client:
        created = client.create_user("ann", password=PASSWORD)
        ann = client.in_session(client.log_in("ann", PASSWORD).token)
        assert (ann.user_id, ann.me().user_id, ann.me().username) == (None, created.user_id, "ann")
        with pytest.raises(telegraft.RequestRejected, match="wrong-claim"):
            ann.claim_administration("another secret")
        ann.claim_administration("the secret")
        ann.set_registration(False)
        with pytest.raises(telegraft.RequestRejected, match="registration-closed"):
            client.create_user("bob", password=PASSWORD)


def test_closed_client_raises_an_error(client):
    other = client.as_user(7)
    client.close()
    client.close()
    with pytest.raises(ClientClosed):
        other.chats()
    assert not [thread for thread in threading.enumerate() if thread.name == "telegraft client"]


def test_sync_client_has_every_operation():
    for name, operation in vars(Client).items():
        if not name.startswith("_") and name != "aclose":
            twin = getattr(SyncClient, name)
            assert not inspect.iscoroutinefunction(twin)
            assert twin.__doc__
            assert inspect.signature(twin).parameters.keys() >= inspect.signature(operation).parameters.keys()
