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
        """Return one entry, or a slice of the log as a tuple, decoding messages on demand."""
        if not isinstance(part, slice):
            index = range(len(self))[part]  # resolves a negative index, and checks the bounds
            (entry,) = self[index : index + 1]
            return entry

        entries = super().__getitem__(part)
        if self.observed is None or None not in entries:
            return tuple(entries)

        # None stands for a message that was appended without being decoded.
        start, _, _ = part.indices(len(self))
        numbered = enumerate(entries, start + 1)
        return tuple([entry or self.observed.entry(seq) or UNOBSERVED for seq, entry in numbered])


class IncrementalSpec:
    """A chat service that applies commands in place.

    ``matches_known_entries`` stays True while every appended message equals the observed entry at its position, if
    there is one. A read of those entries is then correct if its length is.
    """

    def __init__(
        self, repeated: Collection[Scope] | None = None, observed: Mapping[int, ObservedLog] | None = None
    ) -> None:
        """Create a service without users or chats.

        If ``repeated`` is given, responses are stored only for those transactions. ``observed`` holds the logs as the
        replies show them, for comparison with the messages that commands append.
        """
        self._transactions = None if repeated is None else {txn_id for _, _, txn_id in repeated}
        self._observed: Mapping[int, ObservedLog] = observed or {}
        self.matches_known_entries = True

        self._users = _LogView()
        self._by_id: dict[int, spec.User] = {}
        self._by_name: dict[str, spec.User] = {}
        self._chats: dict[int, spec.Chat] = {}  # each with a ``_LogView`` and a mutable member set
        self._chats_of: dict[int, dict[int, spec.Chat]] = {}  # user -> the chats of which it is a member
        self._responses: dict[Scope, spec.StoredResponse] = {}
        self._last_id = 0
        self._time_ms = 0  # log time
        self._stamp_ms = 0  # the latest time in any id

    def apply(self, command: spec.Command, proposed_id: int = 0, rules_version: int = spec.RULES_V7) -> spec.Reply:
        """Apply a command with the id that the leader proposed, and return its reply."""
        users = self._users_seen_by(command)
        chats = self._chats_seen_by(command)
        state = spec.State(users, chats, (), self._last_id, self._time_ms, self._stamp_ms)
        if isinstance(command, spec.Query):
            return spec.query(state, command)

        if self._transactions is not None and command.txn_id not in self._transactions:
            # The command is never retried, so bypass ``spec.apply``, which would store its response.
            self._advance(proposed_id)
            after, reply = spec.write(state, command, max(self._last_id + 1, proposed_id), rules_version)
        else:
            stored = self._responses.get(spec.scope_of(command))
            if stored is not None:
                state = state._replace(responses=(stored,))
            after, reply = spec.apply(state, command._replace(proposed_id=proposed_id), rules_version)
            self._responses.update({response.scope: response for response in after.responses})
            self._time_ms = after.time_ms
            self._stamp_ms = after.stamp_ms

        if after.users is not state.users:
            self._add_user(after.users[-1])
        if after.chats is not state.chats:
            self._store_chats(after.chats)
        self._last_id = after.last_id
        return reply

    def _advance(self, proposed_id: int) -> None:
        """Advance the service's clock to the timestamp in a Snowflake id. This may expire stored responses."""
        stamp_ms = proposed_id >> spec.TIME_SHIFT
        if stamp_ms > self._stamp_ms:
            clock = spec.State((), (), (), 0, self._time_ms, self._stamp_ms)
            after = spec.advance_time(clock, stamp_ms)
            self._time_ms = after.time_ms
            self._stamp_ms = after.stamp_ms

    # --- the part of the state that a command sees -------------------------------------------------------------

    def _users_seen_by(self, command: spec.Command) -> Any:
        """Return a view of the directory that has only the users whom the command can look for."""
        users = [self._by_id.get(getattr(command, "actor", -1))]
        chat = self._chats.get(log_of(command))
        if chat is not None:
            users.append(self._by_id.get(chat.owner))  # if the owner were missing, another member would take over
        elif isinstance(command, spec.OpenDirect):
            users.append(self._by_id.get(command.user_id))
        elif BY_TYPE[type(command)].target in (Target.DIRECTORY, Target.USERS):
            users += [self._by_id.get(user_id) for user_id in getattr(command, "user_ids", ())]
            users.append(self._by_name.get(getattr(command, "username", "")))
            users = list(dict.fromkeys(users))  # a lookup must list each user once

        self._users.visible = tuple(filter(None, users))
        return self._users

    def _chats_seen_by(self, command: spec.Command) -> tuple[spec.Chat, ...]:
        """Return the chats that a command can access: the chat that it names, or else those of its caller."""
        if BY_TYPE[type(command)].target is Target.CHAT:
            chat = self._chats.get(log_of(command))
            return () if chat is None else (chat,)

        actor = getattr(command, "actor", 0)
        return tuple(self._chats_of.get(actor, {}).values())

    # --- changes -----------------------------------------------------------------------------------------------

    def _add_user(self, user: spec.User) -> None:
        self._users.append(user)
        self._by_id[user.user_id] = user
        self._by_name[user.username] = user

    def _store_chats(self, chats: tuple[spec.Chat, ...]) -> None:
        """Merge the chats that the specification returned, each holding only its new message, into the stored chats."""
        for chat in chats:
            if not isinstance(chat.messages, tuple):  # appending would have turned the ``_LogView`` into a tuple
                continue
            if len(chat.messages) > 1:  # banning a member appends two messages; only the exact search handles that
                self.matches_known_entries = False
                continue

            (message,) = chat.messages
            stored = self._chats.get(chat.chat_id)
            observed = self._observed.get(chat.chat_id)
            if stored is None:
                log: Any = _LogView(observed)
                stored = chat._replace(messages=log, members=set())  # type: ignore[arg-type]
                self._chats[chat.chat_id] = stored

            stored = self._update_chat(stored, chat)
            stored.messages.append(message)  # type: ignore[attr-defined]
            for user in stored.members ^ chat.members:
                self._toggle_member(stored, user)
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
        if user in members:
            members.remove(user)
            del self._chats_of[user][chat.chat_id]
        else:
            members.add(user)
            self._chats_of.setdefault(user, {})[chat.chat_id] = chat

    # --- undecoded operations -----------------------------------------------------------------------------------

    def post(self, message_id: int, chat_id: int, seq: int, author: int, kind: str) -> bool:
        """Apply a send, join or leave directly, without building a command. It must have no retries.

        Return False, and change nothing, if the rules do not let it append a message with this id at ``seq``. Only a
        placeholder is stored; the message is looked up in the observed log if a later command needs it.
        """
        chat = self._chats.get(chat_id)
        if chat is None or seq != len(chat.messages) + 1 or message_id <= self._last_id:
            return False

        if kind in MEMBERSHIP:
            if not self._may_join_or_leave(chat, author, kind):
                return False
            self._join_or_leave(chat, author, kind)
        elif author not in chat.members:
            return False

        self._advance(message_id)
        self._last_id = message_id
        chat.messages.append(None)  # type: ignore[attr-defined]
        return True

    def _may_join_or_leave(self, chat: spec.Chat, user: int, kind: str) -> bool:
        if kind == "leave":
            return user in chat.members and not spec.is_direct(chat)
        if user not in self._by_id or user in chat.members or user in chat.banned:
            return False
        return chat.guests is None or spec.is_admitted(chat, user)

    def _join_or_leave(self, chat: spec.Chat, user: int, kind: str) -> None:
        """Add or remove a member, and update the chat's invitations, guests and moderators to match."""
        if kind == "join":
            changed = spec.without_invitation(chat, user)
            changed = spec.with_guest(changed, user)
        else:
            changed = spec.without_moderator(chat, user)
        chat = self._update_chat(chat, changed)
        self._toggle_member(chat, user)

    def length_for(self, reader: int, chat_id: int) -> int | None:
        """Return the length of a chat, or None if the user may not read it."""
        chat = self._chats.get(chat_id)
        if chat is None or reader not in chat.members:
            return None
        return len(chat.messages)

    def members(self, chat_id: int) -> tuple[int, ...]:
        """Return the members of an existing chat in ascending order."""
        return tuple(sorted(self._chats[chat_id].members))
