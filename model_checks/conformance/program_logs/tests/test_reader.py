"""A line of a log has a fixed limit on its nesting."""

import pytest

from telegraft.model_checks.conformance.program_logs.model import LogModel
from telegraft.model_checks.conformance.program_logs.reader import MAX_DEPTH
from telegraft.model_checks.conformance.program_logs.tests.brute_force import CONSTANTS
from telegraft.model_checks.conformance.program_logs.validation import validate
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.explorer.tests.toys import Walk


def check_line(folder, depth):
    """Check a step whose argument makes the line this deep."""
    log = folder / "log.jsonl"
    log.write_text('{"action": "a", "args": %s}\n' % ("[" * (depth - 1) + "]" * (depth - 1)))
    walk = Walk({0: (("a", 0),)})
    return validate(LogModel(ModelInstance("model", walk, CONSTANTS)), log, lambda text: None)


def test_line_at_the_limit_gets_its_verdict(tmp_path):
    assert check_line(tmp_path, MAX_DEPTH).verdict == "invalid"


@pytest.mark.parametrize("depth", [MAX_DEPTH + 1, 200_000])
def test_line_beyond_the_limit_is_refused(tmp_path, depth):
    result = check_line(tmp_path, depth)
    assert (result.is_unusable, result.line) == (True, 1)
    assert "values are nested more than 200 deep" in result.reason
