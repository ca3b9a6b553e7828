"""The LevelDB in plyvel 1.5.1 deletes synced data if one call fails while it opens, and reports no error.

If it cannot open its log (`log`), it continues without the log and deletes it. `paranoid_checks`, which is off by
default, prevents that. If `access` fails for `CURRENT` (`current`), it creates a new database and deletes the old
tables. Only `create_if_missing=False` prevents that.
"""

import plyvel
from crash import Crash, main


def connect() -> plyvel.DB:
    return plyvel.DB("data", create_if_missing=True)


def prepare() -> None:
    database = connect()
    for number in range(60):
        database.put(b"%d" % number, b"committed", sync=True)
        if number == 39:
            database.compact_range()  # moves 40 keys from the log to a table


def read() -> str:
    return f"{sum(1 for _ in connect())} of 60 keys"


main(
    prepare,
    connect,
    read,
    log=Crash("openat:when=1", "data/*.log", error="EMFILE"),
    current=Crash("access:when=1", "data/CURRENT", error="EIO"),
)
