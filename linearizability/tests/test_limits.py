"""Tests deadlines, memory caps and round-robin turns with a fake clock."""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Any

import pytest

from linearizability import HistoryError, Model, ModelError, Operation, Verdict, check
from linearizability.history import Outcome
from linearizability.limits import (
    CONFIGURATIONS_PER_CLOCK_CHECK,
    ITEMS_PER_TICK,
    MAX_CONFIGURATIONS,
    Exhausted,
    Limits,
    process_bytes,
)
from linearizability.models import find
from linearizability.models.keyed import Keyed
from linearizability.models.register.kv import KeyValue
from linearizability.search import ENGINES


class CountingClock:
    """Every reading takes one second."""

    def __init__(self) -> None:
        self.readings = 0

    def __call__(self) -> float:
        self.readings += 1
        return float(self.readings)


class WithoutLookahead(KeyValue):
    """The key-value model without lookahead, which would decide the histories below at once."""

    leads_to = Model.leads_to


def hard(key: str, writers: int, first_index: int = 0) -> list[Operation]:
    """Concurrent appends to one key, and then a reply that none of their orders explains."""
    operations = [
        Operation(first_index + n, n, 0, 10, ("append", (key, chr(ord("a") + n))), None) for n in range(writers)
    ]
    return [*operations, Operation(first_index + writers, 0, 20, 30, ("get", key), "?")]


DEADLINE_S = 500


def test_the_hard_history_is_invalid_without_a_deadline() -> None:
    assert check(find("kv"), hard("x", 5)).verdict is Verdict.INVALID


class CountingPartition(Model[int]):
    """Counts the operations that its ``partition`` has iterated over."""

    def __init__(self) -> None:
        self.passed = 0

    def init(self) -> int:
        return 0

    def step(self, state: int, input: Any, output: Any) -> Iterable[int]:
        return (state,)

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        for _ in operations:
            self.passed += 1
        return {"all": operations}


def test_deadline_is_enforced_before_the_search_begins() -> None:
    """While the history is validated, and while the model splits it."""
    operations = [Operation(n, 0, 2 * n, 2 * n + 1, "x", None) for n in range(60_000)]
    for deadline_s, begun in ((10, False), (40, True)):
        clock, model = CountingClock(), CountingPartition()
        result = check(model, operations, deadline_s=deadline_s, clock=clock)
        assert (result.verdict, result.operations) == (Verdict.UNKNOWN, 60_000)
        assert clock.readings <= deadline_s + 3
        assert (0 < model.passed < 60_000) is begun
        assert (model.passed > 0) is begun


class Endless(Model[int]):
    """One step of this model yields states for ever."""

    def init(self) -> int:
        return 0

    def step(self, state: int, input: Any, output: Any) -> Iterable[int]:
        while True:
            state += 1
            yield state


def test_deadline_is_enforced_inside_a_step_that_yields_for_ever() -> None:
    clock = CountingClock()
    result = check(Endless(), [Operation(0, 0, 0, 1, "go", None)], deadline_s=DEADLINE_S, clock=clock)
    assert result.verdict is Verdict.UNKNOWN
    assert clock.readings <= DEADLINE_S + 3


def test_deadline_is_enforced_in_the_explanation_and_the_verdict_stands() -> None:
    easy_to_refute = [
        Operation(0, 0, 0, 1, ("write", 1), None),
        Operation(1, 0, 2, 3, ("write", 2), None),
        Operation(2, 0, 4, 5, ("read", None), 1),
    ]
    before = CountingClock()
    found = check(find("register"), easy_to_refute, clock=before, deadline_s=DEADLINE_S, explain=False, fast=False)
    assert found.verdict is Verdict.INVALID
    deadline_s = before.readings + 4
    clock = CountingClock()
    result = check(find("register"), easy_to_refute, clock=clock, deadline_s=deadline_s, fast=False)
    assert result.verdict is Verdict.INVALID
    assert not result.core_is_minimal
    assert {op.index for op in result.core} == {0, 1, 2}
    assert clock.readings <= deadline_s + 6


def key_values(last: str) -> list[Operation]:
    """Return writes to three keys and two reads, the second of which returns ``last``."""
    calls: list[tuple[Any, Any]] = [(("put", ("xyz"[n % 3], str(n))), None) for n in range(30)]
    calls += [(("get", "x"), "27"), (("get", "z"), last)]
    return [Operation(n, 0, 2 * n, 2 * n + 1, *asked_and_told) for n, asked_and_told in enumerate(calls)]


