"""Compares majorities with a naive definition, for every cluster of up to seven members."""

from itertools import combinations, product

import pytest

from telegraft.impl.raft.messages import Configuration, Member
from telegraft.impl.raft.quorum import has_majority, has_quorum, majority, majority_index, quorum_index

SIZES = range(1, 8)


def naive_is_majority(size: int, agreeing: int) -> bool:
    return agreeing > size - agreeing


@pytest.mark.parametrize("size", SIZES)
def test_majority_is_the_least_that_outnumbers_the_rest(size: int) -> None:
    assert majority(range(size)) == min(n for n in range(size + 1) if naive_is_majority(size, n))


@pytest.mark.parametrize("size", SIZES)
def test_has_majority_is_right_for_every_subset(size: int) -> None:
    voters = tuple(range(1, size + 1))
    for count in range(size + 1):
        for agreeing in combinations(voters, count):
            assert has_majority(voters, agreeing) == naive_is_majority(size, count)
            assert has_majority(voters, [*agreeing, *agreeing, 98, 99]) == naive_is_majority(size, count)


@pytest.mark.parametrize("size", SIZES)
def test_any_two_majorities_share_a_member(size: int) -> None:
    voters = tuple(range(1, size + 1))
    quorums = [set(q) for n in range(size + 1) for q in combinations(voters, n) if has_majority(voters, q)]
    assert all(a & b for a in quorums for b in quorums)


@pytest.mark.long
@pytest.mark.parametrize("size", SIZES)
def test_majority_index_matches_its_definition(size: int) -> None:
    voters = tuple(range(1, size + 1))
    for reached in product(range(4), repeat=size):
        by_voter = dict(zip(voters, reached, strict=True))
        naive = max(n for n in range(4) if naive_is_majority(size, sum(r >= n for r in reached)))
        assert majority_index(voters, by_voter) == naive


def test_a_voter_without_a_report_stands_at_zero_and_strangers_do_not_count() -> None:
    assert majority_index((1, 2, 3), {1: 5}) == 0
    assert majority_index((1, 2, 3), {1: 5, 2: 4}) == 4
    assert majority_index((1, 2, 3), {1: 5, 8: 9, 9: 9}) == 0


# --- joint configurations ---------------------------------------------------------------------------------------------


def pairs(most: int = 7) -> list[tuple[tuple[int, ...], tuple[int, ...]]]:
    """All pairs of sets of voters with up to seven voters in all, up to renaming."""
    return [
        (tuple(range(1, both + old + 1)), (*range(1, both + 1), *range(both + old + 1, both + old + new + 1)))
        for both in range(most + 1)
        for old in range(most + 1 - both)
        for new in range(most + 1 - both - old)
        if both + old and both + new
    ]


def majorities(voters: tuple[int, ...]) -> list[frozenset[int]]:
    """By enumeration: every set of voters that outnumbers the rest."""
    return [
        frozenset(some)
        for count in range(len(voters) + 1)
        for some in combinations(voters, count)
        if naive_is_majority(len(voters), count)
    ]


def joint_of(outgoing: tuple[int, ...], voters: tuple[int, ...]) -> Configuration:
    combined = sorted({*outgoing, *voters})
    return Configuration(tuple(Member(node_id) for node_id in combined), voters, outgoing)


def test_joint_quorums_match_their_definition() -> None:
    checked = 0
    for outgoing, voters in pairs():
        joint = joint_of(outgoing, voters)
        combined = tuple(sorted({*outgoing, *voters}))
        old, new = majorities(outgoing), majorities(voters)
        for count in range(len(combined) + 1):
            for agreeing in combinations(combined, count):
                said = set(agreeing)
                naive = any(some <= said for some in old) and any(some <= said for some in new)
                assert has_quorum(joint, [*agreeing, 98, 99]) == naive
                checked += 1
    assert checked > 5000


@pytest.mark.long
def test_joint_quorum_index_matches_its_definition() -> None:
    """The greatest index that a majority of either set has reached, by enumeration. Whether that is n depends only on
    which voters have reached n, so three values are as good as any number."""
    checked = 0
    for outgoing, voters in pairs():
        joint = joint_of(outgoing, voters)
        combined = tuple(sorted({*outgoing, *voters}))
        old, new = majorities(outgoing), majorities(voters)
        deciding = {
            said
            for count in range(len(combined) + 1)
            for said in map(frozenset, combinations(combined, count))
            if any(some <= said for some in old) and any(some <= said for some in new)
        }
        for reached in product(range(3), repeat=len(combined)):
            by_voter = dict(zip(combined, reached, strict=True))
            naive = max(n for n in range(3) if frozenset(v for v in combined if by_voter[v] >= n) in deciding)
            assert quorum_index(joint, by_voter) == naive
            checked += 1
    assert checked > 90_000


@pytest.mark.parametrize("size", SIZES)
def test_without_outgoing_voters_a_quorum_is_a_majority(size: int) -> None:
    voters = tuple(range(1, size + 1))
    alone = joint_of((), voters)
    for count in range(size + 1):
        for agreeing in combinations(voters, count):
            assert has_quorum(alone, agreeing) == naive_is_majority(size, count)
    assert quorum_index(alone, dict.fromkeys(voters, 5)) == 5


def test_a_cluster_without_voters_decides_nothing() -> None:
    assert not has_quorum(Configuration(), (1, 2, 3))
    assert quorum_index(Configuration(), {1: 5}) == 0
    assert majority_index((), {1: 5}) == 0
