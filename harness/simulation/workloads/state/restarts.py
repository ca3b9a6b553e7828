"""Restarts a replica after everything that can happen to its process and its files, and checks its recovery."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

from harness.simulation.workloads.state.exports import WRONG_ROW
from harness.simulation.workloads.state.history import markers_in_database, markers_in_state
from harness.simulation.workloads.state.replica import ORIGIN, Replica
from harness.simulation.workloads.state.verdict import require, require_equal, require_refusal
from impl.chat.out_of_process.protocol import Disconnected
from impl.chat.out_of_process.proxy import StateMachineProxy
from impl.chat.recovery import applied_in, verify
from impl.chat.state_machine import ChatStateMachine
from impl.chat.store import derived
from impl.chat.store.database import DATABASE_VERSION, FORMAT_BY_TABLE, LATEST_VERSION, StateUnusable, open_read_only
from impl.chat.store.migration import ADDITIONS
from impl.chat.store.snapshots import NEW_SUFFIX, SCRATCH_SUFFIX
from impl.raft.messages import Entry

RECOVERY = "state-recovery"
MIGRATED = "database migrated"

REBUILT_AFTER = (
    "DELETE FROM progress",
    "DELETE FROM origin",
    "UPDATE origin SET incarnation = incarnation + 1",
    "UPDATE progress SET applied_term = applied_term + 1",
    "UPDATE progress SET applied_index = applied_index + 1",
    f"PRAGMA user_version = {DATABASE_VERSION - 1}",
    "PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = 'CREATE ' || x'ff' WHERE name = 'users'",
    "PRAGMA writable_schema = ON; DELETE FROM sqlite_schema WHERE name = 'members_by_user'",
)
"""Changes after which a file is damaged, obsolete, or not of this log."""

REFUSED_AFTER = ("PRAGMA application_id = 1", f"PRAGMA user_version = {LATEST_VERSION + 1}")
"""Changes that make a file another program's, or a newer release's."""

SILENT_DAMAGE = (
    "UPDATE progress SET time_ms = time_ms + 1",
    "UPDATE users SET username = username || '?'",
    "INSERT INTO topics VALUES (0, CAST(x'ff' AS TEXT))",
    "INSERT INTO open_chats VALUES (0)",
    "INSERT INTO change_runs VALUES (0, 1, 1)",
    "INSERT INTO reaction_entries VALUES (0, 0, 1, '+', 2, 1, '+', 0)",
    """
    CREATE INDEX odd ON origin (incarnation); PRAGMA writable_schema = ON;
    UPDATE sqlite_schema SET sql = 'CREATE INDEX odd ON origin (cluster)' WHERE name = 'odd'
    """,
)
"""Changes that only a verification finds: in the replicated rows, in derived tables, and in an index."""


def run_script(file: Path, script: str) -> None:
    with closing(sqlite3.connect(file)) as connection:
        connection.executescript(script)


def _change(replica: Replica, script: str) -> None:
    replica.note(f"has its file changed: {' '.join(script.split())[:120]}")
    run_script(replica.path, script)


def stop_up_to_date(replica: Replica) -> None:
    """Apply the whole log and close the machine, which must leave all entries in its file."""
    replica.catch_up()
    replica.machine.has_sessions()  # closing does not repeat a transaction that was rolled back
    replica.stop()
    require_equal(RECOVERY, "the index in a closed file", applied_in(replica.path, ORIGIN), replica.history.last_index)


def _start_unchanged(replica: Replica) -> None:
    require(not replica.start(), RECOVERY, "an intact database is rebuilt")


def _require_rebuild(replica: Replica) -> None:
    aside = replica.remove_set_aside()
    machine, reason = replica.open_directly()
    machine.close()
    require(reason, RECOVERY, "the database is used, although it is damaged or not of this log")
    require(aside.exists(), RECOVERY, "the damaged database is not kept for inspection")
    require(not replica.size_of("-search"), RECOVERY, "the search index of a damaged database is kept")


def restart(replica: Replica) -> None:
    require_refusal(StateUnusable, "a database that is in use", replica.open_directly)
    stop_up_to_date(replica)
    erased = markers_in_database(replica.path.read_bytes()) - markers_in_state(replica.state)
    require_equal("erasure", "the erased words in the closed database", sorted(erased), [])
    require_equal("erasure", "the size of the -wal file after a clean stop", replica.size_of("-wal"), 0)
    require_equal(RECOVERY, "the index in another node's file", applied_in(replica.path, ORIGIN._replace(group=0)), 0)

    leftovers = [Path(f"{replica.path}{infix}{NEW_SUFFIX}") for infix in ("", SCRATCH_SUFFIX)]
    for file in leftovers:
        file.touch(0o600)
    _start_unchanged(replica)
    require(not any(map(Path.exists, leftovers)), "leak", "the temporary database of a killed process is kept")


def kill(replica: Replica) -> None:
    committed_index = replica.committed_index
    replica.crash(loses_power=False)
    files = {file: file.read_bytes() for file in replica.path.parent.iterdir()}
    stored_index = applied_in(replica.path, ORIGIN)
    is_unchanged = files == {file: file.read_bytes() for file in replica.path.parent.iterdir()}
    require(is_unchanged, RECOVERY, "reading the applied index changes the files")
    require(stored_index >= committed_index, "state-durability", f"a kill undoes the commit of entry {committed_index}")

    was_rebuilt = replica.start()
    require_equal(RECOVERY, "whether the database is rebuilt", was_rebuilt, stored_index < replica.snapshot.log_index)


def lose_power(replica: Replica) -> None:
    replica.crash(loses_power=True)

    # The lost commits may begin with the one that removed the wrong row of ``Exports.verify_damaged``.
    with open_read_only(replica.path) as connection:
        has_wrong_row = connection.execute(f"SELECT 1 FROM {WRONG_ROW}").fetchall()
    if has_wrong_row:
        _change(replica, f"DELETE FROM {WRONG_ROW}")
    replica.start(with_errors=True)


def lose_file(replica: Replica) -> None:
    replica.stop()
    replica.path.unlink()
    require_equal(RECOVERY, "the index in a missing file", applied_in(replica.path, ORIGIN), 0)
    replica.path.mkdir()
    require_refusal(StateUnusable, "a directory in place of the file", partial(applied_in, replica.path, ORIGIN))
    require_refusal(StateUnusable, "a missing directory", partial(ChatStateMachine.open, replica.path / "no" / "file"))
    replica.path.rmdir()

    snapshot = replica.snapshot
    replica.snapshot = snapshot._replace(log_index=snapshot.log_index + 1)
    require_refusal(StateUnusable, "a snapshot that ends before the log begins", replica.open_directly)
    require(not replica.size_of(NEW_SUFFIX), "leak", "a refused rebuild leaves its database behind")
    replica.snapshot = snapshot
    replica.start(with_errors=True)


def damage(replica: Replica) -> None:
    stop_up_to_date(replica)
    intact = replica.path.read_bytes()
    for script in REBUILT_AFTER:
        replica.path.write_bytes(intact)
        _change(replica, script)
        applied_in(replica.path, ORIGIN)  # a starting node calls it first, so it must not raise
        _require_rebuild(replica)
    _start_unchanged(replica)


def mark_corrupt(replica: Replica) -> None:
    replica.catch_up()
    replica.machine.mark_corrupt()
    replica.stop()
    _require_rebuild(replica)
    _start_unchanged(replica)


def use_foreign_files(replica: Replica) -> None:
    stop_up_to_date(replica)
    intact = replica.path.read_bytes()
    for script in REFUSED_AFTER:
        _change(replica, script)
        foreign = replica.path.read_bytes()
        require_refusal(StateUnusable, "a file of another program or release", replica.open_directly)
        require(replica.path.read_bytes() == foreign, RECOVERY, "a file of another program or release is changed")
        replica.path.write_bytes(intact)
    _start_unchanged(replica)


def verify_file(replica: Replica) -> None:
    """Compare the file with the snapshot and the log, as it is and after some kinds of damage."""

    def problems(entries: list[Entry]) -> list[str]:
        scratch = replica.world.random.choice((None, replica.path))
        with open_read_only(replica.path) as actual:
            return verify(actual, ORIGIN, replica.snapshot.blocks, entries, scratch)

    stop_up_to_date(replica)
    intact = replica.path.read_bytes()
    entries = replica.history.entries[1:]
    for script in ("", *replica.world.random.sample(SILENT_DAMAGE, 4)):
        _change(replica, script)
        has_effect = replica.path.read_bytes() != intact
        require_equal(RECOVERY, "whether a verification finds damage", bool(problems(entries)), has_effect)
        replica.path.write_bytes(intact)

    if replica.snapshot.log_index < replica.history.last_index:
        require_refusal(ValueError, "a verification without the log", partial(problems, []))
    require(not replica.size_of(SCRATCH_SUFFIX + NEW_SUFFIX), "leak", "a verification leaves its database behind")
    _start_unchanged(replica)


def upgrade(replica: Replica) -> None:
    """Remove some of what later formats have added, as in an earlier release's file or an interrupted migration."""
    select = "SELECT name, sql FROM sqlite_schema ORDER BY name"
    stop_up_to_date(replica)
    with closing(sqlite3.connect(replica.path, isolation_level=None)) as connection:
        schema = connection.execute(select).fetchall()
        connection.execute("BEGIN")
        connection.execute("UPDATE follows SET applied_index = 0")
        connection.execute("DELETE FROM mentions")
        for name, statements in (item for additions in ADDITIONS.values() for item in additions.items()):
            has_rows = name in FORMAT_BY_TABLE and connection.execute(f"SELECT 1 FROM {name}").fetchall()
            # A column cannot be taken back, and later additions depend on the invitations.
            if has_rows or name in ("leavable", "invitations", "reset_codes") or replica.world.chance(0.4):
                continue
            for kind, created in reversed(re.findall(r"CREATE (\w+) (\w+)", " ".join(statements))):
                connection.execute(f"DROP {kind} {created}")
        connection.execute("COMMIT")

    replica.note("gets the file of an earlier release")
    replica.start(with_errors=True)
    upgraded = replica.inner.database.conn
    require_equal(RECOVERY, "the schema after a migration", upgraded.execute(select).fetchall(), schema)
    require(derived.is_current(upgraded), RECOVERY, "the next start would derive the tables again")
    replica.world.steps.coverage[MIGRATED] += 1


