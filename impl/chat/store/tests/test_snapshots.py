"""Snapshots of the chat state: taken while entries are applied, imported, and put into the place of another state."""

import hashlib
import sqlite3
import struct
import threading
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from telegraft.dev.sizes import sized
from telegraft.impl.chat.commands import CreateChat, CreateUser, Send
from telegraft.impl.chat.state_machine import ChatStateMachine, OutOfOrder
from telegraft.impl.chat.store.database import Origin, StateUnusable
from telegraft.impl.chat.store.logical_state import (
    END_OF_TABLE,
    LOGICAL_TABLES,
    RETENTION_MS,
    ProgressRow,
    begin_digest,
    encode_rows,
)
from telegraft.impl.chat.store.snapshots import (
    FOOTER,
    HEADER,
    LATEST_FORMAT,
    MAGIC,
    ROWS,
    SNAPSHOT_FORMAT,
    Footer,
    Header,
    SnapshotUnusable,
    decode_header,
    encode_block,
    place_database,
    prepare_state,
    read_blocks,
)
from telegraft.impl.chat.store.statements import ROWS_PER_STATEMENT
from telegraft.impl.chat.tests.crash_points import crash_points
from telegraft.impl.chat.tests.logs import (
    LENGTH,
    MIDDLE,
    applied,
    digest_after,
    entries_of,
    exported,
    night_log,
    snapshot_of,
    stamp,
    the_log,
)
from telegraft.impl.node.state_machine import SnapshotAbandoned
from telegraft.impl.raft.messages import Base, Configuration, Entry, Member
from telegraft.impl.runtime.limits import Limits
from telegraft.impl.storage.disk import RealDisk, RealFile
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.snapshots import SnapshotStore

# --- taking ------------------------------------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize("in_memory", [False, True])
def test_a_snapshot_is_the_state_when_it_was_opened(tmp_path: Path, in_memory):
    """Entries applied before the first block is read, and between any two, are not in it."""
    log = the_log()
    machine = applied(":memory:" if in_memory else tmp_path / "chat.db", log[:MIDDLE])
    with machine.open_snapshot() as snapshot:
        machine.apply(log[MIDDLE : MIDDLE + 20])
        blocks = []
        for number, block in enumerate(snapshot.blocks()):
            blocks.append(block)
            machine.apply(log[MIDDLE + 20 + number : MIDDLE + 21 + number])
        assert snapshot.applied_index == MIDDLE
    machine.close()
    prepared = prepare_state(":memory:", blocks, Origin())
    assert (prepared.applied_index, prepared.digest) == (MIDDLE, digest_after(log, MIDDLE))
    prepared.discard()


@pytest.mark.long
def test_a_snapshot_is_read_in_one_thread_while_another_applies(tmp_path: Path):
    machine = applied(tmp_path / "chat.db", the_log()[:MIDDLE])
    snapshot = machine.open_snapshot()
    blocks: list[bytes] = []
    reading = threading.Thread(target=lambda: blocks.extend(snapshot.blocks()))
    reading.start()
    for entry in the_log()[MIDDLE:]:
        machine.apply([entry])
    reading.join()
    assert machine.digest() == digest_after(the_log(), LENGTH)
    machine.close()
    prepared = prepare_state(":memory:", blocks, Origin())
    assert (prepared.applied_index, prepared.digest) == (MIDDLE, digest_after(the_log(), MIDDLE))
    prepared.discard()


@pytest.mark.long
@pytest.mark.parametrize("log_of", [the_log, night_log])
def test_replicas_export_the_same_bytes(tmp_path: Path, log_of):
    """However the entries fell into batches, and however many expired answers still wait to be deleted."""
    snapshots = set()
    for size in (1, 2, 9, LENGTH):
        machine = applied(tmp_path / f"{size}.db", log_of(), size)
        snapshots.add(b"".join(exported(machine)))
        machine.close()
    assert len(snapshots) == 1


