"""Represents replies, edits, deletions and reactions as the HTTP API does.

The log stores the number of the message that they refer to at the start of their text. The API has a field for it.
"""

from __future__ import annotations

from impl.chat.commands import Message


class MessageAbout(Message, frozen=True):
    """A message that refers to the one with the sequence number ``about``. ``text`` is what its author wrote."""

    about: int = 0

    @property
    def remark(self) -> str:
        """The same as ``text``."""
        return self.text


def as_logged(message: Message) -> Message:
    """Return a message from the client in the form that the log and the specification have."""
    if not isinstance(message, MessageAbout):
        return message
    text = f"{message.about} {message.text}"
    return Message(
        message.seq,
        message.message_id,
        message.kind,
        message.author,
        message.txn_id,
        text,
        id_ahead_ms=message.id_ahead_ms,
    )
