"""A database that the node cannot go on with is rebuilt; one that is not what the log says is found on request."""

import errno
import re
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from telegraft.impl.chat.recovery import LogExtent, applied_in, open_or_rebuild, rebuild, verify
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.database import (
    DATABASE_VERSION,
    LATEST_VERSION,
    SEARCH_SUFFIX,
    Origin,
    StateUnusable,
    open_read_only,
)
from telegraft.impl.chat.store.derived_tables import derived
from telegraft.impl.chat.store.migration import ADDITIONS
from telegraft.impl.chat.tests import operations
from telegraft.impl.chat.tests.crash_points import crash_points
from telegraft.impl.chat.tests.history import ANN, BOB, ORIGIN, TEA
from telegraft.impl.chat.tests.logs import LENGTH, MIDDLE, applied, digest_after, exported, snapshot_of, the_log
from telegraft.impl.chat.tests.replica import in_both_places
from telegraft.impl.storage.disk import RealDisk
from telegraft.spec.chat import ListChats, Page, SendAbout, user_views

pytestmark = pytest.mark.long


def extent(base: int, last: int) -> LogExtent:
    return LogExtent(base, last, lambda index: the_log()[index - 1].term)


FITS = extent(MIDDLE, LENGTH)
"""The log as it is after a snapshot at ``MIDDLE``."""


def test_old_wal_is_not_replayed_into_the_new_database(tmp_path: Path):
    """A process that was killed leaves a -wal file; so does a damaged database that is rebuilt."""
    path = tmp_path / "chat.db"
    machine = applied(path, the_log())
    files = {suffix: (tmp_path / f"chat.db{suffix}").read_bytes() for suffix in ("", "-wal")}
    machine.close()
    for suffix, content in files.items():
        (tmp_path / f"chat.db{suffix}").write_bytes(content)
    rebuild(path, Origin(), snapshot_of(the_log()[:MIDDLE]), FITS)
    assert (tmp_path / "set-aside/db-1/chat.db-wal").read_bytes() == files["-wal"]
    again = ChatStateMachine.open(path)
    assert (again.applied_index, again.digest()) == (MIDDLE, digest_after(the_log(), MIDDLE))
    again.close()


def test_after_a_crash_a_rebuild_is_begun_again_or_done(tmp_path: Path):
    blocks = snapshot_of(the_log()[:MIDDLE])
    reasons = []

    def work(folder: Path, disk: RealDisk) -> None:
        applied(folder / "chat.db", the_log()[: MIDDLE - 1]).close()
        rebuild(folder / "chat.db", Origin(), blocks, FITS, disk)

    for folder in crash_points(tmp_path, work):
        machine, reason = open_or_rebuild(ChatStateMachine, folder / "chat.db", Origin(), FITS, lambda: blocks)
        reasons.append(reason)
        assert (machine.applied_index, machine.digest()) == (MIDDLE, digest_after(the_log(), MIDDLE))
        machine.close()
    assert reasons[0] is not None
    assert reasons[-1] is None


def test_a_snapshot_behind_the_log_cannot_rebuild_the_state(tmp_path: Path):
    path = tmp_path / "chat.db"
    applied(path, the_log()[:5]).close()
    for newest in (snapshot_of(the_log()[: MIDDLE - 1]), None):
        with pytest.raises(StateUnusable, match="Replace this node with a new one"):
            rebuild(path, Origin(), newest, FITS)
    assert not (tmp_path / "chat.db.new").exists()
    machine = ChatStateMachine.open(path)
    assert machine.digest() == digest_after(the_log(), 5)
    machine.close()


