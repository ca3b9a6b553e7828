"""Tests which call a reason names as the producer of a state."""

import pytest

from linearizability import UNKNOWN, Model, Operation, check
from linearizability.explanation import explanation
from linearizability.tests.support import sequential


class Position(Model):
    """A move returns the new position. A slip moves by its argument or by twice as much."""

    def init(self):
        return 0

    def step(self, state, input, output):
        f, distance = input
        if f == "slip":
            return [state + distance, state + 2 * distance]
        return [state + distance] if output in (UNKNOWN, state + distance) else []


@pytest.fixture(autouse=True)
def without_cores(monkeypatch):
    monkeypatch.setattr(explanation, "_find_core", lambda *arguments: None)


def moves(*positions):
    return [("move", after - before, after) for before, after in zip((0, *positions), positions, strict=False)]


@pytest.mark.parametrize(
    ("calls", "producer"),
    [
        pytest.param(moves(*range(1, 101)), 99, id="long"),
        pytest.param(moves(*range(1, 11)), 9, id="short"),
        pytest.param(moves(1, 2, 1), 2, id="back at an earlier state"),
        pytest.param(moves(5, 6, 0), 2, id="back at the initial state"),
        pytest.param([*moves(*range(10, 110)), ("slip", 1, None), ("move", 0, 111)], 100, id="narrowed by a read"),
    ],
)
def test_a_state_is_produced_by_the_last_call_that_changed_it(calls, producer):
    result = check(Position(), sequential([*calls, ("move", 0, 5)]))
    assert f"The state was produced by operation {producer} of" in result.reason
    assert all(f"operation {op.index} of" in result.reason for op in result.core)


def test_the_first_call_that_a_stale_reply_missed_is_named_as_such():
    reason = check(Position(), sequential([*moves(*range(1, 101)), ("move", 0, 5)])).reason
    assert reason.endswith("The reply was last possible before operation 5 of process 0: move 1 -> 6")


def test_the_work_does_not_double_with_each_nondeterministic_update():
    steps = []

    class Counted(Position):
        def step(self, state, input, output):
            steps.append(state)
            return super().step(state, input, output)

        def is_read_only(self, input):
            return input == ("move", 0)

    calls = [call for n in range(14) for call in (("slip", 2**n, None), ("move", 0, 2 ** (n + 1) - 1))]
    assert "produced by operation 26 " in check(Counted(), sequential([*calls, ("move", 0, -1)])).reason
    assert len(steps) < 2_000


def test_one_of_several_states_is_named_with_its_producer():
    operations = [Operation(0, 0, 0, 1, ("slip", 1), None), Operation(1, 0, 2, 3, ("move", 0), 5)]
    assert "The state 1 was produced by operation 0 of" in check(Position(), operations).reason
