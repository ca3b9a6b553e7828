"""An error of SQLite leaves nothing half done."""

import errno
import os
import sqlite3
from contextlib import closing
from functools import partial
from unittest.mock import Mock

import pytest

from telegraft.harness.chat.faulty_disk import sqlite_error
from telegraft.impl.chat.commands import Register, encode_command
from telegraft.impl.chat.node import data_directory
from telegraft.impl.chat.out_of_process.tests.in_thread import InThread, opened
from telegraft.impl.chat.search_index import SearchIndex
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.database import Checkpoints
from telegraft.impl.chat.store.snapshots import PreparedState, prepare_state
from telegraft.impl.chat.tests import operations
from telegraft.impl.chat.tests.failures import DEATH, EverySite
from telegraft.impl.chat.tests.history import ANN
from telegraft.impl.chat.tests.logs import entries_of, snapshot_of
from telegraft.impl.chat.tests.replica import Replica, in_both_places
from telegraft.impl.raft.messages import Entry
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.storage.errors import StorageFailed
from telegraft.spec.chat import Page, account_types, user_views

REGISTRATION = Entry(1, 1, encode_command(Register("t", "ann", "hash")))


def test_closing_a_proxy_ends_its_process_after_a_failed_checkpoint(tmp_path):
    path = tmp_path / "chat.db"
    process = InThread(path)
    proxy = opened(process, path)
    process.server._start_checkpoint = Mock(side_effect=StorageFailed("sync", path, OSError("failed")))
    proxy.close()
    assert process.server.machine is None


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


@pytest.mark.parametrize("is_over_quota", [False, True])
def test_a_failed_write_or_open_means_a_full_disk_only_if_a_probe_fails_too(is_over_quota, tmp_path, monkeypatch):
    def sync(descriptor):
        if is_over_quota and os.fstat(descriptor).st_size:
            raise OSError(errno.EDQUOT, "quota exceeded")

    monkeypatch.setattr(data_directory, "full_sync", sync)
    for name in ("SQLITE_IOERR_WRITE", "SQLITE_CANTOPEN"):
        assert data_directory.is_disk_full(sqlite_error(name), tmp_path / "chat.db") == is_over_quota
    assert not data_directory.is_disk_full(sqlite_error("SQLITE_IOERR_READ"), tmp_path / "chat.db")


@pytest.mark.long
@in_both_places
def test_answered_entries_survive_a_rollback_whatever_comes_next(replica):
    (query,) = replica.queries
    uses = (
        partial(replica.ask, query),
        partial(operations.ask_within, replica, query, operations.AMPLE_BUDGET),
        replica.catch_up,
        replica.commit,
        replica.compare_state,
    )
    for is_noticed in (True, False):
        for use in uses:
            operations.roll_back(replica, is_noticed=is_noticed)
            replica.history.post()
            use()
            replica.ask(query)


# --- an error at each call -------------------------------------------------------------------------------------------


def write(replica):
    replica.history.write(account_types.AskForSessions("claim"))
    replica.history.post("@bob")
    replica.catch_up(asks=True)
    replica.history.post()
    replica.catch_up(commit=True)


def write_several_frames(replica):
    for _ in range(3):
        replica.history.post("." * 10_000)
    replica.catch_up(commit=True)


def checkpoint(replica):
    replica.history.begin_term()
    replica.catch_up()
    operations.commit_and_checkpoint(replica)
    replica.commit()  # a separate process reports a failed checkpoint only now


def ask(replica):
    query = replica.history.in_session(user_views.ListOwnChats(ANN, Page(0, 10)))
    operations.ask_within(replica, query, operations.TINY_BUDGET)


def export(replica):
    operations.export(replica, verify=True)


def rebuild(replica):
    operations.install(replica, replica.history.last_index, is_rebuild=True)


def start(replica):
    replica.stop()
    replica.start(with_errors=True)


def search_and_erase(replica):
    seq = replica.history.post().seq
    operations.find(replica)
    replica.history.delete(seq)
    replica.catch_up()
    operations.erase_words(replica)


@pytest.mark.long
@pytest.mark.parametrize(
    ("operation", "place", "calls", "errors"),
    [
        (write, "in-process", "db.state", "each"),
        (write_several_frames, "separate", "db.state", "one"),
        (write_several_frames, "separate", DEATH, "each"),
        (checkpoint, "in-process", "db.checkpoint", "each"),
        (checkpoint, "separate", "db.checkpoint.copy", "each"),
        (ask, "separate", ("db.", DEATH), "one"),
        (export, "in-process", "db.reader", "one"),
        (export, "separate", ("db.reader", DEATH), "one"),
        (rebuild, "in-process", ("db.import", "db.state.open", "db.state.read", "file."), "one"),
        (rebuild, "separate", DEATH, "one"),
        (start, "in-process", "db.state.open", "each"),
        (start, "in-process", ("db.", "file."), "one"),
        (search_and_erase, "in-process", ("db.search", "db.reader"), "one"),
        (search_and_erase, "separate", ("db.search.commit", DEATH), "one"),
        (operations.scrub, "in-process", ("db.state.copy", "db.state.commit", "file."), "each"),
        (operations.scrub, "separate", "file.", "each"),
    ],
)
def test_an_error_at_any_call_interrupts_or_stops_a_replica_without_harm(operation, place, calls, errors):
    failures = EverySite(with_each_error=errors == "each")
    with closing(Replica(failures=failures, is_separate=place == "separate")) as replica:
        replica.start()
        replica.catch_up(commit=True)
        failures.calls = calls
        while True:
            before = failures.total
            replica.survive(operation)
            if failures.total == before:
                break
        replica.compare_state()
    assert failures.total
