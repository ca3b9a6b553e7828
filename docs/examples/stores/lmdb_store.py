"""Registers in LMDB. SYNC=off turns its syncs off, and WRITEMAP=on makes it write through its mapping."""

import os

import lmdb
from host import padded, serve

database = lmdb.open("data", 256 << 20, sync=os.getenv("SYNC") != "off", writemap=os.getenv("WRITEMAP") == "on")


def write(key: str, value: int) -> None:
    with database.begin(write=True) as transaction:
        transaction.put(key.encode(), padded(value).encode())


def read(key: str) -> int | None:
    with database.begin() as transaction:
        stored = transaction.get(key.encode())
    return int(stored) if stored else None


serve(write, read, is_thread_safe=True)
