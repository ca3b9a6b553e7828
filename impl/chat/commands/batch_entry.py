"""Encodes several writes as one log entry.

Half the cost of a message is that of its entry: the leader's stamp, the log append and the wait for the commit. The
messages of one request therefore form a batch, and the leader combines concurrent requests into a larger one. The state
machine applies the writes in order, as if each had its own entry, and returns a reply for each. Only the entry has a
stamp, so the commands receive consecutive ids.

The entry's schema version does not cover the commands in it, so it may hold only commands that every peer knows.

Requests are combined only if their writes do little work, assign at most one id, depend on no rules version and change
nobody's access. So memberships and sessions are the same throughout such an entry, which subscriptions rely on: they
handle all changes of an entry at once.
"""

from collections.abc import Callable, Iterable
from typing import Final

import msgspec

from telegraft.impl.chat.commands import MoveMarker, Reply, Send, SendAbout, SendAsBot, Write, WriteInSession, schema_of

BATCH_SCHEMA: Final = 3
"""The schema version of batch entries."""

_MARK: Final = bytes((BATCH_SCHEMA,))
"""The first byte of a batch entry. No single command has this schema version."""

_SHARED_KINDS: Final = frozenset({"reply", "edit", "react"})
"""The kinds of ``SendAbout`` that may be combined. A deletion has a step limit and a rules version."""

# The first bytes of msgpack arrays. The shortest form has the length in its low bits.
_FIXARRAY: Final = 0x90
_ARRAY_16: Final = 0xDC


class BatchEntry(msgspec.Struct, frozen=True, array_like=True):
    """Several writes that share one log entry and are applied in order."""

    commands: tuple[Write, ...]
    proposed_id: int = 0


def can_batch(commands: Iterable[Write]) -> bool:
    """Return whether these commands may form a batch entry."""
    return all(schema_of(command) <= BATCH_SCHEMA or _is_from_bot(command) for command in commands)


def _is_from_bot(command: Write) -> bool:
    plain = command.command if type(command) is WriteInSession else command
    return type(plain) is SendAsBot


_encode = msgspec.msgpack.Encoder().encode
_decoder: msgspec.msgpack.Decoder[BatchEntry] = msgspec.msgpack.Decoder(BatchEntry)


def shared_bytes(command: Write | BatchEntry) -> int:
    """Return the encoded size of a write or batch that may share an entry with other requests, or else 0."""
    writes = command.commands if type(command) is BatchEntry else (command,)
    for write in writes:
        plain = write.command if type(write) is WriteInSession else write
        if type(plain) is Send or type(plain) is MoveMarker or type(plain) is SendAsBot:
            continue
        if type(plain) is not SendAbout or plain.kind not in _SHARED_KINDS:
            return 0
    return len(_encode(command)) if writes else 0


def combine(commands: Iterable[Write | BatchEntry]) -> BatchEntry:
    """Return one batch of these writes and of the writes in these batches, in order."""
    writes: list[Write] = []
    for command in commands:
        if isinstance(command, BatchEntry):
            writes += command.commands
        else:
            writes.append(command)
    return BatchEntry(tuple(writes))


def count_writes(payload: bytes) -> int:
    """Return the number of writes in a batch entry without decoding them; 1 for an empty batch or any other entry."""
    if len(payload) < 3 or payload[0] != BATCH_SCHEMA:
        return 1

    header = payload[2]  # of the array of commands, after the mark and the header of the struct
    if header < _ARRAY_16:
        return max(header - _FIXARRAY, 1)
    length_bytes = 2 if header == _ARRAY_16 else 4
    return int.from_bytes(payload[3 : 3 + length_bytes])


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
