"""Counts of violations by class, and the headline of the page of a check."""

import random
from typing import Any

import pytest

from linearizability import Operation, Verdict, check
from linearizability.models import find
from linearizability.models.reply_modes import WithReplies
from linearizability.report.tests.fixtures import done, fault, history, lost, page_of
from linearizability.report.violation_counts import count_by_class, violations

Call = tuple[str, Any, Any]

OVERWRITTEN: list[Call] = [("write", 1, None), ("write", 2, None)]
ADDED: list[Call] = [("add", n, None) for n in range(4)]
MORE_ADDED: list[Call] = [("add", n, None) for n in range(4, 7)]
ENQUEUED: list[Call] = [("enqueue", n, None) for n in range(3)]


def in_sequence(calls: list[Call]) -> list[Operation]:
    return [done(n, 0, 10 * n, 10 * n + 5, *call) for n, call in enumerate(calls)]


@pytest.mark.parametrize(
    ("model", "calls", "expected"),
    [
        (
            "register",
            [*OVERWRITTEN, ("read", None, 9), ("read", None, 1), ("read", None, None), ("read", None, 2)],
            {"phantom": 1, "stale-read": 2},
        ),
        ("register", [("read", None, 9)], {"phantom": 1}),
        ("register", [*OVERWRITTEN, *[("read", None, None)] * 3], {"lost-write": 1}),
        ("register", [*OVERWRITTEN, *[("read", None, None)] * 3, ("read", None, 2)], {"stale-read": 3}),
        ("register", [*OVERWRITTEN, ("read", None, "")], {"phantom": 1}),
        ("cas-register", [*OVERWRITTEN, ("cas", (1, 3), True)], {"lost-update": 1}),
        ("kv", [("put", ("k", "a"), None), ("get", "k", ""), ("get", "other", "")], {"stale-read": 1}),
        ("map", [("put", ("k", 1), None), ("delete", "k", True), ("get", "k", 1)], {"stale-read": 1}),
        ("set", [*ADDED, ("read", None, [0, 1])], {"lost-write": 2}),
        ("set", [*ADDED, ("contains", 1, False), ("contains", 1, False), ("contains", 2, False)], {"lost-write": 2}),
        ("set", [*ADDED, ("contains", 1, False), ("contains", 1, True)], {"stale-read": 1}),
        ("set", [*ADDED, ("remove", 0, None), ("read", None, [1, 2])], {"lost-write": 1}),
        ("set", [("remove", 0, None), *ADDED, ("read", None, [1, 2, 3])], {"lost-write": 1}),
        ("eventual-set", [*ADDED, ("read", None, []), ("read", None, [0, 1])], {"lost-write": 2}),
        ("set", [*ADDED, ("read", None, [0, 1]), ("read", None, [0, 1, 2, 3])], {"stale-read": 1}),
        ("set", [*ADDED, ("remove", 0, None), *MORE_ADDED, ("read", None, [0, 1, 2, 3])], {"stale-read": 1}),
        (
            "set",
            [*ADDED, ("remove", 0, None), ("read", None, [0, 1, 2, 3]), ("read", None, [1, 2, 3])],
            {"stale-read": 1},
        ),
        (  # no old snapshot, since it has a later add
            "set",
            [*ADDED, ("remove", 0, None), *MORE_ADDED, ("read", None, [0, 1, 2, 3, 6])],
            {"stale-read": 1, "lost-write": 2},
        ),
        (
            "unordered-queue",
            [*ENQUEUED, ("dequeue", None, 0), ("dequeue", None, 0), ("dequeue", None, None)],
            {"duplicate-delivery": 1, "lost-write": 2},
        ),
        (
            "cas-register",
            [("write", 1, None), ("cas", (1, 2), False), ("read", None, 2)],
            {"not-linearizable": 1, "phantom": 1},
        ),
        ("mutex", [("acquire", None, None)] * 2, {"not-linearizable": 1}),
    ],
)
def test_counts_begin_with_the_class_of_the_contradiction(model: str, calls: list[Call], expected: Any) -> None:
    operations = in_sequence(calls)
    found = count_by_class(find(model), operations, check(find(model), operations))
    assert list(found.items()) == list(expected.items())


