"""The file behind the state machine: crashes, copies, replays, and files that must not be touched."""

import shutil
import sqlite3
import subprocess
import sys
from pathlib import Path

import pytest

from telegraft.impl.chat.commands import (
    AskForSessions,
    CreateChat,
    CreateUser,
    MakePrivate,
    Register,
    Write,
    encode_command,
)
from telegraft.impl.chat.recovery import applied_in
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store import database
from telegraft.impl.chat.store.database import (
    DATABASE_VERSION,
    Origin,
    StateDamaged,
    StateUnusable,
    is_corruption,
)
from telegraft.impl.chat.store.snapshots import prepare_state
from telegraft.impl.chat.store.tests.files import check_every_transaction
from telegraft.impl.chat.tests.logs import applied, the_log
from telegraft.impl.raft.messages import Entry

STAMP = 1 << 40


@pytest.fixture(scope="module")
def log() -> list[Entry]:
    return list(the_log())


@pytest.mark.long
def test_a_file_of_release_0_1_0_gets_the_index_that_it_lacks(tmp_path: Path, log: list[Entry]) -> None:
    path = tmp_path / "chat.db"
    for _ in range(2):
        machine = ChatStateMachine.open(path)
        machine.apply(log[machine.applied_index : machine.applied_index + 80])  # refusals need the index
        assert "moves" in {index.name for index in machine.database["messages"].indexes}
        machine.database.conn.execute("DROP INDEX moves")
        machine.close()


def test_the_log_exercises_the_state_machine(log: list[Entry]) -> None:
    machine = ChatStateMachine.open(":memory:")
    machine.apply(log)
    statistics = machine.statistics()
    assert statistics.users > 3
    assert statistics.repeated_answers > 3
    assert statistics.rejections > 10
    machine.close()


@pytest.mark.long
def test_after_a_crash_the_index_and_the_effects_agree(tmp_path: Path):
    check_every_transaction(tmp_path)


# --- files that are refused --------------------------------------------------------------------------------------


def test_database_has_the_documented_pragmas(tmp_path: Path) -> None:
    machine = ChatStateMachine.open(tmp_path / "chat.db")
    settings = {
        name: machine.database.conn.execute(f"PRAGMA {name}").fetchone()[0]
        for name in ("journal_mode", "synchronous", "locking_mode", "application_id", "user_version")
    }
    assert settings == {
        "journal_mode": "wal",
        "synchronous": 1,
        "locking_mode": "normal",
        "application_id": database.APPLICATION_ID,
        "user_version": DATABASE_VERSION,
    }
    machine.close()


@pytest.mark.long
def test_no_file_is_mapped_into_memory(tmp_path: Path, log: list[Entry]) -> None:
    """On a full disk a write through a mapping ends the process. SQLite maps -shm files, and no others."""
    machine = ChatStateMachine.open(tmp_path / "chat.db")
    machine.apply(log[:-1])
    with machine.open_snapshot():
        machine.apply(log[-1:])
        assert sorted(file.name for file in tmp_path.iterdir()) == ["chat.db", "chat.db-lock", "chat.db-wal"]
        shutil.copytree(tmp_path, tmp_path / "crashed")
    machine.close()
    copies = {file: file.read_bytes() for file in (tmp_path / "crashed").iterdir()}
    assert applied_in(tmp_path / "crashed" / "chat.db", machine.origin) == log[-1].index
    assert {file: file.read_bytes() for file in (tmp_path / "crashed").iterdir()} == copies


@pytest.mark.parametrize(
    "command", [AskForSessions("claim", STAMP), Register("t", "ann", "hash", STAMP), MakePrivate(STAMP, STAMP + 1, "u")]
)
def test_file_with_permissions_is_refused_by_earlier_releases(command: Write) -> None:
    """They would let everybody do everything. The state marks its file wherever it arrives."""
    machine = ChatStateMachine.open(":memory:")
    before = [CreateUser("t", "bob", STAMP), CreateChat(STAMP, "t", "a", STAMP + 1)]
    commands = [*(before if isinstance(command, MakePrivate) else ()), command]
    machine.apply([Entry(index, 1, encode_command(one)) for index, one in enumerate(commands, 1)])
    blocks: list[bytes] = []
    machine.export_snapshot(blocks.append)
    copy = prepare_state(":memory:", blocks, machine.origin)
    assert copy.database is not None
    for connection in (machine.database.conn, copy.database):
        assert connection.execute("PRAGMA user_version").fetchone() == (database.FORMAT_2_USER_VERSION,)
    copy.discard()
    machine.close()


