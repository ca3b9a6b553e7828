"""Each anomaly gets its class, and the few operations that cannot all be true."""

import random
from collections.abc import Callable
from dataclasses import replace

import pytest

from linearizability import UNKNOWN, Outcome, Verdict
from telegraft.harness.chat.oracle import ANOMALIES
from telegraft.harness.chat.oracle.tests.chat_brute_force import is_linearizable
from telegraft.harness.chat.oracle.tests.chat_histories import WIDE, perturbed, simulate
from telegraft.harness.chat.oracle.tests.chat_script import (
    ANN,
    BOB,
    CHAT,
    CY,
    OTHER,
    Script,
    clear_histories,
    item,
    items,
    judged,
    request,
)


def stale_read(s: Script) -> set[int]:
    return {6, s.read(760, 761, ANN, items(1, 4), 4)}


def time_travel(s: Script) -> set[int]:
    s.operations[6] = replace(s.operations[6], ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN)
    return {s.read(20, 21, ANN, items(1, 5), 5), s.read(22, 23, ANN, items(1, 4), 4)}


def read_from_the_future(s: Script) -> set[int]:
    return {s.read(20, 21, ANN, items(1, 6), 6), s.write(30, 31, "send", ANN, "t6", 6)}


def read_an_unknown_send_from_the_future(s: Script) -> set[int]:
    return {s.read(20, 21, ANN, items(1, 6), 6), s.lost(30, "send", request("send", ANN, "t6"))}


def order_inverted(s: Script) -> set[int]:
    return {s.write(20, 21, "send", ANN, "t7", 7), s.write(22, 23, "send", ANN, "t6", 6)}


def lost_write(s: Script) -> set[int]:
    shown = [*items(1, 4), item(5, author=str(ANN), txn_id="t9", text="text of t9")]
    s.lost(10, "send", request("send", ANN, "t9"))
    return {6, s.read(20, 21, ANN, shown, 5)}


def lost_write_that_is_retried(s: Script) -> set[int]:
    s.write(20, 21, "send", BOB, "t5", 6)
    return {6, s.write(20, 22, "send", ANN, "t9", 5, message_id=str(CHAT + (5 << 20) + 1))}


def diverged(s: Script) -> set[int]:
    s.lost(20, "send", request("send", ANN, "t6"))
    s.lost(20, "send", request("send", BOB, "b6"))
    other = item(6, author=str(BOB), txn_id="b6", text="text of b6")
    return {s.read(30, 31, ANN, items(1, 6), 6), s.read(30, 31, BOB, [*items(1, 5), other], 6)}


def duplicate(s: Script) -> set[int]:
    return {5, s.read(20, 21, ANN, [*items(1, 5), item(6, txn_id="t4", text="text of t4")], 6)}


def duplicate_of_two_operations(s: Script) -> set[int]:
    return {5, s.write(20, 21, "send", ANN, "t4", 6)}


def duplicate_id(s: Script) -> set[int]:
    made = {"type": "chat_created", "chat_id": str(OTHER), "as_of": 1}
    s.ok(20, 21, "create_chat", {"actor": str(ANN), "txn_id": "c2", "name": "pie"}, **made)
    same = str(OTHER + (7 << 20))
    ask = request("send", ANN, "o2", OTHER)
    one = s.ok(22, 23, "send", ask, type="posted", seq=2, message_id=same, as_of=2)
    return {one, s.write(24, 25, "send", ANN, "t6", 6, message_id=same)}


def ids_out_of_order(s: Script) -> set[int]:
    return {6, s.write(20, 21, "send", ANN, "t6", 6, message_id=str(CHAT + (4 << 20) + 1))}


def order_across_chats(s: Script) -> set[int]:
    made = {"type": "chat_created", "chat_id": str(OTHER), "as_of": 1}
    one = s.ok(20, 21, "create_chat", {"actor": str(ANN), "txn_id": "c2", "name": "pie"}, **made)
    return {one, s.write(22, 23, "send", ANN, "t6", 6)}


