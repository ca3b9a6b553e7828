"""The single-chat check finds only real violations, and explains them as the partitions do.

Its results are compared with brute force and with the partitions. ``total_order`` is patched to find no order, so that
the rules run on every chat.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from itertools import compress

import pytest

from harness.chat.oracle import chat_model, single_chat_check
from harness.chat.oracle.non_log_checks import run_side_checks
from harness.chat.oracle.tests.chat_brute_force import is_linearizable
from harness.chat.oracle.tests.chat_histories import MURKY, TINY, WIDE, perturbed, simulate
from linearizability import UNKNOWN, Operation, Outcome, check
from spec import chat as spec

SMALL = (replace(TINY, operations=5, chats=2), replace(MURKY, chats=2, users=1), replace(MURKY, chats=2))


def found(operations: Sequence[Operation]) -> bool:
    in_order = sorted(operations, key=lambda op: (op.call, op.index))
    return single_chat_check.first_contradiction(in_order, lambda: None) is not None


@pytest.fixture
def nothing_decided(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(single_chat_check, "check_total_order", lambda *_: None)


def falsified(seed: int) -> list[Operation]:
    draw = random.Random(seed)
    operations = simulate(seed, SMALL[seed % len(SMALL)])
    return perturbed(operations, draw, replies=draw.choice((0, 1, 2)), times=draw.choice((0, 1, 2)))


@pytest.mark.long
@pytest.mark.usefixtures("nothing_decided")
def test_contradiction_in_one_chat_is_a_violation_of_the_history() -> None:
    shown = 0
    for seed in range(250):
        operations = falsified(seed)
        if found(operations):
            assert not is_linearizable(operations), seed
            shown += 1
    assert shown > 80


@pytest.mark.usefixtures("nothing_decided")
def test_chat_without_replies_yields_no_contradiction() -> None:
    asked = {"actor": "10", "chat": "20", "after": 0, "limit": 1}
    pending = Operation(10_000, 99, 0, None, ("read", asked), UNKNOWN, Outcome.PENDING)
    assert not found([*simulate(1), pending])


@pytest.mark.usefixtures("nothing_decided")
def test_history_with_expiring_responses_is_left_to_the_partitions(monkeypatch: pytest.MonkeyPatch) -> None:
    """By the ids of one chat alone no time may have passed."""
    contradicting = [seed for seed in range(60) if found(falsified(seed))]
    assert contradicting
    monkeypatch.setattr(spec, "RETENTION_MS", -1)
    assert not any(found(falsified(seed)) for seed in contradicting)


@pytest.mark.long
def test_a_long_history_is_explained_by_one_chat(monkeypatch: pytest.MonkeyPatch) -> None:
    """Verdict, class and core are those of the partitions; a short one is left to them."""
    one_reply = [perturbed(simulate(seed, WIDE), random.Random(seed)) for seed in range(20)]
    usual = [check(chat_model(), operations) for operations in one_reply]
    monkeypatch.setattr(single_chat_check, "LONG", 0)
    methods: Counter[str] = Counter()
    for operations, before in zip(one_reply, usual, strict=True):
        result = check(chat_model(), operations)
        assert result.verdict is before.verdict
        if result.partitions[0].method == single_chat_check.METHOD:
            assert (result.anomaly, result.reason) == (before.anomaly, before.reason)
            assert [op.index for op in result.core] == [op.index for op in before.core]
            assert result.core_is_minimal
        methods[result.partitions[0].method] += 1
    logs = [run_side_checks(operations)[0] is None for operations in one_reply]  # the others have a wrong refusal
    assert single_chat_check.METHOD not in {result.partitions[0].method for result in compress(usual, logs)}
    assert methods[single_chat_check.METHOD] >= 5
