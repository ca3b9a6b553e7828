"""A liveness property that fails for want of any fair action gets a warning."""

import pytest

from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.explorer.tests.toys import Walk
from telegraft.spec.language import Eventually, EventuallyAlways

LINE = {0: (("go", 1),), 1: (("go", 2),)}


def eventually(**fields):
    return Eventually("arrives", "", lambda c, state: True, lambda c, state: state == 2, **fields)


def converges(**fields):
    return EventuallyAlways("arrives", "", lambda c, state: state == 2, **fields)


@pytest.mark.parametrize("kind", [eventually, converges])
@pytest.mark.parametrize("fields", [{}, {"fair": lambda c, action: action.name == "misspelled"}])
def test_violation_without_any_fair_action_names_fair(kind, fields):
    result = explore(Walk(LINE, judged=(kind(**fields),)), None)
    assert result.verdict == "invalid"
    assert ['"arrives"' in warning and "`fair`" in warning for warning in result.warnings] == [True]


@pytest.mark.parametrize("kind", [eventually, converges])
@pytest.mark.parametrize(
    ("edges", "fields"),
    [
        ({0: (("go", 1),), 1: (("go", 0),)}, {"fair": lambda c, action: action}),
        ({0: (("go", 1),), 1: (("go", 0),)}, {"strongly_fair": lambda c, action: action}),
        ({0: (("idle", 0),), 2: (("go", 0),)}, {}),
        (LINE, {"assumes": lambda c, state, action: False}),
    ],
)
def test_violation_that_fairness_does_not_explain_has_no_warning(kind, edges, fields):
    result = explore(Walk(edges, starts=(0, 2), judged=(kind(**fields),)), None)
    assert (result.verdict, result.warnings) == ("invalid", ())