def chat_older_than_one_whose_transaction_was_found_used(s: Script) -> set[int]:
    """The rejection proves that the first use was applied by then, although its response comes last."""
    made = {"type": "chat_created", "as_of": 1}
    asked = {"actor": str(ANN), "txn_id": "c2"}
    refusal = {"type": "rejected", "reason": "transaction-reused", "as_of": 2}
    one = s.ok(20, 50, "create_chat", {**asked, "name": "pie"}, chat_id=str(CY), **made)
    two = s.ok(22, 23, "create_chat", {**asked, "name": "cake"}, **refusal)
    late = {"actor": str(BOB), "txn_id": "c3", "name": "bun"}
    return {one, two, s.ok(24, 49, "create_chat", late, chat_id=str(OTHER), **made)}


def torn_read(s: Script) -> set[int]:
    made = {"type": "chat_created", "chat_id": str(OTHER), "as_of": 1}
    one = s.ok(20, 29, "create_chat", {"actor": str(ANN), "txn_id": "c2", "name": "pie"}, **made)
    two = s.write(20, 29, "send", ANN, "t6", 6)
    listed = [("3221225472", "tea", 5), (str(OTHER), "pie", 1)]
    found = [{"chat_id": chat, "name": name, "as_of": as_of} for chat, name, as_of in listed]
    three = s.ok(20, 29, "list_chats", {"actor": str(ANN)}, type="chats", items=found, as_of=2)
    return {one, two, three}


def gap(s: Script) -> set[int]:
    return {s.read(20, 21, ANN, [*items(1, 3), item(5)], 5)}


def phantom_message(s: Script) -> set[int]:
    return {s.read(20, 21, ANN, items(1, 6), 6)}


def phantom_position(s: Script) -> set[int]:
    return {s.read(20, 21, ANN, [], 6, after=6)}


def refused_yet_done(s: Script) -> set[int]:
    asked = {"username": "cy", "txn_id": "u9"}
    s.ok(20, 21, "create_user", asked, type="user_created", user_id=str(CY), as_of=3)
    shown = item(6, author=str(CY), message_id=str(CY + 1))
    refused = s.rejected(22, 23, "send", CY, "t6", "not-a-member", 5)
    return {refused, s.read(24, 25, ANN, [shown], 6, after=5)}


def answer_changed(s: Script) -> set[int]:
    return {6, s.rejected(20, 21, "send", BOB, "t5", "not-a-member", 5)}


def wrong_rejection(s: Script) -> set[int]:
    return {s.rejected(20, 21, "send", ANN, "t6", "transaction-reused", 5)}


def unknown_though_created(s: Script) -> set[int]:
    return {1, s.rejected(20, 21, "send", BOB, "t6", "unknown-user", 5)}


def wrong_membership(s: Script) -> set[int]:
    return {6, s.rejected(20, 21, "send", BOB, "t6", "not-a-member", 5)}


def impossible_reply(s: Script) -> set[int]:
    return {s.write(20, 21, "send", ANN, "t6", 6, as_of=7)}


def unknown_actor(s: Script) -> set[int]:
    asked = {"actor": "77", "chat": str(CHAT), "txn_id": "x"}
    return {s.ok(20, 21, "leave", asked, type="unchanged", as_of=5)}


def refusal_without_a_leave(s: Script) -> set[int]:
    """Only a leave at the hole would explain it, and no client asked for one: only the search finds this."""
    s.lost(20, "send", request("send", ANN, "t6"))
    s.read(30, 31, ANN, [], 6, after=6)
    return {6, s.rejected(32, 33, "send", BOB, "t7", "not-a-member", 6)}


INJECTED: list[tuple[str, Callable[[Script], set[int]]]] = [
    ("stale-read", stale_read),
    ("time-travel", time_travel),
    ("read-from-the-future", read_from_the_future),
    ("read-from-the-future", read_an_unknown_send_from_the_future),
    ("order-inverted", order_inverted),
    ("lost-write", lost_write),
    ("lost-write", lost_write_that_is_retried),
    ("diverged", diverged),
    ("duplicate", duplicate),
    ("duplicate", duplicate_of_two_operations),
    ("duplicate-id", duplicate_id),
    ("ids-out-of-order", ids_out_of_order),
    ("order-across-chats", order_across_chats),
    ("order-across-chats", chat_older_than_one_whose_transaction_was_found_used),
    ("torn-read", torn_read),
    ("gap", gap),
    ("phantom-message", phantom_message),
    ("phantom-message", phantom_position),
    ("refused-yet-done", refused_yet_done),
    ("answer-changed", answer_changed),
    ("wrong-rejection", wrong_rejection),
    ("wrong-rejection", unknown_though_created),
    ("wrong-membership", wrong_membership),
    ("impossible-reply", impossible_reply),
    ("unknown-actor", unknown_actor),
    ("wrong-membership", refusal_without_a_leave),
]


