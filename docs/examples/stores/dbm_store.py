"""Sets in Python's `dbm.dumb`, the fallback of `shelve`. Each number is a key of its own."""

import dbm.dumb

from host import serve

store = dbm.dumb.open("store")  # noqa: SIM115 (it stays open until the host is killed)


def add(key: str, value: int) -> None:
    store[f"{key}/{value}"] = ""


def read(key: str) -> list[int]:
    entries = (name.decode().rsplit("/", 1) for name in store)
    return [int(value) for owner, value in entries if owner == key]


serve(add, read, store.sync, every=20)
