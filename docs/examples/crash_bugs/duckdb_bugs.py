"""DuckDB 2.0.1 replaces its database with an empty one if one check for the existence of the file fails.

The same error from the `open` of that file does no lasting harm. An older bug in that check also led to a new database:
https://github.com/duckdb/duckdb/issues/3438
"""

from pathlib import Path

import duckdb
from crash import Crash, main


def connect() -> duckdb.DuckDBPyConnection:
    return duckdb.connect(Path("shop.duckdb").absolute())


def prepare() -> None:
    with connect() as connection:
        connection.execute("CREATE TABLE items AS SELECT * FROM range(60)")


def read() -> str:
    with connect() as connection:
        if not connection.execute("SHOW TABLES").fetchall():
            return "the database has no tables"
        return f"{len(connection.execute('SELECT * FROM items').fetchall())} of 60 rows"


main(prepare, connect, read, stat=Crash("stat,newfstatat:when=1", "shop.duckdb", error="EIO"))