def test_a_read_is_stale_once_another_read_has_seen_a_newer_value() -> None:
    operations = [*in_sequence([("write", 1, None)]), lost(1, 1, 10, "write", 2)]
    operations += [done(2, 0, 20, 21, "read", None, 2), done(3, 0, 30, 31, "read", None, 1)]
    assert count_by_class(find("register"), operations, check(find("register"), operations)) == {"stale-read": 1}


def test_a_lost_write_excuses_only_one_return_of_its_value() -> None:
    calls: list[Call] = [("read", None, 1), ("write", 2, None), ("read", None, 1), ("read", None, 2), ("read", None, 1)]
    operations = [lost(9, 1, 0, "write", 1), *in_sequence(calls)]
    assert [(name, op.index) for name, op in violations(find("register"), operations)] == [
        ("stale-read", 2),
        ("stale-read", 4),
    ]


def test_an_unacknowledged_add_that_was_read_and_then_disappeared_is_a_lost_write() -> None:
    operations = [lost(9, 1, 0, "add", 1), *in_sequence([("read", None, [1]), ("read", None, [])])]
    assert count_by_class(find("set"), operations, check(find("set"), operations)) == {"lost-write": 1}


def test_violations_are_named_and_counted_if_replies_have_a_meaning() -> None:
    model = WithReplies(find("register"), "old-value")
    operations = in_sequence([("write", 1, None), ("write", 2, 1), ("read", None, 1), ("read", None, 1)])
    assert count_by_class(model, operations, check(model, operations)) == {"stale-read": 2}


def drawn(name: str, rng: random.Random) -> Call:
    value, other = rng.randrange(3), rng.randrange(3)
    choices: dict[str, list[Call]] = {
        "cas-register": [("write", value, None), ("read", None, value or None), ("cas", (value, other), other > 0)],
        "set": [
            *[("add", value, None)] * 3,
            *[("read", None, rng.sample(range(3), other))] * 2,
            ("contains", value, other > 1),
            (rng.choice(("add", "remove")), value, other > 0),
        ],
        "queue": [("enqueue", value, None), ("dequeue", None, value or None)],
    }
    return rng.choice(choices[name])


@pytest.mark.long
@pytest.mark.parametrize("name", ["cas-register", "set", "queue"])
def test_no_rule_finds_a_violation_in_a_valid_history(name: str) -> None:
    model, rng, found = find(name), random.Random(1), 0
    for _ in range(400):
        operations = []
        for n in range(4):
            at, call = rng.randrange(12), drawn(name, rng)
            is_lost = rng.random() < 0.2
            operations.append(lost(n, n, at, *call[:2]) if is_lost else done(n, n, at, at + rng.randrange(4), *call))
        operations.sort(key=lambda op: op.call)
        if list(violations(model, operations)):
            found += 1
            assert check(model, operations).verdict is Verdict.INVALID, operations
    assert found > 20


def test_the_page_of_a_check_names_and_counts_and_gives_the_reason_once() -> None:
    operations = in_sequence([*OVERWRITTEN, ("read", None, 1), ("read", None, 1)])
    page = page_of("register", history(operations, faults=(fault(7, "start", ["cut", None]),)))
    assert "<span>Violation: stale read.</span>" in page
    assert "Found at least 2 stale reads." in page
    assert "Last fault event before the violation: start: [&#x27;cut&#x27;, null]" in page, (
        "it has no recorded end, so it may be active"
    )
    banner = page[page.index('<p class="more">') :]
    assert page.lower().count(banner[len('<p class="more">') : banner.index(".</p>")].lower()) == 1


def test_an_element_that_a_later_old_snapshot_shows_is_not_lost() -> None:
    updates = [("add", "x", None), ("add", "y", None), ("remove", "y", None)]
    operations = in_sequence([*updates, ("read", None, []), ("read", None, ["x", "y"])])
    assert [anomaly for anomaly, _ in violations(find("set"), operations)] == ["stale-read", "stale-read"]
