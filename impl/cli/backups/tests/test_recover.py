"""The doctor, a backup and a recovery use all that a directory holds, and never call a partial copy whole."""

import errno
import os
import re
import shutil
import sqlite3
from contextlib import closing, suppress
from functools import partial
from itertools import count

import pytest

from telegraft.dev.sizes import sampled, sized
from telegraft.impl.chat import commands
from telegraft.impl.chat.node.data_directory import DATABASE, open_chat_directory
from telegraft.impl.chat.snowflake import EPOCH_MS
from telegraft.impl.cli.backups.backup import save
from telegraft.impl.cli.backups.recover import FIRST_COPY, IF_COPIES, NOTHING_LOST, recover
from telegraft.impl.cli.backups.restore import TOKENS_ENDED, TOKENS_KEPT
from telegraft.impl.cli.doctor.inspection import examine
from telegraft.impl.cli.doctor.report import format_report
from telegraft.impl.cli.node.init import format_node
from telegraft.impl.cli.tests.stopped_nodes import MEMBERS, config, dated, entry, stopped_follower, users_in
from telegraft.impl.node.backups.offline_backup import PartialCopy
from telegraft.impl.node.backups.restore import CannotRestore, check_backup
from telegraft.impl.raft.configuration import encode_configuration, initial_configuration
from telegraft.impl.raft.divergence import Landmark
from telegraft.impl.raft.messages import CONFIGURATION, Configuration, Entry, HardState, Member
from telegraft.impl.runtime.config import ConfigError
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.storage.errors import DirectoryInUse, StorageError
from telegraft.impl.storage.identity import lock_directory
from telegraft.impl.storage.peer_pins import Pin, Pins
from telegraft.impl.storage.repair.integrity_file import Integrity, IntegrityFile, Mark
from telegraft.impl.storage.repair.quarantine import set_aside
from telegraft.impl.storage.snapshot_file import Header
from telegraft.impl.storage.snapshots import SnapshotStore
from telegraft.impl.storage.sync_marker import SYNC_MARKER_FILE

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
    with pytest.raises(PartialCopy, match=re.escape(f"after {dated(3)} are lost")):
        save(node, tmp_path / "saved")
    assert not [*tmp_path.glob("saved*")]

    report = examine(node.data_dir)
    assert report.applied_time_ms == report.recoverable_time_ms == EPOCH_MS + 3000
    assert report.reached_time_ms == EPOCH_MS + 5000

    for _ in range(2):  # the second finds the file
        recover([node], tmp_path / "saved")
        output = capfd.readouterr().out
        assert f"the writes up to {dated(3)}" in output
        assert f"after {dated(3)} are lost: {node.data_dir}" in output
        assert f"had reached {dated(5)}" in output
    assert users_in(tmp_path, tmp_path / "saved") == 3


@pytest.mark.parametrize("is_of_earlier_release", [False, True])
def test_safety_copies_are_named_by_the_doctor_and_read_and_kept_by_a_recovery(tmp_path, is_of_earlier_release):
    node = member(tmp_path, applied=4)
    damage_and_start(node, 3)
    names = ["set-aside/db-1", "set-aside/log-1"]
    if is_of_earlier_release:
        names = ["chat.db.set-aside", "damaged-log-1"]
        (node.data_dir / "set-aside/db-1/chat.db").rename(node.data_dir / names[0])
        (node.data_dir / "set-aside/log-1").rename(node.data_dir / names[1])
        shutil.rmtree(node.data_dir / "set-aside")

    lines = [line for line in format_report(examine(node.data_dir)) if "safety copy" in line]
    for name, line in zip(names, lines, strict=True):
        assert (name in line, "stays" in line) == (True, is_of_earlier_release)

    recover([node], tmp_path / "saved")
    assert users_in(tmp_path, tmp_path / "saved") == 5
    assert [(copy.name, copy.expires) for copy in examine(node.data_dir).safety_copies] == [("damaged-1", False)]


