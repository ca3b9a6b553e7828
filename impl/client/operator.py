"""The HTTP client of the operator commands, which talks to a single node.

A node without a leader responds with 503, in which case the request is retried for ``LEADER_TIMEOUT_S``.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

import httpx2
import msgspec
import trio

from impl.client.connections import decode_status, describe_tls_failure
from impl.node.service import NodeStatus

REQUEST_TIMEOUT_S = 15.0
"""The timeout of one request, which is longer than a membership change takes."""

POLL_S = 0.25
LEADER_TIMEOUT_S = 15.0
"""How long a request waits for a leader to be elected."""

NO_MAJORITY = (
    f". No leader was elected for {LEADER_TIMEOUT_S:g} s: a majority of the voters may be down or cut off. Start them "
    "again, with their own disks; until then membership cannot be changed. `telegraft backup` works without a leader"
)

Json = dict[str, Any]
Decoded = TypeVar("Decoded")

decode_object = msgspec.json.Decoder(Json).decode


class OperatorError(Exception):
    """An operator request failed. ``reason`` is the node's reason code, if any, and ``outcome_unknown`` means that the
    request may have been applied, or may still be."""

    def __init__(self, message: str, *, reason: str = "", outcome_unknown: bool = False) -> None:
        super().__init__(message)
        self.reason = reason
        self.outcome_unknown = outcome_unknown


class InvalidUrl(OperatorError):
    """A usage error: the argument is not a node's URL."""

    def __init__(self, url: str) -> None:
        super().__init__(f"{url!r} is not a node URL; expected the form http://127.0.0.1:8101")


def is_url_of_a_node(text: str) -> bool:
    """Return whether the text consists of a scheme, a host and an optional port."""
    try:
        url = httpx2.URL(text)
    except httpx2.InvalidURL:
        return False
    plain = url.raw_path == b"/" and not url.userinfo and not url.fragment
    return url.scheme in ("http", "https") and bool(url.host) and plain and (url.port is None or 0 < url.port < 65536)


class NodeApi:
    """A client for the administrative endpoints of one node. Its methods raise ``OperatorError`` on failure."""

    def __init__(self, url: str, http: httpx2.AsyncClient) -> None:
        self.url = url.rstrip("/")
        if not is_url_of_a_node(self.url):
            raise InvalidUrl(url)
        self.http = http

    def at(self, url: str) -> NodeApi:
        """Return a ``NodeApi`` for the node at ``url`` that shares this one's HTTP client."""
        return NodeApi(url, self.http)

    async def status(self) -> NodeStatus:
        return self._decoded(decode_status, await self._send("GET", "/v1/status", None))

    async def cluster(self) -> Json:
        """Return the cluster membership as the leader sees it: the ``Cluster`` schema of the API."""
        return self._decoded(decode_object, await self._send("GET", "/v1/cluster", None))

    async def post(self, path: str, body: Json) -> None:
        await self._send("POST", path, body)

    async def request(self, method: str, path: str, body: Json | None, headers: dict[str, str] | None = None) -> Json:
        """Send a request to any endpoint of the node and return the JSON object in its response."""
        return self._decoded(decode_object, await self._send(method, path, body, headers))

    def _decoded(self, decode: Callable[[bytes], Decoded], response: httpx2.Response) -> Decoded:
        try:
            return decode(response.content)
        except ValueError as error:
            raise OperatorError(
                f"{self.url} sent an unexpected response ({error}): use the URL of a node of this release"
            ) from error

    async def _send(
        self, method: str, path: str, body: Json | None, headers: dict[str, str] | None = None
    ) -> httpx2.Response:
        deadline = trio.current_time() + LEADER_TIMEOUT_S
        while True:
            try:
                response = await self.http.request(
                    method, self.url + path, json=body, headers=headers, timeout=REQUEST_TIMEOUT_S
                )
            except httpx2.RequestError as error:
                if failure := describe_tls_failure(error):
                    raise OperatorError(f"{self.url}: {failure}") from error
                if method == "GET" and isinstance(error, httpx2.RemoteProtocolError):  # a change may have been made
                    hint = "use the client port, not the peer port"
                    raise OperatorError(f"{self.url} responded, but not with HTTP ({error}): {hint}") from error
                outcome_unknown = method != "GET" and not isinstance(error, httpx2.ConnectError | httpx2.ConnectTimeout)
                more = "; the request may have been applied, or may still be: see `telegraft member list`"
                raise OperatorError(
                    f"{self.url} does not respond ({type(error).__name__}): start the node there, or use another node "
                    f"of the cluster{more if outcome_unknown else ''}",
                    outcome_unknown=outcome_unknown,
                ) from error
            if response.is_success:
                return response
            if response.status_code != 503 or trio.current_time() >= deadline:
                raise error_from_response(response)
            await trio.sleep(POLL_S)


def error_from_response(response: httpx2.Response) -> OperatorError:
    """Convert an error response into an ``OperatorError`` with the node's message."""
    try:
        members = decode_object(response.content)
    except ValueError:
        members = {}
    reason = members.get("reason") or ""
    message = members.get("detail") or f"{response.request.url} returned {response.status_code}"
    return OperatorError(
        message.removesuffix(".") + (NO_MAJORITY if reason == "no-leader" else ""),
        reason=reason,
        outcome_unknown=response.status_code == 504,
    )
