"""Separates the part of a history that guests cannot have influenced.

Guests are clients whose requests are not recorded. They have addresses of their own, and the history notes the first
connection to one of those. A development cluster trusts the ``Telegraft-User`` header, so a guest can act as any user.

The history lacks the writes of guests, so a search for its order would blame their effects on the cluster. Only the log
shows those writes. A run therefore ends its history with their ``Influence``, for the case that it is checked alone.

The search covers the whole history up to the arrival of a guest. After that it leaves out the calls about a chat
that guests changed, and its entry in chat lists; the users whom they registered or acted as, in lookups; the calls
about a name that they took; and the calls by and about a user whose account they closed, with that user's chats.
"""

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import msgspec

from linearizability import UNKNOWN, Operation
from linearizability.history import History, by_call
from linearizability.log.diagnosis import prefix_through
from linearizability.shared_output.formatting import plural
from telegraft.harness.chat.oracle.commands import REUSED
from telegraft.harness.chat.oracle.history_records import OPEN_DIRECTORY
from telegraft.harness.chat.replay.run_files import CONNECTION_MARK, GUESTS_MARK, INFLUENCE_MARK
from telegraft.harness.chat.replay.specified_log import TRANSACTION_ON_CHAT, CommittedWrite, States
from telegraft.spec import chat
from telegraft.spec.chat import account_types as account

_ON_SEVERAL_CHATS = account.CloseAccount | account.ForgetTexts | account.RegisterByLink

ANYONE = "anyone"


@dataclass
class Arrivals:
    """When the first guest arrived, in the time of the history, and as which of the run's ``users`` guests may act."""

    since_ns: float = math.inf
    users: set[str] = field(default_factory=set)  # ids, or ``ANYONE``

    @classmethod
    def of(cls, history: History) -> Arrivals:
        arrivals = cls()
        for mark in history.observations:
            if mark.f == CONNECTION_MARK:
                arrivals.add(mark.time, ANYONE)
            elif mark.f == GUESTS_MARK:  # up to 0.11.0, these name each user as whom a guest wrote
                arrivals.add(mark.time, str(mark.value.get("user", "")) if isinstance(mark.value, dict) else "")
        return arrivals

    def add(self, time_ns: float, user: str) -> None:
        self.since_ns = min(self.since_ns, time_ns)
        self.users.add(user)

    @property
    def has_guests(self) -> bool:
        return self.since_ns < math.inf

    def may_act_as(self, user_id: int) -> bool:
        return str(user_id) in self.users or ANYONE in self.users


class Influence(msgspec.Struct):
    """What guests have changed. Ids are strings, as in a history."""

    chats: set[str] = set()
    users: set[str] = set()  # those whom guests created or acted as
    names: set[str] = set()  # of the users whom guests created or closed
    closed: set[str] = set()  # the ids of the latter

    def describe(self) -> str:
        text = f"without {plural(len(self.chats), 'chat')} that guests changed"
        if self.users:
            text += f", or lookups of their {plural(len(self.users), 'user')}"
        if self.closed:
            text += f", or calls about {plural(len(self.closed), 'account')} that they closed"
        return text


def recorded_influence(history: History) -> Influence | None:
    """Return the influence that a run has noted in its history, if there is a well-formed one."""
    value = next((mark.value for mark in history.observations if mark.f == INFLUENCE_MARK), None)
    try:
        return msgspec.convert(value, Influence)
    except msgspec.ValidationError:
        return None


def influence_of(writes: Sequence[CommittedWrite], states: States, recorded_users: Collection[int]) -> Influence:
    """Return what these writes of guests have changed in the log that has these ``states``."""
    influence = Influence()
    for write in sorted(writes, key=lambda write: write.position):
        command = write.command
        influence.chats.update(map(str, _changed_chats(write, states, recorded_users)))
        if hasattr(command, "actor"):
            influence.users.add(str(command.actor))

        if isinstance(write.reply, chat.UserCreated) and write.is_effective:
            influence.users.add(str(write.reply.user_id))
            influence.names.add(command.username)
        elif isinstance(command, account.CloseAccount) and not isinstance(write.reply, chat.Rejected):
            users = states[write.log_index - 1].chat.users
            influence.names.update(user.username for user in users if user.user_id == command.user_id)
            influence.closed.add(str(command.user_id))
    return influence


