"""Reads the tar files and folders in which images are shipped, within limits."""

from __future__ import annotations

import gzip
import io
import json
import posixpath
import shutil
import tarfile
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, cast

from harness.cluster.machines.confined_paths import MAX_LINKS, locate

MAX_BYTES = 8 * 2**30
MAX_ENTRIES = 200_000
"""The limits for all layers together, uncompressed, and again for the archive that holds them."""

MAX_METADATA_BYTES = 4 * 2**20
"""The limit for a JSON file or a tar header, which are read into memory."""

GZIP = b"\x1f\x8b"
OTHER_COMPRESSIONS = {b"\x28\xb5\x2f\xfd": "zstd", b"\xfd7zXZ": "xz", b"BZh91AY": "bzip2"}


class ImageError(Exception):
    """An image or a node's files cannot be set up. The message is for the user."""


@dataclass
class Budget:
    """What has been used of the limits."""

    size: int = 0
    entries: int = 0

    def spend(self, *, size: int = 0, entries: int = 0) -> None:
        self.size += size
        self.entries += entries
        if self.size > MAX_BYTES:
            raise ImageError(f"it unpacks to more than the limit of {MAX_BYTES / 2**30:g} GiB")
        if self.entries > MAX_ENTRIES:
            raise ImageError(f"it has more than the limit of {MAX_ENTRIES:,} files and folders")


class TarReader:
    """A tar file, which may be gzipped. ``tarfile`` reads through it, as it would load a header of any size."""

    def __init__(self, file: IO[bytes], budget: Budget) -> None:
        start = file.read(tarfile.BLOCKSIZE)
        file.seek(0)
        for magic, name in OTHER_COMPRESSIONS.items():
            if start.startswith(magic):
                raise ImageError(f"{name} compression is not supported; save it uncompressed or with gzip")

        self.is_compressed = start.startswith(GZIP)
        self._file = gzip.GzipFile(fileobj=file, mode="rb") if self.is_compressed else file
        self._budget = budget
        self._last_read = b""
        self.seek = self._file.seek
        self.seekable = self._file.seekable
        self.tell = self._file.tell
        self._tar = tarfile.TarFile(fileobj=cast("IO[bytes]", self))

    def read(self, size: int) -> bytes:
        if not 0 <= size <= MAX_METADATA_BYTES:
            raise tarfile.ReadError("a header is too large")
        self._last_read = self._file.read(size)
        return self._last_read

    def members(self) -> Iterator[tarfile.TarInfo]:
        """Yield the entries. Each is charged to the budget before its content is read."""
        end = 0
        for member in self._tar:
            if member.size < 0 or self._tar.offset <= end:
                raise tarfile.ReadError("an entry has a negative size")
            self._budget.spend(size=max(member.size, self._tar.offset - end), entries=1)  # it may be sparse
            end = self._tar.offset
            yield member

        if any(self._last_read):  # tarfile takes a damaged header for the end
            raise tarfile.ReadError("a header is invalid")
        self.read(MAX_METADATA_BYTES)  # gzip has its checksum after the padding

    def open(self, member: tarfile.TarInfo) -> IO[bytes]:
        content = self._tar.extractfile(member)
        assert content is not None
        return content

    def copy(self, member: tarfile.TarInfo, path: Path) -> None:
        with path.open("xb") as file:
            shutil.copyfileobj(self.open(member), file)


class ImageArchive:
    """The manifests and layers of an image, in a folder or a tar file that is open until ``stack`` closes.

    Seeking back in a gzipped file decompresses it again. So one pass keeps the small files in memory, and copies the
    others to the folder ``spool``, if there is one.
    """

    def __init__(self, source: Path, stack: ExitStack, spool: Path | None = None) -> None:
        self._source = source
        self._members: dict[str, tarfile.TarInfo] = {}
        self._copies: dict[tarfile.TarInfo, bytes | Path] = {}
        self._tar = None if source.is_dir() else TarReader(stack.enter_context(source.open("rb")), Budget())
        if self._tar is not None:
            self._scan(self._tar, spool)

    def _scan(self, tar: TarReader, spool: Path | None) -> None:
        free_bytes = MAX_METADATA_BYTES
        for number, member in enumerate(tar.members()):
            self._members[posixpath.normpath(member.name)] = member
            if not tar.is_compressed or not member.isreg():
                continue
            if member.size < free_bytes / 16:
                self._copies[member] = tar.open(member).read()
                free_bytes -= member.size
            elif spool is not None:
                tar.copy(member, spool / str(number))
                self._copies[member] = spool / str(number)

    def _find(self, name: str) -> tarfile.TarInfo | bytes | Path | None:
        if self._tar is None:
            path = locate(self._source, name)
            return path if path.is_file() else None

        for _ in range(MAX_LINKS):  # `docker save` links to a layer that occurs twice
            member = self._members.get(posixpath.normpath(name))
            if member is None:
                break
            if member.isreg():
                return self._copies.get(member, member)
            name = posixpath.join(posixpath.dirname(name), member.linkname) if member.issym() else member.linkname
        return None

    def has(self, name: str) -> bool:
        return self._find(name) is not None

    def open(self, name: str) -> IO[bytes]:
        found = self._find(name)
        if found is None:
            raise ImageError(f"it is truncated or incomplete: {name} is not in it; save it again")
        if isinstance(found, bytes):
            return io.BytesIO(found)
        if isinstance(found, Path):
            return found.open("rb")
        assert self._tar is not None
        return self._tar.open(found)

    def read_json(self, name: str) -> Any:
        with self.open(name) as file:
            return json.loads(file.read(MAX_METADATA_BYTES))
