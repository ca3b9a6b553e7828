"""The raw scan accepts no more than decoding the operations would.

The replay checks only the timing of raw operations, not their replies. So a bug here, unlike one in the stages that
only propose an order, can cause a wrong ``valid``.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from harness.chat.oracle import chat_model
from harness.chat.oracle.total_order import check_total_order
from linearizability import HistoryError, Operation, Verdict, check

ANN, BOB, TEA = 10, 30, 20


def text(seq: int, /, **changes: Any) -> dict[str, Any]:
    """The message at ``seq`` as reads show it: the chat's creation, or what Ann sent then."""
    first = {"seq": 1, "message_id": str(TEA), "kind": "create", "author": str(ANN), "txn_id": "c1", "text": "tea"}
    sent = {
        **first,
        "seq": seq,
        "message_id": str(100 * seq),
        "kind": "text",
        "txn_id": f"t{seq}",
        "text": f"text {seq}",
    }
    return {**(sent if seq > 1 else first), **changes}


def send(seq: int, /, **changes: Any) -> tuple[dict[str, Any], dict[str, Any]]:
    """The request and the reply of the send that left the message at ``seq``."""
    request = {"actor": str(ANN), "chat": str(TEA), "txn_id": f"t{seq}", "text": f"text {seq}"}
    reply = {"type": "posted", "seq": seq, "message_id": str(100 * seq), "as_of": seq}
    return tuple({key: changes.get(key, value) for key, value in part.items()} for part in (request, reply))  # type: ignore[return-value]


def read(after: int, limit: int, items: Any, as_of: Any, /, **changes: Any) -> tuple[dict[str, Any], dict[str, Any]]:
    request = {"actor": str(ANN), "chat": str(TEA), "after": after, "limit": limit, **changes}
    return request, {"type": "messages", "items": items, "as_of": as_of}


def history(*calls: tuple[dict[str, Any], dict[str, Any]]) -> list[Operation]:
    """Ann and Bob are created, Ann makes a chat, and then these calls come one after the other."""
    ann = ("create_user", {"username": "ann", "txn_id": "u1"})
    bob = ("create_user", {"username": "bob", "txn_id": "u2"})
    tea = ("create_chat", {"actor": str(ANN), "txn_id": "c1", "name": "tea"})
    told: list[tuple[Any, Any]] = [
        (ann, {"type": "user_created", "user_id": str(ANN), "as_of": 1}),
        (tea, {"type": "chat_created", "chat_id": str(TEA), "as_of": 1}),
        (bob, {"type": "user_created", "user_id": str(BOB), "as_of": 2}),
    ]
    told += [(("send" if "text" in request else "read", request), reply) for request, reply in calls]
    return [Operation(n, 0, 10 * n, 10 * n + 1, input, output) for n, (input, output) in enumerate(told)]


@pytest.mark.parametrize(
    "wrong",
    [
        read(0, 10, [text(1)], 2),  # shorter than it should be
        read(0, 1, [text(1), text(2)], 2),  # longer than was asked for
        read(0, 10, [text(2), text(1)], 2),
        read(0, 10, [text(1), text(2, text="text 3")], 2),
        read(0, 10, [text(1), text(2, seq=3)], 2),
        read(0, 10, [text(1), text(2, message_id="201")], 2),
        read(0, 10, [text(1), text(2)], 2, actor=str(BOB)),
        read(0, 10, [text(1)], 1),
        send(2, text="another"),
        send(3, actor=str(BOB)),
        send(3, message_id="199"),
        send(3, as_of=4),
        send(4, as_of=4),
    ],
)
def test_wrong_reply_to_a_send_or_read_is_invalid(wrong: tuple[dict[str, Any], dict[str, Any]]) -> None:
    assert check_total_order(history(send(2), wrong), lambda: None) is None
    assert check(chat_model(), history(send(2), wrong)).verdict is Verdict.INVALID


@pytest.mark.parametrize(
    "damaged",
    [
        send(2, seq=2.0, as_of=2.0),
        send(2, as_of=2.0),
        send(2, message_id="٢٠٠"),
        send(2, message_id=200),
        send(2, message_id="2" * 5000),
        send(2, txn_id=2),
        send(2, text=None),
        send(2, actor="ann"),
        send(2, chat="tea"),
        read(0, 10, [text(1, seq=True)], 1),
        read(0, 10, [text(1, author="ann")], 1),
        read(0, 10, [text(1, text=None)], 1),
        read(0, 10, [text(1, message_id="")], 1),
        read(0, 10, [text(1)], 1.0),
        read(0, 10.0, [text(1)], 1),  # type: ignore[arg-type]
        read(False, 10, [text(1)], 1),
        read(0, 10, [], -9),
        read(0, 10, [text(1)], 1, actor="ann"),
    ],
)
def test_malformed_send_or_read_raises_history_error(damaged: tuple[dict[str, Any], dict[str, Any]]) -> None:
    with pytest.raises(HistoryError, match="operation 3 of process 0"):
        check(chat_model(), history(damaged))


