"""Metamorphic tests: transformations that must keep the verdict on a log, or change it in one direction only."""

import random
from collections.abc import Iterator
from dataclasses import replace

import pytest

from linearizability import Operation, Outcome, Verdict, check
from linearizability.history import UNKNOWN
from linearizability.log.diagnosis import widened
from linearizability.log.tests.corners import ANOMALIES
from linearizability.log.tests.histories import draw
from linearizability.models.log import Log, Logs
from telegraft.harness.bench.histories.concurrent_clients import Shape
from telegraft.harness.bench.histories.objects import log_history

pytestmark = pytest.mark.long

SMALL_HISTORIES = 200
MAX_OPERATIONS = 16


def small() -> Iterator[tuple[random.Random, list[Operation]]]:
    """More operations than brute force could do: here the check is compared with itself."""
    for seed in range(SMALL_HISTORIES):
        rng = random.Random(f"metamorphic {seed}")
        yield rng, draw(rng, MAX_OPERATIONS)


def known() -> Iterator[tuple[list[Operation], Verdict]]:
    """Yield histories with their known verdicts."""
    good = log_history(Shape(600, clients=10))
    yield good, Verdict.VALID
    appends = [op for op in good if op.input[0] == "append" and op.outcome is Outcome.OK]
    unlocated = {op.index for op in appends[::9]}  # these are not told their positions
    yield [replace(op, output=None) if op.index in unlocated else op for op in good], Verdict.VALID
    for anomaly in ANOMALIES.values():
        yield anomaly.operations, Verdict.INVALID


def verdict(operations: list[Operation]) -> Verdict:
    return check(Log(), operations, explain=False, allow_vacuous=True).verdict


def at_other_times(operations: list[Operation], factor: int, shift: int) -> list[Operation]:
    return [
        replace(op, call=op.call * factor + shift, ret=None if op.ret is None else op.ret * factor + shift)
        for op in operations
    ]


def test_shifting_or_stretching_time_changes_nothing() -> None:
    checked = [(operations, verdict(operations)) for _, operations in small()]
    for operations, expected in (*checked, *known()):
        for factor, shift in ((1, 10**15), (1000, 0), (7, -(10**12))):
            assert verdict(at_other_times(operations, factor, shift)) is expected


def test_names_of_processes_and_the_order_of_the_list_change_nothing() -> None:
    for operations, expected in known():
        renamed = [replace(op, index=10**7 - op.index, process=f"client {op.process}") for op in operations]
        random.Random(0).shuffle(renamed)
        assert verdict(renamed) is expected


def test_less_knowledge_never_turns_valid_into_invalid() -> None:
    seen = 0
    for rng, operations in small():
        if verdict(operations) is not Verdict.VALID:
            continue
        seen += 1
        assert verdict(widened(operations, rng.randint(1, 3))) is Verdict.VALID
        forgetful = [op if rng.random() < 0.7 else replace(op, output=UNKNOWN) for op in operations]
        assert verdict(forgetful) is Verdict.VALID
        updates = [op for op in operations if not Log().is_read_only(op.input)]
        if any(op.outcome is Outcome.OK for op in updates):
            assert verdict(updates) is Verdict.VALID
    assert seen > SMALL_HISTORIES // 3
    good = log_history(Shape(600, clients=10, seed=3))
    reads = [op for op in good if op.input[0] == "read"]
    for left_out in reads[:: len(reads) // 20]:
        assert verdict([op for op in good if op is not left_out]) is Verdict.VALID


def test_later_operations_never_make_an_invalid_history_valid() -> None:
    later = log_history(Shape(200, clients=5))
    for operations, expected in known():
        if expected is Verdict.VALID:
            continue
        end = max(op.ret or op.call for op in operations) + 1
        moved = [replace(op, index=op.index + 10**8) for op in at_other_times(later, 1, end)]
        assert verdict([*operations, *moved]) is Verdict.INVALID


def test_a_history_of_several_logs_is_valid_exactly_if_each_log_is() -> None:
    parts = {name: log_history(Shape(200, clients=5, seed=seed)) for seed, name in enumerate("abc")}

    def together(logs: dict[str, list[Operation]]) -> list[Operation]:
        return [
            replace(op, index=10**6 * n + op.index, process=10**6 * n + int(op.process), input=(f, [name, value]))
            for n, (name, log) in enumerate(sorted(logs.items()))
            for op in log
            for f, value in [op.input]
        ]

    assert check(Logs(), together(parts)).verdict is Verdict.VALID
    bad = {**parts, "b": ANOMALIES["two messages at one position"].operations}
    result = check(Logs(), together(bad))
    assert (result.verdict, result.anomaly) == (Verdict.INVALID, "diverged")
    assert {op.index // 10**6 for op in result.core} == {1}
