"""A reproduction is a parsable, invalid history with the original violation."""

import random
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from linearizability import UNKNOWN, Model, Operation, Outcome, Verdict, check, formats, models
from linearizability.log.tests import histories as logs
from linearizability.model import initial_operations
from linearizability.models import find
from linearizability.report.minimal_history import (
    MAX_OPERATIONS,
    MAX_WORK,
    Reproduction,
    _Trials,
    reproduction,
    to_json_lines,
)
from linearizability.report.page import render
from linearizability.report.tests.fixtures import STALE_LOG, done, history, lost
from linearizability.tests.histories import SUBJECTS, draw
from telegraft.dev.sizes import sized
from telegraft.harness.bench.histories.concurrent_clients import Shape
from telegraft.harness.bench.histories.objects import log_history
from telegraft.harness.bench.histories.violations import MODELS, with_violation

HISTORIES = sized(80, 150)
"""Random ones per model; about half are invalid."""


def read_back(made: Reproduction | str, folder: Path) -> tuple[Operation, ...]:
    path = folder / "contradiction.jsonl"
    path.write_text(made if isinstance(made, str) else made.lines, encoding="utf-8")
    return formats.read(path).operations


def reproduce(model: Model[Any], operations: tuple[Operation, ...]) -> tuple[Reproduction | None, Any]:
    result = check(model, operations)
    return reproduction(model, history(operations), result), result


def test_the_core_alone_is_used_if_it_shows_the_same_violation(tmp_path: Path) -> None:
    operations = (
        done(3, 0, 0, 4, "put", {"key": "x", "value": "1"}, None),
        done(5, 1, 1, 2, "put", {"key": "y", "value": "1"}, None),
        done(9, 1, 6, 8, "get", "x", ""),
    )
    made, result = reproduce(models.find("kv"), operations)
    assert made is not None
    assert (made.operations, made.anomaly, made.is_renumbered) == (2, result.anomaly, False)
    assert read_back(made, tmp_path) == (operations[0], operations[2]), "with their own indices and instants"


def test_context_is_added_if_the_core_needs_it(tmp_path: Path) -> None:
    more = tuple(done(20 + 2 * n, 2, 30_000_000 + n, 30_000_000 + n, "size", None, 2) for n in range(5))
    made, result = reproduce(models.find("log"), (*STALE_LOG[:3], lost(6, 1, 21_000_000, "append", "c"), *more))
    assert result.anomaly == "stale-read"
    assert made is not None
    assert made.anomaly == "stale-read"
    assert [op.index for op in read_back(made, tmp_path)] == [0, 2, 4], "what is read must have been appended"


@pytest.mark.long
def test_a_long_history_gives_the_core_alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    tried: list[int] = []
    right = _Trials.check

    def counted(trials: _Trials, operations: Sequence[Operation]) -> Reproduction | None:
        tried.append(len(operations))
        return right(trials, operations)

    monkeypatch.setattr(_Trials, "check", counted)
    good = log_history(Shape(3000, clients=8))
    end = max(op.ret or op.call for op in good)
    stale = done(10**6, 10**6, end + 1, end + 2, "size", None, 500)
    made, result = reproduce(models.find("log"), (*good, stale))
    assert result.anomaly == "stale-read"
    assert made is not None
    assert made.operations == len(result.core) < MAX_OPERATIONS
    assert made.anomaly == "phantom", "nobody appended what stands before"
    assert sum(tried) < 2 * MAX_WORK, "nothing is tried when there is no work left for it"
    assert check(models.find("log"), read_back(made, tmp_path)).verdict is Verdict.INVALID


@pytest.mark.long
@pytest.mark.parametrize("name", ["register", "cas-register", "kv", "set", "counter", "queue", "stack", "log"])
def test_every_violation_of_random_histories_is_reproduced(tmp_path: Path, name: str) -> None:
    rng, model, invalid = random.Random(f"reproduction {name}"), models.find(name), 0
    for _ in range(HISTORIES):
        operations = tuple(logs.draw(rng) if name == "log" else draw(rng, SUBJECTS[name]))
        made, result = reproduce(model, operations)
        if result.verdict is not Verdict.INVALID:
            assert made is None
            continue
        if not all(is_writable(op) for op in operations):
            continue
        invalid += 1
        assert made is not None, operations
        assert check(model, read_back(made, tmp_path)).verdict is Verdict.INVALID
    assert invalid > HISTORIES // 20


