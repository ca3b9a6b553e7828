"""A line of a log has fixed limits on its nesting and its length."""

import pytest

from telegraft.model_checks.conformance.program_logs import reader
from telegraft.model_checks.conformance.program_logs.model import LogModel
from telegraft.model_checks.conformance.program_logs.reader import MAX_DEPTH
from telegraft.model_checks.conformance.program_logs.tests.brute_force import CONSTANTS
from telegraft.model_checks.conformance.program_logs.validation import validate
from telegraft.model_checks.counterexamples.spec_introspection import ModelInstance
from telegraft.model_checks.explorer.tests.toys import Walk


def check(folder, text):
    log = folder / "log.jsonl"
    log.write_text(text)
    walk = Walk({0: (("a", 1),), 1: ()})
    return validate(LogModel(ModelInstance("model", walk, CONSTANTS)), log, lambda text: None)


def check_line(folder, depth):
    """Check a step whose argument makes the line this deep."""
    return check(folder, '{"action": "a", "args": %s}\n' % ("[" * (depth - 1) + "]" * (depth - 1)))


def test_line_at_the_limit_gets_its_verdict(tmp_path):
    assert check_line(tmp_path, MAX_DEPTH).verdict == "invalid"


@pytest.mark.parametrize("depth", [MAX_DEPTH + 1, 200_000])
def test_line_beyond_the_limit_is_refused(tmp_path, depth):
    result = check_line(tmp_path, depth)
    assert (result.is_unusable, result.line) == (True, 1)
    assert "values are nested more than 200 deep" in result.reason


@pytest.fixture
def short_lines(monkeypatch):
    monkeypatch.setattr(reader, "MAX_LINE_BYTES", 1 << 20)


@pytest.mark.usefixtures("short_lines")
@pytest.mark.parametrize(("extra", "is_refused"), [(0, False), (1, True)])
def test_length_of_a_line_includes_its_newline(tmp_path, extra, is_refused):
    result = check(tmp_path, '{"action": "a(1)"}'.ljust((1 << 20) - 1 + extra) + "\n")
    assert (result.verdict == "valid", result.is_unusable) == (not is_refused, is_refused)


@pytest.mark.usefixtures("short_lines")
@pytest.mark.parametrize(("zeros", "fault"), [(4096, "is not JSON"), (3 << 20, "is longer than 1 MiB")])
def test_zeros_after_a_crash_are_refused_but_hide_no_earlier_violation(tmp_path, zeros, fault):
    result = check(tmp_path, '{"action": "a(1)"}\n' + "\0" * zeros)
    assert (result.is_unusable, result.line) == (True, 2)
    assert fault in result.reason

    result = check(tmp_path, '{"action": "a(7)"}\n' + "\0" * zeros)
    assert (result.verdict, result.is_unusable, result.line) == ("invalid", False, 1)
