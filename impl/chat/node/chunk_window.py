"""Admits the chunks of uploads to the log a few at a time, so that messages and heartbeats never queue behind many.

A chunk passes two windows, and waits for each in order of arrival, outside the queue of writes. That of the node which
received it keeps the link to the leader free. That of the leader keeps the log and the links to the followers free.

On fast links a window never stays full for long, and chunks would take all of the nodes' CPU and disk time. So
while the leader serves other requests, it also *paces* the chunks.
"""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any, Final

import trio
from msgspec.structs import replace

from impl.chat.commands import BeginUpload, PutChunk, Reply, SendFiles, Write, in_session
from impl.node import reasons
from impl.node.node import Node
from impl.node.request_routing import RequestKind
from impl.node.service import NotDone

PACING_S: Final = 10.0
"""How long chunks are paced after another request. People pause between messages."""

UPLOAD_COMMANDS: Final = frozenset({BeginUpload, PutChunk, SendFiles})


class ChunkWindow:
    """Executes the ``PutChunk`` commands of one node's clients, and on the leader those of all nodes."""

    def __init__(self, node: Node[Any], kind: int, check_versions: Callable[[Write], None]) -> None:
        """``kind`` numbers a forwarded chunk on the wire. ``check_versions`` is ``VersionGate.check``."""
        self._check_versions = check_versions
        self._node = node
        self._limits = node.limits
        self._own_chunks = trio.Semaphore(self._limits.max_chunks_in_flight)
        self._unapplied_chunks = trio.Semaphore(self._limits.max_chunks_in_flight)
        self._next_start_s = -math.inf
        self._paced_until_s = -math.inf

        self._kind: RequestKind[Write, Reply] = replace(
            node.writes.kind, number=kind, execute=self.write_chunk, submit=None
        )
        node.requests.register(self._kind)

    def make_way(self, now_s: float) -> None:
        """Note a request that is not one of ``UPLOAD_COMMANDS``."""
        self._paced_until_s = now_s + PACING_S

    async def execute(self, chunk: Write, deadline: float) -> Reply:
        """Replicate a chunk through the leader. Raises ``NotDone`` or ``OutcomeUnknown``."""
        self._check_versions(chunk)  # a leader of an earlier release would not say why it refuses this kind
        async with self._place_in(self._own_chunks, deadline):
            self._node.alarms.check_in_service()
            return await self._node.requests.run_on_leader(self._kind, chunk, deadline)

    async def write_chunk(self, chunk: Write, deadline: float) -> Reply:
        """On the leader, make one attempt to commit a chunk."""
        async with self._place_in(self._unapplied_chunks, deadline):
            await trio.sleep_until(min(self._reserve_start(chunk), deadline))
            reply: Reply = await self._node.writes.write(chunk, deadline)
            return reply

    def _reserve_start(self, chunk: Write) -> float:
        """Return when a chunk may be proposed, and put off the next one in proportion to its size."""
        start_s = max(self._next_start_s, trio.current_time())
        if start_s < self._paced_until_s:
            _, request = in_session(chunk)
            size_bytes = len(request.data) if isinstance(request, PutChunk) else 0
            self._next_start_s = start_s + size_bytes / self._limits.paced_upload_bytes_per_s
        return start_s

    @asynccontextmanager
    async def _place_in(self, window: trio.Semaphore, deadline: float) -> AsyncIterator[None]:
        """Wait for a place in a window, and hold it until the block ends. Raises ``NotDone``."""
        with trio.move_on_at(min(deadline, trio.current_time() + self._limits.max_wait_s)) as waiting:
            await window.acquire()
        if waiting.cancelled_caught:
            raise NotDone(reasons.OVERLOADED, "too many uploads are waiting")
        try:
            yield
        finally:
            window.release()
