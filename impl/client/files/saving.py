"""Saves a download in a folder, under a name that is safe on every common file system."""

import os
import re
import secrets
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from pathlib import Path

lazy from telegraft.impl.chat.text import MAX_EXTENSION_CHARACTERS, MAX_FILE_NAME_BYTES, UNNAMED_FILE, clean_file_name

MAX_NUMBERED_COPIES = 100
"""Further files of one name get a random mark, so that finding a free name takes bounded time."""

_RESERVED = re.compile(r'[<>:"|?*]')
_DEVICE = re.compile(r"(con|prn|aux|nul|conin\$|conout\$|(com|lpt)[0-9\xb9\xb2\xb3]) *(\.|$)", re.IGNORECASE)


def safe_name(name: str) -> str:
    """Return a name that is not a path, a hidden file, a command-line option or a Windows device."""
    name = _RESERVED.sub("_", clean_file_name(name))
    name = name.rstrip(". ") or UNNAMED_FILE  # Windows ignores these characters
    if name.startswith((".", "-")) or _DEVICE.match(name):
        name = "_" + name
    return _marked(name, "")


def _marked(name: str, mark: str) -> str:
    """Insert a mark before a name's extension, and shorten the name as needed."""
    stem, extension = os.path.splitext(name)
    if len(extension) > MAX_EXTENSION_CHARACTERS + 1:
        stem = name
        extension = ""
    ending = mark + extension
    stem = stem.encode()[: MAX_FILE_NAME_BYTES - len(ending.encode())].decode(errors="ignore")
    return (stem + ending).rstrip(". ")


def _candidates(name: str) -> Iterator[str]:
    yield name
    for number in range(1, MAX_NUMBERED_COPIES + 1):
        yield _marked(name, f" ({number})")
    yield _marked(name, f" ({secrets.token_hex(8)})")


async def save(pieces: AsyncIterator[bytes], name: str, folder: Path) -> Path:
    """Write a new file, which gets its name only when it is complete, and return its path."""
    first = await anext(pieces, b"")  # a download that still waits for its turn needs no descriptor
    folder.mkdir(parents=True, exist_ok=True)  # noqa: ASYNC240 (``SyncClient`` runs this too)
    temporary = folder / f".telegraft-{secrets.token_hex(8)}.part"
    try:
        with temporary.open("xb") as file:
            file.write(first)
            async for piece in pieces:
                file.write(piece)

        for candidate in _candidates(safe_name(name)):
            with suppress(FileExistsError):
                _publish(temporary, folder / candidate)
                return folder / candidate
        raise FileExistsError(f"{folder} has no free name for {name!r}")
    finally:
        temporary.unlink(missing_ok=True)


def _publish(temporary: Path, path: Path) -> None:
    """Give a file another name. Raises ``FileExistsError`` if anything has that name, even a dangling symlink."""
    try:
        os.link(temporary, path)
    except FileExistsError:
        raise
    except OSError:  # the file system has no hard links
        path.touch(exist_ok=False)
        try:
            temporary.replace(path)
        except OSError:
            path.unlink()
            raise
