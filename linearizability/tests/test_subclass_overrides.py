"""A subclass that overrides ``step`` or ``init`` is checked by its own rules, not by inherited fast paths."""

import functools
from dataclasses import replace

import pytest

from linearizability import ModelError, Verdict, check
from linearizability.model_wrappers import CopyingModel
from linearizability.models import BUILT_IN
from linearizability.models.counter import Counter
from linearizability.models.keyed import Keyed
from linearizability.models.log import Log
from linearizability.models.queue import Queue
from linearizability.models.register import Register
from linearizability.models.set import Set
from linearizability.models.unique_ids import UniqueIds
from linearizability.subclass_overrides import about_of, has_built_in_partition, online_of, overrides_rules
from linearizability.tests.support import sequential


class Lossy(Queue):
    def step(self, state, input, output):
        return [*super().step(state, input, output), *([state] if input[0] == "enqueue" else [])]


class Narrow(Queue):
    def step(self, state, input, output):
        return [after for after in super().step(state, input, output) if len(after) <= 1]


class StartsNonEmpty(Set):
    def init(self):
        return frozenset({1})


class Twice(Queue):
    """Accepts at most two enqueues in total."""

    def init(self):
        return (), 0

    def step(self, state, input, output):
        count = state[1] + (input[0] == "enqueue")
        return [(after, count) for after in super().step(state[0], input, output) if count <= 2]


class Wrapping(Counter):
    def step(self, state, input, output):
        return [after % 4 for after in super().step(state, input, output)]


class Watched(Queue):
    def step(self, state, input, output):
        return super().step(state, input, output)


TWO = [("enqueue", 1, None), ("enqueue", 2, None)]


@pytest.mark.parametrize("key", [None, "x"])
@pytest.mark.parametrize(
    ("model", "calls", "verdict"),
    [
        (Lossy(), [*TWO, ("dequeue", None, 2)], Verdict.VALID),
        (Twice(), [("enqueue", 1, None), ("dequeue", None, 1)] * 3, Verdict.INVALID),
        (Wrapping(), [("add", 3, None), ("add", 1, None), ("read", None, 0)], Verdict.VALID),
        (Narrow(), TWO, Verdict.INVALID),
        (StartsNonEmpty(), [("contains", 1, True)], Verdict.VALID),
        (StartsNonEmpty(), [("contains", 1, False), ("add", 1, None)], Verdict.INVALID),
    ],
)
def test_a_subclass_is_checked_by_its_own_rules(model, calls, verdict, key):
    built_in = type(model).__base__()
    if key is not None:
        model, built_in = Keyed(model, "key"), Keyed(built_in, "key")
    assert check(model, sequential(calls, key)).verdict is verdict
    assert check(built_in, sequential(calls, key)).verdict not in (verdict, Verdict.UNKNOWN)


def test_an_order_that_a_subclass_allows_needs_no_search():
    result = check(Watched(), sequential([*TWO, ("dequeue", None, 1)]))
    assert (result.verdict, result.partitions[0].method) == (Verdict.VALID, "unique-queue")


def test_a_register_with_another_first_value_keeps_its_fast_check():
    class Zero(Register):
        def init(self):
            return 0

    result = check(Zero(), sequential([("write", 1, None), ("read", None, 0)]))
    assert (result.verdict, result.partitions[0].method) == (Verdict.INVALID, "unique-register")


def test_errors_of_a_subclass_are_reported_as_for_any_model():
    class Pairs(Set):
        def step(self, state, input, output):
            return False, state

    class Inventing(Queue):
        def partition(self, operations):
            parts = super().partition(operations)
            next(iter(parts.values())).append(replace(operations[0], index=99))
            return parts

    with pytest.raises(ModelError, match=r"\(ok, state\)"):
        check(Pairs(), sequential([("add", 1, None)]))
    with pytest.raises(ModelError, match="operation 99"):
        check(Inventing(), sequential(TWO))


@pytest.mark.parametrize("key", [None, "x"])
def test_following_a_subclass_drops_no_calls(key):
    class Consecutive(UniqueIds):
        def step(self, state, input, output):
            return super().step(state, input, output) if output == len(state) else ()

    (op,) = sequential([("generate", None, 0)], key)
    own, built_in = (model if key is None else Keyed(model, "key") for model in (Consecutive(), UniqueIds()))
    assert about_of(own, op) is None
    assert about_of(built_in, op) is not None


def test_a_log_subclass_is_not_followed_by_the_built_in_rules():
    class Forgetful(Log):
        def step(self, state, input, output):
            return [*super().step(state, input, output), state]

    assert online_of(Log()) is not None
    assert online_of(Forgetful()) is None


@pytest.mark.parametrize("name", BUILT_IN)
def test_every_built_in_model_is_decorated_and_defines_its_partition(name):
    model = BUILT_IN[name]()()
    assert has_built_in_partition(model)
    for wrapped in (model, Keyed(model, "key"), CopyingModel(model)):
        assert not overrides_rules(wrapped)
    assert not has_built_in_partition(CopyingModel(model))


def test_a_step_is_not_trusted_because_of_its_module_name():
    class Disguised(Queue):
        @functools.wraps(Queue.step)
        def step(self, state, input, output):
            return [*super().step(state, input, output), *([state] if input[0] == "enqueue" else [])]

    assert check(Disguised(), sequential([*TWO, ("dequeue", None, 2)])).verdict is Verdict.VALID
