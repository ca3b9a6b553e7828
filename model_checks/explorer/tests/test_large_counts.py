"""Exact state counts of a model that has three servers at the full size."""

import pytest

from telegraft.dev.sizes import sampled, sized
from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.explorer.limits import Limits
from telegraft.model_checks.explorer.result import Verdict
from telegraft.model_checks.explorer.tests.single_threaded import single_threaded
from telegraft.model_checks.explorer.tests.toys import shape
from telegraft.spec import raft_tla

pytestmark = pytest.mark.long

CONSTANTS = raft_tla.Constants(servers=sized(2, 3), values=1, max_term=2, max_log=sized(2, 1), max_messages=1)

PLAIN = sized((2_431, 18_727, 33), (1_931_973, 22_844_275, 53))
SYMMETRIC = sized((1_224, 9_408, 33), (322_580, 3_813_460, 53))


@sampled("True-2")
@pytest.mark.parametrize("workers", [1, 2])
@pytest.mark.parametrize("symmetry", [False, True])
@single_threaded
def test_search_gives_the_known_count(symmetry: bool, workers: int) -> None:
    result = explore(raft_tla, CONSTANTS, symmetry=symmetry, workers=workers, **sized({"fork_threshold": 50}, {}))
    assert shape(result) == (SYMMETRIC if symmetry else PLAIN)
    assert (result.verdict, result.workers) == (Verdict.VALID, workers)


def test_search_in_bounded_memory_gives_the_known_count() -> None:
    result = explore(raft_tla, CONSTANTS, symmetry=True, limits=Limits(memory_bytes=8 << 20))
    assert (*shape(result), result.verdict) == (*SYMMETRIC, Verdict.VALID)
