"""``telegraft restore`` bootstraps a new cluster with the same state on every member."""

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import CreateUser, Rejected, UserCreated, encode_command
from telegraft.impl.chat.node.data_directory import DATABASE, open_chat_directory
from telegraft.impl.chat.rules.accounts import REVOKED_CLAIM
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.database import Origin
from telegraft.impl.chat.tests.logs import exported
from telegraft.impl.cli import certificates
from telegraft.impl.cli.backups.backup import CannotSave, save
from telegraft.impl.cli.backups.backup import main as backup_main
from telegraft.impl.cli.backups.restore import CannotRestore, main, restore
from telegraft.impl.cli.backups.restore import main as restore_main
from telegraft.impl.cli.node.init import format_node
from telegraft.impl.cli.tests.stopped_nodes import MEMBERS, config, dated, entry, stopped_follower, users_in
from telegraft.impl.node.backups.restore import members_of
from telegraft.impl.node.environment import Environment
from telegraft.impl.node.membership.peer_verification import PeerVerifier
from telegraft.impl.node.threads.disk_io import ThreadPool
from telegraft.impl.raft.configuration import initial_configuration
from telegraft.impl.raft.messages import Base, Entry
from telegraft.impl.runtime.config import ConfigError
from telegraft.impl.runtime.formats import FORMAT
from telegraft.impl.storage.disk import RealDisk
from telegraft.impl.storage.errors import DiskFull, LogDamaged, StorageError
from telegraft.impl.storage.identity import Identity, read_identity
from telegraft.impl.storage.peer_pins import Pins
from telegraft.impl.storage.snapshots import SnapshotStore
from telegraft.impl.transport.framing import WIRE_VERSION, Hello
from telegraft.impl.transport.peer_tls import peer_security
from telegraft.impl.transport.tcp import NotAdmitted


@pytest.fixture
def backup(tmp_path):
    (tmp_path / "old").mkdir()
    identity = Identity("before", 7)
    machine = ChatStateMachine.open(tmp_path / "old" / "chat.db", Origin("before", 0, 1))
    machine.apply([entry(index, f"user-{index}") for index in range(1, 11)])
    writer = SnapshotStore(RealDisk(), tmp_path / "old" / "snapshots", identity).create(
        Base(10, 3, initial_configuration((7, 8, 9)), 0)
    )
    machine.export_snapshot(writer.write)
    machine.close()
    return writer.finish().path


@pytest.mark.long
def test_a_node_that_is_stopped_is_backed_up_from_its_disk(tmp_path, backup):
    at = config(tmp_path, 1)
    restore(at, backup)
    opened = open_chat_directory(RealDisk(), at, at.data_dir / DATABASE)
    try:
        with pytest.raises(StorageError):
            save(at, tmp_path / "saved")  # it runs
    finally:
        opened.close()
    assert save(at, tmp_path / "saved").base.index == 10
    assert (tmp_path / "saved").stat().st_mode & 0o077 == 0
    assert [path.name for path in tmp_path.glob("saved*")] == ["saved"]
    assert restore(config(tmp_path, 2, "later"), tmp_path / "saved").base.index == 10


@pytest.mark.long
def test_all_members_begin_with_the_same_state_and_the_same_cluster(tmp_path, backup):
    seen = []
    for node_id in MEMBERS:
        at = config(tmp_path, node_id)
        header = restore(at, backup)
        assert (header.cluster, header.base.index) == ("before", 10)
        opened = open_chat_directory(RealDisk(), at, at.data_dir / DATABASE)
        try:
            assert opened.newest is not None
            assert opened.base == opened.newest.base
            assert opened.base.configuration.voters == MEMBERS
            assert opened.hard_state.term == 3
            assert opened.identity.cluster == "after"
            member = opened.newest.base.configuration.member(node_id)
            assert member is not None
            assert opened.identity.incarnation == member.incarnation > 1
            again, new = opened.machine.apply([entry(11, "user-4"), entry(12, "new")])
            assert isinstance(again, UserCreated)  # the first answer, remembered
            assert isinstance(new, UserCreated)
            (taken,) = opened.machine.apply([Entry(13, 4, encode_command(CreateUser("other", "user-4", 13 << 22)))])
            assert isinstance(taken, Rejected)
            seen.append((opened.newest.base, opened.machine.digest()))
        finally:
            opened.close()
    assert seen[0] == seen[1] == seen[2]


