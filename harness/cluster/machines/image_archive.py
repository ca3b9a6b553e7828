"""Reads the tar files and folders in which images are shipped, within limits."""

import hashlib
import io
import json
import posixpath
import re
import shutil
import tarfile
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, cast

from telegraft.harness.cluster.machines.confined_paths import MAX_LINKS, locate
from telegraft.harness.cluster.machines.image_compression import decompressed

MAX_BYTES = 8 * 2**30
MAX_ENTRIES = 200_000
"""The limits for all layers together, uncompressed, and again for the archive that holds them."""

MAX_METADATA_BYTES = 4 * 2**20
"""The limit for a JSON file or a tar header, which are read into memory."""

DIGEST = re.compile(r"sha256:[0-9a-f]{64}|sha512:[0-9a-f]{128}")
"""The digests that can be checked."""

HASHED_BYTES = 2**20  # at a time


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


def digest_in_name(name: str) -> str:
    """Return the digest that a file's name claims, as ``blobs/sha256/HEX`` and ``HEX.json`` do, or else ""."""
    path = posixpath.normpath(name)
    digest = path.removeprefix("blobs/").replace("/", ":") if path.startswith("blobs/") else path
    if path.endswith(".json"):
        digest = f"sha256:{path.removesuffix('.json')}"
    return digest if DIGEST.fullmatch(digest) else ""


def has_digest(file: IO[bytes], digest: str) -> bool:
    """Return whether the rest of a file has this digest."""
    algorithm, _, expected = digest.partition(":")
    found = hashlib.new(algorithm)
    budget = Budget()
    while chunk := file.read(HASHED_BYTES):
        budget.spend(size=len(chunk))
        found.update(chunk)
    return found.hexdigest() == expected


class TarReader:
    """A tar file, plain or compressed. ``tarfile`` reads through it, as it would load a header of any size."""

    def __init__(self, file: IO[bytes], budget: Budget) -> None:
        self._file = decompressed(file)
        self.is_compressed = self._file is not file
        self._budget = budget
        self._last_read = b""
        self._header_bytes_left: int | None = MAX_METADATA_BYTES  # None while content is read
        self.seek = self._file.seek
        self.seekable = self._file.seekable
        self.tell = self._file.tell
        self._tar = tarfile.TarFile(fileobj=cast("IO[bytes]", self))

    def read(self, size: int) -> bytes:
        if self._header_bytes_left is not None:  # tarfile reads a large header in pieces
            self._header_bytes_left -= size
            if size < 0 or self._header_bytes_left < 0:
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
            self._header_bytes_left = None
            yield member
            self._header_bytes_left = MAX_METADATA_BYTES

        self._header_bytes_left = None
        if any(self._last_read):  # tarfile takes a damaged header for the end
            raise tarfile.ReadError("a header is invalid")
        self.read(MAX_METADATA_BYTES)  # a compressed file has its checksum after the padding

    def open(self, member: tarfile.TarInfo) -> IO[bytes]:
        content = self._tar.extractfile(member)
        assert content is not None
        return content

    def copy(self, member: tarfile.TarInfo, path: Path) -> None:
        with path.open("xb") as file:
            shutil.copyfileobj(self.open(member), file)


class ImageArchive:
    """The manifests and layers of an image, in a folder or a tar file that is open until ``stack`` closes.

    Seeking back in a compressed file decompresses it again. So one pass keeps the small files in memory, and copies the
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

    @property
    def is_compressed(self) -> bool:
        return self._tar is not None and self._tar.is_compressed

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
            if (digest := digest_in_name(name)) and not has_digest(file, digest):
                raise ImageError(f"{name} is damaged: its content does not have the digest in its name; save it again")
            file.seek(0)
            return json.loads(file.read(MAX_METADATA_BYTES))
