"""Exact state counts of large models."""

import pytest

from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.explorer.limits import Limits
from telegraft.model_checks.explorer.result import Verdict
from telegraft.model_checks.explorer.tests.single_threaded import single_threaded
from telegraft.model_checks.explorer.tests.toys import TWO_PHASE, shape
from telegraft.model_checks.profiles import two_phase
from telegraft.spec import raft_tla

THREE_SERVERS = raft_tla.Constants(servers=3, values=1, max_term=2, max_log=1, max_messages=1)


@pytest.mark.slow
def test_seven_resource_managers_give_the_known_count() -> None:
    distinct, generated, depth, orbits = TWO_PHASE[7]
    result = explore(two_phase, two_phase.Constants(7))
    assert (*shape(result), result.verdict) == (distinct, generated, depth, Verdict.VALID)
    assert explore(two_phase, two_phase.Constants(7), symmetry=True).distinct == orbits


@pytest.mark.slow
@pytest.mark.parametrize("workers", [1, 2])
@single_threaded
def test_three_servers_give_the_known_count(workers: int) -> None:
    result = explore(raft_tla, THREE_SERVERS, workers=workers)
    assert (*shape(result), result.verdict) == (1_931_973, 22_844_275, 53, Verdict.VALID)
    assert result.workers == workers


@pytest.mark.slow
@pytest.mark.parametrize("workers", [1, 2])
@single_threaded
def test_three_servers_with_symmetry_give_the_known_count(workers: int) -> None:
    result = explore(raft_tla, THREE_SERVERS, symmetry=True, workers=workers)
    assert (*shape(result), result.verdict) == (322_580, 3_813_460, 53, Verdict.VALID)


@pytest.mark.slow
def test_three_servers_in_bounded_memory_give_the_known_count() -> None:
    result = explore(raft_tla, THREE_SERVERS, symmetry=True, limits=Limits(memory_bytes=8 << 20))
    assert (*shape(result), result.verdict) == (322_580, 3_813_460, 53, Verdict.VALID)
