"""Retries a request across nodes until its outcome is known or its deadline passes.

A *call* is one command with one deadline. It makes *attempts*, each a single HTTP request with a shorter timeout. After
a failure the next attempt goes to another node, after an exponential backoff with jitter. All attempts of a write carry
the same transaction id, so the write is applied at most once, and an attempt can be abandoned at any time. A call ends
with one of:

* the state machine's reply. ``execute`` and ``call`` return a ``Rejected``; named operations such as ``send`` raise
  ``RequestRejected``;
* ``NotDone``: the deadline passed and no attempt had an effect. A failed query always ends this way;
* ``OutcomeUnknown``: the deadline passed and an attempt of a write may have had an effect, or may still have one. Also
  if a retry is rejected in a way that does not show whether such an attempt had one (see ``hides_outcome``);
* ``RequestInvalid``: the server refused the request as invalid, for example because a text is too long, or
  every URL uses plain HTTP at an HTTPS port.

``telegraft.impl.client.timeouts`` describes how the deadline and the timeouts adapt to a slow link.

*Rate limits.* After a 429 the client waits for ``Retry-After`` and retries the same node, or fails at once if that
would exceed the deadline. It ignores the header on a 503, because the header counts whole seconds and an election takes
a fraction of one.

*Queues.* A call first waits in its *lane*, behind the calls of the same caller and kind, and keeps that slot through
its retries. So only the head of a burst meets a rate limit or a failed node, and it holds up no other lane. Each
attempt then waits for one of the client's connections. Both waits count toward the call's deadline, but the attempt's
timeout starts, and its node is chosen, only afterwards. After a timeout the client uses fewer connections, in case its
own requests have overloaded the node.

*Batches.* The response to ``send_many`` holds an outcome for each message. Messages that failed or have an unknown
outcome are retried together, in order and with their original transaction ids. Concurrent single sends
share requests too; see ``telegraft.impl.client.attempts.coalescing``.

Clients derived from each other share their connections and the cached leader. Many tasks may use a client concurrently.
All waiting goes through ``telegraft.impl.client.scheduling``, so that ``SyncClient`` runs this code too.
"""

import math
import random
import re
import ssl
import threading
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from copy import copy
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple, TypeAlias

import httpx2

from telegraft.impl.chat.commands import (
    ChatCommand,
    Command,
    FileQuery,
    FileTransaction,
    FileWrite,
    Posted,
    ReadChunk,
    Rejected,
    Reply,
    Send,
)
from telegraft.impl.chat.commands.replies import hides_outcome, masks_stored_response
from telegraft.impl.client.attempts import outcomes
from telegraft.impl.client.attempts.coalescing import QUEUE_TIMEOUT, Departure, Result, SendCoalescer, alone
from telegraft.impl.client.attempts.failures import Failures
from telegraft.impl.client.attempts.node_selection import NodeSelector, ReaderSelector
from telegraft.impl.client.attempts.outcomes import Attempt, AttemptOutcome
from telegraft.impl.client.attempts.queueing import Queue, Queues, Ticket, Window
from telegraft.impl.client.credentials import Credentials, trimmed, user_header
from telegraft.impl.client.errors import (
    ClientClosed,
    NotDone,
    OutcomeUnknown,
    RequestInvalid,
    RequestRejected,
    Unsendable,
)
from telegraft.impl.client.files.downloads import chunk_request
from telegraft.impl.client.forks import ProcessLocal
from telegraft.impl.client.http.connections import MAX_CALLS, MAX_REQUESTS, MAX_SLOW_CALLS, MAX_TRANSFERS
from telegraft.impl.client.http.exchange import (
    STREAM_READ_TIMEOUT_S,
    DeadlinePassed,
    Http,
    HttpRequest,
    HttpResponse,
    header_number,
)
from telegraft.impl.client.requests import Request, request_of, requests_of_many
from telegraft.impl.client.scheduling import AsyncScheduler, Scheduler
from telegraft.impl.client.timeouts import AttemptTimer, CallTimer, Timeouts
from telegraft.impl.client.txn_ids import TxnIds
from telegraft.impl.http import header_formats
from telegraft.impl.http.limits import BATCH_MAX_MESSAGES
from telegraft.impl.node.service import Consistency
lazy from telegraft.impl.client.http.async_exchange import AsyncHttp

