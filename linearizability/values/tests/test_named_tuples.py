"""Named tuples of different classes are different states, requests, replies and keys."""

from collections import Counter, deque
from dataclasses import dataclass, field, replace
from random import Random
from types import SimpleNamespace
from typing import Any, NamedTuple

import pytest

from linearizability import UNKNOWN, Model, ModelError, Operation, Outcome, Verdict, check
from linearizability.models import find
from linearizability.models.keyed import Keyed
from linearizability.online.incremental_check import IncrementalCheck
from linearizability.online.tests.recordings import events
from linearizability.search import ENGINES, state_table, witness
from linearizability.search.state_table import distinct
from linearizability.tests.brute_force import explainable
from linearizability.tests.support import no_tick, sequence
from linearizability.values import equal, named_tuples
from linearizability.values.named_tuples import exact, same_classes
from telegraft.dev.sizes import sized


class Free(NamedTuple):
    epoch: Any


class Held(NamedTuple):
    epoch: Any


@dataclass(frozen=True)
class Box:
    content: Any


@dataclass
class MutableBox:
    content: Any


class Handwritten:
    def __init__(self, content, note=None):
        self.content = content
        self.note = note

    def __eq__(self, other):
        return self.content == other.content

    def __hash__(self):
        return hash(self.content)


SHAPES = {
    "alone": (lambda lock: lock, lambda state: state),
    "beside a plain tuple": (lambda lock: tuple(lock) if type(lock) is Free else lock, lambda state: state),
    "named tuple": (Free, lambda state: state.epoch),
    "long tuple": (lambda lock: (*range(20), (lock,)), lambda state: state[-1][0]),
    "frozenset": (lambda lock: frozenset([lock]), min),
    "frozenset of pairs": (lambda lock: frozenset([("a", lock)]), lambda state: min(state)[1]),
    "dataclass": (Box, lambda state: state.content),
    "handwritten": (Handwritten, lambda state: state.content),
    "mutable dataclass": (lambda lock: MutableBox({"a": [lock]}), lambda state: state.content["a"][0]),
    "keys": (lambda lock: MutableBox({lock: 1}), lambda state: min(state.content)),
    "list of dataclasses": (lambda lock: [Box(lock)], lambda state: state[0].content),
    "deque": (lambda lock: deque([lock]), lambda state: state[0]),
    "namespace": (lambda lock: SimpleNamespace(lock=lock), lambda state: state.lock),
}


def outcomes(is_held, epoch, f):
    """Return the possible pairs of a state and a reply."""
    if f == "lock":
        return [((True, epoch), "busy")] if is_held else [((True, epoch + 1), epoch + 1)]
    if f == "read":
        return [((is_held, epoch), is_held)]
    return [((after, epoch), "done") for after in ([False] if f == "unlock" else [is_held, False])]


class PlainLock(Model):
    def init(self):
        return False, 0

    def step(self, state, input, output):
        return [after for after, reply in outcomes(*state, input[0]) if output in (UNKNOWN, reply)]

    def is_read_only(self, input):
        return input[0] == "read"


class Lock(PlainLock):
    def __init__(self, shape="alone"):
        self.wrap, self.unwrap = SHAPES[shape]

    def init(self):
        return self.wrap(Free(0))

    def step(self, state, input, output):
        lock = self.unwrap(state)
        states = super().step((type(lock) is Held, lock[0]), input, output)
        return tuple(self.wrap(Held(epoch) if is_held else Free(epoch)) for is_held, epoch in states)


def draw(rng):
    state = (False, 0)
    operations = []
    for index in range(7):
        f = rng.choice(["lock", "lock", "unlock", "expire", "read"])
        if rng.random() < 0.2:
            state = (not state[0], state[1])
        state, reply = rng.choice(outcomes(*state, f))
        op = Operation(index, index, 3 * index - rng.randrange(5), 3 * index + rng.randrange(5), (f, None), reply)
        is_lost = index and rng.random() < 0.15
        operations.append(replace(op, ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN) if is_lost else op)
    return operations


@pytest.mark.long
@pytest.mark.parametrize("shape", SHAPES)
def test_verdicts_are_those_of_a_brute_force_without_named_tuples(shape):
    seen = Counter()
    for seed in range(sized(20, 300)):
        operations = draw(Random(f"{shape} {seed}"))
        is_valid = explainable(PlainLock(), operations)
        seen[is_valid] += 1
        assert explainable(Lock(), operations) == is_valid
        for engine in ENGINES:
            result = check(Lock(shape), operations, engine=engine, allow_vacuous=True)
            assert result.verdict is (Verdict.VALID if is_valid else Verdict.INVALID), seed
            assert not result.warnings

        online = IncrementalCheck(Lock(shape))
        for event in events(operations):
            online.add(event)
        assert online.is_violated() != is_valid, seed
    assert len(seen) == 2


LOCK = ("lock", None)
READ = ("read", None)
MAYBE_HELD = [(LOCK, 1), (("expire", None), "done")]


def test_an_explanation_lists_both_states():
    result = check(Lock(), sequence(*MAYBE_HELD, (LOCK, 7)))
    assert set(map(type, result.states)) == {Free, Held}


