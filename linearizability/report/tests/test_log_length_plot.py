"""The staircase: the length of a log lies between its two lines, and they cross where time contradicts itself."""

from __future__ import annotations

import random
from dataclasses import replace
from itertools import pairwise

import pytest

from linearizability import Operation, Verdict, check, models
from linearizability.log.claims import NO_BOUND, Append, Claims, Observation, Presence
from linearizability.log.solver import BoundsConflict, Solution, solve
from linearizability.log.tests.histories import draw
from linearizability.report.log_length_plot import LOGS_MAX, Stairs, chosen, packed, stairs_of
from linearizability.report.tests.fixtures import MS, STALE_LOG, done, lost

HISTORIES = 2_000


def stairs(operations: list[Operation] | tuple[Operation, ...], model: str = "log") -> Stairs:
    (found,) = (stairs_of(name, claims) for name, claims in models.find(model).logs(operations).items())
    return found


def test_a_stale_read_makes_the_lines_cross() -> None:
    found = stairs(STALE_LOG)
    assert found.earliest == (0, 20 * MS)
    assert found.latest == (4 * MS, 9 * MS)
    assert found.crosses
    assert [(look.index, look.least, look.most) for look in found.looks] == [(4, 1, 1)]
    assert found.appends == ((0, 1), (2, 2))


def test_what_nobody_bounds_is_not_bounded() -> None:
    found = stairs([done(0, 0, 5, 6, "size", None, 2), lost(2, 1, 0, "append", "a"), lost(4, 2, 1, "append", "b")])
    assert found.earliest == (None, None)
    assert found.latest == (6, 6)


def test_the_lines_cross_exactly_where_time_contradicts_itself() -> None:
    rng, seen = random.Random(11), {"crossed": 0, "explained": 0}
    for _ in range(HISTORIES):
        claims = models.find("log").logs(draw(rng)).get("whole history")
        if claims is None:
            continue  # not everything was understood
        found, decided = stairs_of("log", claims), solve(claims)
        assert all(a is None or (b is not None and a <= b) for a, b in pairwise(found.earliest))
        assert all(b is None or (a is not None and a <= b) for a, b in pairwise(found.latest))
        if isinstance(decided, BoundsConflict):
            assert found.crosses, claims
            seen["crossed"] += 1
        elif isinstance(decided, Solution):
            assert not found.crosses, claims
            seen["explained"] += 1
    assert min(seen.values()) > HISTORIES // 50


def test_that_a_message_was_not_there_bounds_the_length_as_well() -> None:
    (claims,) = models.find("log").logs(STALE_LOG).values()
    absent = Presence(done(8, 0, 1, 2, "contains", "b", False), "b", False)
    assert [(look.least, look.most) for look in stairs_of("log", Claims(claims.appends, presences=[absent])).looks] == [
        (0, 1)
    ]


def test_an_entry_that_was_asked_for_twice_was_written_for_the_first() -> None:
    first, second, again = done(0, 0, 1, 2, "append", "a", 1), done(2, 0, 3, 4, "append", "b", 2), lost(4, 0, 9, "", "")
    claims = Claims([Append(first, "a", 1), Append(second, "b", 2), Append(again, "a", 1)])
    found = stairs_of("log", claims)
    assert (found.earliest, found.latest) == ((1, 3), (2, 4))


@pytest.mark.parametrize("model", ["log", "joined-logs"])
def test_the_lines_cross_only_if_the_verdict_names_operations_that_contradict_each_other(model: str) -> None:
    rng, drawn, seen = random.Random(5), models.find(model), {Verdict.VALID: 0, Verdict.INVALID: 0, Verdict.UNKNOWN: 0}
    for number in range(HISTORIES // 16):
        operations = draw(rng)
        if model != "log":
            operations = [replace(op, input=(op.input[0], ["x", op.input[1]])) for op in operations]
        result = check(drawn, operations, max_configurations=1, fast=number % 3 > 0)
        crossed = any(found.crosses for found in chosen(drawn.logs(operations), [op.index for op in result.core]))
        if result.verdict is not Verdict.INVALID:
            assert not crossed, operations
        elif result.anomaly in ("stale-read", "time-travel"):
            assert crossed, operations
        seen[result.verdict] += 1
    assert min(seen.values()) > 0, seen


def test_claims_beyond_what_can_have_been_appended_are_cut() -> None:
    found = stairs([done(0, 0, 0, 1, "append", "a", 1), done(2, 0, 2, 3, "size", None, 10**15)])
    assert found.length < 100
    assert found.looks[-1].least == found.length


def test_relatives_have_staircases_too() -> None:
    several = [done(0, 0, 0, 1, "append", ["x", "a"], 1), done(2, 0, 2, 3, "append", ["y", "b"], 1)]
    assert [*models.find("logs").logs(several)] == ["log 'x'", "log 'y'"]
    assert [*models.find("joined-logs").logs(several)] == ["log 'x'", "log 'y'"]
    sparse = stairs([done(0, 0, 0, 1, "append", "a", 7), done(2, 0, 2, 3, "read", None, [[7, "a"]])], "sparse-log")
    assert (sparse.length, sparse.latest) == (1, (1,))
    group = stairs([done(0, 0, 0, 1, "join", ["u", "1"], 1), done(2, 0, 2, 3, "size", None, 1)], "group-log")
    assert (group.length, group.latest) == (1, (1,))
    assert models.find("kv").logs([]) == {}


def test_the_logs_of_the_contradiction_come_first_and_few_are_kept() -> None:
    def claims(n: int) -> Claims:
        return Claims(observations=[Observation(done(n, 0, 0, 1, "size", None, 1), 1, NO_BOUND)] * (n + 1))

    logs = {f"log {n}": claims(n) for n in range(LOGS_MAX + 10)}
    names = [found.name for found in chosen(logs, [3])]
    assert len(names) == LOGS_MAX
    assert names[:2] == ["log 3", f"log {LOGS_MAX + 9}"]


def test_packed_instants_are_differences() -> None:
    (found,) = packed([stairs(STALE_LOG)], {0: 0, 2: 1, 4: 2, 6: 3}, lambda at: at)
    assert found["earliest"] == [0, 20 * MS]
    assert found["latest"] == [4 * MS, 5 * MS]
    assert (found["free"], found["length"]) == (0, 2)
    assert (found["looks"], found["least"], found["most"]) == ([2], [1], [1])
    assert (found["appends"], found["at"]) == ([0, 1], [1, 2])


@pytest.mark.parametrize("model", ["log", "sparse-log", "group-log"])
def test_an_empty_log_has_no_staircase(model: str) -> None:
    assert chosen(models.find(model).logs([]), []) == []
