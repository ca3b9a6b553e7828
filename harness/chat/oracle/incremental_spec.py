"""Runs ``telegraft.spec.chat`` in time that does not depend on the length of the history.

The specification copies a chat's log for every message. So it is given an excerpt of the state, with only the users,
chats and messages that a command names, and its changes are stored in versioned tables. Every reply and every change
comes from the specification. The tests compare both with those on its whole state.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypeAlias

from telegraft.harness.chat.oracle.commands import DIRECTORY, FIRST_RULES, Position, Scope
from telegraft.harness.chat.oracle.linked_lists import Linked, items_of
from telegraft.harness.chat.oracle.versions import Version
from telegraft.spec import chat as spec
from telegraft.spec.chat import without_accounts


class _Chat(spec.Chat):
    """A chat with only some of its messages, among them the last."""

    __slots__ = ()

    @property
    def as_of(self) -> int:
        last: spec.Message = tuple.__getitem__(self.messages, -1)
        return last.seq


class _Messages(tuple[spec.Message, ...]):
    """Some messages of a chat. An index or a slice refers to the whole ``log``."""

    log: dict[int, spec.Message]

    def __getitem__(self, part: Any) -> Any:
        numbers = range(1, len(self.log) + 1)
        if isinstance(part, slice):
            return tuple(map(self.log.__getitem__, numbers[part]))
        return self.log[numbers[part]]


@dataclass(frozen=True)
class _MessagesOfUser:
    """The messages by or about one user, of which a prefix can be read backward."""

    messages: Linked[spec.Message]
    length: int = 0

    def __getitem__(self, prefix: slice) -> _MessagesOfUser:
        return _MessagesOfUser(self.messages, prefix.stop)

    def __reversed__(self) -> Iterator[spec.Message]:
        return (message for message in items_of(self.messages) if message.seq <= self.length)


class _Users(tuple[spec.User, ...]):
    """Some users. The length is that of the whole directory."""

    total: int

    def __len__(self) -> int:
        return self.total


class Right(NamedTuple):
    """One user's right to join one chat. Invitations are given by their senders."""

    is_guest: bool = False
    pending: tuple[int, ...] = ()
    replaced: tuple[int, ...] = ()


Rights: TypeAlias = Mapping[Right, int]
"""The rights that a user may have, each with the oldest rules that can then be in force."""


@dataclass(slots=True)
class _Tables:
    users: dict[int | str, spec.User] = field(default_factory=dict)  # by id, and also by name
    chats: dict[int, _Chat] = field(default_factory=dict)  # each with only its last message
    logs: dict[int, dict[int, Any]] = field(default_factory=lambda: defaultdict(dict))  # by position
    responses: dict[Scope, spec.StoredResponse] = field(default_factory=dict)

    chats_of: dict[int, frozenset[int]] = field(default_factory=dict)  # by member
    about_message: dict[tuple[int, int], Linked[int]] = field(default_factory=dict)  # by chat and position
    about_user: dict[tuple[int, int], Linked[spec.Message]] = field(default_factory=dict)  # by chat and user
    possible_rights: dict[int, dict[int, Rights]] = field(default_factory=lambda: defaultdict(dict))  # likewise


class Effect(NamedTuple):
    """What the specification did with an excerpt of the state."""

    command: spec.Command
    reply: spec.Reply
    before: spec.State
    after: spec.State


