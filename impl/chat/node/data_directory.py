"""Opens a data directory with the chat's state machine, in this process or in a separate one.

If ``chat.db`` does not match the log, it is set aside and rebuilt from the newest snapshot. A separate process
(``telegraft.impl.chat.out_of_process``) leaves the file to the node until that is done. ``is_disk_full`` classifies the
database's errors for the node.
"""

import os
import sqlite3
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryFile
from typing import cast

import msgspec
import structlog

from telegraft.impl.chat.node.startup_check import Deferred, differences
from telegraft.impl.chat.node.write_times import time_of_copy
from telegraft.impl.chat.recovery import LogExtent, applied_in, open_or_rebuild, position_of, replayed, retire
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.database import (
    Connect,
    Origin,
    StateDamaged,
    is_corruption,
    make_private,
    open_database,
    open_read_only,
)
from telegraft.impl.chat.store.snapshots import NEW_SUFFIX, SnapshotUnusable, remove_database
from telegraft.impl.node.disk.copies import StateUnreadable, StoredState
from telegraft.impl.node.disk.data_directory import (
    OpenDirectory,
    last_index,
    open_directory,
    set_damaged_snapshot_aside,
    term_at,
)
from telegraft.impl.node.disk.state_marker import UNVERIFIED, create_marker
from telegraft.impl.raft.log import RaftLog
from telegraft.impl.raft.messages import Base, Entry
from telegraft.impl.runtime import log_events
from telegraft.impl.runtime.config import ConfigError, NodeConfig
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits
from telegraft.impl.storage.disk import Disk, RealDisk, full_sync
from telegraft.impl.storage.errors import DiskFull, SnapshotDamaged, is_out_of_space
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.initialization import STATE_FILE
from telegraft.impl.storage.repair.safety_copies import SET_ASIDE_SUFFIX, copies_of
lazy from telegraft.impl.chat.out_of_process.proxy import AnyMachine, Process, StateMachineProxy
lazy from telegraft.impl.plugin.process import PluginProcess, ProcessFailed

DATABASE = STATE_FILE

FULL_CODES = frozenset({sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR_SHMSIZE})
"""SQLite's out-of-space codes for the database or its -wal file. The transaction rolls back and can be retried."""

UNCLEAR_CODES = frozenset({sqlite3.SQLITE_IOERR_WRITE, sqlite3.SQLITE_CANTOPEN})
"""SQLite's codes for a failed write or open, which may or may not mean that the disk is full."""

PROBE_BYTES = 64 * 1024
"""Larger than a page with its header, so the probe fails wherever SQLite's write did."""

log = structlog.get_logger()


def origin_of(identity: Identity) -> Origin:
    """Return the identity (cluster, Raft group, data directory incarnation) that this node's ``chat.db`` must have."""
    return Origin(identity.cluster, identity.group, identity.incarnation)


def stored_databases(database: Path, scratch: Path, identity: Identity) -> list[StoredState]:
    """Return the states in ``chat.db`` and in the databases that were set aside, if they have any.

    Reading one changes none, and takes space for two copies beside the path ``scratch``.
    """
    origin = origin_of(identity)
    copies = [folder / database.name for folder in copies_of(RealDisk(), database.parent, "db")]
    files = (database, *copies, database.with_name(database.name + SET_ASIDE_SUFFIX))
    states = [
        StoredState(
            position_of(file, origin), partial(_export, file, origin, scratch), file, is_set_aside=file != database
        )
        for file in files
    ]
    return [state for state in states if state.position.log_index]


def _export(file: Path, origin: Origin, scratch: Path) -> Iterator[bytes]:
    """Yield a snapshot of a closed database, once that has passed a full check and an import."""
    copy = scratch.with_name(scratch.name + NEW_SUFFIX)  # opening the file itself could migrate it
    remove_database(RealDisk(), copy)
    try:
        make_private(copy)
        with open_read_only(file) as source, closing(sqlite3.connect(copy)) as target:
            source.backup(target)
        with (
            closing(ChatStateMachine(open_database(copy, origin), copy, origin)) as machine,
            machine.open_snapshot(verify=True) as exported,
            replayed(origin, exported.blocks(), (), exported.applied_index, scratch) as imported,
            imported.open_snapshot() as verified,
        ):
            yield from verified.blocks()
    except (StateDamaged, SnapshotUnusable, sqlite3.Error) as error:
        if isinstance(error, sqlite3.Error) and not is_corruption(error):
            raise
        raise StateUnreadable(f"{file} is damaged") from error
    finally:
        remove_database(RealDisk(), copy)


