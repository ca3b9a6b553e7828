"""Writes that one entry of the log carries together.

Theory of operation
-------------------
A client may send hundreds of messages in one request. Half of a message's cost is that of its entry, whatever the entry
holds: the leader's stamp, a place in the log, the wait for an outcome. So these messages share an entry. The state
machine carries them out one after the other, as if each had an entry of its own, and gives a reply for each.

The entry has one stamp, and the commands in it have none: the ids that they give out follow one another.

The schema version of the entry says nothing about the commands in it. So only those share one that every release with
shared entries knows, as it does all plain messages; later commands have an entry each.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec

from impl.chat.commands import Reply, Write, schema_of

TOGETHER_SCHEMA: Final = 3
"""The schema version in which writes share an entry."""

_MARK: Final = bytes((TOGETHER_SCHEMA,))
"""The first byte of the payload: no single command has this schema version."""


class Together(msgspec.Struct, frozen=True, array_like=True):
    """Several writes, in their order."""

    commands: tuple[Write, ...]
    proposed_id: int = 0


def may_share(commands: Iterable[Write]) -> bool:
    """Whether every node that can read a shared entry knows these commands, too."""
    return max(map(schema_of, commands), default=0) <= TOGETHER_SCHEMA


_encode = msgspec.msgpack.Encoder().encode
_together: msgspec.msgpack.Decoder[Together] = msgspec.msgpack.Decoder(Together)
_replies: msgspec.msgpack.Decoder[tuple[Reply, ...]] = msgspec.msgpack.Decoder(tuple[Reply, ...])


def encode_together(together: Together) -> bytes:
    """The payload of the log entry, and of the forwarded request."""
    return _MARK + _encode(together)


def decode_together(payload: bytes) -> Together:
    """The inverse of ``encode_together``. Raises ``msgspec.DecodeError``, and ``ValueError`` for another payload."""
    if not is_together(payload):
        raise ValueError("the payload is not that of writes together")
    return _together.decode(memoryview(payload)[1:])


def is_together(payload: bytes) -> bool:
    """Whether the payload is that of writes together, not of a single command."""
    return payload[:1] == _MARK


def encode_replies(replies: tuple[Reply, ...]) -> bytes:
    """The replies as bytes, for forwarding between nodes."""
    return _encode(replies)


def decode_replies(payload: bytes) -> tuple[Reply, ...]:
    """The inverse of ``encode_replies``. Raises ``msgspec.DecodeError`` for bytes that are no replies."""
    return _replies.decode(payload)
