"""Registers in TinyDB's JSON file."""

from host import padded, serve
from tinydb import TinyDB, where

database = TinyDB("db.json")


def write(key: str, value: int) -> None:
    database.upsert({"key": key, "value": padded(value)}, where("key") == key)


def read(key: str) -> int | None:
    rows = database.search(where("key") == key)
    return int(rows[0]["value"]) if rows else None


serve(write, read)
