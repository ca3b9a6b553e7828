"""Keeps a spare copy of a small checksummed file, so that damage to either one loses nothing.

``identity`` and ``pins`` cannot be fetched from a peer, because they decide which peers to trust. The file itself is
written first and is authoritative; earlier releases know only that one. The copy is read if it is damaged or missing.
"""

from contextlib import suppress
from pathlib import Path

from telegraft.impl.storage.checksummed_file import is_intact, read_if_exists, replace_file
from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.errors import DiskFull
from telegraft.impl.storage.segments import remove_draft, sync_directory

COPY_SUFFIX = ".copy"
DRAFT_SUFFIX = ".draft"


def read_file_or_copy(disk: Disk, file: Path) -> bytes | None:
    """Return the intact content, or else damaged content, or None if neither file exists. Raises ``StorageFailed``."""
    content = read_if_exists(disk, file)
    if content is not None and is_intact(content):
        return content
    spare = read_if_exists(disk, file.with_suffix(COPY_SUFFIX))
    return content if spare is None else spare


def needs_repair(disk: Disk, file: Path) -> bool:
    """Return whether the file is damaged or missing while its copy is intact."""
    content = read_file_or_copy(disk, file)
    return content is not None and is_intact(content) and content != read_if_exists(disk, file)


def replace_file_and_copy(disk: Disk, file: Path, content: bytes) -> None:
    """Replace both durably. Raises ``StorageFailed``, or ``DiskFull``, which leaves both unchanged."""
    replace_file(disk, file, file.with_suffix(DRAFT_SUFFIX), content)
    _replace_copy(disk, file, content)


def repair(disk: Disk, file: Path) -> None:
    """Make the file and its copy equal, if one is intact and the disk has space. The caller must hold the lock."""
    content = read_file_or_copy(disk, file)
    if content is None or not is_intact(content):
        return
    if content != read_if_exists(disk, file):
        with suppress(DiskFull):
            replace_file(disk, file, file.with_suffix(DRAFT_SUFFIX), content)
    elif content != read_if_exists(disk, file.with_suffix(COPY_SUFFIX)):
        _replace_copy(disk, file, content)


def _replace_copy(disk: Disk, file: Path, content: bytes) -> None:
    copy = file.with_suffix(COPY_SUFFIX)
    try:
        # It has a draft of its own, because ``identity.draft`` marks an interrupted formatting.
        replace_file(disk, copy, file.with_suffix(COPY_SUFFIX + DRAFT_SUFFIX), content)
    except DiskFull:
        remove_draft(disk, copy)  # an outdated copy would pass for the lost content
        sync_directory(disk, file.parent)
