"""Chooses the quota that the leader writes into each ``BeginUpload``, so that all replicas decide alike.

It is the option ``file_quota_mib``, or less if the leader's disk is low. New files are thus refused while there is
still space for messages. The other nodes store the same data, and are assumed to have disks of the same size.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog
from msgspec.structs import replace

from impl.chat.commands import BeginUpload, Write, WriteInSession, in_session
from impl.node.node import Node
from impl.runtime.free_space import FreeBytes

if TYPE_CHECKING:
    from impl.chat.out_of_process.proxy import AnyMachine

RESERVED_BYTES: Final = 256 * 1024 * 1024
"""The disk space that files leave to messages, the -wal file and the search index."""

COPIES: Final = 4
"""How often a disk may hold a new file: in the log, the database and two snapshots."""

log = structlog.get_logger()


class FileQuota:
    """The quota of one node, which applies while it is the leader."""

    def __init__(self, node: Node[AnyMachine], free_bytes: FreeBytes) -> None:
        self._node = node
        self._measure = free_bytes
        self._free_bytes: int | None = None  # as last measured
        self._was_disk_low = False

    def write_into(self, command: Write) -> Write:
        """Return a ``BeginUpload`` with the current quota, and any other command unchanged."""
        _, request = in_session(command)
        if type(request) is not BeginUpload:
            return command
        request = replace(request, quota_bytes=self._quota_bytes(request.size))
        return replace(command, command=request) if isinstance(command, WriteInSession) else request

    def _quota_bytes(self, size: int) -> int:
        config = self._node.config
        if not self._node.disk_monitor.may_hang:  # this runs on the event loop
            with suppress(OSError):
                self._free_bytes = self._measure(config.data_dir)
        if self._free_bytes is None:
            return config.file_quota_bytes

        # The next snapshot needs space for all files, and the chunks of uploads may not have arrived yet.
        totals = self._node.machine.progress.file_totals
        spare_bytes = self._free_bytes - RESERVED_BYTES - totals.used_bytes
        room_bytes = spare_bytes // COPIES - totals.upload_bytes

        is_disk_low = size > room_bytes
        if is_disk_low and not self._was_disk_low:
            log.warning("refusing new files because the disk is low", free_bytes=self._free_bytes)
        self._was_disk_low = is_disk_low
        return max(min(totals.used_bytes + room_bytes, config.file_quota_bytes), 0)
