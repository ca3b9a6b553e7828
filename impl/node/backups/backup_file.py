"""Writes a backup file, which gets its name only once it is complete, durable and intact."""

from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from telegraft.impl.storage.disk import Disk, DiskFile, sync_output_directory
from telegraft.impl.storage.snapshot_file import verify_snapshot


@contextmanager
def backup_draft(disk: Disk, file: Path) -> Iterator[DiskFile]:
    """Yield a private temporary file that becomes ``file`` on success, and is removed on error.

    Raises ``OSError``, ``SnapshotDamaged`` and ``FormatTooNew``.
    """
    draft = file.with_name(file.name + ".part")
    try:
        with suppress(FileNotFoundError):
            disk.remove(draft)  # left by a killed process
        with closing(disk.open_file(draft, create=True)) as out:
            yield out
            out.sync()

        verify_snapshot(disk, draft)
        publish_backup(disk, draft, file)
    finally:
        with suppress(OSError):
            disk.remove(draft)


def publish_backup(disk: Disk, draft: Path, file: Path) -> None:
    """Give a synced backup its name. Raises ``OSError``, and then leaves no file that could pass for a durable one."""
    disk.rename(draft, file)
    try:
        sync_output_directory(disk, file.parent)
    except OSError:
        disk.remove(file)
        raise
