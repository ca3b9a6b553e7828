"""The HTTP client of the operator commands, which talks to one node at a time.

A node without a leader responds with 503, in which case the request is retried for ``LEADER_TIMEOUT_S``.

Given several URLs, the client asks the nodes for their status and uses the first that knows a leader, so it sends no
change to a node that hangs. It chooses again after a failure, but never repeats a change that may have been applied.
"""

import math
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

import httpx2
import msgspec
import trio

from telegraft.impl.client.attempts.queueing import Queues
from telegraft.impl.client.credentials import redacted
from telegraft.impl.client.http.connections import (
    MAX_SLOW_CALLS,
    USE_CLIENT_PORT,
    USE_HTTPS,
    decode_status,
    describe_failure,
    describe_tls_failure,
    needs_https,
)
from telegraft.impl.client.scheduling import AsyncScheduler
from telegraft.impl.http.header_formats import NOT_DONE
from telegraft.impl.node.service import NodeStatus

REQUEST_TIMEOUT_S = 15.0
"""The timeout of one request, which is longer than a membership change takes."""

STATUS_TIMEOUT_S = 2.0
"""How long each of several nodes has to report its status, unless the link is slow."""

STATUS_ROUND_TRIPS = 4
"""The same on a slow link: to connect, for TLS, for the request, and one to spare."""

RECENT_RESPONSES = 8

STAGGER_S = 0.1
"""The head start of each URL over the next."""

POLL_S = 0.25
LEADER_TIMEOUT_S = 15.0
"""How long a request waits for a leader to be elected."""

MAY_BE_APPLIED = "; the request may have been applied, or may still be: see `telegraft member list`"

NO_MAJORITY = (
    f". No leader was elected for {LEADER_TIMEOUT_S:g} s: a majority of the voters may be down or cut off. Start them "
    "again, with their own disks; until then membership cannot be changed. `telegraft backup` works without a leader. "
    "If they run but are fenced, use `telegraft recover`"
)

Json = dict[str, Any]

decode_object = msgspec.json.Decoder(Json).decode


class OperatorError(Exception):
    """An operator request failed. ``reason`` is the node's reason code, if any, and ``outcome_unknown`` means that the
    request may have been applied, or may still be. ``status`` is that of the HTTP response, or 0."""

    def __init__(self, message: str, *, reason: str = "", outcome_unknown: bool = False, status: int = 0) -> None:
        super().__init__(message)
        self.status = status
        self.reason = reason
        self.outcome_unknown = outcome_unknown


class InvalidUrl(OperatorError):
    """A usage error: the argument is not a node's URL."""

    def __init__(self, url: str) -> None:
        super().__init__(f"{redacted(url)!r} is not a node URL; expected the form http://127.0.0.1:8101")


def is_url_of_a_node(text: str) -> bool:
    """Return whether the text consists of a scheme, a host and an optional port."""
    try:
        url = httpx2.URL(text)
    except httpx2.InvalidURL:
        return False
    plain = url.raw_path == b"/" and not url.userinfo and not url.fragment
    has_valid_port = url.port is None or 0 < url.port < 65536
    return url.scheme in ("http", "https") and bool(url.host) and plain and has_valid_port


def _follows_leader(status: NodeStatus | OperatorError) -> bool:
    return isinstance(status, NodeStatus) and bool(status.leader_id) and status.membership in ("voter", "learner")