def counters(last: int) -> list[Operation]:
    """The same with three counters, which have a fast check of their own."""
    calls: list[tuple[Any, Any]] = [(("add", ["xyz"[n % 3], 1]), None) for n in range(30)]
    calls += [(("read", ["x"]), ["x", 10]), (("read", ["z"]), ["z", last])]
    return [Operation(n, 0, 2 * n, 2 * n + 1, *asked_and_told) for n, asked_and_told in enumerate(calls)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("model", "history", "verdict"),
    [
        (KeyValue(), key_values("29"), Verdict.VALID),
        (KeyValue(), key_values("?"), Verdict.INVALID),
        (Keyed(find("counter"), "0"), counters(10), Verdict.VALID),
        (Keyed(find("counter"), "0"), counters(-1), Verdict.INVALID),
    ],
    ids=["searched", "searched and wrong", "fast", "fast and wrong"],
)
def test_a_deadline_at_any_point_ends_the_check_cleanly(
    model: Model[Any], history: list[Operation], verdict: Verdict, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("linearizability.limits.ITEMS_PER_TICK", 2)  # the clock is read all the while
    clock = CountingClock()
    assert check(model, history, deadline_s=1e9, clock=clock).verdict is verdict
    seen = {
        check(model, history, deadline_s=readings, clock=CountingClock()).verdict
        for readings in range(1, clock.readings + 1)
    }
    assert seen == {Verdict.UNKNOWN, verdict}


def test_one_bad_partition_ends_the_whole_however_hard_the_others_are() -> None:
    bad = [
        Operation(100, 0, 0, 1, ("put", ("y", "a")), None),
        Operation(101, 0, 2, 3, ("get", "y"), ""),
    ]
    result = check(WithoutLookahead(), [*hard("x", 12), *bad], max_configurations=10_000, explain=False)
    assert result.verdict is Verdict.INVALID
    assert [p.verdict for p in result.partitions] == [Verdict.UNKNOWN, Verdict.INVALID]
    assert "key 'y'" in result.reason


@pytest.mark.parametrize(
    "operations",
    [
        [],
        [Operation(0, 0, 0, None, ("write", 1), None, Outcome.UNKNOWN)],
        [Operation(0, 0, 0, 1, ("write", 1), None, Outcome.FAIL)],
    ],
    ids=["empty", "only unknown", "only failed"],
)
def test_a_history_with_nothing_to_check_is_unknown(operations: list[Operation]) -> None:
    result = check(find("register"), operations)
    assert result.verdict is Verdict.UNKNOWN
    assert result.progress.startswith("nothing to check")


@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize("seen", [None, 1])
def test_a_pending_call_may_have_happened_or_not(engine: str, seen: int | None) -> None:
    pending = Operation(0, 0, 0, None, ("write", 1), outcome=Outcome.PENDING)
    read = Operation(1, 1, 5, 6, ("read", None), seen)
    assert check(find("register"), [pending, read], engine=engine, fast=False).verdict is Verdict.VALID


def test_a_pending_call_with_an_end_is_rejected() -> None:
    with pytest.raises(HistoryError, match="operation 0 of process 0 is pending but has a return"):
        check(find("register"), [Operation(0, 0, 0, 1, ("write", 1), outcome=Outcome.PENDING)])


class Dropping(Model[int]):
    """A model whose ``partition`` drops every operation."""

    def init(self) -> int:
        return 0

    def step(self, state: int, input: Any, output: Any) -> Iterable[int]:
        return (state,)

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        return {}


def test_a_model_that_drops_everything_is_never_valid() -> None:
    assert check(Dropping(), [Operation(0, 0, 0, 1, "x", None)]).verdict is Verdict.UNKNOWN


def test_deep_histories_need_no_recursion() -> None:
    operations = [Operation(n, 0, 2 * n, 2 * n + 1, ("write", n), None) for n in range(20_000)]
    result = check(find("register"), operations, witness=True)
    assert result.verdict is Verdict.VALID
    witness = result.partitions[0].witness
    assert witness is not None
    assert [op.index for op in witness] == list(range(20_000))


def test_the_cap_in_bytes_is_kept_besides_that_on_configurations() -> None:
    held = [0]

    def memory() -> int:
        """A process that grows by a megabyte from reading to reading."""
        held[0] += 1 << 20
        return held[0]

    result = check(WithoutLookahead(), hard("x", 12), max_bytes=8 << 20, memory=memory)
    assert result.verdict is Verdict.UNKNOWN
    assert "the memory cap of 8388608 bytes was reached: the process grew by 9437184" in result.progress
    assert "explained up to return 12 of 13 in key 'x'" in result.progress
    assert sum(p.configurations for p in result.partitions) < MAX_CONFIGURATIONS


def test_memory_is_read_more_often_the_less_is_left() -> None:
    held = [0]
    limits = Limits(lambda: 0.0, None, max_bytes=1 << 20, memory=lambda: held[0])

    def grow() -> None:
        while True:
            held[0] += 700
            limits.count_configuration()

    with pytest.raises(Exhausted, match="memory cap"):
        grow()
    assert held[0] < (1 << 20) * 1.05


def test_no_byte_cap_if_rss_is_unavailable() -> None:
    assert check(find("kv"), hard("x", 5), max_bytes=0, memory=lambda: None).verdict is Verdict.INVALID


def test_process_bytes_is_available() -> None:
    held = process_bytes()
    assert held is None or 1 << 20 < held < 1 << 40


@pytest.mark.parametrize("engine", ENGINES)
def test_both_engines_keep_their_limits_and_report_how_far_they_got(engine: str) -> None:
    clock = CountingClock()
    result = check(WithoutLookahead(), hard("x", 12), deadline_s=DEADLINE_S, clock=clock, engine=engine)
    assert result.verdict is Verdict.UNKNOWN
    assert clock.readings <= DEADLINE_S + 3
    assert "the deadline of 500 s" in result.progress
    assert "explained up to return 12 of 13 in key 'x' (next: operation 12 of process 0)" in result.progress
    assert result.partitions[0].configurations <= (DEADLINE_S + 1) * CONFIGURATIONS_PER_CLOCK_CHECK
    capped = check(WithoutLookahead(), hard("x", 12), max_configurations=1_000, engine=engine)
    assert capped.verdict is Verdict.UNKNOWN
    assert "the cap of 1000 configurations" in capped.progress
    assert sum(p.configurations for p in capped.partitions) <= 1_001


def test_an_unknown_engine_is_rejected() -> None:
    with pytest.raises(ModelError, match="expected one of just-in-time, wing-gong-lowe"):
        check(find("register"), [], engine="quick")


def test_the_memory_is_read_while_a_long_history_is_walked_through() -> None:
    """Thousands of operations may take as much as any search, and there are few pieces of so many."""
    readings = iter(range(100))
    limits = Limits(lambda: 0.0, max_bytes=10, memory=lambda: next(readings))
    walked: list[None] = []
    with pytest.raises(Exhausted, match="memory cap of 10 bytes"):
        walked.extend(limits.interruptible([None] * (20 * ITEMS_PER_TICK)))
    assert next(readings) == 12


class Slow(KeyValue):
    """Looks at the whole history first, and takes a second for it."""

    def __init__(self) -> None:
        self.now_s = 0.0

    def fast_whole(self, operations: Sequence[Operation], tick: Callable[[], None]) -> None:
        self.now_s += 1
        tick()


def test_a_limit_before_partitioning_reports_the_phase() -> None:
    model = Slow()
    operations = [Operation(0, 0, 0, 1, ("put", "x", "1"), None)]
    result = check(model, operations, deadline_s=0.5, clock=lambda: model.now_s)
    assert result.progress == "the deadline of 0.5 s was reached while searching for an order of the only operation"


class LastWrite(Model[int]):
    """A register that cannot look ahead."""

    def init(self) -> int:
        return 0

    def step(self, state: int, input: Any, output: Any) -> Iterable[int]:
        return (input,) if input else (state,) if output == state else ()


@pytest.mark.parametrize("engine", ENGINES)
def test_each_configuration_is_searched_once(engine: str) -> None:
    """Eight writes at once have 40,320 orders, but only 1,024 outcomes: a set of writes, and the last of them."""
    operations = [Operation(n, n, 0, 10, n, None) for n in range(1, 9)]
    result = check(LastWrite(), [*operations, Operation(9, 1, 20, 30, 0, 10)], engine=engine, explain=False)
    assert result.verdict is Verdict.INVALID
    assert 100 < result.partitions[0].configurations <= 1_100


def test_the_deadline_is_reached_at_its_very_instant() -> None:
    limits = Limits(iter([100, 104.999, 105]).__next__, deadline_s=5)
    limits.tick()
    with pytest.raises(Exhausted, match="deadline"):
        limits.tick()


def test_the_default_cap_allows_exactly_two_million_configurations() -> None:
    limits = Limits(float)
    limits.configurations = 1_999_999
    limits.count_configuration()
    with pytest.raises(Exhausted, match="configurations"):
        limits.count_configuration()


def test_the_default_cap_allows_a_growth_of_exactly_two_gibibytes() -> None:
    limits = Limits(float, memory=iter([500, 2**31 + 500, 2**31 + 501]).__next__)
    limits.tick_after_batch()
    with pytest.raises(Exhausted, match="memory cap"):
        limits.tick_after_batch()
