"""Sets in ZODB's FileStorage."""

import ZODB
from host import serve

database = ZODB.DB("Data.fs")


def add(key: str, value: int) -> None:
    with database.transaction() as connection:
        sets = connection.root()
        sets[key] = [*sets.get(key, []), value]


def read(key: str) -> list[int]:
    with database.transaction() as connection:
        return connection.root().get(key, [])


serve(add, read, database.pack)
