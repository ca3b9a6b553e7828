"""Serves sets of numbers from a storage engine: ``python engine_server.py PORT ENGINE``.

A request is a line of JSON, [key] to read or [key, number] to add. LMDB and LevelDB are the system's shared libraries.
"""

import ctypes
import ctypes.util
import json
import os
import socketserver
import sqlite3
import sys
import threading
from ctypes import byref, c_char_p, c_size_t, c_void_p
from functools import partial

MDB_NOSYNC = 0x10000
MDB_WRITEMAP = 0x80000
MDB_NOTFOUND = -30798


class SQLite:
    def __init__(self, journal, synchronous):
        self.database = sqlite3.connect("sets.db", isolation_level=None, check_same_thread=False)
        self.database.execute(f"PRAGMA synchronous = {synchronous}")
        self.database.execute(f"PRAGMA journal_mode = {journal}")
        self.database.execute("CREATE TABLE IF NOT EXISTS sets (key TEXT PRIMARY KEY, value BLOB)")

    def get(self, key):
        row = self.database.execute("SELECT value FROM sets WHERE key = ?", [key]).fetchone()
        return row[0] if row else b""

    def put(self, key, value):
        self.database.execute("REPLACE INTO sets VALUES (?, ?)", [key, value])


class Value(ctypes.Structure):
    _fields_ = (("size", c_size_t), ("data", c_void_p))

    @classmethod
    def of(cls, data):
        return byref(cls(len(data), ctypes.cast(data, c_void_p)))


class LMDB:
    def __init__(self, flags):
        self.library = ctypes.CDLL(ctypes.util.find_library("lmdb"))
        self.environment = c_void_p()
        assert self.library.mdb_env_create(byref(self.environment)) == 0
        assert self.library.mdb_env_set_mapsize(self.environment, c_size_t(16 << 20)) == 0
        assert self.library.mdb_env_open(self.environment, b".", flags, 0o600) == 0

    def begin(self):
        transaction = c_void_p()
        table = ctypes.c_uint()
        assert self.library.mdb_txn_begin(self.environment, None, 0, byref(transaction)) == 0
        assert self.library.mdb_dbi_open(transaction, None, 0, byref(table)) == 0
        return transaction, table

    def get(self, key):
        transaction, table = self.begin()
        found = Value()
        assert self.library.mdb_get(transaction, table, Value.of(key), byref(found)) in (0, MDB_NOTFOUND)
        value = ctypes.string_at(found.data, found.size)
        self.library.mdb_txn_abort(transaction)
        return value

    def put(self, key, value):
        transaction, table = self.begin()
        assert self.library.mdb_put(transaction, table, Value.of(key), Value.of(value), 0) == 0
        assert self.library.mdb_txn_commit(transaction) == 0


class LevelDB:
    def __init__(self, syncs):
        self.library = ctypes.CDLL(ctypes.util.find_library("leveldb"))
        options = self.call("options_create")
        self.call("options_set_create_if_missing", options, 1)
        self.database = self.checked("open", options, b"sets")
        self.reading = self.call("readoptions_create")
        self.writing = self.call("writeoptions_create")
        self.call("writeoptions_set_sync", self.writing, syncs)

    def call(self, name, *arguments):
        function = getattr(self.library, f"leveldb_{name}")
        function.restype = c_void_p
        return c_void_p(function(*arguments))

    def checked(self, name, *arguments):
        error = c_char_p()
        result = self.call(name, *arguments, byref(error))
        assert not error.value, error.value
        return result

    def get(self, key):
        size = c_size_t()
        found = self.checked("get", self.database, self.reading, key, c_size_t(len(key)), byref(size))
        value = ctypes.string_at(found, size.value)
        self.call("free", found)
        return value

    def put(self, key, value):
        self.checked("put", self.database, self.writing, key, c_size_t(len(key)), value, c_size_t(len(value)))


class Journal:
    """An append-only file, with one of the classic mistakes or none."""

    def __init__(self, mistake="", path="journal"):
        self.mistake = mistake
        self.file = os.open(path, os.O_CREAT | os.O_RDWR | os.O_APPEND)
        os.fsync(os.open(os.path.dirname(path) or ".", os.O_RDONLY))
        with open(path, "rb") as lines:
            self.values = dict(line.rstrip(b"\n").split(b"\t") for line in lines)

    def get(self, key):
        return self.values.get(key, b"")

    def put(self, key, value):
        os.write(self.file, b"%s\t%s\n" % (key, value))
        self.values[key] = value
        if self.mistake == "replies-first":
            return
        try:
            os.fsync(self.file)
        except OSError:
            if self.mistake != "ignores-errors":
                os._exit(1)

    def after_reply(self):
        if self.mistake == "replies-first":
            os.fsync(self.file)


def with_directory_sync(engine, *arguments):
    """LMDB leaves the names of its files to the application, and LevelDB that of its directory."""
    opened = engine(*arguments)
    os.fsync(os.open(".", os.O_RDONLY))
    return opened


ENGINES = {
    "sqlite-wal-full": partial(SQLite, "WAL", "FULL"),
    "sqlite-delete-extra": partial(SQLite, "DELETE", "EXTRA"),
    "sqlite-wal-normal": partial(SQLite, "WAL", "NORMAL"),
    "sqlite-wal-off": partial(SQLite, "WAL", "OFF"),
    "lmdb": partial(with_directory_sync, LMDB, 0),
    "lmdb-writemap": partial(with_directory_sync, LMDB, MDB_WRITEMAP),
    "lmdb-nosync": partial(with_directory_sync, LMDB, MDB_NOSYNC),
    "leveldb-sync": partial(with_directory_sync, LevelDB, 1),
    "leveldb": partial(with_directory_sync, LevelDB, 0),
    "lmdb-alone": partial(LMDB, 0),
    "leveldb-sync-alone": partial(LevelDB, 1),
    "journal": Journal,
    "journal-replies-first": partial(Journal, "replies-first"),
    "journal-ignores-errors": partial(Journal, "ignores-errors"),
    "journal-outside": partial(Journal, path="../journal"),
}


def main(port, name):
    engine = ENGINES[name]()
    lock = threading.Lock()

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            for line in self.rfile:
                key, *added = json.loads(line)
                with lock:
                    self.answer(key.encode(), added)

        def answer(self, key, added):
            numbers = json.loads(engine.get(key) or "[]")
            if added:
                engine.put(key, json.dumps(numbers + added).encode())
            self.wfile.write(json.dumps(None if added else numbers).encode() + b"\n")
            if added and isinstance(engine, Journal):
                engine.after_reply()

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address = True
        request_queue_size = 64

    Server(("127.0.0.1", port), Handler).serve_forever()


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2])
