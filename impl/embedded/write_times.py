"""Finds the time of the last command in a copy of an embedded node's data, without running its state machine."""

from contextlib import suppress

import msgspec

from telegraft.impl.embedded.records import Command, VersionedState, decode_entry, decode_state
from telegraft.impl.node.disk.copies import Copy
from telegraft.impl.raft.messages import NORMAL
from telegraft.impl.storage.errors import StorageError


def time_of_copy(copy: Copy) -> int | None:
    """Return that Unix time in milliseconds. Return None if it is unreadable, or from before format 7."""
    with suppress(msgspec.MsgspecError, StorageError, OSError):
        blocks = copy.state.read()
        state = decode_state(b"".join(blocks)) if blocks is not None else None
        time_ms = state.time_ms if isinstance(state, VersionedState) else 0

        records = (decode_entry(entry.payload) for entry in copy.entries() if entry.payload and entry.kind == NORMAL)
        for record in records:
            if isinstance(record, Command):
                time_ms = max(time_ms, record.time_ms)
        return time_ms or None
    return None
