"""A linearizable history does not pass if the system accepted none of many updates."""

from __future__ import annotations

import pytest

from linearizability import Operation, Outcome, check
from linearizability.ineffective_updates import MIN_UPDATES
from linearizability.models import find

CASES = [
    ("register", ("write", 4), ("read", None), None, 4),
    ("map", ("put", ["k", 4]), ("get", "k"), None, 4),
    ("counter", ("add", 4), ("read", None), 0, 4),
    ("set", ("add", 4), ("read", None), [], [4]),
    ("queue", ("enqueue", 4), ("dequeue", None), None, 4),
    ("queue", ("enqueue", 4), ("drain", None), [], [4]),
    ("multi-register", ("txn", [["w", 1, 4]]), ("txn", [["r", 1, None]]), [["r", 1, None]], [["r", 1, 4]]),
]


def history(update, outcome, count, read, reply):
    updates = [
        Operation(n, n, n, n if outcome is Outcome.FAIL else None, update, outcome=outcome) for n in range(count)
    ]
    return [*updates, Operation(count, count, count, count, read, reply)]


@pytest.mark.parametrize("outcome", [Outcome.FAIL, Outcome.UNKNOWN])
@pytest.mark.parametrize(("name", "update", "read", "unchanged", "changed"), CASES)
def test_many_updates_without_any_effect_give_unknown(name, update, read, unchanged, changed, outcome):
    result = check(find(name), history(update, outcome, MIN_UPDATES, read, unchanged))
    assert result.verdict == "unknown"
    assert f"none of {MIN_UPDATES} updates" in result.reason

    assert check(find(name), history(update, outcome, MIN_UPDATES - 1, read, unchanged)).verdict == "valid"


@pytest.mark.parametrize(("name", "update", "read", "unchanged", "changed"), CASES[:4])
def test_an_update_that_was_seen_is_enough(name, update, read, unchanged, changed):
    assert check(find(name), history(update, Outcome.UNKNOWN, MIN_UPDATES, read, changed)).verdict == "valid"


def test_an_initial_value_is_no_update_and_unanswered_reads_are_none_either():
    failed_writes = history(("write", 4), Outcome.FAIL, MIN_UPDATES, ("read", None), 1)
    failed_reads = history(("read", None), Outcome.FAIL, MIN_UPDATES, ("read", None), 1)
    assert check(find("register"), failed_writes, initial=1).verdict == "unknown"
    assert check(find("register"), failed_reads, initial=1).verdict == "valid"


@pytest.mark.parametrize("outcome", [Outcome.FAIL, Outcome.UNKNOWN])
@pytest.mark.parametrize(
    ("name", "unanswered", "read", "reply"),
    [
        ("set", ("contains", 4), ("read", None), []),
        ("queue", ("peek", None), ("dequeue", None), None),
        ("multi-register", ("txn", [["r", 1, None]]), ("txn", [["r", 1, None]]), [["r", 1, None]]),
    ],
)
def test_reads_of_another_kind_are_no_updates(name, unanswered, read, reply, outcome):
    assert check(find(name), history(unanswered, outcome, MIN_UPDATES, read, reply)).verdict == "valid"
