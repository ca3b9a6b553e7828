"""The state of ``spec.chat`` after the writes of a seed.

The actors record each write as they make it. The cluster's raw log supplies only the ids, and the order between the
writes of different actors. Nothing here uses the implementation's timeline or counts.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterable, Mapping

from impl.chat.commands import Message
from impl.client.messages import as_logged
from spec import chat as spec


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

    def chat(self, name: str) -> spec.Chat:
        return spec.chat_of(self._state, self.chat_ids[name])

    def record_chat(self, chat: str, chat_id: int, owner: str, members: Iterable[str]) -> None:
        self.chat_ids[chat] = chat_id
        self._unlogged[owner, chat].append(spec.CreateChat(self.user_ids[owner], "", chat))
        for member in members:
            self._unlogged[member, chat].append(spec.Join(self.user_ids[member], chat_id, ""))

    def record_text(self, actor: str, chat: str, text: str) -> None:
        self._unlogged[actor, chat].append(spec.Send(self.user_ids[actor], self.chat_ids[chat], "", text))

    def record_about(self, actor: str, chat: str, kind: str, seq: int, text: str) -> None:
        command = spec.SendAbout(self.user_ids[actor], self.chat_ids[chat], "", kind, seq, text)
        self._unlogged[actor, chat].append(command)
        if kind == "delete":
            self.deleted[chat].add(seq)

    def apply(self, chat: str, entries: Iterable[Message]) -> None:
        """Apply, for each of the next entries of a chat's log, the oldest outstanding write of its author."""
        for entry in entries:
            author = self.usernames[entry.author]
            logged = f"entry {entry.seq} of {chat} ({entry.kind} {entry.remark!r} by {author})"
            if not self._unlogged[author, chat]:
                raise Violation(f"{logged} is a duplicate, or was never written")

            command = self._unlogged[author, chat].popleft()
            self._state, _ = spec.write(self._state, command, entry.message_id)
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
