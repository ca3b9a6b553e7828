"""Simulates a power loss and the free space for SQLite's files, which are real.

With ``synchronous=NORMAL``, SQLite syncs a -wal file only before a checkpoint copies its pages into the database. So
the transactions after the last one with a copied page can be lost.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

WAL_HEADER_BYTES = 32
FRAME_HEADER_BYTES = 24

PLENTY_BYTES = 2**40


def simulated_free_space(free_bytes: Callable[[], int] = lambda: PLENTY_BYTES) -> AbstractContextManager[object]:
    """During the block, hide the machine's free space, on which indexing and exports would depend."""
    return patch("shutil.disk_usage", lambda _: SimpleNamespace(free=free_bytes()))


def lose_unsynced_commits(folder: Path, random: Random) -> None:
    """Cut a random part of the unsynced tail off each -wal file in a folder."""
    for file in sorted(folder.glob("*-wal")):
        wal = file.read_bytes()
        database = file.with_name(file.name.removesuffix("-wal")).read_bytes()
        synced = _synced_bytes(wal, database)
        os.truncate(file, random.choice((synced, random.randint(synced, len(wal)), len(wal))))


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