@pytest.mark.parametrize("txn_id", ["t2", ["t2"]])
def test_transaction_id_of_a_query_is_ignored(txn_id: Any) -> None:
    """A client that gives every request an id gives one to reads too; it means nothing there."""
    operations = history(send(2), send(2), read(0, 10, [text(1), text(2)], 2, txn_id=txn_id))
    assert check_total_order(operations, lambda: None) is not None


def test_fast_path_accepts_pages_that_overlap_or_leave_gaps() -> None:
    pages = [
        read(3, 2, [text(4), text(5)], 6),
        read(0, 2, [text(1), text(2)], 6),
        read(1, 10, [text(n) for n in range(2, 7)], 6),
    ]
    sends = [send(n) for n in range(2, 7)]
    assert check_total_order(history(*sends, *pages), lambda: None) is not None
    at_once = [replace(op, call=0, ret=100) for op in history(*pages, *sends)]
    assert check_total_order(at_once, lambda: None) is not None


# --- members -----------------------------------------------------------------------------------------------------


def moved(seq: int, kind: str, /) -> dict[str, Any]:
    """The message that Bob left when he came or went."""
    return text(seq, kind=kind, author=str(BOB), text="")


def visit(**changes: Any) -> list[Operation]:
    """Bob comes, comes again, and goes; Ann asks for the members while he is there, and for the messages in the end."""
    ann, bob = ({"actor": str(user), "chat": str(TEA)} for user in (ANN, BOB))
    calls = {
        "join": ({**bob, "txn_id": "t2"}, send(2)[1]),
        "rejoin": ({**bob, "txn_id": "again"}, {"type": "unchanged", "as_of": 2}),
        "list_members": (ann, {"type": "members", "user_ids": [str(ANN), str(BOB)], "as_of": 2}),
        "leave": ({**bob, "txn_id": "t3"}, send(3)[1]),
        "read": read(0, 9, [text(1), moved(2, "join"), moved(3, "leave")], 3),
    }
    operations = history()
    for f, (request, reply) in calls.items():
        number, change = len(operations), changes.get(f, {})
        asked, told = ({key: change.get(key, value) for key, value in part.items()} for part in (request, reply))
        input = ("join" if f == "rejoin" else f, asked)
        operations.append(Operation(number, 0, 10 * number, 10 * number + 1, input, told))
    return operations


def test_fast_path_accepts_joins_leaves_and_member_lists() -> None:
    assert check_total_order(visit(), lambda: None) is not None


def test_successful_leave_from_a_direct_chat_is_invalid() -> None:
    direct = "40"
    opening = ("open_direct", {"actor": str(ANN), "txn_id": "d1", "user_id": str(BOB)})
    leave = ("leave", {"actor": str(BOB), "chat": direct, "txn_id": "l1"})
    opened = [*history(), Operation(3, 0, 30, 31, opening, {"type": "chat_created", "chat_id": direct, "as_of": 1})]
    left = Operation(4, 0, 40, 41, leave, {"type": "posted", "seq": 2, "message_id": "50", "as_of": 2})

    assert check(chat_model(), opened).verdict is Verdict.VALID
    assert check(chat_model(), [*opened, left]).verdict is Verdict.INVALID


def test_read_with_the_reply_of_a_write_is_an_impossible_reply() -> None:
    request, _ = read(0, 10, [], 1)
    _, posted = send(2)
    assert check(chat_model(), history((request, posted))).anomaly == "impossible-reply"


WRONG_VISITS: dict[str, dict[str, Any]] = {
    "a member is missing": {"list_members": {"user_ids": [str(ANN)]}},
    "members in another order": {"list_members": {"user_ids": [str(BOB), str(ANN)]}},
    "members of a later time": {"list_members": {"as_of": 3}},
    "a stranger asks for the members": {"list_members": {"actor": "77"}},
    "a member joins": {"join": {"actor": str(ANN)}, "read": {"items": [text(1), text(2, kind="join", text="")]}},
    "a stranger leaves": {"leave": {"actor": "77"}, "read": {"limit": 2, "items": [text(1), moved(2, "join")]}},
    "a stranger need not join": {"rejoin": {"actor": "77"}},
    "a join that changed nothing came too early": {"rejoin": {"as_of": 1}},
    "a join is shown as a leave": {"read": {"items": [text(1), moved(2, "leave"), moved(3, "leave")]}},
}


@pytest.mark.parametrize("name", WRONG_VISITS)
def test_wrong_reply_about_members_is_invalid(name: str) -> None:
    assert check_total_order(visit(**WRONG_VISITS[name]), lambda: None) is None
    assert check(chat_model(), visit(**WRONG_VISITS[name])).verdict is Verdict.INVALID


@pytest.mark.parametrize(
    "damaged",
    [
        {"list_members": {"user_ids": (str(ANN), "bob")}},
        {"list_members": {"user_ids": [ANN, BOB]}},
        {"list_members": {"as_of": 2.0}},
        {"rejoin": {"txn_id": 2}},
        {"rejoin": {"as_of": None}},
        {"rejoin": {"as_of": -9}},
        {"leave": {"txn_id": None}},
        {"join": {"chat": "tea"}},
    ],
)
def test_malformed_membership_record_raises_history_error(damaged: dict[str, Any]) -> None:
    with pytest.raises(HistoryError, match="of process 0"):
        check(chat_model(), visit(**damaged))
