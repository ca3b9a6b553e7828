"""A failed sync of the database is fatal, because a retry would prove nothing."""

import errno
import sqlite3
from contextlib import closing
from unittest.mock import Mock

import pytest

from impl.chat.state_machine import ChatStateMachine
from impl.chat.store.database import Checkpoints
from impl.chat.store.snapshots import prepare_state
from impl.chat.tests.logs import entries_of, snapshot_of
from impl.storage.disk import RealDisk
from impl.storage.errors import StorageFailed


def test_a_checkpoint_outlasts_a_full_disk_but_not_a_failed_sync(tmp_path, monkeypatch):
    error = sqlite3.OperationalError("disk I/O error")
    monkeypatch.setattr(Checkpoints, "run", Mock(side_effect=error))
    with closing(ChatStateMachine.open(tmp_path / "chat.db")) as machine:
        error.sqlite_errorcode = sqlite3.SQLITE_FULL
        machine.checkpoint()
        error.sqlite_errorcode = sqlite3.SQLITE_IOERR_FSYNC
        with pytest.raises(StorageFailed):
            machine.checkpoint()


@pytest.mark.long
def test_a_full_disk_is_fatal_once_the_old_database_is_closed_for_its_replacement(tmp_path, monkeypatch):
    with closing(ChatStateMachine.open(tmp_path / "chat.db")) as machine:
        prepared = prepare_state(machine.path, snapshot_of(entries_of([None])), machine.origin)
        monkeypatch.setattr(RealDisk, "sync_directory", Mock(side_effect=OSError(errno.ENOSPC, "No space")))
        with pytest.raises(StorageFailed, match="Free some space"):
            machine.install(prepared)
