"""The messages that a listener gets: in one order for all ways of listening, and at every node.

Theory of operation
-------------------
Message ids grow in the order of the log (``spec.chat``, *Stamps*). So one id, that of the last message seen, says how
far a listener has come: its *position*. ``news(state, user, position)`` gives all messages after it, and is the whole
specification. A listener that reads them in pieces, each from the position where the last one ended, misses nothing and
sees nothing twice, however often it comes back, and at whichever node.

A listener sees a chat from the message that made it a member, so the numbers of the messages are without a gap from
there on. It can read earlier messages like any other member. The message that ends a membership is the last one that is
seen: a former member sees nothing else of the chat, not even earlier messages that it has missed. A user that joins
again begins again.
"""

from __future__ import annotations

from typing import NamedTuple

from spec.chat import Chat, Message, State, moved_by


class News(NamedTuple):
    """A message, and the chat that it belongs to."""

    chat_id: int
    message: Message


def news(state: State, user_id: int, position: int, only_chat: int | None = None) -> tuple[News, ...]:
    """The messages that a listener has not seen yet, of one chat or of all, in the order of the log."""
    seen = (
        News(chat.chat_id, message)
        for chat in state.chats
        if only_chat in (None, chat.chat_id)
        for message in visible(chat, user_id)
        if message.message_id > position
    )
    return tuple(sorted(seen, key=lambda one: one.message.message_id))


def visible(chat: Chat, user_id: int) -> tuple[Message, ...]:
    """The messages since the user became a member, or the one that ended its membership."""
    moves = [message for message in chat.messages if user_id in moved_by(message)]
    if user_id in chat.members:
        return chat.messages[moves[-1].seq - 1 :]
    return tuple(moves[-1:])
