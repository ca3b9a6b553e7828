"""A valid verdict covers every line of a log, and every argument that a line has."""

from itertools import islice
from types import SimpleNamespace

import msgspec
import pytest

from telegraft.model_checks.conformance.program_logs import runs, validation
from telegraft.model_checks.conformance.program_logs.tests.test_validation import validated


class Pay(msgspec.Struct, frozen=True):
    amount: int


def till(**settings):
    return SimpleNamespace(
        initial=lambda c: [0],
        actions=lambda c, state: [Pay(1)],
        step=lambda c, state, action: 1 - state,
        within=lambda c, state: None,
        properties=lambda c: [],
        **settings,
    )


@pytest.mark.parametrize("settings", [{}, {"SPLIT_BY": "sale"}])
@pytest.mark.parametrize("kept", [slice(1, None), slice(2)])
def test_log_is_unknown_if_the_check_leaves_out_a_line(settings, kept, tmp_path, monkeypatch):
    lines = [{"action": "Pay(1)", "sale": 7}] * 3
    assert validated(till(**settings), lines, tmp_path).verdict == "valid"

    follow = runs.follow
    for module in (runs, validation):
        monkeypatch.setattr(
            module, "follow", lambda search, steps, count: follow(search, islice(steps, kept.start, kept.stop), count)
        )
    result = validated(till(**settings), lines, tmp_path)
    assert result.verdict == "unknown"
    assert "covered 2 steps" in result.reason


@pytest.mark.parametrize(
    "line",
    [lambda n: {"args": [n]}, lambda n: {"args": {"amount": n}}, lambda n: {"amount": n}],
    ids=["by position", "by name", "beside the action"],
)
def test_arguments_of_a_library_record_are_compared_if_the_line_has_any(line, tmp_path):
    logs = [[{"action": "Pay", **arguments}] for arguments in ({}, line(1), line(2))]
    assert [validated(till(), log, tmp_path).verdict for log in logs] == ["valid", "valid", "invalid"]
