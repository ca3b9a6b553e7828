"""A database that the node cannot go on with is rebuilt; one that is not what the log says is found on request."""

import sqlite3
from pathlib import Path

import pytest

from impl.chat.recovery import LogExtent, open_or_rebuild, rebuild, verify
from impl.chat.state_machine import ChatStateMachine
from impl.chat.store.database import Origin, StateUnusable
from impl.chat.tests.crash_points import crash_points
from impl.chat.tests.logs import LENGTH, MIDDLE, applied, digest_after, exported, snapshot_of, the_log
from impl.storage.disk import RealDisk

OURS = Origin("ours", 0, 7)


def extent(base: int, last: int) -> LogExtent:
    return LogExtent(base, last, lambda index: the_log()[index - 1].term)


FITS = extent(MIDDLE, LENGTH)
"""The log as it is after a snapshot at ``MIDDLE``."""


def written(path: Path, index: int, whose: Origin = OURS) -> None:
    machine = ChatStateMachine.open(path, whose)
    machine.apply(the_log()[:index])
    machine.close()


def damaged(path: Path) -> None:
    written(path, LENGTH)
    content = bytearray(path.read_bytes())
    for offset in range(5000, len(content), 97):
        content[offset] ^= 0xFF
    path.write_bytes(content)


def of_an_older_layout(path: Path) -> None:
    written(path, LENGTH)
    connection = sqlite3.connect(path)
    connection.execute("PRAGMA user_version = 2")
    connection.close()


@pytest.mark.long
@pytest.mark.parametrize(
    ("make", "log", "expected"),
    [
        (lambda path: written(path, MIDDLE), FITS, None),
        (lambda path: written(path, LENGTH), FITS, None),
        (lambda path: written(path, MIDDLE - 1), FITS, "the log begins only after"),
        (lambda path: written(path, LENGTH), extent(MIDDLE, LENGTH - 1), "the log ends at"),
        (lambda path: written(path, LENGTH, Origin("theirs", 0, 7)), FITS, "of cluster 'theirs'"),
        (lambda path: written(path, LENGTH, Origin("ours", 1, 7)), FITS, "of group 1 of"),
        (lambda path: written(path, LENGTH, Origin("ours", 0, 8)), FITS, "incarnation 8"),
        (damaged, FITS, "cannot be read as a database"),
        (of_an_older_layout, FITS, "database version 2"),
        (lambda path: None, FITS, "up to 0, and the log begins"),
    ],
)
def test_a_state_that_does_not_go_with_the_log_is_rebuilt(tmp_path: Path, make, log: LogExtent, expected):
    path = tmp_path / "chat.db"
    make(path)
    source = ChatStateMachine.open(":memory:", OURS)
    source.apply(the_log()[:MIDDLE])
    machine, reason = open_or_rebuild(ChatStateMachine, path, OURS, log, lambda: exported(source))
    assert reason is None if expected is None else expected in reason
    machine.apply(the_log()[machine.applied_index :])
    assert machine.digest() == digest_after(the_log(), LENGTH)
    machine.close()
    source.close()


def test_the_state_of_a_log_with_other_terms_is_not_taken(tmp_path: Path):
    path, blocks = tmp_path / "chat.db", snapshot_of(the_log()[:MIDDLE])
    written(path, LENGTH, Origin())
    log = LogExtent(MIDDLE, LENGTH, lambda index: 1000 if index == LENGTH else FITS.term_at(index))
    machine, reason = open_or_rebuild(ChatStateMachine, path, Origin(), log, lambda: blocks)
    assert "has term 1000" in reason
    assert machine.applied_index == MIDDLE
    machine.close()


@pytest.mark.long
def test_old_wal_is_not_replayed_into_the_new_database(tmp_path: Path):
    """A process that was killed leaves a -wal file; so does a damaged database that is rebuilt."""
    path = tmp_path / "chat.db"
    machine = applied(path, the_log())
    files = {suffix: (tmp_path / f"chat.db{suffix}").read_bytes() for suffix in ("", "-wal")}
    machine.close()
    for suffix, content in files.items():
        (tmp_path / f"chat.db{suffix}").write_bytes(content)
    rebuild(path, Origin(), snapshot_of(the_log()[:MIDDLE]), FITS)
    assert (tmp_path / "chat.db.set-aside-wal").read_bytes() == files["-wal"]
    again = ChatStateMachine.open(path)
    assert (again.applied_index, again.digest()) == (MIDDLE, digest_after(the_log(), MIDDLE))
    again.close()


@pytest.mark.long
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


@pytest.mark.long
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


@pytest.mark.long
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
    ):
        ours.execute("SAVEPOINT before")
        ours.execute(planted)
        (problem,) = verify(ours, Origin(), blocks, log)
        assert table in problem
        ours.execute("ROLLBACK TO before")
        ours.execute("RELEASE before")
    assert not list(tmp_path.glob("*verify*"))
    machine.close()
