"""Each storage workload finds a bug that is injected into the code that it drives."""

import pytest

from harness.simulation.checks.stored_log import LogState
from harness.simulation.cluster.plan import Plan
from harness.simulation.cluster.run import run_plan
from harness.simulation.themes.storage import FILE_ROUNDS, LOG_ROUNDS, SLOW_TICKS
from harness.simulation.workloads.storage.kinds import KINDS
from harness.simulation.workloads.storage.promises import BrokenPromise, require_equal
from impl.node import data_directory
from impl.node.disk_watchdog import WatchedWorker
from impl.node.integrity.log_guard import LogGuard
from impl.node.integrity.log_repair import LogRepair
from impl.node.log_reader import LogReader
from impl.raft.messages import Entry
from impl.storage.disk import RealFile
from impl.storage.record_validation import LogEnd
from impl.storage.snapshots import SnapshotStore
from model_checks.mutants import Bug, injected, wrap
from model_checks.mutants.storage import SYNC_RETRIED

ROUNDS = LOG_ROUNDS | FILE_ROUNDS


def skipped(owner, name, result=None):
    return Bug("test", "a bug of this test", (wrap(owner, name, lambda *_, **__: result),))


BUGS = {
    "write-ahead-log": (SYNC_RETRIED, "it goes on after"),
    "log-rules": (skipped(LogEnd, "_check_entries"), "accepts"),
    "log-repair": (skipped(LogRepair, "_is_whole", True), "passes for intact"),
    "snapshot-store": (skipped(SnapshotStore, "retain"), "the list of files"),
    "data-directory": (skipped(data_directory, "repair"), "the copy of"),
    "real-disk": (skipped(RealFile, "sync"), "nothing is synced"),
    "log-writer": (skipped(WatchedWorker, "count_check"), "no alarm"),
    "log-reader": (skipped(LogReader, "load"), "served members"),
    "log-guard": (skipped(LogGuard, "reclaim_vote", True), "voters after a repair"),
}


def test_every_workload_is_in_a_theme_and_has_an_injected_bug():
    assert KINDS.keys() == ROUNDS.keys() == BUGS.keys()


@pytest.mark.long
@pytest.mark.parametrize("name", BUGS)
def test_workload_finds_injected_bug(name, monkeypatch):
    monkeypatch.setattr("harness.simulation.checks.recovery.TRIAL_RATE", 0)  # a trial may find the bug first
    bug, phrase = BUGS[name]
    with injected(bug):
        plan = Plan(seed=1, duration_s=0.1, voters=1, clients=1, options=SLOW_TICKS, workloads={name: ROUNDS[name]})
        failure = run_plan(plan).failure
    assert failure.property == name
    assert phrase in failure.detail
    assert len(failure.detail) < 250


@pytest.mark.parametrize(
    ("entry", "sentence"),
    [
        (Entry(1, 1, bytes(998) + b"?"), "byte 998 of the payload of item 1 of the entries of the log is wrong"),
        (
            Entry(1, 1, bytes(50)),
            "the payload of item 1 of the entries of the log should be 999 bytes, but is 50 bytes",
        ),
    ],
)
def test_difference_is_named_without_printing_payloads(entry, sentence):
    with pytest.raises(BrokenPromise) as raised:
        require_equal("the log", LogState(entries=(entry,)), LogState(entries=(Entry(1, 1, bytes(999)),)))
    assert str(raised.value) == sentence
