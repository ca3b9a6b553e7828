"""Hand-written and tiny chat histories for the oracle's tests, and a helper that checks them."""

import random
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from linearizability import UNKNOWN, Operation, Outcome, Result, check
from telegraft.harness.chat.oracle.model import ExcusingChatModel
from telegraft.harness.chat.oracle.tests.chat_histories import TINY, Mix, perturbed, simulate

DEADLINE_S = 60.0
"""Far more than any of these checks needs: reaching it is a failure."""

CLEAR = replace(TINY, operations=5)


def judged(operations: list[Operation], **options: Any) -> Result:
    return check(ExcusingChatModel(), operations, deadline_s=DEADLINE_S, **options)


def tiny(seed: int, mix: Mix, replies: tuple[int, ...], times: tuple[int, ...]) -> list[Operation]:
    draw = random.Random(seed)
    operations = simulate(seed, mix)
    return perturbed(operations, draw, replies=draw.choice(replies), times=draw.choice(times))


def clear_histories(start: int, stop: int, chats: int) -> Iterator[list[Operation]]:
    for seed in range(start, stop):
        yield tiny(seed, replace(CLEAR, chats=chats), (0, 0, 1, 1, 2), (0, 1, 2, 3))


MS = 1_000_000
ANN, BOB, CHAT, OTHER, CY = 1 << 30, 2 << 30, 3 << 30, 4 << 30, 5 << 30


class Script:
    """A history written by hand: two users, one chat, messages 3 and 4 by Ann, 5 by Bob. Times in ms."""

    def __init__(self) -> None:
        self.operations: list[Operation] = []
        self.message_ids = {1: CHAT}
        for at, (name, user) in enumerate([("ann", ANN), ("bob", BOB)]):
            asked = {"username": name, "txn_id": f"u{at}"}
            self.ok(2 * at, 2 * at + 1, "create_user", asked, type="user_created", user_id=str(user), as_of=at + 1)
        made = {"type": "chat_created", "chat_id": str(CHAT), "as_of": 1}
        self.ok(4, 5, "create_chat", {"actor": str(ANN), "txn_id": "c1", "name": "tea"}, **made)
        self.write(6, 7, "join", BOB, "j1", 2)
        self.write(8, 9, "send", ANN, "t3", 3)
        self.write(10, 11, "send", ANN, "t4", 4)
        self.write(12, 13, "send", BOB, "t5", 5)

    def ok(self, call: float, ret: float, f: str, request: dict[str, Any], **reply: Any) -> int:
        index = len(self.operations)
        op = Operation(index, index, int(call * MS), int(ret * MS), (f, request), reply)
        self.operations.append(op)
        return index

    def lost(self, call: float, f: str, request: dict[str, Any]) -> int:
        index = len(self.operations)
        self.operations.append(Operation(index, index, int(call * MS), None, (f, request), UNKNOWN, Outcome.UNKNOWN))
        return index

    def write(self, call: float, ret: float, f: str, actor: int, txn: str, seq: int, **fields: Any) -> int:
        reply = {"type": "posted", "seq": seq, "message_id": str(CHAT + (seq << 20)), "as_of": seq, **fields}
        return self.ok(call, ret, f, request(f, actor, txn), **reply)

    def read(self, call: float, ret: float, actor: int, items: list[dict[str, Any]], as_of: int, after: int = 0) -> int:
        asked = {"actor": str(actor), "chat": str(CHAT), "after": after, "limit": 100}
        return self.ok(call, ret, "read", asked, type="messages", items=items, as_of=as_of)

    def rejected(self, call: float, ret: float, f: str, actor: int, txn: str, reason: str, as_of: int) -> int:
        return self.ok(call, ret, f, request(f, actor, txn), type="rejected", reason=reason, as_of=as_of)


def request(f: str, actor: int, txn: str, chat: int = CHAT) -> dict[str, Any]:
    asked = {"actor": str(actor), "chat": str(chat), "txn_id": txn}
    return {**asked, "text": f"text of {txn}"} if f == "send" else asked


def item(seq: int, **fields: Any) -> dict[str, Any]:
    """Message ``seq`` of the script's chat as a read shows it."""
    kind, author, txn, text = {
        1: ("create", ANN, "c1", "tea"),
        2: ("join", BOB, "j1", ""),
        3: ("text", ANN, "t3", "text of t3"),
        4: ("text", ANN, "t4", "text of t4"),
        5: ("text", BOB, "t5", "text of t5"),
    }.get(seq, ("text", ANN, f"t{seq}", f"text of t{seq}"))
    message_id = CHAT if seq == 1 else CHAT + (seq << 20)
    said = {"kind": kind, "author": str(author), "txn_id": txn, "text": text}
    return {"seq": seq, "message_id": str(message_id), **said, **fields}


def items(first: int, last: int) -> list[dict[str, Any]]:
    return [item(seq) for seq in range(first, last + 1)]
