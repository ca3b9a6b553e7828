"""Defines the chat service as the HTTP API sees it. ``impl/node/service.py`` describes the outcomes of a call."""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Protocol, TypeAlias

import msgspec
import trio

from telegraft.impl.chat.commands import Command, FoundMessages, Reply, Write, in_session
from telegraft.impl.node import reasons
from telegraft.impl.node.service import Consistency, Leadership, NodeStatus, NotDone, OutcomeUnknown, detached
lazy from telegraft.impl.chat.search_index import SearchQuery


class ChatService(Protocol):
    async def execute(self, command: Command, *, timeout_s: float, consistency: Consistency = "linearizable") -> Reply:
        """Execute a write on the leader, or a query at the given ``consistency``, and return the response.

        The node fills in ``proposed_id``. The call ends within ``timeout_s`` seconds, if necessary by raising
        ``NotDone`` or, for writes only, ``OutcomeUnknown``.
        """
        ...

    def status(self) -> NodeStatus:
        """Return the node's current status, without disk or network I/O."""
        ...


# --- optional methods of a service -------------------------------------------------------------------------------


class FileQuotas(msgspec.Struct, frozen=True):
    """The limit on the total size of files, as a service's optional method ``file_quotas`` returns it."""

    configured_bytes: int
    effective_bytes: int  # less if the disk is low


def leadership_of(service: ChatService) -> Callable[[], Leadership]:
    """Return a function that reports the current leader. Every HTTP response needs it and ``status`` is costly, so the
    service's optional ``leadership`` method is preferred."""

    def in_status() -> Leadership:
        status = service.status()
        urls = (status.url, status.leader_url, *status.peers.values())
        return Leadership(status.node_id, status.term, status.leader_id, status.leader_url, urls)

    method: Callable[[], Leadership] = getattr(service, "leadership", in_status)
    return method


def login_requirement_of(service: ChatService) -> Callable[[], bool]:
    """Return a function that tells whether the node requires logins. ``status`` is costly, so the service's optional
    ``requires_login`` method is used; a service without it never refuses proxied requests."""
    return getattr(service, "requires_login", lambda: True)


def overload(service: ChatService, count: int) -> NotDone | None:
    """Return the error with which to reject ``count`` writes if the service is overloaded, or else None. Call it before
    parsing a large request, to keep rejections cheap. Uses the service's ``overload`` method, if it has one."""
    method = getattr(service, "overload", None)
    if method is None:
        return None
    error: NotDone | None = method(count)
    return error


async def search(service: ChatService, query: SearchQuery, *, timeout_s: float) -> FoundMessages:
    """Return one page of matching messages that the user may read, using the service's optional ``search`` method.

    Authenticate the user with ``MaySearch`` first. Raises ``NotDone``.
    """
    method = getattr(service, "search", None)
    if method is None:
        raise NotDone(reasons.NO_SEARCH, "this node has no search index")
    page: FoundMessages = await method(query, timeout_s=timeout_s)
    return page


Outcome: TypeAlias = Reply | NotDone | OutcomeUnknown
"""The reply that ``execute`` returns, or the exception that it raises."""


async def execute_many(service: ChatService, sends: Sequence[Write], *, timeout_s: float) -> Sequence[Outcome]:
    """Execute several ``Send`` commands, with or without a session, and return their outcomes in order.

    Sends to one chat take effect in order. A service may batch them by providing its own ``execute_many`` method.
    """
    method = getattr(service, "execute_many", None) or partial(execute_each, service)
    return await method(sends, timeout_s=timeout_s)


async def execute_each(service: ChatService, sends: Sequence[Write], *, timeout_s: float) -> Sequence[Outcome]:
    """Execute sends individually: sequentially within a chat, concurrently across chats."""
    deadline = trio.current_time() + timeout_s
    outcomes: dict[int, Outcome] = {}

    async def execute_in_order(positions: Iterable[int]) -> None:
        for position in positions:
            remaining_s = max(deadline - trio.current_time(), 0)
            try:
                outcomes[position] = await service.execute(sends[position], timeout_s=remaining_s)
            except (NotDone, OutcomeUnknown) as error:
                outcomes[position] = detached(error)

    by_chat: dict[int, list[int]] = {}
    for position, send in enumerate(sends):
        _, request = in_session(send)
        chat_id = getattr(request, "chat_id", 0)
        by_chat.setdefault(chat_id, []).append(position)

    async with trio.open_nursery() as nursery:
        for positions in by_chat.values():
            nursery.start_soon(execute_in_order, positions)
    return [outcomes[position] for position in range(len(sends))]
