"""Checks what the prefixes ``strong-session-`` and ``strong-`` promise at each level, for lists and registers."""

from dataclasses import replace

import pytest

from linearizability import Operation, Verdict, check
from linearizability.models import find
from linearizability.models.transactions.levels import LEVELS
from linearizability.models.transactions.tests.brute_force import BASES, FORMS, satisfied_levels
from linearizability.models.transactions.tests.notation import checked, checked_registers, history
from linearizability.models.transactions.tests.stores import as_registers

NAMES = [form + base for form in FORMS for base in BASES]

# Transactions that run one after another, their processes, and the weakest level that they violate.
CASES = {
    "own write missed": ("x+1 | x=", "aa", "strong-session-read-atomic"),
    "own write missed after other transactions": ("x+1 | y+1 | y=1 | x=", "aaaa", "strong-session-read-atomic"),
    "own write missed before an update": ("x+1 | x= x+2", "aa", "strong-session-read-atomic"),
    "own overwrite missed": ("x+1 | x+2 | x=1", "aaa", "strong-session-read-atomic"),
    "own update of another's write missed": ("x+1 | x=1 x+2 | x=1", "baa", "strong-session-read-atomic"),
    "own write missed after a failed one": ("x+1 | x+2 ! | x=", "aaa", "strong-session-read-atomic"),
    "own write overwritten": ("x+1 | x+2 | x=12", "aba", None),
    "own failed write missed": ("x+1 | x+2 ! | x=1", "aaa", None),
    "own failed write missed on a cycle": ("x+1 ! | y+1 | y=1 | x= y=", "abaa", "strong-session-snapshot-isolation"),
    "own write without a reply applied late": ("x+1 ? | x= | x=1", "aaa", None),
    "another's write missed": ("x+1 | x=", "ab", "strong-snapshot-isolation"),
    "another's write seen and then missed": ("x+1 | x=1 | x=", "baa", "strong-session-snapshot-isolation"),
    "own later write read": ("x=1 | x+1", "aa", "strong-session-read-committed"),
    "another's later write read": ("x=1 | x+1", "ab", "strong-read-committed"),
    "own later write updated": ("x=1 x+2 | x+1", "aa", "strong-session-read-uncommitted"),
    "another's later write updated": ("x=1 x+2 | x+1", "ab", "strong-read-uncommitted"),
}


def in_processes(text: str, processes: str) -> list[Operation]:
    return [replace(op, process=process) for op, process in zip(history(text, "realtime"), processes, strict=True)]


LAST_READS_LACK_AN_APPEND = {
    "own write missed",
    "own write missed after other transactions",
    "own overwrite missed",
    "own update of another's write missed",
    "own write missed after a failed one",
    "another's write missed",
}


@pytest.mark.long
@pytest.mark.parametrize("model", ["list-append", "multi-register"])
@pytest.mark.parametrize("case", CASES)
def test_a_history_violates_exactly_the_levels_that_imply_its_weakest(model, case) -> None:
    text, processes, weakest = CASES[case]
    operations = in_processes(text, processes)
    if model == "multi-register":
        operations = as_registers(operations)

    violated = {name for name in NAMES if weakest and LEVELS[name].implies(LEVELS[weakest])}
    assert set(NAMES) - satisfied_levels(operations) == violated
    for name in NAMES:
        result = check(find(model, level=name), operations)
        if name in violated:
            assert (result.verdict, result.weakest_violated) == (Verdict.INVALID, weakest), name
        elif model == "list-append" and case in LAST_READS_LACK_AN_APPEND:
            assert "of the acknowledged appends may be lost" in result.reason, name
        else:
            assert result.verdict is Verdict.VALID, name


def test_a_missed_own_write_that_only_real_time_orders_needs_the_strong_form() -> None:
    operations = as_registers(in_processes("x+1 | x+2 | x=1", "baa"))
    assert check(find("multi-register", level="strong-session-serializable"), operations).verdict is Verdict.VALID
    assert check(find("multi-register", level="strong-read-atomic"), operations).anomaly == "missed-own-write-realtime"


@pytest.mark.parametrize(
    ("run", "text", "sentence"),
    [
        (checked, "x+1 | x=", "T1 came after T0 in process 0, but read key 'x' as [], without the 1"),
        (checked_registers, "x+1 | x=", "T1 came after T0 in process 0, but read key 'x' as null, without the 1"),
        (checked_registers, "x+1 | x+2 | x=1", "T2 came after T1 in process 0 and read key 'x' as 1"),
        (checked_registers, "x+1 | x+2 | x=1", "missed its process's own write, the 2 of T1, unless T0 overwrote that"),
    ],
)
def test_a_missed_own_write_is_explained_by_its_process(run, text: str, sentence: str) -> None:
    result = run(text, "strong-session-read-atomic", "process")
    assert result.anomaly == "missed-own-write"
    assert sentence in result.reason
