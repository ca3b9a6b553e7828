"""The doctor, a backup and a recovery use all that a directory holds, and never call a partial copy whole."""

import sqlite3
from contextlib import closing

import pytest

from impl.chat.node.data_directory import DATABASE, open_chat_directory
from impl.cli.backup import save
from impl.cli.doctor.inspection import examine
from impl.cli.init import format_node
from impl.cli.recover import NOTHING_LOST, recover
from impl.cli.tests.stopped_nodes import config, stopped_follower, users_in
from impl.node.integrity.offline_backup import PartialCopy
from impl.node.restore import CannotRestore
from impl.raft.messages import Entry, HardState
from impl.runtime.config import ConfigError
from impl.storage.disk import RealDisk
from impl.storage.errors import DirectoryInUse
from impl.storage.identity import lock_directory
from impl.storage.integrity_file import Integrity, IntegrityFile, Mark
from impl.storage.peer_pins import Pin, Pins

pytestmark = pytest.mark.long


def member(tmp_path, node_id=1, **options):
    node = stopped_follower(tmp_path, node_id=node_id, **options)
    Pins(RealDisk(), node.data_dir).add([Pin(3, 1, "a common peer")])
    return node


def damage_and_start(node, index):
    (segment,) = node.data_dir.glob("*.segment")
    segment.write_bytes(segment.read_bytes().replace(b"t-user-%d" % index, b"t-loser%d" % index))
    opened = open_chat_directory(RealDisk(), node, node.data_dir / DATABASE)
    opened.machine.apply(opened.entries[opened.machine.applied_index :])
    opened.close()


def test_repeated_damage_and_starts_cost_the_survivor_nothing(tmp_path):
    node = member(tmp_path, applied=4)
    for index in (3, 1):
        damage_and_start(node, index)
        report = examine(node.data_dir)
        assert (report.verdict, report.recoverable_index, report.reached_index) == ("damaged", 5, 5)
    save(node, tmp_path / "saved")
    assert users_in(tmp_path, tmp_path / "saved") == 5


def test_partial_copy_fails_a_backup_and_is_reported_by_a_recovery(tmp_path, capfd):
    node = member(tmp_path)
    damage_and_start(node, 4)
    with pytest.raises(PartialCopy, match="after entry 3 are lost"):
        save(node, tmp_path / "saved")
    assert not [*tmp_path.glob("saved*")]

    recover([node], tmp_path / "saved")
    assert f"after entry 3 are lost: {node.data_dir} had reached entry 5" in capfd.readouterr().out
    assert users_in(tmp_path, tmp_path / "saved") == 3


def test_unreadable_database_is_passed_over_for_another_nodes(tmp_path):
    nodes = [member(tmp_path, node_id, applied=4) for node_id in (1, 2)]
    for node in nodes:
        damage_and_start(node, 2)
    database = nodes[0].data_dir / "chat.db.set-aside"
    database.write_bytes(database.read_bytes().replace(b"user-", b"\xffser-"))
    recover(nodes, tmp_path / "saved")
    assert users_in(tmp_path, tmp_path / "saved") == 5


@pytest.mark.parametrize("survivors", [1, 2])
def test_recovery_promises_no_loss_only_if_the_absent_voters_are_a_minority(tmp_path, capfd, survivors):
    first, *others = [member(tmp_path, node_id) for node_id in range(1, survivors + 1)]
    recover([first], tmp_path / "saved", [other.data_dir for other in others])
    assert (NOTHING_LOST in capfd.readouterr().out) == (survivors == 2)


def test_existing_file_restores_further_nodes_unless_they_hold_more(tmp_path):
    behind = member(tmp_path, stored=4)
    ahead = member(tmp_path, 2)
    recover([behind], tmp_path / "saved")
    assert examine(behind.data_dir / "damaged-1").last_index == 4
    with pytest.raises(CannotRestore, match="reaches entry 5"):
        recover([ahead], tmp_path / "saved")

    new = config(tmp_path, 3, "old")
    recover([new], tmp_path / "saved")
    assert examine(new.data_dir).base == examine(behind.data_dir).base

    recover([behind, ahead], tmp_path / "better")
    assert users_in(tmp_path, tmp_path / "better") == 5


def test_recovery_changes_nothing_if_a_node_runs_or_lists_other_peers(tmp_path):
    first = member(tmp_path)
    second = member(tmp_path, 2)
    with pytest.raises(ConfigError, match="two clusters"):
        recover([first, second.model_copy(update={"peers": {}})], tmp_path / "saved")

    lock = lock_directory(RealDisk(), second.data_dir)
    with pytest.raises(DirectoryInUse):
        recover([first, second], tmp_path / "saved")
    lock.release()
    assert not [*tmp_path.glob("saved*"), *tmp_path.glob("*/damaged-*")]


@pytest.mark.parametrize("column", ["applied_term", "applied_index"])
def test_database_with_a_damaged_position_does_not_outrank_the_log(tmp_path, column):
    node = member(tmp_path)
    with closing(sqlite3.connect(node.data_dir / DATABASE)) as connection, connection:
        connection.execute(f"UPDATE progress SET {column} = {column} + 64")
    recover([node], tmp_path / "saved")
    assert users_in(tmp_path, tmp_path / "saved") == 5


EVIDENCE = {
    "rolled back": Integrity(1, marks={2: Mark(1, "run", 1, 3, 4)}),
    "later commit": Integrity(1, marks={3: Mark(1, "run", 1, 3, 9)}),
    "earlier loss": Integrity(1, unrepaired="damaged-log-1"),
    "lost incarnation": Integrity(1, incarnation=2**32 + 1),
}


@pytest.mark.parametrize("evidence", EVIDENCE)
def test_recovery_reports_a_loss_that_only_the_integrity_file_shows(tmp_path, capfd, evidence):
    nodes = [member(tmp_path), member(tmp_path, 2, stored=3)]
    (nodes[0].data_dir / "damaged-log-1").mkdir()
    IntegrityFile(RealDisk(), nodes[0].data_dir).save(EVIDENCE[evidence])
    recover(nodes, tmp_path / "saved")
    assert NOTHING_LOST not in capfd.readouterr().out


def test_directory_that_was_formatted_again_vouches_for_nothing(tmp_path, capfd):
    blank = config(tmp_path, 2, "old")
    format_node(blank, join=False)
    recover([member(tmp_path), blank], tmp_path / "saved")
    assert "unknown for node 2, node 3" in capfd.readouterr().out


def test_later_term_does_not_replace_committed_entries(tmp_path):
    intact = member(tmp_path, applied=5)
    rolled_back = member(tmp_path, 2, stored=2)
    with closing(open_chat_directory(RealDisk(), rolled_back, rolled_back.data_dir / DATABASE)) as opened:
        opened.wal.append(HardState(4), [Entry(3, 4, b"")])
    with pytest.raises(ConfigError, match="different histories"):
        recover([intact, rolled_back], tmp_path / "saved")

    recover([rolled_back], tmp_path / "saved")
    with pytest.raises(CannotRestore, match="has committed entries"):
        recover([intact], tmp_path / "saved")


def test_database_is_used_without_a_log_and_an_identity(tmp_path, capfd):
    node = member(tmp_path, applied=4)
    for file in (*node.data_dir.glob("log*"), *node.data_dir.glob("identity*")):
        file.unlink()
    recover([node], tmp_path / "saved")
    assert "Any writes after entry 4 are lost" in capfd.readouterr().out
    assert users_in(tmp_path, tmp_path / "saved") == 4
