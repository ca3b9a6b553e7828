"""Closing accounts, deleting chats and erasing texts. See ``spec.chat.accounts``.

``limit`` is the *step limit* of the command's log entry, in units of work. It is 0 in entries of earlier releases.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from spec import chat
from spec.chat import Message, Rejected, user_views
from spec.chat.account_types import CloseAccount, DeleteChat, Done, DoneInPart, ForgetTexts, Reply, State
from spec.chat.sessions import password_of, remove_other_sessions

DELETE_LIMIT = 1000
"""Maximum number of messages that one ``DeleteChat`` without a step limit deletes."""

ERASE_SCAN_LIMIT = 10_000
"""Maximum number of messages that one ``ForgetTexts`` without a step limit scans."""

LEAVE_UNITS = 5
"""The work of leaving one chat. Deleting a small row is one unit."""

BYTES_PER_UNIT = 512
"""The length of text whose erasure counts as one more unit."""

PERIOD_MS = 2**18
"""The responses stored for a username are deleted by periods of this length, and in each by transaction id."""


def first_step(messages: Iterable[Message], limit: int) -> list[Message]:
    """Return the messages that one step handles: the first ones, until their work reaches the limit."""
    taken, units = [], 0
    for message in messages:
        if units < limit:
            taken.append(message)
            mentions = min(message.text.count("@"), user_views.MAX_MENTIONS)
            units += 1 + len(message.text.encode()) // BYTES_PER_UNIT + mentions
    return taken


def close_account(state: State, command: CloseAccount, limit: int) -> tuple[State, Reply]:
    """Remove a user from its chats and delete its data. The account stays open until the last step."""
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
    exits = [steps for each in now.chats if (steps := leave_commands(each, user_id))]
    count = max(limit // LEAVE_UNITS, 1) if limit else len(exits)
    for steps in exits[:count]:
        for step in steps:
            now, _ = chat.write(now, step, max(now.last_id + 1, command.proposed_id), rules_version=0)  # no succession
    state = state._replace(chat=now)
    if exits[count:]:
        return state, DoneInPart(0)

    markers = sorted(marker for marker in state.personal.markers if marker.user_id == user_id)
    state = without_markers(state, markers[: limit or None])
    if 0 < limit < len(markers):
        return state, DoneInPart(0)

    inviting = [each for each in now.chats if user_id in each.invited]
    for each in inviting[: limit or None]:
        state = with_chat(state, chat.without_invitation(each, user_id))
    if 0 < limit < len(inviting):
        return state, DoneInPart(0)

    direct = {each.chat_id for each in now.chats if not each.owner}  # other mutes end with the membership
    mutes = sorted(mute for mute in state.personal.mutes if mute[0] == user_id and mute[1] in direct)
    kept = state.personal.mutes.difference(mutes[: limit or None])
    state = state._replace(personal=state.personal._replace(mutes=kept))
    if 0 < limit < len(mutes):
        return state, DoneInPart(0)

    now = state.chat
    (name,) = (user.username for user in now.users if user.user_id == user_id)
    answers = [answer for answer in now.responses if answer.scope[:2] == ("user", name)]
    answers.sort(key=lambda one: (one.time_ms // PERIOD_MS, len(str(one.scope[2]).encode()), one.scope[2]))
    scopes = [answer.scope for answer in answers]
    now = now._replace(responses=tuple(one for one in now.responses if one.scope not in scopes[: limit or None]))
    if 0 < limit < len(scopes):
        return state._replace(chat=now), DoneInPart(0)

    users = tuple(user for user in now.users if user.user_id != user_id)
    state = state._replace(
        chat=now._replace(users=users, closed_names=now.closed_names | {name}),
        passwords=tuple(password for password in state.passwords if password.user_id != user_id),
        administrators=state.administrators - {user_id},
        personal=user_views.remove_user(state.personal, user_id),
    )
    return remove_other_sessions(state, user_id, 0), Done()


def leave_commands(subject: chat.Chat, user_id: int) -> tuple[chat.Write, ...]:
    """Return the commands by which a closing account leaves a chat. An owner first transfers the chat to the
    successor. Nobody leaves a direct chat: the other user keeps it."""
    if user_id not in subject.members or not subject.owner:
        return ()
    leave = chat.Leave(user_id, subject.chat_id, "")
    if subject.owner != user_id or not chat.successor(subject):
        return (leave,)
    return chat.Manage(user_id, subject.chat_id, "", "owner", chat.successor(subject)), leave


def delete_chat(
    state: State, command: DeleteChat, limit: int, rules_version: int = chat.RULES_V6
) -> tuple[State, Reply]:
    """Remove a chat's members, guests, invitations and bans, then its read markers, then its messages from the newest,
    then the chat."""
    if rules_version >= chat.RULES_V6:
        state = state._replace(chat=chat.with_succession(state.chat, command.chat_id))
    subject = chat.chat_of(state.chat, command.chat_id)
    if not subject.as_of:
        return state, Done()
    if command.actor != subject.owner and command.actor not in state.administrators:
        return state, Rejected("not-allowed", 0)
    guests = subject.members.union(subject.guests or ())
    people = sorted(guests | subject.invited | subject.banned)
    rest = frozenset(people[limit:] if limit and subject.owner else ())  # both users leave a direct chat at once
    subject = subject._replace(
        members=subject.members & rest,
        guests=guests & rest,
        moderators=subject.moderators & rest,
        banned=subject.banned & rest,
        invitations=frozenset(one for one in subject.invitations if one[0] in rest),
    )
    if rest:
        return with_chat(state, subject), DoneInPart(0)

    markers = sorted(marker for marker in state.personal.markers if marker.chat_id == subject.chat_id)
    state = without_markers(state, markers[: limit or None])
    if 0 < limit < len(markers):
        return with_chat(state, subject), DoneInPart(0)

    count = len(first_step(reversed(subject.messages), limit)) if limit else DELETE_LIMIT
    subject = subject._replace(messages=subject.messages[:-count])
    return with_chat(state, subject), DoneInPart(0) if subject.messages else Done()


def forget_texts(
    state: State, command: ForgetTexts, limit: int, rules_version: int = chat.RULES_V6
) -> tuple[State, Reply]:
    """Erase the user's reactions, then the oldest texts after the id ``command.after``. They keep their positions."""
    if command.actor != command.user_id and command.actor not in state.administrators:
        return state, Rejected("not-an-administrator", 0)
    if rules_version >= chat.RULES_V6:
        own = (one for each in state.chat.chats for one in each.messages if one.author == command.user_id)
        reactions = [one for one in own if one.kind == "react" and not chat.is_deleted(one)]
        reactions.sort(key=lambda one: one.message_id)
        step = first_step(reactions, limit) if limit else reactions
        state = without_texts(state, step)
        if step != reactions:
            return state, DoneInPart(command.after)
    later = (message for each in state.chat.chats for message in each.messages if message.message_id > command.after)
    following = sorted(later, key=lambda message: message.message_id)

    def is_own(message: Message) -> bool:
        return message.author == command.user_id and message.kind in ("text", "reply", "edit")

    if limit:
        following = [message for message in following if is_own(message) and not chat.is_deleted(message)]
    step = first_step(following, limit) if limit else following[:ERASE_SCAN_LIMIT]
    return without_texts(state, filter(is_own, step)), Done() if step == following else DoneInPart(step[-1].message_id)


