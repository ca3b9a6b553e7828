"""Specification of the messages that a subscriber receives, in the same order on every transport and node.

Message ids increase in log order (``chats``, *Stamps*), so the id of the last message received is a subscriber's
*position*. ``events_after(state, user, position)`` returns all later messages and is the whole specification. A
subscriber that resumes from its position misses nothing and receives nothing twice, however often and at whichever node
it reconnects.

A subscriber receives a chat without gaps from the message that made it a member, and can read earlier messages like any
other member. A former member receives only the message that ended its membership, not even earlier ones that it missed.
Rejoining starts over from the new join.
"""

from typing import NamedTuple

from telegraft.spec.chat.chats import affected_members, departing_user
from telegraft.spec.chat.types import Chat, Message, State


class Event(NamedTuple):
    """A message, and the chat that it belongs to."""

    chat_id: int
    message: Message


def events_after(state: State, user_id: int, position: int, only_chat: int | None = None) -> tuple[Event, ...]:
    """Return the messages after ``position`` that the user may see, in one chat or all, in log order."""
    events: list[Event] = []
    for chat in state.chats:
        if only_chat in (None, chat.chat_id):
            messages = visible(chat, user_id)
            events += [Event(chat.chat_id, message) for message in messages if message.message_id > position]
    return tuple(sorted(events, key=lambda event: event.message.message_id))


def visible(chat: Chat, user_id: int) -> tuple[Message, ...]:
    """Return the messages of a chat that the user's subscription delivers.

    A member receives everything since last joining. Anyone else receives only the last message that recorded their
    departure, if there is one: deleting a chat removes its members without such a message.
    """
    membership_changes = [message for message in chat.messages if user_id in affected_members(message)]
    if user_id in chat.members:
        last_join = membership_changes[-1]
        return chat.messages[last_join.seq - 1 :]

    departures = [message for message in membership_changes if departing_user(message) == user_id]
    return tuple(departures[-1:])
