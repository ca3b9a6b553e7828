"""Registers in SQLite. The variables JOURNAL and SYNC set its pragmas, and FILLER_MB adds data that never changes."""

import os
import sqlite3

from host import padded, serve

FILLER_MB = int(os.environ.get("FILLER_MB", "0"))

connection = sqlite3.connect("data", isolation_level=None, check_same_thread=False)
if FILLER_MB:
    connection.execute("PRAGMA page_size = 65536")  # fewer calls to trace at the first start
    connection.execute("CREATE TABLE IF NOT EXISTS filler AS SELECT randomblob(?)", [FILLER_MB * 1_000_000])
connection.executescript(f"""
    PRAGMA journal_mode = {os.environ.get("JOURNAL", "WAL")};
    PRAGMA synchronous = {os.environ.get("SYNC", "FULL")};
    CREATE TABLE IF NOT EXISTS registers (name TEXT PRIMARY KEY, number TEXT);
""")


def write(key: str, value: int) -> None:
    connection.execute("REPLACE INTO registers VALUES (?, ?)", [key, padded(value)])


def read(key: str) -> int | None:
    row = connection.execute("SELECT number FROM registers WHERE name = ?", [key]).fetchone()
    return int(row[0]) if row else None


def compact() -> None:
    if not FILLER_MB:
        connection.execute("VACUUM")
    connection.executescript("PRAGMA wal_checkpoint(TRUNCATE)")


serve(write, read, compact)