@pytest.mark.parametrize("max_states", [1, 16])
@pytest.mark.parametrize("is_held", [False, True])
def test_a_replay_keeps_both_states(is_held, max_states, monkeypatch):
    monkeypatch.setattr(witness, "MAX_STATES", max_states)
    order = sequence(*MAYBE_HELD, (READ, is_held))
    assert witness.replay_error(Lock(), order, order, no_tick) is None


class Rewriting(PlainLock):
    def __init__(self, before, after):
        self.before = before
        self.after = after

    def init(self):
        return self.before

    def step(self, state, input, output):
        return (self.after,)


@pytest.mark.parametrize(
    "states", [(Free(1), (1,)), (((1,),), (Free(1),)), (1, 1.0), (Handwritten(Free(1)), Handwritten(Held(1)))]
)
def test_a_read_may_return_an_equal_state(states):
    assert check(Rewriting(*states), sequence((READ, 1))).verdict is Verdict.VALID


def test_a_read_may_not_change_the_class():
    with pytest.raises(ModelError, match="read-only"):
        check(Rewriting(Free(1), Held(1)), sequence((READ, 1)))


def test_otherwise_equality_decides():
    assert len(distinct([Free(1), Free(1.0), Free(True)])) == 1
    assert len(distinct([Handwritten(1, Free(1)), Handwritten(1, Held(1))])) == 1
    assert len(distinct([(1,), Free(1), Held(1), Held(1.0)])) == 3


def test_shared_parts_are_not_visited():
    chain = ()
    for number in range(5_000):
        chain = (number, chain)
    assert same_classes((Free(1), chain), (Free(1), chain))


def test_built_in_models_compare_no_classes(monkeypatch):
    monkeypatch.delattr(state_table, "same_classes")
    calls = [(("enqueue", 1), None), (("dequeue", None), 1)] * 2
    assert check(find("queue"), sequence(*calls), fast=False).verdict is Verdict.VALID


@pytest.mark.parametrize("shape", SHAPES)
def test_requests_and_replies_keep_their_classes(shape):
    wrap, unwrap = SHAPES[shape]

    class Mirror(Model):
        def init(self):
            return 0

        def step(self, state, input, output):
            return [state] if type(unwrap(input)) is type(unwrap(output)) else []

    free = wrap(Free(1))
    held = wrap(Held(1))
    for second in ((free, held), (held, free)):
        assert check(Mirror(), sequence((free, free), second)).verdict is Verdict.INVALID


@pytest.mark.parametrize("shape", ["alone", "long tuple", "frozenset"])
def test_keys_keep_their_classes(shape):
    wrap, _ = SHAPES[shape]
    write, read = sequence((("write", 1), None), (READ, None))
    operations = [replace(write, key=wrap(Free(1))), replace(read, key=wrap(Held(1)))]
    assert check(Keyed(find("register"), "key"), operations).verdict is Verdict.VALID


@dataclass
class Node:
    lock: Any
    links: Any
    note: Any = field(default=None, compare=False)


class HashableNode(Node):
    def __hash__(self):
        return 0


@pytest.mark.long
@pytest.mark.parametrize("kind", [Node, HashableNode])
@pytest.mark.parametrize("shape", ["cyclic", "deep", "shared"])
def test_a_value_may_be_any_graph(kind, shape):
    graph = kind(0, [])
    if shape == "cyclic":
        graph.links.append(kind(1, graph))
    for _ in range({"cyclic": 0, "deep": 3_000, "shared": 20}[shape]):
        graph = kind(0, [graph] * 4)

    for written, read in ((1, 1), (Free(1), Free(1)), (Free(1), Held(1)), ((1,), Held(1))):
        one = kind(written, graph)
        other = kind(read, graph, note=Held(2))
        assert (exact(one) == exact(other)) == (type(written) is type(read))
        assert equal(one, other)  # as a value or a key of a built-in model, a dataclass is compared with ==


def test_a_register_holds_a_value_with_a_back_reference():
    root = Node(0, [])
    root.links.append(Node(1, root))
    assert check(find("register"), sequence((("write", root), None), (READ, root))).verdict is Verdict.VALID


@pytest.mark.parametrize("collection", [tuple, frozenset])
@pytest.mark.parametrize("record", [lambda part: (0, (part, 1)), Free, Box])
def test_records_of_one_class_are_compared_at_once(collection, record):
    def table(last):
        records = [*map(record, range(100)), record(last)]
        return collection(records[::-1] if collection is frozenset and type(last) is Held else records)

    assert len(list(named_tuples._doubtful_pairs(table(-1), table(-1)))) <= 1
    assert len(distinct(map(table, [(1,), Free(1), Held(1), Held(1.0), (1.0,)]))) == 3


def test_the_elements_of_sets_are_paired_whatever_their_order():
    one = frozenset([Free(-1), Held(-2)])  # their hashes collide
    assert same_classes(one, frozenset([Held(-2), Free(-1)]))
    assert not same_classes(one, frozenset([Free(-2), Held(-1)]))


def test_local_classes_of_one_name_are_the_same_only_with_the_same_fields():
    free, free_again, held = (NamedTuple("State", [(name, int)])(1) for name in ("epoch", "epoch", "holder"))
    assert exact(free) == exact(free_again)
    assert exact(free) != exact(held)
