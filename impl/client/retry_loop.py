"""The calls of a client: a request is repeated until its outcome is known or the time is up.

Theory of operation
-------------------
One *call* is one command under one deadline. It makes *attempts*, each one HTTP request to one node under its own,
shorter timeout. An attempt that fails is followed by another, on another node, after a pause that grows and is
jittered, so that clients that failed together do not return together. Every attempt of a write carries the same
transaction id, so the service carries it out at most once however many attempts get through; an attempt may therefore
be given up and repeated at any time.

A call ends in one of these ways:

* the state machine's reply. ``execute`` and ``call`` return it, ``Rejected`` included; the methods that name an
  operation (``send``, ``join`` ...) return its result and raise ``RequestRejected`` for a rejection;
* ``NotDone``: the deadline passed and *every* attempt certainly had no effect. For a query, any failure;
* ``OutcomeUnknown``: the deadline passed and at least one attempt of a write may have had, or may yet have, an effect;
* ``RequestInvalid``: the server refused the request itself (a text that is too long, say).

*Limits.* A node that has had enough from a user, or from an address, answers 429 and says with ``Retry-After`` when it
takes more. The client waits that long, and asks the same node again; if there is not that much time left, the call ends
at once. With a 503 the header is ignored: it is meant for clients without a pause of their own, and counts whole
seconds, while a leader is elected in a fraction of one.

The client follows the leader (see ``impl.client.node_selection``), remembers it between calls and shares it, like the
connections, with all clients made from it by ``as_user``. It may be used by many tasks at once.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import NamedTuple, TypeVar

import httpx2
import trio

from impl.chat.commands import ChatCommand, Rejected, Reply
from impl.chat.commands.replies import hides_first_answer
from impl.client import outcomes
from impl.client.call_counters import Calls
from impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid, RequestRejected
from impl.client.identity import Credentials
from impl.client.node_selection import Nodes
from impl.client.outcomes import Attempt, AttemptOutcome
from impl.client.requests import Request, request_of
from impl.http import wire
from impl.node.service import Consistency

Expected = TypeVar("Expected")

CALL_TIMEOUT_S = 10.0
"""The time for a whole call: several elections."""

ATTEMPT_TIMEOUT_S = 2.0
"""The time for one attempt: after a node that is cut off or paused, the call has time for several others."""

CONNECT_TIMEOUT_S = 0.5
"""The time to connect: within one data centre it takes a millisecond, and a lost SYN is repeated after a second
only."""

ATTEMPT_MIN_S = 0.02
"""The least time left for another attempt: a shorter one would only turn "not done" into "unknown"."""

BACKOFF_MIN_S = 0.001
"""The shortest pause between attempts: time passes with each, so that a call ends."""

BACKOFF_BASE_S = 0.02
"""The longest first pause: another node may answer at once."""

BACKOFF_MAX_S = 0.5
"""The longest pause: about one election."""


class Answer(NamedTuple):
    """A reply, and the number of attempts that it took. ``node`` is the id of the node that gave it (0 if it did not
    say)."""

    reply: Reply
    attempts: int
    node: int


class Shared(NamedTuple):
    """The state that clients made from each other share."""

    nodes: Nodes
    http: httpx2.AsyncClient
    calls: Calls
    rng: random.Random
    credentials: Credentials
    timeout_s: float
    attempt_timeout_s: float
    connect_timeout_s: float
    follow_leader: bool
    txn_ids: Iterator[str]


class Caller:
    """The part of a client that makes calls: for one user, or in the session of a token."""

    user_id: int | None
    token: str
    _shared: Shared

    # --- commands ------------------------------------------------------------------------------------------------

    async def execute(
        self, command: ChatCommand, *, timeout_s: float | None = None, consistency: Consistency = "linearizable"
    ) -> Reply:
        """Carry out one command and return the state machine's reply, ``Rejected`` included.

        The actor is the command's; ``timeout_s`` replaces the client's deadline. Raises ``NotDone``,
        ``OutcomeUnknown``, ``RequestInvalid``, and ``Unsendable`` for a transaction id that no request can carry.
        """
        return (await self.call(command, timeout_s=timeout_s, consistency=consistency)).reply

    async def call(
        self, command: ChatCommand, *, timeout_s: float | None = None, consistency: Consistency = "linearizable"
    ) -> Answer:
        """As ``execute``. Also returns the number of attempts and the node that answered; the errors hold both, too."""
        timeout_s = self._shared.timeout_s if timeout_s is None else timeout_s
        attempt, attempts, node = await self._counted(request_of(command, consistency), timeout_s)
        return Answer(attempt.value, attempts, node)

    async def _expect(
        self, command: ChatCommand, expected: type[Expected], consistency: Consistency = "linearizable"
    ) -> Expected:
        reply = await self._accepted(command, consistency)
        assert isinstance(reply, expected)
        return reply

    async def _ask(self, request: Request) -> object:
        """The answer to a request that is no command. Raises as ``execute``, and ``RequestRejected``."""
        attempt, attempts, node = await self._counted(request, self._shared.timeout_s)
        if isinstance(attempt.value, Rejected):
            raise RequestRejected(attempt.value, attempts=attempts, node=node, detail=attempt.detail)
        return attempt.value

    async def _told(self, expected: type[Expected], request: Request) -> Expected:
        answer = await self._ask(request)
        assert isinstance(answer, expected)
        return answer

    async def _accepted(self, command: ChatCommand, consistency: Consistency = "linearizable") -> Reply:
        reply: Reply = await self._ask(request_of(command, consistency))  # type: ignore[assignment]
        return reply

    def _actor(self) -> int:
        """The id of the acting user; 0 with a token, which tells the nodes the user."""
        if self.user_id is None and self.token:
            return 0
        if self.user_id is None:
            raise ValueError(
                "this client acts for no user: log_in(...) gives one that does, or, where nobody has to log in, "
                "as_user(user_id)"
            )
        return self.user_id

    async def _counted(self, request: Request, timeout_s: float) -> tuple[Attempt, int, int]:
        """``_run``, as one call of the statistics."""
        with self._shared.calls.counted():
            return await self._run(request, timeout_s)

    # --- attempts ------------------------------------------------------------------------------------------------

    async def _run(self, request: Request, timeout_s: float, only: str | None = None) -> tuple[Attempt, int, int]:
        """Make attempts until one ends the call. Returns that attempt, their number, and the id of the node that
        answered.

        ``only``: the only address to ask.
        """
        nodes = self._shared.nodes
        deadline = trio.current_time() + timeout_s
        attempts = 0
        may_be_done = False
        failed_in_call: set[str] = set()
        target = only or nodes.current
        while True:
            attempts += 1
            self._shared.calls.attempts += 1
            attempt, leader = await self._attempt(request, target, deadline - trio.current_time())
            node = nodes.id_of(target)
            if may_be_done and hides_first_answer(attempt.value):
                break
            if attempt.outcome is AttemptOutcome.REPLY:
                if only is None:
                    nodes.current = leader if leader is not None and self._shared.follow_leader else target
                return attempt, attempts, node
            if attempt.outcome is AttemptOutcome.INVALID:
                break
            may_be_done = may_be_done or attempt.outcome is AttemptOutcome.UNKNOWN
            if attempt.wait_s:
                if attempt.wait_s > deadline - trio.current_time() - ATTEMPT_MIN_S:
                    break
                await trio.sleep(attempt.wait_s)
                if trio.current_time() < deadline:  # the process may have been held up for longer
                    continue
                break
            if only is None:
                failed_in_call.add(target)
                hint = leader if self._shared.follow_leader else None
                target = nodes.current = nodes.after(target, hint, failed_in_call)
            if not await self._pause(attempts, deadline):
                break

        said = f"{attempts} attempt{'s' if attempts > 1 else ''} in {timeout_s:g} s; the last: {attempt.detail}"
        if may_be_done:
            raise OutcomeUnknown(said, attempts=attempts, node=node)
        if attempt.outcome is AttemptOutcome.INVALID:
            raise RequestInvalid(attempt.status, attempt.problem or {}, attempts=attempts, node=node)
        raise NotDone(attempt.reason, said, attempts=attempts, node=node, wait_s=attempt.wait_s)

    async def _pause(self, attempts: int, deadline: float) -> bool:
        """Wait before another attempt; False if there is no time for one.

        Full jitter: a random pause up to a bound that doubles with each attempt.
        """
        left_s = deadline - trio.current_time() - ATTEMPT_MIN_S
        if left_s <= 0:
            return False
        exponent = min(attempts - 1, 16)  # the bound has reached its maximum before that
        pause_s = self._shared.rng.uniform(0, min(BACKOFF_MAX_S, BACKOFF_BASE_S * 2**exponent))
        await trio.sleep(max(BACKOFF_MIN_S, min(left_s, pause_s)))
        return trio.current_time() < deadline  # the process may have been held up for longer

    async def _attempt(self, request: Request, url: str, left_s: float) -> tuple[Attempt, str | None]:
        """Send one request to one node. Returns how it ended, and the address of the leader according to that node."""
        shared = self._shared
        timeout_s = max(min(shared.attempt_timeout_s, left_s), 0.0)  # a call without any time has none left by now
        # Waiting for a free connection, and connecting, time out well before the attempt does. A request that fails
        # there was not sent.
        before_sending_s = min(shared.connect_timeout_s, timeout_s / 3)
        leader = None
        attempt = outcomes.of_timeout(timeout_s)
        with trio.move_on_after(timeout_s):
            try:
                response = await shared.http.request(
                    request.method,
                    url + request.path,
                    content=request.body,
                    headers=self._headers(request),
                    timeout=httpx2.Timeout(None, connect=before_sending_s, pool=before_sending_s),
                )
            except httpx2.RequestError as error:
                attempt = outcomes.of_error(error)
            else:
                attempt = outcomes.of_response(request, response.status_code, response.content)
                if response.status_code == 429:
                    attempt = attempt._replace(wait_s=_number(response.headers.get("Retry-After", "")))
                leader = self._observe(url, response.headers)
        return (attempt if request.is_write else attempt.of_query()), leader

    def _headers(self, request: Request) -> dict[str, str]:
        if self.token:
            return {**request.headers, "Authorization": f"Bearer {self.token}"}
        if request.actor is not None:
            return {**request.headers, **self._shared.credentials(request.actor)}
        return request.headers

    def _observe(self, url: str, headers: httpx2.Headers) -> str | None:
        """Learn from a response which node answered. Returns the address of the leader that it names."""
        nodes = self._shared.nodes
        node_id = _number(headers.get(wire.NODE_HEADER, ""))
        if node_id:
            nodes.learn(url, node_id)
        return nodes.leader(_number(headers.get(wire.LEADER_ID_HEADER, "")), headers.get(wire.LEADER_HEADER, ""))


def _number(text: str) -> int:
    """A node id, or a number of seconds, out of a header; 0 for anything else."""
    return int(text) if text.isascii() and text.isdecimal() and len(text) <= 9 else 0
