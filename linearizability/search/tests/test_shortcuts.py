"""Tests that the search saves work on easy and keyed histories, and keeps its verdicts and limits."""

import time
from itertools import count

import pytest

from linearizability import Model, Verdict, check
from linearizability.limits import Limits
from linearizability.model_wrappers import CopyingModel
from linearizability.models import find
from linearizability.models.keyed import Keyed
from linearizability.models.register import Register
from linearizability.models.register.kv import KeyValue
from linearizability.search import DEFAULT_ENGINE, ENGINES, Searches, just_in_time
from linearizability.search.tests.comparison import compare_with_brute_force
from linearizability.search.witness import replay_error
from linearizability.subclass_overrides import looks_ahead
from linearizability.tests.support import sequence


@pytest.mark.parametrize(("name", "expected"), [("cas-register", False), ("kv", True)])
def test_a_wrapper_looks_ahead_only_if_its_model_does(name, expected):
    assert looks_ahead(CopyingModel(Keyed(find(name), "0"))) is expected


def test_a_search_that_never_backtracks_does_not_look_ahead():
    class Unasked(KeyValue):
        def leads_to(self, state, read):
            raise AssertionError

    calls = [(("put", ("x", "a")), None), (("get", "x"), "a")] * 50
    assert check(Unasked(), sequence(*calls)).verdict is Verdict.VALID


@pytest.mark.long
@pytest.mark.parametrize("name", ["kv", "kv-whole", "set", "counter", "bounded-queue"])
def test_a_lookahead_that_starts_during_the_search_matches_brute_force(name, monkeypatch):
    monkeypatch.setattr(just_in_time, "MIN_DEAD_ENDS", -10)  # at the first dead end
    compare_with_brute_force(name, range(200))


def test_partitions_share_a_step_cache_until_it_is_full(monkeypatch):
    monkeypatch.setattr("linearizability.search.MAX_SHARED_ENTRIES", 10)
    searches = Searches(ENGINES[DEFAULT_ENGINE], Register(), Limits(time.monotonic))

    def caches(values):
        return {searches.start(sequence((("write", value), None))).steps for value in values}

    assert len(caches([1] * 50)) == 1
    assert max(len(steps.table) for steps in caches(range(50))) <= 11


class TypedRegister(Model):
    """A read returns the name of the value's type."""

    def init(self):
        return None

    def step(self, state, input, output):
        f, value = input
        if f == "write":
            return [value]
        return [state] if output == type(state).__name__ else []


def test_equal_states_of_a_custom_model_stay_apart_in_different_keys():
    history = sequence(
        (("write", ["x", 1]), None),
        (("read", ["x"]), ["x", "int"]),
        (("write", ["y", 1.0]), None),
        (("read", ["y"]), ["y", "float"]),
    )
    assert check(Keyed(TypedRegister(), "0"), history).verdict is Verdict.VALID


def test_a_wrapper_with_its_own_rules_is_not_bypassed():
    class FromZero(Keyed):
        def init(self):
            return 0

    assert check(FromZero(Register(), "0"), sequence((("read", ["x"]), ["x", 0]))).verdict is Verdict.VALID


@pytest.mark.parametrize(
    ("model", "least", "most"),
    [(Register(), 5, 50), (TypedRegister(), 500, 500), (Keyed(TypedRegister(), "0"), 500, 500)],
)
def test_the_replay_checks_the_limits_at_every_step_only_for_a_custom_model(model, least, most):
    order = sequence(*[(("write", 1), None)] * 500)
    ticks = count()
    assert replay_error(model, order, order, ticks.__next__) is None
    assert least <= next(ticks) <= most
