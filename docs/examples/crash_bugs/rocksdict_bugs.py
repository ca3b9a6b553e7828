"""rocksdict 0.3.29 fails to open once after a kill during an open, which rewrites its settings in place.

The failed attempt repairs that file, and no data is lost.
"""

import rocksdict
from crash import Crash, main


def connect() -> rocksdict.Rdict:
    return rocksdict.Rdict("data", rocksdict.Options())


def prepare() -> None:
    database = connect()
    for number in range(60):
        database[number] = "committed"
    database.close()


def read() -> str:
    return f"{len(list(connect().keys()))} of 60 keys"


main(prepare, connect, read, kill=Crash("write", "data/rocksdict-config.json"))
