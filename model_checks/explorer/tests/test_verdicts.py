"""No verdict is valid by accident: waits that end at a bound, ambiguous predicates, and deadlocks."""

from dataclasses import dataclass
from fractions import Fraction
from types import SimpleNamespace

import pytest

from telegraft.model_checks.counterexamples.annotated_trace import build_trace
from telegraft.model_checks.explorer.callbacks import FUNCTIONS
from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.explorer.limits import Limits
from telegraft.model_checks.explorer.result import Path, Verdict
from telegraft.model_checks.explorer.tests.toys import Counting, Walk, at_two, replays
from telegraft.model_checks.explorer.transitions.transition_system import ExplorerError
from telegraft.spec import raft
from telegraft.spec.language import (
    Always,
    EachPair,
    EachServer,
    EachServerStep,
    EachStep,
    Sometimes,
    SometimesStep,
    Terminal,
    no_violations,
)
from telegraft.spec.raft.constants import Constants

LINE = {0: (("go", 1),), 1: (("go", 2),)}
AT_TWO = at_two(fair=True)


@pytest.mark.parametrize(
    ("edges", "as_capacity"),
    [
        ({0: (("go", 9),)}, Verdict.UNKNOWN),
        ({0: (("go", 9), ("idle", 1)), 1: (("idle", 0), ("go", 9))}, Verdict.UNKNOWN),
        ({0: (("go", 2), ("go", 9))}, Verdict.UNKNOWN),
        ({0: (("go", 2), ("send", 9))}, Verdict.VALID),
        ({0: (("go", 2), ("idle", 9))}, Verdict.VALID),
    ],
)
def test_wait_that_ends_at_a_bound_is_undecided_unless_the_step_can_be_postponed(edges, as_capacity):
    model = Walk(edges, fence=5)
    result = explore(model, None, properties=[AT_TWO])
    assert result.verdict is Verdict.UNKNOWN
    assert result.undecided == ("AtTwo",)
    assert "at the bound fence" in result.reason
    assert explore(model, None, properties=[AT_TWO._replace(capacities=("fence",))]).verdict is as_capacity


def test_bound_after_the_goal_leaves_liveness_valid():
    assert explore(Walk({**LINE, 2: (("go", 9),)}, judged=(AT_TWO,), fence=5), None).verdict is Verdict.VALID


def test_liveness_whose_premise_is_never_true_is_undecided():
    result = explore(Walk(LINE, starts=(1,), judged=(AT_TWO,)), None)
    assert result.verdict is Verdict.UNKNOWN
    assert "premise is never true" in result.reason


def test_assumption_excludes_steps_but_cannot_excuse_a_standstill():
    goal = AT_TWO._replace(assumes=lambda c, state, action: action.name != "fail")
    assert explore(Walk({0: (("go", 2), ("fail", 1))}, judged=(goal,)), None).verdict is Verdict.VALID

    stuck = Walk({0: (("fail", 2), ("spin", 0))}, judged=(goal,))
    result = explore(stuck, None)
    assert result.violated == "AtTwo"
    assert build_trace(stuck, None, result.path, "stuck").violated


def test_false_is_not_a_fairness_class():
    goal = AT_TWO._replace(fair=lambda c, action: action.name != "go")
    assert explore(Walk(LINE, judged=(goal,)), None).verdict is Verdict.INVALID


def generator(*arguments):
    yield "a violation"


async def coroutine(*arguments):
    return False


async def async_generator(*arguments):
    yield False


LAZY = [generator, coroutine, async_generator]
AMBIGUOUS = [
    *LAZY,
    lambda *_: map(bool, [0]),
    lambda *_: "a violation",
    lambda *_: [False],
    lambda *_: {"is safe": False},
    lambda *_: {"is safe": False}.values(),
    lambda *_: (False, "a violation"),
    lambda *_: generator,
]


@pytest.mark.long
@pytest.mark.parametrize("predicate", AMBIGUOUS)
def test_ambiguous_result_is_refused_in_every_kind_of_property(predicate):
    kinds = (Always, EachServer, EachPair, EachStep, EachServerStep, Sometimes, SometimesStep)
    models = [Counting(most=1, judged=(kind("subject", "", predicate),)) for kind in kinds]
    models.append(Walk(LINE, judged=(Terminal("subject", "", predicate),)))
    for field in ("after", "holds", "assumes"):
        models.append(Walk(LINE, judged=(AT_TWO._replace(name="subject", **{field: predicate}),)))
    for model in models:
        with pytest.raises(ExplorerError, match=r"property 'subject' returned .* must return a bool"):
            explore(model, None)
    with pytest.raises(ExplorerError, match="must return a bool"):
        build_trace(Walk(LINE, judged=(Always("subject", "", predicate),)), None, Path((0,), ()), "line")


