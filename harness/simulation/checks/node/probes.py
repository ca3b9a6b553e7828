"""Defines the writes that workloads make inside a node. They may share a log entry, and are always rejected."""

from __future__ import annotations

from impl.chat.commands import MoveMarker, Send, Write, WriteInSession
from impl.chat.store.logical_state import NEVER_AN_ID

NO_CHAT = 77
NO_SESSION = 78
"""Assigned ids have a time, and are therefore far greater."""

_SEND = Send(NEVER_AN_ID, NO_CHAT, "p", "p")

SENDS: tuple[Write, ...] = (_SEND, WriteInSession(NO_SESSION, _SEND))
"""They are rejected for different reasons, so a reply that goes to the wrong write of an entry is noticed."""

PROBES: tuple[Write, ...] = (*SENDS, MoveMarker(NEVER_AN_ID, NO_CHAT, 1))


def is_probe(command: object) -> bool:
    """Return whether a command without its session, in the node's or the specification's types, is a probe."""
    return getattr(command, "actor", None) == NEVER_AN_ID and getattr(command, "chat_id", None) == NO_CHAT