def test_unreadable_database_is_passed_over_for_another_nodes(tmp_path):
    nodes = [member(tmp_path, node_id, applied=4) for node_id in (1, 2)]
    for node in nodes:
        damage_and_start(node, 2)
    database = nodes[0].data_dir / "set-aside/db-1/chat.db"
    database.write_bytes(database.read_bytes().replace(b"user-", b"\xffser-"))
    recover(nodes, tmp_path / "saved")
    assert users_in(tmp_path, tmp_path / "saved") == 5


@pytest.mark.parametrize("survivors", [1, 2])
def test_recovery_promises_no_loss_only_if_the_absent_voters_are_a_minority(tmp_path, capfd, survivors):
    first, *others = [member(tmp_path, node_id) for node_id in range(1, survivors + 1)]
    recover([first], tmp_path / "saved", [other.data_dir for other in others])
    assert (NOTHING_LOST in capfd.readouterr().out) == (survivors == 2)


@pytest.mark.parametrize(
    ("stored", "applied", "second"),
    [
        pytest.param((5, 5, 5), 2, 5, id="stopped together"),
        pytest.param((5, 4, 3), 2, 4, id="a majority may have gone on without the last entry"),
        pytest.param((5, 3), 2, 3, id="so may the absent voter"),
        pytest.param((5, 3, 3), 5, 5, id="the last entry is committed"),
    ],
)
def test_recovery_says_up_to_which_time_copies_lose_nothing(tmp_path, capfd, stored, applied, second):
    first = member(tmp_path, stored=stored[0], applied=applied)
    others = [member(tmp_path, node_id, stored=count) for node_id, count in enumerate(stored[1:], 2)]
    recover([first], tmp_path / "saved", [other.data_dir for other in others])

    printed = capfd.readouterr().out
    assert f"{NOTHING_LOST} 2025-01-01 00:00:{second:02} UTC." in printed
    assert IF_COPIES in printed
    assert f"the writes up to {dated(5)}" in printed


def snapshots(tmp_path, seen_index, applied=4):
    """Return three nodes that were copied one after another. The last has seen the others commit ``seen_index``."""
    nodes = [stopped_follower(tmp_path, node_id=node_id, stored=node_id + 1) for node_id in (1, 2)]
    nodes.append(stopped_follower(tmp_path, node_id=3, applied=applied))
    for node in nodes:
        Pins(RealDisk(), node.data_dir).add([Pin(4, 1, "a former peer")])
    marks = dict.fromkeys((1, 2), Mark(1, "run", 1, 3, seen_index))
    IntegrityFile(RealDisk(), nodes[2].data_dir).save(Integrity(1, marks=marks))
    return nodes


@pytest.mark.parametrize(
    ("seen_index", "reason"), [(5, "node 1, node 2 is an older copy"), (6, "a peer had committed entry 6")]
)
def test_snapshots_that_show_each_other_outdated_lose_nothing_up_to_a_time(tmp_path, capfd, seen_index, reason):
    recover(snapshots(tmp_path, seen_index), tmp_path / "saved")
    printed = capfd.readouterr().out
    assert f"{NOTHING_LOST} 2025-01-01 00:00:04 UTC." in printed
    assert f"writes after {dated(5)} are lost" in printed
    assert reason in printed
    assert TOKENS_ENDED in printed
    assert ("log is unknown" in printed, IF_COPIES in printed) == (False, False)


def test_node_that_ran_on_after_a_rollback_does_not_date_the_promise(tmp_path, capfd):
    nodes = snapshots(tmp_path, 5, applied=2)
    write(nodes[0], [Entry(3, 4, entry(9, "later").payload)], applies=True)
    recover(nodes, tmp_path / "saved")
    assert f"{NOTHING_LOST} 2025-01-01 00:00:02 UTC." in capfd.readouterr().out


def test_snapshots_with_an_earlier_loss_promise_nothing(tmp_path, capfd):
    nodes = snapshots(tmp_path, 5)
    (nodes[0].data_dir / "damaged-log-1").mkdir()
    IntegrityFile(RealDisk(), nodes[0].data_dir).save(Integrity(1, unrepaired="damaged-log-1"))
    recover(nodes, tmp_path / "saved")
    assert NOTHING_LOST not in capfd.readouterr().out


