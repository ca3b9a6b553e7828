"""The rule for which messages notify a user. Clients and the push sender read ``OwnChat`` and ``Invitation``.

Each member chooses a *level* per chat. A message is judged by the text that it was sent with, so edits notify nobody.
A user outside a chat is notified only of a pending invitation, and never of a text.
"""

from telegraft.spec.chat.chats import BROADCAST_NAMES, content_of, is_deleted, is_direct, is_own
from telegraft.spec.chat.subscriptions import visible
from telegraft.spec.chat.texts.mentions import names_in
from telegraft.spec.chat.timeline import TEXTS, Activity, target_of
from telegraft.spec.chat.types import Chat, Message, User
from telegraft.spec.chat.unread import unread_messages

LEVELS = ("none", "addressed", "all")
"""In ascending order. The default is "addressed"."""

MAX_BROADCASTS = 200
"""To bound the work of a query, only this many of a chat's newest undeleted broadcasts count."""


def notifying(chat: Chat, member: User, level: str, read: int) -> list[Message]:
    """Return the messages that notify a member whose read marker is at ``read``, oldest first."""
    latest_join = visible(chat, member.user_id)[0]
    after = max(read, latest_join.seq)

    if level == "none":
        return []
    if level == "all" or is_direct(chat):
        return unread_messages(chat, member.user_id, after)
    return [message for message in addressed_to(chat, member) if message.seq > after]


def addressed_to(chat: Chat, member: User) -> list[Message]:
    """Return others' messages that mention the member, are broadcasts, or reply to the member's own messages."""
    texts = [message for message in chat.messages if message.kind in TEXTS and not is_deleted(message)]
    names = {message: names_in(content_of(message)) for message in texts}
    own = {message.seq for message in chat.messages if is_own(chat, member.user_id, message)}

    mentions = [message for message in texts if member.username in names[message]]
    broadcasts = [message for message in texts if BROADCAST_NAMES.intersection(names[message])]
    replies = [message for message in texts if message.kind == "reply" and target_of(message) in own]

    addressed = {*mentions, *broadcasts[-MAX_BROADCASTS:], *replies}
    return [message for message in texts if message in addressed and message.seq not in own]


def notifying_invitation(chat: Chat, user_id: int) -> Activity | None:
    """Return the message that notifies a user of a pending invitation: the newest in which its sender invited them."""
    invites = [message for message in chat.messages if message.kind == "invite" and message.text == str(user_id)]
    pending = [message for message in invites if (user_id, message.author) in chat.invitations]
    return max((Activity(message.seq, message.message_id) for message in pending), default=None)
