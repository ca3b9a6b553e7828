"""Defines the chat service as the HTTP API sees it. ``impl.node.service`` describes the outcomes of a call."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Protocol, TypeAlias

import trio

from impl.chat.commands import Command, FoundMessages, Reply, Write, in_session
from impl.node.service import Consistency, Leadership, NodeStatus, NotDone, OutcomeUnknown

if TYPE_CHECKING:
    from impl.chat.search_index import Question  # clients have no use for a database


class ChatService(Protocol):
    async def execute(self, command: Command, *, timeout_s: float, consistency: Consistency = "linearizable") -> Reply:
        """Carry out one command, a write at the current leader, and return the state machine's reply.

        ``consistency`` is about queries. The node stamps ``proposed_id`` itself. Raises ``NotDone`` or
        ``OutcomeUnknown``; never later than ``timeout_s`` seconds after the call. A query never raises
        ``OutcomeUnknown``, because it has no effect.
        """
        ...

    def status(self) -> NodeStatus:
        """The status as this node knows it now; uses neither disk nor network."""
        ...


# --- optional methods of a service -------------------------------------------------------------------------------


def leadership_of(service: ChatService) -> Callable[[], Leadership]:
    """The function that tells the leader, as the service knows it now. Every HTTP answer calls it, and a whole
    ``NodeStatus`` is costly: so a service may have a method ``leadership`` for this."""

    def in_status() -> Leadership:
        status = service.status()
        return Leadership(status.node_id, status.term, status.leader_id, status.leader_url)

    own: Callable[[], Leadership] = getattr(service, "leadership", in_status)
    return own


def refuses_users(service: ChatService, *, is_forwarded: bool) -> bool:
    """Whether the service must not serve users: it would believe everybody, and others than the programs of its machine
    can reach it. ``is_forwarded``: a proxy has forwarded the request. A service that knows this has the optional method
    ``refuses_users``."""
    return users_refused_by(service)(is_forwarded=is_forwarded)


def users_refused_by(service: ChatService) -> Callable[..., bool]:
    """``refuses_users`` for one service, for a caller that asks with each request."""
    return getattr(service, "refuses_users", lambda *, is_forwarded: False)


def overload(service: ChatService, count: int) -> NotDone | None:
    """The reason to refuse this number of writes, if the service is overloaded; None to accept them. Called before a
    large request is parsed: an overloaded service with the optional method ``overload`` spends little on refusals."""
    own = getattr(service, "overload", None)
    refusal: NotDone | None = None if own is None else own(count)
    return refusal


async def search(service: ChatService, question: Question, *, timeout_s: float) -> FoundMessages:
    """One page of the messages that match the question, among those that its user may read. Check with ``MaySearch``
    before that the caller *is* this user. Raises ``NotDone``.

    A service with an index of the texts has the optional method ``search``.
    """
    own = getattr(service, "search", None)
    if own is None:
        raise NotDone("no-search", "this node has no index of the texts")
    found: FoundMessages = await own(question, timeout_s=timeout_s)
    return found


Outcome: TypeAlias = Reply | NotDone | OutcomeUnknown
"""The reply that ``execute`` returns, or the exception that it raises."""


async def execute_many(service: ChatService, sends: Sequence[Write], *, timeout_s: float) -> Sequence[Outcome]:
    """Carry out many sends at once, with or without a session. Returns their outcomes, in the order of the sends. Sends
    to one chat take effect in their order.

    A service that can propose all of them together has the optional method ``execute_many``.
    """
    own = getattr(service, "execute_many", None)
    if own is not None:
        found: Sequence[Outcome] = await own(sends, timeout_s=timeout_s)
        return found
    return await execute_each(service, sends, timeout_s=timeout_s)


async def execute_each(service: ChatService, sends: Sequence[Write], *, timeout_s: float) -> Sequence[Outcome]:
    """``execute_many`` with one call for each send: those to one chat follow each other, and those to different chats
    run at the same time."""
    deadline = trio.current_time() + timeout_s
    outcomes: dict[int, Outcome] = {}

    async def one_after_the_other(positions: Iterable[int]) -> None:
        for at in positions:
            left_s = max(deadline - trio.current_time(), 0)
            try:
                outcomes[at] = await service.execute(sends[at], timeout_s=left_s)
            except (NotDone, OutcomeUnknown) as error:
                outcomes[at] = error

    by_chat: dict[int, list[int]] = {}
    for at, send in enumerate(sends):
        by_chat.setdefault(getattr(in_session(send)[1], "chat_id", 0), []).append(at)
    async with trio.open_nursery() as nursery:
        for positions in by_chat.values():
            nursery.start_soon(one_after_the_other, positions)
    return [outcomes[at] for at in range(len(sends))]