def test_recovery_without_a_known_time_promises_nothing_after_the_first_copy(tmp_path, capfd):
    nodes = [member(tmp_path, node_id, stored=stored, applied=0) for node_id, stored in ((1, 5), (2, 0))]
    write(nodes[1], [Entry(1, 3, b"")])
    recover(nodes, tmp_path / "saved")
    assert f"{NOTHING_LOST} {FIRST_COPY}." in capfd.readouterr().out


def test_existing_file_restores_further_nodes_unless_they_hold_more(tmp_path):
    behind = member(tmp_path, stored=4)
    ahead = member(tmp_path, 2)
    recover([behind], tmp_path / "saved")
    assert examine(behind.data_dir / "damaged-1").last_index == 4
    with pytest.raises(CannotRestore, match=re.escape(f"reaches {dated(5)}")):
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


def write(node, entries, *, applies=False):
    with closing(open_chat_directory(RealDisk(), node, node.data_dir / DATABASE)) as opened:
        opened.wal.append(HardState(entries[-1].term), entries)
        if applies:
            opened.machine.apply(entries)


def log_in(*nodes):
    """Append a registration and a login to the five entries of each node."""
    user_id = 6000 << 22
    writes = [commands.Register("t", "ann", "hash"), commands.LogIn(user_id, "hash", "secret", "")]
    payloads = [commands.encode_command(commands.stamped(one, user_id + at)) for at, one in enumerate(writes)]
    for node in nodes:
        write(node, [Entry(index, 3, payload) for index, payload in enumerate(payloads, 6)])


def sessions_in(node):
    with closing(sqlite3.connect(node.data_dir / DATABASE)) as connection:
        return connection.execute("SELECT count(*) FROM sessions").fetchone()[0]


@sampled("1-True", "2-False")
@pytest.mark.parametrize("keep_tokens", [False, True])
@pytest.mark.parametrize("sources", [1, 2])
def test_only_the_option_keeps_the_tokens_whether_or_not_a_loss_is_reported(tmp_path, capfd, sources, keep_tokens):
    nodes = [member(tmp_path), member(tmp_path, 2), config(tmp_path, 3, "old")]
    log_in(*nodes[:2])
    for node, copies in zip(nodes, ([one.data_dir for one in nodes[1:sources]], [], []), strict=True):
        recover([node], tmp_path / "saved", copies, keep_tokens=keep_tokens)
        printed = capfd.readouterr().out
        assert (NOTHING_LOST in printed) == bool(copies)
        assert (TOKENS_KEPT if keep_tokens else TOKENS_ENDED) in printed
        assert sessions_in(node) == keep_tokens
        assert examine(node.data_dir).base == examine(nodes[0].data_dir).base


def test_member_with_another_choice_about_tokens_is_of_another_cluster_until_the_command_is_repeated(tmp_path):
    first, second = member(tmp_path), member(tmp_path, 2)
    log_in(first, second)
    recover([first], tmp_path / "saved", [second.data_dir], keep_tokens=True)
    for keep_tokens in (False, True):
        recover([second], tmp_path / "saved", keep_tokens=keep_tokens)
        assert sessions_in(second) == keep_tokens
        assert (examine(second.data_dir).base == examine(first.data_dir).base) == keep_tokens


def test_file_with_the_mark_of_format_12_opens_and_keeps_no_tokens(tmp_path, monkeypatch):
    nodes = [member(tmp_path), member(tmp_path, 2)]
    log_in(*nodes)
    with monkeypatch.context() as patch:
        patch.setattr("telegraft.impl.storage.snapshots.Header", partial(Header, is_lossless=True))
        recover(nodes, tmp_path / "marked")
    assert check_backup(RealDisk(), tmp_path / "marked").is_lossless

    third = config(tmp_path, 3, "old")
    recover([third], tmp_path / "marked")
    assert sessions_in(third) == 0


