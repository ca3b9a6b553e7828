"""Closing accounts, deleting chats and erasing a user's texts. See ``spec.chat.accounts``."""

from __future__ import annotations

from spec import chat
from spec.chat import Rejected, user_views
from spec.chat.account_types import CloseAccount, DeleteChat, Done, DoneInPart, ForgetTexts, Reply, State
from spec.chat.sessions import password_of, remove_other_sessions

DELETE_LIMIT = 1000
"""Maximum number of messages that one ``DeleteChat`` deletes."""

ERASE_SCAN_LIMIT = 10_000
"""Maximum number of messages that one ``ForgetTexts`` scans."""


def close_account(state: State, command: CloseAccount) -> tuple[State, Reply]:
    """Remove a user from its chats and delete its data."""
    user_id = command.user_id
    if command.actor != user_id and state.needs_sessions and command.actor not in state.administrators:
        return state, Rejected("not-an-administrator", 0)
    if command.actor == user_id and password_of(state, user_id) != command.password:
        return state, Rejected("password-changed", 0)
    if state.administrators == {user_id}:
        return state, Rejected("last-administrator", 0)
    if not chat.user_exists(state.chat, user_id):
        return state, Done()

    now = state.chat
    for each in state.chat.chats:
        for step in leave_commands(each, user_id):
            now, _ = chat.write(now, step, max(now.last_id + 1, command.proposed_id))
    (name,) = (user.username for user in now.users if user.user_id == user_id)
    now = now._replace(
        users=tuple(user for user in now.users if user.user_id != user_id),
        responses=tuple(answer for answer in now.responses if answer.scope[:2] != ("user", name)),
        closed_names=now.closed_names | {name},
    )
    state = state._replace(
        chat=now,
        passwords=tuple(password for password in state.passwords if password.user_id != user_id),
        administrators=state.administrators - {user_id},
        personal=user_views.remove_user(state.personal, user_id),
    )
    return remove_other_sessions(state, user_id, 0), Done()


def leave_commands(subject: chat.Chat, user_id: int) -> tuple[chat.Write, ...]:
    """Return the commands by which a closing account leaves a chat. An owner first transfers the chat to the oldest
    account among the moderators or, if there are none, the members. Nobody leaves a direct chat: the other user keeps
    it."""
    if user_id not in subject.members or not subject.owner:
        return ()
    leave = chat.Leave(user_id, subject.chat_id, "")
    successors = (subject.moderators or subject.members) - {user_id}
    if subject.owner != user_id or not successors:
        return (leave,)
    return chat.Manage(user_id, subject.chat_id, "", "owner", min(successors)), leave


def delete_chat(state: State, command: DeleteChat) -> tuple[State, Reply]:
    """Delete one batch of a chat's newest messages, and the chat itself once no message is left."""
    subject = chat.chat_of(state.chat, command.chat_id)
    if not subject.as_of:
        return state, Done()
    if command.actor != subject.owner and command.actor not in state.administrators:
        return state, Rejected("not-allowed", 0)
    left = subject._replace(
        messages=subject.messages[:-DELETE_LIMIT],
        members=frozenset(),
        guests=frozenset(),
        moderators=frozenset(),
    )
    others = tuple(each for each in state.chat.chats if each.chat_id != subject.chat_id)
    chats = tuple(sorted((*others, left), key=lambda each: each.chat_id)) if left.messages else others
    markers = tuple(marker for marker in state.personal.markers if marker.chat_id != subject.chat_id)
    state = state._replace(chat=state.chat._replace(chats=chats), personal=state.personal._replace(markers=markers))
    return state, DoneInPart(0) if left.messages else Done()


def forget_texts(state: State, command: ForgetTexts) -> tuple[State, Reply]:
    """Erase the user's texts in the next batch of messages. The messages keep their positions."""
    if command.actor != command.user_id and command.actor not in state.administrators:
        return state, Rejected("not-an-administrator", 0)
    following = sorted(
        message.message_id
        for each in state.chat.chats
        for message in each.messages
        if message.message_id > command.after
    )
    scanned = frozenset(following[:ERASE_SCAN_LIMIT])

    def without_own(message: chat.Message) -> chat.Message:
        is_own = message.author == command.user_id and message.kind in ("text", "reply", "edit")
        if not is_own or message.message_id not in scanned:
            return message
        return message._replace(text=chat.without_text(message.kind, message.text))

    chats = tuple(each._replace(messages=tuple(map(without_own, each.messages))) for each in state.chat.chats)
    state = state._replace(chat=state.chat._replace(chats=chats))
    return state, Done() if len(following) <= ERASE_SCAN_LIMIT else DoneInPart(following[ERASE_SCAN_LIMIT - 1])