def test_a_restore_builds_the_database_once_and_its_snapshot_is_that_of_the_new_cluster(tmp_path, backup):
    at = config(tmp_path, 1)
    restore(at, backup)
    built = (at.data_dir / DATABASE).stat().st_ino
    with closing(open_chat_directory(RealDisk(), at, at.data_dir / DATABASE)) as opened:
        assert (at.data_dir / DATABASE).stat().st_ino == built
        assert b"".join(opened.snapshots.open(opened.base)) == b"".join(exported(opened.machine))


@pytest.mark.long
def test_another_cluster_from_the_same_backup_has_other_incarnations(tmp_path, backup):
    incarnations = set()
    for cluster in ("after", "later"):
        at = config(tmp_path / cluster, 1, cluster)
        at.data_dir.parent.mkdir()
        restore(at, backup)
        opened = open_chat_directory(RealDisk(), at, at.data_dir / DATABASE)
        incarnations.add(opened.identity.incarnation)
        opened.close()
    assert len(incarnations) == 2


@pytest.mark.long
def test_refused_restore_changes_nothing(tmp_path, backup):
    with pytest.raises(CannotRestore, match="--same-name"):
        restore(config(tmp_path, 1, "before"), backup)
    with pytest.raises(CannotRestore, match="does not exist"):
        restore(config(tmp_path, 1), tmp_path / "nothing")
    assert not (tmp_path / "new-1").exists()
    restore(config(tmp_path, 1, "before"), backup, same_name=True)
    with pytest.raises(CannotRestore, match="not empty"):
        restore(config(tmp_path, 1), backup)


