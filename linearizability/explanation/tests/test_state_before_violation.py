"""Tests explanations by the state before a violation: their states, calls and text."""

import random
from collections.abc import Hashable, Sequence
from dataclasses import replace
from itertools import combinations
from typing import Any

import pytest

from linearizability import UNKNOWN, Model, Operation, Outcome, Verdict, check
from linearizability.explanation.explanation import MAX_CORE_SIZE
from linearizability.history import History
from linearizability.models import find
from linearizability.report.page import render
from linearizability.search.witness import replay_error
from linearizability.tests.collection_histories import KINDS, played
from linearizability.tests.histories import SUBJECTS, draw
from linearizability.tests.support import sequence
from linearizability.values import MAX_DESCRIPTION_CHARACTERS, shorten
from telegraft.dev.sizes import sized

HISTORIES_PER_MODEL = sized(70, 120)


def returns_of(operations):
    return sorted((op for op in operations if op.ret is not None), key=lambda op: op.ret)


def ends_of(model: Model[Any], state: Any, left: list[Operation]) -> set[Hashable]:
    """The states after all orders of these operations."""
    if not left:
        return {state}
    first_return = min(float("inf") if op.ret is None else op.ret for op in left)
    found: set[Hashable] = set()
    for op in left:
        if op.call <= first_return:
            rest = [other for other in left if other is not op]
            for after in model.step(state, op.input, op.output):
                found |= ends_of(model, after, rest)
    return found


def all_states(model: Model[Any], part: Sequence[Operation], offending: Operation) -> set[Hashable]:
    """By brute force: where the object may be when the offending reply comes."""
    returns = returns_of(part)
    past = {op.index for op in returns[: returns.index(offending)]}
    called = [op for op in part if op.call <= offending.ret and op is not offending]
    certain = [op for op in called if op.index in past and op.outcome is Outcome.OK]
    perhaps = [op for op in called if op not in certain]
    found: set[Hashable] = set()
    for count in range(len(perhaps) + 1):
        for happened in combinations(perhaps, count):
            found |= ends_of(model, model.init(), [*certain, *happened])
    return found


@pytest.mark.long
@pytest.mark.parametrize("name", SUBJECTS)
def test_the_states_are_those_of_all_orders(name: str) -> None:
    model = SUBJECTS[name].model()
    seen = 0
    for seed in range(HISTORIES_PER_MODEL):
        operations = draw(random.Random(f"before {name} {seed}"), SUBJECTS[name], 6)
        result = check(model, operations)
        if result.verdict is not Verdict.INVALID:
            assert (result.states, result.explained_order) == ((), ())
            continue
        seen += 1
        (label,) = [p.label for p in result.partitions if p.verdict is Verdict.INVALID]
        part = model.partition(sorted(operations, key=lambda op: (op.call, op.index)))[label]
        offending = result.offending
        assert set(result.states) == all_states(model, part, offending), seed
        assert len(result.states) == len(set(result.states))
        assert not any([*model.step(state, offending.input, offending.output)] for state in result.states), seed
        end = returns_of(part).index(offending)
        past = [op for op in part if op in returns_of(part)[:end] or op in result.explained_order]
        past = [op for op in past if not (model.only_reads(op.input, op.output) and op.outcome is not Outcome.OK)]
        assert replay_error(model, past, result.explained_order, lambda: None) is None, seed
        assert 0 < len(result.core) <= MAX_CORE_SIZE
    assert seen > HISTORIES_PER_MODEL // 8


@pytest.mark.long
@pytest.mark.parametrize("name", KINDS)
def test_where_the_states_are_too_many_the_fast_check_gives_the_order(name: str, monkeypatch) -> None:
    monkeypatch.setattr("linearizability.models.intervals.MAX_SHORT_HISTORY", 0)
    monkeypatch.setattr("linearizability.search.frontier.EXTRA_STATES", -1_000)
    monkeypatch.setattr("linearizability.search.frontier.SHORT_HISTORY", 0)
    model, invalid, reported = find(name), 0, 0
    for seed in range(400):
        operations = played(random.Random(f"order {name} {seed}"), name)
        result = check(model, operations)
        invalid += result.verdict is Verdict.INVALID
        if result.states or not result.explained_order:
            continue
        reported += 1
        (part,) = model.partition(operations).values()
        assert result.offending == check(model, operations, fast=False).offending, seed
        past = [op for op in part if op.ret is not None and op.ret < result.offending.ret]
        past += [op for op in result.explained_order if op not in past]
        assert replay_error(model, past, result.explained_order, lambda: None) is None, seed
    assert reported > invalid // 2 > 20


