"""Encodes several writes as one log entry.

Half the cost of a message is that of its entry: the leader's stamp, the log append and the wait for the commit. The
messages of one request therefore share an entry. The state machine applies them in order, as if each had its own entry,
and returns a reply for each. Only the entry has a stamp, so the commands receive consecutive ids.

The entry's schema version does not cover the commands in it. Only commands that every release with batch entries knows
may share one; newer commands get an entry each.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

import msgspec

from impl.chat.commands import Reply, Write, schema_of

BATCH_SCHEMA: Final = 3
"""The schema version of batch entries."""

_MARK: Final = bytes((BATCH_SCHEMA,))
"""The first byte of a batch entry. No single command has this schema version."""


class BatchEntry(msgspec.Struct, frozen=True, array_like=True):
    """Several writes that share one log entry and are applied in order."""

    commands: tuple[Write, ...]
    proposed_id: int = 0


def can_batch(commands: Iterable[Write]) -> bool:
    """Return whether these commands may share a log entry: none may be newer than the batch format itself."""
    return max(map(schema_of, commands), default=0) <= BATCH_SCHEMA


_encode = msgspec.msgpack.Encoder().encode
_decoder: msgspec.msgpack.Decoder[BatchEntry] = msgspec.msgpack.Decoder(BatchEntry)


def encode_batch(batch: BatchEntry) -> bytes:
    """Encode a batch as the payload of a log entry or of a forwarded request."""
    return _MARK + _encode(batch)


def decode_batch(payload: bytes) -> BatchEntry:
    """Decode a batch entry. Raises ``msgspec.DecodeError``, or ``ValueError`` for another kind of payload."""
    if not is_batch_entry(payload):
        raise ValueError("the payload is not a batch entry")
    return _decoder.decode(memoryview(payload)[1:])


def is_batch_entry(payload: bytes) -> bool:
    """Return whether the payload is a batch entry rather than a single command."""
    return payload[:1] == _MARK


encode_replies: Callable[[tuple[Reply, ...]], bytes] = _encode
decode_replies: Callable[[bytes], tuple[Reply, ...]] = msgspec.msgpack.Decoder(tuple[Reply, ...]).decode
"""Encode and decode the replies to a batch entry, to forward them to another node."""