def quiet_leave() -> Script:
    """Bob's leave was never answered nor seen, but for his list of chats: valid."""
    script = Script()
    script.lost(20, "leave", request("leave", BOB, "l6"))
    script.ok(30, 31, "list_chats", {"actor": str(BOB)}, type="chats", items=[], as_of=2)
    return script


def test_a_leave_that_only_a_list_of_chats_shows_is_valid() -> None:
    script = quiet_leave()
    assert judged(script.operations).verdict is Verdict.VALID
    script.operations.pop(-2)
    assert judged(script.operations).anomaly == "stale-read"


def test_script_without_anomalies_is_valid() -> None:
    script = Script()
    script.read(20, 21, ANN, items(1, 5), 5)
    assert judged(script.operations).verdict is Verdict.VALID


@pytest.mark.parametrize(("anomaly", "inject"), INJECTED, ids=[inject.__name__ for _, inject in INJECTED])
def test_injected_anomalies_get_their_class_and_their_core(anomaly: str, inject: Callable[[Script], set[int]]) -> None:
    script = Script()
    guilty = inject(script)
    result = judged(script.operations)
    assert result.verdict is Verdict.INVALID
    assert not is_linearizable(script.operations)
    assert result.anomaly == anomaly, result.reason
    assert anomaly in ANOMALIES
    assert {op.index for op in result.core} == guilty, result.reason
    assert result.core_is_minimal == (len(result.core) == 1)


def test_the_reason_names_operations_times_and_staleness() -> None:
    script = Script()
    stale_read(script)
    reason = judged(script.operations).reason
    for words in ("send #6 (message 5) was acknowledged at 0.013 s", "read #7", "0.760 s", "message 4", "747.000 ms"):
        assert words in reason, reason


@pytest.mark.long
def test_falsified_replies_in_long_histories_are_found_with_small_cores() -> None:
    found = 0
    for seed in range(15):
        history = perturbed(simulate(seed, replace(WIDE, operations=150, users=4)), random.Random(seed))
        result = judged(history)
        assert result.verdict is not Verdict.UNKNOWN
        if result.verdict is Verdict.INVALID:  # a few falsifications happen to be harmless
            found += 1
            assert result.core_is_minimal == (len(result.core) == 1)
            assert result.anomaly in ANOMALIES
            assert 1 <= len(result.core) <= 4, result.reason
    assert found >= 12


RESTING_ON_THE_WHOLE = {"phantom-message", "wrong-rejection", "unknown-actor", "unexplained"}


@pytest.mark.long
def test_cores_of_tiny_histories_are_contradictions_by_brute_force_too() -> None:
    """The history up to the last return of a core is invalid by itself.

    Not so for classes that rest on requests which no client ever made: they use later answers too.
    """
    seen = 0
    for history in clear_histories(0, 150, 2):
        result = judged(history)
        if result.verdict is not Verdict.INVALID or result.anomaly in RESTING_ON_THE_WHOLE:
            continue
        seen += 1
        assert len(result.core) <= 4, result.reason
        told = [next(op for op in history if op.index == core.index) for core in result.core]
        end = max(op.call if op.ret is None else op.ret for op in told)
        past = [
            op if op.ret is None or op.ret <= end else replace(op, ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN)
            for op in history
            if op.call <= end
        ]
        assert not is_linearizable(past), result.reason
    assert seen > 40


@pytest.mark.parametrize("kind", ["remove", "moderator"])
@pytest.mark.parametrize("fast", [True, False])
def test_a_message_about_a_user_without_a_user_id_is_a_violation(kind: str, fast: bool) -> None:
    script = Script()
    script.read(20, 21, ANN, [*items(1, 5), item(6, kind=kind, text="bob")], 6)
    result = judged(script.operations, fast=fast)
    assert (result.verdict, result.anomaly) == (Verdict.INVALID, "phantom-message")