def test_the_database_of_another_program_is_left_alone(tmp_path: Path) -> None:
    path = tmp_path / "chat.db"
    connection = sqlite3.connect(path)
    connection.execute("CREATE TABLE progress (secret TEXT)")
    connection.close()
    before = path.read_bytes()
    with pytest.raises(StateUnusable, match="another program"):
        ChatStateMachine.open(path)
    assert path.read_bytes() == before


def test_non_database_file_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "chat.db"
    path.write_bytes(b"these are not the rows you are looking for" * 50)
    with pytest.raises(StateUnusable, match="the node rebuilds it from its newest snapshot and its log"):
        ChatStateMachine.open(path)
    assert path.read_bytes().startswith(b"these are not")


@pytest.mark.long
def test_damage_in_a_file_that_is_too_large_for_a_check_is_found_by_the_next_snapshot(
    tmp_path: Path, log: list[Entry], monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "chat.db"
    machine = ChatStateMachine.open(path)
    machine.apply(log)
    (root,) = machine.database.conn.execute("SELECT rootpage FROM sqlite_schema WHERE name = 'messages'").fetchone()
    machine.close()
    pages = bytearray(path.read_bytes())
    pages[(root - 1) * 4096 : (root - 1) * 4096 + 8] = b"\xff" * 8  # the header of the page
    path.write_bytes(pages)
    with pytest.raises(StateDamaged):
        ChatStateMachine.open(path)
    monkeypatch.setattr(database, "CHECKED_BYTES", len(pages) // 2)
    machine = ChatStateMachine.open(path)
    with pytest.raises(sqlite3.DatabaseError) as found:
        machine.export_snapshot(lambda block: None)
    assert is_corruption(found.value)
    machine.close()


@pytest.mark.long
def test_a_start_does_not_take_a_file_that_is_being_read_for_an_empty_one(
    tmp_path: Path, log: list[Entry], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Else a log that has lost its end would pass for whole."""
    path = tmp_path / "chat.db"
    machine = ChatStateMachine.open(path)
    machine.apply(log)
    machine.close()
    monkeypatch.setattr(database, "LOCK_TIMEOUT_S", 0)
    reading = (
        "import sqlite3, sys; connection = sqlite3.connect(sys.argv[1]); connection.execute('SELECT * FROM users'); "
        "print(flush=True); input()"
    )
    with subprocess.Popen(
        [sys.executable, "-P", "-S", "-c", reading, path], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as reader:
        assert reader.stdout is not None
        reader.stdout.readline()
        for start in (applied_in, ChatStateMachine.open):
            with pytest.raises(StateUnusable, match=r"in use by another process.*`fuser -v .*chat\.db` shows which"):
                start(path, Origin())
        reader.communicate(b"\n")
    assert applied_in(path, Origin()) == log[-1].index


def test_an_old_sqlite_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(database, "SQLITE_VERSION_MIN", (99, 0, 0))
    with pytest.raises(StateUnusable, match=r"Telegraft needs 99\.0\.0: use a newer Python"):
        ChatStateMachine.open(tmp_path / "chat.db")


def test_another_program_that_writes_is_noticed(tmp_path: Path):
    machine = applied(tmp_path / "chat.db", the_log()[:40])
    other = sqlite3.connect(tmp_path / "chat.db")
    assert other.execute("SELECT count(*) FROM users").fetchone()[0] > 0
    machine.apply(the_log()[40:50])  # one that reads does no harm
    with other:
        other.execute("UPDATE users SET username = username || '?'")
    with pytest.raises(StateUnusable, match="written to by another program"):
        machine.apply(the_log()[50:60])
    assert machine.applied_index == 50
    other.close()
    machine.close()


def test_closing_twice_is_harmless(tmp_path: Path) -> None:
    machine = ChatStateMachine.open(tmp_path / "chat.db")
    machine.close()
    machine.close()
