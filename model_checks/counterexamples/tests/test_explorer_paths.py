"""The explorer's paths survive saving and replay, and the independent property evaluation agrees with it."""

from typing import Any

import pytest

from telegraft.model_checks.counterexamples.annotated_trace import Trace, build_trace
from telegraft.model_checks.counterexamples.path_file import dumps, loads
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.counterexamples.tests import lock, paths
from telegraft.model_checks.explorer.explore import explore
from telegraft.model_checks.explorer.result import Path
from telegraft.model_checks.profiles import two_phase
from telegraft.spec import raft_tla

pytestmark = pytest.mark.long


def replayed_trace(subject: ModelInstance, path: Path) -> Trace:
    """The trace of a path that went through a file."""
    assert loads(dumps(subject, path), lambda name: subject) == (subject, path)
    return build_trace(subject.specification, subject.constants, path, subject.profile)


@pytest.mark.parametrize(
    ("constants", "violated", "is_lasso"),
    [
        (paths.BUGGY, "OneToken", False),
        (paths.FORGETFUL, "LogOnlyGrows", False),
        (paths.LOSSY, "WaitingIsServed", True),
    ],
)
def test_a_violation_that_the_explorer_finds_is_one_in_the_trace(
    constants: lock.Constants, violated: str, is_lasso: bool
) -> None:
    result = explore(lock, constants)
    assert result.path is not None
    assert result.violated == violated
    story = replayed_trace(ModelInstance("lock", lock, constants), result.path)
    assert violated in [status.checked.name for status in story.violated]
    assert (story.path.loop is not None) == is_lasso


@pytest.mark.parametrize("symmetry", [False, True])
@pytest.mark.parametrize(
    ("specification", "constants"),
    [(raft_tla, raft_tla.Constants(2, 1, 2, 1, 2)), (two_phase, two_phase.Constants(3))],
    ids=["raft-tla", "two-phase"],
)
def test_witnesses_are_real_behaviors_also_under_symmetry(specification: Any, constants: Any, symmetry: bool) -> None:
    result = explore(specification, constants, symmetry=symmetry, witnesses=True)
    assert result.sometimes
    for witness in result.sometimes:
        assert witness.path is not None
        story = replayed_trace(ModelInstance("witness", specification, constants), witness.path)
        reached = [status for status in story.statuses if status.checked.name == witness.name]
        assert [(status.outcome, status.since) for status in reached] == [("reached", len(witness.path.actions))]
        assert not story.violated
