"""The backlog tells adds that are still arriving from those that are lost."""

import pytest

from telegraft.harness.workloads.add_backlog import Backlog
from telegraft.harness.workloads.workload import Request


def counter_with(initial=None):
    """Return the backlog of a counter with an acknowledged add of 10, a failed one of 2, and an uncertain one of 5."""
    backlog = Backlog(is_counter=True, initial=initial)
    for amount, outcome in ((10, "ok"), (2, "fail"), (5, "info")):
        backlog.note_call(Request("add", "a", amount))
        backlog.note_outcome(Request("add", "a", amount), outcome)
    return backlog


@pytest.mark.parametrize("initial", [None, 100])
@pytest.mark.parametrize(("value", "missing"), [(7, 3), (10, 0), (12, 3), (15, 0), (16, 0)])
def test_a_counter_lacks_adds_until_it_is_a_possible_sum(value, missing, initial):
    backlog = counter_with(initial)
    backlog.note_read("a", 1, value + (initial or 0), 0)
    assert backlog.missing() == missing


def test_a_counter_that_uncertain_adds_may_have_raised_must_keep_its_value():
    backlog = counter_with()
    settled = []
    for now_s in (0, 0.999, 1):
        backlog.note_read("a", 1, 10, now_s)
        settled.append(backlog.is_settled("a", 1))
    assert settled == [False, False, True]


@pytest.mark.parametrize(
    ("values", "is_gaining"), [((3, 5, 3, 5), False), ((3, 10, 10, 15), False), ((3, 10, 10, 12), True)]
)
def test_only_progress_toward_missing_adds_is_a_gain(values, is_gaining):
    backlog = counter_with()
    for now_s, value in zip((0, 1, 2, 60), values, strict=True):
        backlog.note_read("a", 1, value, now_s)
    assert backlog.is_gaining(0, 60) == is_gaining


def test_a_counter_that_reads_null_lacks_its_adds():
    backlog = counter_with()
    backlog.note_read("a", 1, None, 0)
    assert backlog.has_lagged


@pytest.mark.parametrize(
    ("value", "has_lagged", "is_settled"), [(9, True, False), (10, False, False), (15, False, True)]
)
def test_a_counter_settles_at_once_only_with_all_uncertain_adds(value, has_lagged, is_settled):
    backlog = counter_with()
    backlog.note_read("a", 1, value, 0)
    assert (backlog.has_lagged, backlog.is_settled("a", 1)) == (has_lagged, is_settled)


@pytest.mark.parametrize(
    ("reads", "until_s"),
    [
        pytest.param({130: 5}, 140, id="last quarter of the wait"),
        pytest.param({130: 4}, 190, id="first pause, while most is missing"),
        pytest.param({101: 6, 111: 7, 112: 8}, 132, id="twice the longest pause"),
        pytest.param({130: 5, 139: 5}, 140, id="unchanged value"),
    ],
)
def test_reads_are_gaining_exactly_as_long_as_the_last_gain_is_recent(reads, until_s):
    backlog = counter_with()
    for now_s, value in reads.items():
        backlog.note_read("a", 1, value, now_s)
    assert backlog.is_gaining(100, until_s)
    assert not backlog.is_gaining(100, until_s + 0.01)


def test_a_first_read_that_has_all_adds_is_a_gain():
    backlog = counter_with()
    backlog.note_read("a", 1, 15, 60)
    assert backlog.is_gaining(0, 60)