class NodeApi:
    """A client for the administrative endpoints of one node, or of any of several. ``url`` is the one in use. Its
    methods raise ``OperatorError`` on failure."""

    def __init__(self, url: str | Sequence[str], http: httpx2.AsyncClient) -> None:
        given = [url] if isinstance(url, str) else url
        for one in given:
            if not is_url_of_a_node(one.rstrip("/")):
                raise InvalidUrl(one)
        self.urls = tuple(dict.fromkeys(one.rstrip("/") for one in given))
        self.url = self.urls[0]
        self.http = http
        self.leader_timeout_s = LEADER_TIMEOUT_S
        self._is_chosen = False
        self._is_token_for_https_only = all(one.lower().startswith("https://") for one in self.urls)
        self._queues = Queues(AsyncScheduler())
        self._response_times_s: deque[float] = deque(maxlen=RECENT_RESPONSES)

    @property
    def status_timeout_s(self) -> float:
        """How long a node has to report its status, given how quickly nodes have responded."""
        round_trip_s = min(self._response_times_s, default=0.0)
        return min(max(STATUS_TIMEOUT_S, STATUS_ROUND_TRIPS * round_trip_s), REQUEST_TIMEOUT_S)

    def at(self, url: str | Sequence[str]) -> NodeApi:
        """Return a ``NodeApi`` for the node at ``url`` that shares this one's HTTP client.

        A cluster may advertise ``http://`` URLs. They get no token from an operator who named only HTTPS URLs.
        """
        other = NodeApi(url, self.http)
        other._is_token_for_https_only = self._is_token_for_https_only
        other._queues = self._queues
        other._response_times_s = self._response_times_s
        return other

    async def status(self) -> NodeStatus:
        return self._decoded(decode_status, await self._send("GET", "/v1/status", None))

    async def probe(self, url: str, timeout_s: float | None = None) -> NodeStatus | OperatorError:
        """Return the status of the node at ``url``, or the error that explains why it gave none in time."""
        timeout_s = self.status_timeout_s if timeout_s is None else timeout_s
        with trio.move_on_after(timeout_s):
            try:
                return await self.at(url).status()
            except OperatorError as error:
                return error if url in str(error) else OperatorError(f"{url}: {error}")
        return OperatorError(f"{url} does not respond within {timeout_s:.2g} s")

    async def _choose(self) -> None:
        """Set ``url`` to the first node that is ready, or else that knows a leader, or else that responds."""
        found: dict[str, NodeStatus | OperatorError] = {}
        last_asked_s = trio.current_time() + (len(self.urls) - 1) * STAGGER_S

        async def ask(url: str, delay_s: float) -> None:
            await trio.sleep(delay_s)
            found[url] = status = await self.probe(url, REQUEST_TIMEOUT_S)
            if not isinstance(status, NodeStatus):
                return

            # Only a response shows that the others' silence is not due to the link.
            nursery.cancel_scope.deadline = last_asked_s + self.status_timeout_s
            if _follows_leader(status) and not status.refuses_reads:
                self.url = url
                self._is_chosen = True
                nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for position, url in enumerate(self.urls):
                nursery.start_soon(ask, url, position * STAGGER_S)
        if not self._is_chosen:
            responding = [url for url in self.urls if isinstance(found.get(url), NodeStatus)]
            if not responding:
                raise OperatorError("no node responds:" + "".join(f"\n  {found[url]}" for url in self.urls))
            self.url = max(responding, key=lambda url: _follows_leader(found[url]))
            self._is_chosen = True

    async def cluster(self) -> Json:
        """Return the cluster membership as the leader sees it: the ``Cluster`` schema of the API."""
        return self._decoded(decode_object, await self._send("GET", "/v1/cluster", None))

    async def post(self, path: str, body: Json) -> None:
        await self._send("POST", path, body)

    async def request(
        self,
        method: str,
        path: str,
        body: Json | None,
        headers: dict[str, str] | None = None,
        *,
        timeout_s: float | None = None,
    ) -> Json:
        """Send a request to any endpoint of the node and return the JSON object in its response."""
        return self._decoded(decode_object, await self._send(method, path, body, headers, timeout_s))

    def _decoded[Decoded](self, decode: Callable[[bytes], Decoded], response: httpx2.Response) -> Decoded:
        try:
            return decode(response.content)
        except ValueError as error:
            raise OperatorError(
                f"{self.url} sent an unexpected response ({error}): use the URL of a node of this release"
            ) from error

    async def _send(
        self,
        method: str,
        path: str,
        body: Json | None,
        headers: dict[str, str] | None = None,
        timeout_s: float | None = None,
    ) -> httpx2.Response:
        # Reads have their own queue, so that they pass changes that wait for a leader.
        with self._queues.ticket((self.urls, method), MAX_SLOW_CALLS) as ticket:
            await ticket.wait_until(math.inf)
            return await self._retry(method, path, body, headers, timeout_s)

    def _guard_token(self, request: httpx2.Request) -> httpx2.Request:
        if self._is_token_for_https_only and request.url.scheme != "https":
            request.headers.pop("Authorization", None)
        return request

    async def _retry(
        self, method: str, path: str, body: Json | None, headers: dict[str, str] | None, timeout_s: float | None
    ) -> httpx2.Response:
        deadline = trio.current_time() + self.leader_timeout_s
        failovers_left = len(self.urls) - 1
        while True:
            if len(self.urls) > 1 and not self._is_chosen:
                await self._choose()
            began_s = trio.current_time()
            try:
                response = await self.http.request(
                    method,
                    self.url + path,
                    json=body,
                    headers=headers,
                    auth=self._guard_token,
                    timeout=timeout_s or REQUEST_TIMEOUT_S,
                )
            except httpx2.RequestError as error:
                self._is_chosen = False
                failure = self._error_from_transport(method, error)
                if failure.outcome_unknown or not failovers_left:
                    raise failure from error
                failovers_left -= 1
                continue
            if response.is_success:
                self._response_times_s.append(trio.current_time() - began_s)
                return response
            if response.status_code >= 500:
                self._is_chosen = False  # this node may be cut off from the others
            failure = error_from_response(response, has_waited=self.leader_timeout_s > 0)
            if response.status_code != 503 or failure.outcome_unknown or trio.current_time() >= deadline:
                raise failure
            await trio.sleep(POLL_S)

    def _error_from_transport(self, method: str, error: httpx2.RequestError) -> OperatorError:
        if method == "GET" and isinstance(error, httpx2.RemoteProtocolError):  # a change may have been made
            return OperatorError(f"{self.url} responded, but not with HTTP ({error}): {USE_CLIENT_PORT}")
        if method == "GET" and isinstance(error, httpx2.ReadError) and not describe_tls_failure(error):
            return OperatorError(f"{self.url} reset the connection: check that the node is up, and {USE_CLIENT_PORT}")
        outcome_unknown = method != "GET" and not isinstance(error, httpx2.ConnectError | httpx2.ConnectTimeout)
        what = self.url if describe_tls_failure(error) else f"{self.url} does not respond"
        return OperatorError(
            f"{what}: {describe_failure(error)}{MAY_BE_APPLIED * outcome_unknown}", outcome_unknown=outcome_unknown
        )


def error_from_response(response: httpx2.Response, *, has_waited: bool = True) -> OperatorError:
    """Convert an error response into an ``OperatorError`` with the node's message."""
    try:
        members = decode_object(response.content)
    except ValueError:
        members = {}
    reason = members.get("reason") or ""
    message = members.get("detail") or f"{response.request.url} returned {response.status_code}"
    message = message.removesuffix(".") + (NO_MAJORITY if reason == "no-leader" and has_waited else "")
    # A proxy's own 502 or 503 promises nothing.
    outcome_unknown = response.request.method != "GET" and response.is_server_error and members.get("type") != NOT_DONE
    if outcome_unknown and "detail" not in members:
        message += MAY_BE_APPLIED
    if needs_https(response.status_code, response.content):
        message = USE_HTTPS
    return OperatorError(message, reason=reason, outcome_unknown=outcome_unknown, status=response.status_code)
