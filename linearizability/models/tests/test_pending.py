"""In every model, a pending call is equivalent to one of unknown outcome."""

import random
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import replace

import pytest

from linearizability import Operation, Outcome, check
from linearizability.log.tests import histories as logs
from linearizability.log.tests.seeded_histories import group_history, joined_history, sparse_history
from linearizability.models import BUILT_IN, find
from linearizability.tests.histories import SUBJECTS, draw
from telegraft.dev.sizes import sized

pytestmark = pytest.mark.long

HISTORIES = sized(50, 100)

DRAWN: dict[str, Callable[[int], list[Operation]]] = {
    "log": lambda seed: logs.draw(random.Random(f"pending log {seed}")),
    "logs": lambda seed: [replace(op, input=(op.input[0], ["a", op.input[1]])) for op in DRAWN["log"](seed)],
    "sparse-log": sparse_history,
    "group-log": group_history,
    "joined-logs": joined_history,
}


def drawn(name: str) -> Iterator[list[Operation]]:
    for seed in range(HISTORIES):
        yield DRAWN[name](seed) if name in DRAWN else draw(random.Random(f"pending {name} {seed}"), SUBJECTS[name])


def as_unknown(op: Operation, place: int) -> Operation:
    """The same operation with an end that nobody heard, if its outcome is unknown; and some others, too, of which it
    is known what they would have answered."""
    is_certain = op.outcome is Outcome.OK and (place == 0 or place % 3 > 0)
    return op if is_certain else replace(op, ret=None, outcome=Outcome.UNKNOWN)


def as_pending(op: Operation) -> Operation:
    return replace(op, outcome=Outcome.PENDING) if op.outcome is Outcome.UNKNOWN else op


@pytest.mark.parametrize("name", BUILT_IN)
def test_a_pending_operation_may_have_happened_or_not(name: str) -> None:
    model = find(name)
    seen: Counter[str] = Counter()
    for operations in drawn(name):
        unknown = [as_unknown(op, place) for place, op in enumerate(operations)]
        pending = [as_pending(op) for op in unknown]
        one, other = check(model, unknown), check(model, pending)
        assert (one.verdict, one.partitions[0].method) == (other.verdict, other.partitions[0].method), operations
        assert [op.index for op in one.core] == [op.index for op in other.core]
        seen[one.verdict] += unknown != pending
    assert seen["valid"] > 0
    assert seen["invalid"] > 0
