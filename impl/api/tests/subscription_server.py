"""An in-memory chat server with subscriptions, and a reader of its event streams."""

import json
from contextlib import asynccontextmanager
from functools import partial

import trio

from telegraft.impl.api.app import create_app
from telegraft.impl.api.tests.in_memory_service import InMemoryService
from telegraft.impl.chat import commands
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.chat.subscriptions.dispatcher import Dispatcher
from telegraft.impl.http.header_formats import token_of
from telegraft.impl.http.parser import ChunkedBody
from telegraft.impl.http.server import serve_on
from telegraft.impl.http.tests.memory_net import MemoryListener, request_bytes
from telegraft.impl.runtime.limits import DEFAULT_LIMITS


class SubscribableService(InMemoryService):
    """A chat service with a feed, a chat and two members."""

    def __init__(self, limits=DEFAULT_LIMITS):
        super().__init__()
        self.subscriptions = Dispatcher(self.machine, self._catch_up, limits)

    async def _catch_up(self, query, session_id, _as_of_now):
        return self.machine.query(commands.QueryInSession(session_id, query) if session_id else query)

    async def execute(self, command, *, timeout_s, consistency="linearizable"):
        reply = await super().execute(command, timeout_s=timeout_s, consistency=consistency)
        self.subscriptions.applied()
        return reply

    async def do(self, command):
        return await self.execute(command, timeout_s=1)

    async def begin(self):
        self.ann, self.bob = [(await self.do(commands.CreateUser("t", name))).user_id for name in ("ann", "bob")]
        self.chat = (await self.do(commands.CreateChat(self.ann, "t", "tea"))).chat_id
        await self.do(commands.Join(self.bob, self.chat, "t"))

    async def log_in(self, secret="s" * 43):
        """Return the token of a new session of Ann."""
        await self.do(commands.SetPassword(self.ann, "", "hash"))
        opened = await self.do(commands.LogIn(self.ann, "hash", digest_of(secret), ""))
        return token_of(opened.session_id, secret)

    async def say(self, *texts, txn_id=None):
        """The ids of the messages."""
        sends = [commands.Send(self.ann, self.chat, txn_id or text, text) for text in texts]
        return [(await self.do(send)).message_id for send in sends]

    async def log(self):
        """All messages of the chat."""
        return list((await self.do(commands.ReadMessages(self.ann, self.chat, 0, 1000))).items)


class Events:
    """Reads server-sent events."""

    def __init__(self, stream):
        self._stream = stream
        self._data = b""
        self._body = ChunkedBody()
        self._is_chunked = False
        self.comments = 0

    async def listen(self, path, user, **headers):
        """The status, once the head of the response is there."""
        await self._stream.send_all(request_bytes("GET", path, Telegraft_User=str(user), **headers))
        head = await self._until(b"\r\n\r\n")
        self._is_chunked = b"transfer-encoding: chunked" in head
        self._data = self._decoded(self._data)
        return int(head.split()[1])

    def _decoded(self, data):
        if not self._is_chunked:
            return data
        assert not self._body.add(data)
        return self._body.take()

    async def next(self):
        """(name, id, data) of the next event; None at the end."""
        while (block := await self._until(b"\n\n")) is not None:
            fields = dict(line.split(": ", 1) for line in block.decode().splitlines() if not line.startswith(":"))
            self.comments += not fields
            if "data" in fields:
                return fields.get("event", "message"), int(fields.get("id", 0)), json.loads(fields["data"])
        return None

    async def texts(self, count):
        return [(await self.next())[2]["text"] for _ in range(count)]

    async def _until(self, end):
        while end not in self._data:
            more = await self._stream.receive_some(65_536)
            if not more:
                return None
            self._data += self._decoded(more)
        found, self._data = self._data.split(end, 1)
        return found


@asynccontextmanager
async def subscription_server(limits=DEFAULT_LIMITS, quotas=None):
    """(the service, a function that connects to it), in memory."""
    service, net, shutdown = SubscribableService(limits), MemoryListener(), trio.Event()
    await service.begin()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(service.subscriptions.run)
        nursery.start_soon(service.subscriptions.presence.run)
        nursery.start_soon(service.subscriptions.keep_alive, lambda: True)
        options = {"shutdown": shutdown, "limits": limits}
        await nursery.start(partial(serve_on, create_app(service, quotas=quotas), [net], **options))
        yield service, lambda *pair: net.connect(*pair)[0]
        nursery.cancel_scope.cancel()


def message(chat, text):
    return {"chat_id": str(chat), "txn_id": f"of-{text}", "text": text}


HANDSHAKE = {
    "Connection": "Upgrade",
    "Upgrade": "websocket",
    "Sec_WebSocket_Version": "13",
    "Sec_WebSocket_Key": "dGhlIHNhbXBsZSBub25jZQ==",
}


async def heard(socket):
    return json.loads(await socket.receive_text())