def is_writable(op: Operation) -> bool:
    """Return whether JSON Lines can represent the operation; some messages are Python tuples."""
    if op.outcome is not Outcome.OK:
        return op.ret is None and op.output is UNKNOWN
    return op.output is not UNKNOWN


def test_indices_that_leave_no_room_are_renumbered(tmp_path: Path) -> None:
    operations = (done(0, 0, 0, 5, "write", 1, None), done(1, 1, 6, 7, "read", None, 2))
    lines, is_renumbered = to_json_lines(operations)
    assert is_renumbered
    assert '"was": 1' in lines
    assert [op.index for op in read_back(lines, tmp_path)] == [0, 2]


def test_events_at_one_instant_round_trip(tmp_path: Path) -> None:
    operations = (
        done(0, 0, 5, 5, "write", 1, None),  # takes no time
        done(2, 0, 5, 7, "read", None, 1),  # of the same process, at the same instant
        done(4, 0, 7, 7, "read", None, 1),  # and again
        done(6, 1, 7, 9, "read", None, 1),
    )
    lines, is_renumbered = to_json_lines(operations)
    again = read_back(lines, tmp_path)
    assert [(op.process, op.call, op.ret, op.input, op.output) for op in again] == [
        (op.process, op.call, op.ret, op.input, op.output) for op in operations
    ]
    assert not is_renumbered


def test_processes_with_names_get_numbers(tmp_path: Path) -> None:
    operations = (Operation(0, "web", 0, 1, ("write", 1), None), Operation(2, "job", 2, 3, ("read", None), 2))
    assert [op.process for op in read_back(to_json_lines(operations)[0], tmp_path)] == [0, 1]


@pytest.mark.parametrize(
    ("name", "initial", "f", "value", "output"),
    [
        ("register", 0, "read", None, None),
        ("kv", {"x": "a"}, "get", "x", ""),
        ("set", [1, 2], "read", None, [1]),
        ("counter", 3, "read", None, 0),
        ("queue", ["a"], "dequeue", None, None),
        ("mutex", True, "acquire", None, None),
        ("log", ["a"], "read", None, []),
    ],
)
def test_a_contradiction_with_the_initial_value_is_reproduced(tmp_path, name, initial, f, value, output) -> None:
    model, operations = models.find(name), (done(0, 4, 0, 1, f, value, output),)
    result = check(model, operations, initial=initial)
    whole = history((*initial_operations(model, initial, operations), *operations))
    made = reproduction(model, whole, result)
    assert made is not None
    again = read_back(made, tmp_path)
    assert check(model, again).verdict is Verdict.INVALID
    assert again[-1].process == 4


def test_a_reply_with_request_and_reply_fields_is_wrapped(tmp_path: Path) -> None:
    told = {"request": 1, "reply": 2}
    again = read_back(to_json_lines((done(0, 0, 0, 1, "ask", "x", told),))[0], tmp_path)
    assert again[0].output == told


@pytest.mark.parametrize("value", [object(), float("nan"), {1: 2}, {"a"}])
def test_values_that_json_does_not_have_are_not_reproduced(value: Any) -> None:
    operations = (done(0, 0, 0, 1, "read", value, 2), done(2, 0, 3, 4, "read", value, 3))
    made, result = reproduce(models.find("register"), operations)
    assert result.verdict is Verdict.INVALID
    assert made is None


def test_valid_histories_have_no_reproduction() -> None:
    assert reproduce(models.find("log"), STALE_LOG[:2])[0] is None


def sequential(calls) -> tuple[Operation, ...]:
    return tuple(done(2 * n, n % 3, 2 * n, 2 * n + 1, *call) for n, call in enumerate(calls))


@pytest.mark.long
@pytest.mark.parametrize("name", MODELS)
def test_the_reproduction_of_a_long_history_blames_the_same_operations(tmp_path, name) -> None:
    valid, last = with_violation(name, Shape(300, clients=3, unknown=0.0))
    made, result = reproduce(find(name), (*valid, *last))
    again = check(find(name), read_back(made, tmp_path))
    assert {(op.call, op.ret) for op in result.core} <= {(op.call, op.ret) for op in again.core}
    assert made.is_same
    assert made.operations <= len(result.core) + 1


