"""``telegraft backup``: saves a snapshot of a running or stopped node. The file appears only once it is complete.

A backup may take any time, and fails only if it stalls. While the node writes and verifies its snapshot, the sign of
progress is ``snapshot_progress_bytes`` in its status; after that, the bytes that arrive.

The backup of a stopped node holds its whole log, because it is also the way to recover from a lost majority: a node
learns that an entry is committed only after the leader may have acknowledged it. Entries that turn out not to be
committed must never reach the node's own database, so the state is rebuilt next to the backup file.
"""

from __future__ import annotations

import math
import shutil
import sqlite3
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import httpx2

from impl.chat.node.data_directory import DATABASE, open_stored_state, origin_of
from impl.chat.recovery import applied_in, replayed
from impl.chat.store.database import StateUnusable, check_sqlite_version
from impl.chat.store.logical_state import UnusableEntry
from impl.chat.store.snapshots import SnapshotUnusable
from impl.cli.options import operate
from impl.cli.ownership import keeping_owner
from impl.cli.path_limits import check_path_length
from impl.client.operator import NodeApi, OperatorError, error_from_response
from impl.http import header_formats
from impl.node.backup_file import backup_draft, publish_backup
from impl.node.data_directory import check_owner
from impl.node.integrity.log_repair import LogRepair, is_log_damage
from impl.node.integrity.stored_log import StoredLog
from impl.plugin.process import ProcessFailed, running_plugin
from impl.raft.messages import Entry
from impl.runtime.config import ConfigError, NodeConfig, load_config
from impl.runtime.output import ERROR, print_confirmation, print_error, report_errors
from impl.runtime.stall import run_until_stalled
from impl.storage.disk import DiskFile, RealDisk
from impl.storage.errors import DiskFull, EntriesLost, FormatTooNew, SnapshotDamaged, StorageError, StorageFailed
from impl.storage.identity import lock_directory, read_identity_file
from impl.storage.snapshots import Snapshot, SnapshotStore

STALL_TIMEOUT_S = 90.0
"""The longest time without progress. It exceeds the node's own limit, whose error says more."""

TERMINAL_PERIOD_S = 0.2
LOG_PERIOD_S = 10.0
"""The time between reports of progress on a terminal, and elsewhere."""

WHAT_MAY_BE_LOST = """\
The backup holds this node's whole log. If you restore it:
- Acknowledged writes that had not reached this node are lost.
- Its last writes take effect, even if their clients got no acknowledgment or an error.
If several nodes survive, back up each, and restore the file with the highest term, and then the highest entry."""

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
    try:
        return _save(config, file, report)
    except StorageError as damage:
        if not is_log_damage(damage):
            raise
        with _repaired_copy(config, file, damage) as repaired:
            return _save(repaired, file, report)


@contextmanager
def _repaired_copy(config: NodeConfig, file: Path, damage: StorageError) -> Iterator[NodeConfig]:
    """Copy a damaged data directory next to ``file`` and repair the copy. Raises ``damage`` if entries are missing."""
    disk = RealDisk()
    with TemporaryDirectory(prefix=f"{file.name}.", dir=file.parent) as folder:
        copy = config.model_copy(update={"data_dir": Path(folder)})
        skipped = shutil.ignore_patterns("damaged-*", "*.sock*", f"{DATABASE}-search*", Path(folder).name)
        with ExitStack() as stack:
            stack.callback(lock_directory(disk, config.data_dir).release)
            shutil.copytree(config.data_dir, folder, ignore=skipped, dirs_exist_ok=True)
        open_state = partial(open_stored_state, copy.data_dir / DATABASE)
        LogRepair(disk, copy, check_owner(disk, copy), open_state, for_backup=True).run(damage)
        print(
            f"warning: {config.data_dir} is damaged, so the backup is made from its intact parts. If the end of the "
            "log is among the damage (telegraft doctor), the last writes may be missing",
            file=sys.stderr,
        )
        yield copy


def _save(config: NodeConfig, file: Path, report: Report) -> Snapshot:
    check_sqlite_version()
    disk = RealDisk()
    directory = config.data_dir
    check_path_length(directory)
    identity = check_owner(disk, config)
    with ExitStack() as stack:
        stack.enter_context(keeping_owner(directory))  # it may create the lock files
        stack.callback(lock_directory(disk, directory).release)
        log = StoredLog(disk, directory, identity)
        end = log.end()
        origin = origin_of(identity)
        if (applied_index := applied_in(directory / DATABASE, origin)) > end.index:
            raise EntriesLost(directory, end.index, applied_index)
        if not end.index:
            raise CannotSave(f"{directory} holds no entries: back up another node")
        folder = Path(stack.enter_context(TemporaryDirectory(prefix=f"{file.name}.", dir=file.parent)))
        owner = read_identity_file(disk, directory)
        store = SnapshotStore(disk, folder, identity, has_accounts=owner is not None and owner.has_accounts)

        def reported(entries: Iterable[Entry]) -> Iterator[Entry]:
            for entry in entries:
                report(f"replayed {entry.index:,} of {end.index:,} entries")
                yield entry

        def export(write: Callable[[bytes], None]) -> None:
            with closing(machine.open_snapshot()) as state:
                for block in state.blocks():
                    write(block)
                    report(f"wrote {store.progress_bytes / 1e6:,.0f} MB")

        blocks, entries = log.up_to(end.index)
        try:
            with (
                running_plugin(config.state_machine) as plugin,
                replayed(origin, blocks, reported(entries), end.index, folder / DATABASE, plugin) as machine,
            ):
                saved = store.save(end, export)
        except (UnusableEntry, SnapshotUnusable, ProcessFailed, sqlite3.Error) as error:
            raise CannotSave(
                f"the state of {directory} cannot be rebuilt in {file.parent}: {error}. Check the free space there, "
                "the option state_machine, and `telegraft doctor`"
            ) from error
        publish_backup(disk, saved.path, file)
    return saved


def main(file: Path, cluster: str, config: Path | None, *, fresh: bool, offline: bool = False) -> int:
    """Run ``telegraft backup`` and return the exit status. With ``config`` or ``offline``, read the files of the
    stopped node that this file or the environment describes."""
    if file.exists():
        return print_error(f"{file} exists: choose another name")

    async def download_from(api: NodeApi) -> Downloaded:
        with progress_display() as report:
            return await download(api, file, fresh=fresh, report=report)

    if config is None and not offline:
        index, size_bytes, is_confirmed = operate(cluster, download_from)
        confirmation = CONFIRMED if is_confirmed else UNCONFIRMED
        print_confirmation(f"{file}: everything up to entry {index}, {size_bytes:,} bytes\n{confirmation}")
        return 0
    try:
        with progress_display() as report:
            saved = save(load_config(config), file, report)
    except Exception as raised:
        known = (CannotSave, ConfigError, StorageError, StateUnusable, OSError)
        return report_errors(raised, known, (StorageFailed, DiskFull))
    summary = f"{file}: everything up to entry {saved.base.index}, {saved.size_bytes:,} bytes, term {saved.base.term}"
    print_confirmation(f"{summary}\n{UNCONFIRMED}\n{WHAT_MAY_BE_LOST}")
    return 0
