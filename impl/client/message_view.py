"""The messages of a chat as they are shown, with later edits, deletions and reactions applied.

A chat is a log with dense numbers. Edits, deletions and reactions are entries of this log, each about an earlier one.
So the log from any number on holds all changes of the messages in it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from impl.chat.commands import Message

CHANGES = ("edit", "delete", "react")
"""Kinds of messages that are shown as part of another one."""

TEXTS = ("text", "reply")
"""Kinds of messages that people write. One without a text was deleted: all that a user has written can be deleted at
once, without a message about it."""


class Shown(NamedTuple):
    """One message in its present state."""

    message: Message
    text: str
    is_edited: bool = False
    is_deleted: bool = False
    reactions: tuple[tuple[str, int], ...] = ()
    """Each reaction, and the number of users who gave it."""


class ChatLog:
    """The end of a chat's log, without a gap."""

    def __init__(self) -> None:
        self._messages: dict[int, Message] = {}  # by number, ascending
        self._about: dict[int, list[Message]] = {}

    @property
    def first(self) -> int:
        """The number of the first message that is known; 0: none is."""
        return next(iter(self._messages), 0)

    @property
    def last(self) -> int:
        return next(reversed(self._messages), 0)

    def add(self, messages: Iterable[Message]) -> bool:
        """Add messages that directly follow the last one, or directly precede the first. Returns False, and adds none,
        if messages between are missing. Known messages are skipped."""
        new = [message for message in messages if message.seq not in self._messages]
        if not new:
            return True
        if self._messages and new[0].seq != self.last + 1 and new[-1].seq != self.first - 1:
            return False
        taken = {message.seq: message for message in new}
        self._messages = (
            self._messages | taken if new[0].seq > self.last or not self._messages else taken | self._messages
        )
        for message in new:
            if message.kind in CHANGES:
                about = [*self._about.get(message.about, ()), message]
                self._about[message.about] = sorted(about, key=lambda one: one.seq)
        return True

    def shown(self) -> list[Shown]:
        """All messages except changes of others, the oldest first."""
        return [self._show(message) for message in self._messages.values() if message.kind not in CHANGES]

    def get(self, seq: int) -> Shown | None:
        message = self._messages.get(seq)
        return None if message is None else self._show(message)

    def _show(self, message: Message) -> Shown:
        text, is_edited, is_deleted = message.remark, False, False
        reactions: dict[str, set[int]] = {}
        for later in self._about.get(message.seq, ()):
            if later.kind == "edit":
                text, is_edited = later.remark, True
            elif later.kind == "delete":
                is_deleted = True
            else:  # the same reaction of the same person again takes it back
                people = reactions.setdefault(later.remark, set())
                people ^= {later.author}
                if not people:
                    del reactions[later.remark]
        is_deleted = is_deleted or (message.kind in TEXTS and not text)
        counted = tuple((reaction, len(people)) for reaction, people in reactions.items())
        return Shown(message, text, is_edited, is_deleted, counted)