def _changed_chats(write: CommittedWrite, states: States, recorded_users: Collection[int]) -> Iterator[int]:
    command = write.command
    if isinstance(write.reply, chat.ChatCreated):
        yield write.reply.chat_id
    elif isinstance(command, TRANSACTION_ON_CHAT):
        # Even a rejected write uses up a transaction id, which the run may choose later for the same user.
        if write.is_effective or command.actor in recorded_users:
            yield command.chat_id
    elif isinstance(write.reply, chat.Rejected):
        return
    elif isinstance(command, account.DeleteChat):
        yield command.chat_id
    elif isinstance(command, _ON_SEVERAL_CHATS):
        after = {one.chat_id: one for one in states[write.log_index].chat.chats}
        yield from (one.chat_id for one in states[write.log_index - 1].chat.chats if after.get(one.chat_id) != one)


def before(operations: Sequence[Operation], time_ns: float) -> list[Operation]:
    """Return the history as of the last reply before this time. The calls that were in flight have no outcome."""
    ended = [op for op in operations if op.ret is not None and op.ret < time_ns]
    if not ended:
        return []
    return prefix_through(sorted(operations, key=by_call), max(ended, key=lambda op: op.ret or 0))


def with_chats_of_closed_users(operations: Sequence[Operation], influence: Influence) -> Influence:
    """Add the chats in which a closed user acts or is acted on. Its closing changes their replies."""
    chats = {_chat_of(op) for op in operations if _involves(op, influence.closed)} - {""}
    return msgspec.structs.replace(influence, chats=influence.chats | chats)


def uninfluenced(operations: Sequence[Operation], influence: Influence) -> list[Operation]:
    """Return the operations that guests cannot have influenced. Lists lose only the influenced chats and users."""
    began_ns = min((op.call for op in operations), default=0)
    kept = []
    for op in operations:
        if influence.names and op.input[1].get(OPEN_DIRECTORY):
            # A guest may have registered before this lookup, or closed the user that it finds. Its declaration stays.
            kept.append(replace(op, call=began_ns, output=UNKNOWN))
        elif not _is_influenced(op, influence):
            kept.append(_without_items(op, influence))
    return kept


def _is_influenced(op: Operation, influence: Influence) -> bool:
    _, request = op.input
    if _chat_of(op) in influence.chats or request.get("username") in influence.names:
        return True

    # A guest may have used this transaction id for a new chat of the same user.
    is_preempted = "chat" not in request and _reply_of(op).get("reason") == REUSED
    return _involves(op, influence.closed) or (is_preempted and request.get("actor") in influence.users)


def _without_items(op: Operation, influence: Influence) -> Operation:
    f, request = op.input
    reply = _reply_of(op)
    if reply.get("type") == "chats":
        items = [item for item in reply["items"] if item["chat_id"] not in influence.chats]
        items = [item for item in items if item.get("user_id") not in influence.closed]  # of a direct chat
        return replace(op, output={**reply, "items": items})

    if f == "look_up_users" and reply.get("type") == "users":
        omitted = influence.users | influence.closed
        user_ids = [user_id for user_id in request["user_ids"] if user_id not in omitted]
        items = [item for item in reply["items"] if item["user_id"] not in omitted]
        return replace(op, input=(f, {**request, "user_ids": user_ids}), output={**reply, "items": items})
    return op


def _involves(op: Operation, users: Collection[str]) -> bool:
    _, request = op.input
    return request.get("actor") in users or request.get("user_id") in users


def _chat_of(op: Operation) -> str:
    """Return the id of the chat that an operation names or creates, or ""."""
    _, request = op.input
    return str(request.get("chat") or _reply_of(op).get("chat_id") or "")


def _reply_of(op: Operation) -> Mapping[str, Any]:
    return op.output if isinstance(op.output, Mapping) else {}
