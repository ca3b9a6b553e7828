"""Errors at the calls of a node's environment, and the checks of its storage."""

from collections import Counter
from contextlib import suppress
from dataclasses import fields
from pathlib import Path
from random import Random

import pytest
import trio

from telegraft.harness.simulation.call_sites import CallSites
from telegraft.harness.simulation.chat.faults.kinds import FAULT_KINDS
from telegraft.harness.simulation.cluster.plan import Fault, Plan
from telegraft.harness.simulation.disk import SimulatedDisk
from telegraft.harness.simulation.failing_disk import ERRORS, FailingDisk, FailingFile
from telegraft.harness.simulation.plans.run import run_plan
from telegraft.harness.simulation.runtime.scheduler import Process, VirtualClock, run_deterministically
from telegraft.impl.node.disk.disk_watchdog import WatchedWorker
from telegraft.impl.node.disk.log_reader import LogReader
from telegraft.impl.node.environment import Environment
from telegraft.impl.storage.checksummed_file import read_if_exists
from telegraft.impl.storage.disk import Disk, DiskFile, find_file
from telegraft.impl.storage.errors import StorageFailed
from telegraft.impl.storage.snapshots import SnapshotWriter
from telegraft.impl.storage.sync_marker import SyncMarker

FAULTS = {
    "disk": "disk-error",
    "connect_database": "full-database",
    "clock_ms": "clock-step",
    "wall_clock_s": "clock-step",
    "monotonic_ms": "pause",
    "timer_s": "pause",
    "worker": "hung-disk",  # test_worker_thread fails its start
    "thread_pool": "thread-errors",
    "low_priority_thread": "thread-errors",
    "detached_thread": "thread-errors",
    "signals": "terminate",
}
WITHOUT_FAULT = {
    "process": "a plan with out_of_process kills it",
    "entropy": "getrandom(2) does not fail",
    "free_bytes": "the tests of the search index exhaust it",
    "push_transport": "the tests of the push sender make it fail and hang",
    "wrap_service": "the API workloads fail the calls that pass through it",
    **dict.fromkeys(("database_dir", "password_cost", "open_files", "proc_dir", "limits"), "a value, not a call"),
}


def methods_of(*classes):
    return {name for each in classes for name, value in vars(each).items() if callable(value) and name[0] != "_"}


def test_every_part_of_the_environment_has_a_fault_or_a_reason():
    assert {field.name for field in fields(Environment)} == FAULTS.keys() | WITHOUT_FAULT.keys()
    assert set(FAULTS.values()) <= FAULT_KINDS.keys()


def test_every_call_of_the_disk_has_its_errors():
    assert methods_of(Disk, DiskFile) == ERRORS.keys() - {"create"} == methods_of(FailingDisk, FailingFile) - {"call"}


def test_rare_site_fails_about_as_often_as_frequent_one_and_gets_every_error():
    sites = CallSites()
    disk = FailingDisk(SimulatedDisk(), sites, Random(1))
    with Process(VirtualClock(), "a").entered(), sites.arming("a", "disk", Random(1), limit=999, repeats=5) as arming:
        for _ in range(40):
            with suppress(StorageFailed):
                read_if_exists(disk, Path("/file"))
            for _ in range(30):
                with suppress(OSError):
                    find_file(disk, Path("/file"))

    counts = Counter(error.site for error in arming.errors)
    assert counts["find_file"] < 6 * counts["read_if_exists"]
    assert {error.error for error in arming.errors if error.site == "read_if_exists"} == {*ERRORS["read_file"].failures}


PRODUCT = """
def command(run):
    return run()

def read_all(draw):
    return [draw("disk.read", ["EIO"]) for _ in range(50)]
"""


def test_site_depends_on_neither_the_command_that_runs_it_nor_the_python_version():
    product = {"__name__": "telegraft.impl.example"}
    exec(PRODUCT, product)
    clock = VirtualClock()
    sites = CallSites()

    async def main():
        with Process(clock, "a").entered(), sites.arming("a", "disk", Random(1)) as arming:
            product["read_all"](sites.draw)
        return [error.site for error in arming.errors]

    assert product["command"](lambda: run_deterministically(main, clock, 1)) == ["read_all"]


def outcome_of(*faults, duration_s=1.0):
    options = {"tick_ms": 50, "heartbeat_ticks": 2, "election_ticks": 6, "snapshot_entries": 4}
    limits = {"disk_check_s": 0.05}
    return run_plan(Plan(seed=1, duration_s=duration_s, voters=1, options=options, limits=limits, faults=faults))


@pytest.mark.long
def test_ignored_disk_error_is_found(monkeypatch):
    def write(self, sequence, end):
        with suppress(OSError):
            self._disk.read_file(self.path)

    monkeypatch.setattr(SyncMarker, "write", write)
    failure = run_plan(Plan(seed=1, duration_s=2.0, voters=1, faults=(Fault("read-error", 0.0, 2.0),))).failure
    assert failure.property == "survived-disk-error"
    assert "read_file" in failure.detail


@pytest.mark.long
def test_node_that_cannot_read_a_snapshot_to_verify_the_next_warns_and_goes_on():
    outcome = outcome_of(Fault("read-error", 0.0, 2.0), duration_s=2.0)
    assert (outcome.failure, outcome.faults) == (None, {"read-error": 1})
    assert not any(event.kind == "node" for event in outcome.events)  # no exit


@pytest.mark.long
@pytest.mark.parametrize(
    ("owner", "method", "faults", "phrase"),
    [
        (SnapshotWriter, "_sync", (), "which is not durable"),
        (FailingFile, "close", (), "keeps these files open"),
        (WatchedWorker, "count_check", (Fault("hung-disk", 0.0, 8.0),), "checks of a hanging write"),
    ],
    ids=["unsynced snapshot", "leaked file", "unnoticed hang"],
)
def test_broken_promise_of_storage_is_found(monkeypatch, owner, method, faults, phrase):
    monkeypatch.setattr("telegraft.harness.simulation.checks.recovery.TRIAL_RATE", 0)
    monkeypatch.setattr(owner, method, lambda *_: None)
    assert phrase in outcome_of(*faults, duration_s=2.0).failure.detail


@pytest.mark.long
def test_ignored_failure_of_a_log_read_is_found(monkeypatch):
    async def run(self):
        while True:
            await trio.sleep(0.02)
            with suppress(StorageFailed):
                self.wal.read(1, 1)

    monkeypatch.setattr(LogReader, "run", run)
    plan = Plan(seed=1, duration_s=2.0, voters=1, clients=1, faults=(Fault("read-error", 0.0, 1.0),))
    assert "after a failed read of entry 1" in run_plan(plan).failure.detail
