"""The log length lies between the two lines of its plot, which cross where the time bounds conflict."""

import random
from dataclasses import replace
from itertools import pairwise

import pytest

from linearizability import Operation, Verdict, check, models
from linearizability.log.claims import NO_BOUND, Append, Claims, Observation, Presence
from linearizability.log.solver import BoundsConflict, Solution, solve
from linearizability.log.tests.histories import draw
from linearizability.report.log_length_plot import MAX_LOGS, LogPlot, build_plot, encode_plots, select_plots
from linearizability.report.tests.fixtures import MS, STALE_LOG, done, lost

HISTORIES = 2_000


def plot(operations: list[Operation] | tuple[Operation, ...], model: str = "log") -> LogPlot:
    (found,) = (build_plot(name, claims) for name, claims in models.find(model).logs(operations).items())
    return found


def test_a_stale_read_makes_the_lines_cross() -> None:
    found = plot(STALE_LOG)
    assert found.earliest == (0, 20 * MS)
    assert found.latest == (4 * MS, 9 * MS)
    assert found.crosses
    assert [(look.index, look.least, look.most) for look in found.reads] == [(4, 1, 1)]
    assert found.appends == ((0, 1), (2, 2))


def test_positions_without_evidence_are_unbounded() -> None:
    found = plot([done(0, 0, 5, 6, "size", None, 2), lost(2, 1, 0, "append", "a"), lost(4, 2, 1, "append", "b")])
    assert found.earliest == (None, None)
    assert found.latest == (6, 6)


@pytest.mark.long
def test_the_lines_cross_exactly_where_the_time_bounds_conflict() -> None:
    rng, seen = random.Random(11), {"crossed": 0, "explained": 0}
    for _ in range(HISTORIES):
        claims = models.find("log").logs(draw(rng)).get("whole history")
        if claims is None:
            continue  # not everything was understood
        found, decided = build_plot("log", claims), solve(claims)
        assert all(a is None or (b is not None and a <= b) for a, b in pairwise(found.earliest))
        assert all(b is None or (a is not None and a <= b) for a, b in pairwise(found.latest))
        if isinstance(decided, BoundsConflict):
            assert found.crosses, claims
            seen["crossed"] += 1
        elif isinstance(decided, Solution):
            assert not found.crosses, claims
            seen["explained"] += 1
    assert min(seen.values()) > HISTORIES // 50


def test_an_absent_message_bounds_the_length() -> None:
    (claims,) = models.find("log").logs(STALE_LOG).values()
    absent = Presence(done(8, 0, 1, 2, "contains", "b", False), "b", False)
    assert [
        (look.least, look.most) for look in build_plot("log", Claims(claims.appends, presences=[absent])).reads
    ] == [(0, 1)]


def test_a_retried_append_is_bounded_by_its_first_call() -> None:
    first, second, again = done(0, 0, 1, 2, "append", "a", 1), done(2, 0, 3, 4, "append", "b", 2), lost(4, 0, 9, "", "")
    claims = Claims([Append(first, "a", 1), Append(second, "b", 2), Append(again, "a", 1)])
    found = build_plot("log", claims)
    assert (found.earliest, found.latest) == ((1, 3), (2, 4))


@pytest.mark.parametrize("model", ["log", "joined-logs"])
def test_the_lines_cross_only_if_the_verdict_names_operations_that_contradict_each_other(model: str) -> None:
    rng, drawn, seen = random.Random(5), models.find(model), {Verdict.VALID: 0, Verdict.INVALID: 0, Verdict.UNKNOWN: 0}
    for number in range(HISTORIES // 16):
        operations = draw(rng)
        if model != "log":
            operations = [replace(op, input=(op.input[0], ["x", op.input[1]])) for op in operations]
        result = check(drawn, operations, max_configurations=1, fast=number % 3 > 0)
        crossed = any(found.crosses for found in select_plots(drawn.logs(operations), [op.index for op in result.core]))
        if result.verdict is not Verdict.INVALID:
            assert not crossed, operations
        elif result.anomaly in ("stale-read", "time-travel"):
            assert crossed, operations
        seen[result.verdict] += 1
    assert min(seen.values()) > 0, seen


def test_claims_beyond_what_can_have_been_appended_are_cut() -> None:
    found = plot([done(0, 0, 0, 1, "append", "a", 1), done(2, 0, 2, 3, "size", None, 10**15)])
    assert found.length < 100
    assert found.reads[-1].least == found.length


def test_all_log_models_have_plots() -> None:
    several = [done(0, 0, 0, 1, "append", ["x", "a"], 1), done(2, 0, 2, 3, "append", ["y", "b"], 1)]
    assert [*models.find("logs").logs(several)] == ["log 'x'", "log 'y'"]
    assert [*models.find("joined-logs").logs(several)] == ["log 'x'", "log 'y'"]
    sparse = plot([done(0, 0, 0, 1, "append", "a", 7), done(2, 0, 2, 3, "read", None, [[7, "a"]])], "sparse-log")
    assert (sparse.length, sparse.latest) == (1, (1,))
    group = plot([done(0, 0, 0, 1, "join", ["u", "1"], 1), done(2, 0, 2, 3, "size", None, 1)], "group-log")
    assert (group.length, group.latest) == (1, (1,))
    assert models.find("kv").logs([]) == {}


def test_the_logs_of_the_contradiction_come_first_and_few_are_kept() -> None:
    def claims(n: int) -> Claims:
        return Claims(observations=[Observation(done(n, 0, 0, 1, "size", None, 1), 1, NO_BOUND)] * (n + 1))

    logs = {f"log {n}": claims(n) for n in range(MAX_LOGS + 10)}
    names = [found.name for found in select_plots(logs, [3])]
    assert len(names) == MAX_LOGS
    assert names[:2] == ["log 3", f"log {MAX_LOGS + 9}"]


def test_times_are_delta_encoded() -> None:
    (found,) = encode_plots([plot(STALE_LOG)], {0: 0, 2: 1, 4: 2, 6: 3}, lambda at: at)
    assert found["earliest"] == [0, 20 * MS]
    assert found["latest"] == [4 * MS, 5 * MS]
    assert (found["unbounded"], found["length"]) == (0, 2)
    assert (found["reads"], found["least"], found["most"]) == ([2], [1], [1])
    assert (found["appends"], found["positions"]) == ([0, 1], [1, 2])


@pytest.mark.parametrize("model", ["log", "sparse-log", "group-log"])
def test_an_empty_log_has_no_plot(model: str) -> None:
    assert select_plots(models.find(model).logs([]), []) == []
