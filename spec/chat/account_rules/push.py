"""The rules for push subscriptions: where a browser receives notifications while its page is closed.

A subscription belongs to one login session, and is deleted with it. An expired session is stored until its user next
logs in, and so is its subscription. It receives nothing, because the sender asks what to push in that session.

An endpoint has one subscription, so a browser in which another user subscribes gets nothing more for the previous one.
A subscription's *position* is the id up to which messages need no push. It lets a new leader continue, and only grows.
"""

from telegraft.spec.chat import chats as chat
from telegraft.spec.chat.account_types import (
    Done,
    DropPushSubscription,
    ListPushSubscriptions,
    PushSubscription,
    PushSubscriptions,
    RecordPushes,
    Reply,
    State,
    SubscribePush,
)
from telegraft.spec.chat.types import Rejected

MAX_POSITIONS = 100
"""Maximum number of positions that one ``RecordPushes`` sets; further ones are ignored."""


def subscribe(state: State, command: SubscribePush, session_id: int) -> tuple[State, Reply]:
    """Replace the subscriptions of the session and of the endpoint. A repeat keeps the position."""
    if not session_id:
        return state, Rejected("session-needed", 0)

    keys = (command.p256dh, command.auth, command.server_key)
    added = PushSubscription(session_id, command.actor, command.endpoint, *keys, position=state.chat.last_id)
    if any(stored._replace(position=added.position) == added for stored in state.push_subscriptions):
        return state, Done()

    state, _ = unsubscribe(state, session_id)
    others = [stored for stored in state.push_subscriptions if stored.endpoint != command.endpoint]
    return state._replace(push_subscriptions=tuple(sorted([*others, added]))), Done()


def unsubscribe(state: State, session_id: int) -> tuple[State, Reply]:
    if not session_id:
        return state, Rejected("session-needed", 0)
    kept = tuple(stored for stored in state.push_subscriptions if stored.session_id != session_id)
    return state._replace(push_subscriptions=kept), Done()


def drop(state: State, command: DropPushSubscription) -> tuple[State, Reply]:
    """Delete a subscription, unless its session has moved to another endpoint meanwhile."""
    dropped = (command.session_id, command.endpoint)
    kept = tuple(stored for stored in state.push_subscriptions if (stored.session_id, stored.endpoint) != dropped)
    return state._replace(push_subscriptions=kept), Done()


def record_pushes(state: State, command: RecordPushes) -> tuple[State, Reply]:
    """Raise the positions of the subscriptions that still exist."""
    subscriptions = {stored.session_id: stored for stored in state.push_subscriptions}
    for session_id, message_id in command.positions[:MAX_POSITIONS]:
        stored = subscriptions.get(session_id)
        if stored is not None and message_id > stored.position:
            subscriptions[session_id] = stored._replace(position=min(message_id, chat.ID_MAX))
    return state._replace(push_subscriptions=tuple(subscriptions.values())), Done()


def list_subscriptions(state: State, command: ListPushSubscriptions) -> PushSubscriptions:
    subscriptions = {stored.session_id: stored for stored in state.push_subscriptions}
    page = chat.page_of(subscriptions, command.page)
    return PushSubscriptions(tuple(subscriptions[session_id] for session_id in page))


def without_ended(state: State) -> State:
    """Drop the subscriptions whose session is gone. ``spec/chat/service.py`` does this as part of every command."""
    session_ids = {session.session_id for session in state.sessions}
    kept = tuple(stored for stored in state.push_subscriptions if stored.session_id in session_ids)
    return state._replace(push_subscriptions=kept)
