"""A data directory, opened: log, snapshots and state machine, made to fit together.

Theory of operation
-------------------
The log decides. It begins after its base, and a snapshot that is at least as new as the base stands for the entries
before. A crash may have interrupted two things, which are finished here:

- A snapshot had been received completely, but the log, which lacks the snapshot's last entry, did not begin at it yet.
  The snapshot holds only committed entries, so the log is made to begin there now.
- ``chat.db`` is behind the beginning of the log, damaged, or of another log. It is rebuilt from the newest snapshot and
  the log; the old file is set aside.

A directory in a state that no crash can leave is refused. The state machine gets an entry only once it is durable in
the log of this node. So if the log ends before the applied index of the state, it has lost its end, and with it
acknowledged entries and perhaps votes.

If the state machine has a process of its own (``impl.chat.out_of_process``), that leaves the file to the node until
this is done.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
import structlog

from impl.chat.state_machine import ChatStateMachine
from impl.chat.store.database import Origin
from impl.chat.store.rebuild import LogExtent, applied_in, open_or_rebuild
from impl.raft.messages import NOBODY, Base, Entry, HardState
from impl.runtime.config import ConfigError, NodeConfig
from impl.storage.disk import Disk
from impl.storage.errors import EntriesLost, NotFormatted, SnapshotNeeded, WrongIdentity
from impl.storage.identity import (
    IDENTITY_FILE,
    Identity,
    note_accounts,
    read_identity,
    read_identity_file,
    settled_directory_id,
)
from impl.storage.initialization import SNAPSHOTS_FOLDER, STATE_FILE, check_formatted
from impl.storage.peer_pins import Pins
from impl.storage.snapshots import Snapshot, SnapshotStore
from impl.storage.wal import Wal

SNAPSHOTS = SNAPSHOTS_FOLDER

DATABASE = STATE_FILE

if TYPE_CHECKING:
    from impl.chat.out_of_process.proxy import AnyMachine

log = structlog.get_logger()


class OpenDirectory(msgspec.Struct, frozen=True):
    """The parts of an open data directory, from which a node starts."""

    identity: Identity
    directory_id: str
    has_accounts: bool
    pins: Pins
    wal: Wal
    hard_state: HardState
    base: Base | None
    entries: list[Entry]
    snapshots: SnapshotStore
    newest: Snapshot | None
    machine: AnyMachine

    def close(self) -> None:
        self.machine.close()
        self.wal.close()


def open_directory(disk: Disk, config: NodeConfig, database: Path | str) -> OpenDirectory:
    """Open the data directory that the configuration names. Raises ``StorageError`` (``NotFormatted``, for example),
    ``StateUnusable``, and ``ConfigError`` for a state machine that does not start."""
    identity = owner_of(disk, config)
    wal, recovered = Wal.open(disk, config.data_dir, identity)
    try:
        if recovered.cut_bytes:
            log.warning("torn tail cut from the log: a write was under way at the crash", bytes=recovered.cut_bytes)
        directory_id = settled_directory_id(disk, config.data_dir)
        file = read_identity_file(disk, config.data_dir)
        has_accounts = file is not None and file.has_accounts
        pins = Pins(disk, config.data_dir)
        snapshots = SnapshotStore(disk, config.data_dir / SNAPSHOTS, identity, has_accounts=has_accounts)
        newest = snapshots.newest()
        hard_state, base, entries = recovered.hard_state, recovered.base, recovered.entries
        if (applied_index := applied_in(database, origin_of(identity))) > last_index(base, entries):
            raise EntriesLost(config.data_dir, last_index(base, entries), applied_index)
        if newest is not None and not fits(newest.base, base, entries):
            hard_state, base, entries = begin_at(wal, newest.base, hard_state)
        if base is not None and base.index > (newest.base.index if newest is not None else 0):
            raise SnapshotNeeded(config.data_dir, base.index)
        machine = open_machine(database, origin_of(identity), base, entries, snapshots, newest)
        if config.state_machine is not None:
            begin_custom(machine, config.state_machine)
    except BaseException:
        wal.close()
        raise
    return OpenDirectory(
        identity, directory_id, has_accounts, pins, wal, hard_state, base, entries, snapshots, newest, machine
    )


def learn_of_accounts(disk: Disk, directory: Path, snapshots: SnapshotStore) -> None:
    """Write down that the group was founded by a release that has accounts, there and in new snapshots."""
    note_accounts(disk, directory)
    snapshots.has_accounts = True


def open_node(disk: Disk, config: NodeConfig, database: Path | str) -> OpenDirectory:
    """As ``open_directory``, with the state machine where the configuration wants it."""
    if config.chat_process == "none":
        return open_directory(disk, config, database)
    from impl.chat.out_of_process.connection import Process
    from impl.chat.out_of_process.proxy import MachineApart  # few nodes have one

    path = Path(database)
    machine = MachineApart(path, Process(path, is_child=config.chat_process == "child"), config.state_machine)
    try:
        machine.take()
        opened = open_directory(disk, config, database)
        try:
            opened.machine.close()
            machine.open(opened.machine.origin)
        except BaseException:
            opened.close()
            raise
    except BaseException:
        machine.close()
        raise
    return msgspec.structs.replace(opened, machine=machine)


def owner_of(disk: Disk, config: NodeConfig) -> Identity:
    """The node to which the directory belongs. Raises ``WrongIdentity``, and as ``check_formatted`` and
    ``read_identity``."""
    found = read_identity(disk, config.data_dir)
    if found is None:
        check_formatted(disk, config.data_dir)  # it is not: the error says what is there instead
        raise NotFormatted(config.data_dir)
    wanted = Identity(config.cluster, config.node_id, incarnation=found.incarnation)
    if found != wanted:
        raise WrongIdentity(config.data_dir / IDENTITY_FILE, str(found), str(wanted))
    return found


def origin_of(identity: Identity) -> Origin:
    return Origin(identity.cluster, identity.group, identity.incarnation)


def last_index(base: Base | None, entries: list[Entry]) -> int:
    return entries[-1].index if entries else (base.index if base is not None else 0)


def fits(snapshot: Base, base: Base | None, entries: list[Entry]) -> bool:
    """Whether the log has the last entry of a snapshot, or begins behind it."""
    begin = base or Base()
    if snapshot.index <= begin.index:
        return True
    if snapshot.index > last_index(base, entries):
        return False
    return entries[snapshot.index - begin.index - 1].term == snapshot.term


def begin_at(wal: Wal, base: Base, hard_state: HardState) -> tuple[HardState, Base, list[Entry]]:
    """Have the log begin at a snapshot that does not fit it. This node had reached the term in which the snapshot ends
    when it received it, and that term may not have become durable."""
    if hard_state.term < base.term:
        hard_state = HardState(base.term, NOBODY)
    wal.append(hard_state, [], base)
    wal.sync()
    log.info("the log begins at the snapshot that was received last", index=base.index)
    return hard_state, base, []


def open_machine(
    database: Path | str,
    origin: Origin,
    base: Base | None,
    entries: list[Entry],
    snapshots: SnapshotStore,
    newest: Snapshot | None,
) -> ChatStateMachine:
    """Open the state machine, and rebuild it if the log cannot bring it up to date."""
    begin = base or Base()

    def term_at(index: int) -> int:
        return begin.term if index == begin.index else entries[index - begin.index - 1].term

    def blocks() -> Iterable[bytes] | None:
        return None if newest is None else snapshots.open(newest.base)

    extent = LogExtent(begin.index, last_index(base, entries), term_at)
    machine, why = open_or_rebuild(ChatStateMachine, database, origin, extent, blocks)
    if why is not None:
        log.warning("the state was made anew from snapshot and log", why=why)
    return machine


def begin_custom(machine: ChatStateMachine, program: Path) -> None:
    """Start the custom state machine. Raises ``ConfigError``, and the machine is closed then."""
    from impl.plugin.process import CustomProcess, ProcessFailed  # few nodes have one

    machine.custom = CustomProcess(program)
    try:
        machine.custom.start()
    except ProcessFailed as error:
        machine.close()
        words = f"the state machine {program} does not start: its process {error}"
        raise ConfigError(f"{words}. What it has written is in the log of the node") from error
