"""Long reads take little memory, and neither a verdict nor a user's model can tell."""

import json
import operator
import random
import tracemalloc

import pytest

from linearizability import Operation, check, formats
from linearizability.__main__ import main
from linearizability.limits import ITEMS_PER_TICK
from linearizability.models import find
from linearizability.models.set import Set
from linearizability.values import class_key, literal, packed_sets, value_key
from linearizability.values.packed_sets import MIN_ELEMENTS, ElementTable, packing_sets, with_element, without_element

RECORDS = {
    "json": '{{"process": 0, "type": "{}", "f": "{}", "value": {}}}\n',
    "edn": "{{:process 0, :type :{}, :f :{}, :value {}}}\n",
    "log": "0\t:{}\t:{}\t{}\n",
}


def saved(tmp_path, notation, calls):
    """Write sequential calls, each a name and the text of its value."""
    record = RECORDS[notation].format
    file = tmp_path / "history"
    file.write_text("".join(record("invoke", f, 0 if f == "read" else v) + record("ok", f, v) for f, v in calls))
    return file


def as_set(elements):
    return f"#{{{json.dumps(elements)[1:-1]}}}"


def test_packed_sets_compare_and_combine_like_frozen_sets():
    rng = random.Random(1)
    tables = [ElementTable(), ElementTable()]
    lists = [[*range(MIN_ELEMENTS), *rng.sample(["a", None, 99], rng.randrange(4))] for _ in range(10)]
    pairs = [(rng.choice(tables).packed(rng.sample(each, len(each))), frozenset(each)) for each in lists]
    for packed, plain in pairs:
        for function in (len, hash, set, literal, value_key, lambda elements: "a" in elements):
            assert function(packed) == function(plain)
        for other_packed, other in pairs:
            assert plain == other or class_key(packed) != class_key(other_packed)
            for apply in (operator.eq, operator.le, operator.ge, operator.lt, operator.sub, operator.or_):
                expected = apply(plain, other)
                assert apply(packed, other_packed) == apply(packed, other) == apply(plain, other_packed) == expected


def test_sets_keep_their_elements_when_the_table_starts_anew():
    table = ElementTable()
    ranges = [range(start, start + 40) for start in range(0, 6_000, 30)]
    assert list(map(table.packed, ranges)) == list(map(frozenset, ranges))


def test_equal_states_have_equal_hashes_however_they_were_reached():
    rng = random.Random(2)
    expected = set(range(10, MIN_ELEMENTS + 7))
    state = frozenset(expected)
    hashes = {}
    with packing_sets():
        for _ in range(400):
            element = rng.randrange(6)
            step, update = rng.choice([(with_element, expected.add), (without_element, expected.discard)])
            state = step(state, element)
            update(element)
            assert state == expected
            assert hashes.setdefault(frozenset(expected), hash(state)) == hash(state)


@pytest.mark.long
@pytest.mark.parametrize("model", ["set", "eventual-set"])
def test_packing_changes_no_result(model, monkeypatch):
    monkeypatch.setattr(packed_sets, "MIN_ELEMENTS", 2)
    monkeypatch.setattr("linearizability.models.set.MIN_ELEMENTS", 2)
    verdicts = set()
    for seed in range(60):
        rng = random.Random(seed)
        present = []
        calls = []
        for element in rng.sample([0, 1, 2, True, "a", [1], None], 6):
            present.append(element)
            calls.append((("add", element), None))
            if model == "set" and rng.random() < 0.1:
                calls.append((("remove", present.pop(0)), None))
            read = rng.choices([present, present[1:], [*present, element], [*present, 7]], [20, 2, 1, 1])[0]
            calls.append((("read", None), rng.sample(read, len(read))))
        operations = [Operation(n, n, n, n + rng.randrange(3), *call) for n, call in enumerate(calls)]

        plain = check(find(model), operations)
        with packing_sets():
            packed = check(find(model), operations)
        assert (packed.verdict, packed.reason) == (plain.verdict, plain.reason)
        verdicts.add(plain.verdict)
    assert {"valid", "invalid"} <= verdicts


@pytest.mark.parametrize("notation", RECORDS)
def test_long_lists_in_transactions_share_elements_of_the_same_type_only(notation, tmp_path):
    elements = [1, *range(1_000, 1_500), "text"]
    reads = [elements, elements[::-1], [True, *elements[1:]], [1.0, *elements[1:]]]
    file = saved(tmp_path, notation, [("read", json.dumps([["r", 5, read]])) for read in reads])
    parsed = [op.output[0][2] for op in formats.read(file).operations]
    assert json.dumps(parsed) == json.dumps(reads)
    assert type(parsed[0]) is (list if notation == "json" else tuple)
    assert all(map(operator.is_, parsed[0], reversed(parsed[1])))


