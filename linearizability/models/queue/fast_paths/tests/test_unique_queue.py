"""Counts the prefixes that the fast path of queues checks to find the first impossible reply."""

from collections.abc import Sequence
from typing import Any

import pytest

from linearizability import Operation
from linearizability.models.intervals import Refutation, run_check
from linearizability.models.queue.fast_paths.unique_queue import METHOD, decide

Call = tuple[str, Any, Any]


def passing_through(values: range) -> list[Call]:
    return [call for value in values for call in (("enqueue", value, None), ("dequeue", None, value))]


@pytest.mark.parametrize(
    ("wrong", "first_impossible"),
    [
        pytest.param([("enqueue", -1, None), ("empty", None, None), ("dequeue", None, -1)], 1, id="found empty"),
        pytest.param([("enqueue", -1, None), ("enqueue", -2, None), ("dequeue", None, -2)], 2, id="never dequeued"),
    ],
)
def test_a_refutation_without_suspects_is_located_without_bisection(wrong: list[Call], first_impossible: int) -> None:
    calls = [*passing_through(range(300)), *wrong, *[("enqueue", value, None) for value in range(300, 500)]]
    operations = [Operation(n, 0, 2 * n, 2 * n + 1, (f, value), reply) for n, (f, value, reply) in enumerate(calls)]
    checked = []

    def counted(prefix: Sequence[Operation]) -> list[Operation] | Refutation | None:
        checked.append(len(prefix))
        return decide(prefix, lambda: None)

    found = run_check(METHOD, operations, counted, None)
    assert found is not None
    assert found.offending is operations[600 + first_impossible]
    assert len(checked) == 3