def test_a_flipped_bit_in_a_text_is_found_on_request(tmp_path: Path):
    log, path = the_log(), tmp_path / "chat.db"
    machine = applied(path, log[:MIDDLE])
    blocks = exported(machine)
    machine.apply(log[MIDDLE:])
    machine.commit()
    ours = machine.database.conn
    for snapshot, place in ((blocks, path), (blocks, None), (None, path)):
        assert verify(ours, Origin(), snapshot, log, place) == []
    for table, planted in (
        ("users", "UPDATE users SET username = username || '.' WHERE user_id = (SELECT max(user_id) FROM users)"),
        ("messages", "UPDATE messages SET text = text || '.' WHERE seq = 1"),
        ("answers", "UPDATE answers SET reply = x'00' WHERE log_index = (SELECT max(log_index) FROM answers)"),
        ("members", "DELETE FROM members"),
        ("chats", "UPDATE chats SET name = 'other'"),
        ("progress", "UPDATE progress SET last_id = last_id + 1"),
        ("open_chats", "INSERT INTO open_chats VALUES (0)"),
        ("change_runs", "INSERT INTO change_runs VALUES (0, 1, 1)"),
        ("reaction_entries", "INSERT INTO reaction_entries VALUES (0, 0, 1, '+', 2, 1, '+', 0)"),
        ("topic", "INSERT INTO topics VALUES (0, CAST(x'ff' AS TEXT))"),
    ):
        ours.execute("SAVEPOINT before")
        ours.execute(planted)
        (problem,) = verify(ours, Origin(), blocks, log)
        assert table in problem
        ours.execute("ROLLBACK TO before")
        ours.execute("RELEASE before")
    with pytest.raises(ValueError, match=str(LENGTH)):
        verify(ours, Origin(), blocks, [], path)
    assert not list(tmp_path.glob("*verify*"))
    machine.close()


def test_an_index_that_differs_from_its_table_is_found_on_request(replica):
    replica.stop_up_to_date()
    replica.change_file(
        "CREATE INDEX odd ON origin (incarnation); PRAGMA writable_schema = ON;"
        "UPDATE sqlite_schema SET sql = 'CREATE INDEX odd ON origin (cluster)' WHERE name = 'odd'"
    )
    with open_read_only(replica.path) as actual:
        assert verify(actual, ORIGIN, None, replica.history.entries[1:])


@in_both_places
def test_a_verified_export_refuses_a_derived_row_without_a_message(replica):
    replica.commit()
    replica.inner.database.conn.executescript("INSERT INTO change_runs VALUES (0, 1, 1)")
    replica.machine.open_snapshot().write_to(len)
    with pytest.raises(sqlite3.DatabaseError):
        replica.machine.open_snapshot(verify=True).write_to(len)


# --- restarts --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "script",
    [
        "DELETE FROM progress",
        "DELETE FROM origin",
        "UPDATE origin SET cluster = 'theirs'",
        "UPDATE origin SET group_number = 0",
        "UPDATE origin SET incarnation = incarnation + 1",
        "UPDATE progress SET applied_term = applied_term + 1",
        "UPDATE progress SET applied_index = applied_index + 1",
        f"PRAGMA user_version = {DATABASE_VERSION - 1}",
        "PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = 'CREATE ' || x'ff' WHERE name = 'users'",
        "PRAGMA writable_schema = ON; DELETE FROM sqlite_schema WHERE name = 'members_by_user'",
    ],
)
def test_a_file_that_is_damaged_obsolete_or_of_another_log_is_set_aside_and_rebuilt(replica, script):
    operations.export(replica)
    replica.stop()
    replica.file(SEARCH_SUFFIX).touch()
    replica.change_file(script)
    stored_index = applied_in(replica.path, ORIGIN)  # a starting node calls this first, so it must not raise
    if "origin" in script:
        assert stored_index == 0

    assert replica.start()
    assert operations.safety_copies(replica)
    assert not replica.file(SEARCH_SUFFIX).exists()


def test_a_file_is_rebuilt_only_once_it_is_behind_the_log_and_is_then_not_kept(replica):
    operations.export(replica)
    operations.restart(replica)
    replica.stop()

    replica.history.post()
    replica.snapshot_index += 1
    replica.snapshot_blocks = replica.history.snapshot_at(replica.snapshot_index)
    assert replica.start()
    assert not operations.safety_copies(replica)
    operations.lose_file(replica)


@in_both_places
def test_a_file_that_was_marked_as_corrupt_is_rebuilt(replica):
    replica.machine.mark_corrupt()
    replica.stop()
    assert replica.start()
    assert operations.safety_copies(replica)


@pytest.mark.parametrize("script", ["PRAGMA application_id = 1", f"PRAGMA user_version = {LATEST_VERSION + 1}"])
def test_a_file_of_another_program_or_a_newer_release_is_not_rebuilt(replica, script):
    replica.stop()
    replica.change_file(script)
    foreign = replica.path.read_bytes()
    with pytest.raises(StateUnusable):
        replica.start()
    assert replica.path.read_bytes() == foreign


