"""The key-value rows of a state-machine plug-in.

Values are JSON, stored exactly as the plug-in wrote them. The rows are a table in the chat's database, so transactions,
snapshots, digests and backups include them. A request that exceeds a limit is skipped and causes the whole command to
be rejected (``refusal``), identically on all replicas.
"""

import hashlib
import sqlite3
from itertools import islice, takewhile
from typing import Final

MAX_KEY_BYTES: Final = 1024
"""Limit for a key in UTF-8: the database compares whole keys."""

MAX_VALUE_BYTES: Final = 64 * 1024
"""Limit for a JSON value; equal to the limit for a request body."""

ROWS_PER_SCAN: Final = 100
"""Rows per scan response: at most about 6.5 MB."""

DIGEST_BYTES: Final = 8
"""Size of the digest of a command's effects. Short, because a collision gains an attacker nothing."""


class Rows:
    """Reads and writes the plug-in's key-value rows for one command or query, and enforces their size limits."""

    def __init__(self, connection: sqlite3.Connection, *, may_change: bool) -> None:
        self._connection = connection
        self._may_change = may_change
        self._effects = hashlib.blake2b(digest_size=DIGEST_BYTES)
        self.refusal = ""
        """The reason to refuse the command, whatever the process replies; empty if there is none. It goes into a stored
        response, so the texts must not change."""

    def get(self, key: str) -> str | None:
        """Return a row's value, or None if there is no such row."""
        row = self._connection.execute("SELECT value FROM custom_rows WHERE key = ?", (key,)).fetchone()
        return None if row is None else row[0]

    def scan(self, prefix: str, after: str | None) -> list[tuple[str, str]]:
        """Return the next page of rows whose keys start with ``prefix`` and follow ``after``, in code point order."""
        from_prefix = after is None or after < prefix
        select = f"SELECT key, value FROM custom_rows WHERE key {'>=' if from_prefix else '>'} ? ORDER BY key"
        rows = self._connection.execute(select, (prefix if from_prefix else after,))
        return list(islice(takewhile(lambda row: row[0].startswith(prefix), rows), ROWS_PER_SCAN))

    def put(self, key: str, value: str) -> None:
        """Insert or replace a row."""
        if len(key.encode()) > MAX_KEY_BYTES:
            self._refuse(f"a key may have {MAX_KEY_BYTES:,} bytes")
        elif len(value.encode()) > MAX_VALUE_BYTES:
            self._refuse(f"the value of {key[:64]!r} may have {MAX_VALUE_BYTES:,} bytes")
        elif self._record_change("put", key, value):
            self._connection.execute("INSERT OR REPLACE INTO custom_rows (key, value) VALUES (?, ?)", (key, value))

    def delete(self, key: str) -> None:
        """Delete a row, if it is there."""
        if self._record_change("delete", key, ""):
            self._connection.execute("DELETE FROM custom_rows WHERE key = ?", (key,))

    def digest(self, outcome: str) -> str:
        """Return a hex hash of the row changes that this command made, in order, followed by its ``outcome``."""
        self._add_to_digest(outcome)
        return self._effects.hexdigest()

    def _record_change(self, *change: str) -> bool:
        """Add a row change to the command's hash and return True. A query may not write: reject it and return False."""
        if not self._may_change:
            self._refuse("a query changes nothing: send a command")
            return False
        for part in change:
            self._add_to_digest(part)
        return True

    def _add_to_digest(self, text: str) -> None:
        data = text.encode()
        self._effects.update(b"%d:%b" % (len(data), data))

    def _refuse(self, reason: str) -> None:
        self.refusal = self.refusal or reason
