"""Named tuples are kept apart in an object whose ``__eq__`` does not name its attributes itself."""

import pytest

from linearizability import Model, Verdict, check
from linearizability.tests.support import sequence
from linearizability.values.named_tuples import exact
from linearizability.values.tests.test_named_tuples import Free, Held


class Holder:
    def __init__(self, lock):
        self._lock = lock

    @property
    def lock(self):
        return self._lock

    def key(self):
        return (self.lock,)


class ByDict(Holder):
    def __eq__(self, other):
        return self.__dict__ == other.__dict__


class ByVars(Holder):
    def __eq__(self, other):
        return vars(self) == vars(other)


class ByProperty(Holder):
    def __eq__(self, other):
        return self.lock == other.lock


class ByKey(Holder):
    def __eq__(self, other):
        return self.key() == other.key()

    def __hash__(self):
        return hash(self.key())


class ByBase(ByProperty):
    def __eq__(self, other):
        return type(self) is type(other) and super().__eq__(other)


class BySlots:
    __slots__ = ("lock",)

    def __init__(self, lock):
        self.lock = lock

    def __eq__(self, other):
        return all(getattr(self, name) == getattr(other, name) for name in self.__slots__)


class Lock(Model):
    def __init__(self, holder):
        self.holder = holder

    def init(self):
        return self.holder(Free(0))

    def step(self, state, input, output):
        if input[0] == "lock":
            return [self.holder(Held(0))]
        return [state] if output == type(state.lock).__name__ else []


@pytest.mark.parametrize("holder", [ByDict, ByVars, ByProperty, ByKey, ByBase, BySlots])
def test_an_attribute_may_be_compared_indirectly(holder):
    for reply, verdict in (("Held", Verdict.VALID), ("Free", Verdict.INVALID)):
        history = sequence((("lock", None), None), (("read", None), reply))
        assert check(Lock(holder), history).verdict is verdict


@pytest.mark.parametrize("holder", [ByProperty, ByKey])
def test_an_attribute_that_is_not_compared_makes_no_new_state(holder):
    annotated = holder(Free(0))
    annotated.note = Held(1)
    assert exact(annotated) == exact(holder(Free(0)))
