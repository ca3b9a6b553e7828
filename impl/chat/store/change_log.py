"""Records the changes that concern subscribers while entries are applied, but only if there are subscribers.

A subscriber that has missed changes reads them from the tables instead (``telegraft.impl.chat.store.catch_up``).
"""

from typing import TypeAlias

import msgspec

from telegraft.impl.chat.commands import Event, File, Message

MessageRow: TypeAlias = tuple[int, int, int, str, int, str, str]
"""The columns of the table ``messages``."""


class Change(msgspec.Struct, gc=False):
    """The effects of one log entry that concern subscribers."""

    index: int = 0
    events: list[Event] = []
    joined: list[tuple[int, int]] = []  # (chat, user)
    left: list[tuple[int, int]] = []
    logged_out: list[int] = []  # users who have lost a session
    invited: list[int] = []  # users whose pending invitations have changed


class ChangeLog:
    """Collects the effects of applied log entries, in order, for delivery to subscribers. After a rollback, an entry
    may be recorded twice."""

    def __init__(self) -> None:
        self.is_enabled = False
        self._changes: list[Change] = []
        self.current = Change()
        """The effects of the entry that is being applied. Add to them only if ``is_enabled``."""

    def message(self, row: MessageRow) -> None:
        """Record a new message for delivery to subscribers."""
        message_id, chat_id, seq, kind, author, txn_id, text = row
        self.current.events.append(Event(chat_id, Message(seq, message_id, kind, author, txn_id, text)))

    def add_details(self, *, files: tuple[File, ...] = (), bot: str = "") -> None:
        """Add files or the label of a bot to the message that was recorded last."""
        event = self.current.events[-1]
        self.current.events[-1] = Event(event.chat_id, msgspec.structs.replace(event.message, files=files, bot=bot))

    def end_entry(self, index: int, id_ahead_ms: int = 0) -> None:
        """Finish recording the effects of the log entry ``index``, and keep them if there are any.

        ``id_ahead_ms`` is the current clock correction, which each message needs to compute its send time.
        """
        current = self.current
        if id_ahead_ms:
            current.events = [
                Event(event.chat_id, msgspec.structs.replace(event.message, id_ahead_ms=id_ahead_ms))
                for event in current.events
            ]
        if current.events or current.joined or current.left or current.logged_out or current.invited:
            current.index = index
            self._changes.append(current)
            self.current = Change()

    def take(self) -> list[Change]:
        """Return the recorded changes and clear them."""
        changes = self._changes
        self._changes = []
        return changes

    def add(self, changes: list[Change]) -> None:
        """Append changes that were recorded elsewhere, such as in another process."""
        self._changes += changes

    def drop(self) -> None:
        """Discard all changes, including those of an unfinished entry."""
        self._changes = []
        self.current = Change()
