"""``telegraft backup``: downloads a snapshot. The file gets its final name only after it is synced and verified."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import httpx2

from impl.client.operator import NodeApi, OperatorError, error_from_response
from impl.http import wire
from impl.storage.disk import RealDisk, RealFile
from impl.storage.errors import FormatTooNew, SnapshotDamaged
from impl.storage.snapshot_file import payload

SNAPSHOT_TIMEOUT_S = 90.0
"""The timeout for each chunk. A node may need up to a minute to take the snapshot."""

PIECE_BYTES = 256 * 1024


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
                async for piece in response.aiter_bytes(PIECE_BYTES):
                    draft.write(size_bytes, piece)
                    size_bytes += len(piece)
            if size_bytes != int(response.headers["Content-Length"]):
                raise OperatorError(f"the backup was cut short after {size_bytes} bytes: ask again")
    except httpx2.RequestError as error:
        raise OperatorError(
            f"{api.url} stopped answering ({type(error).__name__}): ask again, or another node"
        ) from error
    return int(response.headers[wire.SNAPSHOT_INDEX_HEADER]), size_bytes


@contextmanager
def _draft_of(file: Path) -> Iterator[RealFile]:
    """Yield a temporary file next to ``file``, readable only by its owner because it holds all messages. On success,
    sync, verify and rename it; on error, remove it."""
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
        _check(draft)
        draft.rename(file)
        with suppress(OSError):  # some network file systems cannot sync a directory
            disk.sync_directory(file.parent)
    except OSError as error:
        raise OperatorError(
            f"{file} cannot be written ({error.strerror or error}): name a file in a directory that exists, on a disk "
            "with room, where you may write"
        ) from error
    finally:
        with suppress(OSError):
            draft.unlink(missing_ok=True)


def _check(draft: Path) -> None:
    """Verify a download. Raises ``OperatorError`` if it is corrupt or its format is too new, and ``OSError``."""
    try:
        for _ in payload(RealDisk(), draft):
            pass
    except SnapshotDamaged as error:
        raise OperatorError(
            f"the backup arrived damaged at byte {error.offset} ({error.problem}), and was not kept: ask again. The "
            "node checks its snapshot before it sends it; if this happens twice, check the disk here and the network "
            "on the way, or ask another node"
        ) from error
    except FormatTooNew as error:
        raise OperatorError(
            f"the node sends snapshots of format {error.found}, and this release reads up to {error.supported}, so the "
            "backup cannot be checked here: take it with the `telegraft` of the release that the node runs"
        ) from error
