"""Separates the part of a history that unrecorded clients cannot have influenced."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from harness.chat.replay.specified_log import CommittedWrite
from linearizability import UNKNOWN, Operation
from spec import chat
from spec.chat import account_types as account


def changed_chats(writes: Sequence[CommittedWrite]) -> set[str]:
    """Return the ids of the chats that these writes created, added a message to, or deleted."""
    chats = set()
    for write in writes:
        if isinstance(write.reply, chat.ChatCreated):
            chats.add(str(write.reply.chat_id))
        elif write.is_effective and isinstance(write.command, chat.WriteOnChat | chat.SendFiles | account.DeleteChat):
            chats.add(str(write.command.chat_id))
    return chats


def erases_an_actor(writes: Sequence[CommittedWrite], operations: Sequence[Operation]) -> bool:
    """Return whether a write closed the account or erased the texts of a user who acts in these operations."""
    erasures = (write for write in writes if isinstance(write.command, account.CloseAccount | account.ForgetTexts))
    users = {str(write.command.user_id) for write in erasures if not isinstance(write.reply, chat.Rejected)}
    inputs = (op.input for op in operations)
    return any(request.get("actor") in users for _, request in inputs)


def without_chats(operations: Sequence[Operation], chats: Collection[str]) -> list[Operation]:
    """Return the operations that do not concern these chats, with the chats also removed from every chat list."""
    kept = []
    for op in operations:
        _, request = op.input
        reply = op.output if op.output is not UNKNOWN else {}
        if request.get("chat") in chats or reply.get("chat_id") in chats:
            continue
        if reply.get("type") == "chats":
            items = [item for item in reply["items"] if item["chat_id"] not in chats]
            kept.append(replace(op, output=reply | {"items": items}))
        else:
            kept.append(op)
    return kept
