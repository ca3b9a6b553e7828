"""The core and log benchmarks measure real work, and results are compared with their targets."""

import os
from functools import partial
from pathlib import Path

import pytest

from telegraft.harness.bench import raft_core, storage
from telegraft.harness.bench.failover import election_timeout_ms
from telegraft.harness.bench.framework import BenchmarkError, Figure, Relation, summary
from telegraft.harness.bench.raft_core import InMemoryCluster, seconds_per_entry


def test_the_in_memory_cluster_commits_what_is_proposed() -> None:
    cluster = InMemoryCluster()
    before = cluster.committed
    assert seconds_per_entry(cluster, 8, batches=5) > 0
    assert cluster.committed - before == 40


def test_a_figure_about_entries_that_were_not_committed_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = InMemoryCluster()
    monkeypatch.setattr(InMemoryCluster, "_run", lambda self: self._in_flight.clear())  # nobody hears anybody
    with pytest.raises(BenchmarkError, match="0 of 10"):
        seconds_per_entry(cluster, 2, batches=5)


def test_every_cell_is_measured(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(raft_core, "seconds_per_entry", partial(raft_core.seconds_per_entry, batches=10))
    assert raft_core.cost_by_batch((1, 8), runs=1).keys() == {1, 8}
    assert raft_core.cost_by_log_length((10, 100), runs=1).keys() == {10, 100}


def test_the_bare_file_is_synced_like_the_log_on_macos(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    flushed = set()
    monkeypatch.setattr("sys.platform", "darwin")
    monkeypatch.delattr("os.fdatasync", raising=False)
    monkeypatch.setattr("fcntl.F_FULLFSYNC", 51, raising=False)
    monkeypatch.setattr("fcntl.fcntl", lambda descriptor, request: flushed.add(os.fstat(descriptor).st_ino))
    monkeypatch.setattr(
        "telegraft.impl.storage.disk.RealFile.allocate", lambda file, size_bytes: file.truncate(size_bytes)
    )
    storage.append_ratio(tmp_path, appends=1)
    assert (tmp_path / "bare").stat().st_ino in flushed


@pytest.mark.long
def test_the_log_is_measured_on_what_it_really_writes(tmp_path: Path) -> None:
    appended = storage.append_ratio(tmp_path, appends=3)
    assert appended["ratio"] == appended["append_s"] / appended["bare_s"] > 0
    assert appended["bytes"] > storage.BATCH * len(storage.APPEND_PAYLOAD)
    opened = storage.recovery_ratio(tmp_path, 1_000_000, rounds=1)
    assert opened["entries"] == 1_000_000 // (storage.BATCH * 1024) * storage.BATCH
    assert opened["bytes"] >= 900_000


@pytest.mark.parametrize(
    ("sense", "value", "met"),
    [("at least", 5, True), ("at least", 4, False), ("at most", 5, True), ("at most", 6, False), ("below", 5, False)],
)
def test_figures_are_compared_with_their_targets(sense: Relation, value: float, met: bool) -> None:
    figure = Figure("x", value, "", sense, 5.0)
    assert figure.met is met
    assert ("NOT MET: x" in summary([figure])) is not met
    assert Figure("x", value, "").met is None


def test_the_target_of_a_failover_is_that_of_the_default_configuration() -> None:
    assert election_timeout_ms() == 590


def test_traced_cores_are_measured_against_plain_ones(tmp_path: Path) -> None:
    plain_s, traced_s, record_bytes = raft_core.tracing_cost(tmp_path, 2, runs=1)
    assert plain_s > 0 < traced_s
    assert record_bytes > 100
    assert list(tmp_path.iterdir()) == []
