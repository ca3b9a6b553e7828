"""``telegraft doctor`` diagnoses healthy and damaged directories without changing them."""

import datetime
import errno
import json
import os
import shutil
import signal
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest
from typer.testing import CliRunner

from telegraft.impl.chat.node.data_directory import open_chat_directory
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.database import Origin
from telegraft.impl.chat.tests.logs import MIDDLE, the_log
from telegraft.impl.cli.app import app
from telegraft.impl.cli.doctor.inspection import Report, examine
from telegraft.impl.cli.doctor.report import format_report, main
from telegraft.impl.raft.messages import Base, Configuration, Entry, HardState, Member
from telegraft.impl.runtime.config import NodeConfig
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.storage.errors import OrphanedNodeFiles
from telegraft.impl.storage.identity import Identity, read_identity
from telegraft.impl.storage.initialization import format_directory
from telegraft.impl.storage.peer_pins import Pin, Pins
from telegraft.impl.storage.snapshots import SnapshotStore
from telegraft.impl.storage.wal import Wal
from telegraft.impl.transport.tls.tests.authority import files_of_node

IDENTITY = Identity("town", 1)
GROUP = Configuration((Member(1), Member(2), Member(3)), (1, 2))
SEGMENT_BYTES = 4096


@pytest.fixture
def directory(tmp_path):
    """A node that has 30 entries behind a base at 20, a snapshot there, and a state."""
    path = tmp_path / "node-1"
    format_directory(RealDisk(), path, IDENTITY, Base(0, 0, GROUP), segment_bytes=SEGMENT_BYTES)
    wal, _ = Wal.open(RealDisk(), path, IDENTITY, segment_bytes=SEGMENT_BYTES)
    wal.append(HardState(3, 2), [])
    for index in range(1, 51):
        wal.append(None, [Entry(index, 1 + index // 25, b"x" * 300)])
    wal.append(None, [], Base(20, 1, GROUP, 0))
    wal.close()
    writer = SnapshotStore(RealDisk(), path / "snapshots", IDENTITY).create(Base(20, 1, GROUP, 0))
    writer.write(b"state" * 1000)
    writer.finish()
    with closing(sqlite3.connect(path / "chat.db")) as database:
        database.execute("CREATE TABLE progress (applied_index INTEGER)")
        database.execute("INSERT INTO progress VALUES (42)")
        database.commit()
    return path


def content_of(directory):
    return {str(path): path.read_bytes() for path in directory.rglob("*") if path.is_file() and path.name != "lock"}


@pytest.fixture
def doctor(capsys):
    """Runs the command: it ends with this status, says these words and none of the others, and changes nothing."""

    def run(directory, status, *words, never=()):
        before = content_of(directory)
        capsys.readouterr()
        assert main(directory) == status
        said = capsys.readouterr().out
        assert [word for word in words if word not in said] == [word for word in never if word in said] == []
        assert content_of(directory) == before

    return run


# --- harm --------------------------------------------------------------------------------------------------------


def flip(path, offset=-500):
    content = bytearray(path.read_bytes())
    content[offset] ^= 4
    path.write_bytes(bytes(content))


def tear(directory):
    """The last write of the log was cut short."""
    segment = max(directory.glob("log-*.segment"))
    used = examine(directory).segments[-1].used_bytes
    torn = bytearray(segment.read_bytes())
    torn[used : used + 5] = b"\xf5Tg\1\1"
    segment.write_bytes(bytes(torn))


def shorten(directory):
    segment = max(directory.glob("log-*.segment"))
    segment.write_bytes(segment.read_bytes()[: examine(directory).segments[-1].used_bytes - 200])


def lose_the_end(directory):
    with closing(sqlite3.connect(directory / "chat.db")) as database:
        database.execute("UPDATE progress SET applied_index = 51")
        database.commit()
    tear(directory)
    flip(next((directory / "snapshots").iterdir()))


def scribble(directory):
    with (directory / "chat.db").open("r+b") as file:
        file.write(b"\xff" * 2000)


def damage_log(directory):
    (directory / "pins").write_text("rubbish")  # damage of the log is said first
    flip(min(directory.glob("log-*.segment")), 1000)


def damage_snapshot(directory):
    flip(next((directory / "snapshots").iterdir()), 2000)


def lose_log_and_identity(directory):
    for path in [directory / "identity", *directory.glob("log-*")]:
        path.unlink()


@pytest.mark.long
@pytest.mark.parametrize(
    ("harm", "status", "words", "never"),
    [
        (tear, 0, ["torn tail", "5 bytes", "Without a crash", "replace the node"], []),
        (shorten, 1, [f"made with {SEGMENT_BYTES} bytes: it was truncated"], ["had not been acknowledged"]),
        (
            lose_the_end,
            1,
            ["ends at entry 50, and chat.db has applied entries up to 51"],
            ["had not been acknowledged"],
        ),
        (scribble, 0, ["chat.db: cannot be read (file is not a database)"], []),
        (damage_log, 1, ["byte ", "--set-aside", "Intact before it"], ["pins"]),
        (damage_snapshot, 1, ["block 1 fails its checksum", "snapshots/snapshot-"], []),
        (lose_log_and_identity, 1, ["holds chat.db, snapshots of a node that has run here"], []),
    ],
)
def test_damage_is_reported_with_advice(directory, doctor, harm, status, words, never):
    harm(directory)
    doctor(directory, status, *words, never=never)


def test_intact_directory_is_reported_healthy(directory, doctor):
    report = examine(directory)
    assert (report.verdict, report.identity, report.term, report.voted_for) == ("healthy", IDENTITY, 3, 2)
    assert report.base == Base(20, 1, GROUP, 0)
    assert (report.last_index, report.applied_index) == (50, 42)
    assert len(report.segments) == len(list(directory.glob("log-*.segment"))) > 2
    assert sum(segment.frames for segment in report.segments) >= 31
    assert report.segments[-1].last_index == 50
    assert all(segment.used_bytes + segment.free_bytes == SEGMENT_BYTES for segment in report.segments)
    assert [(snapshot.index, snapshot.problem) for snapshot in report.snapshots] == [(20, "")]
    words = ["healthy", "node 1, incarnation 1", "term 3, voted for node 2", "verified", "applied up to entry 42"]
    doctor(directory, 0, *words, "base: entry 20, term 1; voters 1, 2; learners 3")


def test_doctor_prints_its_report_as_json(directory):
    damage_log(directory)
    result = CliRunner().invoke(app, ["doctor", str(directory), "--json"])
    found = json.loads(result.stdout)
    assert (result.exit_code, found["verdict"]) == (1, "damaged")
    assert found["damaged_file"] == str(min(directory.glob("log-*.segment")))
    assert 0 < found["damaged_offset"] <= 1000


def test_the_state_is_read_with_its_journal(directory, tmp_path, doctor):
    """As a crash leaves it: what was applied last is in the journal alone."""
    crashed = tmp_path / "crashed"
    with closing(sqlite3.connect(directory / "chat.db")) as database:
        database.execute("PRAGMA journal_mode = WAL")
        database.execute("UPDATE progress SET applied_index = 51")
        database.commit()
        shutil.copytree(directory, crashed)
    doctor(crashed, 1, "ends at entry 50, and chat.db has applied entries up to 51")


@pytest.fixture
def node(tmp_path):
    """The data directory of a node with a snapshot, a longer log, and the state after all of it."""
    log, path = the_log(), tmp_path / "node-1"
    format_directory(RealDisk(), path, IDENTITY, Base(0, 0, GROUP))
    wal, _ = Wal.open(RealDisk(), path, IDENTITY)
    wal.append(HardState(log[-1].term, 0), log)
    wal.close()
    writer = SnapshotStore(RealDisk(), path / "snapshots", IDENTITY).create(Base(MIDDLE, log[MIDDLE - 1].term, GROUP))
    machine = ChatStateMachine.open(path / "chat.db", Origin("town", 0, 1))
    machine.apply(log[:MIDDLE])
    machine.export_snapshot(writer.write)
    writer.finish()
    machine.apply(log[MIDDLE:])
    machine.close()
    return path


@pytest.mark.long
def test_a_changed_bit_in_a_text_is_found_by_comparing_with_the_log(node, capsys):
    assert main(node, compare_state=True) == 0
    assert "every row matches the snapshot and the log" in capsys.readouterr().out
    with closing(sqlite3.connect(node / "chat.db")) as database:
        database.execute("UPDATE messages SET text = text || '.' WHERE seq = 1")
        database.commit()
    before = content_of(node)
    assert main(node) == 0
    assert main(node, compare_state=True) == 1
    said = capsys.readouterr().out
    assert "table messages" in said
    assert "Move this one file away" in said
    assert content_of(node) == before


KILLED = """
import os, sys
from telegraft.impl.chat import recovery
from telegraft.impl.cli.app import app

recovery._compare = lambda ours, second, is_abridged: os.kill(os.getpid(), int(sys.argv[2]))
app(["doctor", sys.argv[1], "--compare-state"])
"""


def stop_comparing(node, number):
    """Compare the state with the log in another process, which gets this signal in the middle of it."""
    command = [sys.executable, "-P", "-c", KILLED, str(node), str(int(number))]
    return subprocess.run(command, check=False, capture_output=True).returncode


@pytest.mark.long
def test_a_comparison_that_is_terminated_leaves_nothing_behind(node):
    before = content_of(node)
    assert stop_comparing(node, signal.SIGTERM) == 130  # as after Ctrl-C
    assert content_of(node) == before


@pytest.mark.long
def test_node_start_removes_files_of_a_killed_comparison(node):
    before = content_of(node)
    assert stop_comparing(node, signal.SIGKILL) == -signal.SIGKILL
    assert str(node / "chat.db.verify.new") in content_of(node)
    config = NodeConfig(cluster="town", node_id=1, data_dir=node, http="127.0.0.1:1", peer="127.0.0.1:2")
    open_chat_directory(RealDisk(), config, node / "chat.db").close()
    assert [name for name in content_of(node) if name not in before and ".verify" in name] == []


@pytest.mark.long
def test_a_state_that_cannot_be_compared_is_named(node, capsys):
    (node / "chat.db").unlink()
    assert main(node, compare_state=True) == 2
    assert "there is no chat.db" in capsys.readouterr().out


@pytest.mark.long
def test_a_state_that_is_behind_the_log_is_not_compared(node, capsys):
    """As after a power cut."""
    wal, _ = Wal.open(RealDisk(), node, IDENTITY)
    wal.append(None, [], Base(MIDDLE, the_log()[MIDDLE - 1].term, GROUP))
    wal.close()
    (node / "chat.db").unlink()
    machine = ChatStateMachine.open(node / "chat.db", Origin("town", 0, 1))
    machine.apply(the_log()[:10])
    machine.close()
    assert main(node, compare_state=True) == 2
    assert "the next start rebuilds the state" in capsys.readouterr().out


def test_remains_of_a_node_are_not_formatted_anew(directory, capsys):
    """It has been a member: bootstrapped again it would have no memory."""
    lose_log_and_identity(directory)
    assert main(directory, aside=True) == 2
    assert "move the directory away and replace the node" in capsys.readouterr().err
    with pytest.raises(OrphanedNodeFiles):
        format_directory(RealDisk(), directory, IDENTITY, Base(0, 0, GROUP))


@pytest.mark.parametrize(
    ("name", "words"), [("file", "is not a directory"), ("empty", "telegraft init"), ("x", "not been formatted")]
)
def test_path_that_is_not_a_data_directory_is_reported_and_unchanged(tmp_path, name, words, doctor):
    (tmp_path / "file").write_text("text")
    (tmp_path / "empty").mkdir()
    doctor(tmp_path / name, 2, words)
    assert sorted(str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*")) == ["empty", "file"]


def test_directory_in_use_is_not_changed(directory, doctor):
    wal, _ = Wal.open(RealDisk(), directory, IDENTITY)
    doctor(directory, 2, "in use by another process")
    wal.close()
    doctor(directory, 0)


def test_setting_aside_prints_the_steps(directory, doctor, capsys):
    assert main(directory, aside=True) == 2, "a healthy one is left alone"
    assert "nothing was set aside" in capsys.readouterr().err
    (directory / "identity").write_text("rubbish")
    assert main(directory, aside=True) == 0
    words = capsys.readouterr().out
    for part in ("damaged-1", "telegraft member remove 1", "telegraft member add", "telegraft node --config"):
        assert part in words
    assert read_identity(RealDisk(), directory).incarnation > 1
    doctor(directory, 0, "healthy", "no members yet")


def add_snapshot(directory, index):
    writer = SnapshotStore(RealDisk(), directory / "snapshots", IDENTITY).create(Base(index, 1, GROUP, 0))
    writer.write(b"state" * 1000)
    return writer.finish().path


@pytest.mark.long
@pytest.mark.parametrize("older", [False, True])
def test_a_damaged_snapshot_that_the_log_needs_is_not_to_be_moved_away(directory, doctor, older):
    """Nor does one that ends before the log begins help."""
    (snapshot,) = (directory / "snapshots").iterdir()
    if older:
        add_snapshot(directory, 19)
    flip(snapshot)
    words = ["log begins after entry 20", "start the node: it takes another"]
    doctor(directory, 1, *words, never=["ove this one file away"])
    flip(snapshot)
    doctor(directory, 0)
    flip(snapshot, 20)
    doctor(directory, 1, *words)  # the snapshot cannot even say what it is
    snapshot.rename(directory / "elsewhere")
    doctor(directory, 1, "no snapshot covers the earlier entries", "put it back")
    assert main(directory, aside=True) == 0
    doctor(directory, 0)


@pytest.mark.parametrize("other", [20, 35])
def test_a_damaged_snapshot_beside_another_one_may_be_moved_away(directory, doctor, other):
    damaged = add_snapshot(directory, 40 if other == 35 else 30)
    if other == 35:
        (directory / "snapshots" / "snapshot-00000000000000000020-00000000000000000001").unlink()
        add_snapshot(directory, other)
    flip(damaged)
    doctor(directory, 1, "move this one file away")
    damaged.unlink()
    doctor(directory, 0)


@pytest.mark.long
def test_damaged_pins_are_named_with_what_to_do(directory, doctor):
    """The node would not start."""
    Pins(RealDisk(), directory).add([Pin(2, 1, "a" * 32), Pin(3, 1, "b" * 32)])
    doctor(directory, 0, "records the directories of 2 peers")
    pins = directory / "pins"
    flip(pins, 20)
    doctor(directory, 1, str(pins), "restores the file from its copy")
    flip(directory / "pins.copy", 20)
    doctor(directory, 1, str(pins), "bootstrapped or restored a second time", "move this one file away", "--set-aside")
    aside = pins.read_bytes()
    assert main(directory, aside=True) == 0
    assert (directory / "damaged-1" / "pins").read_bytes() == aside
    doctor(directory, 0)


@pytest.mark.long
@pytest.mark.parametrize("number", [errno.EROFS, errno.ENOSPC, errno.EDQUOT])
def test_a_directory_in_which_no_lock_can_be_made_is_read_all_the_same(directory, monkeypatch, number):
    def refuse(*_):
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(RealDisk, "lock", refuse)
    assert examine(directory).verdict == "healthy"


def test_doctor_checks_the_configured_certificates(directory, capsys, tmp_path):
    soon = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=5, minutes=1)
    files_of_node(tmp_path / "certs", 1, expires=soon)
    config = tmp_path / "node-1.toml"
    config.write_text(
        f'cluster = "tea"\nnode_id = 1\ndata_dir = "{directory}"\nhttp = "127.0.0.1:1"\npeer = "127.0.0.1:2"\n'
        'http_certificate = "certs/node-1/node.pem"\nhttp_key = "certs/node-1/node.key"\n'
    )
    assert main(directory, config=config) == 0
    assert "node-1/node.pem: 5 days until it expires; replace the certificate" in capsys.readouterr().out
    assert main(directory, config=tmp_path / "none.toml") == 2


@pytest.mark.parametrize(("needs_sessions", "words"), [(True, "login is required"), (False, "trust_user_header")])
def test_report_shows_the_authentication_mode(needs_sessions, words):
    report = Report("d", needs_sessions=needs_sessions)
    assert words in next(line for line in format_report(report) if "access: " in line)


def test_an_old_sqlite_is_refused_instead_of_blaming_the_database(directory, monkeypatch, capsys):
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 36, 0))
    assert main(directory) == 2
    assert "Telegraft needs 3.37.0" in capsys.readouterr().err
