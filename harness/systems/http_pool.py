"""Sends the requests of ``[http]``, and the frequent ones of the built-in adapters.

A request through httpx2 costs the harness more CPU time than it costs etcd. This path has no TLS, streaming, redirects
or cookies, so the adapters leave such requests to httpx2. It raises httpx2's exceptions, so callers handle both alike.
"""

import math
from collections import defaultdict
from collections.abc import Mapping
from urllib.parse import urlsplit

import httpx2
import trio

from telegraft.harness.cluster.network.direct_stream import DirectStream, connect
from telegraft.harness.http1 import encode_http
from telegraft.harness.systems.http_response import InvalidResponse, Response, ResponseReader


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
        """Send a request to ``url``, which has the form ``http://HOST:PORT``.

        Raises ``httpx2.TransportError`` or ``ReplyRefused``.
        """
        request = encode_http(method, path, {"Host": url.removeprefix("http://"), **headers}, body)
        stream = self._take_idle(url)
        if stream is None:
            stream = await _connect(url, min(deadline, trio.current_time() + connect_timeout_s))

        reader = ResponseReader(method)
        try:
            response = await _exchange(stream, request, reader, deadline)
        except BaseException:
            stream.close()  # a late response must not be taken for that of the next request
            raise

        if self._is_closed or not reader.may_reuse_connection:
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


async def _exchange(stream: DirectStream, request: bytes, reader: ResponseReader, deadline: float) -> Response:
    with trio.CancelScope(deadline=deadline):
        try:
            await stream.send_all(request)
            while True:
                if response := reader.add(await stream.receive_some()):
                    return response
        except trio.BrokenResourceError as error:
            raise httpx2.ReadError(str(error)) from error
        except InvalidResponse as error:
            raise httpx2.RemoteProtocolError(str(error)) from error
    raise httpx2.ReadTimeout("no response in time")
