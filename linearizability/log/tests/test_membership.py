"""Compares the sweep over the log of a group with brute force, and counts its work on long histories."""

import random
from collections import Counter
from dataclasses import replace
from typing import Any

import pytest

from linearizability import UNKNOWN, Operation, Outcome, Verdict
from linearizability.history import by_call
from linearizability.log import membership
from linearizability.log.lost_writes import Effect, LostWrites
from linearizability.log.membership import Decided, decide
from linearizability.models.log.group_log import WRITES, GroupLog, group_claims
from linearizability.search.witness import replay_error
from linearizability.tests.brute_force import explainable

READS = ("is_member", "members", "size")


def simulated(
    rng: random.Random, calls: int, *, users: int, span: int, lost: float, reads: tuple[str, ...] = READS
) -> list[Operation]:
    """Return a valid history in which about ``span`` calls overlap. Half of the lost writes never take effect."""
    members: set[str] = set()
    length = 0
    operations = []
    for instant in range(calls):
        f = rng.choice(("join", "join", "leave", "append", "append", *reads))
        user = f"u{rng.randrange(users)}"
        is_lost = rng.random() < lost
        told = length if rng.random() < 0.4 else None
        value: Any = None
        output: Any = length
        if f in WRITES:
            value = [user, rng.choice("xy")]
            output = {"refused": told}
            if (user in members) != (f == "join") and not (is_lost and rng.random() < 0.5):
                length += 1
                output = length
                members ^= set() if f == "append" else {user}
        elif f == "is_member":
            value = user
            output = user in members if told is None else {"holds": user in members, "as_of": told}
        elif f == "members":
            output = sorted(members) if told is None else {"members": sorted(members), "as_of": told}

        call = instant - rng.randint(0, span)
        op = Operation(instant, instant, call, instant + rng.randint(0, span), (f, value), output)
        operations.append(replace(op, ret=None, output=UNKNOWN, outcome=Outcome.UNKNOWN) if is_lost else op)
    return sorted(operations, key=by_call)


def corrupted(rng: random.Random, op: Operation) -> Operation:
    f, value = op.input
    if rng.random() < 0.3:
        moved = rng.choice((-4, -2, 2, 4))
        return replace(op, call=op.call + moved, ret=None if op.ret is None else op.ret + moved)
    if type(op.output) is int and rng.random() < 0.5:
        return replace(op, output=max(-1 if f == "size" else 1, op.output + rng.choice((-1, 1))))
    if f in WRITES:
        return replace(op, input=(rng.choice(WRITES), [rng.choice(("u0", "u1")), value[1]]))
    if op.output is UNKNOWN or f == "size":
        return op
    if f == "is_member":
        return replace(op, output=rng.random() < 0.5)
    return replace(op, output=rng.choices(("u0", "u1"), k=rng.randint(0, 2)))


def decided(operations: list[Operation]) -> Decided:
    """Return the result of the sweep, after replaying its order."""
    claims = group_claims(operations, lambda: None)
    assert claims is not None
    found = decide(claims, lambda: None)
    if found.verdict is Verdict.VALID:
        assert replay_error(GroupLog(), operations, found.order, lambda: None) is None
    return found


def compare(seeds: range) -> Counter[str]:
    seen: Counter[str] = Counter()
    for seed in seeds:
        rng = random.Random(f"membership {seed}")
        lost = rng.choice((0.0, 0.3, 0.5))
        operations = simulated(rng, rng.randint(3, 12), users=rng.randint(1, 3), span=rng.randint(0, 4), lost=lost)
        for place in rng.sample(range(len(operations)), rng.randint(0, 2)):
            operations[place] = corrupted(rng, operations[place])
        operations.sort(key=by_call)

        found = decided(operations)
        assert found.verdict is (Verdict.VALID if explainable(GroupLog(), operations) else Verdict.INVALID), seed
        seen[str(found.verdict)] += 1
        seen["several holes"] += sum(op.ret is None for op in found.order) > 1
    return seen


@pytest.mark.long
def test_the_sweep_agrees_with_brute_force_on_lost_writes_and_repeated_ids() -> None:
    seen = compare(range(4_000))
    assert min(seen["valid"], seen["invalid"], seen["several holes"]) > 100, seen


