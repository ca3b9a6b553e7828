"""Admits the chunks of uploads to the log a few at a time, so that messages and heartbeats never queue behind many.

A chunk passes two windows (``telegraft.impl.chat.chunk_window``), outside the queue of writes. That of the API which
received it keeps the link to the leader free. That of the leader, here, keeps the log and the links to the followers
free.

On fast links a window never stays full for long, and chunks would take all of the nodes' CPU and disk time. So
while the leader serves other requests, it also *paces* the chunks. Long links are exempt, because there that time is a
small part of a message's.

The leader sees the writes of all nodes, and the reads of its own clients. What a cluster does while nobody waits for
it, such as renewing a long poll, is no reason to pace.
"""

from typing import Any, Final, cast

import trio
from msgspec.structs import replace

from telegraft.impl.chat import commands
from telegraft.impl.chat.chunk_window import ChunkWindow
from telegraft.impl.chat.commands import PutChunk, Reply, Write, in_session
from telegraft.impl.node.node import Node
from telegraft.impl.node.requests.request_routing import RequestKind

PACING_S: Final = 0.2
"""How long chunks are paced after another request has begun. That covers its commit on any link that is paced, and the
gap until its client's next request."""

_UPLOAD_STEPS: Final = (commands.BeginUpload, commands.PutChunk, commands.SendFiles, commands.CancelUpload)
_AUTHENTICATION: Final = (commands.FindSession, commands.UseSession, commands.MayOperate)
_BACKGROUND: Final = (commands.CatchUp, commands.ListPushSubscriptions, commands.RecordPushes, commands.ExpireUploads)

CAUSE_NO_PACING: Final = frozenset({*_UPLOAD_STEPS, *_AUTHENTICATION, *_BACKGROUND})
"""The commands that chunks do not make way for. Uploads and monitoring authenticate too. A subscriber that catches up
has either nothing to read, or messages whose writes have already caused pacing."""


class ChunkWrites:
    """Executes the ``PutChunk`` commands of one node's clients, and on the leader those of all nodes.

    ``BeginUpload`` takes the same way, so that the window learns the round trip.
    """

    def __init__(self, node: Node[Any], kind: int) -> None:
        """``kind`` numbers a forwarded chunk on the wire."""
        self._node = node
        self._limits = node.limits
        self._window = ChunkWindow(
            self._limits.max_chunk_window_bytes, links=1, paced_bytes_per_s=self._limits.paced_upload_bytes_per_s
        )

        self._kind: RequestKind[Write, Reply] = replace(
            node.writes.kind, number=kind, execute=self.write_chunk, submit=None
        )
        node.requests.register(self._kind)

    def make_way(self, now_s: float) -> None:
        """Note a request that is not in ``CAUSE_NO_PACING``. It also affects the chunks that already wait."""
        self._window.paced_until_s = now_s + PACING_S

    async def execute(self, chunk: Write, deadline: float) -> Reply:
        """Replicate a chunk through the leader. Raises ``NotDone`` or ``OutcomeUnknown``."""
        self._node.alarms.check_in_service()
        return await self._node.requests.run_on_leader(self._kind, chunk, deadline)

    async def write_chunk(self, chunk: Write, deadline: float) -> Reply:
        """On the leader, make one attempt to commit a chunk."""
        _, request = in_session(chunk)
        if not isinstance(request, PutChunk):
            with self._window.timing_round_trip():
                return cast("Reply", await self._node.writes.write(chunk, deadline))

        timeout_s = max(min(deadline - trio.current_time(), self._limits.max_wait_s), 0)
        slot = await self._window.enter(len(request.data), timeout_s)
        with self._window.holding(slot):
            return cast("Reply", await self._node.writes.write(chunk, deadline))
