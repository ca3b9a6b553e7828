"""``telegraft backup``: saves a snapshot of a running or stopped node. The file appears only once it is complete.

A backup may take any time, and fails only if it stalls. While the node writes and verifies its snapshot, the sign of
progress is ``snapshot_progress_bytes`` in its status; after that, the bytes that arrive.

The backup of a stopped node holds entries that may turn out not to be committed. They must never reach the node's own
database, so the state is rebuilt next to the backup file.
"""

import math
import sqlite3
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import httpx2

from telegraft.impl.chat.node.data_directory import DATABASE, origin_of, stored_databases
from telegraft.impl.chat.node.offline_check import Agreement, check_replay
from telegraft.impl.chat.node.write_times import time_of_backup, time_of_copy
from telegraft.impl.chat.recovery import replayed
from telegraft.impl.chat.state_machine import ChatStateMachine
from telegraft.impl.chat.store.database import Origin, StateUnusable, check_sqlite_version, open_read_only
from telegraft.impl.chat.store.logical_state import UnusableEntry
from telegraft.impl.chat.store.snapshots import SnapshotUnusable
from telegraft.impl.cli.options import operate
from telegraft.impl.cli.ownership import keeping_owner
from telegraft.impl.cli.path_limits import check_path_length
from telegraft.impl.client.operator import NodeApi, OperatorError, error_from_response
from telegraft.impl.http import header_formats
from telegraft.impl.node.backups.backup_file import backup_draft, publish_backup
from telegraft.impl.node.backups.offline_backup import Recovered, all_copies, inventories_of, save_best_copy
from telegraft.impl.node.disk.copies import Copy, FindDatabases, Inventory, StateUnreadable
from telegraft.impl.node.disk.data_directory import check_owner
from telegraft.impl.plugin.process import ProcessFailed, running_plugin
from telegraft.impl.raft.messages import Base, Entry
from telegraft.impl.runtime.config import ConfigError, NodeConfig, load_config
from telegraft.impl.runtime.entry_time import describe_entry
from telegraft.impl.runtime.output import ERROR, print_confirmation, print_error, print_warning, report_errors
from telegraft.impl.runtime.stall import run_until_stalled
from telegraft.impl.storage.disk import Disk, DiskFile, RealDisk, file_exists
from telegraft.impl.storage.errors import (
    DiskFull,
    FormatTooNew,
    LogDamaged,
    OrphanedNodeFiles,
    SnapshotDamaged,
    StorageError,
    StorageFailed,
)
from telegraft.impl.storage.identity import Identity
from telegraft.impl.storage.repair.quarantine import read_owner
from telegraft.impl.storage.snapshots import Snapshot, SnapshotStore

STALL_TIMEOUT_S = 90.0
"""The longest time without progress. It exceeds the node's own limit, whose error says more."""

TERMINAL_PERIOD_S = 0.2
LOG_PERIOD_S = 10.0
"""The time between reports of progress on a terminal, and elsewhere."""

WHAT_MAY_BE_LOST = """\
If you restore this backup:
- Acknowledged writes that had not reached this node are lost.
- Its last writes take effect, even if their clients got no acknowledgment or an error.
If several nodes survive, `telegraft recover` uses the best copies of all of them."""

PLUGIN_DOUBTS = {
    Agreement.OTHER_PROGRAM: "The plug-in is missing, fails or gives other results than before, so the backup holds "
    "the state of chat.db, unverified.",
    Agreement.UNCLEAR: "A replay of the log gives another state than chat.db, and the backup holds the replay. That is "
    "right if chat.db is damaged. If the plug-in has changed instead, write a new file without the option "
    "state_machine, which keeps the state of chat.db.",
}

CONFIRMED = "confirmed: a majority of the voters had the same state"
UNCONFIRMED = "unconfirmed: no majority of several replicas is known to have had the same state"

Report = Callable[[str], None]
"""Receives a description of the progress, many times a second."""


class BackupDamaged(OperatorError):
    """A downloaded snapshot failed verification, and was discarded."""


class Downloaded(NamedTuple):
    last_index: int
    size_bytes: int
    is_confirmed: bool


