"""Tells which users and chats a creation without a reply may have made, from the lookups and lists that show them."""

import math
from collections import defaultdict
from collections.abc import Iterator
from functools import cached_property
from typing import Any

from linearizability.limits import ticking
from telegraft.harness.chat.oracle.commands import DIRECTORY, is_rejected
from telegraft.harness.chat.oracle.evidence import Evidence, Sighting
from telegraft.harness.chat.oracle.history_records import ID_FIELDS, Call
from telegraft.spec import chat as spec
from telegraft.spec.chat import without_accounts


class Creations:
    """An index of the ids without a known creator. It is built only if a creation has no reply."""

    def __init__(self, evidence: Evidence) -> None:
        self._evidence = evidence

    def ids_for(self, call: Call) -> list[int]:
        """Return the ids in the history that this creation may have assigned."""
        name = getattr(call.command, "username", getattr(call.command, "name", ""))
        candidates = [*self._ids_by_name.get(name, ()), *self._ids_by_name.get(None, ())]
        return [new_id for new_id in candidates if self._is_in_time(call, new_id) and self._is_alike(call, new_id)]

    def matters_without_id(self, call: Call) -> bool:
        """Return whether a reply can depend on what this call created, even if nothing names its id."""
        if not isinstance(call.command, spec.CreateUser):
            return False

        replies = [other.reply for other in self._calls_by_username[call.command.username]]
        if any(isinstance(reply, spec.UserCreated) for reply in replies):  # so this call created nobody
            return False
        is_counted = call.operation.call < self._evidence.counted_until_ns
        return is_counted or any(is_rejected(reply, "username-taken") for reply in replies)

    def not_before_ns(self, call: Call) -> int:
        """Return when this creation was called, or else when the last lookup was that did not find its user."""
        named = self._calls_by_username[call.command.username] if isinstance(call.command, spec.CreateUser) else []
        misses = [other for other in named if isinstance(other.reply, spec.Users) and not other.reply.items]
        return max(other.operation.call for other in (call, *misses))

    @cached_property
    def _calls_by_username(self) -> dict[str, list[Call]]:
        """The answered creations and lookups of each name; of those with equal replies, only the last."""
        last = {}
        for call in self._evidence.calls:
            if isinstance(call.command, spec.CreateUser | spec.FindUser) and call.is_certain and call.reply is not None:
                last[call.command.username, type(call.reply), call.reply[0]] = call

        calls = defaultdict(list)
        for (name, _, _), call in last.items():
            calls[name].append(call)
        return calls

    @cached_property
    def _ids_by_name(self) -> dict[str | None, list[int]]:
        """The ids, by the name with which they were created; under None if no reply shows that."""
        evidence = self._evidence
        named: set[int] = set()
        for call in ticking(evidence.calls, evidence.tick):
            named.update(_ids_in(call.command), getattr(call.reply, "user_ids", ()))

        ids: dict[str | None, list[int]] = defaultdict(list)
        ids[None] = sorted(named - evidence.by_id.keys() - {0})
        for entry in evidence.sightings:
            if entry.scope is None and entry.message is None:
                shown = _as_created(entry)
                ids[getattr(shown, "username", getattr(shown, "name", None))].append(entry.entry_id)
        return ids

    def _is_in_time(self, call: Call, new_id: int) -> bool:
        """Return False if the next higher id was shown before the call began, because ids only grow."""
        later_id = self._evidence.next_id(new_id)
        return later_id == math.inf or self._evidence.by_id[int(later_id)].call.end_ns >= call.operation.call

    def _is_alike(self, call: Call, new_id: int) -> bool:
        """Return whether the specification would show the result of this call as the first reply with its id did."""
        entry = self._evidence.by_id.get(new_id)
        if entry is None:
            return True
        if entry.log == DIRECTORY or isinstance(call.command, spec.CreateUser):
            return entry.log == DIRECTORY and isinstance(call.command, spec.CreateUser)

        # Several lost calls may have made a chat. To compare one with the reply that shows the chat, run it in a
        # service that has only the users concerned, and ask that reply's question again.
        command: Any = call.command
        users = tuple(spec.User(user_id, "") for user_id in (*_ids_in(command), *_ids_in(entry.call.command)))
        created, _ = without_accounts.write(spec.State(users), command, new_id)
        if isinstance(entry.call.reply, spec.ChatFound):
            return isinstance(without_accounts.apply(created, entry.call.command)[1], spec.ChatFound)
        shown = _as_created(entry)
        return shown is None or shown in getattr(without_accounts.apply(created, entry.call.command)[1], "items", ())


def _as_created(entry: Sighting) -> spec.User | spec.ChatSummary | None:
    """Return the item with which a reply shows a user, or a chat that has not changed yet."""
    reply = entry.call.reply
    if isinstance(reply, spec.Users):
        return next(user for user in reply.items if user.user_id == entry.entry_id)
    if isinstance(reply, spec.Chats):
        return next((chat for chat in reply.items if chat.chat_id == entry.entry_id and chat.as_of == 1), None)
    return None


def _ids_in(record: Any) -> Iterator[int]:
    for name in ID_FIELDS.intersection(record._fields):
        value = getattr(record, name)
        yield from value if isinstance(value, tuple) else (value,)
