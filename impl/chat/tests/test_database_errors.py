"""An error of SQLite leaves nothing half done."""

import errno
import sqlite3
from contextlib import closing
from unittest.mock import Mock

import pytest

from impl.chat.commands import Register, encode_command
from impl.chat.out_of_process.tests.in_thread import InThread, opened
from impl.chat.search_index import SearchIndex
from impl.chat.state_machine import ChatStateMachine
from impl.chat.store.database import StateDamaged
from impl.chat.store.snapshots import PreparedState
from impl.chat.tests.logs import snapshot_of
from impl.raft.messages import Entry
from impl.storage.disk import RealDisk
from impl.storage.errors import StorageFailed

REGISTRATION = Entry(1, 1, encode_command(Register("t", "ann", "hash")))


def test_closing_a_proxy_keeps_the_mark_of_a_corrupt_database(tmp_path):
    path = tmp_path / "chat.db"
    with closing(opened(InThread(path), path)) as proxy:
        proxy.apply([REGISTRATION], commit=False)
        proxy.mark_corrupt()
    with pytest.raises(StateDamaged):
        ChatStateMachine.open(path)


def test_closing_a_proxy_ends_its_process_after_a_failed_checkpoint(tmp_path):
    path = tmp_path / "chat.db"
    process = InThread(path)
    proxy = opened(process, path)
    process.server._start_checkpoint = Mock(side_effect=StorageFailed("sync", path, OSError("failed")))
    proxy.close()
    assert process.server.machine is None


def test_a_failed_cleanup_does_not_turn_a_failed_install_into_a_full_disk(tmp_path, monkeypatch):
    monkeypatch.setattr(RealDisk, "rename", Mock(side_effect=OSError(errno.EIO, "I/O error")))
    monkeypatch.setattr(PreparedState, "discard", Mock(side_effect=OSError(errno.ENOSPC, "No space")))
    with closing(ChatStateMachine.open(tmp_path / "chat.db")) as machine, pytest.raises(StorageFailed):
        machine.restore(snapshot_of([REGISTRATION]))


def test_a_search_index_that_lacked_memory_to_open_works_at_the_next_step(tmp_path):
    errors = [MemoryError()]

    class Starved(sqlite3.Connection):
        def execute(self, sql, *values):
            if sql.startswith("CREATE") and errors:
                raise errors.pop()
            return super().execute(sql, *values)

    with (
        closing(ChatStateMachine.open(tmp_path / "chat.db")) as machine,
        closing(SearchIndex(machine.path, connect=Starved)) as index,
        closing(machine.open_reader()) as state,
    ):
        with pytest.raises(MemoryError):
            index.step(state, None)
        _, status = index.step(state, None)
    assert status.percent == 100
