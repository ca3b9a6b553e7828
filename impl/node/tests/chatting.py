"""Sets up a chat on a simulated cluster, for tests of complete nodes."""

from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

import trio

from telegraft.harness.simulation.cluster.machines import START_MS
from telegraft.impl.chat.commands import (
    CreateChat,
    CreateUser,
    LogIn,
    Posted,
    ReadMessages,
    Register,
    Send,
    WriteInSession,
    decode_command,
    decode_reply,
    encode_command,
    encode_reply,
)
from telegraft.impl.chat.node.node import ChatNode
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.node.membership.member_versions import OLDEST_PEER_SCHEMA
from telegraft.impl.node.state_machine import Application
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster, ask
from telegraft.impl.runtime.formats import OLDEST_PEER_FORMAT

OFTEN: dict[str, Any] = {"snapshot_entries": 40, "keep_entries": 5}
"""Settings under which a node takes snapshots all the time, and keeps next to nothing of its log."""

SESSION_SECRET = "s" * 43


@dataclass
class Chat:
    """One user and its chat. ``send`` uses a message's text as its transaction id."""

    cluster: ScriptedCluster
    leader: ChatNode
    """The one that led when the chat was made."""
    user: int
    chat: int
    session: int = 0
    """In which ``signed``, ``new_message`` and ``post`` write, if the user has logged in."""
    messages: int = 0

    @property
    def leader_id(self):
        return self.leader.config.node_id

    @property
    def followers(self):
        """The ids of the others that run."""
        return [node_id for node_id in self.cluster.nodes if node_id != self.leader_id]

    @property
    def query(self):
        """All messages but the first, which is the creation of the chat."""
        return ReadMessages(self.user, self.chat, after=1, limit=100_000)

    def signed(self, write):
        return WriteInSession(self.session, write) if self.session else write

    def new_message(self, text="tea"):
        self.messages += 1
        return self.signed(Send(self.user, self.chat, f"t-new-{self.messages}", text))

    async def post(self, text="tea"):
        """Commit a new message through whichever node leads, and return its id."""
        return (await self.cluster.commit(self.new_message(text))).message_id

    async def send(self, node, text, timeout_s=3.0):
        reply = await ask(node, Send(self.user, self.chat, text[:100], text), timeout_s)
        assert isinstance(reply, Posted)
        return reply

    async def send_many(self, node, prefix, count):
        """Send messages one after another; returns their texts."""
        texts = [f"{prefix}{number}" for number in range(count)]
        for text in texts:
            await self.send(node, text)
        return texts

    async def date_error_s(self, node):
        """Send a message, and return by how many seconds it is dated ahead of the true time."""
        posted = await self.send(node, f"after {node.status().last_index}")
        true_s = START_MS / 1000 + trio.current_time()
        (message,) = (await ask(node, ReadMessages(self.user, self.chat, posted.seq - 1, 1))).items
        return round(message.sent_at.timestamp() - true_s)

    async def texts(self, node, timeout_s=3.0, consistency="linearizable"):
        """All that was sent, as this node reads it."""
        reply = await node.execute(self.query, timeout_s=timeout_s, consistency=consistency)
        return [message.text for message in reply.items]


LAST_RELEASE = {"format": OLDEST_PEER_FORMAT, "schema": OLDEST_PEER_SCHEMA}
"""What a node of the oldest release that can be a peer announces."""


async def readable(subscriber):
    """Wait until a subscriber may have something to read."""
    while not subscriber.is_readable:
        woken = trio.Event()
        subscriber.wake = woken.set
        await woken.wait()


async def open_chat(cluster):
    """A user and a chat, made through the leader."""
    leader = await cluster.leader()
    user = (await ask(leader, CreateUser("t-user", "ann"))).user_id
    return Chat(cluster, leader, user, (await ask(leader, CreateChat(user, "t-chat", "tea"))).chat_id)


async def open_chat_in_session(cluster):
    """A user with a password, its session and its chat. The leader may change meanwhile."""
    user = (await cluster.commit(Register("t-user", "ann", "hash"), is_forwarded=True)).user_id
    session = (await cluster.commit(LogIn(user, "hash", digest_of(SESSION_SECRET), ""))).session_id
    created = await cluster.commit(WriteInSession(session, CreateChat(user, "t-chat", "tea")))
    return Chat(cluster, await cluster.leader(), user, created.chat_id, session)


@asynccontextmanager
async def chatting(folder, count=3, seed=1, *, logs_in=False, release=None, **settings):
    """A cluster that runs until the block ends, at rest, with a chat. Every machine begins with this ``release``."""
    cluster = ScriptedCluster(folder, count, seed, **settings)
    for machine in cluster.machines.values():
        machine.release = release
    async with cluster.running():
        chat = await (open_chat_in_session if logs_in else open_chat)(cluster)
        await cluster.settled()
        yield chat


def application(**options):
    """The chat's commands without stamps or checks, for tests of single parts of a node."""
    return Application(
        to_entry=encode_command,
        encode_command=encode_command,
        decode_command=decode_command,
        encode_response=encode_reply,
        decode_response=decode_reply,
        **options,
    )
