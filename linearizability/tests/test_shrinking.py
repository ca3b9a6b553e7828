"""The shrinker returns only what its predicate accepted, with bounded work."""

from random import Random
from statistics import median

import pytest

from linearizability.limits import Exhausted
from linearizability.shrinking import least, shrink, without_chunks


def recorded(holds):
    """Return the predicate, and the list to which it appends its arguments."""
    trials = []

    def record(trial):
        trials.append(trial)
        return holds(trial)

    return record, trials


def test_exactly_the_needed_items_remain_in_their_order():
    for seed in range(200):
        rng = Random(seed)
        items = rng.sample(range(30), rng.randrange(30))
        needed = set(rng.sample(items, rng.randint(0, len(items))))
        assert shrink(items, needed.issubset) == ([item for item in items if item in needed], True), seed


def test_of_equally_good_items_the_last_remains():
    assert shrink(range(20), bool).items == [19]


def test_from_the_end_the_first_of_equally_good_items_remains():
    assert shrink(range(21), bool, from_end=True).items == [0]


def test_the_trials_listed_in_advance_are_those_of_a_predicate_that_accepts_none():
    for count in range(12):
        holds, trials = recorded(lambda rest: False)
        shrink(range(count), holds)
        assert sorted(map(list, without_chunks(range(count)))) == sorted(trials)


def test_the_trials_listed_in_advance_remove_longer_and_later_chunks_first():
    assert list(map("".join, without_chunks("abcd"))) == ["", "ab", "cd", "abc", "abd", "acd", "bcd"]


def test_of_a_few_items_the_first_goes_even_if_the_second_half_could():
    assert shrink("abcd", lambda rest: "b" in rest and len(rest) > 1).items == ["b", "d"]


def test_items_that_can_only_go_in_pairs_are_removed():
    assert shrink("()()", lambda rest: "".join(rest) == "()").items == ["(", ")"]


def test_the_result_of_an_erratic_predicate_is_its_last_accepted_trial():
    def erratic(rest):
        return sum(rest) % 3 == 1

    for count in range(40):
        holds, trials = recorded(erratic)
        found = shrink(range(count), holds)
        assert found.items == [list(range(count)), *filter(erratic, trials)][-1]


def test_a_few_items_among_many_take_few_and_mostly_small_trials():
    holds, trials = recorded({5, 2_000, 4_000}.issubset)
    assert shrink(range(2**12), holds).items == [5, 2_000, 4_000]
    assert len(trials) <= 2 * 3 * 12
    assert median(map(len, trials)) <= 2**12 / 10


def test_a_spent_budget_leaves_the_best_so_far():
    holds, trials = recorded({63}.issubset)
    assert shrink(range(64), holds, budget=50) == (list(range(48, 64)), False)
    assert sum(map(len, trials)) <= 50


def test_a_predicate_at_its_limit_leaves_the_best_so_far():
    def holds(rest):
        if len(rest) == 8:
            raise Exhausted("the deadline was reached")
        return 63 in rest

    assert shrink(range(64), holds) == (list(range(48, 64)), False)


@pytest.mark.parametrize("guesses", [(), (7, 6), (-5, 0, 20, 99), (3, 3, 15, 1)])
def test_the_threshold_is_found_whatever_the_guesses(guesses):
    for threshold in range(1, 21):
        holds, trials = recorded(threshold.__le__)
        assert least(holds, 0, 20, guesses) == threshold
        assert len(set(trials).intersection(range(1, 20))) == len(trials)


def test_a_right_guess_takes_two_trials():
    holds, trials = recorded(lambda number: number >= 700)
    assert least(holds, 0, 1_000, guesses=(700, 699)) == 700
    assert trials == [700, 699]