def test_the_file_of_a_snapshot_is_that_of_release_0_1_0(tmp_path: Path):
    """To the byte: nodes of both releases send it to each other during a rolling upgrade."""
    machine = ChatStateMachine.open(":memory:", Origin("town"))
    ann, tea = stamp(1), stamp(2)
    machine.apply(
        entries_of([CreateUser("t", "ann", ann), CreateChat(ann, "t", "tea", tea), Send(ann, tea, "s", "hi", stamp(3))])
    )
    store = SnapshotStore(RealDisk(), tmp_path, Identity("town", 1))
    writer = store.create(Base(3, 1, Configuration((Member(1),), (1,)), 0))
    machine.export_snapshot(writer.write)
    machine.close()
    content = writer.finish().path.read_bytes()
    assert hashlib.sha256(content).hexdigest() == "4eaf3d210a5a405f2fbba9193273234d384b65f620d55517d3f01c59860fb45b"


@pytest.mark.long
def test_the_wal_may_grow_twice_as_much_after_each_abandoned_snapshot_until_one_is_complete(tmp_path: Path):
    with closing(applied(tmp_path / "chat.db", the_log()[:3])) as machine:
        machine.set_limits(Limits(snapshot_wal_bytes=0, checkpoint_bytes=1))
        for abandoned, allowance in enumerate((1, 2, 1), start=1):
            if allowance == 1:
                exported(machine)
            machine.apply([Entry(machine.applied_index + 1, 99, b"")])  # restarts the -wal file

            snapshot = machine.open_snapshot(verify=allowance == 2)
            while snapshot.is_open:
                assert not machine.needs_checkpoint
                sizes = machine.statistics()
                machine.apply([Entry(machine.applied_index + 1, 99, b"")])
                assert snapshot.is_open == (sizes.wal_bytes <= allowance * sizes.database_bytes)
            with pytest.raises(SnapshotAbandoned):
                snapshot.write_to(len)
            assert machine.statistics().snapshots_abandoned == abandoned


def test_a_snapshot_ends_before_it_fills_the_disk(tmp_path: Path):
    """What stands in the -wal file needs as much room again in the database, at worst."""
    machine = applied(tmp_path / "chat.db", the_log()[:40])
    disk = SimpleNamespace(free=10 * machine.statistics().wal_bytes)
    machine.free_bytes = lambda _: disk.free
    with machine.open_snapshot() as snapshot:
        machine.apply(the_log()[40:41])
        assert snapshot.is_open
        disk.free = machine.statistics().wal_bytes - 1
        machine.apply(the_log()[41:42])
        assert not snapshot.is_open
        with pytest.raises(SnapshotAbandoned, match="the -wal file grew too large"):
            list(snapshot.blocks())
    machine.close()


def test_closing_the_machine_ends_its_snapshots(tmp_path: Path):
    machine = applied(tmp_path / "chat.db", the_log())
    blocks = machine.open_snapshot().blocks()
    next(blocks)
    machine.close()
    with pytest.raises(SnapshotAbandoned, match=f"entry {LENGTH} was abandoned: the state machine was"):
        list(blocks)
    assert not (tmp_path / "chat.db-wal").exists()


def test_a_snapshot_is_read_once(tmp_path: Path):
    machine = applied(tmp_path / "chat.db", the_log())
    snapshot = machine.open_snapshot()
    list(snapshot.blocks())
    assert not snapshot.is_open
    with pytest.raises(ValueError, match="read only once"):
        list(snapshot.blocks())
    machine.close()


# --- importing ---------------------------------------------------------------------------------------------------


@pytest.mark.long
@pytest.mark.parametrize("in_memory", [False, True])
def test_import_restores_the_whole_state(tmp_path: Path, in_memory):
    """State, index, term and digest; and what is applied to it from there on ends in the same state."""
    log, blocks = the_log(), snapshot_of(the_log()[:MIDDLE])
    path = ":memory:" if in_memory else tmp_path / "chat.db"
    machine = ChatStateMachine.open(path)
    machine.install(prepare_state(path, blocks, Origin()))
    assert (machine.applied_index, machine.applied_term) == (MIDDLE, log[MIDDLE - 1].term)
    assert exported(machine) == blocks
    machine.apply(log[MIDDLE:])
    if not in_memory:
        machine.close()
        machine = ChatStateMachine.open(path)
    assert machine.digest() == digest_after(log, LENGTH)
    machine.close()


