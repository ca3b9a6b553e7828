"""A check of a long chat history keeps its deadline, also if the history is unusual or invalid."""

import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from linearizability import UNKNOWN, Operation, Outcome, check, models
from linearizability.command import Arguments, one_history
from linearizability.limits import ITEMS_PER_TICK, Limits
from telegraft.dev.sizes import sampled
from telegraft.harness.chat.oracle import chat_model

pytestmark = pytest.mark.long

MANY = 20_000
DEADLINE_S = 1.0
AT_MOST_S = 4.0
"""Both of processor time. Before it was seen to, each of these histories took more than twice as much."""

ANN, TEA, BEER, STRANGER = "10", "20", "21", "77"


def send(index: int, call: int, reply: Any = UNKNOWN, *, txn: str = "", **request: str) -> Operation:
    """A send into the chat; of unknown outcome, if no reply is given."""
    asked = {"actor": ANN, "chat": TEA, "txn_id": txn or f"t{index}", "text": f"text {index}", **request}
    if reply is UNKNOWN:
        return Operation(index, index, call, None, ("send", asked), UNKNOWN, Outcome.UNKNOWN)
    return Operation(index, index, call, call + 1, ("send", asked), reply)


def posted(seq: int, message_id: int) -> dict[str, Any]:
    return {"type": "posted", "seq": seq, "message_id": str(message_id), "as_of": seq}


def length(index: int, call: int, as_of: int) -> Operation:
    """A read that reports the length of the chat, and shows no message."""
    asked = {"actor": ANN, "chat": TEA, "after": 0, "limit": 0}
    return Operation(index, 0, call, call + 1, ("read", asked), {"type": "messages", "items": [], "as_of": as_of})


def user_and_chats() -> list[Operation]:
    """A user and two chats."""
    ann = {"type": "user_created", "user_id": ANN, "as_of": 1}
    made = [{"type": "chat_created", "chat_id": chat, "as_of": 1} for chat in (TEA, BEER)]
    return [
        Operation(0, 0, 0, 1, ("create_user", {"username": "ann", "txn_id": "u"}), ann),
        Operation(1, 0, 2, 3, ("create_chat", {"actor": ANN, "name": "tea", "txn_id": "c1"}), made[0]),
        Operation(2, 0, 4, 5, ("create_chat", {"actor": ANN, "name": "beer", "txn_id": "c2"}), made[1]),
    ]


def one_transaction() -> list[Operation]:
    """All calls use one transaction id with different texts, and are rejected for reusing it."""
    reused = {"type": "rejected", "reason": "transaction-reused", "as_of": 1}
    return [send(n, 4 * n, reused, txn="t") for n in range(3, MANY)]


def no_message_shown() -> list[Operation]:
    return [*(send(n, 4 * n) for n in range(3, MANY)), length(MANY, 4 * MANY, MANY - 2)]


def strangers_first() -> list[Operation]:
    """No message is shown, and half of the senders do not exist."""
    strangers = [send(n, 10, actor=STRANGER) for n in range(3, MANY)]
    return [*strangers, *(send(n, 11) for n in range(MANY, 2 * MANY)), length(2 * MANY, 20, MANY)]


def with_another_chat() -> list[Operation]:
    """The messages of one chat are not shown, and those of another are acknowledged."""
    seen = [send(n, 4 * n, posted(n - MANY + 2, 1000 + 5 * n), chat=BEER) for n in range(MANY, 2 * MANY)]
    return [*(send(n, 6) for n in range(3, MANY)), *seen, length(2 * MANY, 8 * MANY, MANY - 2)]


@sampled("one_transaction")
@pytest.mark.parametrize("odd", [one_transaction, no_message_shown, strangers_first, with_another_chat])
def test_check_of_an_unusual_history_keeps_its_deadline(odd: Callable[[], list[Operation]]) -> None:
    operations = user_and_chats() + odd()
    began = time.process_time()
    check(chat_model(), operations, deadline_s=DEADLINE_S, clock=time.process_time)
    assert time.process_time() - began < AT_MOST_S


def test_the_clock_is_read_while_a_history_is_split() -> None:
    """Each of its passes reads it."""
    readings = 0

    def clock() -> float:
        nonlocal readings
        readings += 1
        return 0.0

    few = MANY // 4
    operations = user_and_chats() + [send(n, 4 * n, posted(n - 1, 100 + n)) for n in range(3, few)]
    limits = Limits(clock, deadline_s=1.0)
    readings = 0
    chat_model().partition(limits.interruptible(operations))
    assert readings > 5 * few // ITEMS_PER_TICK


def test_only_the_default_deadline_of_a_long_chat_history_grows() -> None:
    default = Arguments(Path())
    assert one_history._deadline_s(default, chat_model(), 1_000) == 60
    assert one_history._deadline_s(default, chat_model(), 1_000_000) == 2_000
    assert one_history._deadline_s(default, models.find("register"), 1_000_000) == 60
    assert one_history._deadline_s(Arguments(Path(), deadline_s=5), chat_model(), 1_000_000) == 5
    assert one_history._deadline_s(Arguments(Path(), deadline_s=60.0), chat_model(), 1_000_000) == 60
