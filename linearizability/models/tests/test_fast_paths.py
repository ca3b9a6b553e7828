"""Compares the fast paths with the general search and brute force, and checks that they apply where they should."""

import random
import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

import pytest

from linearizability import UNKNOWN, Operation, Outcome, Verdict, check
from linearizability.explanation.minimal_core import optional
from linearizability.explanation.tests.cores import of_one_object
from linearizability.fast_check import FastResult
from linearizability.limits import Limits
from linearizability.models import find
from linearizability.search import ENGINES
from linearizability.search.just_in_time import UNLIMITED_MOVES
from linearizability.search.witness import replay_error
from linearizability.tests.brute_force import explainable
from linearizability.tests.histories import Subject, draw
from linearizability.tests.support import no_tick

HISTORIES = 500

FOUND_EMPTY = 0.2
"""The fraction of dequeues with a response that found the queue empty."""


class Case(NamedTuple):
    model: str
    subject: Callable[[], Subject]  # one for each history: values are used once
    decided: float  # at least this share of the histories


def _unique(model: str, puts: str, others: Sequence[tuple[str, Any]], replies: Sequence[Any]) -> Callable[[], Subject]:
    """Requests that use no value twice, and replies among the values used."""

    def subject() -> Subject:
        values = iter(range(1, 1_000))

        def request(rng: random.Random) -> tuple[str, Any]:
            return rng.choice([(puts, None), *others])

        def numbered(rng: random.Random) -> tuple[str, Any]:
            f, value = request(rng)
            return (f, next(values)) if f == puts else (f, value)

        def reply(rng: random.Random, asked: tuple[str, Any]) -> Any:
            return None if asked[0] == puts else rng.choice(replies)

        return Subject(lambda: find(model), numbered, reply)

    return subject


def _unit(rng: random.Random) -> tuple[str, Any]:
    return rng.choice([("read", None), ("add", 2), ("add", 2)])


SETS: tuple[list[int], ...] = ([], [1], [2], [1, 2], [3], [1, 3], [1, 2, 3], [2, 3], [4, 1, 2])

CASES = {
    "unique-register": Case("register", _unique("register", "write", [("read", None)], (None, 1, 2, 3)), 0.9),
    "grow-only-set": Case("set", _unique("set", "add", [("read", None)], SETS), 0.9),
    "unit-counter": Case(
        "counter",
        lambda: Subject(
            lambda: find("counter"),
            _unit,
            lambda rng, asked: rng.choice((0, 2, 2, 4, 4, 6, 3)) if asked[0] == "read" else None,
        ),
        0.9,
    ),
    "unique-queue": Case("queue", _unique("queue", "enqueue", [("dequeue", None), ("peek", None)], (1, 2, 3, 4)), 0.15),
    "unique-stack": Case("stack", _unique("stack", "push", [("pop", None), ("peek", None)], (1, 2, 3, 4)), 0.15),
}


def histories(name: str, most: int = 7) -> list[list[Operation]]:
    """Random partitions of the case, in the order of their calls."""
    case = CASES[name]
    found: list[list[Operation]] = []
    for seed in range(HISTORIES):
        rng = random.Random(f"fast {name} {seed}")
        operations = draw(rng, case.subject(), most)
        if name in ("unique-queue", "unique-stack") and rng.random() < 0.7:
            operations = _all_known(rng, operations)
        for part in find(case.model).partition(operations).values():
            found.append(sorted(part, key=lambda op: (op.call, op.index)))
    return found


def _all_known(rng: random.Random, operations: list[Operation]) -> list[Operation]:
    """The same with every dequeue or pop ok and answered by "empty" or by a value that was put in, each once: what the
    checks of queues and stacks decide, and what leaves nothing but the order to be wrong."""
    values = [op.input[1] for op in operations if op.input[0] in ("enqueue", "push")]
    rng.shuffle(values)
    every = list(values)
    found: list[Operation] = []
    for op in operations:
        if op.input[0] in ("enqueue", "push"):
            found.append(op)
        elif values:
            ret = op.call + rng.randint(0, 3) if op.ret is None else op.ret
            output = rng.choice(every) if op.input[0] == "peek" else values.pop()
            output = None if rng.random() < FOUND_EMPTY else output
            found.append(replace(op, output=output, outcome=Outcome.OK, ret=ret))
    return found


