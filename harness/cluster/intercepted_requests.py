"""Requests that the harness answers itself, on the link in front of a node.

Theory of operation
-------------------
The page asks only the nodes of its group, and in a run the addresses of these are the harness's own links. So what the
harness has to tell the page, it tells there, and does so while the node is down, paused or cut off.

A function sees each chunk that a client sends. If the chunk is a request to the harness, the function returns the
answer, and the node never gets the request. Clients wait for an answer before they send the next request on the same
connection, so each request begins a chunk.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeAlias

import trio

AnswerTo: TypeAlias = Callable[[bytes], bytes | None]
"""Returns None for what the node has to answer."""


class Begun(trio.abc.HalfCloseableStream):
    """A stream whose first bytes were read already. They are received again."""

    def __init__(self, inner: trio.abc.HalfCloseableStream, first: bytes) -> None:
        self._inner = inner
        self._first = first

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        if self._first:
            first, self._first = self._first, b""
            await trio.lowlevel.checkpoint()
            return first
        return bytes(await self._inner.receive_some(max_bytes))

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        await self._inner.send_all(data)

    async def wait_send_all_might_not_block(self) -> None:
        await self._inner.wait_send_all_might_not_block()

    async def send_eof(self) -> None:
        await self._inner.send_eof()

    async def aclose(self) -> None:
        await self._inner.aclose()


class OtherRequests(trio.abc.ReceiveStream):
    """What a client sends, without the requests that are answered here."""

    def __init__(self, client: trio.abc.HalfCloseableStream, answer_to: AnswerTo) -> None:
        self._client = client
        self._answer_to = answer_to

    async def wait(self) -> None:
        """Wait for something that the node has to get. Raises as ``receive_some``."""
        self._client = Begun(self._client, await self.receive_some())

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        while True:
            chunk = bytes(await self._client.receive_some(max_bytes))
            answer = self._answer_to(chunk)
            if answer is None:
                return chunk
            await self._client.send_all(answer)

    async def aclose(self) -> None:
        await self._client.aclose()
