"""State differences are complete (applying them gives the second value) and minimal."""

from typing import Any, NamedTuple

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from telegraft.model_checks.counterexamples.state_diff import Change, ChangeKind, difference


class Server(NamedTuple):
    term: int
    votes: frozenset[int]
    log: tuple[int, ...]


class Other(NamedTuple):
    term: int
    votes: frozenset[int]
    log: tuple[int, ...]
    more: int


class State(NamedTuple):
    servers: tuple[Any, ...]
    queue: tuple[Any, ...]
    seen: frozenset[Any]


SMALL = st.integers(0, 2)
SERVERS: st.SearchStrategy[Any] = st.one_of(
    st.builds(Server, SMALL, st.frozensets(SMALL), st.lists(SMALL, max_size=4).map(tuple)),
    st.builds(Other, SMALL, st.frozensets(SMALL), st.lists(SMALL, max_size=2).map(tuple), SMALL),
    SMALL,
)
STATES = st.builds(
    State,
    st.lists(SERVERS, min_size=1, max_size=3).map(tuple),
    st.lists(st.one_of(SMALL, st.tuples(SMALL, SMALL)), max_size=4).map(tuple),
    st.frozensets(st.tuples(SMALL, SMALL), max_size=3),
)


def applied(before: Any, changes: list[Change]) -> Any:
    """``before`` after these changes."""
    deleted = [change for change in changes if change.kind is ChangeKind.DELETED]
    others = [change for change in changes if change.kind is not ChangeKind.DELETED]
    for change in reversed(deleted):
        before = _applied(before, change.where, change)
    for change in others:
        before = _applied(before, change.where, change)
    return before


def _applied(value: Any, where: tuple[str | int, ...], change: Change) -> Any:
    if not where:
        match change.kind:
            case ChangeKind.BECOMES:
                assert value == change.before
                return change.after
            case ChangeKind.JOINS:
                assert change.after not in value
                return value | {change.after}
            case ChangeKind.LEAVES:
                assert change.before in value
                return value - {change.before}
        raise AssertionError(change)
    hop, rest = where[0], where[1:]
    if isinstance(hop, str):
        return value._replace(**{hop: _applied(getattr(value, hop), rest, change)})
    if not rest and change.kind is ChangeKind.DELETED:
        assert value[hop - 1] == change.before
        return (*value[: hop - 1], *value[hop:])
    if not rest and change.kind is ChangeKind.INSERTED:
        return (*value[: hop - 1], change.after, *value[hop - 1 :])
    return (*value[: hop - 1], _applied(value[hop - 1], rest, change), *value[hop:])


@pytest.mark.long
@given(STATES, STATES)
def test_applying_a_difference_gives_the_second_state(before: State, after: State) -> None:
    changes = difference(before, after)
    assert applied(before, changes) == after
    assert bool(changes) == (before != after)


BITS = st.lists(st.integers(0, 1), max_size=5).map(tuple)


@pytest.mark.long
@given(BITS, BITS)
@example((1, 1), (1,))
@example((1,), (1, 1))
@example((0, 1, 0), (0, 1, 0, 1, 0))
def test_beginning_and_end_never_overlap(before: tuple[int, ...], after: tuple[int, ...]) -> None:
    changes = difference(before, after)
    assert applied(before, changes) == after
    if before and after and len(before) != len(after):
        inserted = sum(change.kind is ChangeKind.INSERTED for change in changes)
        assert inserted - (len(changes) - inserted) == len(after) - len(before)


@pytest.mark.parametrize(
    ("before", "after", "explanation"),
    [
        ((1, 2), (1, 2), []),
        (Server(1, frozenset(), ()), Server(2, frozenset({3}), ()), ["term: 1 -> 2", "votes: + 3"]),
        (Server(1, frozenset(), (7,)), Server(1, frozenset(), (7, 8, 9)), ["log[2]: + 8", "log[3]: + 9"]),
        (Server(1, frozenset(), (7, 8)), Server(1, frozenset(), ()), ["log: (7, 8) -> ()"]),
        (Server(1, frozenset(), ()), Server(1, frozenset(), (7,)), ["log[1]: + 7"]),
        ((), ((1, 2), (3, 4)), ["[1]: + (1, 2)", "[2]: + (3, 4)"]),
        ((7, 8, 9), (8, 9), ["[1]: - 7"]),
        ((7, 8, 9), (7, 5, 6, 9), ["[2]: - 8", "[2]: + 5", "[3]: + 6"]),
        ((1, (2, 3)), (1, (2, 4)), ["[2][2]: 3 -> 4"]),
        (frozenset({1, 2}), frozenset({2, 3}), ["- 1", "+ 3"]),
        (1, "a", ["1 -> a"]),
        (Server(1, frozenset(), ()), 0, ["Server(term=1, votes={}, log=()) -> 0"]),
        (None, (1,), ["None -> (1,)"]),
    ],
)
def test_changes_are_rendered_as_text(before: Any, after: Any, explanation: list[str]) -> None:
    assert [change.text() for change in difference(before, after)] == explanation
