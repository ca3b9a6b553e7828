"""Reads and writes the file that keeps a node out of service, across restarts, until its state is confirmed."""

from contextlib import suppress
from pathlib import Path

from telegraft.impl.storage.checksummed_file import read_if_exists, replace_file
from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.errors import disk_operation

MARKER_FILE = "diverged"

DIFFERED = "its state differed from the majority's before it restarted"
UNVERIFIED = "its snapshot was damaged, so its state may be too"
"""The reasons that the file can hold."""


def read_marker(disk: Disk, directory: Path) -> str | None:
    """Return the reason for the marker, or None if there is none. Raises ``StorageFailed``."""
    content = read_if_exists(disk, directory / MARKER_FILE)
    if content is None:
        return None
    return UNVERIFIED if content == UNVERIFIED.encode() else DIFFERED


def create_marker(disk: Disk, directory: Path, reason: str) -> None:
    """Create the marker durably, unless it exists. Raises ``DiskFull`` and ``StorageFailed``."""
    if read_marker(disk, directory) not in (reason, DIFFERED):
        replace_file(disk, directory / MARKER_FILE, directory / f"{MARKER_FILE}.draft", reason.encode())


def remove_marker(disk: Disk, directory: Path) -> None:
    """Remove the marker. If a power loss brings it back, that costs only a comparison. Raises ``StorageFailed``."""
    with disk_operation("remove", directory / MARKER_FILE), suppress(FileNotFoundError):
        disk.remove(directory / MARKER_FILE)