@pytest.mark.long
@pytest.mark.parametrize("lost", [0.0, 0.05])
@pytest.mark.parametrize(("users", "reads"), [(5, READS), (200, ("is_member",))])
def test_a_long_history_takes_few_moves_per_call(users: int, reads: tuple[str, ...], lost: float) -> None:
    operations = simulated(random.Random(1), 5_000, users=users, span=50, lost=lost, reads=reads)
    found = decided(operations)
    assert found.verdict is Verdict.VALID
    assert found.moves < 3 * len(operations)


@pytest.mark.long
def test_a_wrong_member_after_many_holes_is_refuted() -> None:
    operations = simulated(random.Random(1), 5_000, users=20, span=50, lost=0.05)
    operations.append(Operation(5_000, 0, 4_900, 4_901, ("is_member", "stranger"), True))
    assert decided(sorted(operations, key=by_call)).verdict is Verdict.INVALID


def lost_write(index: int, call: int, f: str, user: str) -> Operation:
    return Operation(index, index, call, None, (f, [user, "x"]), outcome=Outcome.UNKNOWN)


def test_a_choice_that_lacked_a_write_is_tried_again_after_other_choices() -> None:
    """The first two holes can be two appends or a join and a leave. Only the latter spares an append for the third."""
    operations = [
        Operation(0, 0, 0, 1, ("join", ["ann", "x"]), 1),
        lost_write(1, 2, "append", "ann"),
        lost_write(2, 2, "append", "ann"),
        lost_write(3, 2, "join", "bob"),
        lost_write(4, 2, "leave", "bob"),
        Operation(5, 0, 3, 4, ("members", None), {"members": ["ann"], "as_of": 3}),
        Operation(6, 0, 5, 6, ("members", None), {"members": ["ann"], "as_of": 4}),
    ]
    assert decided(operations).verdict is Verdict.VALID


def test_the_sweep_gives_up_at_its_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(membership, "MIN_MOVES", 0)
    monkeypatch.setattr(membership, "MOVES_PER_OPERATION", 0)
    operations = [lost_write(0, 0, "join", "ann"), Operation(1, 1, 1, 2, ("size", None), 1)]
    assert GroupLog().fast_check(operations, lambda: None) is None


def test_an_earlier_hole_gives_way_to_one_that_has_no_other_write() -> None:
    by_ann = Effect("append", 1)
    by_bob = Effect("append", 2)
    writes = LostWrites([(lost_write(0, 0, "append", "ann"), by_ann), (lost_write(1, 0, "append", "bob"), by_bob)])
    assert writes.reserve([by_ann, by_bob], 1)
    assert writes.reserve([by_ann], 2)
    assert not writes.reserve([by_ann, by_bob], 3)
    assert [op.index for op in writes.reserved()] == [1, 0]


def test_the_first_impossible_reply_is_named_although_the_sweep_fails_at_another() -> None:
    operations = [
        Operation(0, 0, 0, 9, ("is_member", "ann"), {"holds": True, "as_of": 0}),
        Operation(1, 1, 1, 2, ("members", None), []),
        Operation(2, 1, 3, 4, ("is_member", "bob"), True),
    ]
    found = GroupLog().fast_check(operations, lambda: None)
    assert found is not None
    assert found.offending is operations[2]


def test_lost_joins_that_only_the_last_reply_shows_are_found_directly() -> None:
    operations = [lost_write(n, 0, "join", f"u{n}") for n in range(40)]
    operations.append(Operation(40, 40, 1, 2, ("members", None), [f"u{n}" for n in range(20, 40)]))
    found = decided(operations)
    assert found.verdict is Verdict.VALID
    assert found.moves < 50


def test_later_replies_without_a_length_guide_the_choice_among_lost_joins() -> None:
    operations = [lost_write(n, 0, "join", f"u{n}") for n in range(40)]
    operations.append(Operation(40, 40, 1, 2, ("size", None), 20))
    operations += [Operation(n + 21, 40, 3, 4, ("is_member", f"u{n}"), True) for n in range(20, 40)]
    operations.append(Operation(61, 40, 5, 6, ("size", None), 20))
    found = decided(operations)
    assert found.verdict is Verdict.VALID
    assert found.moves < 100
