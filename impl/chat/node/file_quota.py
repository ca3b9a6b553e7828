"""Chooses the quota that the leader writes into each ``BeginUpload``, so that all replicas decide alike.

It is the option ``file_quota_mib``, or less if the leader's disk is low. New files are thus refused while there is
still space for messages. The other nodes store the same data, and are assumed to have disks of the same size.
"""

from contextlib import suppress
from typing import Final

import structlog
import trio
from msgspec import msgpack
from msgspec.structs import replace

from telegraft.impl.chat.commands import BeginUpload, Write, WriteInSession, in_session
from telegraft.impl.chat.service import FileQuotas
from telegraft.impl.node.node import Node
from telegraft.impl.node.replication.futures import LeaderChanged
from telegraft.impl.node.requests.request_routing import RequestKind
from telegraft.impl.node.service import Consistency, NotDone, OutcomeUnknown
from telegraft.impl.runtime.free_space import FreeBytes
lazy from telegraft.impl.chat.out_of_process.proxy import AnyMachine

RESERVED_BYTES: Final = 256 * 1024 * 1024
"""The disk space that files leave to messages, the -wal file and the search index."""

COPIES: Final = 4
"""How often a disk may hold a new file: in the log, the database and two snapshots."""

ASK_TIMEOUT_S: Final = 0.5
"""How long a report waits for the leader's quota."""

log = structlog.get_logger()


class FileQuota:
    """The quota of one node, which applies while it is the leader."""

    def __init__(self, node: Node[AnyMachine], kind: int, free_bytes: FreeBytes) -> None:
        """``kind`` numbers the question for the leader's quota on the wire."""
        self._node = node
        self._measure = free_bytes
        self._free_bytes: int | None = None  # as last measured
        self._was_disk_low = False

        self._kind: RequestKind[None, FileQuotas] = RequestKind(
            kind,
            self.report_quotas,
            encode=lambda _: b"",
            decode=lambda _: None,
            encode_response=msgpack.encode,
            decode_response=msgpack.Decoder(FileQuotas).decode,
            has_effect=False,
        )
        node.requests.register(self._kind)

    def write_into(self, command: Write) -> Write:
        """Return a ``BeginUpload`` with the current quota, and any other command unchanged."""
        _, request = in_session(command)
        if type(request) is not BeginUpload:
            return command

        quotas = self.own()
        needed_bytes = self._node.machine.progress.file_totals.used_bytes + request.size
        is_disk_low = quotas.effective_bytes < min(needed_bytes, quotas.configured_bytes)
        if is_disk_low and not self._was_disk_low:
            log.warning("refusing new files because the disk is low", free_bytes=self._free_bytes)
        self._was_disk_low = is_disk_low

        request = replace(request, quota_bytes=quotas.effective_bytes)
        return replace(command, command=request) if isinstance(command, WriteInSession) else request

    async def in_effect(self, consistency: Consistency) -> FileQuotas:
        """Return the leader's quota. This node's stands in for a stale read, and if the leader does not tell."""
        if consistency != "stale":
            with suppress(NotDone, OutcomeUnknown, LeaderChanged):
                return await self._node.requests.ask(self._kind, None, trio.current_time() + ASK_TIMEOUT_S)
        return self.own()

    async def report_quotas(self, _request: None, _deadline: float) -> FileQuotas:
        return self.own()

    def own(self) -> FileQuotas:
        """Return the quota that this node would apply now as the leader."""
        configured_bytes = self._node.config.file_quota_bytes
        if not self._node.disk_monitor.may_hang:  # this runs on the event loop
            self.measure_disk()
        if self._free_bytes is None:
            return FileQuotas(configured_bytes, configured_bytes)
        return FileQuotas(configured_bytes, max(min(self.allowed_bytes(self._free_bytes), configured_bytes), 0))

    def measure_disk(self) -> int | None:
        """Return the free space, or the last known if the disk does not tell. This may block."""
        with suppress(OSError):
            self._free_bytes = self._measure(self._node.config.data_dir)
        return self._free_bytes

    def allowed_bytes(self, free_bytes: int) -> int:
        """Return the total size of files that a disk with this free space allows. It may be negative."""
        machine = self._node.machine
        spare_bytes = self.spare_bytes(free_bytes)
        # The database never shrinks, but its free pages hold one of the copies.
        room_bytes = min((spare_bytes + machine.reusable_bytes) // COPIES, spare_bytes // (COPIES - 1))

        totals = machine.progress.file_totals
        return totals.used_bytes + room_bytes - totals.upload_bytes  # the chunks of uploads may not have arrived yet

    def spare_bytes(self, free_bytes: int) -> int:
        """Return the free space that neither messages nor the next snapshot need. It may be negative."""
        return free_bytes - RESERVED_BYTES - self.next_snapshot_bytes()

    def next_snapshot_bytes(self) -> int:
        """Return the space that files need while the next snapshot is taken. Without it, none could be freed."""
        node = self._node
        used_bytes = node.machine.progress.file_totals.used_bytes
        if len(node.driver.core.configuration.voters) > 1:
            return used_bytes

        # A sole voter replays its snapshot and log into a second database, which grows no larger than the first.
        snapshots = node.snapshotter.statistics()
        log_bytes = node.log_reader.bytes_between(snapshots.newest_index + 1, node.applier.applied_index)
        replay_bytes = snapshots.newest_bytes + log_bytes
        if not node.machine.needs_purge:  # until then, removed files count as neither used nor reusable
            replay_bytes = min(replay_bytes, used_bytes + node.machine.reusable_bytes)
        return used_bytes + replay_bytes
