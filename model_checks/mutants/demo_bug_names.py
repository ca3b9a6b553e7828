"""Names and descriptions of the bugs for ``telegraft demo --bug NAME``, importable without loading a node."""

IN_SESSIONS = ("late-log-out", "heard-after-log-out", "kept-chat")
"""Bugs that only show in runs where clients log in and delete chats."""

AFTER_SNAPSHOTS = "doubled-after-snapshot"
"""The bug that only shows if nodes take snapshots. Some of the others need an uncompacted log."""

FALSE_FAILURE = "definite-failure-of-a-write-in-the-log"
"""The bug that only the simulation injects: retries hide it from a run on real nodes."""

IN_FILES: dict[str, str] = {
    "missing-chunk": "a message is accepted although its file lacks a chunk",
    "file-after-removal": "a former member can still download a chat's files",
    "kept-bytes": "the bytes of a deleted file stay in the database",
}
"""The bugs in the handling of files, which ``telegraft model chat`` can inject too."""

DEMONSTRATED: dict[str, str] = {
    "stale-read": "a node serves reads without confirming leadership",
    "early-ack": "a write is acknowledged before it is committed",
    "no-dedupe": "a retry with the same transaction id is executed again",
    "lost-vote": "term and vote are not persisted",
    "open-door": "anyone can join a private chat",
    "kept-key": "a removed member can still read and write",
    "late-log-out": "a node keeps accepting a cached token after its session has ended",
    "kept-chat": "a chat is still visible after its deletion was acknowledged",
    "ignored-ban": "a banned member stays in the chat",
    "hidden-invitation": "a user's list of invitations omits the first",
    "kept-sessions": "a user's other sessions survive a change of password",
    "kept-after-erasure": "a user's texts are still visible after their erasure was acknowledged",
    "reused-name": "the name of a closed account can be registered again",
    "stuck-mute": "a muted chat cannot be unmuted",
    "lost-at-reconnect": "a subscriber that reconnects misses a message",
    "doubled-after-snapshot": "after a snapshot, a subscriber that reconnects receives a message twice",
    "shown-after-removal": "a subscriber still receives a chat's events after leaving or being removed",
    "heard-after-log-out": "a stream continues after its session has ended",
    "credits-ignored": "a WebSocket delivers more messages than the client has granted credits for",
    **IN_FILES,
}