def write_behind_its_back(replica: Replica) -> None:
    replica.catch_up()
    replica.commit()
    with closing(sqlite3.connect(f"{replica.path.as_uri()}?vfs=unix-excl", uri=True)) as other:
        other.executescript("UPDATE origin SET syncs = syncs + 1")
    last = replica.history.entries[-1]
    entry = Entry(last.index + 1, last.term, b"")
    require_refusal(StateUnusable, "a file that another program has changed", partial(replica.machine.apply, [entry]))
    replica.stop()
    _start_unchanged(replica)


def hang_process(replica: Replica) -> None:
    """Stop the node while its process hangs, and start it with a child that exits at once."""
    assert replica.process is not None
    assert isinstance(replica.machine, StateMachineProxy)
    replica.note("hangs")
    replica.process.is_hung = True
    replica.machine.abort()
    for _ in ("while connected", "afterward"):
        require_refusal(Disconnected, "a call during shutdown to a hung process", replica.machine.commit)
    replica.stop()
    replica.process.kill()  # a node would have closed the exports that still wait for it

    for fails_to_start in (True, False):
        child = replica.new_process(is_child=True)
        child.fails_to_start = fails_to_start
        with closing(StateMachineProxy(replica.path, child)) as proxy:
            if fails_to_start:
                require_refusal(StateUnusable, "a child that exits with an error", proxy.acquire)
            else:
                proxy.acquire()
                child.is_hung = True
        require(child.poll() is not None, "leak", "a child process outlives its node")
    replica.start()


def replace_file_of_dead_process(replica: Replica) -> None:
    assert replica.process is not None
    replica.catch_up()
    replica.commit()
    replica.process.kill()
    _change(replica, f"UPDATE progress SET applied_index = applied_index + {replica.world.random.choice((-1, 1))}")
    require_refusal(StateUnusable, "a file that was replaced while the process was down", replica.machine.commit)
    replica.stop()
    replica.path.unlink()
    replica.start()


OF_EACH_REPLICA: tuple[Callable[[Replica], None], ...] = (restart, kill, mark_corrupt)
IN_PROCESS: tuple[Callable[[Replica], None], ...] = (
    lose_power,
    upgrade,
    lose_file,
    use_foreign_files,
    write_behind_its_back,
    damage,
    verify_file,
)
SEPARATE: tuple[Callable[[Replica], None], ...] = (hang_process, replace_file_of_dead_process)
