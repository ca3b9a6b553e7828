"""Runs ``spec.chat`` on mutable state, so that replaying a long history takes linear time.

``spec.chat.apply`` returns a new state for each command, which copies a chat's log for every message. A replay never
backtracks. So the specification is given only the users and chats that a command can access, with views of the logs
that copy no entries, and its changes are then stored in place. A command costs time proportional to its reply.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from harness.chat.oracle.commands import BY_TYPE, MEMBERSHIP, Scope, Target, log_of
from harness.chat.oracle.evidence import ObservedLog
from spec import chat as spec

UNOBSERVED = spec.Message(0, 0, "", 0, "", "")
"""Placeholder for an entry that no reply shows."""


class _LogView(list[Any]):
    """A log as the specification sees it: ``len`` counts all entries, but iteration yields only ``visible``."""

    __slots__ = ("observed", "visible")

    def __init__(self, observed: ObservedLog | None = None) -> None:
        self.visible: tuple[Any, ...] = ()
        self.observed = observed

    def __iter__(self) -> Iterator[Any]:
        return iter(self.visible)

    def __getitem__(self, part: Any) -> Any:
        entries = super().__getitem__(part)
        if self.observed is None or None not in entries:
            return tuple(entries)
        numbered = enumerate(entries, part.indices(len(self))[0] + 1)
        return tuple([entry or self.observed.entry(seq) or UNOBSERVED for seq, entry in numbered])


class IncrementalSpec:
    """A chat service that applies commands in place.

    ``matches_known_entries`` stays True while every appended message equals the observed entry at its position, if
    there is one. A read of those entries is then correct if its length is.
    """

    def __init__(
        self, repeated: Collection[Scope] | None = None, observed: Mapping[int, ObservedLog] | None = None
    ) -> None:
        """Start empty. If ``repeated`` is given, store responses only for these transactions."""
        self._transactions = None if repeated is None else {scope[2] for scope in repeated}
        self._observed: Mapping[int, ObservedLog] = observed or {}
        self.matches_known_entries = True
        self._users = _LogView()
        self._by_id: dict[int, spec.User] = {}
        self._by_name: dict[str, spec.User] = {}
        self._chats: dict[int, spec.Chat] = {}  # each with a ``_LogView`` and a mutable member set
        self._chats_of: dict[int, dict[int, spec.Chat]] = {}  # user -> the chats of which it is a member
        self._responses: dict[Scope, spec.StoredResponse] = {}
        self._last_id = 0
        self._time = (0, 0)  # log time, and the highest timestamp seen

    def apply(self, command: spec.Command, proposed_id: int = 0, rules_version: int = spec.RULES_V7) -> spec.Reply:
        """Apply a command with the id that the leader proposed, and return its reply."""
        state = spec.State(self._users_seen_by(command), self._chats_seen_by(command), (), self._last_id, *self._time)
        if isinstance(command, spec.Query):
            return spec.query(state, command)
        if self._transactions is not None and command.txn_id not in self._transactions:
            # Its response is never needed again, so only log time and the id remain of ``spec.apply``.
            self._advance(proposed_id)
            after, reply = spec.write(state, command, max(self._last_id + 1, proposed_id), rules_version)
        else:
            first = self._responses.get(spec.scope_of(command))
            if first is not None:
                state = state._replace(responses=(first,))
            after, reply = spec.apply(state, command._replace(proposed_id=proposed_id), rules_version)
            self._responses.update({answer.scope: answer for answer in after.responses})
            self._time = after.time_ms, after.stamp_ms
        if after.users is not state.users:
            self._add_user(after.users[-1])
        if after.chats is not state.chats:
            self._store_chats(after.chats)
        self._last_id = after.last_id
        return reply

    def _advance(self, proposed_id: int) -> None:
        """Advance the service's clock to the timestamp in a Snowflake id. This may expire stored responses."""
        if proposed_id >> spec.TIME_SHIFT > self._time[1]:
            after = spec.advance_time(spec.State((), (), (), 0, *self._time), proposed_id >> spec.TIME_SHIFT)
            self._time = after.time_ms, after.stamp_ms

    # --- the part of the state that a command sees -------------------------------------------------------------

    def _users_seen_by(self, command: spec.Command) -> Any:
        actor = self._by_id.get(getattr(command, "actor", -1))
        self._users.visible = () if actor is None else (actor,)
        if isinstance(command, spec.OpenDirect) and command.user_id in self._by_id:
            self._users.visible += (self._by_id[command.user_id],)
        if (chat := self._chats.get(log_of(command))) is not None and chat.owner:
            self._users.visible += (self._by_id[chat.owner],)
        if BY_TYPE[type(command)].target in (Target.DIRECTORY, Target.USERS):
            named = {self._by_id.get(user): None for user in getattr(command, "user_ids", ())}
            named[self._by_name.get(getattr(command, "username", ""))] = named[actor] = None
            self._users.visible = tuple(user for user in named if user is not None)
        return self._users

    def _chats_seen_by(self, command: spec.Command) -> tuple[spec.Chat, ...]:
        if BY_TYPE[type(command)].target is Target.CHAT:
            chat = self._chats.get(log_of(command))
            return () if chat is None else (chat,)
        return tuple(self._chats_of.get(getattr(command, "actor", 0), {}).values())

    # --- changes -----------------------------------------------------------------------------------------------

    def _add_user(self, user: spec.User) -> None:
        self._users.append(user)
        self._by_id[user.user_id] = self._by_name[user.username] = user

    def _store_chats(self, chats: tuple[spec.Chat, ...]) -> None:
        """Merge the chats that the specification returned, each holding only its new message, into the stored chats."""
        for chat in chats:
            if not isinstance(chat.messages, tuple):
                continue
            if len(chat.messages) > 1:  # the ban of a member, which is left to the search
                self.matches_known_entries = False
                continue
            (message,) = chat.messages
            kept, observed = self._chats.get(chat.chat_id), self._observed.get(chat.chat_id)
            if kept is None:
                log: Any = _LogView(observed)
                kept = self._chats[chat.chat_id] = chat._replace(messages=log, members=set())  # type: ignore[arg-type]
            kept = self._update_chat(kept, chat)
            kept.messages.append(message)  # type: ignore[attr-defined]
            for user in kept.members ^ chat.members:
                self._toggle_member(kept, user)
            if observed is not None and observed.known.get(message.seq, message) != message:
                self.matches_known_entries = False

    def _update_chat(self, chat: spec.Chat, changed: spec.Chat) -> spec.Chat:
        """Store and return the chat with all fields from ``changed`` except messages and members."""
        # Copy the guests: the specification may have derived them from the mutable member set.
        guests = None if changed.guests is None else frozenset(changed.guests)
        changed = changed._replace(messages=chat.messages, members=chat.members, guests=guests)
        if changed == chat:
            return chat
        self._chats[chat.chat_id] = changed
        for user in chat.members:
            self._chats_of[user][chat.chat_id] = changed
        return changed

    def _toggle_member(self, chat: spec.Chat, user: int) -> None:
        """Remove the user from the chat if it is a member, and add it otherwise."""
        members: Any = chat.members
        members ^= {user}
        if user in members:
            self._chats_of.setdefault(user, {})[chat.chat_id] = chat
        else:
            del self._chats_of[user][chat.chat_id]

    # --- undecoded operations -----------------------------------------------------------------------------------

    def post(self, message_id: int, chat_id: int, seq: int, author: int, kind: str) -> bool:
        """Apply an undecoded send, join or leave whose transaction is not repeated.

        Return whether it appends a message with this id and kind at ``seq``; if not, nothing changes. The message
        itself is looked up in the observed log if a later command needs it.
        """
        chat = self._chats.get(chat_id)
        if chat is None or seq != len(chat.messages) + 1 or message_id <= self._last_id:
            return False
        if kind == "join" and (author in chat.banned or not (chat.guests is None or spec.is_admitted(chat, author))):
            return False
        if kind not in MEMBERSHIP:
            if author not in chat.members:
                return False
        elif (author in chat.members) != MEMBERSHIP[kind][0] or author not in self._by_id:
            return False
        else:
            changed = spec.with_guest(spec.without_invitation(chat, author), author) if kind == "join" else chat
            chat = self._update_chat(chat, changed._replace(moderators=chat.moderators - {author}))
            self._toggle_member(chat, author)
        self._advance(message_id)
        self._last_id = message_id
        chat.messages.append(None)  # type: ignore[attr-defined]
        return True

    def length_for(self, reader: int, chat_id: int) -> int | None:
        """Return the length of a chat, or None if the user may not read it."""
        chat = self._chats.get(chat_id)
        return None if chat is None or reader not in chat.members else len(chat.messages)

    def members(self, chat_id: int) -> tuple[int, ...]:
        """Return the members of an existing chat in ascending order."""
        return tuple(sorted(self._chats[chat_id].members))
