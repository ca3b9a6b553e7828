"""A snapshot that ends early ends its read transaction, even while exceptions and iterators still refer to it."""

import sqlite3
from contextlib import closing

import pytest

from telegraft.impl.chat.store import snapshots
from telegraft.impl.chat.store.tests.files import pinned_pages
from telegraft.impl.chat.tests.logs import LENGTH, applied, the_log
from telegraft.impl.node.state_machine import SnapshotAbandoned


@pytest.fixture
def machine(tmp_path, monkeypatch):
    """Its snapshots have a block for each row, so a query is in progress between two blocks."""
    tables = tuple(table._replace(rows_per_fetch=1) for table in snapshots.LOGICAL_TABLES)
    monkeypatch.setattr(snapshots, "tables_of", lambda _: tables)
    monkeypatch.setattr(snapshots, "BLOCK_BYTES", 1)
    with closing(applied(tmp_path / "chat.db", the_log())) as machine:
        yield machine


def test_an_abandoned_snapshot_releases_the_wal_at_once(machine):
    snapshot = machine.open_snapshot()
    blocks = snapshot.blocks()
    next(blocks), next(blocks)
    assert pinned_pages(machine) > 0
    snapshot.end("the -wal file grew too large")
    assert pinned_pages(machine) == 0
    with pytest.raises(SnapshotAbandoned, match=f"entry {LENGTH}"):
        next(blocks)
    assert pinned_pages(machine) == 0


@pytest.mark.long
@pytest.mark.parametrize("step", ["progress_of", "tables_of", "encode_rows"])
def test_a_snapshot_that_fails_releases_the_wal(machine, step, monkeypatch):
    def fail(*_):
        raise sqlite3.OperationalError("disk I/O error")

    monkeypatch.setattr(snapshots, step, fail)
    with pytest.raises(sqlite3.OperationalError) as failure:  # keeps the traceback alive
        machine.open_snapshot().write_to(len)
    assert pinned_pages(machine) == 0, failure
