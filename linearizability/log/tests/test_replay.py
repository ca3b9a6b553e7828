"""The replay rejects every invalid order, and agrees with the model's ``step``."""

import random
from dataclasses import replace

import pytest

from linearizability import HistoryError, Operation, Outcome, check
from linearizability.history import UNKNOWN
from linearizability.log.check import MutableLog, check_log, replay_error
from linearizability.log.tests.seeded_histories import history
from linearizability.models.log import EMPTY, Entries, Log
from linearizability.search import witness
from linearizability.tests.support import no_tick
from telegraft.harness.bench.histories.concurrent_clients import Shape
from telegraft.harness.bench.histories.objects import log_history

GOOD = log_history(Shape(300, clients=6))


def good_order() -> list[Operation]:
    found = check_log(GOOD, no_tick)
    assert found is not None
    return list(found.order)


def test_the_order_of_a_valid_history_replays() -> None:
    assert replay_error(GOOD, good_order(), no_tick) is None


def test_invalid_orders_are_rejected() -> None:
    order = good_order()
    assert "never takes effect" in str(replay_error(GOOD, order[:-1], no_tick))
    assert "twice" in str(replay_error(GOOD, [*order, order[0]], no_tick))
    stranger = replace(order[0], index=10**6)
    assert "not in the history" in str(replay_error(GOOD, [*order, stranger], no_tick))
    first_append = next(n for n, op in enumerate(order) if op.input[0] == "append")
    too_late = [*order[:first_append], *order[first_append + 1 :], order[first_append]]
    assert replay_error(GOOD, too_late, no_tick) is not None
    early, late = Operation(0, 0, 0, 1, ("size", None), 0), Operation(1, 0, 5, 6, ("size", None), 0)
    assert "was called after it returned" in str(replay_error([early, late], [late, early], no_tick))
    kept = next(n for n, op in enumerate(order) if op.input[0] == "append" and op.outcome is Outcome.OK)
    spoilt = [replace(op, output=op.output + 1) if n == kept else op for n, op in enumerate(order)]
    assert "does not allow" in str(replay_error(GOOD, spoilt, no_tick))


def test_swapping_dependent_neighbors_is_rejected() -> None:
    order, model = good_order(), Log()
    refused = 0
    for at in range(0, len(order) - 1, 3):
        swapped = [*order[:at], order[at + 1], order[at], *order[at + 2 :]]
        said = replay_error(GOOD, swapped, no_tick)
        assert (said is None) == (witness.replay_error(model, GOOD, swapped, no_tick) is None)
        refused += said is not None
    assert refused > 10


@pytest.mark.long
def test_step_and_replay_are_the_same_sequential_object() -> None:
    compared = 0
    for seed in range(1_500):
        rng = random.Random(seed)
        operations = history(seed)
        rng.shuffle(operations)
        log, states = MutableLog(), [EMPTY]
        for op in operations:
            states = list(Log().step(states[0], op.input, op.output))
            f, value = op.input
            assert log.apply(f, value, op.output) == bool(states), (seed, op)
            compared += 1
            if not states:
                break
            assert log.messages == [*states[0].backwards()][::-1]
    assert compared > 3_000


def test_earlier_logs_are_found_at_any_distance() -> None:
    logs = [EMPTY]
    for n in range(300):
        logs.append(Entries(logs[-1], n))
    for length in (0, 1, 2, 63, 64, 65, 299, 300):
        assert logs[300].up_to(length) is logs[length]
        assert logs[300].window(length + 1, 5) == [*range(length, min(300, length + 5))]
    again = EMPTY
    for n in range(300):
        again = Entries(again, n)
    assert again == logs[300]
    assert hash(again) == hash(logs[300])
    assert Entries(logs[299], "other") != logs[300]


@pytest.mark.parametrize(
    ("input", "output"),
    [
        (("push", 1), UNKNOWN),
        ("append", UNKNOWN),
        (("append", "a"), "first"),
        (("append", "a"), True),
        (("read", 0), []),
        (("read", {"from": 1, "limit": -1}), []),
        (("read", "x"), []),
        (("read", None), "abc"),
        (("read", None), {"messages": ["a"], "as_of": -1}),
        (("read", None), {"as_of": 1}),
        (("append_if", "a"), 1),
        (("append_if", [0, "a"]), {"refused": "x"}),
        (("append_if", [0, "a"]), "x"),
        (("size", None), "x"),
        (("contains", "a"), 1),
    ],
)
def test_malformed_operations_are_rejected_by_name(input: object, output: object) -> None:
    with pytest.raises(HistoryError, match="operation 7"):
        check(Log(), [Operation(7, 0, 0, 1, input, output)])