async def download(api: NodeApi, file: Path, *, fresh: bool, report: Report = lambda _: None) -> Downloaded:
    """Save a node's snapshot to a new file."""
    start_bytes = (await api.status()).snapshot_progress_bytes  # also fails fast if the node is down
    url = f"{api.url}/v1/cluster/snapshot{'?fresh=true' if fresh else ''}"
    prepared_bytes = size_bytes = 0

    async def progress() -> tuple[int, int]:
        nonlocal prepared_bytes
        if not size_bytes:
            with suppress(OperatorError):  # if that lasts, it is a stall
                prepared_bytes = (await api.status()).snapshot_progress_bytes - start_bytes
        if not size_bytes:
            report(f"the node is preparing its snapshot: {prepared_bytes / 1e6:,.0f} MB written and verified")
        return prepared_bytes, size_bytes

    async def receive() -> Downloaded:
        nonlocal size_bytes
        async with api.http.stream("GET", url, timeout=None) as response:
            if not response.is_success:
                await response.aread()
                raise error_from_response(response)
            total_bytes = int(response.headers["Content-Length"])
            async for chunk in response.aiter_bytes():
                draft.write(size_bytes, chunk)
                draft.write_back()  # one large sync at the end would stall a node on the same disk
                size_bytes += len(chunk)
                report(f"received {size_bytes / 1e6:,.0f} of {total_bytes / 1e6:,.0f} MB")
        if size_bytes != total_bytes:
            raise OperatorError(f"the download ended early, after {size_bytes} bytes: try again")
        is_confirmed = response.headers.get(header_formats.SNAPSHOT_CONFIRMED_HEADER) == "true"
        return Downloaded(int(response.headers[header_formats.SNAPSHOT_INDEX_HEADER]), size_bytes, is_confirmed)

    try:
        with _draft_of(file) as draft:
            downloaded = await run_until_stalled(receive, progress, STALL_TIMEOUT_S)
            if downloaded is None:
                raise OperatorError(
                    f"the backup from {api.url} made no progress for {STALL_TIMEOUT_S:g} s, after {size_bytes:,} "
                    "bytes: check the node and its disk, or use another node"
                )
    except httpx2.RequestError as error:
        raise OperatorError(
            f"{api.url} stopped responding ({type(error).__name__}): try again, or use another node"
        ) from error
    return downloaded


@contextmanager
def progress_display(clock: Callable[[], float] = time.monotonic) -> Iterator[Report]:
    """Yield a function that shows progress on standard error. On a terminal it updates one line, which is erased at the
    end. Elsewhere it prints a line every ``LOG_PERIOD_S``, so a short backup prints nothing."""
    is_terminal = sys.stderr is not None and sys.stderr.isatty()
    shown_s = -math.inf if is_terminal else clock()

    def report(text: str) -> None:
        nonlocal shown_s
        if clock() >= shown_s + (TERMINAL_PERIOD_S if is_terminal else LOG_PERIOD_S):
            shown_s = clock()
            ERROR.write_status(text) if is_terminal else ERROR.write_line(text)

    try:
        yield report
    finally:
        if is_terminal:
            ERROR.write_status("")


@contextmanager
def _draft_of(file: Path) -> Iterator[DiskFile]:
    """Yield the draft of a backup, and turn its errors into ``OperatorError``."""
    try:
        with backup_draft(RealDisk(), file) as draft:
            yield draft
    except OSError as error:
        raise OperatorError(
            f"{file} cannot be written ({error.strerror or error}): choose an existing, writable directory with enough "
            "free space"
        ) from error
    except SnapshotDamaged as error:
        raise BackupDamaged(
            f"the backup arrived damaged at byte {error.offset} ({error.problem}), and was discarded: try again. The "
            "node verifies its snapshot before sending it; if this happens twice, check the local disk and the "
            "network, or use another node"
        ) from error
    except FormatTooNew as error:
        raise OperatorError(
            f"the node sends snapshots of format {error.found}, and this release reads up to {error.supported}, so the "
            "backup cannot be checked here: take it with the `telegraft` of the release that the node runs"
        ) from error


class CannotSave(Exception):
    """A stopped node cannot be backed up. The message gives the cause and the remedy."""


def save(config: NodeConfig, file: Path, report: Report = lambda _: None) -> Snapshot:
    """Write the state at the end of a stopped node's log to a new snapshot file, leaving no file on error.

    Unlike an online backup, which needs a quorum to verify the operator's token, this works without one. It only reads
    the data directory. Raises ``CannotSave``, ``ConfigError``, ``StorageError``, ``StateUnusable`` and ``OSError``.
    """
    check_sqlite_version()
    check_path_length(config.data_dir)
    check_owner(RealDisk(), config)
    with chat_inventories([config.data_dir], file) as ((inventory,), folder):
        if not inventory.reached.log_index and not inventory.damage:
            raise CannotSave(f"{config.data_dir} holds no entries: back up another node")
        saved, recovered = save_inventories([inventory], folder, config, file, report, is_recovery=False)
    if inventory.damage:
        warning = f"{config.data_dir} is damaged: {inventory.damage}. The backup holds its intact parts."
        print_warning("\n".join([warning, *recovered.losses]))
    else:
        for loss in recovered.losses:
            if loss in PLUGIN_DOUBTS.values():
                print_warning(loss)
    return saved


def owner_of(disk: Disk, directory: Path) -> Identity:
    """Return a directory's owner. If only the database still names it, the node id is unknown, and given as 1."""
    try:
        return read_owner(disk, directory)
    except LogDamaged, OrphanedNodeFiles:
        with suppress(sqlite3.Error, TypeError, ValueError), open_read_only(directory / DATABASE) as database:
            origin = Origin(*database.execute("SELECT cluster, group_number, incarnation FROM origin").fetchone())
            return Identity(origin.cluster, 1, origin.group, origin.incarnation)
        raise


