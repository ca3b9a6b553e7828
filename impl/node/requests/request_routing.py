"""Routes requests to the leader and retries them across leader changes.

A leader-only request has a ``RequestKind``. The leader executes it directly; other nodes forward it over the peer link
to the leader, which runs it in a task (``serve``) or, if it is a write, queues it beside its own (``submit``). The
reply is done, not done, unknown, or *overtaken* (the leader stepped down before learning the outcome). It names the
sender's run id, so a restarted process drops it.

A request interrupted by a leader change or a lost link is retried until its deadline, if it cannot take effect twice:
most writes are deduplicated by transaction id, and a membership change names the configuration that it replaces. Any
other interrupted request ends as unknown.

A request that was rejected or never reached a log is *not done*. One that may be in a log when it times out, or when a
retry is rejected, is *unknown*. Queries are never unknown. A batch of client writes is one request, which counts as
all of them.
"""

from collections.abc import Awaitable, Callable, Coroutine, Iterable
from functools import partial
from typing import Any, Literal

import msgspec
import trio

from telegraft.impl.node import reasons
from telegraft.impl.node.replication.driver import Driver
from telegraft.impl.node.replication.futures import DeadlineExceeded, Futures, LeaderChanged, Tokens
from telegraft.impl.node.service import Consistency, NotDone, OutcomeUnknown, detached
from telegraft.impl.raft.events import Token
from telegraft.impl.raft.messages import NOBODY, NodeId
from telegraft.impl.runtime.event_loop import current_time
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits
from telegraft.impl.transport.framing import BadFrame, Forward, ForwardReply, WireMessage

LEADER_WAIT_S = 1.5
"""The longest time that a request waits for a known leader: about two election timeouts with the default ticks."""

JOIN_WAIT_S = 0.1
"""How long a node that is not a member retries a request: briefly, because a proxy may keep sending it requests."""

RETRIED = frozenset(
    {
        reasons.NO_LEADER,
        reasons.NOT_LEADER,
        reasons.LOST_LEADERSHIP,
        reasons.TRANSFERRING,
        reasons.READ_TIMEOUT,
        reasons.NOT_READY,
    }
)
"""Reasons in ``NotDone`` after which another attempt may succeed, at the next leader or at the same one."""


class RequestKind[Q, A](msgspec.Struct, frozen=True):
    """A type of leader-only request, with its handler and its codecs for forwarding."""

    number: int
    """The wire identifier. Must not change between releases."""
    execute: Callable[[Q, float], Awaitable[A]]
    """Execute on the leader by a deadline (trio's clock). Raises ``NotDone``, ``OutcomeUnknown`` or ``LeaderChanged``.
    """
    encode: Callable[[Q], bytes]
    decode: Callable[[bytes], Q]
    """Raises ``ValueError`` or ``msgspec.MsgspecError`` for an invalid request."""
    encode_response: Callable[[A], bytes]
    decode_response: Callable[[bytes], A]
    has_effect: bool = True
    submit: Callable[[Q, float, Callable[[A | Exception], None]], object] | None = None
    """Optional form of ``execute`` that needs no task. It passes the response or the exception to a callback, once."""
    count: Callable[[Q], int] | None = None
    """The number of client requests that one request stands for; None: always one."""
    hides_outcome: Callable[[Q, A], bool] | None = None
    """See ``Application.hides_outcome``."""
    may_repeat: Callable[[Q], bool] | None = None
    """See ``Application.may_repeat``."""


class ForwardedRequest(msgspec.Struct, frozen=True):
    """A request forwarded by another node."""

    message: Forward
    kind: RequestKind[Any, Any]
    request: Any
    deadline: float
    size: int  # see ``RequestKind.count``


