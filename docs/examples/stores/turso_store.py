"""Sets in Turso. The variable JOURNAL is its journal mode."""

import os

import turso
from host import padded, serve

connection = turso.connect("data", isolation_level=None)
connection.execute(f"PRAGMA journal_mode = {os.environ.get('JOURNAL', 'mvcc')}").fetchall()
connection.execute("PRAGMA synchronous = FULL")
connection.execute("CREATE TABLE IF NOT EXISTS elements (owner TEXT, number TEXT)")


def add(key: str, value: int) -> None:
    connection.execute("INSERT INTO elements VALUES (?, ?)", [key, padded(value)])


def read(key: str) -> list[int]:
    rows = connection.execute("SELECT number FROM elements WHERE owner = ?", [key]).fetchall()
    return [int(row[0]) for row in rows]


serve(add, read, lambda: connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall())
