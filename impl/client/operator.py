"""The HTTP client of the operator's commands: it asks one node, and its errors say what to do.

A node that knows no leader answers 503; such a request is repeated until ``LEADER_TIMEOUT_S`` have passed.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

import httpx2
import msgspec
import trio

from impl.client.connections import decode_status, tls_fault
from impl.node.service import NodeStatus

REQUEST_TIMEOUT_S = 15.0
"""The time for one answer: longer than a node takes to change the group."""

POLL_S = 0.25
LEADER_TIMEOUT_S = 15.0
"""The time that requests wait for a leader to be elected."""

NO_MAJORITY = (
    f". No leader was elected for {LEADER_TIMEOUT_S:g} s: a majority of the voters may be down or cut off. Start them "
    "again, with their own disks; until then the group cannot be changed. `telegraft backup` works without a leader"
)

Json = dict[str, Any]
Answer = TypeVar("Answer")

decode_object = msgspec.json.Decoder(Json).decode


class OperatorError(Exception):
    """A request of the operator failed; the message says why and what to do. ``reason`` is the reason that the node
    gave, empty if there is none. ``unclear``: the request may have been carried out, or may still be."""

    def __init__(self, words: str, *, reason: str = "", unclear: bool = False) -> None:
        super().__init__(words)
        self.reason = reason
        self.unclear = unclear


class NoUrl(OperatorError):
    """The text is not the URL of a node: wrong usage of a command."""

    def __init__(self, url: str) -> None:
        super().__init__(f"{url!r} is not the URL of a node: write it like http://127.0.0.1:8101")


def is_url_of_a_node(text: str) -> bool:
    """Whether the text is a scheme, a host and perhaps a port, and nothing else."""
    try:
        url = httpx2.URL(text)
    except httpx2.InvalidURL:
        return False
    plain = url.raw_path == b"/" and not url.userinfo and not url.fragment
    return url.scheme in ("http", "https") and bool(url.host) and plain and (url.port is None or 0 < url.port < 65536)


class NodeApi:
    """One node. All methods raise ``OperatorError``."""

    def __init__(self, url: str, http: httpx2.AsyncClient) -> None:
        self.url = url.rstrip("/")
        if not is_url_of_a_node(self.url):
            raise NoUrl(url)
        self.http = http

    def at(self, url: str) -> NodeApi:
        """Another node, over the same HTTP client."""
        return NodeApi(url, self.http)

    async def status(self) -> NodeStatus:
        return self._decoded(decode_status, await self._ask("GET", "/v1/status", None))

    async def group(self) -> Json:
        """The group as its leader sees it: ``Cluster`` of the API's description."""
        return self._decoded(decode_object, await self._ask("GET", "/v1/cluster", None))

    async def post(self, path: str, body: Json) -> None:
        await self._ask("POST", path, body)

    async def ask(self, method: str, path: str, body: Json | None, headers: dict[str, str] | None = None) -> Json:
        """Call any operation that answers with a JSON object."""
        return self._decoded(decode_object, await self._ask(method, path, body, headers))

    def _decoded(self, decode: Callable[[bytes], Answer], response: httpx2.Response) -> Answer:
        try:
            return decode(response.content)
        except ValueError as error:
            raise OperatorError(
                f"{self.url} answers, and not as a node of this release does ({error}): name the URL of a node"
            ) from error

    async def _ask(
        self, method: str, path: str, body: Json | None, headers: dict[str, str] | None = None
    ) -> httpx2.Response:
        deadline = trio.current_time() + LEADER_TIMEOUT_S
        while True:
            try:
                response = await self.http.request(
                    method, self.url + path, json=body, headers=headers, timeout=REQUEST_TIMEOUT_S
                )
            except httpx2.RequestError as error:
                if fault := tls_fault(error):
                    raise OperatorError(f"{self.url}: {fault}") from error
                if method == "GET" and isinstance(error, httpx2.RemoteProtocolError):  # a change may have been made
                    hint = "name the port for clients, if this is the one for other nodes"
                    raise OperatorError(f"{self.url} answers, but not in HTTP ({error}): {hint}") from error
                unclear = method != "GET" and not isinstance(error, httpx2.ConnectError | httpx2.ConnectTimeout)
                more = "; the request may have been carried out, or may still be: see `telegraft member list`"
                raise OperatorError(
                    f"{self.url} does not answer ({type(error).__name__}): start the node there, or name another node "
                    f"of the group{more if unclear else ''}",
                    unclear=unclear,
                ) from error
            if response.is_success:
                return response
            if response.status_code != 503 or trio.current_time() >= deadline:
                raise refusal(response)
            await trio.sleep(POLL_S)


def refusal(response: httpx2.Response) -> OperatorError:
    """The error for an answer that is no success, in the node's words."""
    try:
        members = decode_object(response.content)
    except ValueError:
        members = {}
    reason = members.get("reason") or ""
    words = members.get("detail") or f"{response.request.url} answered {response.status_code}"
    return OperatorError(
        words.removesuffix(".") + (NO_MAJORITY if reason == "no-leader" else ""),
        reason=reason,
        unclear=response.status_code == 504,
    )