def test_machine_that_shows_a_loss_reports_it_although_the_first_found_none(tmp_path, capfd):
    recover([member(tmp_path, node_id, stored=3) for node_id in (1, 2)], tmp_path / "saved")
    assert NOTHING_LOST in capfd.readouterr().out
    damaged = member(tmp_path, 3)
    damage_and_start(damaged, 4)
    recover([damaged], tmp_path / "saved")
    assert f"after {dated(3)} are lost: {damaged.data_dir}" in capfd.readouterr().out


def other_history(tmp_path, last_index):
    """Return a node that has only the first two entries of the others, and continues them in a later term."""
    node = member(tmp_path, 2, stored=2)
    write(node, [Entry(index, 4, b"") for index in range(3, last_index + 1)])
    return node


@pytest.mark.parametrize("last_index", [3, 5, 7])
def test_later_term_does_not_replace_committed_entries(tmp_path, last_index):
    with pytest.raises(ConfigError, match="different histories"):
        recover([member(tmp_path, applied=5), other_history(tmp_path, last_index)], tmp_path / "saved")


def test_later_term_replaces_uncommitted_entries(tmp_path, capfd):
    recover([member(tmp_path, applied=2), other_history(tmp_path, 7)], tmp_path / "saved")
    assert NOTHING_LOST in capfd.readouterr().out
    assert users_in(tmp_path, tmp_path / "saved") == 2


DIVERGED = Integrity(1, diverged="the leader has another history")


@pytest.mark.parametrize(("last_index", "integrity"), [(3, Integrity(1)), (5, Integrity(1)), (7, DIVERGED)])
def test_file_of_another_history_does_not_replace_committed_entries(tmp_path, last_index, integrity):
    intact = member(tmp_path, applied=5)
    IntegrityFile(RealDisk(), intact.data_dir).save(integrity)
    recover([other_history(tmp_path, last_index)], tmp_path / "saved")
    with pytest.raises(CannotRestore, match="committed entries"):
        recover([intact], tmp_path / "saved")

    for _ in range(2):
        recover([intact], tmp_path / "own")
    assert users_in(tmp_path, tmp_path / "own") == 5


@pytest.mark.parametrize(
    ("first", "second"),
    [(DIVERGED, Integrity(1)), [Integrity(1, landmarks=(Landmark(1, 3, checksum),)) for checksum in (1, 2)]],
)
def test_histories_that_differ_only_by_their_integrity_files_are_not_joined(tmp_path, first, second):
    nodes = [member(tmp_path), other_history(tmp_path, 7)]
    for node, integrity in zip(nodes, (first, second), strict=True):
        IntegrityFile(RealDisk(), node.data_dir).save(integrity)
    with pytest.raises(ConfigError, match="different histories"):
        recover(nodes, tmp_path / "saved")


def test_file_that_may_have_another_history_comes_with_a_warning(tmp_path, capfd):
    intact = member(tmp_path, applied=5)
    other = other_history(tmp_path, 7)
    save(other, tmp_path / "saved")
    for node, is_warned in ((other, False), (intact, True)):
        recover([node], tmp_path / "saved")
        assert ("histories cannot be compared" in capfd.readouterr().out) == is_warned


def test_directories_of_two_clusters_are_not_joined(tmp_path):
    stranger = stopped_follower(tmp_path, node_id=2)
    with pytest.raises(ConfigError, match="different clusters"):
        recover([member(tmp_path), stranger], tmp_path / "saved")


def cut_log(node, index):
    (segment,) = node.data_dir.glob("*.segment")
    content = segment.read_bytes()
    segment.write_bytes(content[: content.index(b"t-user-%d" % index)])


