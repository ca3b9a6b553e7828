"""Registers in RocksDB. SYNC=off selects its default, unsynced writes."""

import os

from host import padded, serve
from rocksdict import Options, Rdict, WriteOptions

frequent_compactions = Options()
frequent_compactions.set_write_buffer_size(64 << 10)
frequent_compactions.set_level_zero_file_num_compaction_trigger(2)
database = Rdict("data", frequent_compactions)

durability = WriteOptions()
durability.sync = os.getenv("SYNC") != "off"


def write(key: str, value: int) -> None:
    database.put(key, padded(value), durability)


def read(key: str) -> int | None:
    stored = database.get(key)
    return int(stored) if stored else None


serve(write, read, is_thread_safe=True)
