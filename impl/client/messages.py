"""Converts a client's replies, edits, deletions and reactions to their form in the log.

The log stores the number of the message that they refer to at the start of their text. The API has a field for it.
"""

from msgspec.structs import replace

from telegraft.impl.chat.commands import Message


def as_logged(message: Message) -> Message:
    """Return a message from the client in the form that the log and the specification have."""
    if not message.about:
        return message
    return replace(message, text=f"{message.about} {message.remark}", about=0)
