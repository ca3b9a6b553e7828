"""The small values of a node's limits, and how a plan gets them."""

from dataclasses import fields
from random import Random

import msgspec
import pytest

from telegraft.harness.simulation.cluster.plan import Plan
from telegraft.harness.simulation.cluster.small_limits import HARMLESS, REFUSING, SMALL_VALUES, draw_limits, limits_of
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits


def test_every_limit_has_small_values():
    assert sorted([*HARMLESS, *REFUSING]) == sorted(field.name for field in fields(Limits))
    for name, values in SMALL_VALUES.items():
        default = getattr(DEFAULT_LIMITS, name)
        assert min(values) < default, name
        assert {type(value) for value in values} == {type(default)}, name


def test_seeds_shrink_no_limits_or_many_and_each_limit_sometimes():
    drawn = [draw_limits(Random(seed), is_calm=False) for seed in range(60)]
    assert {} in drawn
    assert set().union(*drawn) == SMALL_VALUES.keys()


def test_a_calm_plan_gets_no_limit_that_refuses_requests():
    assert set().union(*(draw_limits(Random(seed), is_calm=True) for seed in range(60))) == HARMLESS.keys()


def test_counts_are_integers_again_after_a_plan_was_saved():
    saved = msgspec.json.encode(Plan(seed=1, duration_s=1.0, limits={"max_inbox": 4, "max_wait_s": 0.3}))
    limits = limits_of(msgspec.json.decode(saved, type=Plan).limits)
    assert (repr(limits.max_inbox), limits.max_wait_s) == ("4", 0.3)


def test_an_unknown_limit_is_refused_by_name():
    with pytest.raises(ValueError, match=r"limits: max_inbx\. Use fields of telegraft\.impl\.runtime\.limits\.Limits"):
        limits_of({"max_inbx": 1, "max_inbox": 1})
