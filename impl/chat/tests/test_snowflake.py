"""Snowflake ids: the layout, the bounds, and growth whatever the clock does."""

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from telegraft.impl.chat.snowflake import (
    EPOCH_MS,
    GROUP_MAX,
    ID_MAX,
    SEQUENCE_MAX,
    TIME_MAX_MS,
    TIME_SHIFT,
    Parts,
    SnowflakeOutOfRange,
    Snowflakes,
    decode,
    encode,
    unix_ms,
)
from telegraft.impl.tests.budget import examples

EXAMPLES = settings(max_examples=examples(200))


@pytest.mark.long
@EXAMPLES
@given(st.integers(0, TIME_MAX_MS), st.integers(0, GROUP_MAX), st.integers(0, SEQUENCE_MAX))
def test_decode_undoes_encode(time_ms: int, group: int, sequence: int) -> None:
    snowflake = encode(time_ms, group, sequence)
    assert decode(snowflake) == Parts(time_ms, group, sequence)
    assert 0 <= snowflake <= ID_MAX
    assert snowflake >> TIME_SHIFT == time_ms
    assert unix_ms(snowflake) == EPOCH_MS + time_ms


def test_known_id_has_the_expected_parts() -> None:
    assert encode(1, 1, 1) == 4_198_401
    assert encode(TIME_MAX_MS, GROUP_MAX, SEQUENCE_MAX) == ID_MAX


@pytest.mark.parametrize(
    ("parts", "name"),
    [
        ((-1, 0, 0), "time_ms"),
        ((TIME_MAX_MS + 1, 0, 0), "time_ms"),
        ((0, -1, 0), "group"),
        ((0, GROUP_MAX + 1, 0), "group"),
        ((0, 0, SEQUENCE_MAX + 1), "sequence"),
    ],
)
def test_a_part_that_does_not_fit_is_named(parts: tuple[int, int, int], name: str) -> None:
    with pytest.raises(SnowflakeOutOfRange, match=name):
        encode(*parts)


@pytest.mark.parametrize("number", [-1, ID_MAX + 1])
def test_integer_out_of_range_is_refused(number: int) -> None:
    with pytest.raises(SnowflakeOutOfRange, match=str(number)):
        decode(number)


def test_a_clock_beyond_the_last_millisecond_is_refused_with_advice() -> None:
    with pytest.raises(SnowflakeOutOfRange, match=r"past 2094.*check the clock"):
        Snowflakes(lambda: EPOCH_MS + TIME_MAX_MS + 1, group=0).next()


def test_a_raft_group_out_of_range_is_refused_at_once() -> None:
    with pytest.raises(SnowflakeOutOfRange, match="group"):
        Snowflakes(lambda: EPOCH_MS, group=GROUP_MAX + 1)


GROUPS = st.sampled_from([0, 1, GROUP_MAX])
NEARBY_MS = st.integers(-1, 1)
LOGGED_IDS = st.tuples(NEARBY_MS, GROUPS, st.sampled_from([0, 1, SEQUENCE_MAX - 2, SEQUENCE_MAX - 1, SEQUENCE_MAX]))
COUNTS = st.sampled_from([1, 1, 2, 3, SEQUENCE_MAX, SEQUENCE_MAX + 1, SEQUENCE_MAX + 2])


def lowest_free_id(now_ms: int, group: int, last_id: int, count: int) -> int | None:
    first_ms = max(now_ms, last_id >> TIME_SHIFT)
    for time_ms in range(first_ms, TIME_MAX_MS + 1)[:2]:
        free = range(max(encode(time_ms, group, 0), last_id + 1), encode(time_ms, group, SEQUENCE_MAX) + 1)
        if len(free) >= count:
            return free.start
    return None


@pytest.mark.long
@settings(max_examples=examples(120))
@given(
    GROUPS,
    st.sampled_from([100, -1, TIME_MAX_MS - 1]),
    st.lists(st.tuples(NEARBY_MS, st.none() | LOGGED_IDS, COUNTS), min_size=3, max_size=12),
)
@example(0, 7, [(0, None, count) for count in (SEQUENCE_MAX, 1, 1)])
@example(2, 7, [(0, None, count) for count in (4000, 96, 4000, 97, 1, SEQUENCE_MAX + 2)])
@example(2, 7, [(9, logged, 1) for logged in ((2, 1, 5), (2, 2, 5), (2, 2, SEQUENCE_MAX), (2, 3, 5), (-1, 3, 5))])
def test_an_entry_gets_the_lowest_new_ids_of_its_group_in_a_millisecond_that_is_not_past(group, now_ms, steps) -> None:
    source = Snowflakes(lambda: EPOCH_MS + now_ms, group)
    last_id = 0
    for passed_ms, logged, count in steps:
        now_ms += passed_ms
        after = 0
        if logged:
            ahead_ms, *parts = logged
            after = encode(min(max(now_ms + ahead_ms, 0), TIME_MAX_MS), *parts)

        wanted = lowest_free_id(now_ms, group, max(last_id, after), count)
        if wanted is None:
            with pytest.raises(SnowflakeOutOfRange):
                source.next(after, count)
        else:
            assert source.next(after, count) == wanted
            last_id = wanted + count - 1