class ObservedRequest(msgspec.Struct, eq=False):
    """A request of this node's own callers, across all of its attempts; see ``RequestRouter.on_request``."""

    kind: Consistency | Literal["write", "other"]  # "other": any ``RequestKind``, such as that of a batch
    deadline: float
    has_ended: bool = False
    outcome: object = None  # the response, ``NotDone`` or ``OutcomeUnknown``; None if it was cancelled


class RequestRouterStatistics(msgspec.Struct):
    """Counters of failed, retried and forwarded requests since process start, and the number now open."""

    open: int = 0  # in progress, local and forwarded (gauge)
    failed: int = 0  # client requests that ended as not done or unknown
    repeated: int = 0  # retries after leader changes
    forwarded: int = 0  # attempts that were sent to a leader
    awaited_replies: int = 0  # those of them that are still tracked (gauge)


class RequestRouter:
    """Sends this node's requests to the leader with retries, and executes those forwarded by other nodes."""

    def __init__(
        self,
        node_id: NodeId,
        run_id: str,
        driver: Driver,
        tokens: Tokens,
        send: Callable[[WireMessage], bool],
        kinds: Iterable[RequestKind[Any, Any]],
        group: int = 0,
        limits: Limits = DEFAULT_LIMITS,
        is_member: Callable[[], bool] = lambda: True,
    ) -> None:
        self._node_id = node_id
        self._run_id = run_id
        self._driver = driver
        self._send = send
        self._group = group
        self._limits = limits
        self._is_member = is_member

        self._kinds = {kind.number: kind for kind in kinds}
        self._futures: Futures[bytes] = Futures(tokens)
        self._asked: dict[Token, NodeId] = {}  # the leader that each open request was sent to
        self._counters = RequestRouterStatistics()
        self.open = 0
        """The requests in progress. ``Writes.execute`` counts its own here."""
        self.max_open = self._limits.max_open_requests
        self.on_request: list[Callable[[ObservedRequest], None]] = []
        """Called at the start and at the end of each ``Node.execute``, ``Node.query`` and ``run_on_leader``."""

    def register(self, kind: RequestKind[Any, Any]) -> None:
        """Accept forwarded requests of an application-defined kind. Kinds 0 to 3 and 101 to 104 are reserved."""
        self._kinds[kind.number] = kind

    # --- client requests ---------------------------------------------------------------------------------------------

    def run_on_leader[Q, A](
        self, kind: RequestKind[Q, A], request: Q, deadline: float, failed: Exception | None = None
    ) -> Coroutine[Any, Any, A]:
        """Execute a request on the leader, with retries, and return its response.

        If the caller has already made a first attempt, ``failed`` is its error. Raises ``NotDone`` or
        ``OutcomeUnknown``.
        """
        attempt = partial(self.ask, kind, request, deadline)
        count = kind.count(request) if kind.count else 1
        hides = partial(kind.hides_outcome, request) if kind.hides_outcome else None
        may_repeat = kind.may_repeat is None or kind.may_repeat(request)
        call = self.retry(
            attempt,
            deadline,
            has_effect=kind.has_effect,
            count=count,
            failed=failed,
            hides_outcome=hides,
            may_repeat=may_repeat,
        )
        if self.on_request and failed is None:
            return self.observed(ObservedRequest("other", deadline), call)
        return call

    async def observed[T](self, request: ObservedRequest, call: Awaitable[T]) -> T:
        """Await a request, and report it to ``on_request``. Callers save this coroutine if there is no observer."""
        for observe in self.on_request:
            observe(request)
        try:
            response = await call
        except (NotDone, OutcomeUnknown) as error:
            request.outcome = detached(error)
            raise
        else:
            request.outcome = response
            return response
        finally:
            request.has_ended = True
            for observe in self.on_request:
                observe(request)

    async def retry[T](
        self,
        attempt: Callable[[], Awaitable[T]],
        deadline: float,
        *,
        has_effect: bool,
        count: int = 1,
        failed: Exception | None = None,
        hides_outcome: Callable[[T], bool] | None = None,
        may_repeat: bool = True,
    ) -> T:
        """Call ``attempt`` until it succeeds, fails permanently or times out, and return its result.

        Raises ``OutcomeUnknown`` if a failed request may have taken effect, and ``NotDone`` otherwise.

        ``has_effect`` is false for a request that changes nothing, such as a query. ``may_repeat`` says whether the
        request is safe to send again after ``LeaderChanged``. ``hides_outcome`` says whether the response to such a
        retry leaves open what the interrupted attempt did.

        ``count`` is the number of client requests that an attempt carries. If the caller has already made a first
        attempt, ``failed`` is its error.
        """
        # A request that has failed once was admitted before. It may be in a log, and must not be refused as not done.
        if failed is None and self.open + count > self.max_open:
            self._counters.failed += count
            raise self._overloaded()

        self.open += count
        maybe_done = False  # an interrupted attempt may have succeeded
        join_deadline = deadline  # when to give up if this node is not a member; shortened at the first failure
        try:
            while True:
                try:
                    if failed is not None:
                        raise detached(failed)  # handled like an attempt of this loop
                    answer = await attempt()
                except NotDone as error:
                    problem = detached(error)
                except OutcomeUnknown as error:
                    if has_effect:
                        raise
                    problem = NotDone(reasons.READ_TIMEOUT, error.detail)  # queries have no effect
                except LeaderChanged:
                    if not may_repeat:
                        raise OutcomeUnknown("the leader was lost before it responded") from None
                    maybe_done = has_effect
                    problem = NotDone(reasons.LOST_LEADERSHIP, "the leader stepped down before it responded")
                else:
                    if maybe_done and hides_outcome and hides_outcome(answer):
                        raise OutcomeUnknown(
                            "an earlier attempt may have succeeded; the retry's response does not show whether it did"
                        )
                    return answer

                join_deadline = min(join_deadline, current_time() + JOIN_WAIT_S)
                final = self._final_error(problem, deadline, join_deadline)
                if final is not None:
                    if maybe_done:
                        raise OutcomeUnknown(f"an earlier attempt may have succeeded; the last: {final.detail}")
                    raise detached(final)

                failed = None
                await trio.sleep(self._limits.retry_pause_s)
                self._counters.repeated += count
        except NotDone, OutcomeUnknown:
            self._counters.failed += count
            raise
        finally:
            self.open -= count

    def _final_error(self, problem: NotDone, deadline: float, join_deadline: float) -> NotDone | None:
        """Return the error with which a request ends after ``problem``, or None if it should be retried.

        A node that is not a member of the cluster gives up earlier, at ``join_deadline``.
        """
        if problem.reason not in RETRIED:
            return problem
        if detail := self._non_member_detail():
            problem = NotDone(problem.reason, detail)
            deadline = join_deadline
        if current_time() + self._limits.retry_pause_s >= deadline:
            return problem
        return None

    def _overloaded(self) -> NotDone:
        return NotDone(reasons.OVERLOADED, f"node {self._node_id} has {self.open} requests in progress")

    def overload(self, count: int) -> NotDone | None:
        """Return an error if ``count`` more requests would exceed the limit on open requests, or else None. Can be
        called before the requests are parsed."""
        if self.open + count <= self.max_open:
            return None
        self._counters.failed += count
        return self._overloaded()

    def _non_member_detail(self) -> str:
        """Return an error message if this node knows no leader because it is not a member, or else ""."""
        if self._driver.core.leader_id != NOBODY or self._is_member():
            return ""
        return f"node {self._node_id} is not a member of the cluster: use another node"

    async def leader(self, deadline: float) -> NodeId:
        """Return the leader's id, waiting up to ``LEADER_WAIT_S`` for one. Raises ``NotDone``."""
        if detail := self._non_member_detail():
            raise NotDone(reasons.NO_LEADER, detail)
        if not self._driver.leader_known.is_set():
            with trio.move_on_at(min(deadline, current_time() + LEADER_WAIT_S)):
                await self._driver.leader_known.wait()
        if self._driver.core.leader_id == NOBODY:
            raise NotDone(reasons.NO_LEADER, f"node {self._node_id} knows of no leader: an election may be in progress")
        return self._driver.core.leader_id

    # --- to the leader -----------------------------------------------------------------------------------------------

    def ask[Q, A](self, kind: RequestKind[Q, A], request: Q, deadline: float, leader: NodeId = NOBODY) -> Awaitable[A]:
        """Execute a request on the leader once. Raises ``NotDone``, ``OutcomeUnknown`` or ``LeaderChanged``.

        If this node follows no leader, the request goes to ``leader``.
        """
        if self._driver.core.leader_id == self._node_id:
            return kind.execute(request, deadline)
        return self._attempt_remotely(kind, request, deadline, leader)

    async def _attempt_remotely[Q, A](self, kind: RequestKind[Q, A], request: Q, deadline: float, leader: NodeId) -> A:
        """Forward a request to the leader once, and return its response. Waits for a leader if none is known."""
        leader = self._driver.core.leader_id or leader or await self.leader(deadline)
        if leader == self._node_id:  # this node was elected in the meantime
            return await kind.execute(request, deadline)

        body = kind.encode(request)
        timeout_ms = max(int((deadline - current_time()) * 1000), 1)
        self._counters.forwarded += 1
        future = self._futures.open(deadline)
        self._asked[future.token] = leader
        try:
            if not self._send(self._message(leader, kind.number, future.token, body, timeout_ms)):
                raise NotDone(reasons.NO_LEADER, f"node {self._node_id} has no connection to the leader, node {leader}")
            outcome = await future.outcome()
            if isinstance(outcome, Exception):
                raise detached(outcome)
            return kind.decode_response(outcome)
        except DeadlineExceeded:
            raise OutcomeUnknown(f"the leader, node {leader}, did not respond in time") from None
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise OutcomeUnknown(
                f"the reply of node {leader} cannot be decoded; it may run another release: {error}"
            ) from error
        finally:
            del self._asked[future.token]
            future.close()

    def broadcast(self, kind: int, body: bytes) -> None:
        """Send a one-way message to all other members. A member that does not know its kind rejects it harmlessly."""
        for member in self._driver.core.configuration.members:
            if member.node_id != self._node_id:
                self.notify(member.node_id, kind, body)

    def notify(self, target: NodeId, kind: int, body: bytes) -> bool:
        """Send a one-way message to one node, which handles it like a broadcast. Return False if it was not sent."""
        return self._send(self._message(target, kind, token=0, body=body, timeout_ms=0))

    def _message(self, target: NodeId, kind: int, token: Token, body: bytes, timeout_ms: int) -> Forward:
        return Forward(self._group, self._node_id, target, self._run_id, token, kind, body=body, timeout_ms=timeout_ms)

    def finish(self, message: ForwardReply) -> None:
        """Deliver the leader's reply to the task that forwarded the request, if that task is still waiting."""
        if message.run_id != self._run_id:  # the request was sent before this node restarted
            return
        outcome: bytes | Exception
        match message.outcome:
            case "ok":
                outcome = message.reply
            case "not-done":
                outcome = NotDone(message.reason, message.detail)
            case "overtaken":
                outcome = LeaderChanged()
            case _:
                outcome = OutcomeUnknown(message.detail)
        self._futures.put(message.request, outcome)

    def lost(self, peer: NodeId) -> None:
        """Fail the requests forwarded to ``peer`` with ``LeaderChanged``, because messages to it may have been lost."""
        for token, leader in self._asked.items():
            if leader == peer:
                self._futures.put(token, LeaderChanged())

    def leader_changed(self) -> None:
        """Fail all forwarded requests with ``LeaderChanged``, after a leader change."""
        for future in self._futures.values():
            future.put(LeaderChanged())

    # --- forwarded requests ------------------------------------------------------------------------------------------

    def take(self, message: Forward) -> ForwardedRequest | None:
        """Accept a request that another node forwarded, or reply with a rejection and return None.

        The caller must pass an accepted request to ``submit`` if its kind has that form, or else to ``serve``.
        """
        try:
            if self._driver.core.role != "leader":
                raise NotDone(reasons.NOT_LEADER, "the request was forwarded to a node that is not the leader")
            if message.kind not in self._kinds:
                raise ValueError(f"unknown request kind {message.kind}; the sender may run another release")
            kind = self._kinds[message.kind]
            request = kind.decode(message.body)
            size = kind.count(request) if kind.count else 1
            if self.open + size > self.max_open:
                raise self._overloaded()
        except NotDone as error:
            self._reply(message, "not-done", reason=error.reason, detail=error.detail)
            return None
        except (msgspec.MsgspecError, ValueError, RecursionError) as error:
            self._reply(message, "not-done", reason=reasons.BAD_REQUEST, detail=str(error))
            return None

        self.open += size
        deadline = current_time() + message.timeout_ms / 1000
        return ForwardedRequest(message, kind, request, deadline, size)

    def submit(self, forwarded: ForwardedRequest) -> None:
        """Start a forwarded request without a task. Its reply is sent as soon as it has an outcome."""
        assert forwarded.kind.submit is not None
        forwarded.kind.submit(forwarded.request, forwarded.deadline, partial(self._respond, forwarded))

    async def serve(self, forwarded: ForwardedRequest) -> None:
        """Execute a forwarded request and send the reply."""
        try:
            outcome = await forwarded.kind.execute(forwarded.request, forwarded.deadline)
        except (NotDone, OutcomeUnknown, LeaderChanged) as error:
            outcome = detached(error)
        self._respond(forwarded, outcome)

    def _respond(self, forwarded: ForwardedRequest, outcome: object) -> None:
        """End a forwarded request with its response or its exception."""
        assert self.open >= forwarded.size, "a forwarded request ends once"
        self.open -= forwarded.size
        if not isinstance(outcome, Exception):
            self._reply(forwarded.message, "ok", reply=forwarded.kind.encode_response(outcome))
        elif isinstance(outcome, NotDone):
            self._reply(forwarded.message, "not-done", reason=outcome.reason, detail=outcome.detail)
        elif isinstance(outcome, OutcomeUnknown):
            self._reply(forwarded.message, "unknown", detail=outcome.detail)
        else:
            self._reply(forwarded.message, "overtaken")

    def _reply(self, message: Forward, outcome: str, *, reply: bytes = b"", reason: str = "", detail: str = "") -> None:
        """Send the outcome of the forwarded request ``message`` back to the node that forwarded it."""
        answer = ForwardReply(
            group=message.group,
            source=self._node_id,
            target=message.source,
            run_id=message.run_id,
            request=message.request,
            outcome=outcome,
            reply=reply,
            reason=reason,
            detail=detail,
        )
        try:
            self._send(answer)
        except BadFrame as error:  # one reply that does not fit a frame must not end the node
            self._reply(message, "unknown", detail=f"the reply cannot be sent: {error}")

    def check_invariants(self) -> None:
        assert 0 <= self.open <= self.max_open, "open requests stay within their limit"
        assert self._asked.keys() == self._futures.keys(), "each forwarded request has a future and a target"
        for token, target in self._asked.items():
            if self._futures[token].is_open:
                assert self._driver.core.leader_id in (target, NOBODY), "no request waits for a replaced leader"

    def statistics(self) -> RequestRouterStatistics:
        awaited = self._futures.keys() | self._asked.keys()
        return msgspec.structs.replace(self._counters, open=self.open, awaited_replies=len(awaited))