@pytest.mark.long
@pytest.mark.parametrize("damage", ["flipped", "truncated"])
def test_a_damaged_backup_is_refused_in_its_own_words_and_a_good_one_taken_after_it(tmp_path, backup, damage):
    whole = backup.read_bytes()
    content = bytearray(whole)
    content[len(content) // 2] ^= 1
    backup.write_bytes(content if damage == "flipped" else whole[: len(whole) // 2])
    with pytest.raises(CannotRestore, match=r"the backup .* is damaged at byte \d+: .* use another backup"):
        restore(config(tmp_path, 1), backup)
    assert sorted(path.name for path in tmp_path.iterdir()) == ["old"]
    backup.write_bytes(whole)
    restore(config(tmp_path, 1), backup)


FULL = OSError(28, "No space left on device")


@pytest.mark.long
@pytest.mark.parametrize(
    "error",
    [FULL, DiskFull(Path("snapshot"), 262_152, FULL), sqlite3.OperationalError("No space left: database is full")],
)
def test_a_restore_that_fails_leaves_nothing_and_reports_what_to_do(tmp_path, backup, monkeypatch, error):
    def fail(*_, **_options):
        raise error

    monkeypatch.setattr("telegraft.impl.cli.backups.restore.import_state", fail)
    with pytest.raises(
        CannotRestore, match=r"new-1 cannot be written \(.*No space.*\)\. Nothing was created\. Check that"
    ):
        restore(config(tmp_path, 1), backup)
    assert sorted(path.name for path in tmp_path.iterdir()) == ["old"]


@pytest.mark.long
def test_the_data_directory_may_be_the_root_of_a_disk(tmp_path, backup, monkeypatch):
    """Which can neither be removed nor renamed, and has a folder of the system's own; and a lock that was left."""
    target = config(tmp_path, 1).data_dir
    (target / "lost+found").mkdir(parents=True)
    (target / "lock").touch()
    root = target.stat().st_ino
    with monkeypatch.context() as patched:
        patched.setattr("telegraft.impl.node.backups.restore.move_into_place", lambda *_: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            restore(config(tmp_path, 1), backup)
    assert {path.name for path in target.iterdir()} == {"lost+found", "lock"}
    restore(config(tmp_path, 1), backup)
    assert target.stat().st_ino == root
    assert not (target / "restoring").exists()
    assert sorted(path.name for path in tmp_path.iterdir()) == ["new-1", "old"]
    open_chat_directory(RealDisk(), config(tmp_path, 1), target / DATABASE).close()


@pytest.mark.long
def test_a_restore_that_was_cut_short_does_not_start_and_is_named(tmp_path, backup, monkeypatch):
    target = config(tmp_path, 1).data_dir
    restore(config(tmp_path, 1), backup)
    (target / "restoring").mkdir()
    (target / "identity").rename(target / "restoring" / "identity")
    with pytest.raises(LogDamaged, match="its identity file is missing"):
        open_chat_directory(RealDisk(), config(tmp_path, 1), target / DATABASE)
    with pytest.raises(CannotRestore, match="holds files of an interrupted restore: empty it"):
        restore(config(tmp_path, 1), backup)


@pytest.mark.long
async def test_a_member_that_is_restored_twice_is_refused_by_those_who_met_it_the_first_time(tmp_path, backup):
    """Both have the incarnation that follows from the backup."""
    shown = []
    at = config(tmp_path, 1)
    for _ in range(2):
        restore(at, backup)
        opened = open_chat_directory(RealDisk(), at, at.data_dir / DATABASE)
        opened.close()
        shown.append(
            Hello(
                WIRE_VERSION,
                "after",
                1,
                2,
                "x",
                incarnation=opened.identity.incarnation,
                directory_id=opened.directory_id,
                format=FORMAT,
            )
        )
        shutil.rmtree(at.data_dir)
    assert shown[0].incarnation == shown[1].incarnation
    (tmp_path / "new-2").mkdir()
    other = PeerVerifier(Identity("after", 2), "of 2", Pins(RealDisk(), tmp_path / "new-2"), ThreadPool(1))
    await other.admit(shown[0])
    await other.admit(shown[0])
    with pytest.raises(NotAdmitted):
        await other.admit(shown[1])
    assert other.statistics().refused == {1: 1}


def test_an_old_sqlite_is_refused_before_anything_is_written(tmp_path, backup, monkeypatch, capsys):
    file = tmp_path / "node.toml"
    file.write_text('cluster="after"\nnode_id=1\ndata_dir="new"\nhttp="127.0.0.1:1"\npeer="127.0.0.1:2"\n')
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 36, 0))
    assert main(file, backup, same_name=False) == 2
    assert "Telegraft needs 3.37.0" in capsys.readouterr().err
    assert not (tmp_path / "new").exists()


@pytest.mark.long
def test_a_sole_member_that_is_restored_twice_gets_two_incarnations(tmp_path, backup):
    for name in ("one", "two"):
        restore(config(tmp_path / name, 1).model_copy(update={"peers": {}}), backup)
    one, two = (read_identity(RealDisk(), tmp_path / name / "new-1") for name in ("one", "two"))
    assert one.incarnation != two.incarnation


def with_tls(at, folder):
    return at.model_copy(update={"peer_certificate": folder / "node-1.pem", "peer_ca": folder / "ca.pem"})


@pytest.mark.long
def test_a_certificate_of_the_old_cluster_is_refused(tmp_path, backup):
    for cluster in ("before", "after"):
        certificates.main(tmp_path / cluster, cluster, ["1"], renew=False)
    with pytest.raises(CannotRestore, match=r"issued for node-1\.after\.telegraft.*'before'.*telegraft certs after 1="):
        restore(with_tls(config(tmp_path, 1), tmp_path / "before"), backup)
    assert not (tmp_path / "new-1").exists()
    restore(with_tls(config(tmp_path, 1), tmp_path / "after"), backup)
    restore(with_tls(config(tmp_path / "same", 1, "before"), tmp_path / "before"), backup, same_name=True)
    restore(with_tls(config(tmp_path / "later", 1), tmp_path / "not-created-yet"), backup)


@pytest.mark.long
def test_what_cannot_be_read_is_not_taken_for_absent(tmp_path, backup):
    (tmp_path / "loop").symlink_to("loop")
    with pytest.raises(CannotRestore, match="cannot be read"):
        restore(config(tmp_path, 1), tmp_path / "loop" / "chat.backup")
    with pytest.raises(CannotRestore, match="cannot be read"):
        restore(with_tls(config(tmp_path, 1), tmp_path / "loop"), backup)


@pytest.mark.long
def test_a_name_unfit_for_certificates_is_refused_unless_a_plaintext_cluster_has_it_already(tmp_path, backup):
    with pytest.raises(ConfigError, match="cannot be part of a TLS certificate"):
        restore(config(tmp_path, 1, "a..b"), backup)
    with pytest.raises(ConfigError, match="cannot be part of a TLS certificate"):
        format_node(config(tmp_path, 1, "a..b"), join=False)
    format_node(config(tmp_path, 3, "a..b"), join=True)
    old = stopped_follower(tmp_path, "a..b")
    save(old, tmp_path / "saved")
    restore(config(tmp_path, 2, "a..b"), tmp_path / "saved", same_name=True)
    with pytest.raises(ConfigError, match="restore its backup under the new name"):
        peer_security(with_tls(old, tmp_path))


@pytest.mark.long
@pytest.mark.parametrize("database", ["intact", "damaged"])
def test_an_offline_backup_holds_the_whole_log_and_changes_no_file(tmp_path, database):
    at = stopped_follower(tmp_path)
    if database == "damaged":
        (at.data_dir / DATABASE).write_bytes(b"garbage" * 1000)

    def files():
        return {path: path.read_bytes() for path in at.data_dir.rglob("*") if path.is_file() and path.name != "lock"}

    before = files()
    assert save(at, tmp_path / "saved").base.index == 5
    assert files() == before
    assert users_in(tmp_path, tmp_path / "saved") == 5


@pytest.mark.long
def test_an_offline_backup_uses_a_received_snapshot_that_is_ahead_of_the_log(tmp_path, backup):
    at = stopped_follower(tmp_path, "before")
    shutil.copytree(backup.parent, at.data_dir / "snapshots", dirs_exist_ok=True)
    assert save(at, tmp_path / "saved").base.index == 10
    assert users_in(tmp_path, tmp_path / "saved") == 10


@pytest.mark.long
def test_offline_backup_uses_the_database_where_the_log_has_lost_entries(tmp_path, capsys):
    save(stopped_follower(tmp_path, stored=0, applied=2), tmp_path / "saved")
    assert users_in(tmp_path, tmp_path / "saved") == 2
    assert f"Any writes after {dated(2)} are lost" in capsys.readouterr().err


@pytest.mark.long
def test_offline_backup_reads_past_damage_and_leaves_it_in_place(tmp_path):
    at = stopped_follower(tmp_path)
    (segment,) = at.data_dir.glob("log-*")
    damaged = b"X" + segment.read_bytes()[1:]
    segment.write_bytes(damaged)
    save(at, tmp_path / "saved")
    assert users_in(tmp_path, tmp_path / "saved") == 5
    assert segment.read_bytes() == damaged


@pytest.mark.long
def test_a_node_without_its_entries_gives_no_backup(tmp_path):
    with pytest.raises(CannotSave):
        save(stopped_follower(tmp_path, stored=0, applied=0), tmp_path / "saved")
    assert not [*tmp_path.glob("saved*")]


USER_ID = 2 << 22
SESSION_ID = 3 << 22
CLAIM = commands.WriteInSession(SESSION_ID, commands.ClaimAdministration(USER_ID, "first"))
ISSUE = commands.WriteInSession(SESSION_ID, commands.IssueResetCode(USER_ID, USER_ID, "code"))
REDEEM = commands.RedeemResetCode("ann", "code", "new hash")


def apply_write(machine, write):
    index = machine.applied_index + 1
    (reply,) = machine.apply([Entry(index, 1, encode_command(commands.stamped(write, index << 22)))])
    return reply


def backup_after(tmp_path, *writes):
    """Return the backup of an unclaimed cluster with one session, after these writes."""
    setup = (
        commands.AskForSessions("first"),
        commands.Register("t", "ann", "hash"),
        commands.LogIn(USER_ID, "hash", "secret", ""),
    )
    with closing(ChatStateMachine.open(tmp_path / "old.db", Origin("before", 0, 1))) as old:
        for write in (*setup, *writes):
            assert not isinstance(apply_write(old, write), Rejected)
        store = SnapshotStore(RealDisk(), tmp_path / "snapshots", Identity("before", 7))
        return store.save(Base(old.applied_index, 1, initial_configuration((7,))), old.export_snapshot).path


@pytest.mark.parametrize("is_claimed", [False, True])
def test_restore_revokes_pending_secrets_and_login_stays_required(tmp_path, is_claimed):
    writes = (CLAIM, ISSUE) if is_claimed else ()
    at = config(tmp_path, 1)
    restore(at, backup_after(tmp_path, *writes, commands.OfferClaim("offered", is_requested=is_claimed)))

    with closing(open_chat_directory(RealDisk(), at, at.data_dir / "chat.db")) as opened:
        assert opened.machine.needs_sessions
        assert opened.machine.auth.claims == (set() if is_claimed else {REVOKED_CLAIM})
        assert apply_write(opened.machine, REDEEM).reason == "wrong-reset-code"


def test_restore_closes_an_opened_registration(tmp_path):
    opening = commands.WriteInSteps(CLAIM.session_id, commands.SetRegistration(USER_ID, True), 0, commands.RULES_V10)
    at = config(tmp_path, 1)
    restore(at, backup_after(tmp_path, CLAIM, opening))
    with closing(open_chat_directory(RealDisk(), at, at.data_dir / "chat.db")) as opened:
        assert not opened.machine.query(commands.FindRegistration()).open


def test_restore_ends_join_links(tmp_path):
    create = commands.CreateJoinLink(USER_ID, "link", "", (), commands.MAX_LINK_MS)
    at = config(tmp_path, 1)
    restore(at, backup_after(tmp_path, CLAIM, commands.WriteInSession(CLAIM.session_id, create)), keep_tokens=True)

    with closing(open_chat_directory(RealDisk(), at, at.data_dir / "chat.db")) as opened:
        registration = commands.RegisterByLink("t", "bob", "hash", "link")
        assert apply_write(opened.machine, registration).reason == "invalid-join-link"


@pytest.mark.parametrize(
    ("writes", "has_secrets"),
    [
        ((), True),
        ((CLAIM, commands.OfferClaim("offered", is_requested=True)), True),
        ((CLAIM, ISSUE), True),
        ((CLAIM, ISSUE, REDEEM), False),
    ],
)
def test_incarnation_differs_from_that_of_earlier_versions_only_if_secrets_are_revoked(tmp_path, writes, has_secrets):
    backup = backup_after(tmp_path, *writes)
    at = config(tmp_path, 1)
    restore(at, backup, keep_tokens=True)

    earlier = members_of(Environment(), at, backup, b"").member(1)
    assert (read_identity(RealDisk(), at.data_dir).incarnation != earlier.incarnation) == has_secrets


@pytest.mark.parametrize("has_session", [False, True])
def test_incarnations_depend_on_the_choice_about_tokens_only_if_the_states_do(tmp_path, has_session):
    log_out = commands.WriteInSession(SESSION_ID, commands.EndSession(USER_ID, SESSION_ID))
    backup = backup_after(tmp_path, CLAIM, *(() if has_session else (log_out,)))
    incarnations, digests = set(), set()
    for keep_tokens in (False, True):
        at = config(tmp_path / str(keep_tokens), 1)
        restore(at, backup, keep_tokens=keep_tokens)
        with closing(open_chat_directory(RealDisk(), at, at.data_dir / DATABASE)) as opened:
            incarnations.add(opened.identity.incarnation)
            digests.add(opened.machine.digest())
    assert len(incarnations) == len(digests) == (2 if has_session else 1)


@pytest.mark.parametrize("keep_tokens", [False, True])
def test_session_and_its_stored_responses_work_only_if_tokens_are_kept(tmp_path, capfd, monkeypatch, keep_tokens):
    create_chat = commands.WriteInSession(SESSION_ID, commands.CreateChat(USER_ID, "t", "tea"))
    make_token = commands.WriteInSession(SESSION_ID, commands.MakeToken(USER_ID, "token", "", True, 0, 0))
    at = config(tmp_path, 1)
    monkeypatch.setattr("telegraft.impl.cli.backups.restore.load_config", lambda _: at)
    backup = backup_after(tmp_path, CLAIM, create_chat, make_token)
    assert main(None, backup, same_name=False, keep_tokens=keep_tokens) == 0
    assert ("webhooks, backup tokens" in capfd.readouterr().out) != keep_tokens

    with closing(open_chat_directory(RealDisk(), at, at.data_dir / DATABASE)) as opened:
        for retry in (create_chat, make_token):
            assert (apply_write(opened.machine, retry) == Rejected("session-ended", 0)) != keep_tokens
        login = apply_write(opened.machine, commands.LogIn(USER_ID, "hash", "another secret", ""))
        assert login.session_id > SESSION_ID


def test_restore_uses_the_given_disk(tmp_path, backup):
    class ReadOnlyDisk(RealDisk):
        def rename(self, source, target):
            raise OSError("read-only")

    with pytest.raises(CannotRestore, match="read-only"):
        restore(config(tmp_path, 1), backup, disk=ReadOnlyDisk())


@pytest.mark.long
def test_backup_and_restore_give_the_time_of_the_last_write(tmp_path, capfd, monkeypatch):
    monkeypatch.setattr("telegraft.impl.cli.backups.backup.load_config", lambda _: stopped_follower(tmp_path))
    assert backup_main(tmp_path / "saved", "", None, fresh=False, offline=True) == 0
    assert f"everything up to {dated(5)}" in capfd.readouterr().out

    monkeypatch.setattr("telegraft.impl.cli.backups.restore.load_config", lambda _: config(tmp_path, 2))
    assert restore_main(None, tmp_path / "saved", same_name=False) == 0
    assert f"Writes after {dated(5)} are lost" in capfd.readouterr().out
