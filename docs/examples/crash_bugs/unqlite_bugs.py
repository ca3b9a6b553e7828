"""UnQLite (the Python package unqlite 1.2.0) cannot open its database if a power loss keeps only part of its journal.

A commit stores the number of pages in the journal's header before it syncs those pages. The script forces the state:
it stops the writer at that sync, and writes back only the first part of the journal. A kernel may do so by itself,
but we have not seen that happen.
"""

import ctypes
import os
from pathlib import Path

import unqlite
from crash import Crash, main

JOURNAL = "data_unqlite_journal"
WRITE_AND_WAIT = 1 | 2 | 4  # all flags of sync_file_range(2)


def store(letter: str) -> object:
    database = unqlite.UnQLite("data")
    database.update({f"key{number}": letter * 1000 for number in range(60)})
    database.commit()
    return database


def write_back_half(folder: Path) -> None:
    sync_file_range = ctypes.CDLL(None).sync_file_range
    sync_file_range.argtypes = [ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint]
    with (folder / JOURNAL).open() as journal:
        assert sync_file_range(journal.fileno(), 0, os.path.getsize(journal.name) // 2, WRITE_AND_WAIT) == 0
    with (folder / "unrelated").open("w") as unrelated:
        os.fsync(unrelated)  # makes ext4 save the journal's new size


def read() -> str:
    database = unqlite.UnQLite("data")
    return f"{sum(database[f'key{number}'] == b'o' * 1000 for number in range(60))} of 60 committed values"


power = Crash("fdatasync", JOURNAL, cut_after_s=0, before_cut=write_back_half)
main(lambda: store("o"), lambda: store("n"), read, power=power)
