"""A model that changes its states in place only far into a log gives no valid result."""

from dataclasses import dataclass
from typing import NamedTuple

import pytest

from telegraft.model_checks.conformance.program_logs import model as model_module
from telegraft.model_checks.conformance.program_logs.tests.test_lost_lines import check
from telegraft.spec.language import EachStep


@dataclass(unsafe_hash=True)
class Lock:
    is_broken: bool = False


class State(NamedTuple):
    steps: int
    part: object
    padding: str = ""


class Model:
    """The audit of the first states ends at the bound. A change in place hides from the property."""

    def initial(self, constants):
        yield State(0, None)

    def actions(self, constants, state):
        return ["Go"]

    def properties(self, constants):
        yield EachStep("the part is kept", "test", lambda c, old, action, new: old.part in (None, new.part))

    def within(self, constants, state):
        return "far" if state.steps > 0 else None


@pytest.fixture(autouse=True)
def short_survey(monkeypatch):
    monkeypatch.setattr(model_module, "SURVEYED_STATES", 1)


def test_a_state_that_becomes_unhashable_raises(tmp_path):
    class Late(Model):
        def step(self, constants, state, action):
            if state.steps == 70:
                state.part.clear()
            return State(state.steps + 1, [1] if state.steps == 69 else state.part)

    with pytest.raises(TypeError, match="unhashable"):
        check(tmp_path, [{"action": "Go"}] * 80, model=Late())


def test_a_large_state_is_watched_for_changes_as_often_as_a_small_one(tmp_path):
    class Large(Model):
        def step(self, constants, state, action):
            if 150 < state.steps < 250:
                state.part.is_broken = not state.part.is_broken
            return State(state.steps + 1, state.part or Lock(), "x" * 20_000)

    result = check(tmp_path, [{"action": "Go"}] * 300, model=Large())
    assert result.verdict == "unknown"
    assert "changes a state in place" in result.reason


def test_a_change_in_place_is_found_in_a_part_that_others_repeat(tmp_path):
    class Split(Model):
        SPLIT_BY = "tx"

        def actions(self, constants, state):
            return [("Go", 0), ("Go", 1)] if state.steps < 2 else [("End", state.steps)]

        def step(self, constants, state, action):
            if action == ("End", 3):
                state.part.is_broken = True  # a second time, this changes nothing
            return State(state.steps + 1 + (action == ("Go", 1)), state.part or Lock())

    records = []
    for tx in range(110):
        is_late = int(tx >= 70)
        records += [{"action": action, "tx": tx} for action in ("Go(0)", f"Go({is_late})", "End(_)")]

    result = check(tmp_path, records, model=Split())
    assert result.verdict == "unknown"
    assert "changes a state in place" in result.reason
