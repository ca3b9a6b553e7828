"""Ladybug 0.22.0 returns wrong values if the power fails before a checkpoint has synced the data file."""

import ladybug
from crash import Crash, main


def connect() -> ladybug.Connection:
    return ladybug.Connection(ladybug.Database("graph", buffer_pool_size=128 << 20, max_db_size=1 << 30))


def store(connection: ladybug.Connection, numbers: range) -> ladybug.Connection:
    for number in numbers:
        connection.execute("CREATE (:Item {number: $number, label: $label})", {"number": number, "label": str(number)})
    connection.execute("CHECKPOINT")
    return connection


def prepare() -> None:
    connection = connect()
    connection.execute("CREATE NODE TABLE Item (number INT64 PRIMARY KEY, label STRING)")
    store(connection, range(30))


def write() -> object:
    return store(connect(), range(30, 60))


def read() -> str:
    rows = connect().execute("MATCH (item:Item) RETURN item.number").get_all()
    return f"{len(rows)} of 60 rows, with a sum of {sum(row[0] for row in rows)}; expected {sum(range(60))}"


main(prepare, write, read, power=Crash("fsync,fdatasync", "graph", cut_after_s=0))
