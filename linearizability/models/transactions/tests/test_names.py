"""Tests that the name of a transaction does not matter."""

from dataclasses import replace

import pytest

from linearizability import UNKNOWN, History, HistoryError, Outcome, check
from linearizability.models import find
from linearizability.saved_runs.choices import CHOOSABLE, choose_options
from linearizability.tests.support import sequential

NAMES = [("write", "txn", "read"), ("write", "write", "read"), ("commit",) * 3]


def stale_read(names, write="w", read=1):
    requests = [[[write, 9, 1]], [[write, 9, 2]], [["r", 9, None]]]
    return sequential(zip(names, requests, [*requests[:2], [["r", 9, read]]], strict=True))


@pytest.mark.parametrize("names", NAMES)
@pytest.mark.parametrize(("level", "verdict"), [("", "invalid"), ("serializable", "valid")])
def test_registers_take_any_name_and_are_not_split_by_a_recorded_key(names, level, verdict):
    operations = [replace(op, key=op.index % 2) for op in stale_read(names)]
    assert check(find("multi-register", level=level), operations).verdict == verdict


@pytest.mark.parametrize("names", NAMES)
@pytest.mark.parametrize(
    ("write", "read", "model"),
    [("w", 1, "multi-register"), ("write", 1, "multi-register"), ("append", [1], "list-append")],
)
def test_the_steps_select_the_model(names, write, read, model):
    history = History("h", tuple(stale_read(names, write, read)))
    assert choose_options(dict.fromkeys(CHOOSABLE, ""), history, None).chosen["model"] == model


def test_a_history_whose_writes_all_failed_has_no_verdict():
    calls = [("commit", [["w", 9, n]], UNKNOWN) for n in range(20)]
    *writes, read = sequential([*calls, ("commit", [["r", 9, None]], [["r", 9, None]])])
    failed = [replace(op, outcome=Outcome.FAIL) for op in writes]
    assert check(find("multi-register"), [*failed, read]).verdict == "unknown"


def test_a_request_without_steps_suggests_another_model():
    with pytest.raises(HistoryError, match="another model"):
        check(find("multi-register"), sequential([("write", 1, None)]))
