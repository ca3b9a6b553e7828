"""Every class of anomaly is found, with its contradiction and the least clock error that excuses it."""

from collections.abc import Sequence

import pytest

from linearizability import UNKNOWN, Operation, Outcome, Verdict, check
from linearizability.log.claims import Claims
from linearizability.log.contradictions import ANOMALIES as CLASSES
from linearizability.log.diagnosis import clock_error, widened
from linearizability.log.operations import claims_of
from linearizability.log.solver import BoundsConflict, solve
from linearizability.log.tests.corners import ANOMALIES, Anomaly
from linearizability.models.log import Log
from telegraft.harness.bench.histories.concurrent_clients import Shape
from telegraft.harness.bench.histories.objects import log_history


def test_every_class_has_an_example() -> None:
    assert {anomaly.kind for anomaly in ANOMALIES.values()} == set(CLASSES)


@pytest.mark.parametrize("anomaly", ANOMALIES.values(), ids=ANOMALIES)
def test_each_anomaly_has_its_class_core_and_clock_error(anomaly: Anomaly) -> None:
    result = check(Log(), anomaly.operations)
    assert (result.verdict, result.partitions[0].method) == (Verdict.INVALID, "log")
    assert (result.anomaly, [op.index for op in result.core]) == (anomaly.kind, anomaly.core), result.reason
    assert result.core_is_minimal
    assert any(f"operation {index} " in result.reason for index in anomaly.core)
    assert result.clock_error == anomaly.clock_error
    if anomaly.clock_error is not None:
        excused = widened(anomaly.operations, anomaly.clock_error)
        assert check(Log(), excused).verdict is Verdict.VALID
        assert check(Log(), widened(anomaly.operations, anomaly.clock_error - 1)).verdict is Verdict.INVALID


@pytest.mark.parametrize(("last_size", "expected"), [(1, (5, False)), (2, (40, True))])
def test_a_clock_error_is_checked_again_only_if_there_are_holes(last_size: int, expected: tuple[int, bool]) -> None:
    operations = [
        Operation(0, 0, 0, 0, ("append", "a"), 1),
        Operation(1, 0, 10, 10, ("size", None), 0),
        Operation(2, 0, 20, 20, ("size", None), last_size),
        Operation(3, 0, 100, None, ("append", "b"), outcome=Outcome.UNKNOWN),
    ]
    checks = []

    def counted(some: Sequence[Operation]) -> Claims | None:
        checks.append(some)
        return claims_of(some, lambda: None)

    claims = claims_of(operations, lambda: None)
    assert claims is not None
    violation = solve(claims)
    assert isinstance(violation, BoundsConflict)
    assert (clock_error(operations, violation, counted), bool(checks)) == expected


def test_a_violation_in_a_long_run_is_a_pair_as_well() -> None:
    good = log_history(Shape(1_500, clients=20))
    assert check(Log(), good).verdict is Verdict.VALID
    end = max(op.ret or op.call for op in good)
    stale = Operation(10**6, 0, end + 1, end + 2, ("size", None), 100)
    result = check(Log(), [*good, stale])
    assert (result.anomaly, len(result.core), result.offending) == ("stale-read", 2, stale)


def test_positions_known_from_others_bring_them_into_the_core() -> None:
    """Neither append returns its position; two reads show that their order is inverted."""
    operations = [
        Operation(0, 0, 0, 10, ("append", "a"), None),
        Operation(4, 4, 0, None, ("append", "x"), UNKNOWN, Outcome.UNKNOWN),
        Operation(1, 1, 20, 30, ("append", "b"), None),
        Operation(2, 2, 40, 60, ("read", {"from": 1, "limit": 1}), ["b"]),
        Operation(3, 3, 40, 50, ("read", {"from": 2, "limit": 1}), ["a"]),
    ]
    result = check(Log(), operations)
    assert result.anomaly == "order-inverted"
    assert [op.index for op in result.core] == [0, 1, 2, 3]
    assert result.clock_error == 5


def test_contains_is_an_observation() -> None:
    append = Operation(0, 0, 10, 20, ("append", "a"), 1)
    missed = check(Log(), [append, Operation(1, 1, 30, 40, ("contains", "a"), False)])
    assert (missed.anomaly, [op.index for op in missed.core]) == ("stale-read", [0, 1])
    foreseen = check(Log(), [append, Operation(1, 1, 0, 5, ("contains", "a"), True)])
    assert (foreseen.anomaly, [op.index for op in foreseen.core]) == ("read-from-the-future", [1, 0])
    absent = check(Log(), [append, Operation(1, 1, 0, 5, ("contains", "b"), True)])
    assert (absent.anomaly, [op.index for op in absent.core]) == ("phantom", [1])


def test_no_free_position_before_a_later_append() -> None:
    operations = [
        Operation(0, 0, 0, 10, ("append", "a"), None),
        Operation(1, 1, 20, 30, ("append", "b"), None),
        Operation(2, 2, 40, 50, ("read", {"from": 1, "limit": 1}), ["b"]),
    ]
    result = check(Log(), operations)
    assert result.anomaly == "order-inverted"
    assert [op.index for op in result.core] == [0, 2]  # whatever else stands at 1, "a" was there first


def test_messages_are_shown_as_they_were_recorded() -> None:
    operations = [
        Operation(0, 0, 0, 10, ("append", {"text": "hi"}), 1),
        Operation(1, 1, 0, 10, ("append", ["other"]), 1),
    ]
    reason = check(Log(), operations).reason
    assert '{"text": "hi"}' in reason
    assert "['other']" in reason