Executable: TypeAlias = ChatCommand | FileTransaction | FileWrite | FileQuery

MAX_SENDS = 2 * BATCH_MAX_MESSAGES
"""The plain sends that a caller has in progress: one batch fills while another is in flight."""

_LANE_SLOTS = {
    "read": MAX_CALLS,
    "write": MAX_CALLS,
    "export": MAX_CALLS,
    "send": MAX_SENDS,
    "download": MAX_SLOW_CALLS,
}

ATTEMPT_MIN_S = 0.02
"""The minimum time left for another attempt. A shorter one would only turn "not done" into "unknown"."""

BACKOFF_MIN_S = 0.001
"""The minimum backoff, which guarantees that time passes and a call ends."""

BACKOFF_BASE_S = 0.02
"""The maximum first backoff. It is short because another node may respond at once."""

BACKOFF_MAX_S = 0.5
"""The maximum backoff: about one election."""

_HEADER_VALUE = re.compile(r"([!-~]([ -~]*[!-~])?)?")

_CLOSED = Result(Attempt(AttemptOutcome.NOT_DONE, "failed", "the client was closed"))
_RATE_LIMITED = Attempt(AttemptOutcome.NOT_DONE, "overloaded", "Write rate limit exceeded by concurrent sends")


class Answer(NamedTuple):
    """A reply, the number of attempts that it took, and the id of the responding node (0 if unknown)."""

    reply: Reply
    attempts: int
    node: int


@dataclass(frozen=True, slots=True)
class ClientStatistics:
    """Call counts in this process, for a client and all clients that share its connections."""

    open: int  # calls in progress
    attempts: int  # requests attempted
    answered: int  # calls that ended with a reply, including rejections
    not_done: int  # calls that certainly had no effect
    unknown: int  # calls that may have had an effect, or may still have one
    invalid: int  # calls refused as invalid requests


class CallCounters:
    """Counts a client's calls by outcome."""

    def __init__(self) -> None:
        self._attempts = 0
        self._open = 0
        self._answered = 0
        self._failed: Counter[type[Exception]] = Counter()
        self._lock = threading.RLock()  # reentrant for signal handlers

    def count_attempts(self, count: int) -> None:
        with self._lock:
            self._attempts += count

    @contextmanager
    def counted(self) -> Iterator[None]:
        """Update the counters around a client call: it is in progress during the block, then answered or failed."""
        with self._lock:
            self._open += 1
        try:
            yield
            with self._lock:
                self._answered += 1
        except (NotDone, OutcomeUnknown, RequestInvalid) as error:
            with self._lock:
                self._failed[type(error)] += 1
            raise
        finally:
            with self._lock:
                self._open -= 1

    def statistics(self) -> ClientStatistics:
        failed = (self._failed[kind] for kind in (NotDone, OutcomeUnknown, RequestInvalid))
        return ClientStatistics(self._open, self._attempts, self._answered, *failed)


SendOutcome: TypeAlias = Posted | RequestRejected | NotDone | OutcomeUnknown | RequestInvalid
"""The outcome of one message: what ``Client.send`` would return or raise."""


@dataclass
class _Lifetime:
    """Shared by clients that are derived from each other."""

    is_closed: bool = False


@dataclass(slots=True)
class _Call:
    """A call that has a slot in its lane."""

    request: Request
    timer: CallTimer
    lane: Queue
    only: str | None  # the only URL to try


