"""Simulates a power loss for SQLite's files, which are real. What is lost depends on ``PRAGMA synchronous``.

- ``FULL`` and ``EXTRA``: every commit is synced, so nothing is lost.
- ``NORMAL``: a -wal file is synced only before a checkpoint copies its pages into the database. So the transactions
  after the last one with a copied page can be lost.
- ``OFF``: nothing is synced. Any page that was written with this setting can be lost, which may corrupt the database.
"""

import os
import sqlite3
import struct
from pathlib import Path
from random import Random

from telegraft.impl.chat.store.snapshots import NEW_SUFFIX

WAL_HEADER_BYTES = 32
FRAME_HEADER_BYTES = 24
BLOCK_BYTES = 4096

OFF = 0
NORMAL = 1


class DatabaseFiles:
    """Tracks how durable the databases of one machine are. They are known by name, because their folder changes."""

    def __init__(self) -> None:
        self._synchronous: dict[str, int] = {}
        self._last_synced: dict[str, bytes] = {}  # the content of each database when its syncs were turned off

    def record_setting(self, connection: sqlite3.Connection) -> None:
        """Treat a connection's database according to its ``synchronous`` setting from now on."""
        ((_, _, path), *_) = sqlite3.Connection.execute(connection, "PRAGMA database_list")
        if not path or path.endswith(NEW_SUFFIX):
            return  # the node itself syncs or discards a database that it builds

        file = Path(path)
        ((level,),) = sqlite3.Connection.execute(connection, "PRAGMA synchronous")
        self._synchronous[file.name] = level
        if level == OFF:
            self._last_synced[file.name] = file.read_bytes()
        else:
            self._last_synced.pop(file.name, None)

    def lose_power(self, folder: Path, random: Random) -> None:
        """Undo a random part of the unsynced writes to the databases in a folder."""
        for file in sorted(folder.glob("*-wal")):
            database = file.with_name(file.name.removesuffix("-wal"))
            level = self._synchronous.get(database.name, NORMAL)
            if level > NORMAL:
                continue
            wal = file.read_bytes()
            synced = _synced_bytes(wal, database.read_bytes()) if level == NORMAL else 0
            os.truncate(file, random.choice((synced, random.randint(synced, len(wal)), len(wal))))

        for name, content in self._last_synced.items():
            if (folder / name).exists():
                _revert_blocks(folder / name, content, random)
        self._last_synced.clear()


def _revert_blocks(file: Path, synced: bytes, random: Random) -> None:
    """Give none, some or all blocks of a file their synced content. Blocks that had none become zeros."""
    share = random.choice((0, 0.5, 1))
    with file.open("r+b") as stream:
        for offset in range(0, file.stat().st_size, BLOCK_BYTES):
            if random.random() < share:
                stream.seek(offset)
                stream.write(synced[offset : offset + BLOCK_BYTES].ljust(BLOCK_BYTES, b"\0"))


def _synced_bytes(wal: bytes, database: bytes) -> int:
    """Return the length of the part of a -wal file that must have been synced.

    SQLite syncs a transaction before it copies any of its pages into the database.
    """
    page_bytes = int.from_bytes(wal[8:12])  # the page size field of the file's header
    frame_bytes = FRAME_HEADER_BYTES + page_bytes

    synced = 0
    has_copied_page = False
    for frame_end in range(WAL_HEADER_BYTES + frame_bytes, len(wal) + 1, frame_bytes):
        page_number, is_commit = struct.unpack_from(">II", wal, frame_end - frame_bytes)
        content = wal[frame_end - page_bytes : frame_end]
        page_offset = (page_number - 1) * page_bytes
        if database.startswith(content, page_offset):
            has_copied_page = True
        if has_copied_page and is_commit:
            synced = frame_end
            has_copied_page = False
    return synced