@pytest.mark.parametrize("is_started", [False, True])
@pytest.mark.parametrize("applied", [2, 5])
def test_backup_of_a_truncated_log_succeeds_only_if_the_database_has_the_rest(tmp_path, applied, is_started):
    node = member(tmp_path, applied=applied)
    cut_log(node, 3)
    if is_started:
        open_chat_directory(RealDisk(), node, node.data_dir / DATABASE).close()
    assert examine(node.data_dir).reached_index == 5

    if applied == 5:
        save(node, tmp_path / "saved")
        assert users_in(tmp_path, tmp_path / "saved") == 5
    else:
        with pytest.raises(PartialCopy, match=re.escape(f"after {dated(2)} are lost")):
            save(node, tmp_path / "saved")


@pytest.mark.parametrize(
    ("marker_bytes", "loss"),
    [(32, "had reached entry 5 (time unknown)"), (12, "is unknown"), (20, "is unknown"), (0, "is unknown")],
)
def test_recovery_from_an_existing_file_says_what_is_lost(tmp_path, capfd, marker_bytes, loss):
    save(member(tmp_path, 2, stored=3), tmp_path / "saved")
    node = member(tmp_path)
    cut_log(node, 4)
    os.truncate(node.data_dir / SYNC_MARKER_FILE, marker_bytes)  # version 0.5.0 wrote 12
    recover([node], tmp_path / "saved")
    assert loss in capfd.readouterr().out


def test_sole_voter_that_continues_after_a_loss_keeps_its_size(tmp_path, capfd):
    node = config(tmp_path, 1, "old").model_copy(update={"peers": {}})
    format_node(node, join=False)
    for index in range(1, 10):
        write(node, [entry(index, f"user-{index}")], applies=index <= 5)
    cut_log(node, 4)
    open_chat_directory(RealDisk(), node, node.data_dir / DATABASE).close()
    save(node, tmp_path / "saved")
    assert f"the writes in its last 4 entries, made after {dated(5)}, are lost" in capfd.readouterr().err


def test_damaged_position_before_the_log_is_no_other_history(tmp_path):
    save(member(tmp_path / "earlier"), tmp_path / "saved")
    nodes = [config(tmp_path, node_id, "old") for node_id in (1, 2)]
    recover(nodes, tmp_path / "saved")
    for node in nodes:
        write(node, [Entry(6, 4, entry(6, "user-6").payload)], applies=True)
        Pins(RealDisk(), node.data_dir).add([Pin(3, 1, "a common peer")])
    with closing(sqlite3.connect(nodes[0].data_dir / DATABASE)) as connection, connection:
        connection.execute("UPDATE progress SET applied_index = 2")
    recover(nodes, tmp_path / "again")
    assert users_in(tmp_path, tmp_path / "again") == 6


def test_emptied_log_does_not_give_the_backup_its_configuration(tmp_path):
    nodes = [member(tmp_path, node_id) for node_id in (1, 2)]
    os.truncate(next(nodes[0].data_dir.glob("*.segment")), 0)
    recover(nodes, tmp_path / "saved")
    assert check_backup(RealDisk(), tmp_path / "saved").base.configuration.voters == MEMBERS


def test_files_of_an_earlier_recovery_do_not_hide_later_writes(tmp_path, capfd):
    node = config(tmp_path, 1, "old").model_copy(update={"peers": {}})
    format_node(node, join=False)
    entries = [entry(index, f"user-{index}") for index in range(1, 10)]
    write(node, entries[:5], applies=True)
    recover([node], tmp_path / "first")
    write(node, entries[5:], applies=True)
    for file in (*node.data_dir.glob("log*"), *node.data_dir.glob("identity*")):
        file.unlink()

    capfd.readouterr()
    recover([node], tmp_path / "second")
    printed = capfd.readouterr().out
    assert NOTHING_LOST not in printed
    assert "has no checksums" in printed
    assert f"Not used: {node.data_dir / 'damaged-1'}" in printed
    assert users_in(tmp_path, tmp_path / "second") == 9


def test_files_that_were_set_aside_still_count_after_a_start_that_stored_nothing(tmp_path):
    node = member(tmp_path, applied=5)
    damage_and_start(node, 2)
    set_aside(RealDisk(), node.data_dir)
    open_chat_directory(RealDisk(), node, node.data_dir / DATABASE).close()
    recover([node], tmp_path / "saved")
    assert users_in(tmp_path, tmp_path / "saved") == 5