class RetryingClient:
    """The base class of ``Client``: executes requests with retries. ``as_user`` and similar return shallow copies."""

    _scheduler: Scheduler = AsyncScheduler()

    @staticmethod
    def _http_factory(transport: httpx2.AsyncBaseTransport | None, tls: ssl.SSLContext | None) -> Callable[[], Http]:
        """Return what opens a process's connections. Its lazy import happens here, before any deadline runs."""
        return partial(AsyncHttp, transport, tls)

    def __init__(
        self,
        nodes: Sequence[str] | Mapping[int, str],
        *,
        user_id: int | None = None,
        timeout_s: float | None = None,
        attempt_timeout_s: float | None = None,
        connect_timeout_s: float | None = None,
        follow_leader: bool = True,
        credentials: Credentials = user_header,
        token: str = "",
        rng: random.Random | None = None,
        transport: httpx2.AsyncBaseTransport | None = None,
        tls: ssl.SSLContext | None = None,
        readers: Sequence[str] = (),
    ) -> None:
        """Create a client. ``nodes`` lists the base URLs of all nodes, or maps node ids to them if the nodes advertise
        other addresses.

        - ``user_id``: the acting user.
        - ``timeout_s``: the time limit of a call, with its wait behind other calls and all its retries. By default
          a call gives up after 10 s, or later on a slow link, but never while its request or response is advancing.
        - ``attempt_timeout_s``, ``connect_timeout_s``: how long to wait for one node to respond, or to accept a
          connection, before trying another. The defaults are 2 s and 0.5 s, and grow on a slow link.
        - ``credentials``: a function that returns the headers which identify a user id, for use without a token.
        - ``token``: a session token (see ``log_in``), with which the client acts for the session's user.
        - ``follow_leader``: if False, stay with the node that last responded, which exercises forwarding.
        - ``rng``: the source of backoff times and transaction ids. Never use one seed twice for the same user.
        - ``transport``: a replacement for the network. It cannot be combined with ``tls``.
        - ``tls``: trusted CAs and the client certificate, such as ``ssl.create_default_context(cafile="ca.pem")``. It
          is used as it is, so clear its flag ``ssl.VERIFY_X509_STRICT`` for a CA without a key usage. The default
          accepts such a CA, and trusts the file named by ``TELEGRAFT_CA``, or else the system's CAs.
        - ``readers``: the base URLs of learners that serve reads and subscriptions. ``nodes`` are used if all fail.
        """
        if transport is not None and tls is not None:
            raise ValueError("tls does not apply to a transport: pass the context to the transport instead")
        self.user_id = user_id
        self.token = trimmed(token)
        self._nodes = NodeSelector(nodes)
        self._lifetime = _Lifetime()
        self._http = ProcessLocal(self._http_factory(transport, tls))
        self._calls = ProcessLocal(CallCounters)
        self._coalescer = ProcessLocal(partial(SendCoalescer, self._scheduler))
        self._queues = ProcessLocal(partial(Queues, self._scheduler))
        self._window = Window(MAX_SLOW_CALLS, MAX_REQUESTS)
        self._rng = rng or random.SystemRandom()
        self._txn_ids = TxnIds(self._rng)
        self._readers = ReaderSelector(readers, self._nodes.urls, self._rng) if readers else None
        self._credentials = credentials
        self._timeouts = Timeouts(self._scheduler.now, timeout_s, attempt_timeout_s, connect_timeout_s)
        self._follow_leader = follow_leader

    # --- commands ------------------------------------------------------------------------------------------------

    async def execute(
        self, command: Executable, *, timeout_s: float | None = None, consistency: Consistency = "linearizable"
    ) -> Reply:
        """Execute a command as its actor and return the reply, which may be ``Rejected``.

        ``timeout_s`` overrides the client's timeout. Raises ``NotDone``, ``OutcomeUnknown``, ``RequestInvalid`` or
        ``Unsendable``.
        """
        return (await self.call(command, timeout_s=timeout_s, consistency=consistency)).reply

    async def call(
        self, command: Executable, *, timeout_s: float | None = None, consistency: Consistency = "linearizable"
    ) -> Answer:
        """Execute a command as ``execute`` does, and also return the number of attempts and the responding node."""
        request = (
            chunk_request(command, consistency) if isinstance(command, ReadChunk) else request_of(command, consistency)
        )
        attempt, attempts, node = await self._run(request, timeout_s)
        return Answer(attempt.value, attempts, node)

    async def _expect[Expected](
        self, command: Command, expected: type[Expected], consistency: Consistency = "linearizable"
    ) -> Expected:
        return await self._fetch(expected, request_of(command, consistency))

    async def _send(self, request: Request, timeout_s: float | None = None) -> object:
        """Send a request with retries and return its decoded response. Raises the same errors as ``execute``, and
        ``RequestRejected`` if the state machine rejects the request."""
        attempt, attempts, node = await self._run(request, timeout_s)
        if isinstance(attempt.value, Rejected):
            raise RequestRejected(
                attempt.value, attempts=attempts, node=node, detail=attempt.detail, txn_id=request.txn_id
            )
        return attempt.value

    async def _fetch[Expected](self, expected: type[Expected], request: Request) -> Expected:
        reply = await self._send(request)
        assert isinstance(reply, expected)
        return reply

    def _txn_id(self, given: str | None) -> str:
        return next(self._txn_ids) if given is None else given

    def _actor(self) -> int:
        """Return the id of the acting user, or 0 if only a token identifies the user."""
        if self.user_id is None and self.token:
            return 0
        if self.user_id is None:
            raise Unsendable(
                "this client acts for no user: call log_in(...), or as_user(user_id) if the cluster does not "
                "require login"
            )
        return self.user_id

    @property
    def _timeout_s(self) -> float:
        return self._timeouts.longest_call_s()

    def _start_call(self, timeout_s: float | None = None, only: str | None = None) -> CallTimer:
        return CallTimer(self._timeouts, len(self._nodes.urls), timeout_s, only)

    def _check_open(self) -> None:
        if self._lifetime.is_closed:
            raise ClientClosed("this client, or one that shares its connections, was closed: create a new one")

    async def _run(
        self, request: Request, timeout_s: float | None, only: str | None = None
    ) -> tuple[Attempt, int, int]:
        """Send a request with retries (see ``_retry``), and record it as one call in the client's statistics."""
        self._check_open()
        with self._calls.get().counted():
            return await self._queue_and_retry(request, self._start_call(timeout_s, only), only)

    # --- attempts ------------------------------------------------------------------------------------------------

    async def _queue_and_retry(self, request: Request, timer: CallTimer, only: str | None) -> tuple[Attempt, int, int]:
        """Wait for a slot in the request's lane, and then make the attempts. ``only`` restricts them to one URL."""
        timer.work_s = request.work_s
        kind = _kind_of(request)
        lane = self.token or request.actor, kind, only
        with self._queues.get().ticket(lane, _LANE_SLOTS[kind], is_continuing=request.is_continuing) as ticket:
            if ticket.was_queued and not await self._wait_for_slot(ticket, timer):
                raise queue_timeout(request)
            if request.send is None:  # the coalescer does the same
                await self._scheduler.checkpoint()  # starting the other tasks of a burst may outlast an attempt
            return await self._retry(_Call(request, timer, ticket.queue, only))

    async def _wait_for_slot(self, ticket: Ticket, timer: CallTimer) -> bool:
        """Return whether the ticket got its slot in time for an attempt."""
        while not await ticket.wait_until(timer.deadline):
            if self._scheduler.now() >= timer.deadline - ATTEMPT_MIN_S:
                return False
        return self._scheduler.now() < timer.deadline - ATTEMPT_MIN_S

    def _selector(self, request: Request) -> NodeSelector:
        return self._nodes if self._readers is None or request.is_write else self._readers

    async def _retry(self, call: _Call) -> tuple[Attempt, int, int]:
        """Send a request repeatedly until the state machine replies; raise if it is invalid or time runs out. Return
        the last attempt, the number of attempts and the responding node's id."""
        request = call.request
        timer = call.timer
        only = call.only
        attempts = 0
        maybe_applied = False
        failed_in_call: set[str] = set()
        failures: Failures | None = None  # most calls have none

        nodes = self._selector(request)
        follows_leader = self._follow_leader
        if isinstance(nodes, ReaderSelector):
            nodes.return_if_due(self._scheduler.now())
            follows_leader = False
        target = only or nodes.current

        while True:
            result = await self._attempt(call, target, is_retry=attempts > 0)
            if result is QUEUE_TIMEOUT:  # which says nothing about the node
                if failures is None:
                    raise queue_timeout(request)
                break

            attempts += 1
            attempt = result.attempt
            leader = result.leader
            target = result.url or target
            node = nodes.id_of(target)

            is_hidden = maybe_applied and hides_outcome(attempt.value, has_txn_id=request.has_txn_id)
            if attempt.outcome is AttemptOutcome.REPLY and not is_hidden:
                if only is None:
                    nodes.record_reply(target, leader if follows_leader else None, self._scheduler.now)
                if maybe_applied:
                    attempt = attempt._replace(follows_unknown=True)
                return attempt, attempts, node

            failures = failures or Failures()
            deadline = timer.deadline
            left_s = deadline - self._scheduler.now()
            failures.add(target, attempt, is_cut_short=left_s < timer.attempt_timeout_s)
            if attempt.timed_out and left_s > ATTEMPT_MIN_S:
                nodes.record_timeout(target, self._scheduler.now())
                timer.record_timeout(was_connecting=attempt.was_connecting)

            urls = [only] if only else nodes.urls
            is_invalid = attempt.outcome is AttemptOutcome.INVALID or failures.need_https(urls)
            if is_hidden or is_invalid:
                break
            if attempt.outcome is AttemptOutcome.UNKNOWN:
                maybe_applied = True

            if attempt.wait_s:  # a rate limit: retry on the same node
                if await self._wait_for_quota(attempt.wait_s, deadline):
                    continue
                break

            if only is None:
                failed_in_call.add(target)
                target = nodes.current = nodes.after(target, leader if follows_leader else None, failed_in_call)
            if not await self._back_off(attempts, deadline):
                break

        taken_s = round(self._scheduler.now() - timer.began_s, 1)
        summary = f"{attempts} attempt{'s' if attempts > 1 else ''} in {taken_s:g} s; last error: {failures}"
        if maybe_applied:
            raise OutcomeUnknown(summary, attempts=attempts, node=node, txn_id=request.txn_id)
        if is_invalid:
            raise RequestInvalid(
                attempt.status, attempt.problem or {}, attempts=attempts, node=node, txn_id=request.txn_id
            )
        reason = attempt.reason if attempt.wait_s else failures.reason
        raise NotDone(reason, summary, attempts=attempts, node=node, txn_id=request.txn_id, wait_s=attempt.wait_s)

    async def _wait_for_quota(self, wait_s: int, deadline: float) -> bool:
        """Wait as long as a node has asked, unless that is too long. Return whether time remains for an attempt."""
        if wait_s > deadline - self._scheduler.now() - ATTEMPT_MIN_S:
            return False
        await self._scheduler.sleep(wait_s)
        return self._scheduler.now() < deadline  # the sleep may have taken longer than requested

    async def _back_off(self, attempts: int, deadline: float) -> bool:
        """Sleep for a random time whose limit doubles with each attempt. Return False if no time is left to retry."""
        left_s = deadline - self._scheduler.now() - ATTEMPT_MIN_S
        if left_s <= 0 or self._lifetime.is_closed:
            return False
        exponent = min(attempts - 1, 16)  # the limit reaches its maximum earlier
        pause_s = self._rng.uniform(0, min(BACKOFF_MAX_S, BACKOFF_BASE_S * 2**exponent))
        await self._scheduler.sleep(max(BACKOFF_MIN_S, min(left_s, pause_s)))
        return self._scheduler.now() < deadline  # the sleep may have taken longer than requested

    async def _attempt(self, call: _Call, url: str, *, is_retry: bool) -> Result:
        """Send one request to one node, alone or in a batch."""
        request = call.request
        exchange = partial(self._queue_and_exchange, call, url, is_retry)
        if request.send is None:
            return await exchange(alone(request, call.timer))
        key = url, self.token or request.actor
        return await self._coalescer.get().attempt(key, request, call.timer, exchange)

    async def _queue_and_exchange(self, call: _Call, url: str, is_retry: bool, depart: Departure) -> Result:
        """Wait for a connection, and then make one HTTP request."""
        request = call.request
        pool, slots = self._pool_of(call)
        with self._queues.get().ticket(pool, slots, is_continuing=is_retry or request.is_continuing) as ticket:
            if ticket.was_queued:
                if not await self._wait_for_slot(ticket, call.timer):
                    return QUEUE_TIMEOUT
                url = call.only or self._selector(request).current  # the node may have failed meanwhile

            now = self._scheduler.now()
            if now < call.lane.paused_until:
                return Result(_RATE_LIMITED._replace(wait_s=math.ceil(call.lane.paused_until - now)))

            requests, timer = depart()
            self._calls.get().count_attempts(len(requests))
            result = await self._exchange(url, requests, timer)
            taken_s = self._scheduler.now() - now
            if result.attempt.outcome is AttemptOutcome.REPLY:
                call.timer.record_reply(taken_s)
            if slots is self._window:
                self._adapt_window(result.attempt, taken_s, timer.timeout_s)
            if result.attempt.wait_s and request.send is not None and len(requests) == 1:
                # This lane is too wide to let each of its calls find that out.
                call.lane.paused_until = self._scheduler.now() + result.attempt.wait_s
            return result

    def _pool_of(self, call: _Call) -> tuple[str, int | Window]:
        """Return the name and the number of the connections that a call may use. Calls that can take long in a
        working cluster have their own, so that they hold up no others."""
        if call.request.is_chunk:
            return "chunks", MAX_TRANSFERS
        if call.request.is_resumable:
            return "downloads", MAX_TRANSFERS
        if call.request.receive is not None:
            return "exports", MAX_REQUESTS
        if call.only is not None:
            return call.only, MAX_REQUESTS
        return "requests", self._window

    def _adapt_window(self, attempt: Attempt, taken_s: float, timeout_s: float) -> None:
        if attempt.timed_out:
            self._window.record_timeout()
        elif attempt.outcome is AttemptOutcome.REPLY:
            self._window.record_response(taken_s, timeout_s)

    async def _exchange(self, url: str, requests: Sequence[Request], timer: AttemptTimer) -> Result:
        """Make one HTTP request: the given one, or the batch for several sends."""
        if self._lifetime.is_closed:  # during the call, which must still report whether it may have had an effect
            return _CLOSED
        request = requests[0]
        if len(requests) > 1:
            ((_, request),) = requests_of_many([one.send for one in requests if one.send])
        headers = self._headers(request)
        prepared = HttpRequest(
            request.method,
            url,
            request.path,
            headers,
            request.body,
            timer,
            is_streamed=request.receive is not None,
            read_timeout_s=timer.timeout_s if request.is_resumable else STREAM_READ_TIMEOUT_S,
        )

        leader = None
        try:
            response = await self._http.get().send(prepared)
            attempt = await _read_response(request, response)
        except DeadlinePassed:
            attempt = outcomes.of_timeout(round(timer.allowed_s, 3))
        except httpx2.RequestError as error:
            attempt = outcomes.of_error(error)
        else:
            if response.status == 429:
                attempt = attempt._replace(wait_s=header_number(response.headers.get("retry-after", "")))
            leader = self._observe(url, response.headers)
        return Result(attempt if request.is_write else attempt.of_query(), leader, url)

    def _headers(self, request: Request) -> dict[str, str]:
        """Return a request's headers with the caller's credentials. Raises ``Unsendable``."""
        credentials: Mapping[str, str] = {}
        if self.token:
            credentials = {"Authorization": f"Bearer {self.token}"}
        elif request.actor is not None:
            credentials = self._credentials(request.actor)
        for name, value in credentials.items():
            if not _HEADER_VALUE.fullmatch(value):  # the HTTP library's own error would quote the value
                raise Unsendable(
                    f"the credentials for the header {name} contain a line break or another invalid character: "
                    "check how the token was copied or read"
                )
        return {**request.headers, **credentials}

    def _observe(self, url: str, headers: Mapping[str, str]) -> str | None:
        """Record which node responded, and return the URL of the leader that it reported."""
        node_id = header_number(headers.get(header_formats.NODE_HEADER.lower(), ""))
        if node_id:
            self._nodes.learn(url, node_id)
            if self._readers is not None:
                self._readers.learn(url, node_id)
        leader_id = header_number(headers.get(header_formats.LEADER_ID_HEADER.lower(), ""))
        return self._nodes.leader(leader_id, headers.get(header_formats.LEADER_HEADER.lower(), ""))

    # --- batches -------------------------------------------------------------------------------------------------

    async def _send_batch(self, sends: Sequence[Send], request: Request) -> list[SendOutcome]:
        """Send the messages of one batch request, retry those that fail, and return the outcome of each."""
        timer = self._start_call()
        sent: dict[int, SendOutcome] = {}
        waiting = list(range(len(sends)))
        rounds = 0
        while True:
            results = await self._send_batch_once(request, sends[0], len(waiting), timer)
            for index, now in zip(waiting, results, strict=True):
                if _is_final(now) or not isinstance(sent.get(index), OutcomeUnknown):
                    sent[index] = now  # otherwise an earlier attempt may have been applied
            waiting = [index for index in waiting if isinstance(sent[index], NotDone | OutcomeUnknown)]
            if not waiting or any(getattr(sent[index], "wait_s", 0) for index in waiting):  # done, or rate limited
                break
            if isinstance(results[0], NotDone) and not results[0].attempts:  # it timed out in the queue
                break
            # A partitioned node responds, but cannot commit any message.
            self._nodes.current = self._nodes.after(self._nodes.current, None, set())
            rounds += 1
            if not await self._back_off(rounds, timer.deadline):
                break
            ((_, request),) = requests_of_many([sends[index] for index in waiting])
        return [_with_txn_id(sent[index], send.txn_id) for index, send in enumerate(sends)]

    async def _send_batch_once(self, request: Request, sample: Send, size: int, timer: CallTimer) -> list[SendOutcome]:
        """Send one batch request and return the outcome of each message. ``sample`` is any one of the messages."""
        try:
            with self._calls.get().counted():
                attempt, attempts, node = await self._queue_and_retry(request, timer, None)
        except (NotDone, OutcomeUnknown, RequestInvalid) as error:
            return [error] * size
        if isinstance(attempt.value, Rejected):
            return [_outcome_of(attempt, attempts, node)] * size
        single = request_of(sample)
        sent = [_outcome_of(outcomes.of_response(single, *response), attempts, node) for response in attempt.value]
        if not attempt.follows_unknown:
            return sent
        unknown = partial(OutcomeUnknown, attempts=attempts, node=node)
        return [one if _is_final(one) else unknown(f"an attempt went unanswered; last error: {one}") for one in sent]


