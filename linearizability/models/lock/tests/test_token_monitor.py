"""The monitor of tokens finds the usual violations of locks, and ends a search that stalls at one."""

import pytest

from linearizability import Operation, Verdict, check, checker
from linearizability.models import find
from linearizability.models.lock import FencedLock
from linearizability.models.tests.monitor_support import incrementally, on_complete_history, sequential
from linearizability.search.just_in_time import Search
from telegraft.harness.bench.histories.concurrent_clients import Shape
from telegraft.harness.bench.histories.workloads import workload_history


def grant(token):
    return "acquire", None, token


def release(token, reply=True):
    return "release", token, reply


def renew(token, reply=True):
    return "renew", token, reply


@pytest.mark.parametrize(
    ("name", "calls", "core", "message"),
    [
        ("lease", [grant(5), grant(4)], [0, 1], "the token 4 was granted after the token 5"),
        ("lease", [grant(5), grant(5)], [0, 1], "the token 5 was granted after the token 5"),
        ("lease", [grant(4), grant(5), renew(4)], [1, 2], "accepted after the token 5 had replaced it"),
        ("lease", [grant(4), release(4), renew(4)], [1, 2], "accepted after it had been released"),
        ("lease", [grant(4), renew(4, False), renew(4)], [1, 2], "accepted after it had been rejected"),
        ("fenced-lock", [grant(4), grant(5)], [0, 1], "held with the token 5 before the token 4 was released"),
        ("fenced-lock", [grant(4), release(4, False)], [0, 1], "rejected before it was released"),
    ],
)
def test_a_violation_is_named_with_its_two_calls(name, calls, core, message):
    for way in (on_complete_history, incrementally):
        found = way(find(name), sequential(*calls))
        assert [op.index for op in found.operations] == core
        assert message in found.words
        assert way(find(name), sequential(*calls[:-1])) is None


def test_concurrent_calls_cannot_share_a_grant():
    operations = [Operation(n, n, n, 5 + n, ("acquire", None), 7) for n in range(2)]
    assert "the token 7 was granted twice" in on_complete_history(find("lease"), operations).words


def test_a_lost_release_excuses_the_next_grant():
    assert on_complete_history(find("fenced-lock"), sequential(grant(4), ("release", 4), grant(5))) is None


@pytest.mark.long
@pytest.mark.parametrize("name", ["lease", "fenced-lock"])
def test_a_token_that_goes_back_costs_no_more_than_the_valid_history(monkeypatch, name):
    shape = Shape(6_000, clients=10, unknown=0.01)
    moves, run = [], Search.run
    monkeypatch.setattr(Search, "run", lambda self, count: moves.append(count) or run(self, count))
    assert check(find(name), workload_history(name, shape)).verdict is Verdict.VALID
    floor = sum(moves)

    result = check(find(name), workload_history(name, shape, 0.7))
    assert (result.verdict, result.partitions[0].method) == (Verdict.INVALID, "monitor")
    assert result.partitions[0].offending == result.core[-1]
    assert sum(moves) - floor <= floor + 2 * checker.STALL_MOVES


@pytest.mark.long
def test_a_search_that_stalls_before_the_monitors_violation_goes_on(monkeypatch):
    monkeypatch.setattr(checker, "STALL_MOVES", 10)
    lost = "renew", -1  # which makes backtracking take moves
    turns = [lost] + [call for token in range(500) for call in (grant(token), release(token))]
    refused_while_free = "acquire", None, False
    operations = sequential(*turns, refused_while_free, grant(3))
    assert check(FencedLock(), operations).partitions[0].offending.index == len(turns)