@pytest.mark.long
@pytest.mark.parametrize("name", CASES)
def test_fast_verdict_matches_brute_force(name: str) -> None:
    model = find(CASES[name].model)
    seen: Counter[str] = Counter()
    for operations in histories(name):
        if not any(op.outcome is Outcome.OK for op in operations):
            continue
        found = model.fast_check(operations, no_tick)
        if found is None:
            seen["left to the search"] += 1
            continue
        assert found.method == name
        assert (found.verdict is Verdict.VALID) == explainable(model, operations), operations
        if found.verdict is Verdict.VALID:
            assert replay_error(model, operations, found.order, no_tick) is None
        else:
            _verify_contradiction(name, operations, found)
        seen[found.verdict] += 1
    decided = seen["valid"] + seen["invalid"]
    assert decided >= CASES[name].decided * sum(seen.values()), seen
    assert min(seen["valid"], seen["invalid"]) > HISTORIES // 40, seen


def _verify_contradiction(name: str, operations: list[Operation], found: FastResult) -> None:
    """Assert that the core is invalid by itself, names the earliest return, and is minimal if it claims to be."""
    model = find(CASES[name].model)
    if found.contradiction is None:
        return
    core = found.contradiction.operations
    assert set(core) <= set(operations)
    held = {op.index for op in core}

    def contradict(some: set[int]) -> bool:
        """Whether these cannot all be true, whether or not the others took effect."""
        others = [
            optional(op) for op in operations if op.index not in some and not model.only_reads(op.input, op.output)
        ]
        return not explainable(model, [*others, *(op for op in operations if op.index in some)])

    if name in ("unique-queue", "unique-stack") and not contradict(held):
        contradict = _conflict_check(operations, core)  # some value was put in, and no operation took it
    assert contradict(held), (operations, core)
    if found.contradiction.is_minimal:
        for index in held:
            assert not contradict(held - {index}), (operations, core)
    if name == "unique-stack":
        assert found.contradiction.offending is None  # an earlier return may be in another contradiction
        return
    search = ENGINES["just-in-time"](of_one_object(model), operations, Limits(time.monotonic))
    search.run(UNLIMITED_MOVES)
    search.locate()
    offending, located = found.contradiction.offending, search.offending
    assert offending is not None
    assert located is not None
    assert offending.ret == located.ret


def _conflict_check(operations: list[Operation], core: Sequence[Operation]) -> Callable[[set[int]], bool]:
    """Return a check of whether operations conflict, given only the recorded operations on their values."""
    model = find("queue" if any(op.input[0] in ("enqueue", "dequeue") for op in operations) else "stack")
    values = {value_of(op) for op in core} - {None}

    def contradict(some: set[int]) -> bool:
        trial = [op for op in core if op.index in some]
        for op in operations:
            if op.index not in some and op.input[0] not in ("peek", "empty") and value_of(op) in values:
                is_put = op.input[0] in ("enqueue", "push")
                trial.append(replace(op, outcome=Outcome.UNKNOWN, ret=op.ret if is_put else None))
        return not explainable(model, trial)

    return contradict


def value_of(op: Operation) -> Any:
    return op.input[1] if op.input[0] in ("enqueue", "push") else op.output


LONG = 1_000


def _rounds(puts: str, takes: str, reply: Callable[[int], Any]) -> list[Operation]:
    """One client that puts a value in and asks, again and again, beside one that puts in at the same time."""
    found: list[Operation] = []
    for n in range(LONG):
        at = 10 * n
        found.append(Operation(3 * n, 0, at, at + 6, (puts, 2 * n + 1), None))
        found.append(Operation(3 * n + 1, 1, at + 1, at + 7, (puts, 2 * n + 2), None))
        found.append(Operation(3 * n + 2, 0, at + 8, at + 9, (takes, None), reply(n)))
    return found