def test_a_file_that_is_in_use_or_cannot_be_opened_does_not_count_as_damaged(replica, tmp_path):
    for attempt in (
        replica.open_directly,
        lambda: applied_in(tmp_path, ORIGIN),
        lambda: ChatStateMachine.open(tmp_path / "missing" / "chat.db"),
    ):
        with pytest.raises(StateUnusable) as raised:
            attempt()
        assert raised.type is StateUnusable


@pytest.mark.parametrize("missing", [slice(None), slice(0, None, 2), slice(1, None, 2)], ids=["all", "even", "odd"])
def test_a_file_without_additions_of_later_formats_is_migrated(replica, missing):
    """It is an earlier release's, or its migration was interrupted."""
    for kind in ("react", "edit"):
        replica.history.write(SendAbout(ANN, TEA, kind, kind, 2, "+"))
    replica.stop_up_to_date()

    select = "SELECT name, sql FROM sqlite_schema ORDER BY name"
    additions = [item for of_format in ADDITIONS.values() for item in of_format.items()]
    with closing(sqlite3.connect(replica.path)) as connection, connection:
        schema = connection.execute(select).fetchall()
        connection.execute("UPDATE follows SET applied_index = 0")
        connection.execute("DELETE FROM mentions")
        for name, statements in reversed(additions[missing]):
            # A column cannot be taken back, and later additions depend on these tables.
            if name not in ("leavable", "invitations", "reset_codes"):
                for kind, created in reversed(re.findall(r"CREATE (?:UNIQUE )?(\w+) (\w+)", " ".join(statements))):
                    connection.execute(f"DROP {kind} {created}")

    assert not replica.start()
    assert replica.machine.database.conn.execute(select).fetchall() == schema
    assert derived.is_current(replica.machine.database.conn)
    replica.ask(user_views.ListOwnChats(BOB, Page(0, 10)))
    replica.ask(ListChats(BOB, Page(0, 10)))


def fail_lookups(monkeypatch, name):
    file_id = RealDisk.file_id

    def fail(disk, path):
        if path.name == name:
            raise OSError(errno.EIO, "Input/output error", str(path))
        return file_id(disk, path)

    monkeypatch.setattr(RealDisk, "file_id", fail)


@pytest.mark.parametrize("name", ["chat.db", "chat.db-wal"])
def test_a_failed_lookup_is_not_taken_for_a_missing_file(name, tmp_path, monkeypatch):
    path = tmp_path / "chat.db"
    with closing(ChatStateMachine.open(path, ORIGIN)) as machine:
        fail_lookups(monkeypatch, name)
        with pytest.raises(OSError, match="Input/output error"):
            machine.missing_file()
        machine.open_snapshot().close()  # for a rescue

    for read in (applied_in, ChatStateMachine.open):
        with pytest.raises(StateUnusable, match=r"cannot be looked up.*Input/output error") as raised:
            read(path, ORIGIN)
        assert type(raised.value) is StateUnusable  # an intact file is not rebuilt


def test_a_database_that_sqlite_opens_only_for_reading_is_refused(tmp_path):
    path = tmp_path / "chat.db"
    ChatStateMachine.open(path, ORIGIN).close()

    def fall_back(address, **options):
        """Do what SQLite does after any error of its first ``open``, such as EMFILE."""
        return sqlite3.connect(address.replace("mode=rwc", "mode=ro"), **options)

    with pytest.raises(StateUnusable, match=r"cannot be opened for writing.*too many open files") as raised:
        ChatStateMachine.open(path, ORIGIN, connect=fall_back)
    assert type(raised.value) is StateUnusable
    ChatStateMachine.open(path, ORIGIN).close()


@in_both_places
@pytest.mark.parametrize("suffix", ["", "-wal"])
def test_a_deleted_file_is_reported_and_its_state_can_still_be_exported(replica, suffix):
    replica.commit()
    replica.file(suffix).unlink()
    assert replica.machine.missing_file() == replica.file(suffix).name
    operations.export(replica)
    assert replica.snapshot_index == replica.history.last_index