@pytest.mark.parametrize("function", LAZY)
def test_lazy_fairness_step_or_bound_is_refused(function):
    with pytest.raises(ExplorerError, match="must return a fairness class"):
        explore(Walk(LINE, judged=(AT_TWO._replace(fair=function),)), None)
    functions = {name: getattr(Walk(LINE), name) for name in FUNCTIONS}
    for name in ("step", "within"):
        with pytest.raises(ExplorerError, match=f"^{name} is"):
            explore(SimpleNamespace(**{**functions, name: function}), None)


def test_bare_function_among_the_properties_is_refused():
    with pytest.raises(ExplorerError, match="is not a property"):
        explore(Walk(LINE), None, properties=[lambda c, state: False])


@pytest.mark.parametrize(
    "predicate",
    [
        lambda c, n: 2 - n,
        lambda c, n: n < 2 or None,
        lambda c, n: list(range(n, 2)),
        lambda c, n: frozenset(range(n, 2)),
        no_violations(lambda c, n: iter([None] * (n == 2))),
    ],
)
def test_plain_data_and_decorated_generators_are_evaluated(predicate):
    assert explore(Walk(LINE, judged=(Always("below two", "", predicate),)), None).path.states == (0, 1, 2)


@dataclass(frozen=True)
class Holder:
    parts: tuple


@pytest.mark.parametrize(("full", "empty"), [("ann", ""), ("ann", None), ((False, True), ())])
def test_name_or_bits_from_the_state_keep_their_truth_value(full, empty):
    first = Holder((full,))
    last = Holder((empty,))
    model = SimpleNamespace(
        initial=lambda c: [first],
        actions=lambda c, state: ["release"],
        step=lambda c, state, action: last,
        properties=lambda c: [Always("is held", "", lambda c, state: state.parts[0])],
        within=lambda c, state: None,
    )
    assert explore(model, None).path.states == (first, last)


FORK = {0: (("go", 1), ("go", 2), ("go", 4), ("go", 5)), 2: (("go", 3),), 4: (("go", 9),), 5: (("stay", 5),)}
"""Only 1 and 3 have no action: 4 leaves the bounds, and 5 loops."""


@pytest.mark.parametrize(
    "options",
    [{}, {"search": "depth-first"}, {"search": "simulation", "runs": 40}, {"limits": Limits(memory_bytes=1 << 14)}],
)
def test_deadlocks_are_reported_and_violate_only_a_terminal_property(options):
    model = Walk(FORK, fence=5)
    reported = explore(model, None, **options)
    assert reported.verdict is (Verdict.UNKNOWN if "runs" in options else Verdict.VALID)
    assert reported.deadlocks == 2
    assert "deadlock" in reported.reason
    assert reported.path is None
    assert replays(model, None, reported.deadlock)

    violated = explore(model, None, properties=[Terminal("done", "", lambda c, state: state == 1)], **options)
    assert violated.reason == "done is violated by a deadlock"
    assert violated.path.states == (0, 2, 3)

    accepted = explore(model, None, properties=[Terminal("done", "", lambda c, state: state in (1, 3))], **options)
    assert (accepted.violated, accepted.deadlocks) == (None, 0)


def test_both_compilations_find_the_same_deadlock():
    nobody_may_stand = Constants(servers=2, voters=(1,), standing=(2,))
    for grouped in (False, True):
        assert explore(raft, nobody_may_stand, grouped=grouped).deadlocks == 1


def test_terminating_model_with_states_of_any_class_stays_valid():
    result = explore(Walk({0: (("go", Fraction(1, 2)),)}), None)
    assert (result.verdict, result.deadlocks) == (Verdict.VALID, 1)


@pytest.mark.parametrize("search", ["breadth-first", "depth-first"])
@pytest.mark.parametrize("name", ["max_states", "max_depth"])
@pytest.mark.parametrize(("limit", "verdict"), [(3, Verdict.UNKNOWN), (4, Verdict.VALID)])
def test_a_search_is_complete_only_below_its_limit(search, name, limit, verdict):
    ring = Walk(LINE | {2: (("go", 0),)}, judged=(Always("small", "", lambda c, state: state < 3),))
    assert explore(ring, None, search=search, limits=Limits(**{name: limit})).verdict is verdict