def rounds_of_a_lock(count: int) -> list[Operation]:
    """Clients that ask for a lock all the time, and are refused while another one holds it; some get no answer. At last
    two hold it: operations 1,000,000 and 1,000,001."""
    made: list[Operation] = []
    for n in range(count):
        start, owner = 100 * n, n % 4
        calls = [
            (start, start + 20, owner, "acquire", None),
            (start + 5, start + 40, 4 + n % 3, "acquire", False),
            (start + 30, start + 35, 8 + n % 3, "release", False),
            (start + 50, start + 70, 11 if n % 7 == 3 else owner, "release", None),  # taken over after a timeout
        ]
        for call, ret, process, f, output in calls:
            made.append(Operation(len(made), process, call, ret, (f, None), output))
    end = 100 * count
    # The last release takes long: were it not for all the others, it could have come between the two.
    made[-1] = replace(made[-1], ret=end + 25)
    return [
        *made,
        Operation(1_000_000, 20, end, end + 10, ("acquire", None), None),
        Operation(1_000_001, 21, end + 20, end + 30, ("acquire", None), None),
    ]


@pytest.mark.long
@pytest.mark.parametrize("count", [20, 200, 2_000])
def test_a_lock_with_two_holders_is_explained_by_two_calls(count: int) -> None:
    result = check(find("mutex"), rounds_of_a_lock(count))
    assert [op.index for op in result.core] == [1_000_000, 1_000_001]
    assert result.states == (True,)
    assert result.reason == (
        "no order of the operations explains the reply to operation 1000001 of process 21: acquire. Every order that "
        "explains the replies before it leads to this state: held. "
        "The state was produced by operation 1000000 of process 20: "
        "acquire"
    )


def test_the_page_does_not_doubt_the_calls_that_led_to_a_state() -> None:
    operations = rounds_of_a_lock(20)
    result = check(find("mutex"), operations, fast=False)
    assert result.core_is_of_state
    assert "may not be minimal" not in render(find("mutex"), History("h", tuple(operations)), result)


SENTENCES: dict[str, tuple[list[tuple[Any, Any]], str]] = {
    "register": (
        [(("write", 1), None), (("write", 2), None), (("read", None), 1)],
        "the value was 1 again after 2, but it was written only once",
    ),
    "cas-register": (
        [(("write", 1), None), (("cas", (1, 2)), True), (("read", None), 1)],
        "operation 1 of process 0: set 1 to 2; operation 2 of process 0: read 1",
    ),
    "kv": (
        [(("put", ("k", "a")), None), (("append", ("k", "b")), None), (("get", "k"), "a")],
        "operation 1 of process 0: append 'b'; operation 2 of process 0: get 'a'",
    ),
    "kv-whole": (
        [(("put", ("k", "a")), None), (("put", ("l", "b")), None), (("get", "k"), "")],
        "operation 0 of process 0: key 'k': put 'a'; operation 2 of process 0: key 'k': get ''",
    ),
    "set": (
        [(("add", 1), None), (("add", 2), None), (("remove", 1), None), (("read", None), [1, 2])],
        "operation 2 of process 0: remove 1; operation 3 of process 0: read: [1, 2]",
    ),
    "counter": (
        [(("add", 2), None), (("add", 3), None), (("read", None), 2)],
        "operation 1 of process 0: add 3; operation 2 of process 0: read 2",
    ),
    "queue": (
        [(("enqueue", 1), None), (("enqueue", 1), None), (("enqueue", 2), None), (("dequeue", None), 2)],
        "operation 0 of process 0: enqueue 1; operation 3 of process 0: dequeue 2",
    ),
    "stack": (
        [(("push", 1), None), (("push", 1), None), (("push", 2), None), (("pop", None), 1)],
        "operation 2 of process 0: push 2; operation 3 of process 0: pop 1",
    ),
    "mutex": (
        [(("acquire", None), None), (("release", None), None), (("acquire", None), None), (("acquire", None), None)],
        "operation 2 of process 0: acquire; operation 3 of process 0: acquire",
    ),
    "log": (
        [(("append", "a"), 1), (("read", None), [])],
        "operation 1 (read) was called after operation 0 (append) had returned with its message at 1, but saw "
        "at most 0 entries",
    ),
}
"""A small wrong history of each model, and what is said of it."""


@pytest.mark.parametrize("name", SENTENCES)
def test_each_model_has_its_sentence(name: str) -> None:
    calls, message = SENTENCES[name]
    result = check(find(name), sequence(*calls))
    where = " in key 'k'" if name == "kv" else ""
    general = f"these 2 operations cannot all be true{where}, whether or not the others took effect: "
    conflict, *sources = result.reason.split(". Operation ")
    assert len(sources) == len(result.sources)
    assert conflict == (general if message.startswith("operation") and name != "log" else "") + message
    assert len(result.core) == 2


