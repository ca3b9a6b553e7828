"""Marks texts with unique words, and finds these in the files of a database and its search index."""

import re
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

from telegraft.impl.chat.store.database import SEARCH_SUFFIX
from telegraft.spec.chat.account_types import State

_MARKER = re.compile("zq[a-z0-9]{1,12}?qz")

_TREE_PAGES = (2, 5, 10, 13)
"""The first bytes of SQLite's interior and leaf pages."""

_LEAF_FLAG = 8


def marker(name: str) -> str:
    """Return a word by which a text is recognized in any file."""
    return f"zq{name}qz"


def markers_in(content: bytes) -> set[str]:
    return set(_MARKER.findall(content.decode("latin-1")))


def markers_in_database(file: bytes) -> set[str]:
    """Return the markers in a database file, except in the gap between a page's cell pointers and its cells.

    When SQLite rearranges a page, it may leave a copy of a row there, which ``secure_delete`` never overwrites. It
    stays until the database is scrubbed.
    """
    page_bytes = int.from_bytes(file[16:18])
    found: set[str] = set()
    for offset in range(0, len(file), page_bytes):
        page = file[offset : offset + page_bytes]
        first_cell = int.from_bytes(page[5:7]) if page[0] in _TREE_PAGES else 0
        found |= markers_in(page[first_cell:])
    return found


def markers_in_live_files(database: Path) -> set[str]:
    """Return the markers anywhere in an open database and its -wal file."""
    return markers_in(database.read_bytes() + Path(f"{database}-wal").read_bytes())


def leave_stale_copies(database: Path, word: str) -> None:
    """Put a word at both ends of each page's gap in a closed database. SQLite itself does so only in larger ones."""
    file = bytearray(database.read_bytes())
    page_bytes = int.from_bytes(file[16:18])
    for offset in range(0, len(file), page_bytes):
        if file[offset] not in _TREE_PAGES:
            continue
        header_bytes = 8 if file[offset] & _LEAF_FLAG else 12
        start = offset + header_bytes + 2 * int.from_bytes(file[offset + 3 : offset + 5])
        end = offset + int.from_bytes(file[offset + 5 : offset + 7])
        if end - start >= 2 * len(word):
            file[start : start + len(word)] = word.encode()
            file[end - len(word) : end] = word.encode()
    database.write_bytes(file)


def markers_in_state(state: State) -> set[str]:
    return set(_MARKER.findall(" ".join(message.text for chat in state.chat.chats for message in chat.messages)))


def markers_in_index(database: Path) -> set[str]:
    """Return the markers in the search index of a database and in its replacement. They store words compressed."""
    words = []
    with TemporaryDirectory(dir=database.parent.parent) as folder:
        files = database.parent.glob(f"{database.name}{SEARCH_SUFFIX}*")
        copies = [shutil.copyfile(file, Path(folder, file.name)) for file in files]
        for copy in copies:
            if copy.name.endswith(("-wal", "-journal")):
                continue
            with closing(sqlite3.connect(copy)) as index:
                if index.execute("SELECT 1 FROM sqlite_schema WHERE name = 'texts'").fetchall():
                    index.execute("CREATE VIRTUAL TABLE temp.terms USING fts5vocab(main, texts, row)")
                    words += [term for (term,) in index.execute("SELECT term FROM terms")]
    return set(_MARKER.findall(" ".join(words)))
