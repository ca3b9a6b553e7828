"""Tests the fast path for a mutex that only its holder releases."""

import random
from collections import Counter

import pytest

from linearizability import Operation, Outcome, Verdict, check
from linearizability.models import find, intervals
from linearizability.search.witness import replay_error
from linearizability.tests.brute_force import explainable
from linearizability.tests.support import no_tick, sequence

HISTORIES = 600


def random_history(rng, refusals=0):
    """Up to three processes that acquire and release in turn; the last call of one may have no return. As many acquires
    and releases as ``refusals`` are refused."""
    operations = []
    for process in range(refusals):
        call = rng.randint(0, 16)
        f = rng.choice(("acquire", "acquire", "release"))
        operations.append(
            Operation(len(operations), 10 + process, call, call + rng.choice((0, 1, 3)), (f, None), False)
        )
    for process in range(rng.randint(1, 3)):
        now = rng.randint(0, 4)
        for number in range(rng.randint(1, 3)):
            ret = now + rng.choice((0, 1, 2, 4))
            f = ("acquire", "release")[number % 2]
            operations.append(Operation(len(operations), process, now, ret, (f, None), None))
            now = ret + rng.choice((1, 1, 3))
        if rng.random() < 0.3:
            last = operations.pop()
            operations.append(Operation(last.index, process, last.call, None, last.input, outcome=Outcome.PENDING))
    return sorted(operations, key=lambda op: (op.call, op.index))


@pytest.mark.long
def test_verdict_matches_brute_force():
    model, seen = find("mutex"), Counter()
    for seed in range(HISTORIES):
        operations = random_history(random.Random(f"owned mutex {seed}"))
        if not any(op.outcome is Outcome.OK for op in operations):
            continue
        (part,) = model.partition(operations).values()
        found = model.fast_check(part, no_tick)
        assert (found.verdict is Verdict.VALID) == explainable(model, part), operations
        seen[found.verdict] += 1
        if found.verdict is Verdict.VALID:
            assert replay_error(model, part, found.order, no_tick) is None
            continue
        core = found.contradiction.operations
        assert [op.input[0] for op in core] == ["acquire"] * 2
        assert not explainable(model, core)
        end = found.contradiction.offending.ret
        before = [op for op in part if op.ret is not None and op.ret < end]
        late = [op for op in part if op.call < end and op not in before]
        perhaps = [Operation(op.index, op.process, op.call, None, op.input, outcome=Outcome.UNKNOWN) for op in late]
        assert explainable(model, [*before, *perhaps]), "an earlier return is explained"
    assert min(seen.values()) > HISTORIES // 10


@pytest.mark.long
def test_refusals_are_explained_as_brute_force_does(monkeypatch):
    monkeypatch.setattr(intervals, "MAX_SHORT_HISTORY", 0)  # short histories are explained by the general search
    model, seen = find("mutex"), Counter()
    for seed in range(2 * HISTORIES):
        rng = random.Random(f"refused {seed}")
        (part,) = model.partition(random_history(rng, refusals=rng.randint(1, 3))).values()
        found = model.fast_check(part, no_tick)
        assert (found.verdict is Verdict.VALID) == explainable(model, part), part
        seen[found.verdict] += 1
        if found.verdict is Verdict.VALID:
            assert replay_error(model, part, found.order, no_tick) is None, part
        else:
            core = found.contradiction.operations
            assert len(core) <= 3
            assert not explainable(model, core), (part, core)
    assert min(seen.values()) > HISTORIES // 5


def test_a_release_by_another_process_is_left_to_the_search():
    """A client that gave up goes on under another number, and may release what it holds."""
    model = find("mutex")
    given = [*sequence((("acquire", None), None)), Operation(1, 7, 2, 3, ("release", None), None)]
    assert model.fast_check(model.partition(given)["whole history"], no_tick) is None
    assert check(model, given).verdict is Verdict.VALID


def test_calls_of_one_process_at_one_instant_are_left_to_the_search():
    """The release may have come first, and released what another process held."""
    model = find("mutex")
    given = [Operation(n, 0, n, n + 1, (f, None), None) for n, f in enumerate(("acquire", "release"))]
    assert model.fast_check(model.partition(given)["whole history"], no_tick) is None


def test_two_holders_are_found_after_many_rounds():
    """Every process calls again before the next one has it, so that all calls hang together."""
    rounds = [Operation(3 * n, n % 3, 10 * n, 10 * n + 25, ("acquire", None), None) for n in range(20)]
    releases = [Operation(3 * n + 1, n % 3, 10 * n + 26, 10 * n + 27, ("release", None), None) for n in range(19)]
    result = check(find("mutex"), [*rounds, *releases])
    assert result.verdict is Verdict.VALID
    twice = Operation(100, 9, 200, 230, ("acquire", None), None)
    result = check(find("mutex"), [*rounds, *releases, twice])
    assert (result.verdict, [op.index for op in result.core]) == (Verdict.INVALID, [57, 100])
    assert result.core_is_minimal
