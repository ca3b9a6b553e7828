"""Server-sent events: new messages, written to a client for as long as it stays.

Theory of operation
-------------------
The application identifies the caller and the chats; then it hands the connection over (``impl.http.asgi``) to an
``EventStream``. From then on an idle client costs one task, and no timer of its own. The length of the answer is not
known: it ends with the connection.

The first event holds the client's position, so that the client can resume there even before the first message. If
nothing else was sent for a while, a comment is: it shows clients and proxies that the connection is alive, and the node
that the client is still there.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Final

import trio

from impl.api import schemas
from impl.chat.commands import Message
from impl.chat.subscriptions.subscriber import Ended, Gap, InChat, Listener, Live
from impl.http.stream import ClientStream
from impl.node.service import NotDone

MEDIA_TYPE: Final = "text/event-stream"

RETRY_MS: Final = 1000
"""The pause after which browsers connect again."""

STILL_HERE: Final = b":\n\n"


class EventStream:
    """The events for one client."""

    def __init__(self, listener: Listener, first: Sequence[Live] | Gap, position: int) -> None:
        """``first``: the events that were already read. ``position``: the client's position before them, if it had
        one."""
        position = min(position, listener.position)
        self._listener = listener
        self._beginning = b"retry: %d\n%b%b" % (RETRY_MS, _event("position", position, {}), _encoded(first))

    async def run(self, stream: ClientStream, head: bytes) -> None:
        """Write ``head`` and the events after it, until the client has left or the feed ends the stream. Raises
        ``trio.BrokenResourceError``."""
        listener = self._listener
        listener.wake = stream.wake
        try:
            await stream.send(head + self._beginning)
            while listener.has_news or listener.in_chats or await stream.pause():
                news = await listener.read()
                told, listener.in_chats = listener.in_chats, {}
                if news or told:
                    await stream.send(_encoded(news) + b"".join([_people(one) for one in told.values()]))
                elif listener.is_quiet:
                    await stream.send(STILL_HERE)
                else:
                    continue
                listener.quiet_since = trio.current_time()
        except Ended as end:
            await stream.send(_event("end", listener.position, {"reason": end.reason}))
        except NotDone as refusal:
            await stream.send(_event("end", listener.position, {"reason": refusal.reason}))
        finally:
            listener.close()


def _encoded(news: Sequence[Live] | Gap) -> bytes:
    if isinstance(news, Gap):
        return _event("gap", news.position, {"after": str(news.after), "position": str(news.position)})
    return b"".join([event.encoded(_message) for event in news])


def people(told: InChat) -> bytes:
    """The users who are present in a chat, and those who are typing, as JSON."""
    here, typing = (b",".join([b'"%d"' % user_id for user_id in users]) for users in (told.here, told.typing))
    return b'{"chat_id":"%d","here":[%b],"typing":[%b]}' % (told.chat_id, here, typing)


def _people(told: InChat) -> bytes:
    """An event without an id: the client's position stays the same."""
    return b"event: people\ndata: %b\n\n" % people(told)


def _message(chat_id: int, message: Message) -> bytes:
    return b"id: %d\ndata: %b\n\n" % (message.message_id, schemas.event(chat_id, message))


def _event(name: str, position: int, data: dict[str, str]) -> bytes:
    return b"event: %b\nid: %d\ndata: %b\n\n" % (name.encode("ascii"), position, json.dumps(data).encode("ascii"))
