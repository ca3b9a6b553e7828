"""What the command line and the terminal client share to send and describe files."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO, Final

from telegraft.impl.chat.commands import CHUNK_BYTES
from telegraft.impl.client.errors import RequestRejected, Unsendable
from telegraft.impl.client.requests import FileUsage

_UNITS: Final = (("GiB", 2**30), ("MiB", 2**20), ("KiB", 2**10))


def format_size(size_bytes: int) -> str:
    for unit, unit_bytes in _UNITS:
        if size_bytes >= unit_bytes:
            return f"{size_bytes / unit_bytes:,.1f} {unit}"
    return f"{size_bytes} B"


def format_quota(usage: FileUsage) -> str:
    """Return the quota that is in effect, and the reason if it is not the configured one."""
    configured = format_size(usage.quota_bytes)
    if usage.effective_quota_bytes >= usage.quota_bytes:
        return configured
    return f"{format_size(usage.effective_quota_bytes)} (reduced from {configured} by low disk space)"


def copy_for_upload(name: str, source: IO[bytes], copy: IO[bytes], max_bytes: int) -> None:
    """Copy a file, because an upload needs a fixed content, which a pipe or a growing log does not have.

    Raises ``OSError``, or ``Unsendable`` as soon as it exceeds ``max_bytes``.
    """
    while piece := source.read(CHUNK_BYTES):
        copy.write(piece)
        if copy.tell() > max_bytes:
            raise Unsendable(f"{name!r} is larger than the limit of {format_size(max_bytes)}: compress or split it")
    copy.flush()


@contextmanager
def explain_full_quota(usage: FileUsage) -> Iterator[None]:
    """Reword a refusal for lack of space, because a node gives the same one if files are turned off."""
    try:
        yield
    except RequestRejected as error:
        if error.reply.reason != "file-quota-full":
            raise
        detail = "Files are turned off on this server. Send a link, or ask an administrator to raise file_quota_mib."
        if usage.quota_bytes:
            detail = (
                f"The server's quota or disk has no room; files use {format_size(usage.used_bytes)} of "
                f"{format_quota(usage)}. Delete messages with files, or ask an administrator to free space."
            )
        raise RequestRejected(
            error.reply, attempts=error.attempts, node=error.node, detail=detail, txn_id=error.txn_id
        ) from error
