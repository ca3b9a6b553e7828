"""The bugs that ``telegraft demo --bug NAME`` plants, and what each breaks: all that the command line has to know
before a node is imported."""

from __future__ import annotations

IN_SESSIONS = ("late-log-out", "heard-after-log-out", "kept-chat")
"""Shown only by runs in which clients log in, and delete chats."""

AFTER_SNAPSHOTS = "doubled-after-snapshot"
"""Shown only by nodes that take snapshots. Some of the others need the log from its beginning."""

DEMONSTRATED: dict[str, str] = {
    "stale-read": "reads are served by a node without confirming who leads",
    "early-ack": "a write is answered before it is committed",
    "no-dedupe": "a retry under the same transaction id is carried out again",
    "lost-vote": "term and vote are not persisted",
    "open-door": "everybody may join a private chat",
    "kept-key": "a removed member goes on reading and writing",
    "late-log-out": "a node that knows a token goes on believing it when its session has ended",
    "kept-chat": "the deletion of a chat is acknowledged, and the chat is still shown",
    "lost-at-reconnect": "a listener that comes back misses a message",
    "doubled-after-snapshot": "a node that has taken a snapshot tells listeners that come back of a message again",
    "shown-after-removal": "a listener goes on hearing of a chat after its user has left or was removed",
    "heard-after-log-out": "a stream goes on when the session in which it began has ended",
    "credits-ignored": "a WebSocket brings more messages than the client has given credits for",
}
