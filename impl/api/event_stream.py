"""Streams new messages to a client as server-sent events.

After authentication, the application hands the connection to an ``EventStream`` (see ``telegraft.impl.http.asgi``). An
idle client costs one task and no timer. The first event carries the client's position, so that it can resume even
before the first message. Idle streams get a keep-alive comment, which also detects disconnected clients.

Each write is one chunk of whole events, because some clients deliver an unchunked body only when their buffer is full.
HTTP/1.0 has no chunks, so there the body ends with the connection.

Resuming the connection's task costs as much as a write. So while that task is idle, the dispatcher's task writes a few
messages itself. The connection's task does all that may wait or take long, such as finishing a partial write.
"""

import json
from collections.abc import Callable, Sequence
from functools import lru_cache, partial
from typing import Final

from telegraft.impl.api import schemas
from telegraft.impl.chat.commands import Message
from telegraft.impl.chat.subscriptions.chat_presence import ChatPresence
from telegraft.impl.chat.subscriptions.subscriber import Ended, Gap, SharedMessage, Subscriber
from telegraft.impl.http.responses import CHUNKED_LINE, LAST_CHUNK, chunk
from telegraft.impl.http.stream import ClientStream
from telegraft.impl.node.service import NotDone
from telegraft.impl.runtime.event_loop import current_time

MEDIA_TYPE: Final = "text/event-stream"

RETRY_MS: Final = 1000
"""The reconnection delay for browsers."""

MAX_DIRECT_MESSAGES: Final = 4
"""The most messages that the dispatcher's task writes to one client. It bounds a step, even with the longest texts."""

PRESENCE_CACHE_SIZE: Final = 128
"""Size of the cache of encoded presence updates, which a chat's subscribers share. Each takes up to 12 KB."""

KEEP_ALIVE: Final = b":\n\n"

INVITATIONS: Final = b"event: invitations\ndata: {}\n\n"
"""Tells the client to list its invitations. It has no id, so the client's position does not change."""


class EventStream:
    """Sends new messages, presence updates and invitation notices to one client as server-sent events."""

    def __init__(self, subscriber: Subscriber, first: Sequence[SharedMessage] | Gap, position: int) -> None:
        """Prepare a stream that resumes after the message id ``position`` and begins with the messages ``first``."""
        position = min(position, subscriber.position)
        self._subscriber = subscriber
        epoch = {"epoch": str(subscriber.epoch)} if subscriber.epoch else {}
        self._preamble = b"retry: %d\n%b%b" % (RETRY_MS, _event("position", position, epoch), _encoded(first))
        self._is_idle = False  # the connection's task waits, and everything read so far is written
        self._is_flushed = True  # the kernel has taken all direct writes

    async def run(self, stream: ClientStream, head: bytes) -> None:
        """Send the HTTP response ``head``, then events until the client disconnects or the subscription ends. Raises
        ``trio.BrokenResourceError``."""
        subscriber = self._subscriber
        is_chunked = CHUNKED_LINE in head
        framed = chunk if is_chunked else bytes
        ending = LAST_CHUNK if is_chunked else b""
        subscriber.wake = partial(self._write_or_wake, stream, framed)

        try:
            await stream.send(head + framed(self._preamble))
            while (
                subscriber.is_readable
                or subscriber.presence_updates
                or subscriber.has_invitation_news
                or await self._pause(stream)
            ):
                events = await subscriber.read()
                notices = b""
                if subscriber.presence_updates:
                    notices = b"".join(map(_presence_event, subscriber.presence_updates.values()))
                    subscriber.presence_updates = {}
                if subscriber.has_invitation_news:
                    notices += INVITATIONS
                    subscriber.has_invitation_news = False

                if events or notices:
                    await stream.send(framed(_encoded(events) + notices))
                elif subscriber.needs_keep_alive:
                    await stream.send(framed(KEEP_ALIVE))
                else:
                    continue
                subscriber.last_write_at = current_time()
        except (Ended, NotDone) as end:
            ending = framed(_event("end", subscriber.position, {"reason": end.reason})) + ending
        finally:
            subscriber.close()
        await stream.send(ending)

    async def _pause(self, stream: ClientStream) -> bool:
        """Allow direct writes until this task is needed. Return False if the client has disconnected."""
        self._is_idle = True
        is_connected = await stream.pause()
        self._is_idle = False

        if not self._is_flushed:
            await stream.flush()
            self._is_flushed = True
            self._subscriber.last_write_at = current_time()
        return is_connected

    def _write_or_wake(self, stream: ClientStream, framed: Callable[[bytes], bytes]) -> None:
        """Write the new messages without waiting, and wake the connection's task if that leaves anything to do."""
        if not self._is_idle:
            return  # the task looks for news before it pauses

        subscriber = self._subscriber
        has_notices = subscriber.presence_updates or subscriber.has_invitation_news
        if not has_notices and (events := subscriber.read_all_now(MAX_DIRECT_MESSAGES)):
            self._is_flushed = stream.send_now(framed(_encoded(events)))
            if self._is_flushed:
                subscriber.last_write_at = current_time()
                return

        self._is_idle = False
        stream.wake()


def _encoded(events: Sequence[SharedMessage] | Gap) -> bytes:
    if isinstance(events, Gap):
        return _event("gap", events.position, {"after": str(events.after), "position": str(events.position)})
    return b"".join([event.encoded(_message) for event in events])


@lru_cache(PRESENCE_CACHE_SIZE)
def encode_presence(presence: ChatPresence) -> bytes:
    """Encode as JSON the ids of the users who are currently present in a chat and of those who are typing."""
    here = b",".join([b'"%d"' % user_id for user_id in presence.here])
    typing = b",".join([b'"%d"' % user_id for user_id in presence.typing])
    return b'{"chat_id":"%d","here":[%b],"typing":[%b]}' % (presence.chat_id, here, typing)


def _presence_event(presence: ChatPresence) -> bytes:
    """Encode a presence event. It has no id, so the client's position does not change."""
    return b"event: people\ndata: %b\n\n" % encode_presence(presence)


def _message(chat_id: int, message: Message) -> bytes:
    return b"id: %d\ndata: %b\n\n" % (message.message_id, schemas.event(chat_id, message))


def _event(name: str, position: int, data: dict[str, str]) -> bytes:
    return b"event: %b\nid: %d\ndata: %b\n\n" % (name.encode("ascii"), position, json.dumps(data).encode("ascii"))
