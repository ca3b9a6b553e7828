"""The rows of a custom state machine, as one command or query works with them.

Theory of operation
-------------------
A row is a key and a value: JSON, kept as the text that the state machine's process has written. The rows are a table in
the chat's database, so transactions, snapshots, digests and backups cover them, too.

A request beyond a limit is not carried out, and the whole command is refused in the end (``refusal``). That depends on
the command and the rows alone, so it is the same at all replicas.
"""

from __future__ import annotations

import hashlib
import sqlite3
from itertools import islice, takewhile
from typing import Final

MAX_KEY_BYTES: Final = 1024
"""Limit for a key in UTF-8: the database compares whole keys."""

MAX_VALUE_BYTES: Final = 64 * 1024
"""Limit for a value as JSON: as long as the body of a request."""

ROWS_AT_ONCE: Final = 100
"""Rows in the answer to one scan: 6.5 MB of the longest values."""

DIGEST_BYTES: Final = 8
"""The length of the digest of a command's effects. It can be short: nobody gains anything by a collision."""


class Rows:
    """The table, for one command or query."""

    def __init__(self, connection: sqlite3.Connection, *, may_change: bool) -> None:
        self._connection = connection
        self._may_change = may_change
        self._effects = hashlib.blake2b(digest_size=DIGEST_BYTES)
        self.refusal = ""
        """The reason to refuse the command, whatever the process replies; empty if there is none."""

    def get(self, key: str) -> str | None:
        """The value of a row."""
        row = self._connection.execute("SELECT value FROM custom_rows WHERE key = ?", (key,)).fetchone()
        return None if row is None else row[0]

    def scan(self, prefix: str, after: str | None) -> list[tuple[str, str]]:
        """The first rows whose keys begin with ``prefix`` and are greater than ``after``, in the order of their keys:
        that of the code points in them. An empty list: there are no more."""
        is_begin = after is None or after < prefix
        select = f"SELECT key, value FROM custom_rows WHERE key {'>=' if is_begin else '>'} ? ORDER BY key"
        rows = self._connection.execute(select, (prefix if is_begin else after,))
        return list(islice(takewhile(lambda row: row[0].startswith(prefix), rows), ROWS_AT_ONCE))

    def put(self, key: str, value: str) -> None:
        """Make a row, or give it another value."""
        if len(key.encode()) > MAX_KEY_BYTES:
            self._refuse(f"a key may have {MAX_KEY_BYTES:,} bytes")
        elif len(value.encode()) > MAX_VALUE_BYTES:
            self._refuse(f"the value of {key[:64]!r} may have {MAX_VALUE_BYTES:,} bytes")
        elif self._changes("put", key, value):
            self._connection.execute("INSERT OR REPLACE INTO custom_rows (key, value) VALUES (?, ?)", (key, value))

    def delete(self, key: str) -> None:
        """Delete a row, if it is there."""
        if self._changes("delete", key, ""):
            self._connection.execute("DELETE FROM custom_rows WHERE key = ?", (key,))

    def digest(self, outcome: str) -> str:
        """The digest of all changes in their order, and of the command's outcome: in hex."""
        self._note(outcome)
        return self._effects.hexdigest()

    def _changes(self, *change: str) -> bool:
        """Record a change. False if none is allowed."""
        if not self._may_change:
            self._refuse("a query changes nothing: send a command")
            return False
        for part in change:
            self._note(part)
        return True

    def _note(self, text: str) -> None:
        data = text.encode()
        self._effects.update(b"%d:%b" % (len(data), data))

    def _refuse(self, why: str) -> None:
        self.refusal = self.refusal or why