@pytest.mark.long
def test_every_cut_and_every_missing_or_repeated_block_is_refused():
    blocks = snapshot_of(the_log())
    data = b"".join(blocks)
    spoiled = [[data[:cut]] for cut in range(0, len(data), sized(307, 101))]
    spoiled.append([data, b"?"])
    spoiled.append([blocks[0], bytes(len(blocks[1])), *blocks[2:]])
    for number in range(len(blocks)):
        spoiled.append([*blocks[:number], *blocks[number + 1 :]])
        spoiled.append([*blocks[: number + 1], *blocks[number:]])
        if number + 1 < len(blocks):
            spoiled.append([*blocks[:number], blocks[number + 1], blocks[number], *blocks[number + 2 :]])
    for pieces in spoiled:
        with pytest.raises(SnapshotUnusable):
            prepare_state(":memory:", pieces, Origin())


@pytest.mark.long
@pytest.mark.parametrize(("number", "old"), [(1, b"user-"), (-3, b"create")])
def test_a_state_that_is_not_the_exported_one_is_refused(tmp_path: Path, number, old):
    """A byte of a name or a text is another one: the digest tells, and the old state is untouched."""
    machine = applied(tmp_path / "chat.db", the_log()[:3])
    blocks = snapshot_of(the_log())
    changed = blocks[number].replace(old, old.swapcase(), 1)
    assert changed != blocks[number]
    blocks[number] = changed
    with pytest.raises(SnapshotUnusable, match="does not match the exported state"):
        prepare_state(tmp_path / "chat.db", blocks, Origin())
    assert not (tmp_path / "chat.db.new").exists()
    assert machine.digest() == digest_after(the_log(), 3)
    machine.close()


@pytest.mark.parametrize(
    ("field", "value"),
    [("magic", "other"), ("format", LATEST_FORMAT + 1), ("users", 9), ("last_id", 2**63), ("last_id", "1")],
)
def test_a_snapshot_with_a_changed_header_is_refused(field, value):
    first, *rest = signed()
    header = msgspec.structs.replace(decode_header(next(read_blocks([first]))), **{field: value})
    with pytest.raises(SnapshotUnusable):
        prepare_state(":memory:", [encode_block(HEADER, msgspec.msgpack.encode(header)), *rest], Origin())


def test_the_snapshot_of_another_cluster_is_refused():
    machine = ChatStateMachine.open(":memory:", Origin("ours"))
    blocks = exported(machine)
    machine.close()
    for other in (Origin("theirs"), Origin("ours", 1)):
        with pytest.raises(SnapshotUnusable, match="cluster 'ours', and this node belongs to"):
            prepare_state(":memory:", blocks, other)
    prepare_state(":memory:", blocks, Origin("ours", 0, 77)).discard()


# --- installing --------------------------------------------------------------------------------------------------


