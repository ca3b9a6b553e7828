"""A counter's read of null means that nothing was added yet."""

from dataclasses import replace
from itertools import combinations
from random import Random

import pytest

from linearizability import UNKNOWN, HistoryError, Model, Operation, Outcome, Verdict, check
from linearizability.models import find
from linearizability.models.counter import Counter
from linearizability.models.monitoring import run_monitor
from linearizability.online.tests.recordings import Recording, lines_of
from linearizability.saved_runs.evident_model import COUNTERS, SETS, plausible_models
from linearizability.search import ENGINES
from linearizability.tests.brute_force import explainable
from linearizability.tests.support import no_tick, sequence
from telegraft.dev.sizes import sized

READ = ("read", None)
NULL = (READ, None)

SEEDS = range(sized(100, 2_000))


def adds(*amounts):
    return [(("add", amount), None) for amount in amounts]


class Reference(Model):
    def __init__(self, initial):
        self.initial = initial

    def init(self):
        return self.initial or None

    def step(self, state, input, output):
        if input != READ:
            return [(state or 0) + input[1]]
        return [state] if output in (UNKNOWN, state, state or 0) else []


def draw(seed):
    rng = Random(seed)
    amounts = rng.choice([[1], [1, -1], [0, 1, -1, 2]])
    initial = rng.choice([None, None, 0, 1])
    total = initial or None
    operations = []
    for index in range(rng.randint(2, 7)):
        reply = rng.choice([total, total, total or None, None, 0])
        op = Operation(index, index, 3 * index - rng.randrange(6), 3 * index + rng.randrange(6), READ, reply)
        if rng.random() < 0.5:
            op = replace(op, input=("add", rng.choice(amounts)), output=None)
            total = (total or 0) + op.input[1]
        is_lost = index and rng.random() < 0.25
        operations.append(replace(op, ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN) if is_lost else op)
    return operations, initial


def test_the_counter_agrees_with_a_brute_force(tmp_path):
    seen = set()
    for seed in SEEDS:
        operations, initial = draw(seed)
        is_valid = explainable(Reference(initial), operations)
        seen.add(is_valid)
        for options in [{}, *({"engine": engine, "fast": False} for engine in ENGINES)]:
            result = check(Counter(), operations, initial=initial, allow_vacuous=True, **options)
            assert result.verdict is (Verdict.VALID if is_valid else Verdict.INVALID), seed
            assert "None" not in result.reason
        if is_valid and not initial:
            assert run_monitor(Counter(), operations, no_tick) is None, seed
        followed, _ = Recording(tmp_path / "history.jsonl", lines_of(operations)).followed(Counter(), initial=initial)
        assert (followed is not Verdict.INVALID) == is_valid, seed
    assert len(seen) == 2


def is_fresh(read, operations, initial):
    begun = [op for op in operations if op.input != READ and not read.precedes(op)]
    required = [op.input[1] for op in begun if op.precedes(read)]
    optional = [op.input[1] for op in begun if not op.precedes(read)]
    if read.output is None:
        return not required and not initial
    sums = {sum(some) for size in range(len(optional) + 1) for some in combinations(optional, size)}
    return read.output - sum(required) - (initial or 0) in sums


@pytest.mark.parametrize("name", ["counter-bounds", "eventual-counter"])
def test_fresh_reads_agree_with_a_brute_force(name):
    for seed in SEEDS:
        operations, initial = draw(seed)
        reads = [op for op in operations if op.input == READ and op.outcome is Outcome.OK]
        result = check(find(name), [replace(op, is_final=op in reads) for op in operations], initial=initial)
        assert (result.verdict is not Verdict.INVALID) == all(is_fresh(op, operations, initial) for op in reads), seed
        assert "None" not in result.reason


def test_a_stale_read_may_be_null_unless_there_is_an_initial_value():
    model = find("eventual-counter")
    assert check(model, sequence(*adds(1), NULL, (READ, 1))).allowed_anomalies == ("stale-read",)
    assert check(model, sequence(*adds(-1), NULL, (READ, 0)), initial=1).verdict is Verdict.INVALID


@pytest.mark.parametrize("amounts", [(0,), (1, -1), (5,)])
def test_the_monitor_rejects_null_after_adds(amounts):
    assert "nothing was added yet" in run_monitor(Counter(), sequence(*adds(*amounts), NULL), no_tick).words


@pytest.mark.parametrize("name", COUNTERS)
def test_null_is_no_evidence_of_an_add(name):
    count = 12 if name == "counter" else 1  # only the other models require an update
    *updates, read = sequence(*adds(*[1] * count), NULL)
    lost = [replace(op, ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN) for op in updates]
    assert check(find(name), [*lost, read]).verdict is Verdict.UNKNOWN


def test_a_subclass_with_its_own_rules_sees_plain_integers():
    class Typed(Counter):
        def step(self, state, input, output):
            return super().step(state, input, output) if type(state) is int else []

    assert check(Typed(), sequence((READ, 0), *adds(2), (READ, 2))).verdict is Verdict.VALID
    assert [request for request, _ in Typed().beginning(0, [])] == [("add", 0)]
    with pytest.raises(HistoryError, match="read null"):
        check(Typed(), sequence(NULL))


def test_a_subclass_may_give_null_a_meaning():
    class NullIsZero(Counter):
        def step(self, state, input, output):
            return super().step(state, input, 0 if output is None else output)

    assert check(NullIsZero(), sequence(NULL, *adds(-1), (READ, -1)), initial=0).verdict is Verdict.VALID
    assert check(NullIsZero(), sequence(*adds(-1), NULL)).verdict is Verdict.INVALID


def test_a_subclass_that_knows_no_null_refuses_it():
    class Lagging(Counter):
        def step(self, state, input, output):
            return [state] if output <= state else []

    with pytest.raises(HistoryError, match="read null"):
        check(Lagging(), sequence(NULL))


def test_one_number_among_nulls_shows_a_counter():
    calls = [*adds(1), *[NULL] * 500]
    assert plausible_models(sequence(*calls), {"add", "read"}, None) == SETS
    assert plausible_models(sequence(*calls, (READ, 1), *calls), {"add", "read"}, None) == COUNTERS
