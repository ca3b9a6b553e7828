"""What the command line and the terminal client share to send and describe files."""

from __future__ import annotations

from typing import IO, Final

from impl.chat.commands import CHUNK_BYTES
from impl.client.errors import Unsendable

_UNITS: Final = (("GiB", 2**30), ("MiB", 2**20), ("KiB", 2**10))


def format_size(size_bytes: int) -> str:
    for unit, unit_bytes in _UNITS:
        if size_bytes >= unit_bytes:
            return f"{size_bytes / unit_bytes:,.1f} {unit}"
    return f"{size_bytes} B"


def copy_for_upload(name: str, source: IO[bytes], copy: IO[bytes], max_bytes: int) -> None:
    """Copy a file, because an upload needs a fixed content, which a pipe or a growing log does not have.

    Raises ``OSError``, or ``Unsendable`` as soon as it exceeds ``max_bytes``.
    """
    while piece := source.read(CHUNK_BYTES):
        copy.write(piece)
        if copy.tell() > max_bytes:
            raise Unsendable(f"{name!r} is larger than the limit of {format_size(max_bytes)}: compress or split it")
    copy.flush()
