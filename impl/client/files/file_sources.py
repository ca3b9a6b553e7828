"""Opens the files that a program passes to ``send``, and reads them one chunk at a time."""

import io
import os
import stat
import threading
from collections.abc import Iterable, Mapping
from contextlib import ExitStack
from inspect import iscoroutinefunction
from itertools import islice
from typing import IO, Protocol, TypeAlias, runtime_checkable

from telegraft.impl.chat.commands import CHUNK_BYTES, MAX_FILES
from telegraft.impl.client.errors import Unsendable
from telegraft.impl.client.forks import ProcessLocal
lazy from telegraft.impl.chat.text import clean_file_name


@runtime_checkable
class AsyncFile(Protocol):
    """A file from ``trio.open_file`` or ``anyio.open_file``."""

    @property
    def wrapped(self) -> IO[bytes]: ...


OpenFile: TypeAlias = IO[bytes] | AsyncFile

FileSource: TypeAlias = str | os.PathLike[str] | OpenFile | tuple[str, bytes | bytearray | memoryview | OpenFile]
"""A file to send: a path, an open binary file, or a name with bytes or an open binary file."""

_EXPECTED = "a path, an open binary file, or (name, bytes or binary file)"
_PASS_BYTES = "read it first, and pass (name, bytes)"

_seek_lock = ProcessLocal(threading.RLock)  # several threads may send the same open file


def listed(files: Iterable[FileSource]) -> list[FileSource]:
    """Return the argument ``files`` as a list. Raises ``TypeError`` or ``Unsendable``."""
    if isinstance(files, Mapping):
        raise TypeError("files takes a list; pass files.items() for a mapping from names to contents")
    if isinstance(files, str | bytes | os.PathLike) or hasattr(files, "read") or _is_named_content(files):
        raise TypeError("files takes a list; pass [file] for one")
    sources = list(islice(files, MAX_FILES + 1))
    if len(sources) > MAX_FILES:
        raise Unsendable(f"a message can have at most {MAX_FILES} files: send several messages")
    return sources


def _is_named_content(source: object) -> bool:
    match source:
        case tuple([str(), content]):
            return isinstance(content, bytes | bytearray | memoryview) or hasattr(content, "read")
    return False


def open_source(source: FileSource, stack: ExitStack) -> ChunkReader:
    """Open a file until ``stack`` closes. Raises ``OSError``, ``TypeError`` or ``Unsendable``."""
    if isinstance(source, str | os.PathLike):
        path = os.fsdecode(source)
        _check_regular(path, os.stat(path))  # first, because opening a pipe blocks
        return ChunkReader(path, stack.enter_context(open(path, "rb")))

    if isinstance(source, tuple):
        if not _is_named_content(source):
            kinds = ", ".join(type(part).__name__ for part in source)
            raise TypeError(f"a file must be {_EXPECTED}, not ({kinds})")
        name, content = source
        if isinstance(content, bytes | bytearray | memoryview):
            content = io.BytesIO(bytes(content))
        return ChunkReader(name, content)

    if not hasattr(source, "read"):
        raise TypeError(f"a file must be {_EXPECTED}, not {type(source).__name__}")
    own_name = getattr(source, "name", "")  # may be a descriptor
    return ChunkReader(os.fsdecode(own_name) if isinstance(own_name, str | bytes | os.PathLike) else "", source)


def _check_regular(name: str, status: os.stat_result) -> None:
    if stat.S_ISDIR(status.st_mode):
        raise Unsendable(f"{name!r} is a folder: send its files, or an archive of it")
    if not stat.S_ISREG(status.st_mode):
        raise Unsendable(f"{name!r} is a pipe or a device, whose size is unknown: {_PASS_BYTES}")


class ChunkReader:
    """Reads a whole file, whatever its position, so that a repeated send has the same content."""

    def __init__(self, name: str, file: OpenFile) -> None:
        self.name = clean_file_name(name)
        if isinstance(file, AsyncFile):
            file = file.wrapped
        if iscoroutinefunction(file.read):
            raise Unsendable(f"{self.name!r} can only be read asynchronously: pass its path, or {_PASS_BYTES}")
        self._file = file

        try:
            is_binary = isinstance(file.read(0), bytes)
        except ValueError:  # it is closed, or open only for writing
            is_binary = False
        if not is_binary:
            raise Unsendable(f"{self.name!r} is not open for reading in binary mode: open it with 'rb'")
        if status := self._status():
            _check_regular(self.name, status)

        try:
            with _seek_lock.get():
                file.seek(0, os.SEEK_END)
                self.size = file.tell()
        except OSError, AttributeError:
            raise Unsendable(f"{self.name!r} is not seekable, so its size is unknown: {_PASS_BYTES}") from None
        self._first_version = self._version()

    def _status(self) -> os.stat_result | None:
        try:
            return os.fstat(self._file.fileno())
        except OSError, AttributeError:  # it has no descriptor
            return None

    def _version(self) -> tuple[int, int] | None:
        status = self._status()
        return None if status is None else (status.st_size, status.st_mtime_ns)

    def read(self, number: int) -> bytes:
        """Return a chunk. Raises ``OSError``, or ``Unsendable`` if the file has changed."""
        offset = number * CHUNK_BYTES
        length = min(CHUNK_BYTES, self.size - offset)
        data = b""
        with _seek_lock.get():
            self._file.seek(offset)
            while len(data) < length and (piece := self._file.read(length - len(data))):
                data += piece
            has_grown = offset + length == self.size and self._file.read(1)

        if len(data) != length or has_grown or self._version() != self._first_version:
            raise Unsendable(f"{self.name!r} changed while it was being sent, so nothing was posted: {_PASS_BYTES}")
        return data