@pytest.mark.long
@pytest.mark.parametrize(
    ("model", "operations"),
    [
        ("register", _rounds("write", "read", lambda n: 2 * n + 1 + n % 2)),
        ("queue", _rounds("enqueue", "dequeue", lambda n: n + 1)),
    ],
)
def test_long_histories_need_no_search(model: str, operations: list[Operation]) -> None:
    result = check(find(model), operations, explain=False)
    assert result.verdict is Verdict.VALID
    assert [p.configurations for p in result.partitions] == [0]
    late = replace(operations[-1], output=operations[2].output)
    result = check(find(model), [*operations[:-1], late])
    assert result.verdict is Verdict.INVALID
    assert late in result.core
    assert result.offending == late


def test_the_read_that_shows_a_write_to_have_happened_is_named() -> None:
    """Of the write it is only known that it happened by 4, or never."""
    operations = [
        Operation(0, 0, 1, 6, ("read", None), 1),
        Operation(1, 1, 2, 4, ("write", 1), UNKNOWN, Outcome.UNKNOWN),
        Operation(2, 2, 9, 14, ("read", None), None),
    ]
    result = check(find("register"), operations)
    assert ([op.index for op in result.core], result.core_is_minimal) == ([0, 2], True)


def test_a_queue_that_was_found_empty_needs_no_search():
    """Long, never short of values but at the start, and with one reply "empty" among them."""
    operations = _rounds("enqueue", "dequeue", lambda n: n + 1)
    empty = Operation(-1, 2, -5, 1, ("dequeue", None), None)
    result = check(find("queue"), [empty, *operations], explain=False)
    assert (result.verdict, result.partitions[0].method) == (Verdict.VALID, "unique-queue")
    late = replace(empty, call=500, ret=700)
    result = check(find("queue"), [late, *operations])
    assert result.verdict is Verdict.INVALID
    assert "found the queue empty, but throughout that call it held" in result.reason
    assert (len(result.core), result.core_is_minimal, result.offending.index) == (2, True, -1)


def nested(depth):
    """Values that are pushed and popped one inside the other, by calls that overlap, again and again."""
    found, at = [], 0
    for turn in range(LONG // depth):
        values = range(turn * depth + 1, (turn + 1) * depth + 1)
        for f, order in (("push", values), ("pop", reversed(values))):
            for value in order:
                argument, reply = (value, None) if f == "push" else (None, value)
                found.append(Operation(len(found), len(found) % 3, at, at + 4, (f, argument), reply))
                at += 2
        at += 5
    return found


def test_a_long_history_of_a_stack_needs_no_search():
    operations = nested(10)
    result = check(find("stack"), operations, explain=False)
    assert (result.verdict, result.partitions[0].method) == (Verdict.VALID, "unique-stack")
    one, other = (next(op for op in operations if op.output == value) for value in (503, 508))
    swapped = {one.index: replace(one, output=other.output), other.index: replace(other, output=one.output)}
    result = check(find("stack"), [swapped.get(op.index, op) for op in operations])
    assert result.verdict is Verdict.INVALID
    assert "were not popped in LIFO order" in result.reason
    assert len(result.core) <= 4
    assert result.core_is_minimal


def test_a_queue_names_the_two_values_that_came_out_in_the_wrong_order():
    """Though the one that should have come first left the queue long after the other."""
    operations = _rounds("enqueue", "dequeue", lambda n: n + 1)
    takes = [op for op in operations if op.input[0] == "dequeue"]
    early, late = takes[300], takes[600]
    swapped = {early.index: replace(early, output=late.output), late.index: replace(late, output=early.output)}
    result = check(find("queue"), [swapped.get(op.index, op) for op in operations])
    assert result.verdict is Verdict.INVALID
    assert "were not dequeued in FIFO order" in result.reason
    assert len(result.core) <= 4
    assert result.offending.index == early.index


def test_a_value_peeked_twice_does_not_block_itself():
    calls = [
        (1, 2, "enqueue", 1, None),
        (1, 1, "peek", None, 1),
        (1, 6, "dequeue", None, 1),
        (2, 3, "enqueue", 2, None),
        (3, 4, "dequeue", None, 2),
        (6, 8, "peek", None, 1),
    ]
    operations = [Operation(n, n, call, ret, (f, value), reply) for n, (call, ret, f, value, reply) in enumerate(calls)]
    found = find("queue").fast_check(operations, no_tick)
    assert operations[4] in found.contradiction.operations
    _verify_contradiction("unique-queue", operations, found)
