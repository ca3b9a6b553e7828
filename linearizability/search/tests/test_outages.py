"""Calls that time out together are explained quickly, and the dives that do it change no verdict."""

from dataclasses import replace
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from linearizability import Operation, Outcome, check
from linearizability.search import dives, just_in_time, outages
from linearizability.search.tests.comparison import compare_with_brute_force
from linearizability.tests.brute_force import explainable
from linearizability.tests.histories import SUBJECTS
from telegraft.dev.sizes import sized
from telegraft.harness.bench.histories.concurrent_clients import Shape
from telegraft.harness.bench.histories.outages import EFFECTS, MODELS, Counter, List, with_outage
from telegraft.harness.bench.histories.own_models import Stream, StreamWithHooks

BUSY = Shape(40, 4, 0)


class Script:
    """Records calls that follow one another. A lost call takes effect only when it is applied."""

    def __init__(self, model):
        self.model = model
        self.state = model.init()
        self.operations = []

    def lose(self, values, f="add"):
        for n, value in enumerate(values, len(self.operations)):
            self.operations.append(Operation(n, n, 2 * n, None, (f, value), outcome=Outcome.UNKNOWN))

    def apply(self, values):
        for value in values:
            self.state, _ = self.model.execute(self.state, "add", value)

    def call(self, f="read", value=None):
        n = len(self.operations)
        self.state, reply = self.model.execute(self.state, f, value)
        self.operations.append(Operation(n, n, 2 * n, 2 * n + 1, (f, value), reply))

    def verdict(self, max_configurations):
        return check(self.model, self.operations, max_configurations=max_configurations, explain=False).verdict


@pytest.mark.parametrize("model", [*MODELS.values(), StreamWithHooks])
@pytest.mark.parametrize("effect", ["none applied", "all as sent", "all reversed"])
def test_a_whole_backlog_takes_few_configurations(model, effect):
    assert check(model(), with_outage(model(), 64, effect, BUSY), max_configurations=3000).verdict == "valid"


@pytest.mark.parametrize("effect", ["some as sent", "some reversed"])
def test_a_part_of_a_backlog_is_found_without_trying_its_orders(effect):
    assert check(Stream(), with_outage(Stream(), 10, effect, BUSY), max_configurations=10_000).verdict == "valid"


@pytest.mark.long
def test_a_part_of_a_backlog_that_commutes_is_searched_in_one_order():
    operations = with_outage(Counter(), 32, "some shuffled", Shape(0, 8, 0, seed=32))
    assert check(Counter(), operations, max_configurations=10_000).verdict == "valid"


@pytest.mark.parametrize("effect", ["all shuffled", "some shuffled"])
def test_a_reply_that_lists_the_calls_gives_their_order(effect):
    assert check(List(), with_outage(List(), 64, effect, BUSY), max_configurations=3000).verdict == "valid"


@pytest.mark.parametrize(
    "applied", [range(9), range(9, 16), [0, *range(2, 16)], [*range(13), 15, 13, 14], [*range(15, 1, -1), 0, 1]]
)
def test_an_order_may_differ_a_little_from_a_likely_one(applied):
    script = Script(Stream())
    script.lose(range(16))
    script.apply(applied)
    script.call()
    assert script.verdict(20_000) == "valid"


@pytest.mark.parametrize("model", [Stream, Counter])
def test_calls_left_over_from_earlier_outages_do_not_get_in_the_way(model):
    script = Script(model())
    for outage in range(10):
        values = range(60 * outage + 1, 60 * outage + 61)
        script.lose(values)
        script.apply(values if outage % 2 else ())
        script.call()
    assert script.verdict(3000) == "valid"


def test_lost_reads_and_answered_updates_may_lie_between_the_lost_updates():
    script = Script(Stream())
    for first in range(0, 60, 6):
        script.lose(range(first, first + 6))
        script.lose([None], "read")
        script.apply(range(first, first + 6))
        script.call("add", -first)
    script.call()
    assert script.verdict(10_000) == "valid"


def test_a_backlog_may_be_applied_long_after_the_outage():
    script = Script(Stream())
    script.lose(range(30))
    for value in range(100, 200):
        script.call("add", value)
        script.call()
    script.apply(range(30))
    script.call()
    assert script.verdict(1500) == "valid"


def test_a_dive_applies_no_call_before_it_was_sent():
    script = Script(List())
    script.apply(range(5))
    script.call("add", 9)
    script.lose(range(5))
    script.call()
    assert script.verdict(10_000) == "invalid"


def test_a_call_that_a_dive_has_applied_is_used_up():
    script = Script(List())
    script.lose(range(6))
    for values in (range(6), [5]):
        script.apply(values)
        script.call()
    assert script.verdict(20_000) == "invalid"


@pytest.mark.long
def test_a_model_may_raise_in_a_state_that_only_a_dive_reaches():
    class Bounded(Stream):
        def step(self, state, input, output):
            assert state[0] < 30
            return super().step(state, input, output)

    script = Script(Bounded())
    script.lose(range(40))
    script.apply([30, 25])
    script.call()
    assert script.verdict(50_000) == "valid"


@pytest.fixture
def proposals(monkeypatch):
    """Make a search dive at its first guess, and return the list of the paths that dives have proposed."""
    found = []
    take_turn = dives.Dives.take_turn

    def recorded(self, furthest, attempts, lookahead):
        path = take_turn(self, furthest, attempts + 100, lookahead)
        found.extend(path[-1:])
        return path

    monkeypatch.setattr(just_in_time, "FIRST_DIVE", 0)
    monkeypatch.setattr(outages, "MIN_CALLS", 1)
    monkeypatch.setattr(dives, "SEARCH_TURN", 0)
    monkeypatch.setattr(dives.Dives, "take_turn", recorded)
    return found


def compare(model, seed):
    """Check a small outage in which one call was sent too late, or could take effect only for a while."""
    rng = Random(seed)
    operations = with_outage(model(), 3, rng.choice(list(EFFECTS)), Shape(2, 2, 0.2, seed))[:8]
    place = rng.randrange(2, 5)
    later = rng.choice(operations[5:]).call + 2
    operations[place] = replace(operations[place], **{rng.choice(["call", "call", "ret"]): later})

    expected = "valid" if explainable(model(), operations) else "invalid"
    assert check(model(), operations, allow_vacuous=True, explain=False).verdict == expected, seed
    return expected


@pytest.mark.parametrize("model", [*MODELS.values(), StreamWithHooks])
def test_outages_agree_with_the_brute_force(model, proposals):
    assert {compare(model, seed) for seed in range(40)} == {"valid", "invalid"}
    assert proposals


@pytest.mark.long
@pytest.mark.hypothesis
def test_outages_agree_with_the_brute_force_for_any_seed(proposals):
    @settings(max_examples=sized(5, 100) if settings().derandomize else 100)
    @given(st.integers(0, 2**48))
    def agrees(seed):
        for model in (*MODELS.values(), StreamWithHooks):
            compare(model, seed)

    agrees()
    assert proposals


@pytest.mark.long
def test_built_in_models_agree_with_the_brute_force(proposals):
    for name in SUBJECTS:
        compare_with_brute_force(name, range(sized(40, 300)))
    assert proposals
