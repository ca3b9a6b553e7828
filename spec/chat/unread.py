"""Specification of unread messages.

A message is *unread* for a member if it follows the member's read marker, is a text or reply by another user or by a
bot, and is not deleted. No number of edits, reactions, other events or deleted messages hides it.

To bound the work of a query, a chat's log is divided into *segments*, and only the newest ``MAX_SEGMENTS`` that hold a
text or reply are searched. This lowers a count only if the member has since written in hundreds of segments without
moving the marker, which spans tens of thousands of messages. The messages of the member's own bots always count.
"""

from telegraft.spec.chat import chats as chat

SEGMENT_LENGTH = 128
"""Number of sequence numbers in a segment."""

MAX_SEGMENTS = 512
"""Maximum number of segments that are searched in one chat."""


def unread_messages(subject: chat.Chat, user_id: int, read: int) -> list[chat.Message]:
    """Return the unread messages of a member whose read marker is at message number ``read``."""
    texts = [message for message in subject.messages[read:] if message.kind in ("text", "reply")]
    texts = [message for message in texts if not chat.is_deleted(message)]

    # To bound the work of a query, only the newest segments of the log that contain a text are searched.
    segments = sorted({message.seq // SEGMENT_LENGTH for message in texts})
    searched = set(segments[-MAX_SEGMENTS:])
    others = [message for message in texts if not chat.is_own(subject, user_id, message)]
    return [message for message in others if message.seq // SEGMENT_LENGTH in searched or message.author == user_id]
