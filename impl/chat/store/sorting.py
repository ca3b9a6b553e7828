"""Configures how SQLite sorts the keys of a new index."""

import sqlite3
from contextlib import suppress
from pathlib import Path


def sort_in(connection: sqlite3.Connection, folder: Path) -> None:
    """Make SQLite keep the temporary files for sorting in ``folder``.

    The system's temporary directory may be small, read-only or in memory. The setting applies to the whole process, and
    is ignored once the folder is gone.
    """
    connection.execute("PRAGMA temp_store = FILE")
    quoted = str(folder.absolute()).replace("'", "''")
    with suppress(UnicodeEncodeError):  # SQL cannot express a path that is not UTF-8
        connection.execute(f"PRAGMA temp_store_directory = '{quoted}'")
