"""Invalid options are rejected, and a run gives the same bytes in any process."""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import pytest

from telegraft.model_checks.explorer.encoding import canonical_bytes, fingerprint
from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.explorer.limits import Limits
from telegraft.model_checks.explorer.result import Path
from telegraft.model_checks.explorer.tests.single_threaded import single_threaded
from telegraft.model_checks.explorer.tests.toys import SMALL, Counting, Edge, Walk, at_two
from telegraft.model_checks.explorer.transitions.transition_system import ExplorerError
from telegraft.spec import raft_tla
from telegraft.spec.language import Always, Disabled, Eventually, Sometimes

STEPS = {0: (("go", 1),)}


@pytest.mark.parametrize(
    ("how", "words"),
    [
        ({"symmetry": True}, "liveness"),
        ({"search": "depth-first"}, "liveness"),
        ({"limits": Limits(memory_bytes=1 << 16)}, "liveness"),
    ],
)
def test_liveness_needs_the_whole_graph(how: dict[str, Any], words: str) -> None:
    with pytest.raises(ExplorerError, match=words):
        explore(Walk(STEPS, judged=(at_two(fair=True),)), None, **how)


@pytest.mark.parametrize(
    "how",
    [
        {"symmetry": True},  # a walk does not say how it may be renamed
        {"workers": 0},
        {"workers": 1000},
        {"workers": 2, "search": "depth-first"},
        {"workers": 2, "limits": Limits(memory_bytes=1 << 16)},
        {"search": "depth-first", "limits": Limits(memory_bytes=1 << 16)},
        {"limits": Limits(memory_bytes=100)},
        {"search": "simulation", "runs": 0},
        {"search": "simulation", "weights": {"go": -1.0}},
        {"search": "simulation", "weights": {"go": float("nan")}},
        {"search": "simulation", "weights": {"go": float("inf")}},
        {"weights": {"go": 1.0}},
    ],
)
def test_invalid_options_are_rejected(how: dict[str, Any]) -> None:
    with pytest.raises(ExplorerError):
        explore(Walk(STEPS), None, **how)


def test_a_weight_for_an_unknown_action_is_rejected() -> None:
    weights = {"Timeout": 2.0, "Timeouts": 1.0}
    with pytest.raises(ExplorerError, match="unknown action Timeouts; expected one of Restart, Timeout, "):
        explore(raft_tla, SMALL, search="simulation", runs=1, weights=weights)
    explore(Walk(STEPS), None, search="simulation", runs=1, weights={"unheard": 1.0})  # its names are not told


@pytest.mark.long
@single_threaded
def test_a_dead_worker_ends_the_search() -> None:
    class Dying(Counting):
        def group_steps(self, constants: Any, group: Any, parts: Any) -> Any:
            if parts[0].number > 20 and os.getpid() != BEGAN_IN:
                os._exit(9)
            return super().group_steps(constants, group, parts)

    with pytest.raises(ExplorerError, match="worker"):
        explore(Dying(2, 30), None, workers=2, fork_threshold=50)


BEGAN_IN = os.getpid()


@pytest.mark.long
@single_threaded
def test_an_interrupt_that_one_worker_notices_ends_the_search_of_all() -> None:
    limits = Limits(interrupted=lambda: os.getpid() != BEGAN_IN)
    result = explore(Counting(2, 30), None, workers=2, fork_threshold=50, limits=limits)
    assert result.verdict == "unknown"
    assert result.stopped == "an interrupt"


@pytest.mark.long
@single_threaded
def test_memory_is_reported_for_several_workers() -> None:
    with mock.patch("telegraft.model_checks.explorer.explore.MIN_STATES_FOR_MEMORY", 100):
        result = explore(Counting(2, 30), None, workers=2, fork_threshold=50)
    assert result.workers == 2
    assert result.bytes_per_state is not None


@pytest.mark.long
@single_threaded
def test_a_process_with_another_thread_searches_without_forking() -> None:
    forked = explore(Counting(2, 30), None, workers=2, fork_threshold=50)
    with ThreadPoolExecutor(1) as pool:
        alone = pool.submit(explore, Counting(2, 30), None, workers=2, fork_threshold=50).result()
    assert (forked.workers, alone.workers) == (2, 1)
    assert (alone.distinct, alone.verdict) == (forked.distinct, forked.verdict)


