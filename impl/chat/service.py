"""The chat service as the HTTP API sees it: one method with three outcomes. The node implements it.

Every call ends as *ok* (a reply, which may be a rejection by the state machine), as *not done* (certainly without
effect, now and later) or as *outcome unknown* (the command may have been carried out, or may still be).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Literal, NamedTuple, Protocol, TypeAlias

import msgspec
import trio

from impl.chat.commands import Command, FoundMessages, Reply, Write, in_session

if TYPE_CHECKING:
    from impl.chat.search_index import Question  # clients have no use for a database

Consistency: TypeAlias = Literal["linearizable", "lease", "stale"]
"""The guarantee for a query: how recent its answer must be.

``linearizable``: it shows everything that was acknowledged to any client before the query began. ``lease``: the same as
long as no clock runs faster than the configured bound; cheaper at the leader. ``stale``: it shows what the asked node
has applied; every reply says as of when."""


class NotDone(Exception):
    """The command had and will have no effect: it is safe to send it again. HTTP 503.

    ``reason`` is a short stable word (``no-leader``, ``not-leader``, ``overloaded``, ``lost-leadership``,
    ``transferring``, ``disk-full``, ``read-timeout`` ...), ``detail`` a sentence for people.
    """

    def __init__(self, reason: str, detail: str) -> None:
        super().__init__(detail)
        self.reason = reason
        self.detail = detail


class OutcomeUnknown(Exception):
    """The command may have been carried out, or may still be: retry with the same transaction id. HTTP 504."""

    def __init__(self, detail: str) -> None:
        super().__init__(detail)
        self.detail = detail


class NodeStatus(msgspec.Struct, frozen=True):
    """One node and its cluster, as that node knows them at one instant."""

    cluster: str
    node_id: int
    run_id: str  # changes at every start of the process
    incarnation: int  # of the data directory: another one whenever one is formatted for the node; 1 at founding members
    membership: str  # "voter", "learner", "waiting" (to be added for the first time), "removed", or "superseded" (the
    # group knows another data directory as this node)
    role: str  # "follower", "pre-candidate", "candidate" or "leader"
    term: int
    leader_id: int  # 0 while none is known
    leader_url: str  # the leader's HTTP address, empty while none is known
    commit_index: int
    applied_index: int
    last_index: int
    configuration_index: int  # of the entry with the group's configuration that this node knows; 0: as it was founded
    peer: str  # the address at which other nodes reach this one
    url: str  # the address at which clients reach this one
    peers: dict[int, str]  # node id -> HTTP address, this node included
    refuses_reads: str = ""  # if the node answers only stale reads: the reason, as in ``NotDone``; otherwise empty
    needs_sessions: bool = False  # callers have to log in; otherwise the user id in a request is trusted
    refuses_users: str = ""  # if the node serves no users: a short stable word for the reason; otherwise empty
    certificate_days: int | None = None  # days until the node's first certificate expires; None: it has none
    write_ms: float | None = None  # what the latest measured write has taken at this leader; None: there was none


class Leadership(NamedTuple):
    """The leader, as one node knows it at one instant."""

    node_id: int  # of the node that reports this
    term: int
    leader_id: int  # 0 while none is known
    leader_url: str  # the leader's HTTP address, empty while none is known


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