def open_chat_directory(
    disk: Disk,
    config: NodeConfig,
    database: Path | str,
    limits: Limits = DEFAULT_LIMITS,
    connect: Connect = sqlite3.connect,
) -> OpenDirectory[ChatStateMachine]:
    """Open the data directory with an in-process state machine.

    Raises ``StorageError``, ``StateUnusable``, or ``ConfigError`` if the configured plug-in does not start."""

    def open_machine(
        identity: Identity, base: Base, entries: list[Entry], read_snapshot: Callable[[], Iterable[bytes] | None]
    ) -> ChatStateMachine:
        """Open the database, rebuild it if it does not match the log, and start the plug-in, if any."""
        extent = LogExtent(base.index, last_index(base, entries), partial(term_at, base, entries))
        machine, reason = open_or_rebuild(
            ChatStateMachine, database, origin_of(identity), extent, read_snapshot, connect=connect
        )
        machine.set_limits(limits)
        if reason is not None:
            log.warning(log_events.STATE_REBUILT_FROM_LOG, reason=reason)
        if config.state_machine is not None:
            _start_plugin(machine, config.state_machine)
        return machine

    def stored_index(identity: Identity) -> int:
        return applied_in(database, origin_of(identity))

    find_databases = partial(stored_databases, Path(database), Path(database))
    was_state_replaced = False
    needs_audit = False
    while True:  # each further pass follows the removal of a damaged file
        opened = open_directory(disk, config, open_machine, stored_index, limits, find_databases, time_of_copy)
        with ExitStack() as unless_verified:
            unless_verified.callback(opened.close)
            try:
                problems = [] if was_state_replaced else _check_database(disk, config, opened, limits)
            except SnapshotDamaged as damage:
                set_damaged_snapshot_aside(opened.snapshots, damage)
                continue
            except Deferred:
                problems = []
                needs_audit = limits.startup_check_bytes > 0
            if not problems:
                unless_verified.pop_all()
                break

            log.warning("the database is set aside: it differs from the snapshot and the log", problems=problems)
            opened.machine.close()
            retire(RealDisk(), Path(database), opened.machine.origin, last_index(opened.base, opened.entries))
            was_state_replaced = True

    return msgspec.structs.replace(opened, was_state_replaced=was_state_replaced, needs_audit=needs_audit)


def _check_database(
    disk: Disk, config: NodeConfig, opened: OpenDirectory[ChatStateMachine], limits: Limits
) -> list[str]:
    """Return the differences between the database and the state that the snapshot and the log produce.

    A lost snapshot prevents the comparison. Then return no differences, and mark the state as unverified if there are
    other voters to compare it with. Raises ``SnapshotDamaged`` and ``Deferred``.
    """
    if not opened.lacks_snapshot:
        return differences(opened, limits.startup_check_bytes)
    if len(RaftLog(opened.entries, opened.base).configuration.voters) > 1:
        with suppress(DiskFull):  # the node must still start and vote
            create_marker(disk, config.data_dir, UNVERIFIED)
    return []


def open_configured(
    disk: Disk,
    config: NodeConfig,
    database: Path | str,
    limits: Limits = DEFAULT_LIMITS,
    connect: Connect = sqlite3.connect,
    new_process: Callable[[Path], Process] | None = None,
) -> OpenDirectory[AnyMachine]:
    """Open the data directory, with an in-process or a separate-process state machine per ``config.chat_process``."""
    if config.chat_process == "none":
        return cast("OpenDirectory[AnyMachine]", open_chat_directory(disk, config, database, limits, connect))
    path = Path(database)
    new_process = new_process or partial(Process, is_child=config.chat_process == "child")
    machine = StateMachineProxy(path, new_process(path), config.state_machine)

    with ExitStack() as on_failure:
        on_failure.callback(machine.close)
        machine.acquire()  # the process closes the file, so that this node can check or rebuild it
        opened = open_chat_directory(disk, config, database, limits)
        on_failure.callback(opened.close)
        opened.machine.close()
        machine.open(opened.machine.origin)
        on_failure.pop_all()
    return msgspec.structs.replace(cast("OpenDirectory[AnyMachine]", opened), machine=machine)


def _start_plugin(machine: ChatStateMachine, program: Path) -> None:
    """Start the plug-in process. On failure, close the machine and raise ``ConfigError``."""
    machine.plugin = PluginProcess(program)
    try:
        machine.plugin.start()
    except ProcessFailed as error:
        machine.close()
        problem = f"the state machine {program} failed to start: its process {error}"
        raise ConfigError(f"{problem}. See the node's log for its output") from error


def is_disk_full(error: Exception, database: Path | None = None) -> bool:
    """Return whether a write failed for lack of space.

    SQLite reports an exhausted quota or a file size limit as a generic write error, so such errors are resolved with a
    temporary probe file next to ``database``.
    """
    if isinstance(error, OSError):
        return is_out_of_space(error)
    code = getattr(error, "sqlite_errorcode", None)
    if code in FULL_CODES:
        return True
    return code in UNCLEAR_CODES and database is not None and not _can_grow(database)


def _can_grow(database: Path) -> bool:
    """Return whether the disk accepts a temporary file that is larger than both the database and its -wal file."""
    length = 0
    for file in (database, database.with_name(database.name + "-wal")):
        with suppress(OSError):
            length = max(length, file.stat().st_size)
    try:
        with TemporaryFile(dir=database.parent, suffix=".probe") as probe:
            probe.seek(length)
            probe.write(os.urandom(PROBE_BYTES))
            probe.flush()
            full_sync(probe.fileno())
    except OSError as error:
        return not is_out_of_space(error)
    return True
