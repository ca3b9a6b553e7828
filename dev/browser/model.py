"""The state of ``telegraft.spec.chat`` after the writes of a seed.

The actors record each write as they make it. The cluster's raw log supplies only the ids, and the order between the
writes of different actors. Nothing here uses the implementation's timeline or counts.
"""

from collections import defaultdict, deque
from collections.abc import Iterable, Mapping

from telegraft.impl.chat.commands import Message
from telegraft.impl.client.messages import as_logged
from telegraft.spec import chat as spec
from telegraft.spec.chat import user_views, without_accounts
from telegraft.spec.chat.chats import with_chat
from telegraft.spec.chat.notifications import notifying


class Violation(Exception):
    """The web UI or the cluster contradicts the specification."""


class Model:
    """Users and chats are addressed by name."""

    def __init__(self, user_ids: Mapping[str, int]) -> None:
        self.user_ids = user_ids
        self.usernames = {user_id: name for name, user_id in user_ids.items()}
        self.chat_ids: dict[str, int] = {}
        self.deleted: defaultdict[str, set[int]] = defaultdict(set)
        """By chat, the messages that were deleted, even if the log does not have the deletion yet."""
        self._state = spec.State(users=tuple(spec.User(user_id, name) for name, user_id in user_ids.items()))
        self._unlogged: defaultdict[tuple[str, str], deque[spec.Write]] = defaultdict(deque)  # by actor and chat
        self._levels = user_views.State()
        self._on_arrival: dict[tuple[str, int], spec.Chat] = {}  # each chat as of each of its entries

    def chat(self, name: str) -> spec.Chat:
        return spec.chat_of(self._state, self.chat_ids[name])

    def level(self, user: str, chat: str) -> str:
        return user_views.level_of(self._levels, self.user_ids[user], self.chat_ids[chat])

    def summary(self, user: str, chat: str, marker: int) -> user_views.OwnChat:
        state = self._levels._replace(markers=(user_views.Marker(self.user_ids[user], self.chat_ids[chat], marker),))
        return user_views.own_chat(state, self.chat(chat), self.user_ids[user], user)

    def notifications(self, user: str, chat: str, marker: int, level: str) -> list[int]:
        """Return the numbers of the messages after a marker that notify at this level."""
        member = spec.User(self.user_ids[user], user)
        return [message.seq for message in notifying(self.chat(chat), member, level, marker)]

    def notified_on_arrival(self, user: str, chat: str, seq: int, level: str) -> bool:
        """Return whether a message notified at this level, before it could be read or deleted."""
        return bool(notifying(self._on_arrival[chat, seq], spec.User(self.user_ids[user], user), level, seq - 1))

    def record_level(self, user: str, chat: str, level: str) -> None:
        command = user_views.SetNotificationLevel(self.user_ids[user], self.chat_ids[chat], level)
        self._levels, _ = user_views.set_level(self._levels, self.chat(chat), command)

    def record_direct(self, chat: str, chat_id: int, opener: str, other: str) -> None:
        self.chat_ids[chat] = chat_id
        self._unlogged[opener, chat].append(spec.OpenDirect(self.user_ids[opener], "", self.user_ids[other]))

    def record_chat(self, chat: str, chat_id: int, owner: str, members: Iterable[str]) -> None:
        self.chat_ids[chat] = chat_id
        self._unlogged[owner, chat].append(spec.CreateChat(self.user_ids[owner], "", chat))
        for member in members:
            self._unlogged[member, chat].append(spec.Join(self.user_ids[member], chat_id, ""))

    def record_text(self, actor: str, chat: str, text: str) -> None:
        self._unlogged[actor, chat].append(spec.Send(self.user_ids[actor], self.chat_ids[chat], "", text))

    def record_alert(self, label: str, creator: str, chat: str, text: str) -> None:
        """Record a webhook's post. The webhook is an actor of its own, under its label."""
        self._unlogged[label, chat].append(spec.Send(self.user_ids[creator], self.chat_ids[chat], "", text))

    def record_about(self, actor: str, chat: str, kind: str, seq: int, text: str) -> None:
        command = spec.SendAbout(self.user_ids[actor], self.chat_ids[chat], "", kind, seq, text)
        self._unlogged[actor, chat].append(command)
        if kind == "delete":
            self.deleted[chat].add(seq)

    def apply(self, chat: str, entries: Iterable[Message]) -> None:
        """Apply, for each of the next entries of a chat's log, the oldest outstanding write of its author."""
        for entry in entries:
            author = entry.bot or self.usernames[entry.author]
            logged = f"entry {entry.seq} of {chat} ({entry.kind} {entry.remark!r} by {author})"
            if not self._unlogged[author, chat]:
                raise Violation(f"{logged} is a duplicate, or was never written")

            command = self._unlogged[author, chat].popleft()
            self._state, _ = without_accounts.write(self._state, command, entry.message_id)
            if author not in self.user_ids:
                subject = self.chat(chat)
                self._state = with_chat(self._state, subject._replace(bots=(*subject.bots, (entry.seq, author))))
            self._on_arrival[chat, entry.seq] = self.chat(chat)

            expected = self.chat(chat).messages[-1]
            texts = {expected.text}
            if (entry.about if entry.kind == "edit" else entry.seq) in self.deleted[chat]:
                texts.add(spec.without_text(expected.kind, expected.text))
            if (entry.seq, entry.kind) != (expected.seq, expected.kind) or as_logged(entry).text not in texts:
                raise Violation(f"{logged} should be the result of {command}")

    def missing_writes(self) -> list[str]:
        return [
            f"the log of {chat} lacks {actor}'s {writes[0]}"
            for (actor, chat), writes in self._unlogged.items()
            if writes
        ]