class Service:
    """An immutable state of the chat. Its stored responses expire only if the caller says so."""

    __slots__ = ("_tables", "_version", "last_id")

    def __init__(self, tables: _Tables | None = None, version: Version | None = None, last_id: int = 0) -> None:
        """Without arguments, create a service that has no users."""
        self._tables = tables or _Tables()
        self._version = version or Version()
        self.last_id = last_id

    def length(self, log: int) -> int:
        self._version.open()
        return len(self._tables.logs[log])

    def has_user_or_chat(self, entry_id: int) -> bool:
        self._version.open()
        return entry_id in self._tables.users or entry_id in self._tables.chats

    def chat(self, chat_id: int) -> spec.Chat | None:
        self._version.open()
        return self._tables.chats.get(chat_id)

    def chats(self) -> list[spec.Chat]:
        """Return all chats, each with only its last message."""
        self._version.open()
        return sorted(self._tables.chats.values())

    def stored_responses(self, scope: Scope) -> tuple[spec.StoredResponse, ...]:
        """Return the stored response of a transaction, if there is one. Its time is that in the last id back then."""
        self._version.open()
        stored = self._tables.responses.get(scope)
        return () if stored is None else (stored,)

    def query(self, command: Any) -> spec.Reply:
        return spec.query(self._excerpt(command, ()), command)

    def write(
        self, command: Any, stamp: int, rules_version: int, responses: tuple[spec.StoredResponse, ...] | None
    ) -> Effect:
        """Try a write with the id that its leader proposed. If ``responses`` is None, its response is not stored."""
        before = self._excerpt(command, responses or ())
        if responses is None:
            after, reply = without_accounts.write(before, command, spec.next_id(before, stamp), rules_version)
        else:
            after, reply = without_accounts.apply(before, command._replace(proposed_id=stamp), rules_version)
        return Effect(command, reply, before, after)

    def visible_reply(self, command: Any, reply: spec.Reply) -> spec.Reply:
        """Return the reply without the length of a chat that its caller may not read."""
        self._version.open()
        chat = self._tables.chats.get(getattr(command, "chat_id", DIRECTORY))
        if chat is None:
            return reply
        messages: Any = _MessagesOfUser(self._tables.about_user.get((chat.chat_id, command.actor)))
        return spec.visible_reply(spec.State(chats=(chat._replace(messages=messages),)), command, reply)

    # --- rights to join, for ``relaxation`` --------------------------------------------------------------------

    def right_of(self, chat_id: int, user: int) -> Right:
        self._version.open()
        chat = self._tables.chats[chat_id]
        pending = tuple(inviter for invitee, inviter in chat.invitations if invitee == user)
        replaced = sorted(inviter for invitee, inviter in chat.replaced if invitee == user)
        return Right(user in (chat.guests or ()), pending, tuple(replaced))

    def with_only_right(self, chat: spec.Chat, user: int, right: Right) -> Service:
        """Return the state in which a user has this right to join a chat, and nobody else has any."""
        if chat.guests is not None:
            chat = chat._replace(guests=frozenset([user] if right.is_guest else []))
        chat = chat._replace(
            invitations=frozenset((user, inviter) for inviter in right.pending),
            replaced=frozenset((user, inviter) for inviter in right.replaced),
        )

        changed = Service(self._tables, self._version.begin(), self.last_id)
        self._version.put(self._tables.chats, chat.chat_id, chat)
        return changed

    def possible_rights(self, chat_id: int, user: int) -> Rights:
        self._version.open()
        return self._tables.possible_rights[chat_id].get(user, {Right(): FIRST_RULES})

    def possible_invitees(self, chat_id: int, inviter: int) -> list[int]:
        self._version.open()
        by_user = self._tables.possible_rights[chat_id]
        return sorted(user for user in by_user if any(inviter in one.pending + one.replaced for one in by_user[user]))

    def with_possible_rights(self, chat_id: int, by_user: Mapping[int, Rights]) -> Service:
        changed = Service(self._tables, self._version.begin(), self.last_id)
        for user, rights in by_user.items():
            self._version.put(self._tables.possible_rights[chat_id], user, rights)
        return changed

    # --- the part of the state that a command sees -------------------------------------------------------------

    def _excerpt(self, command: Any, responses: tuple[spec.StoredResponse, ...]) -> spec.State:
        self._version.open()
        tables = self._tables
        chat = tables.chats.get(getattr(command, "chat_id", DIRECTORY))
        if chat is not None:
            users = tuple(filter(None, (tables.users.get(command.actor), tables.users.get(chat.owner))))
            return spec.State(users, (self._with_messages(chat, command),), responses, self.last_id)

        named: list[Any] = [getattr(command, name, None) for name in ("actor", "user_id", "username")]
        named += getattr(command, "user_ids", ())
        directory = _Users(dict.fromkeys(filter(None, map(tables.users.get, named))))
        directory.total = len(tables.logs[DIRECTORY])

        chats: tuple[spec.Chat, ...] = ()
        if isinstance(command, spec.ListChats | spec.OpenDirect):
            chats = tuple([tables.chats[chat_id] for chat_id in tables.chats_of.get(command.actor, ())])
        return spec.State(directory, chats, responses, self.last_id)

    def _with_messages(self, chat: _Chat, command: Any) -> _Chat:
        """Return the chat with access to earlier messages, if the command names any."""
        if type(command) not in (spec.ReadMessages, spec.SendAbout):
            return chat

        log = self._tables.logs[chat.chat_id]
        if getattr(command, "kind", "") == "delete" and command.seq in log:
            related = items_of(self._tables.about_message.get((chat.chat_id, command.seq)))
            messages = _Messages(log[seq] for seq in sorted({command.seq, *related, len(log)}))
        else:
            messages = _Messages(chat.messages)
        messages.log = log
        return chat._replace(messages=messages)

    # --- changes -----------------------------------------------------------------------------------------------

    def after(self, effect: Effect) -> tuple[Service, list[Position]]:
        """Return the state after a write, which is this one if nothing changed, and the entries that it appended."""
        command, _, before, after = effect
        has_stored = len(after.responses) > len(before.responses)
        if after.last_id == before.last_id and not has_stored:
            return self, []

        tables = self._tables
        changed = Service(tables, self._version.begin(), after.last_id)
        if has_stored:
            response = after.responses[-1]._replace(time_ms=after.last_id >> spec.TIME_SHIFT)
            self._version.put(tables.responses, response.scope, response)

        if after.users is not before.users:
            return changed, [self._store_user(after.users[-1])]
        if after.chats is not before.chats:
            return changed, self._store_chat(after.chats[-1], command)
        return changed, []

    def _store_user(self, user: spec.User) -> Position:
        put = self._version.put
        directory = self._tables.logs[DIRECTORY]
        put(self._tables.users, user.user_id, user)
        put(self._tables.users, user.username, user)
        put(directory, len(directory) + 1, user)
        return Position(DIRECTORY, len(directory), user.user_id)

    def _store_chat(self, chat: spec.Chat, command: spec.Command) -> list[Position]:
        put = self._version.put
        tables = self._tables
        chat_id, name, messages, *others = chat
        stored = tables.chats.get(chat_id)
        put(tables.chats, chat_id, _Chat._make((chat_id, name, messages[-1:], *others)))

        members = stored.members if stored else frozenset()
        if members is not chat.members:
            for user in members ^ chat.members:
                put(tables.chats_of, user, tables.chats_of.get(user, frozenset()) ^ {chat_id})

        log = tables.logs[chat_id]
        appended = []
        for message in messages:
            if message.seq not in log:
                appended.append(Position(chat_id, message.seq, message.message_id))
                self._index(chat_id, message, command)
            if log.get(message.seq) is not message:
                put(log, message.seq, message)
        return appended

    def _index(self, chat_id: int, message: spec.Message, command: spec.Command) -> None:
        """Record the message and the users that a new message is about. A plain text is about none."""
        if message.kind == "text":
            return

        put = self._version.put
        tables = self._tables
        if isinstance(command, spec.SendAbout):
            target = (chat_id, command.seq)
            put(tables.about_message, target, (message.seq, tables.about_message.get(target)))
        for user in {message.author, getattr(command, "user_id", message.author)}:
            put(tables.about_user, (chat_id, user), (message, tables.about_user.get((chat_id, user))))
