"""A result claims only what the search has really checked: its states and its properties."""

import pytest

from telegraft.model_checks.explorer.audit.tests.test_model_audit import SEARCHES
from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.explorer.limits import Limits
from telegraft.model_checks.explorer.search import search_plan
from telegraft.model_checks.explorer.search.property_checker import PropertyChecker
from telegraft.model_checks.explorer.tests.toys import Walk, at_two
from telegraft.spec.language import Always, EachStep

LINE = {0: (("go", 1),), 1: (("go", 2),)}
SAFETY = (Always("state", "", lambda *_: True), EachStep("step", "", lambda *_: True))


@pytest.mark.parametrize("options", SEARCHES)
@pytest.mark.parametrize("method", ["states", "steps", "ends"])
def test_search_is_unknown_if_a_check_leaves_out_a_state(options, method, monkeypatch):
    assert explore(Walk(LINE, judged=SAFETY), None, **options).verdict == "valid"

    complete = getattr(PropertyChecker, method)
    monkeypatch.setattr(PropertyChecker, method, lambda self, keys: complete(self, [key for key in keys if key != 2]))
    result = explore(Walk(LINE, judged=SAFETY), None, **options)
    assert (result.verdict, result.exhaustive) == ("unknown", False)
    assert "only 2 of 3 states were checked" in result.reason


def test_search_is_unknown_if_no_check_takes_an_invariant(monkeypatch):
    select = PropertyChecker._select
    monkeypatch.setattr(
        PropertyChecker, "_select", lambda self, kind: [] if issubclass(EachStep, kind) else select(self, kind)
    )
    result = explore(Walk(LINE, judged=SAFETY), None)
    assert result.verdict == "unknown"
    assert "were not checked: step;" in result.reason


def test_search_is_unknown_if_it_leaves_out_a_liveness_property(monkeypatch):
    walk = Walk(LINE, judged=(at_two(fair=True), at_two(fair=True)._replace(name="second")))
    assert explore(walk, None).verdict == "valid"

    complete = search_plan._check_liveness
    monkeypatch.setattr(search_plan, "_check_liveness", lambda search, liveness: complete(search, liveness[:1]))
    result = explore(walk, None)
    assert result.verdict == "unknown"
    assert "were not checked: second;" in result.reason


def test_liveness_violation_is_exhaustive_if_the_search_had_finished():
    walk = Walk({**LINE, 2: (("go", 3),)}, judged=(at_two(fair=False),))
    results = [explore(walk, None), explore(walk, None, limits=Limits(max_depth=2))]
    assert [(each.verdict, each.word) for each in results] == [("invalid", "EXHAUSTIVE"), ("invalid", "BOUNDED")]

    unsafe = Walk(LINE, judged=(at_two(fair=False), Always("zero", "", lambda c, state: state == 0)))
    assert explore(unsafe, None).word == "BOUNDED"