@pytest.mark.long
def test_many_lost_adds_before_one_read_are_compared_between_checks_of_the_deadline(monkeypatch):
    size = 3 * ITEMS_PER_TICK
    calls = [*((("add", n), None) for n in range(size)), (("read", None), list(range(MIN_ELEMENTS)))]
    operations = [Operation(n, 0, n, n, *call) for n, call in enumerate(calls)]
    lookups = [0]  # since each tick

    def contains(self, element):
        lookups[-1] += 1
        return element < MIN_ELEMENTS

    monkeypatch.setattr(packed_sets.PackedSet, "__contains__", contains)
    with packing_sets():
        decision = find("eventual-set").decide(operations, lambda: lookups.append(0))
    assert decision.counts == {"lost-write": size - MIN_ELEMENTS}
    assert 0 < max(lookups) <= ITEMS_PER_TICK


def test_lookups_in_a_packed_set_do_not_copy_its_mask():
    table = ElementTable()
    packed = table.packed(range(40_000))
    table.packed(range(40_000, 41_000))
    assert [each in packed for each in (39_999, 40_000, 40_999, -1)] == [True, False, False, False]

    tracemalloc.start()
    try:
        assert 0 in packed
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 1_000


@pytest.mark.parametrize(
    ("notation", "element"),
    [("json", "[%s, 1]"), ("json", '{"id": %s}'), ("json", "%s"), ("edn", "{:id [:a #b %s]}"), ("log", ":k%s")],
)
def test_reads_share_identical_elements_of_any_type_for_built_in_models_only(notation, element, tmp_path):
    parts = ["1", "1.0", "true", "0.0", "-0.0", *(f"{number}.5" for number in range(400))]
    file = saved(tmp_path, notation, [("read", f"[{', '.join(element % part for part in parts)}]")] * 3)
    plain = [op.output for op in formats.read(file).operations]
    with packing_sets():
        shared = [op.output for op in formats.read(file).operations]
    assert repr(shared) == repr(plain)
    assert all(map(operator.is_, shared[0], shared[1]))
    assert type(plain[0][-1]) not in (list, dict) or plain[0][-1] is not plain[1][-1]


@pytest.mark.long
@pytest.mark.parametrize("model", ["set", "eventual-set"])
@pytest.mark.parametrize("element", ["[%s :a]", "{:id %s}", ":k%s", "%s.5"])
def test_an_edn_set_of_any_type_is_packed_and_gives_the_same_result(model, element, tmp_path):
    elements = [element % number for number in range(10**9, 10**9 + 100)]
    for last, verdict in ((elements, "valid"), (elements[1:], "invalid")):
        reads = [("read", f"#{{{' '.join(read)}}}") for read in (*[elements] * 5, last)]
        file = saved(tmp_path, "edn", [*(("add", each) for each in elements), *reads])
        plain = check(find(model), formats.read(file).operations)
        with packing_sets():
            operations = formats.read(file).operations
            packed = check(find(model), operations)
        assert any(type(op.output) is packed_sets.PackedSet for op in operations)
        assert (packed.verdict, packed.reason) == (verdict, plain.reason)


class FrozenSetsOnly(Set):
    def step(self, state, input, output):
        assert type(state) is frozenset
        assert input[0] == "add" or type(output) is frozenset
        return super().step(state, input, output)


def test_a_users_model_gets_real_frozen_sets_from_the_command(tmp_path):
    elements = [f"{number:080}" for number in range(40)]
    file = saved(tmp_path, "edn", [*(("add", json.dumps(each)) for each in elements), ("read", as_set(elements))])
    assert main([str(file), "--model", f"{__name__}:FrozenSetsOnly"]) == 0


@pytest.mark.long
@pytest.mark.parametrize(("notation", "write", "model"), [("json", json.dumps, "eventual-set"), ("edn", as_set, "set")])
def test_the_command_needs_few_bytes_for_each_element_read(notation, write, model, tmp_path):
    def with_lost_element(size):
        elements = list(range(10_000, 10_000 + size))
        calls = [call for n in range(size) for call in (("add", elements[n]), ("read", write(elements[: n + 1])))]
        file = saved(tmp_path, notation, [*calls, ("read", write(elements[1:]))])
        return [str(file), "--model", model]

    main(with_lost_element(3))  # imports the modules
    arguments = with_lost_element(450)
    tracemalloc.start()
    try:
        assert main(arguments) == 1
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes / (450 * 450 / 2) < 35