class Recorder(Model[Any]):
    """Holds everything that was noted, and describes no states. What was forgotten is no longer there."""

    def init(self) -> Any:
        return frozenset()

    def step(self, state: Any, input: Any, output: Any) -> Any:
        f, value = input
        if f == "note":
            return [state | {value}]
        if f == "forget":
            return [frozenset()] if state else []
        return [state] if output == len(state) else []


@pytest.mark.long
@pytest.mark.parametrize("count", [2, 120])
def test_states_without_a_description_are_readable_and_short(count: int) -> None:
    operations = [Operation(n, 0, 10 * n, 10 * n + 5, ("note", f"v{n:03}"), None) for n in range(count)]
    end = 10 * count
    late = Operation(count, 1, 0, end + 50, ("forget", None), None)  # another order would excuse the count
    wrong = Operation(count + 1, 0, end + 60, end + 70, ("count", None), count + 7)
    reason = check(Recorder(), [late, *operations, wrong]).reason
    assert len(reason) < 6 * MAX_DESCRIPTION_CHARACTERS
    assert "frozenset" not in reason


def test_of_returns_at_one_instant_a_fast_check_names_the_one_that_offends() -> None:
    calls = [
        (0, 1, "enqueue", 1, None),
        (2, 3, "dequeue", None, 1),
        (4, 6, "enqueue", 2, None),
        (5, 6, "dequeue", None, 1),
    ]
    operations = [Operation(n, n, call, ret, (f, v), reply) for n, (call, ret, f, v, reply) in enumerate(calls)]
    assert check(find("queue"), operations, explain=False).offending.index == 3


def test_a_reason_names_the_offending_reply_or_none_but_never_just_the_last(monkeypatch) -> None:
    monkeypatch.setattr("linearizability.search.frontier.MAX_WIDTH", 0)
    monkeypatch.setattr("linearizability.explanation.explanation.CORE_TRIALS", 0)
    calls = [("add", 1, None), ("remove", 1, None), ("add", 1, None), ("read", None, [])]
    calls += [("add", n, None) for n in range(2, 8)]
    operations = [Operation(n, 0, 2 * n, 2 * n + 1, (f, value), reply) for n, (f, value, reply) in enumerate(calls)]
    assert check(find("set"), operations).core[-1].index == 3
    monkeypatch.setattr("linearizability.explanation.explanation.MAX_LOCATING_CHECKS", 0)
    result = check(find("set"), operations)
    assert (result.verdict, result.core) == (Verdict.INVALID, ())


def test_a_long_list_is_cut_between_its_values() -> None:
    values = list(range(1_000, 1_100))
    before, _, after = shorten(repr(values)).split(" ... ")
    assert {int(number) for number in f"{before}{after}".strip("[]").split(",")} < set(values)


@pytest.mark.parametrize(
    ("name", "calls", "text"),
    [
        ("set", [("add", 10, None), ("add", "a", None), ("add", 9, None), ("add", 9.5, None)], "[9, 9.5, 10, 'a']"),
        ("unordered-queue", [("enqueue", 10, None), ("enqueue", 9, None)], "[9, 10]"),
        ("multi-register", [], "null in all registers"),
        ("multi-register", [("txn", [["w", 10, "a"], ["w", 9, "b"]], None)], "9: 'b', 10: 'a'"),
        ("fenced-lock", [], "free"),
        ("fenced-lock", [("acquire", None, 7)], "held with token 7"),
        ("fenced-lock", [("acquire", None, 7), ("release", 7, True)], "free, after token 7"),
        ("lease", [("acquire", None, UNKNOWN)], "held with a token that no client saw"),
        ("bounded-queue", [("enqueue", 1, None), ("enqueue", 2, None)], "[1, 2] with room for at least 2 in all"),
        ("bounded-queue", [("enqueue", 1, None), ("enqueue", 2, False)], "[1] with room for 1 in all"),
    ],
)
def test_states_are_described_with_numbers_sorted(name, calls, text):
    model = find(name)
    state = model.init()
    for n, (f, value, reply) in enumerate(calls):
        ((op,),) = model.partition([Operation(n, 0, n, n, (f, value), reply)]).values()
        (state,) = model.step(state, op.input, op.output)
    assert model.describe_state(state) == text


def test_a_state_does_not_come_from_a_call_that_changed_nothing():
    """Nobody enqueued 999, and the last call before it is one of many refusals."""
    calls = [("enqueue", n, None) for n in range(5)] + [("enqueue", 5, False)]
    calls += [call for n in range(60) for call in (("dequeue", None, n), ("enqueue", n + 5, None))]
    calls += [("enqueue", 65, False), ("dequeue", None, 999)]
    operations = [Operation(n, 0, 2 * n, 2 * n + 1, (f, value), reply) for n, (f, value, reply) in enumerate(calls)]
    result = check(find("bounded-queue"), operations)
    assert [op.input for op in result.core] == [("enqueue", 64), ("dequeue", None)]