def test_doctor_names_the_best_copy_of_a_deleted_log(tmp_path):
    node = member(tmp_path)
    next(node.data_dir.glob("*.segment")).unlink()
    report = examine(node.data_dir)
    assert (report.verdict, report.recoverable_index, report.reached_index) == ("damaged", 2, 5)


class Crash(BaseException):
    pass


@sampled("crash")
@pytest.mark.parametrize("error", [Crash(), OSError(errno.EIO, "Input/output error")], ids=["crash", "disk error"])
def test_recovery_can_be_repeated_after_a_failed_rename(tmp_path, monkeypatch, error):
    rename = RealDisk.rename
    left = 0

    def fail_later(disk, source, target):
        nonlocal left
        left -= 1
        if left < 0:
            raise error
        rename(disk, source, target)

    for renames in count(step=sized(7, 1)):
        folder = tmp_path / str(renames)
        node = member(folder, applied=4)
        damage_and_start(node, 2)
        left = renames
        with monkeypatch.context() as patched, suppress(Crash, CannotRestore, OSError, StorageError):
            patched.setattr(RealDisk, "rename", fail_later)
            recover([node], folder / "saved")
            break

        recover([node], folder / "saved")
        assert (users_in(folder, folder / "saved"), examine(node.data_dir).verdict) == (5, "healthy")
    assert renames > 10


def test_old_files_stay_in_place_if_the_backup_cannot_be_imported(tmp_path, monkeypatch):
    def fail(*_, **__):
        raise OSError(errno.ENOSPC, "No space left on device")

    node = member(tmp_path)
    save(node, tmp_path / "saved")
    monkeypatch.setattr(SnapshotStore, "save", fail)
    with pytest.raises(CannotRestore, match="old files are kept"):
        recover([node], tmp_path / "saved")
    assert (examine(node.data_dir).last_index, [*node.data_dir.glob("damaged-*")]) == (5, [])


def test_damaged_snapshot_is_passed_over_for_the_database(tmp_path):
    save(member(tmp_path / "earlier"), tmp_path / "saved")
    node = config(tmp_path, 1, "old")
    recover([node], tmp_path / "saved")
    open_chat_directory(RealDisk(), node, node.data_dir / DATABASE).close()
    (snapshot,) = node.data_dir.glob("snapshots/snapshot-*")
    content = bytearray(snapshot.read_bytes())
    content[-40] ^= 1
    snapshot.write_bytes(content)

    save(node, tmp_path / "again")
    assert users_in(tmp_path, tmp_path / "again") == 5


def changed_to(node, configuration):
    write(node, [Entry(6, 3, encode_configuration(configuration), CONFIGURATION)])


def test_another_directory_with_a_voters_id_vouches_for_nothing(tmp_path, capfd):
    nodes = [member(tmp_path), member(tmp_path, 2)]
    changed_to(nodes[0], Configuration((Member(1, 1), Member(2, 77), Member(3, 1)), MEMBERS))
    recover(nodes, tmp_path / "saved")
    assert "unknown for node 2, node 3" in capfd.readouterr().out


def test_outgoing_voters_may_have_committed_more(tmp_path, capfd):
    node = member(tmp_path)
    changed_to(node, Configuration(initial_configuration(MEMBERS).members, (1,), MEMBERS))
    recover([node], tmp_path / "saved")
    assert "unknown for node 2, node 3" in capfd.readouterr().out


def test_database_is_used_without_a_log_and_an_identity(tmp_path, capfd):
    node = member(tmp_path, applied=4)
    for file in (*node.data_dir.glob("log*"), *node.data_dir.glob("identity*")):
        file.unlink()
    recover([node], tmp_path / "saved")
    assert f"Any writes after {dated(4)} are lost" in capfd.readouterr().out
    assert users_in(tmp_path, tmp_path / "saved") == 4