def excess_edits(state: State, command: chat.SendAbout, limit: int) -> list[Message]:
    """Return the edits that one step erases in place of deleting a message; none if the step can delete it."""
    edits = [
        message
        for message in chat.chat_of(state.chat, command.chat_id).messages
        if message.kind == "edit" and message.text.startswith(f"{command.seq} ") and not chat.is_deleted(message)
    ]
    step = first_step(edits, limit)
    return [] if step == edits else step


def without_texts(state: State, messages: Iterable[Message]) -> State:
    """Return the state in which the texts of these messages are erased."""
    erased = {one.message_id: one._replace(text=chat.without_text(one.kind, one.text)) for one in messages}
    chats = (
        each._replace(messages=tuple(erased.get(one.message_id, one) for one in each.messages))
        for each in state.chat.chats
    )
    return state._replace(chat=state.chat._replace(chats=tuple(chats)))


def without_markers(state: State, markers: Sequence[user_views.Marker]) -> State:
    """Return the state without these read markers."""
    kept = tuple(marker for marker in state.personal.markers if marker not in markers)
    return state._replace(personal=state.personal._replace(markers=kept))


def with_chat(state: State, subject: chat.Chat) -> State:
    """Return the state with this version of a chat, or without the chat if it has no messages."""
    chats = (subject if each.chat_id == subject.chat_id else each for each in state.chat.chats)
    return state._replace(chat=state.chat._replace(chats=tuple(each for each in chats if each.messages)))
