"""Sends the frequent requests of the built-in adapters with the load generator's HTTP code (``harness.http1``).

A request through httpx2 costs the harness more CPU time than it costs etcd. This path has no TLS, streaming, redirects
or cookies, so the adapters leave such requests to httpx2. It raises httpx2's exceptions, so callers handle both alike.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Mapping
from typing import NamedTuple
from urllib.parse import urlsplit

import httpx2
import trio

from harness import http1
from harness.cluster.network.direct_stream import DirectStream, connect


class Response(NamedTuple):
    status: int
    message: bytes  # with its head
    has_length: bool = True  # if not, it ended with its connection, and may be incomplete

    @property
    def headers(self) -> dict[str, str]:
        return http1.message_headers(self.message)

    @property
    def body(self) -> bytes:
        return http1.message_body(self.message)


class HttpPool:
    """Persistent connections, one for each concurrent request to a server. A request is never sent twice."""

    def __init__(self) -> None:
        self._idle: defaultdict[str, list[DirectStream]] = defaultdict(list)
        self._is_closed = False

    async def request(
        self,
        method: str,
        url: str,
        path: str,
        headers: Mapping[str, str],
        body: bytes | None,
        *,
        deadline: float,
        connect_timeout_s: float = math.inf,
    ) -> Response:
        """Send a request to ``url``, which has the form ``http://HOST:PORT``. Raises ``httpx2.TransportError``."""
        request = http1.encode_http(method, path, {"Host": url.removeprefix("http://"), **headers}, body)
        stream = self._take_idle(url)
        if stream is None:
            stream = await _connect(url, min(deadline, trio.current_time() + connect_timeout_s))

        try:
            response = await _exchange(stream, request, deadline)
        except BaseException:
            stream.close()  # a late response must not be taken for that of the next request
            raise

        if self._is_closed or http1.ends_connection(response.message):
            stream.close()
        else:
            self._idle[url].append(stream)
        return response

    def _take_idle(self, url: str) -> DirectStream | None:
        idle = self._idle[url]
        while idle and idle[-1].has_ended():
            idle.pop().close()
        return idle.pop() if idle else None

    def close(self) -> None:
        """Close the idle connections now, and the others when their requests end."""
        self._is_closed = True
        for idle in self._idle.values():
            while idle:
                idle.pop().close()


async def _connect(url: str, deadline: float) -> DirectStream:
    parts = urlsplit(url)
    with trio.CancelScope(deadline=deadline):
        try:
            return await connect((parts.hostname or "", parts.port or 80))
        except OSError as error:
            raise httpx2.ConnectError(str(error)) from error
    raise httpx2.ConnectTimeout("no connection in time")


async def _exchange(stream: DirectStream, request: bytes, deadline: float) -> Response:
    with trio.CancelScope(deadline=deadline):
        try:
            await stream.send_all(request)
            received = b""
            while chunk := await stream.receive_some():
                received += chunk
                message = http1.skip_interim(received)
                try:
                    length = http1.message_length(message)
                except http1.InvalidHttp:
                    if not http1.ends_connection(message):
                        raise
                    message += b"".join([rest async for rest in stream])
                    return Response(http1.response_status(message), message, has_length=False)
                if length:
                    return Response(http1.response_status(message), message[:length])
        except trio.BrokenResourceError as error:
            raise httpx2.ReadError(str(error)) from error
        except ValueError as error:
            raise httpx2.RemoteProtocolError(str(error)) from error
        raise httpx2.RemoteProtocolError("the server closed the connection without a complete response")
    raise httpx2.ReadTimeout("no response in time")