@pytest.mark.parametrize("limits", [Limits(max_states=10), Limits(max_states=10, memory_bytes=1 << 16)])
def test_every_counted_state_is_checked(limits: Limits) -> None:
    """Also the states in which a search ends."""
    few = Always("few", "", lambda c, state: sum(server.number for server in state.servers) < 3)
    result = explore(Counting(2, 30), None, properties=(few,), limits=limits)
    assert (result.violated, result.depth) == ("few", 4)


def test_liveness_is_checked_on_visited_states_only() -> None:
    """The states behind the last level are as many as there may be."""

    class Endless(Walk):
        def actions(self, constants: Any, state: int) -> Any:
            assert state < 10, "this was never visited"
            yield Edge("go", state + 1)

        def step(self, constants: Any, state: int, action: Any) -> int:
            return state + 1

    end = Eventually("it ends", "", lambda c, state: True, lambda c, state: False, lambda c, action: action.name)
    result = explore(Endless({}, judged=(end,)), None, limits=Limits(max_depth=5))
    assert (result.distinct, result.stopped, result.violated) == (5, "depth 5", None)


@pytest.mark.long
@single_threaded
def test_search_with_workers_reports_its_progress() -> None:
    reports: list[Any] = []
    assert explore(Counting(2, 30), None, workers=2, fork_threshold=50, on_progress=reports.append).workers == 2
    assert reports


def test_paths_fit() -> None:
    Path((0, 1), ("go",))
    Path((0, 1), ("go", "back"), 0)
    for wrong in (((), (), None), ((0, 1), (), None), ((0, 1), ("go",), 0), ((0,), ("go",), 1)):
        with pytest.raises(ValueError, match="path"):
            Path(*wrong)


def test_canonical_bytes_distinguish_values() -> None:
    values: list[Any] = [0, 1, True, False, None, "", "1", b"1", (), (1,), ((1,),), (1, 1), frozenset(), frozenset({1})]
    values += [frozenset({(1, "a"), (2, "b")}), "i1;", ("a", "b"), ("ab",)]
    assert len({canonical_bytes(value) for value in values}) == len(values)
    assert canonical_bytes(frozenset({0, 8})) == canonical_bytes(frozenset({8, 0}))
    assert fingerprint((1, "a")) == fingerprint((1, "a"))
    with pytest.raises(TypeError, match="list"):
        canonical_bytes([])


def test_a_disabled_action_names_its_guard() -> None:
    with pytest.raises(Disabled, match="edge"):
        Walk(STEPS).step(None, 0, Edge("go", 5))


@pytest.mark.long
@single_threaded
def test_a_witness_has_a_path() -> None:
    wanted = Sometimes("five", "", lambda c, state: sum(server.number for server in state.servers) == 5)
    for how in ({}, {"grouped": False}, {"workers": 2, "fork_threshold": 3}, {"limits": Limits(memory_bytes=1 << 16)}):
        result = explore(Counting(2, 3), None, properties=(wanted,), witnesses=True, **how)
        path = result.sometimes[0].path
        assert path is not None
        assert len(path.actions) == 5


PROGRAM = """
import sys
from dataclasses import replace
from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.explorer.tests.single_threaded import single_threaded
from telegraft.model_checks.explorer.tests.toys import NO_LEADER, SMALL
from telegraft.model_checks.profiles import two_phase
from telegraft.spec import raft_tla
for how in ({}, {"grouped": False}, {"symmetry": True}, {"search": "simulation", "seed": 5}, {"search": "depth-first"},
            {"workers": 2, "fork_threshold": 50}):
    print(replace(explore(raft_tla, SMALL, properties=(NO_LEADER,), **how), seconds=0.0))
for how in ({}, {"grouped": False}, {"symmetry": True}, {"search": "depth-first"}):
    print(replace(explore(two_phase, two_phase.Constants(3), **how), seconds=0.0))
"""


@pytest.mark.long
def test_the_same_bytes_in_any_process() -> None:
    def output(hash_seed: str) -> bytes:
        environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
        return subprocess.run(
            [sys.executable, "-P", "-c", PROGRAM], env=environment, check=True, capture_output=True
        ).stdout

    first = output("1")
    assert first.count(b"Result(") == 10
    assert first == output("2")