def _kind_of(request: Request) -> str:
    if request.send is not None:
        return "send"
    if request.receive is not None:
        return "download" if request.is_resumable else "export"
    return "write" if request.is_write else "read"


def queue_timeout(request: Request) -> NotDone:
    attempt = QUEUE_TIMEOUT.attempt
    return NotDone(attempt.reason, attempt.detail, attempts=0, node=0, txn_id=request.txn_id)


async def _read_response(request: Request, response: HttpResponse) -> Attempt:
    """Return the outcome of an attempt that got a response. Raises ``httpx2.RequestError`` if its stream fails."""
    if request.receive is None or (response.stream is None and response.status >= 300):
        return outcomes.of_response(request, response.status, response.body)
    if response.stream is None:
        raise httpx2.RemoteProtocolError(f"unexpected status {response.status}")
    try:
        return Attempt(AttemptOutcome.REPLY, value=await request.receive(response))
    finally:
        await response.stream.aclose()


def _with_txn_id(sent: SendOutcome, txn_id: str) -> SendOutcome:
    if isinstance(sent, Posted):
        return sent
    error = copy(sent)  # all messages of a failed request have the same error
    error.txn_id = txn_id
    return error


def _is_final(sent: SendOutcome) -> bool:
    """Return whether this result of sending a message is conclusive, even if an earlier attempt went unanswered."""
    return isinstance(sent, Posted) or (isinstance(sent, RequestRejected) and not masks_stored_response(sent.reply))


def _outcome_of(attempt: Attempt, attempts: int, node: int) -> SendOutcome:
    match attempt.outcome:
        case AttemptOutcome.REPLY if isinstance(attempt.value, Rejected):
            return RequestRejected(attempt.value, attempts=attempts, node=node, detail=attempt.detail)
        case AttemptOutcome.REPLY:
            assert isinstance(attempt.value, Posted)
            return attempt.value
        case AttemptOutcome.INVALID:
            return RequestInvalid(attempt.status, attempt.problem or {}, attempts=attempts, node=node)
        case AttemptOutcome.NOT_DONE:
            return NotDone(attempt.reason, attempt.detail, attempts=attempts, node=node)
        case AttemptOutcome.UNKNOWN:
            return OutcomeUnknown(attempt.detail, attempts=attempts, node=node)