@pytest.mark.parametrize(("name", "puts", "takes"), [("queue", "enqueue", "dequeue"), ("stack", "push", "pop")])
def test_the_call_that_put_a_value_in_is_found_however_long_the_history(tmp_path, monkeypatch, name, puts, takes):
    monkeypatch.setattr("linearizability.report.minimal_history.MAX_WORK", 50)
    rounds = [call for n in range(100) for call in ((puts, n, None), (takes, None, n))]
    wrong = "b" if name == "queue" else "a"
    made, result = reproduce(
        find(name), sequential([*rounds, (puts, "a", None), (puts, "b", None), (takes, None, wrong)])
    )
    assert f"'{wrong}' was {'enqueued' if name == 'queue' else 'pushed'} by operation 40" in result.reason
    assert made.is_same
    assert [op.input for op in read_back(made, tmp_path)] == [(puts, "a"), (puts, "b"), (takes, None)]


@pytest.mark.long
def test_the_page_notes_a_reproduction_with_a_different_violation() -> None:
    model = find("kv")

    def page_of(appends: int) -> str:
        texts = [f"{n}," for n in range(appends)]
        calls = [("append", {"key": "x", "value": text}, None) for text in texts]
        recorded = history(sequential([*calls, ("get", "x", "".join(texts[:-1]))]))
        return render(model, recorded, check(model, recorded.operations))

    assert "it fails for a different reason" in page_of(MAX_OPERATIONS + 1)
    assert "with this contradiction." in page_of(3)


def test_a_model_without_unknown_replies_gets_its_reproduction() -> None:
    class Tickets(Model):
        def init(self):
            return 0

        def step(self, state, input, output):
            return [output] if output > state else []

    made, result = reproduce(Tickets(), sequential([("take", None, 2), ("take", None, 1)]))
    assert (len(result.core), made.operations, made.is_same) == (2, 2, True)


@pytest.mark.parametrize(
    ("name", "calls"),
    [
        ("counter", [*[("add", 1, None)] * 3, ("read", None, 3), ("read", None, 2)]),
        ("lease", [("acquire", None, 72), ("acquire", None, 74), ("renew", 72, True)]),
        ("set", [("add", 3, None), ("remove", 3, None), ("contains", 3, True)]),
    ],
)
def test_each_reply_of_a_reproduction_has_what_it_needs(tmp_path, name, calls) -> None:
    made, _ = reproduce(find(name), sequential(calls))
    assert made.is_same
    assert [op.input for op in read_back(made, tmp_path)] == [(f, value) for f, value, _ in calls]


@pytest.mark.parametrize(("name", "puts", "takes"), [("queue", "enqueue", "dequeue"), ("stack", "push", "pop")])
def test_if_a_lost_take_could_excuse_an_order_the_take_that_got_the_value_is_named(tmp_path, name, puts, takes):
    rounds = [call for n in range(150) for call in ((puts, n, None), (takes, None, n))]
    wrong = "ba" if name == "queue" else "ab"
    calls = [*rounds, (puts, "a", None), (puts, "b", None), *((takes, None, value) for value in wrong)]
    made, result = reproduce(find(name), (lost(-2, 9, -1, takes, None), *sequential(calls)))
    assert [op.output for op in result.core] == list(wrong)
    assert (made.is_same, made.operations) == (True, 4)


def test_a_state_based_core_is_not_described_as_a_conflict() -> None:
    model = find("mutex")
    recorded = history(sequential([(f, None, None) for f in ["acquire", "release"] * 150 + ["acquire"] * 2]))
    result = check(model, recorded.operations)
    assert result.core_is_of_state
    text = render(model, recorded, result)
    assert "No order of the operations explains the reply to operation 602 of process" in text
    assert "cannot both be true" not in text


def test_the_page_notes_a_missing_reproduction() -> None:
    model, recorded = find("register"), history(sequential([("read", {"a"}, 2)]))
    assert "No short history was found" in render(model, recorded, check(model, recorded.operations))


@pytest.mark.parametrize(("work", "is_tried"), [(590, False), (900, True)])
def test_a_candidate_is_checked_only_if_the_budget_can_shrink_it_enough(monkeypatch, work, is_tried):
    monkeypatch.setattr("linearizability.report.minimal_history.MAX_WORK", work)
    monkeypatch.setattr("linearizability.report.minimal_history.LAST_TRIED", ())
    sizes = []
    check_trial = _Trials.check
    monkeypatch.setattr(_Trials, "check", lambda self, ops: sizes.append(len(ops)) or check_trial(self, ops))
    appends = [("append", f"v{number}", number + 1) for number in range(520)]
    reproduce(find("log"), sequential([*appends, ("size", None, 519)]))
    assert (max(sizes) > MAX_OPERATIONS) == is_tried
