"""The rules for consecutive log records."""

from __future__ import annotations

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from impl.raft.messages import Base, Entry, HardState
from impl.storage.record_validation import Discontinuity, LogEnd


def end_after(*records: tuple[HardState | None, list[tuple[int, int]]]) -> LogEnd:
    end = LogEnd()
    for hard_state, entries in records:
        new = [Entry(index, term, b"") for index, term in entries]
        end.check(hard_state, new)
        end.follow(hard_state, new)
    return end


@pytest.mark.parametrize(
    ("hard_state", "entries"),
    [
        (HardState(5, 2), []),
        (HardState(6, 0), []),
        (HardState(6, 3), [(4, 6)]),
        (None, [(4, 3), (5, 3), (6, 4)]),
        (None, [(3, 1)]),  # lower than the term it replaces
        (None, [(1, 1)]),
    ],
)
def test_valid_records_may_follow_the_log(hard_state: HardState | None, entries: list[tuple[int, int]]) -> None:
    end_after((HardState(5, 2), [(1, 1), (2, 1), (3, 3)]), (hard_state, entries))


@pytest.mark.parametrize(
    ("hard_state", "entries", "problem"),
    [
        (HardState(4, 2), [], "the term goes back from 5 to 4"),
        (HardState(5, 3), [], "the vote of term 5 changes from node 2 to 3"),
        (HardState(5, 0), [], "the vote of term 5 changes from node 2 to 0"),
        (None, [(5, 3)], "entry 5 cannot follow entry 3"),
        (None, [(0, 3)], "entry 0 cannot follow"),
        (None, [(4, 2)], "entry 4 is of term 2, the one before it of term 3"),
        (None, [(4, 4), (5, 3)], "entry 5 is of term 3, the one before it of term 4"),
        (None, [(4, 4), (6, 4)], "entry 6 found where entry 5 was expected"),
        (None, [(4, 4), (4, 4)], "entry 4 found where entry 5 was expected"),
        (None, [(1, 0)], "entry 1 is of term 0"),
    ],
)
def test_invalid_records_may_not_follow_the_log(
    hard_state: HardState | None, entries: list[tuple[int, int]], problem: str
) -> None:
    end = end_after((HardState(5, 2), [(1, 1), (2, 1), (3, 3)]))
    with pytest.raises(Discontinuity, match=problem):
        end.check(hard_state, [Entry(index, term, b"") for index, term in entries])
    assert (end.last_index, end.hard_state) == (3, HardState(5, 2))


def test_a_vote_may_be_given_later_in_the_same_term() -> None:
    end_after((HardState(5, 0), []), (HardState(5, 2), []), (HardState(5, 2), []))


@pytest.mark.long
@settings(derandomize=True)
@given(st.lists(st.tuples(st.integers(0, 5), st.lists(st.integers(0, 2), min_size=1, max_size=4))))
def test_terms_are_those_of_a_plain_list(steps: list[tuple[int, list[int]]]) -> None:
    end, terms = LogEnd(), [0]
    for back, rises in steps:
        del terms[max(1, len(terms) - back) :]
        first = len(terms)
        for rise in rises:
            terms.append(max(1, terms[-1] + rise))
        new = [Entry(index, terms[index], b"") for index in range(first, len(terms))]
        end.check(None, new)
        end.follow(None, new)
        assert [end.term_at(index) for index in range(len(terms))] == terms
        assert end.last_index == len(terms) - 1


# After a base


