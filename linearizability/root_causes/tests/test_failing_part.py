"""Tests that the work after an invalid verdict does not grow with the rest of the history."""

from dataclasses import replace

import pytest

from linearizability import UNKNOWN, History, Outcome, check
from linearizability.command.initial_hint import suggest_initial
from linearizability.explanation import overwrites
from linearizability.models import find
from linearizability.models.keyed import Keyed
from linearizability.report import contradiction_text
from linearizability.report.minimal_history import reproduction
from linearizability.tests.support import sequential

FAILED = object()


def history_of(steps):
    operations = sequential(steps)
    failed = [replace(op, output=UNKNOWN, outcome=Outcome.FAIL) for op in operations if op.output is FAILED]
    return History("h", tuple(op for op in operations if op.output is not FAILED), tuple(failed))


def spy_on(model):
    """Return a list that collects the requests which the model is asked to split or decide."""
    requests = []

    def spying(method):
        def spy(operations, *more):
            requests.extend(op.input for op in operations)
            return method(operations, *more)

        return spy

    model.partition = spying(model.partition)
    model.decide = spying(model.decide)
    return requests


@pytest.mark.parametrize(
    ("name", "f", "values", "read"),
    [
        ("register", "write", (1, 2), ("read", ["x", None], ["x", 2])),
        ("counter-bounds", "add", (1, 2), ("read", ["x", None], ["x", 3])),
        ("kv", "put", ("a", "b"), ("get", "x", "b")),
        ("map", "put", (1, 2), ("get", "x", 2)),
    ],
)
def test_the_operations_on_other_keys_are_split_only_once(name, f, values, read):
    model = find(name) if f == "put" else Keyed(find(name), "0")
    steps = [(f, [key, value], reply) for key in "yx" for value, reply in zip(values, (None, FAILED), strict=True)]
    history = history_of([*steps, read])
    requests = spy_on(model)

    result = suggest_initial(model, history, check(model, history.operations + history.failed))
    assert [op.index for op in result.failed_writes] == [3]
    assert contradiction_text(model, history, result)
    assert reproduction(model, history, result)
    # A model with a guarantee does not say which keys are valid, so one trial looks for their violations.
    assert requests.count((f, ["y", values[0]])) == (2 if model.guarantee else 1)
    assert requests.count((f, ["y", values[1]])) == (3 if model.guarantee else 0)


@pytest.mark.parametrize(("read", "named"), [(-1, [1]), (-30, [59]), (2, []), (99, [])])
def test_the_distant_past_of_a_register_is_split_only_once(monkeypatch, read, named):
    monkeypatch.setattr(overwrites, "RECENT_OPERATIONS", 5)
    steps = [step for n in range(1, 31) for step in (("write", n, None), ("write", -n, FAILED))]
    history = history_of([*steps, ("read", None, read)])
    model = find("register")
    requests = spy_on(model)

    assert [op.index for op in check(model, history.operations + history.failed).failed_writes] == named
    assert requests.count(("write", 10)) == 1
    assert ("write", -10) not in requests


def test_an_uncertain_enqueue_with_a_return_cannot_move_to_a_later_period():
    period = [("enqueue", 1, None), ("dequeue", None, 1)]
    first, *others = sequential([("enqueue", 7, UNKNOWN), *period * 2, ("dequeue", None, 7)])
    assert check(find("queue"), [replace(first, outcome=Outcome.UNKNOWN), *others]).verdict == "invalid"


def test_a_failed_write_in_an_earlier_period_of_a_queue_is_named():
    period = [("enqueue", 1, None), ("dequeue", None, 1)]
    history = history_of([("enqueue", 7, FAILED), *period * 3, ("dequeue", None, 7)])
    assert "after the failure was reported" in check(find("queue"), history.operations + history.failed).reason
