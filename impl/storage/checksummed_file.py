"""Read and atomically replace small files that hold one line of JSON and one line with its checksum.

New content is written to a draft (a temporary file), synced and renamed, so a crash leaves the old or the new content.
"""

from contextlib import suppress
from pathlib import Path

import msgspec

from telegraft.impl.runtime.checksum import crc32c
from telegraft.impl.storage.disk import Disk
from telegraft.impl.storage.errors import FormatTooNew, FormatTooOld, LogDamaged, disk_operation
from telegraft.impl.storage.segments import remove_draft, rename_draft, sync_directory, write_draft


class _FormatOnly(msgspec.Struct, frozen=True):
    format: int


def encode_line(value: msgspec.Struct) -> bytes:
    """Return ``value``, a struct with a ``format`` field, as a line of JSON followed by a line with its checksum."""
    line = msgspec.json.encode(value)
    return line + b"\n" + _checksum_line(line)


def is_intact(content: bytes) -> bool:
    """Return whether a file's content matches its checksum."""
    line, _, checksum_line = content.partition(b"\n")
    return checksum_line == _checksum_line(line)


def decode_line[T: msgspec.Struct](
    file: Path, content: bytes, kind: type[T], what: str, *, oldest: int, newest: int
) -> T:
    """Verify the checksum in a file's content, and decode its JSON as ``kind``.

    Raises ``FormatTooNew``, ``FormatTooOld`` or ``LogDamaged``, whose message refers to the file as ``what``.
    """
    line = content.partition(b"\n")[0]
    if not is_intact(content):
        raise LogDamaged(file, 0, f"{what} does not match its checksum")
    try:
        found = msgspec.json.decode(line, type=_FormatOnly).format
        if found > newest:
            raise FormatTooNew(file, found, newest)
        if found < oldest:
            raise FormatTooOld(file, found, oldest)
        return msgspec.json.decode(line, type=kind)
    except ValueError as error:  # msgspec's errors are ValueErrors too
        raise LogDamaged(file, 0, f"{what} cannot be read: {error}") from error


def read_if_exists(disk: Disk, file: Path) -> bytes | None:
    """Return the content of a file, or None if it does not exist. Raises ``StorageFailed``."""
    with disk_operation("read", file), suppress(FileNotFoundError):
        return disk.read_file(file)
    return None


def replace_file(disk: Disk, file: Path, draft: Path, content: bytes) -> None:
    """Replace a file durably. Raises ``StorageFailed``, or ``DiskFull``, which leaves the file unchanged."""
    remove_draft(disk, draft)
    write_draft(disk, draft, content, len(content))
    rename_draft(disk, draft, file)
    sync_directory(disk, file.parent)


def _checksum_line(line: bytes) -> bytes:
    return b"crc32c %08x\n" % crc32c(line)
