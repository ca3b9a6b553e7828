"""The online check stops at the first invalid reply, has no false positives, and agrees with the offline check."""

from collections import Counter
from dataclasses import replace

import pytest

from linearizability import HistoryError, Operation, Outcome, Verdict
from linearizability.history import UNKNOWN
from linearizability.log.check import check_log
from linearizability.log.online import FIRST_CAPACITY, Following, _RunningBounds
from linearizability.log.tests.corners import ANOMALIES, Anomaly
from linearizability.log.tests.seeded_histories import history
from linearizability.tests.support import no_tick
from telegraft.dev.sizes import sized
from telegraft.harness.bench.histories.concurrent_clients import Shape
from telegraft.harness.bench.histories.objects import log_history

DETECTED_IMMEDIATELY = {"stale-read", "time-travel", "diverged", "duplicate", "impossible-reply"}
"""The anomalies that the online check detects immediately. The others may depend on holes."""


def follow(operations: list[Operation]) -> tuple[Following, Operation | None]:
    """Feed the events in time order; return the check and the operation at which it found a violation, if any."""
    events = [(op.call, 0, n, op) for n, op in enumerate(operations)]
    events += [(op.ret, 1, n, op) for n, op in enumerate(operations) if op.ret is not None]
    following = Following()
    for _, is_return, _, op in sorted(events):
        if is_return:
            following.ended(op)
            # What returned at this instant is looked at here: in these histories calls come first.
            if following.settle() is not None:
                return following, op
        else:
            following.called(replace(op, ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN))
    return following, None


def compare(seeds: range) -> Counter[str]:
    """Raises at the first history that the online check stops too late, or without reason."""
    seen: Counter[str] = Counter()
    for seed in seeds:
        operations = history(seed)
        whole = check_log(operations, no_tick)
        if whole is None:
            continue
        following, stopped_at = follow(operations)
        if whole.verdict is Verdict.VALID:
            assert stopped_at is None, seed
            finished = following.finish()
            assert finished is not None
            assert finished.verdict is Verdict.VALID
            continue
        if stopped_at is None:
            finished = following.finish()
            assert finished is not None
            assert finished.verdict is Verdict.INVALID
        if whole.contradiction is None:
            continue
        if whole.contradiction.anomaly in DETECTED_IMMEDIATELY:
            assert stopped_at == whole.contradiction.offending, (seed, whole.contradiction)
            seen["at once"] += 1
        else:
            seen["later" if stopped_at != whole.contradiction.offending else "at once, too"] += 1
    return seen


@pytest.mark.long
def test_the_online_check_stops_exactly_at_the_first_impossible_reply() -> None:
    histories = sized(1_000, 10_000)
    seen = compare(range(histories))
    assert seen["at once"] > histories // 20
    assert seen["at once, too"] > 5 * seen["later"]


@pytest.mark.parametrize("anomaly", ANOMALIES.values(), ids=ANOMALIES)
def test_the_online_check_finds_every_anomaly_by_the_end(anomaly: Anomaly) -> None:
    following, stopped_at = follow(anomaly.operations)
    if anomaly.kind in ("lost-write", "wrong-predicate"):
        finished = following.finish()
        assert finished is not None
        assert finished.verdict is Verdict.INVALID
        return
    assert stopped_at is not None
    assert following.contradiction is not None
    assert following.contradiction.anomaly is not None


def test_a_good_run_is_followed_to_its_end() -> None:
    following, stopped_at = follow(log_history(Shape(3_000, clients=20)))
    assert stopped_at is None
    finished = following.finish()
    assert finished is not None
    assert finished.verdict is Verdict.VALID


def test_a_message_of_a_failed_append_must_not_be_seen() -> None:
    following = Following()
    append = Operation(0, 0, 0, None, ("append", "a"), UNKNOWN, Outcome.UNKNOWN)
    read = Operation(1, 1, 1, None, ("read", None), UNKNOWN, Outcome.UNKNOWN)
    following.called(append)
    following.called(read)
    following.ended(replace(read, ret=2, output=["a"], outcome=Outcome.OK))
    assert following.settle() is None
    following.ended(replace(append, ret=3, outcome=Outcome.FAIL))
    assert following.contradiction is not None
    assert following.contradiction.anomaly == "phantom"


def test_calls_at_the_instant_of_a_return_are_concurrent_with_it() -> None:
    following = Following()
    append = Operation(0, 0, 0, None, ("append", "a"), UNKNOWN, Outcome.UNKNOWN)
    following.called(append)
    following.ended(replace(append, ret=5, output=1, outcome=Outcome.OK))
    read = Operation(1, 1, 5, None, ("read", None), UNKNOWN, Outcome.UNKNOWN)
    following.called(read)
    following.ended(replace(read, ret=6, output=[], outcome=Outcome.OK))
    assert following.settle() is None


def test_unsupported_operations_are_rejected() -> None:
    following = Following()
    append = Operation(0, 0, 7, None, ("append", "a"), UNKNOWN, Outcome.UNKNOWN)
    following.called(append)
    with pytest.raises(HistoryError, match="called twice"):
        following.called(append)
    with pytest.raises(HistoryError, match="never called"):
        following.ended(Operation(9, 0, 7, 8, ("append", "b"), 1))
    with pytest.raises(HistoryError, match="backwards"):
        following.called(replace(append, index=1, call=6))
    with pytest.raises(HistoryError, match="unknown log operation"):
        following.called(replace(append, index=2, input=("push", 1)))


def test_bounds_grow_with_the_log() -> None:
    bounds = _RunningBounds()
    for position in range(1, 3 * FIRST_CAPACITY):
        assert bounds.not_yet(position, position)
        assert bounds.already(position, position + 1)
    assert not bounds.not_yet(FIRST_CAPACITY, 3 * FIRST_CAPACITY + 5)
    assert not bounds.already(3 * FIRST_CAPACITY, 5)
