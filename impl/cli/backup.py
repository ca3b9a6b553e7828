"""``telegraft backup``: saves a snapshot of a running or stopped node. The file appears only once it is complete."""

from __future__ import annotations

from collections.abc import Iterator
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
from impl.runtime.output import print_confirmation, print_error, report_errors
from impl.storage.disk import RealDisk, RealFile
from impl.storage.errors import DiskFull, FormatTooNew, SnapshotDamaged, StorageError, StorageFailed
from impl.storage.snapshot_file import verify_snapshot
from impl.storage.snapshots import Snapshot, SnapshotStore

SNAPSHOT_TIMEOUT_S = 90.0
"""The timeout for each chunk. A node may need up to a minute to take the snapshot."""

CHUNK_BYTES = 256 * 1024


async def download(api: NodeApi, file: Path, *, fresh: bool) -> tuple[int, int]:
    """Save a node's snapshot to a new file, and return its last log index and its size in bytes."""
    await api.status()  # fail fast if the node is down, instead of waiting for the snapshot timeout
    url = f"{api.url}/v1/cluster/snapshot{'?fresh=true' if fresh else ''}"
    try:
        with _draft_of(file) as draft:
            async with api.http.stream("GET", url, timeout=SNAPSHOT_TIMEOUT_S) as response:
                if not response.is_success:
                    await response.aread()
                    raise error_from_response(response)
                size_bytes = 0
                async for chunk in response.aiter_bytes(CHUNK_BYTES):
                    draft.write(size_bytes, chunk)
                    size_bytes += len(chunk)
            if size_bytes != int(response.headers["Content-Length"]):
                raise OperatorError(f"the download ended early, after {size_bytes} bytes: try again")
    except httpx2.RequestError as error:
        raise OperatorError(
            f"{api.url} stopped responding ({type(error).__name__}): try again, or use another node"
        ) from error
    return int(response.headers[header_formats.SNAPSHOT_INDEX_HEADER]), size_bytes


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


def save(config: NodeConfig, file: Path) -> Snapshot:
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
            saved = store.save(base, state.write_to)
        saved.path.rename(file)
    return saved


def main(file: Path, cluster: str, config: Path | None, *, fresh: bool) -> int:
    """Run ``telegraft backup`` and return the exit status. With ``config``, read that stopped node's files instead."""
    if file.exists():
        return print_error(f"{file} exists: choose another name")
    if config is None:
        index, size_bytes = operate(cluster, lambda api: download(api, file, fresh=fresh))
    else:
        try:
            saved = save(load_config(config), file)
        except Exception as raised:
            return report_errors(raised, (ConfigError, StorageError, StateUnusable, OSError), (StorageFailed, DiskFull))
        index, size_bytes = saved.base.index, saved.size_bytes
    print_confirmation(f"{file}: everything up to entry {index}, {size_bytes:,} bytes")
    return 0
