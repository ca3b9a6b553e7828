"""Turso (pyturso 0.8.4) with MVCC cannot open a database after a kill between the two truncations of a checkpoint."""

import turso
from crash import Crash, main


def prepare() -> None:
    connection = turso.connect("data", isolation_level=None)
    connection.execute("PRAGMA journal_mode = mvcc").fetchall()
    connection.execute("CREATE TABLE items (number INTEGER)")
    connection.close()


def write() -> object:
    connection = turso.connect("data", isolation_level=None)
    for number in range(60):
        connection.execute("INSERT INTO items VALUES (?)", [number])
    connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
    return connection


def read() -> str:
    rows = turso.connect("data").execute("SELECT * FROM items").fetchall()
    return f"{len(rows)} of 60 rows"


# The first truncation belongs to the opening.
main(prepare, write, read, kill=Crash("ftruncate:when=2", "data-wal"))