@pytest.mark.long
@settings(derandomize=True)
@given(
    st.lists(
        st.one_of(
            st.tuples(st.just("append"), st.integers(0, 5), st.lists(st.integers(0, 2), min_size=1, max_size=4)),
            st.tuples(st.just("compact"), st.integers(0, 6), st.just([])),
            st.tuples(st.just("install"), st.integers(1, 8), st.lists(st.integers(1, 2), min_size=1, max_size=1)),
        ),
        max_size=8,
    )
)
@example([("append", 0, [1, 0, 1, 0, 0, 1]), ("compact", 4, [])])  # in the middle of a term, between two others
def test_a_log_that_begins_after_a_base_is_that_of_a_plain_list(steps: list[tuple[str, int, list[int]]]) -> None:
    """The list is only looked at from the base on."""
    end, terms, begin = LogEnd(), [0], 0
    for kind, number, rises in steps:
        if kind == "append":
            del terms[max(begin + 1, len(terms) - number) :]
            first = len(terms)
            for rise in rises:
                terms.append(max(1, terms[-1] + rise))
            new = [Entry(index, terms[index], b"") for index in range(first, len(terms))]
            end.check(None, new)
            end.follow(None, new)
        elif kind == "compact":
            begin = min(begin + number, len(terms) - 1)
            end.check(None, [], Base(begin, terms[begin]))
            end.follow(None, [], Base(begin, terms[begin]))
        else:  # of another history, or of one that is ahead
            begin += number
            installed = Base(begin, terms[-1] + rises[0])
            terms[begin:] = [installed.term]
            terms += [installed.term] * (begin + 1 - len(terms))
            end.check(None, [], installed, drops=True)
            end.follow(None, [], installed, drops=True)
        assert [end.term_at(index) for index in range(begin, len(terms))] == terms[begin:]
        assert (end.base_index, end.last_index, end.last_term) == (begin, len(terms) - 1, terms[-1])
        for index in range(begin + 1, len(terms) + 2):
            for term in range(terms[-1] + 2):
                assert end.drops(Base(index, term)) == (terms[index : index + 1] != [term])


@pytest.mark.parametrize(
    ("base", "drops", "entries", "problem"),
    [
        (Base(3, 3), False, [(5, 5)], ""),
        (Base(3, 3), False, [(4, 3)], ""),
        (Base(3, 3), False, [(3, 3)], "entry 3 is not after the base at 3"),
        (Base(3, 3), False, [(4, 2)], "entry 4 is of term 2, the one before it of term 3"),
        (Base(3, 3), False, [(5, 4)], "entry 5 is of term 4, the one before it of term 5"),
        (Base(3, 3), True, [], "the record says that the log does not hold entry 3 of term 3, which is false"),
        (Base(3, 4), False, [], "the record says that the log holds entry 3 of term 4, which is false"),
        (Base(3, 4), True, [(4, 4)], ""),
        (Base(3, 4), True, [(5, 5)], "entry 5 cannot follow entry 3"),
        (Base(9, 5), True, [(10, 5)], ""),
        (Base(9, 5), True, [(10, 4)], "entry 10 is of term 4, the one before it of term 5"),
    ],
)
def test_one_record_may_hold_a_base_and_entries(
    base: Base, drops: bool, entries: list[tuple[int, int]], problem: str
) -> None:
    end = end_after((None, [(1, 1), (2, 1), (3, 3), (4, 5)]))
    new = [Entry(index, term, b"") for index, term in entries]
    if problem:
        with pytest.raises(Discontinuity, match=problem):
            end.check(None, new, base, drops=drops)
    else:
        end.check(None, new, base, drops=drops)


def test_in_a_gap_the_record_decides() -> None:
    """The log begins with a segment whose predecessors were removed: the terms of entries 4 to 7 are unknown."""
    end = LogEnd(HardState(5, 1), Base(3, 2), 8, 4)
    assert [end.term_at(index) for index in (3, 4, 7, 8)] == [2, None, None, 4]
    for drops in (False, True):
        end.check(None, [], Base(5, 3), drops=drops)
    with pytest.raises(Discontinuity, match="holds entry 8 of term 5"):
        end.check(None, [], Base(8, 5))
    end.check(None, [Entry(6, 2, b"")])
    with pytest.raises(Discontinuity, match="entry 6 is of term 1, the one before it of term 2"):
        end.check(None, [Entry(6, 1, b"")])
