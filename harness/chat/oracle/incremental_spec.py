"""The specification carried out in place, on a service that grows.

Theory of operation
-------------------
``spec.chat.apply`` returns a new state for every command, because a search goes back to earlier states. The replay of
one order only goes forward, and would pay for that with a copy of the log at every message. So the specification gets
each command with only the few users and chats that the command can ask for, and with logs that have a length but copy
no entry (``_Log``); its additions are then kept here. Every command takes the time of its own reply, however long the
logs are.

``shown``: the logs that a history shows, for the replay. ``is_as_known`` says whether all messages that were appended
at positions with a known entry are equal to it: if so, a read that was shown them is right if its length is right.

``asked_again``: the transactions that the history uses again, if that is known. First answers to all others are never
asked for, so they are not kept.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from harness.chat.oracle.commands import BY_TYPE, MEMBERSHIP, About, Scope, subject
from harness.chat.oracle.fast_path import Log
from spec import chat as spec

UNSEEN = spec.Message(0, 0, "", 0, "", "")
"""Stands for an entry that no answer shows."""


class _Log(list[Any]):
    """A log as the specification sees it: ``len`` counts all entries, iteration yields only those in ``visible``."""

    __slots__ = ("shown", "visible")

    def __init__(self, shown: Log | None = None) -> None:
        self.visible: tuple[Any, ...] = ()
        self.shown = shown

    def __iter__(self) -> Iterator[Any]:
        return iter(self.visible)

    def __getitem__(self, part: Any) -> Any:
        entries = super().__getitem__(part)
        if self.shown is None or None not in entries:
            return tuple(entries)
        first = part.indices(len(self))[0] + 1
        shown = self.shown
        return tuple(
            (shown.entry(seq) or UNSEEN) if entry is None else entry for seq, entry in enumerate(entries, first)
        )


class GrowingService:
    """A chat service, at first without users and chats."""

    def __init__(
        self,
        asked_again: Collection[Scope] | None = None,
        shown: Mapping[int, Log] | None = None,
    ) -> None:
        self._transactions = None if asked_again is None else {scope[2] for scope in asked_again}
        self._shown: Mapping[int, Log] = shown or {}
        self.is_as_known = True
        self._users = _Log()
        self._by_id: dict[int, spec.User] = {}
        self._by_name: dict[str, spec.User] = {}
        self._chats: dict[int, spec.Chat] = {}  # each with a ``_Log``, and a set of members that is changed in place
        self._chats_of: dict[int, dict[int, spec.Chat]] = {}  # user -> the chats of which it is a member
        self._answers: dict[Scope, spec.Answer] = {}
        self._last_id = 0
        self._time = (0, 0)  # log time, and the greatest time that a stamp has shown

    def apply(self, command: spec.Command, proposed_id: int = 0) -> spec.Reply:
        """Carry out one command, stamped with ``proposed_id``, and answer it."""
        state = spec.State(self._users_seen_by(command), self._chats_seen_by(command), (), self._last_id, *self._time)
        if isinstance(command, spec.Query):
            return spec.query(state, command)
        if self._transactions is not None and command.txn_id not in self._transactions:
            # Its answer is never asked for again: what is left of ``spec.apply`` is log time and the id.
            self._advance(proposed_id)
            after, reply = spec.write(state, command, max(self._last_id + 1, proposed_id))
        else:
            first = self._answers.get(spec.scope_of(command))
            if first is not None:
                state = state._replace(answers=(first,))
            after, reply = spec.apply(state, command._replace(proposed_id=proposed_id))
            self._answers.update({answer.scope: answer for answer in after.answers})
            self._time = after.time_ms, after.stamp_ms
        if after.users is not state.users:
            self._add_user(after.users[-1])
        if after.chats is not state.chats:
            self._take(after.chats)
        self._last_id = after.last_id
        return reply

    def _advance(self, proposed_id: int) -> None:
        """Advance log time by the stamp of a command."""
        if proposed_id >> spec.TIME_SHIFT > self._time[1]:
            after = spec.advance(spec.State((), (), (), 0, *self._time), proposed_id >> spec.TIME_SHIFT)
            self._time = after.time_ms, after.stamp_ms

    # --- the part of the state that a command sees -------------------------------------------------------------

    def _users_seen_by(self, command: spec.Command) -> Any:
        actor = self._by_id.get(getattr(command, "actor", -1))
        self._users.visible = () if actor is None else (actor,)
        if isinstance(command, spec.OpenDirect) and command.user_id in self._by_id:
            self._users.visible += (self._by_id[command.user_id],)
        if BY_TYPE[type(command)].about in (About.DIRECTORY, About.USERS):
            named = {self._by_id.get(user): None for user in getattr(command, "user_ids", ())}
            named[self._by_name.get(getattr(command, "username", ""))] = named[actor] = None
            self._users.visible = tuple(user for user in named if user is not None)
        return self._users

    def _chats_seen_by(self, command: spec.Command) -> tuple[spec.Chat, ...]:
        if BY_TYPE[type(command)].about is About.CHAT:
            chat = self._chats.get(subject(command))
            return () if chat is None else (chat,)
        return tuple(self._chats_of.get(getattr(command, "actor", 0), {}).values())

    # --- changes -----------------------------------------------------------------------------------------------

    def _add_user(self, user: spec.User) -> None:
        self._users.append(user)
        self._by_id[user.user_id] = self._by_name[user.username] = user

    def _take(self, chats: tuple[spec.Chat, ...]) -> None:
        """Keep the chats as the specification left them; a log that has grown consists of its new entry alone."""
        for chat in chats:
            if not isinstance(chat.messages, tuple):
                continue
            (message,) = chat.messages
            kept = self._chats.get(chat.chat_id)
            if kept is None:
                log: Any = _Log(self._shown.get(chat.chat_id))
                kept = self._chats[chat.chat_id] = chat._replace(messages=log, members=set())  # type: ignore[arg-type]
            kept = self._changed(kept, chat)
            kept.messages.append(message)  # type: ignore[attr-defined]
            for user in kept.members ^ chat.members:
                self._move(kept, user)
            shown = self._shown.get(chat.chat_id)
            if shown is not None and shown.known.get(message.seq, message) != message:
                self.is_as_known = False

    def _changed(self, chat: spec.Chat, changed: spec.Chat) -> spec.Chat:
        """The chat with its own messages and members, and everything else from ``changed``."""
        # The specification may have taken the guests from the members, a set that is changed in place here.
        guests = None if changed.guests is None else frozenset(changed.guests)
        changed = changed._replace(messages=chat.messages, members=chat.members, guests=guests)
        if changed == chat:
            return chat
        chat = changed
        self._chats[chat.chat_id] = chat
        for user in chat.members:
            self._chats_of[user][chat.chat_id] = chat
        return chat

    def _move(self, chat: spec.Chat, user: int) -> None:
        """Let a member leave, or another user join."""
        members: Any = chat.members
        members ^= {user}
        if user in members:
            self._chats_of.setdefault(user, {})[chat.chat_id] = chat
        else:
            del self._chats_of[user][chat.chat_id]

    # --- operations whose answer is known -----------------------------------------------------------------------

    def posts(self, message_id: int, chat_id: int, seq: int, author: int, kind: str) -> bool:
        """Carry out a command on a chat that is stamped with ``message_id`` and that is not repeated. Returns whether
        it leaves a message of this kind with this id at ``seq``; if not, nothing has changed. The message itself is
        looked up in ``shown`` if a later command asks for it."""
        chat = self._chats.get(chat_id)
        if chat is None or seq != len(chat.messages) + 1 or message_id <= self._last_id:
            return False
        if kind == "join" and chat.guests is not None and author not in chat.guests:
            return False
        if kind not in MEMBERSHIP:
            if author not in chat.members:
                return False
        elif (author in chat.members) != MEMBERSHIP[kind][0] or author not in self._by_id:
            return False
        else:
            chat = self._changed(chat, chat._replace(moderators=chat.moderators - {author}))
            self._move(chat, author)
        self._advance(message_id)
        self._last_id = message_id
        chat.messages.append(None)  # type: ignore[attr-defined]
        return True

    def length_for(self, reader: int, chat_id: int) -> int | None:
        """The length of a chat, as a read tells it; None for a user who may not read."""
        chat = self._chats.get(chat_id)
        return None if chat is None or reader not in chat.members else len(chat.messages)

    def members(self, chat_id: int) -> tuple[int, ...]:
        """The members of a chat that exists, as a list of them shows them."""
        return tuple(sorted(self._chats[chat_id].members))
