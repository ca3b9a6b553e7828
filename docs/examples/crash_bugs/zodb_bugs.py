"""ZODB 6.4 opens as an empty database after a kill in `pack`, or a power loss after it."""

import ZODB
from crash import JOURNAL_COMMIT_S, Crash, main


def prepare() -> None:
    database = ZODB.DB("Data.fs")
    for number in range(60):
        with database.transaction() as connection:
            connection.root()[number] = "committed"
    database.close()


def write() -> None:
    database = ZODB.DB("Data.fs")
    database.pack()
    database.close()


def read() -> str:
    with ZODB.DB("Data.fs").transaction() as connection:
        return f"{len(connection.root())} of 60 entries"


main(prepare, write, read, kill=Crash("/^rename", "Data.fs.pack"), power=Crash(cut_after_s=JOURNAL_COMMIT_S))
