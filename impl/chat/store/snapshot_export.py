"""A snapshot of the chat state, taken while entries are being applied.

Theory of operation
-------------------
``StateSnapshot`` holds a second connection with a read transaction that began between two batches. It sees the state of
that moment for as long as it is open, and the writer does not wait: SQLite puts new pages into the ``-wal`` file, which
this reader ignores. So the ``-wal`` file grows while a snapshot is read. When it is too long, the machine ends the
snapshot (its reader gets ``SnapshotAbandoned``), and allows twice the length for the next one. A machine in memory has
no second connection; there the state is copied, for tests and simulations.

A lock synchronises the thread that reads the snapshot with the one that ends it; it is held for a few dozen rows at a
time. ``prepared_state`` turns a snapshot into a database again.
"""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from sqlite_utils import Database

from impl.chat.store.database import IN_MEMORY, Origin, open_reader
from impl.chat.store.logical_state import (
    LOGICAL_TABLES,
    ROWS_AT_ONCE,
    Digest,
    LogicalTable,
    ProgressRow,
    Rows,
    encode_rows,
    progress_of,
    tables_of,
)
from impl.chat.store.snapshot_format import (
    BLOCK_BYTES,
    LATEST_FORMAT,
    MAGIC,
    SNAPSHOT_FORMAT,
    Footer,
    Header,
    encode_footer,
    encode_header,
    encode_rows_block,
)
from impl.chat.store.snapshot_import import PreparedState, place_database, prepare_state, remove_database
from impl.node.state_machine import SnapshotAbandoned

__all__ = [
    "SnapshotAbandoned",
    "StateSnapshot",
    "snapshot_connection",
    # Of ``prepared_state``, and importable from here, too.
    "PreparedState",
    "place_database",
    "prepare_state",
    "remove_database",
]


class StateSnapshot:
    """The state at one applied index, which one thread can read once while the machine continues.

    ``ChatStateMachine.open_snapshot`` creates it. It pins disk space until it is closed or read to the end.
    """

    def __init__(self, connection: sqlite3.Connection, origin: Origin, horizon_ms: int) -> None:
        """Take ownership of a connection that sees the state. Responses before the log time ``horizon_ms`` have
        expired."""
        self._connection = connection
        self._cursor = connection.cursor()
        self._origin = origin
        self._horizon_ms = horizon_ms
        self._lock = threading.Lock()
        self._ended = ""
        self._started = False
        self.is_read = False
        """Whether the snapshot was read to the end."""
        with ExitStack() as on_failure:
            on_failure.callback(self.close)
            self.progress: Final[ProgressRow] = progress_of(connection)
            self._tables = tables_of(connection)
            on_failure.pop_all()

    @classmethod
    def of(cls, database: Database, path: Path | None, origin: Origin, horizon_ms: int) -> StateSnapshot:
        """Pin the current state of a database; ``path`` is None in memory."""
        return cls(snapshot_connection(database, path), origin, horizon_ms)

    @property
    def applied_index(self) -> int:
        """The index of the last entry in this state."""
        return self.progress.applied_index

    @property
    def applied_term(self) -> int:
        """The term of the last entry in this state."""
        return self.progress.applied_term

    @property
    def is_open(self) -> bool:
        return not self._ended

    def __enter__(self) -> StateSnapshot:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection. Idempotent and thread-safe."""
        self.end("it was closed")

    def end(self, reason: str) -> None:
        """Close the snapshot after the current fetch, so that further reads raise ``SnapshotAbandoned`` with this
        reason."""
        with self._lock:
            if not self._ended:
                self._ended = reason
                # SQLite defers closing a connection, and keeps its read transaction, while a query is unfinished.
                self._cursor.close()
                self._connection.close()

    def blocks(self) -> Iterator[bytes]:
        """Yield the snapshot in blocks of about ``BLOCK_BYTES``. Call it only once.

        Raises ``SnapshotAbandoned`` if the snapshot is ended meanwhile, and ``sqlite3.Error`` if the file is
        unreadable.
        """
        if self._started:
            raise ValueError("a snapshot can be read only once: open another one")
        self._started = True
        try:
            yield encode_header(
                Header(MAGIC, format_of(self._tables), self._origin.cluster, self._origin.group, *self.progress)
            )
            digest = Digest(self.progress)
            counts = []
            for number, table in enumerate(self._tables):
                count = 0
                for rows in self._row_blocks(table):
                    digest.add(rows.data)
                    count += rows.number
                    yield encode_rows_block(number, rows.number, rows.data)
                digest.end_table()
                counts.append(count)
            self.is_read = True
            yield encode_footer(Footer(tuple(counts), digest.hexdigest()))
        finally:
            self.close()

    def write_to(self, write: Callable[[bytes], object]) -> int:
        """Pass all blocks to ``write``, close the snapshot, and return their size. Raises as ``blocks`` does."""
        total = 0
        for block in self.blocks():
            write(block)
            total += len(block)
        return total

    def _row_blocks(self, table: LogicalTable) -> Iterator[Rows]:
        """Yield the rows of one table, grouped into blocks."""
        pending: list[memoryview] = []
        count = size = 0
        for rows in self._fetch_rows(table):
            pending.append(rows.data)
            count += rows.number
            size += len(rows.data)
            if size >= BLOCK_BYTES:
                yield Rows(count, memoryview(b"".join(pending)))
                pending, count, size = [], 0, 0
        if count:
            yield Rows(count, memoryview(b"".join(pending)))

    def _fetch_rows(self, table: LogicalTable) -> Iterator[Rows]:
        is_started = False
        while True:
            with self._lock:
                if self._ended:
                    raise SnapshotAbandoned(
                        f"the snapshot of entry {self.applied_index} cannot be read any further: {self._ended}"
                    )
                if not is_started:
                    self._cursor.execute(table.select, {"horizon_ms": self._horizon_ms})
                    is_started = True
                fetched = self._cursor.fetchmany(ROWS_AT_ONCE)
            if not fetched:
                return
            yield encode_rows(fetched)


def snapshot_connection(database: Database, path: Path | None) -> sqlite3.Connection:
    """Return a connection for another thread that sees the committed state; a copy if ``path`` is None. Close it
    soon, because it pins disk space."""
    if path is not None:
        return open_reader(path)
    copy = sqlite3.connect(IN_MEMORY, isolation_level=None, check_same_thread=False)
    database.conn.backup(copy)
    return copy


def format_of(tables: tuple[LogicalTable, ...]) -> int:
    """Return the earliest snapshot format that has these tables."""
    return SNAPSHOT_FORMAT if tables == LOGICAL_TABLES else LATEST_FORMAT
