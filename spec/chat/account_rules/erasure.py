"""The steps in which ``telegraft.spec.chat.account_rules.accounts`` closes accounts, deletes chats and erases texts.

``limit`` is the *step limit* of the command's log entry, in units of work, or 0 for none.
A command works in *phases*. Each returns the new state and whether it is finished; only then does the next one begin.
"""

from collections.abc import Iterable, Sequence

from telegraft.spec.chat import chats as chat
from telegraft.spec.chat import user_views
from telegraft.spec.chat.account_rules import join_links
from telegraft.spec.chat.account_rules.sessions import remove_other_sessions
from telegraft.spec.chat.account_types import CloseAccount, Done, DoneInPart, ForgetTexts, Reply, State
from telegraft.spec.chat.file_types import FileRecord
from telegraft.spec.chat.types import Message

LEAVE_UNITS = 5
"""The work of leaving one chat. Deleting a small row is one unit."""

WITHDRAWAL_UNITS = 3
"""The work of withdrawing one invitation."""

BYTES_PER_UNIT = 512
"""The length of text whose erasure counts as one more unit."""

PERIOD_MS = 2**18
"""The responses stored for a username are deleted by periods of this length, and in each by transaction id."""

TEXT_KINDS = ("text", "reply", "edit")


def split_step[Item](items: list[Item], limit: int, units_per_item: int = 1) -> tuple[list[Item], list[Item]]:
    """Split ``items`` into those that fit in ``limit`` units of work and the rest. A limit of 0 means no limit."""
    if not limit:
        return items, []
    count = max(limit // units_per_item, 1)  # every step makes progress
    return items[:count], items[count:]


def next_step(messages: Iterable[Message], limit: int, files: Sequence[FileRecord] = ()) -> list[Message]:
    """Return the leading messages that one step erases, up to the one with which the work reaches ``limit`` units."""
    taken = []
    units = 0
    for message in messages:
        if not limit or units < limit:
            taken.append(message)
            units += units_to_erase(message, files)
    return taken


def units_to_erase(message: Message, files: Sequence[FileRecord] = ()) -> int:
    """Return the units of work needed to erase a message, which grow with its length, possible mentions and files."""
    mentions = min(message.text.count("@"), user_views.MAX_MENTIONS)
    attached = [file for file in files if file.message_id == message.message_id]
    return 1 + len(message.text.encode()) // BYTES_PER_UNIT + mentions + len(attached)


def put_out(state: State, user_id: int, limit: int) -> tuple[State, bool]:
    """Take the user's present and former private chats out of all links, and withdraw the invitations that it sent.

    Links are few, so only the withdrawals count toward ``limit``. Return the new state and whether all are done.
    """
    involving = [
        subject
        for subject in state.chat.chats
        if chat.is_involved(subject, user_id) or user_id in map(chat.departing_user, subject.messages)
    ]
    for subject in involving:
        state = join_links.without_private_chat(state, subject)

    sent = [(subject.chat_id, invitee) for subject in involving for invitee in chat.invitees_of(subject, user_id)]
    step, rest = split_step(sent, limit, WITHDRAWAL_UNITS)
    for chat_id, invitee in step:
        state = with_chat(state, chat.withdraw_invitation(chat.chat_of(state.chat, chat_id), invitee, user_id))
    return state, not rest


def leave_chats(state: State, command: CloseAccount, limit: int) -> tuple[State, bool]:
    """Make the user leave as many chats as ``limit`` allows, oldest first.

    Return the new state and whether the user has left them all.
    """
    service = state.chat
    to_leave = [subject for subject in service.chats if leave_commands(subject, command.user_id)]
    step, rest = split_step(to_leave, limit, LEAVE_UNITS)

    for subject in step:
        for write in leave_commands(subject, command.user_id):
            new_id = chat.next_id(service, command.proposed_id)
            # Unlike the user's own command, this does not replace an owner whose account was closed earlier.
            service, _ = chat.execute_on_chat(service, chat.chat_of(service, subject.chat_id), new_id, write)
    return state._replace(chat=service), not rest


def delete_markers(state: State, command: CloseAccount, limit: int) -> tuple[State, bool]:
    """Delete up to ``limit`` of the user's read markers. Return the new state and whether all are gone."""
    markers = sorted(marker for marker in state.personal.markers if marker.user_id == command.user_id)
    step, rest = split_step(markers, limit)
    return without_markers(state, step), not rest


def delete_invitations(state: State, command: CloseAccount, limit: int) -> tuple[State, bool]:
    """Delete up to ``limit`` of the user's pending invitations. Return the new state and whether all are gone."""
    inviting = [subject for subject in state.chat.chats if command.user_id in subject.invited]
    step, rest = split_step(inviting, limit)
    for subject in step:
        state = with_chat(state, chat.without_invitation(subject, command.user_id))
    return state, not rest


def delete_mutes(state: State, command: CloseAccount, limit: int) -> tuple[State, bool]:
    """Delete up to ``limit`` of the user's mutes of direct chats. Return the new state and whether all are gone.

    The mutes of other chats end when the user leaves them, but nobody leaves a direct chat.
    """
    direct = {(command.user_id, subject.chat_id) for subject in state.chat.chats if chat.is_direct(subject)}
    step, rest = split_step(sorted(state.personal.mutes & direct), limit)
    kept = state.personal.mutes.difference(step)
    return state._replace(personal=state.personal._replace(mutes=kept)), not rest


def delete_levels(state: State, command: CloseAccount, limit: int) -> tuple[State, bool]:
    """Do what ``delete_mutes`` does, for the direct chats in which the user chose the level "all"."""
    direct = {(command.user_id, subject.chat_id) for subject in state.chat.chats if chat.is_direct(subject)}
    step, rest = split_step(sorted(state.personal.followed & direct), limit)
    kept = state.personal.followed.difference(step)
    return state._replace(personal=state.personal._replace(followed=kept)), not rest


def delete_registrations(state: State, command: CloseAccount, limit: int) -> tuple[State, bool]:
    """Delete up to ``limit`` stored responses to attempts to register the user's name.

    Return the new state and whether all are gone.
    """
    name = user_views.username_of(state.chat, command.user_id)
    registrations = [stored for stored in state.chat.responses if stored.scope[:2] == ("user", name)]
    step, rest = split_step(sorted(registrations, key=deletion_order), limit)
    kept = tuple(stored for stored in state.chat.responses if stored not in step)
    return state._replace(chat=state.chat._replace(responses=kept)), not rest


def deletion_order(stored: chat.StoredResponse) -> tuple[int, int, str]:
    txn_id = stored.command.txn_id
    return stored.time_ms // PERIOD_MS, len(txn_id.encode()), txn_id


def without_user(state: State, user_id: int) -> State:
    """Return the state without the user's account, in which nobody can register the name again."""
    users = tuple(user for user in state.chat.users if user.user_id != user_id)
    closed_names = state.chat.closed_names | {user_views.username_of(state.chat, user_id)}
    state = state._replace(
        chat=state.chat._replace(users=users, closed_names=closed_names),
        passwords=tuple(password for password in state.passwords if password.user_id != user_id),
        personal=user_views.remove_user(state.personal, user_id),
    )
    return remove_other_sessions(state, user_id, session_id=0)  # no session has this id, so all of them end


def leave_commands(subject: chat.Chat, user_id: int) -> tuple[chat.WriteOnChat, ...]:
    """Return the commands that take a user whose account is being closed out of a chat.

    An owner first transfers the chat to the successor, if there is one. A direct chat, which has no owner, needs no
    commands: it stays as it is for the other user.
    """
    if user_id not in subject.members or not subject.owner:
        return ()

    leave = chat.Leave(user_id, subject.chat_id, txn_id="")
    successor = chat.successor(subject)
    if subject.owner != user_id or not successor:
        return (leave,)
    transfer = chat.Manage(user_id, subject.chat_id, txn_id="", kind="owner", user_id=successor)
    return transfer, leave


def remove_people(state: State, subject: chat.Chat, limit: int) -> tuple[State, bool]:
    """Remove up to ``limit`` members, guests, invitees and banned users from a chat that is being deleted.

    The chat also becomes private, so that nobody new can join between steps. Return the new state and whether everyone
    has been removed.
    """
    guests = subject.members.union(subject.guests or ())
    people = sorted(guests | subject.invited | subject.banned)
    if chat.is_direct(subject):
        limit = 0  # no limit: both users are removed in the same step
    _, remaining = split_step(people, limit)

    subject = subject._replace(
        members=subject.members.intersection(remaining),
        guests=guests.intersection(remaining),
        moderators=subject.moderators.intersection(remaining),
        banned=subject.banned.intersection(remaining),
        invitations=frozenset((user, inviter) for user, inviter in subject.invitations if user in remaining),
        replaced=frozenset((user, inviter) for user, inviter in subject.replaced if user in remaining),
    )
    return with_chat(state, subject), not remaining


def delete_chat_markers(state: State, subject: chat.Chat, limit: int) -> tuple[State, bool]:
    """Delete up to ``limit`` of the chat's read markers. Return the new state and whether all are gone."""
    markers = sorted(marker for marker in state.personal.markers if marker.chat_id == subject.chat_id)
    step, rest = split_step(markers, limit)
    return without_markers(state, step), not rest


def delete_chat_uploads(state: State, subject: chat.Chat, limit: int) -> tuple[State, bool]:
    """Drop up to ``limit`` of the chat's uploads. Return the new state and whether all are gone."""
    uploads = [file for file in state.files if file.is_upload and file.chat_id == subject.chat_id]
    step, rest = split_step(uploads, limit)
    return without_files(state, step), not rest


def delete_newest_messages(state: State, subject: chat.Chat, limit: int) -> tuple[State, bool]:
    """Delete as many of the chat's newest messages as ``limit`` allows, and the chat itself once it is empty.

    Return the new state and whether the chat is gone.
    """
    count = len(next_step(reversed(subject.messages), limit, state.files))
    rest = subject.messages[:-count]
    return with_chat(state, subject._replace(messages=rest)), not rest


def erase_reactions(state: State, user_id: int, limit: int) -> tuple[State, bool]:
    """Erase the user's oldest reactions within ``limit``. Return the new state and whether all are erased."""
    reactions = written_by(user_id, ("react",), messages_after(state, 0))
    step = next_step(reactions, limit)
    return without_texts(state, step), step == reactions


def erase_next_texts(state: State, command: ForgetTexts, limit: int) -> tuple[State, Reply]:
    """Erase the next batch of the user's texts, replies and edits with ids above ``command.after``.

    If more may remain, the response is ``DoneInPart`` with the id after which to continue.
    """
    following = written_by(command.user_id, TEXT_KINDS, messages_after(state, command.after))
    step = next_step(following, limit, state.files)
    state = without_texts(state, step)
    if step != following:
        return state, DoneInPart(step[-1].message_id)
    return state, Done()


def messages_after(state: State, message_id: int) -> list[Message]:
    """Return the messages of all chats that have a greater id, the oldest first."""
    later: list[Message] = []
    for subject in state.chat.chats:
        later += [message for message in subject.messages if message.message_id > message_id]
    return sorted(later, key=lambda message: message.message_id)


def written_by(user_id: int, kinds: tuple[str, ...], messages: Iterable[Message]) -> list[Message]:
    """Return the user's messages of these kinds that still have their text."""
    written = [message for message in messages if message.author == user_id and message.kind in kinds]
    return [message for message in written if not chat.is_deleted(message)]


def excess_edits(state: State, command: chat.SendAbout, limit: int) -> list[Message]:
    """Return the edits to erase in this step if a message has too many to be deleted at once, or else an empty list."""
    subject = chat.chat_of(state.chat, command.chat_id)
    edits = [edit for edit in user_views.edits_of(subject, command.seq) if not chat.is_deleted(edit)]
    step = next_step(edits, limit)
    if step == edits:
        return []
    return step


def excess_invitees(state: State, command: chat.Manage, limit: int) -> list[int]:
    """Return the users whose invitations one step of a removal or a ban withdraws; none if it is the last step."""
    invitees = chat.invitees_of(chat.chat_of(state.chat, command.chat_id), command.user_id)
    step, rest = split_step(invitees, limit, WITHDRAWAL_UNITS)
    return step if rest else []


def without_texts(state: State, messages: Iterable[Message]) -> State:
    """Return the state in which the texts of these messages are erased."""
    erased = {message.message_id: chat.erased(message) for message in messages}
    chats = []
    for subject in state.chat.chats:
        log = tuple(erased.get(message.message_id, message) for message in subject.messages)
        chats.append(subject._replace(messages=log))
    return state._replace(chat=state.chat._replace(chats=tuple(chats)))


def without_files(state: State, files: Sequence[FileRecord]) -> State:
    """Return the state without the names and bytes of these files."""
    return state._replace(files=tuple(file for file in state.files if file not in files))


def without_uploads(state: State, user_id: int) -> State:
    """Return the state without the user's uploads, which are few enough for one step."""
    return without_files(state, [file for file in state.files if file.is_upload and file.author == user_id])


def without_markers(state: State, markers: Sequence[user_views.Marker]) -> State:
    """Return the state without these read markers."""
    kept = tuple(marker for marker in state.personal.markers if marker not in markers)
    return state._replace(personal=state.personal._replace(markers=kept))


def with_chat(state: State, subject: chat.Chat) -> State:
    """Return the state with this version of a chat, or without the chat if it has no messages."""
    chats = chat.replace_chat(state.chat.chats, subject)
    remaining = tuple(kept for kept in chats if kept.messages)
    return state._replace(chat=state.chat._replace(chats=remaining))
