"""``telegraft backup``: saves a snapshot of a running or stopped node. The file appears only once it is complete.

A backup may take any time, and fails only if it stalls. While the node writes and verifies its snapshot, the sign of
progress is ``snapshot_progress_bytes`` in its status; after that, the bytes that arrive.
"""

from __future__ import annotations

import math
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import httpx2

from impl.chat.node.data_directory import DATABASE, open_chat_directory
from impl.chat.store.database import StateUnusable
from impl.cli.options import operate
from impl.client.operator import NodeApi, OperatorError, error_from_response
from impl.http import header_formats
from impl.raft.log import RaftLog
from impl.runtime.config import ConfigError, NodeConfig, load_config
from impl.runtime.output import ERROR, print_confirmation, print_error, report_errors
from impl.runtime.stall import run_until_stalled
from impl.storage.disk import RealDisk, RealFile
from impl.storage.errors import DiskFull, FormatTooNew, SnapshotDamaged, StorageError, StorageFailed
from impl.storage.snapshot_file import verify_snapshot
from impl.storage.snapshots import Snapshot, SnapshotStore

STALL_TIMEOUT_S = 90.0
"""The longest time without progress. It exceeds the node's own limit, whose error says more."""

TERMINAL_PERIOD_S, LOG_PERIOD_S = 0.2, 10.0
"""The time between reports of progress on a terminal, and elsewhere."""

Report = Callable[[str], None]
"""Receives a description of the progress, many times a second."""


async def download(api: NodeApi, file: Path, *, fresh: bool, report: Report = lambda _: None) -> tuple[int, int]:
    """Save a node's snapshot to a new file, and return its last log index and its size in bytes."""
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

    async def receive() -> int:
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
        return int(response.headers[header_formats.SNAPSHOT_INDEX_HEADER])

    try:
        with _draft_of(file) as draft:
            index = await run_until_stalled(receive, progress, STALL_TIMEOUT_S)
            if index is None:
                raise OperatorError(
                    f"the backup from {api.url} made no progress for {STALL_TIMEOUT_S:g} s, after {size_bytes:,} "
                    "bytes: check the node and its disk, or use another node"
                )
    except httpx2.RequestError as error:
        raise OperatorError(
            f"{api.url} stopped responding ({type(error).__name__}): try again, or use another node"
        ) from error
    return index, size_bytes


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
def _draft_of(file: Path) -> Iterator[RealFile]:
    """Yield a temporary file next to ``file``, readable only by its owner because it holds all messages. On success,
    sync and verify it and rename it to ``file``; on error, remove it."""
    disk = RealDisk()
    draft = file.with_name(file.name + ".part")
    try:
        draft.unlink(missing_ok=True)  # left by a killed command
        out = disk.open_file(draft, create=True)
        try:
            yield out
            out.sync()
        finally:
            out.close()
        verify_snapshot(disk, draft)
        draft.rename(file)
        with suppress(OSError):  # some network file systems cannot sync a directory
            disk.sync_directory(file.parent)
    except OSError as error:
        raise OperatorError(
            f"{file} cannot be written ({error.strerror or error}): choose an existing, writable directory with enough "
            "free space"
        ) from error
    except SnapshotDamaged as error:
        raise OperatorError(
            f"the backup arrived damaged at byte {error.offset} ({error.problem}), and was discarded: try again. The "
            "node verifies its snapshot before sending it; if this happens twice, check the local disk and the "
            "network, or use another node"
        ) from error
    except FormatTooNew as error:
        raise OperatorError(
            f"the node sends snapshots of format {error.found}, and this release reads up to {error.supported}, so the "
            "backup cannot be checked here: take it with the `telegraft` of the release that the node runs"
        ) from error
    finally:
        with suppress(OSError):
            draft.unlink(missing_ok=True)


def save(config: NodeConfig, file: Path, report: Report = lambda _: None) -> Snapshot:
    """Write a stopped node's applied state to a new snapshot file, leaving no file on error.

    Unlike an online backup, which needs a quorum to verify the operator's token, this works without one. Raises
    ``StorageError``, ``StateUnusable`` and ``OSError``.
    """
    disk = RealDisk()
    with (
        closing(open_chat_directory(disk, config, config.data_dir / DATABASE)) as opened,
        TemporaryDirectory(prefix=f"{file.name}.", dir=file.parent) as folder,
    ):
        with closing(opened.machine.open_snapshot()) as state:
            base = RaftLog(opened.entries, opened.base).base_at(state.applied_index)
            store = SnapshotStore(disk, Path(folder), opened.identity, has_accounts=opened.snapshots.has_accounts)

            def export(write: Callable[[bytes], None]) -> None:
                for block in state.blocks():
                    write(block)
                    report(f"wrote {store.progress_bytes / 1e6:,.0f} MB")

            saved = store.save(base, export)
        saved.path.rename(file)
    return saved


def main(file: Path, cluster: str, config: Path | None, *, fresh: bool) -> int:
    """Run ``telegraft backup`` and return the exit status. With ``config``, read that stopped node's files instead."""
    if file.exists():
        return print_error(f"{file} exists: choose another name")

    async def download_from(api: NodeApi) -> tuple[int, int]:
        with progress_display() as report:
            return await download(api, file, fresh=fresh, report=report)

    if config is None:
        index, size_bytes = operate(cluster, download_from)
    else:
        try:
            with progress_display() as report:
                saved = save(load_config(config), file, report)
        except Exception as raised:
            return report_errors(raised, (ConfigError, StorageError, StateUnusable, OSError), (StorageFailed, DiskFull))
        index, size_bytes = saved.base.index, saved.size_bytes
    print_confirmation(f"{file}: everything up to entry {index}, {size_bytes:,} bytes")
    return 0
