"""Declares the commands for the Web Push subscriptions of login sessions."""

from typing import Final, TypeAlias

import msgspec

from telegraft.impl.chat.commands import replies
from telegraft.impl.chat.commands.declarations.registry import Page, Route, declare
from telegraft.impl.chat.commands.traits import Access, Reads

MAX_RECORDED_PUSHES: Final = 100
"""The most positions that one ``RecordPushes`` changes. It ignores the rest."""


@declare(8, replies.Done, Route("PUT /v1/push/subscription"), access=Access.SESSION, rules=())
class SubscribePush(msgspec.Struct, frozen=True, array_like=True, tag=132):
    """Give the calling session a push subscription, in place of its earlier one and of any other with this endpoint."""

    actor: int
    endpoint: str  # a URL of the browser's push service
    p256dh: str  # the browser's public key
    auth: str  # the browser's authentication secret
    server_key: str  # the cluster's public key, to which the subscription is bound
    proposed_id: int = 0


@declare(8, replies.Done, Route("DELETE /v1/push/subscription"), access=Access.SESSION, rules=())
class UnsubscribePush(msgspec.Struct, frozen=True, array_like=True, tag=133):
    """Drop the push subscription of the calling session, if it has one."""

    actor: int
    proposed_id: int = 0


@declare(8, replies.Done, internal=True, access=Access.ANYONE, rules=())
class DropPushSubscription(msgspec.Struct, frozen=True, array_like=True, tag=134):
    """Drop a session's push subscription, if it still has this endpoint."""

    session_id: int
    endpoint: str
    proposed_id: int = 0


@declare(8, replies.Done, internal=True, access=Access.ANYONE, rules=())
class RecordPushes(msgspec.Struct, frozen=True, array_like=True, tag=135):
    """Raise the positions of push subscriptions, so that the next leader continues from them."""

    positions: tuple[tuple[int, int], ...]  # pairs of a session id and a message id
    proposed_id: int = 0


@declare(
    8,
    replies.PushSubscriptions,
    internal=True,
    access=Access.ANYONE,
    reads=Reads.BOUNDED | Reads.PAGED | Reads.WITHOUT_MESSAGES,
)
class ListPushSubscriptions(msgspec.Struct, frozen=True, array_like=True, tag=136):
    """List the push subscriptions of all users, including those of expired sessions."""

    page: Page  # by session id


PushWrite: TypeAlias = SubscribePush | UnsubscribePush | DropPushSubscription | RecordPushes