@pytest.mark.long
def test_a_prepared_state_is_durable(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """SQLite has synced nothing of it. A power cut would leave holes in it, which a later start does not see."""
    synced = []

    class Watched(RealDisk):
        def sync_directory(self, path: Path) -> None:
            synced.append(path)

    monkeypatch.setattr(RealFile, "sync", lambda _: synced.append((tmp_path / "chat.db.new").read_bytes()))
    prepared = prepare_state(tmp_path / "chat.db", snapshot_of(the_log()), Origin(), Watched())
    assert synced == [prepared.path.read_bytes(), tmp_path]


@pytest.mark.long
def test_after_a_crash_there_is_the_old_state_or_the_new(tmp_path: Path):
    log, blocks = the_log(), snapshot_of(the_log())
    outcomes = []

    def install(folder: Path, disk: RealDisk) -> None:
        path = folder / "chat.db"
        machine = applied(path, log[:MIDDLE])
        try:
            machine.install(prepare_state(path, blocks, Origin(), disk), disk)
        finally:
            machine.close()

    for folder in crash_points(tmp_path, install):
        path = folder / "chat.db"
        assert [name.name for name in folder.glob("chat.db-*")] == ["chat.db-lock"]
        survivor = ChatStateMachine.open(path)
        assert survivor.digest() == digest_after(log, survivor.applied_index)
        outcomes.append(survivor.applied_index)
        # Nothing that the crash has left behind is in the way.
        if survivor.applied_index == MIDDLE:
            survivor.install(prepare_state(path, blocks, Origin()))
        assert survivor.digest() == digest_after(log, LENGTH)
        survivor.close()
    assert set(outcomes) == {MIDDLE, LENGTH}


def test_the_auxiliary_files_of_the_old_database_are_gone_for_good_before_the_new_one_takes_its_name(tmp_path: Path):
    """Else SQLite would replay them into the new one."""
    path = tmp_path / "chat.db"
    prepared = prepare_state(path, None, Origin())
    for suffix in ("", "-wal", "-journal", "-shm"):
        (tmp_path / f"chat.db{suffix}").write_bytes(b"old")
    steps = []

    class Watched(RealDisk):
        def rename(self, old: Path, new: Path) -> None:
            assert not list(tmp_path.glob("chat.db-*"))
            steps.append("rename")
            super().rename(old, new)

        def sync_directory(self, path: Path) -> None:
            steps.append("sync")
            super().sync_directory(path)

    place_database(Watched(), prepared.path, path)
    assert steps == ["sync", "rename", "sync"]


@pytest.mark.long
def test_a_state_that_is_not_ahead_or_of_another_machine_is_not_installed(tmp_path: Path):
    machine = applied(tmp_path / "chat.db", the_log()[:MIDDLE])
    prepared = prepare_state(tmp_path / "chat.db", exported(machine), Origin())
    with pytest.raises(OutOfOrder, match="do not install it"):
        machine.install(prepared)
    prepared.discard()
    ahead = prepare_state(tmp_path / "chat.db", snapshot_of(the_log()), Origin("", 0, 5))
    with pytest.raises(StateUnusable, match="is not for this machine"):
        machine.install(ahead)
    machine.apply(the_log()[MIDDLE:])
    machine.close()


@pytest.mark.long
def test_an_install_keeps_the_counters_and_ends_snapshots(tmp_path: Path):
    machine = applied(tmp_path / "chat.db", the_log()[:MIDDLE])
    snapshot = machine.open_snapshot()
    before = machine.statistics()
    machine.install(prepare_state(tmp_path / "chat.db", snapshot_of(the_log()), Origin()))
    after = machine.statistics()
    assert (after.installs, after.entries, after.snapshots) == (1, before.entries, 1)
    assert (after.applied_index, after.open_snapshots) == (LENGTH, 0)
    with pytest.raises(SnapshotAbandoned, match="another state was installed"):
        list(snapshot.blocks())
    machine.close()


# --- importing in bulk -------------------------------------------------------------------------------------------

USERS, MESSAGES, ANSWERS = 0, 3, 4


def signed(*blocks: tuple[int, list[tuple[object, ...]]]) -> list[bytes]:
    """A snapshot with these blocks of rows, and a footer that agrees with them: the export of a corrupt database."""
    progress = ProgressRow(9, 1, 9, 2 * RETENTION_MS, 0, 0)
    digest, counts = begin_digest(progress), [0] * len(LOGICAL_TABLES)
    for table in range(len(LOGICAL_TABLES)):
        for rows in (rows for number, rows in blocks if number == table):
            digest.update(encode_rows(rows).data)
            counts[table] += len(rows)
        digest.update(END_OF_TABLE)
    encode = msgspec.msgpack.encode
    return [
        encode_block(HEADER, encode(Header(MAGIC, SNAPSHOT_FORMAT, "", 0, *progress))),
        *(
            encode_block(ROWS, struct.pack(">BBI", number, 0xDD, len(rows)), encode_rows(rows).data)
            for number, rows in blocks
        ),
        encode_block(FOOTER, encode(Footer(tuple(counts), digest.hexdigest()))),
    ]


def message(message_id: int, seq: int) -> tuple[object, ...]:
    return message_id, 1, seq, "text", 1, "t", "tea\0 for @ann"


@pytest.mark.parametrize(
    ("blocks", "words"),
    [
        ([(USERS, [(2, "b"), (1, "a")])], "out of order"),
        ([(USERS, [(1, "a"), (3, "c")]), (USERS, [(2, "b")])], "out of order"),
        ([(USERS, [(1, "a"), (1, "b")])], "invalid data"),
        ([(USERS, [(1, "a"), (2, "a")])], "invalid data"),
        ([(USERS, [("1", "a")])], "does not hold rows"),
        ([(MESSAGES, [message(1, 1), message(2, 1)])], "invalid data"),
        ([(ANSWERS, [(index, b"scope", b"", b"", RETENTION_MS) for index in (1, 2)])], "invalid data"),
        ([(ANSWERS, [(1, b"scope", b"", b"", RETENTION_MS - 1)])], "does not match"),
    ],
)
def test_rows_that_no_intact_state_exports_are_refused(blocks, words):
    with pytest.raises(SnapshotUnusable, match=words):
        prepare_state(":memory:", signed(*blocks), Origin())


def test_an_import_inserts_many_rows_per_statement_before_it_has_indexes(tmp_path: Path):
    statements = []

    def connect(*arguments, **options):
        connection = sqlite3.connect(*arguments, **options)
        connection.set_trace_callback(statements.append)
        return connection

    folder = tmp_path / "ann's"
    folder.mkdir()
    rows = [message(2 + number, number) for number in range(1, 10 * ROWS_PER_STATEMENT + 4)]
    prepared = prepare_state(
        folder / "chat.db", signed((USERS, [(2, "ann")]), (MESSAGES, rows)), Origin(), connect=connect
    )
    inserts = [at for at, sql in enumerate(statements) if "INTO messages" in sql]
    assert len(inserts) == 10 + 1
    assert max(at for at, sql in enumerate(statements) if "INDEX messages_by_chat" in sql) > inserts[-1]
    imported, new = ChatStateMachine.open(prepared.path), ChatStateMachine.open(":memory:")
    for sql in statements:
        if sql.startswith("CREATE TEMP"):
            new.database.conn.execute(sql)
        elif "ORDER BY" in sql and not sql.startswith("CREATE TRIGGER"):
            plan = new.database.conn.execute(f"EXPLAIN QUERY PLAN {sql}").fetchall()
            assert "SCAN" not in str(plan), "no table is read again, for the digest or the derived tables"
    assert imported.database.conn.execute("PRAGMA temp_store_directory").fetchall() == [(str(folder),)]
    assert imported.digest() == prepared.digest
    assert imported.database.conn.execute("SELECT count(*) FROM mentions").fetchone() == (len(rows),)
    schemas = [set(one.database.conn.execute("SELECT name, sql FROM sqlite_schema")) for one in (imported, new)]
    assert schemas[0] == schemas[1]
    imported.close()
    new.close()


def test_an_import_has_its_pages_written_back_before_the_final_sync(tmp_path, monkeypatch):
    calls = []
    monkeypatch.setattr(RealFile, "write_back", lambda _: calls.append("write back"))
    monkeypatch.setattr(RealFile, "sync", lambda _: calls.append("sync"))
    blocks = []
    with closing(ChatStateMachine.open(":memory:")) as machine:
        machine.export_snapshot(blocks.append)
    prepare_state(tmp_path / "chat.db", blocks, machine.origin)
    assert calls == ["write back"] * len(blocks) + ["sync"]
