"""The benchmark of snapshots: what it measures really happens, on a state that is small."""

from pathlib import Path

import pytest

from telegraft.harness.bench import storage
from telegraft.harness.bench.storage import APPLY_BATCH, SnapshotTimes, measure_snapshot
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.snapshots import StateSnapshot
from telegraft.impl.node.state_machine import SnapshotAbandoned


@pytest.fixture(autouse=True)
def _few_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(storage, "PRELOAD_BATCH", 100)
    monkeypatch.setattr(storage, "QUIET_BATCHES", 10)


def test_a_state_is_exported_under_load_and_imported(tmp_path: Path) -> None:
    figures = measure_snapshot(tmp_path, state_bytes=50_000)
    assert figures.state_bytes == (tmp_path / "busy.snapshot").stat().st_size > 50_000
    assert min(figures.export_s, figures.import_s, figures.apply_busy_s, figures.wal_bytes) > 0
    source, copy = (ChatStateMachine.open(tmp_path / name) for name in ("chat.db", "other.db"))
    assert copy.applied_index == figures.entries
    assert source.applied_index >= copy.applied_index + APPLY_BATCH
    source.close()
    copy.close()


def test_an_export_that_is_abandoned_is_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    opened = ChatStateMachine.open_snapshot

    def given_up(machine: ChatStateMachine) -> StateSnapshot:
        snapshot = opened(machine)
        snapshot.close()
        return snapshot

    monkeypatch.setattr(ChatStateMachine, "open_snapshot", given_up)
    with pytest.raises(SnapshotAbandoned):
        measure_snapshot(tmp_path, state_bytes=50_000)


def test_the_figures_of_a_snapshot_are_those_that_were_measured(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(storage, "QUICK_STATE_BYTES", 50_000)
    measured: list[SnapshotTimes] = []

    def measure(directory: Path, *, state_bytes: int) -> SnapshotTimes:
        measured.append(measure_snapshot(directory, state_bytes=state_bytes))
        return measured[-1]

    monkeypatch.setattr(storage, "measure_snapshot", measure)
    figures = list(storage.snapshot_figures(tmp_path, quick=True, log=lambda line: None))
    (found,) = measured
    assert [(figure.name, figure.value, figure.unit, figure.met) for figure in figures] == [
        ("snapshot export", found.export_mb_per_s, "MB/s", None),
        ("snapshot import", found.import_mb_per_s, "MB/s", None),
        (f"applying a batch of {APPLY_BATCH} entries, no snapshot", found.apply_quiet_s * 1000, "ms", None),
        (
            f"applying a batch of {APPLY_BATCH} entries, while a snapshot is exported",
            found.apply_busy_s * 1000,
            "ms",
            None,
        ),
    ]
    assert list(tmp_path.iterdir()) == [], "half a gigabyte is not left behind"
