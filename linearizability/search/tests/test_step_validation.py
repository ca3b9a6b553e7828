"""Tests which results and states a custom model's ``step`` may have."""

from dataclasses import dataclass

import pytest

from linearizability import UNKNOWN, Model, ModelError, Verdict, check
from linearizability.search import ENGINES
from linearizability.tests.support import sequence


class FixedResult(Model):
    """A model whose ``step`` returns a given result."""

    name = "mine"

    def __init__(self, initial, step):
        self.initial, self.answer = initial, step

    def init(self):
        return self.initial

    def step(self, state, input, output):
        return self.answer(state, input, output)


ODD = {
    "(ok, state), as for Porcupine": (0, lambda state, input, output: (output == state, state)),
    "(ok, state) where states are lists": ([], lambda state, input, output: (output == state, state)),
    "(ok, state) for a read only": (0, lambda state, input, output: (output == state, state) if output else [1]),
    "(ok, state) where states are texts": ("", lambda state, input, output: (output == state, state)),
    "[ok, state]": (0, lambda state, input, output: [output == state, state]),
    "[(ok, state)]": (0, lambda state, input, output: [(output == state, state)]),
    "a truth value": (0, lambda state, input, output: output == state),
    "nothing": (0, lambda state, input, output: None),
    "the state by itself": ("", lambda state, input, output: state + input),
}


@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize("name", ODD)
def test_a_step_that_returns_no_states_is_reported(name, engine):
    with pytest.raises(ModelError, match=r"the step of model 'mine' returned .* Return a list of the states"):
        check(FixedResult(*ODD[name]), sequence(("ab", 77), ("cd", 78)), engine=engine)


def flag(state, input, output):
    """A flag whose writes may be lost."""
    f, value = input
    return (state, value) if f == "write" else (state,) if output is state else ()


def switch(state, input, output):
    """Is None until it is set, and turns or resets itself."""
    return (not state, None) if input[0] == "turn" else (state,) if output == state else ()


def register(state, input, output):
    """Holds whatever JSON has, and may lose a write."""
    return (input[1], state) if input[0] == "write" else (state,) if output == state else ()


def ballot(state, input, output):
    """Is decided at some time."""
    return (True, state) if input[0] == "vote" else (state,) if output == state else ()


TURN, VOTE = ("turn", None), ("vote", None)

PAIRS_OF_STATES = [
    (False, flag, ("write", True), {True: Verdict.VALID, False: Verdict.VALID, None: Verdict.INVALID}),
    (None, switch, TURN, {True: Verdict.VALID, None: Verdict.VALID, False: Verdict.INVALID}),
    (5, register, ("write", True), {True: Verdict.VALID, 5: Verdict.VALID, 6: Verdict.INVALID}),
    ("open", ballot, VOTE, {True: Verdict.VALID, "open": Verdict.VALID, "shut": Verdict.INVALID}),
    ("r", lambda state, input, output: "g" if output else "r", VOTE, {True: Verdict.VALID}),
]


@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize(("initial", "step", "update", "reads"), PAIRS_OF_STATES)
def test_a_boolean_may_be_one_of_two_states(initial, step, update, reads, engine):
    for read, verdict in reads.items():
        calls = sequence((update, None), (("read", None), read))
        assert check(FixedResult(initial, step), calls, engine=engine).verdict is verdict


MAYBE_MEANT = {
    "a coin, or (ok, state)": (False, lambda state, input, output: (False, True), "a pair at every"),
    "a register that was never written": (
        None,
        lambda state, input, output: (output == state, state),
        "a pair at every",
    ),
    "the state, or one of its characters": ("a", lambda state, input, output: "bc", "not a collection"),
}


@pytest.mark.parametrize("name", MAYBE_MEANT)
def test_an_ambiguous_step_result_is_an_error(name):
    initial, step, text = MAYBE_MEANT[name]
    with pytest.raises(ModelError, match=rf"the step of model 'mine' returned .*{text}.* Return a list of the states"):
        check(FixedResult(initial, step), sequence((("flip", None), 1), (("flip", None), 2)))


@pytest.mark.parametrize("engine", ENGINES)
def test_the_error_of_a_step_that_was_given_its_own_ok_reports_so(engine):
    def step(state, input, output):
        return (True, state + input[1]) if input[0] == "append" else (output == state, state)

    with pytest.raises(TypeError) as failed:
        check(FixedResult("", step), sequence((("append", "a"), None), (("append", "b"), None)), engine=engine)
    assert "Return a list of the states" in failed.value.__notes__[0]


@dataclass
class Basket:
    """Cannot be hashed, as most dataclasses."""

    items: list[int]


def of_lists(state, input, output):
    """A queue that changes its state in place."""
    f, value = input
    if f == "enqueue":
        state.append(value)
    elif output is not UNKNOWN and (not state or state.pop(0) != output):
        return []
    return [state]


def of_dictionaries(state, input, output):
    after = of_lists(state["items"], input, output)
    return [{"items": items} for items in after]


def of_dataclasses(state, input, output):
    return [Basket(items) for items in of_lists(state.items, input, output)]


def of_lists_in_the_end(state, input, output):
    return of_lists([] if state is None else state, input, output)


@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize(
    ("initial", "step"),
    [
        ([], of_lists),
        ({"items": []}, of_dictionaries),
        (Basket([]), of_dataclasses),
        (None, of_lists_in_the_end),
    ],
)
def test_states_need_not_be_hashable(initial, step, engine):
    calls = [(("enqueue", 1), None), (("enqueue", 2), None), (("dequeue", None), 1), (("dequeue", None), 2)]
    assert check(FixedResult(initial, step), sequence(*calls), engine=engine).verdict is Verdict.VALID
    result = check(FixedResult(initial, step), sequence(*calls[:2], calls[3]), engine=engine)
    assert (result.verdict, result.model) == (Verdict.INVALID, "mine")
    assert [op.index for op in result.core] == [0, 2]