@contextmanager
def chat_inventories(directories: Sequence[Path], file: Path) -> Iterator[tuple[list[Inventory], Path]]:
    """Lock and read stopped nodes' directories. Yield what they hold, and a temporary folder next to ``file``."""
    if not file.parent.is_dir():
        raise CannotSave(f"{file} cannot be written: {file.parent} is not a directory")
    with ExitStack() as stack:
        for directory in directories:
            check_path_length(directory)
            stack.enter_context(keeping_owner(directory))  # it may create the lock files
        folder = Path(stack.enter_context(TemporaryDirectory(prefix=f"{file.name}.", dir=file.parent)))

        def databases_in(directory: Path) -> FindDatabases:
            return partial(stored_databases, directory / DATABASE, folder / "source.db")

        yield stack.enter_context(inventories_of(RealDisk(), directories, databases_in, owner_of, time_of_copy)), folder


def save_inventories(
    inventories: Sequence[Inventory],
    folder: Path,
    config: NodeConfig,
    file: Path,
    report: Report,
    *,
    is_recovery: bool,
) -> tuple[Snapshot, Recovered]:
    """Replay the best copy in ``folder``, and write the result to ``file``. Raises like ``save``.

    A recovery accepts a partial copy.
    """
    disk = RealDisk()
    identity = inventories[0].identity
    store = SnapshotStore(disk, folder, identity)
    states = [state for inventory in inventories for state in inventory.states]
    agreement = Agreement.TRUSTED  # of the last copy that was replayed from checksummed data

    @contextmanager
    def replay(copy: Copy) -> Iterator[ChatStateMachine]:
        index = copy.end.log_index

        def entries() -> Iterator[Entry]:
            for entry in copy.entries():
                report(f"replayed {entry.index:,} of {index:,} entries")
                yield entry

        with (
            running_plugin(config.state_machine) as plugin,
            replayed(origin_of(identity), copy.state.read(), entries(), index, folder / DATABASE, plugin) as machine,
        ):
            yield machine

    def proven_id(copy: Copy) -> int:
        """Return an id that a copy must have reached. It exposes a database with a damaged applied index."""
        checksummed = next(other for other in all_copies(inventories) if other.state.database is None)
        if copy.state.database is None or checksummed.end.term != copy.end.term or agreement is Agreement.OTHER_PROGRAM:
            return 0
        with replay(checksummed) as machine:
            return machine.last_id

    def check_plugin(copy: Copy) -> None:
        nonlocal agreement
        if copy.state.database is not None:
            return
        agreement = check_replay(copy, states, origin_of(identity), config.state_machine, folder / DATABASE)
        if agreement is Agreement.OTHER_PROGRAM:
            raise StateUnreadable("the plug-in does not reproduce the database")

    def save_copy(copy: Copy, end: Base) -> None:
        def export(write: Callable[[bytes], None]) -> None:
            with closing(machine.open_snapshot()) as state:
                for block in state.blocks():
                    write(block)
                    report(f"wrote {store.progress_bytes / 1e6:,.0f} MB")

        check_plugin(copy)
        min_id = proven_id(copy)
        with replay(copy) as machine:
            if machine.last_id < min_id:
                raise StateUnreadable(f"{copy.state.database} holds less than it claims")
            store.save(end, export)

    try:
        recovered = save_best_copy(inventories, save_copy, accepts_partial=is_recovery)
    except (UnusableEntry, SnapshotUnusable, ProcessFailed, sqlite3.Error) as error:
        raise CannotSave(
            f"the state of {config.data_dir} cannot be rebuilt in {file.parent}: {error}. Check the free space there, "
            "the option state_machine, and `telegraft doctor`"
        ) from error
    if agreement in PLUGIN_DOUBTS:
        recovered = recovered._replace(losses=(*recovered.losses, PLUGIN_DOUBTS[agreement]))
    saved = store.newest()
    assert saved is not None
    publish_backup(disk, saved.path, file)
    return saved, recovered


def main(file: Path, cluster: str, config: Path | None, *, fresh: bool, offline: bool = False) -> int:
    """Run ``telegraft backup`` and return the exit status. With ``config`` or ``offline``, read the files of the
    stopped node that this file or the environment describes."""
    if file_exists(file):
        return print_error(f"{file} exists: choose another name")

    async def download_from(api: NodeApi) -> Downloaded:
        with progress_display() as report:
            return await download(api, file, fresh=fresh, report=report)

    if config is None and not offline:
        index, size_bytes, is_confirmed = operate(cluster, download_from)
        confirmation = CONFIRMED if is_confirmed else UNCONFIRMED
        last = describe_entry(index, time_of_backup(file))
        print_confirmation(f"{file}: everything up to {last}, {size_bytes:,} bytes\n{confirmation}")
        return 0
    try:
        with progress_display() as report:
            saved = save(load_config(config), file, report)
    except Exception as raised:
        known = (CannotSave, ConfigError, StorageError, StateUnusable, OSError)
        return report_errors(raised, known, (StorageFailed, DiskFull))
    last = describe_entry(saved.base.index, time_of_backup(file))
    summary = f"{file}: everything up to {last}, {saved.size_bytes:,} bytes, term {saved.base.term}"
    print_confirmation(f"{summary}\n{UNCONFIRMED}\n{WHAT_MAY_BE_LOST}")
    return 0
