"""Applies edits, deletions and reactions to a chat's messages for display.

Each of these changes is a log entry that refers to an earlier one, so any suffix of the log contains all changes to its
own messages.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice
from typing import NamedTuple

from impl.chat.commands import Message
from impl.chat.text import reaction_key
from impl.http.limits import REACTION_MAX_CHARACTERS

CHANGES = ("edit", "delete", "react")
"""The kinds of messages that are displayed as part of another message."""

TEXTS = ("text", "reply")
"""The kinds of messages that users write. An empty one was deleted: erasing all of a user's texts leaves no deletion
messages."""

MAX_REACTIONS = 20
"""The most distinct reactions that are displayed with one message."""


class DisplayedMessage(NamedTuple):
    """A message with its later changes applied."""

    message: Message
    text: str
    is_edited: bool = False
    is_deleted: bool = False
    reactions: tuple[tuple[str, int], ...] = ()
    """Each reaction, and the number of users who gave it: the first ``MAX_REACTIONS``, shortened if overlong."""


class ChatLog:
    """The most recent messages of one chat, held by a client without gaps in their sequence numbers."""

    def __init__(self) -> None:
        self._messages: dict[int, Message] = {}  # by number, ascending
        self._about: dict[int, list[Message]] = {}

    @property
    def first(self) -> int:
        """The sequence number of the oldest message that the client holds for this chat, or 0 if it holds none."""
        return next(iter(self._messages), 0)

    @property
    def last(self) -> int:
        return next(reversed(self._messages), 0)

    def add(self, messages: Iterable[Message]) -> bool:
        """Add messages that directly follow the newest stored message or precede the oldest, skipping duplicates. If
        that would leave a gap in the sequence numbers, add none and return False."""
        new = [message for message in messages if message.seq not in self._messages]
        if not new:
            return True
        if self._messages and new[0].seq != self.last + 1 and new[-1].seq != self.first - 1:
            return False
        taken = {message.seq: message for message in new}
        self._messages = self._messages | taken if new[0].seq > self.last else taken | self._messages
        for message in new:
            if message.kind in CHANGES:
                about = [*self._about.get(message.about, ()), message]
                self._about[message.about] = sorted(about, key=lambda one: one.seq)
        return True

    def shown(self) -> list[DisplayedMessage]:
        """Return the messages to display, oldest first."""
        return [self._show(message) for message in self._messages.values() if message.kind not in CHANGES]

    def get(self, seq: int) -> DisplayedMessage | None:
        message = self._messages.get(seq)
        return None if message is None else self._show(message)

    def _show(self, message: Message) -> DisplayedMessage:
        text, is_edited, is_deleted = message.remark, False, False
        reactions: dict[str, set[int]] = {}
        for later in self._about.get(message.seq, ()):
            if later.kind == "edit":
                text, is_edited = later.remark, True
            elif later.kind == "delete":
                is_deleted = True
            elif later.remark and not self._is_deleted(later):  # repeating a reaction removes it
                people = reactions.setdefault(later.remark, set())
                people ^= {later.author}
                if not people:
                    del reactions[later.remark]
        is_deleted = is_deleted or (message.kind in TEXTS and not text)
        first = islice(_merge_spellings(reactions), MAX_REACTIONS)
        counted = tuple((_shortened(reaction), len(people)) for reaction, people in first)
        return DisplayedMessage(message, text, is_edited, is_deleted, counted)

    def _is_deleted(self, reaction: Message) -> bool:
        return reaction.seq in self._about  # nothing but a deletion can refer to a reaction


def _merge_spellings(reactions: dict[str, set[int]]) -> Iterable[tuple[str, set[int]]]:
    """Count the spellings of a reaction together, under the one that selects the colored form of an emoji."""
    merged: dict[str, tuple[str, set[int]]] = {}
    for text, people in reactions.items():
        shown, others = merged.get(reaction_key(text), (text, set()))
        merged[reaction_key(text)] = max(shown, text, key=lambda one: one.count("\ufe0f")), others | people
    return merged.values()


def _shortened(reaction: str) -> str:
    """Earlier releases accepted reactions of any length."""
    return reaction if len(reaction) <= REACTION_MAX_CHARACTERS else reaction[: REACTION_MAX_CHARACTERS - 1] + "\u2026"
