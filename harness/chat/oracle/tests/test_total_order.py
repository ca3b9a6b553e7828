"""The total-order fast path is sound, and decides nearly all valid histories.

It only returns ``valid``, with an order that the specification has executed. ``test_model`` compares it with brute
force; here it is compared with the partitions (``fast=False``).
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

import pytest

from harness.chat.oracle import chat_model
from harness.chat.oracle.evidence import Evidence
from harness.chat.oracle.global_log import GlobalLog
from harness.chat.oracle.tests.chat_histories import WIDE, Mix, logged, perturbed, simulate
from harness.chat.oracle.total_order import METHOD, check_total_order, replay_error
from linearizability import Operation, Outcome, Result, Verdict, check

BUSY = Mix(
    clients=10,
    users=8,
    operations=400,
    weights=(("send", 6), ("read", 5), ("join", 1.5), ("leave", 0.5), ("list_members", 1), ("list_chats", 1)),
)
MIXES = {
    "few replies lost": WIDE,
    "no reads at the end": replace(WIDE, last_reads=False),
    "one busy chat": replace(BUSY, chats=1),
    "three busy chats": replace(BUSY, chats=3),
    "many replies lost": replace(WIDE, operations=120, unknown=0.25, repeat=0.2),
}
AT_LEAST = {"many replies lost": 0.8}
"""The share of histories of a kind for which the check has to find an order, where it is not ``SHARE``."""

SHARE = 0.95


def has_order(operations: Sequence[Operation]) -> bool:
    """Whether the check found an order."""
    return check_total_order(sorted(operations, key=lambda op: (op.call, op.index)), lambda: None) is not None


@pytest.mark.long
@pytest.mark.nightly_except("replies lost", "no reads")
@pytest.mark.parametrize("name", MIXES)
def test_nearly_every_valid_history_is_decided_by_the_fast_path(name: str) -> None:
    found = [has_order(simulate(seed, MIXES[name])) for seed in range(20)]
    assert sum(found) >= AT_LEAST.get(name, SHARE) * len(found), sum(found)


def judged(operations: list[Operation], **options: Any) -> Result:
    return check(chat_model(), operations, deadline_s=60, **options)


def test_valid_result_has_its_method_and_witness() -> None:
    operations = simulate(1)
    result = judged(operations, witness=True)
    assert (result.verdict, [part.method for part in result.partitions]) == (Verdict.VALID, [METHOD])
    order = result.partitions[0].witness
    assert order is not None
    assert {op.index for op in order} >= {op.index for op in logged(operations) if op.outcome is Outcome.OK}


@pytest.mark.long
def test_fast_path_and_search_give_the_same_result() -> None:
    """Verdict, class, core and reason of falsified histories are those of the partitions alone."""
    verdicts: Counter[Verdict] = Counter()
    for seed in range(16):
        draw = random.Random(seed)
        operations = perturbed(simulate(seed), draw, replies=draw.choice((0, 1)), times=draw.choice((0, 2)))
        one, other = judged(operations), judged(operations, fast=False)
        verdicts[one.verdict] += 1
        assert (one.verdict, one.anomaly) == (other.verdict, other.anomaly)
        assert [op.index for op in one.core] == [op.index for op in other.core]
        assert one.verdict is Verdict.VALID or one.reason == other.reason
    assert min(verdicts[Verdict.VALID], verdicts[Verdict.INVALID]) > 2


def test_fast_path_gives_up_on_a_huge_reported_length() -> None:
    operations = simulate(3)
    at = next(n for n, op in enumerate(operations) if op.ret is not None and op.output["type"] == "messages")
    operations[at] = replace(operations[at], output={**operations[at].output, "as_of": 10**15})
    assert not has_order(operations)


def test_a_nonexistent_position_hides_no_gap() -> None:
    """The first user's reply reports an empty directory, and one of a chat's two messages is never shown."""
    asked = {"actor": "10", "chat": "20"}
    ann, tea = ("create_user", {"username": "ann", "txn_id": "u1"}), {"actor": "10", "txn_id": "c1", "name": "tea"}
    told = [
        (ann, {"type": "user_created", "user_id": "10", "as_of": 0}),
        (("create_chat", tea), {"type": "chat_created", "chat_id": "20", "as_of": 1}),
        (("list_members", asked), {"type": "members", "user_ids": ["10"], "as_of": 2}),
    ]
    operations = [Operation(n, 0, 2 * n, 2 * n + 1, input, output) for n, (input, output) in enumerate(told)]
    assert judged(operations).verdict is Verdict.INVALID


# --- the replay --------------------------------------------------------------------------------------------------


def replayed(change: Callable[[list[Operation]], list[Operation]]) -> str | None:
    """Return the replay's error for a correct order after changing it, and optionally the operations' times."""
    operations = simulate(7)
    found, result = Evidence(operations, lambda: None, raw=True), check_total_order(operations, lambda: None)
    log = GlobalLog(found)
    assert result is not None
    assert log.build()
    order = change(list(result.order))
    number_of = {op.index: number for number, op in enumerate(found.operations)}
    changed = {op.index: op for op in order}
    found.operations = [changed.get(op.index, op) for op in found.operations]
    return replay_error(log, [number_of[op.index] for op in order])


def _swapped(order: list[Operation]) -> list[Operation]:
    """Two neighbours that only ask, of which the first had returned when the second was called, the other way round."""
    asks = ("read", "list_members", "list_chats")
    at = next(
        n
        for n in range(len(order) - 1)
        if order[n].precedes(order[n + 1]) and order[n].input[0] in asks and order[n + 1].input[0] in asks
    )
    return [*order[:at], order[at + 1], order[at], *order[at + 2 :]]


def _reads_first(order: list[Operation]) -> list[Operation]:
    """A read before the send that it shows, with all the time in the world."""
    endless = [replace(op, call=0, ret=None if op.ret is None else 1 << 60) for op in order]
    return sorted(endless, key=lambda op: op.input[0] == "send")


BAD_ORDERS = {
    "as it was": (lambda order: order, None),
    "twice": (lambda order: [*order, order[-1]], "takes effect twice"),
    "left out": (lambda order: [op for op in order if op.input[0] != "list_chats"], "never takes effect"),
    "against the clock": (_swapped, "was called after it returned"),
    "against the specification": (_reads_first, "a different reply"),
}


@pytest.mark.parametrize("name", BAD_ORDERS)
def test_the_replay_rejects_an_invalid_order(name: str) -> None:
    change, words = BAD_ORDERS[name]
    told = replayed(change)
    assert told is None if words is None else told is not None and words in told
