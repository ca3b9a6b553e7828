"""Exports the chat state as a snapshot while entries are being applied, and builds a database from a snapshot.

*Format.* A snapshot is a header, the rows of each logical table in order, and a footer::

    block   = length (4 bytes, little-endian, of the body) | CRC32C of length and body (4) | body
    body    = kind (1 byte) | content
    header  = Header: cluster and group of the state, and the progress row
    rows    = number of the table (1 byte) | a msgpack array of rows
    keys    = like rows, with only the keys of the chunks; they precede the chunks, and are not in the digest
    footer  = Footer: the row count of each table, and the digest of the logical state

The chunks come last, and take the number after the last other table in use.

Every replica writes the same bytes for the same index, and neither side holds more than one block in memory. The block
checksums are part of those bytes, but are not verified, because the enclosing file
(``telegraft.impl.storage.snapshot_file``) detects corruption. A release reads earlier format versions and refuses later
ones.

*Export.* ``StateSnapshot`` holds a read transaction on a second connection, so the writer never waits, but the -wal
file grows until the snapshot is closed. If it grows too large, the state machine abandons the snapshot. An in-memory
database is copied instead. Each chunk must match its checksum.

*Abridged state* (``telegraft.impl.chat.store.abridged``). It is the part of a snapshot before the first chunk. It can
be exported for a comparison, and imported into a hollow database, but has no footer, and so never passes for a
snapshot.

*Import.* ``prepare_state`` builds a new database next to the old one, with all constraints, and syncs it. It inserts
many rows per statement, checks their types and order, compares their digest with the footer, and creates the large
indexes last, by sorting. ``place_database`` then renames it into place. The next attempt or node start removes what a
crash leaves behind.
"""

import operator
import sqlite3
import struct
import threading
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from telegraft.impl.chat.store import abridged, files
from telegraft.impl.chat.store.database import (
    AUXILIARY_SUFFIXES,
    FORMAT_BY_TABLE,
    IN_MEMORY,
    SEARCH_SUFFIX,
    Connect,
    Origin,
    create_tables,
    derived_data_problems,
    make_private,
    update_user_version,
)
from telegraft.impl.chat.store.derived_tables import derived
from telegraft.impl.chat.store.logical_state import (
    BEFORE_CHUNKS,
    CHUNKS,
    END_OF_TABLE,
    LOGICAL_TABLES,
    RETENTION_MS,
    SAVE_PROGRESS,
    LogicalTable,
    ProgressRow,
    Rows,
    begin_digest,
    digest_of,
    encode_rows,
    progress_of,
    tables_of,
)
from telegraft.impl.chat.store.sorting import sort_in
from telegraft.impl.chat.store.statements import Insert
from telegraft.impl.node.state_machine import SnapshotAbandoned
from telegraft.impl.runtime import formats
from telegraft.impl.runtime.checksum import crc32c, extend_crc32c
from telegraft.impl.storage.disk import Disk, DiskFile, RealDisk
from telegraft.impl.storage.errors import DiskFull, StorageFailed, disk_operation
from telegraft.impl.storage.repair.safety_copies import has_enough_copies, keep_for_operator, new_copy

# --- format -----------------------------------------------------------------------------------------------------

MAGIC: Final = "telegraft chat state"

SNAPSHOT_FORMAT: Final = formats.CHAT_VERSIONS[1].snapshot
"""The oldest version in a header that is accepted. The one before, which no release wrote, measured log time
differently."""

LATEST_FORMAT: Final = formats.CHAT_VERSIONS[formats.FORMAT].snapshot
"""The newest version in a header. It must rise when a table or a column is added."""

BLOCK_BYTES: Final = 256 * 1024
"""The size at which a block of rows ends."""

MAX_BODY_BYTES: Final = 64 * 1024 * 1024
"""The greatest valid block length. A body exceeds ``BLOCK_BYTES`` by at most a few dozen rows."""

VERIFY_STEP_INSTRUCTIONS: Final = 100_000
"""The SQLite instructions, some milliseconds, after which a verification notices that its snapshot has ended."""

HEADER = 1
ROWS = 2
FOOTER = 3
KEYS = 4

_PREFIX: Final = struct.Struct("<II")
_LENGTH: Final = struct.Struct("<I")
_ARRAY: Final = struct.Struct(">BI")
_ARRAY_32: Final = 0xDD
"""The msgpack type byte of an array with a 32-bit length."""


class SnapshotUnusable(Exception):
    """A snapshot cannot be imported. The current state is unchanged."""


class Header(msgspec.Struct, frozen=True, array_like=True):
    """A snapshot's first block: the cluster, Raft group and log position. A new field goes last and has a default."""

    magic: str
    format: int
    cluster: str
    group: int
    applied_index: int
    applied_term: int
    last_id: int
    time_ms: int
    users: int
    stamp_ms: int


class Footer(msgspec.Struct, frozen=True, array_like=True):
    """A snapshot's last block: the row count of each table, and the digest of the logical state in hex."""

    rows: tuple[int, ...]
    digest: str


class Block(NamedTuple):
    """A block read from a snapshot. ``location`` identifies it in error messages."""

    location: str
    kind: int
    content: memoryview


def encode_block(kind: int, *content: bytes | memoryview) -> bytes:
    """Encode a block with its length and checksum."""
    body = b"".join((bytes((kind,)), *content))
    if len(body) > MAX_BODY_BYTES:
        raise ValueError(f"a block of {len(body)} bytes exceeds the limit of {MAX_BODY_BYTES}")
    checksum = extend_crc32c(crc32c(_LENGTH.pack(len(body))), body)
    return b"".join((_PREFIX.pack(len(body), checksum), body))


def decode_header(block: Block) -> Header:
    """Decode the header. Raises ``SnapshotUnusable`` for another kind of block or an unsupported format."""
    # Decoded without a schema first, because the header of a later release may have other fields.
    fields: list[object] = []
    if block.kind == HEADER:
        with suppress(msgspec.MsgspecError, UnicodeDecodeError):
            fields = msgspec.msgpack.decode(block.content, type=list[object])
    if fields[:1] != [MAGIC]:
        raise SnapshotUnusable(f"{block.location} is not a chat snapshot header")

    version = fields[1] if len(fields) > 1 else "none"
    if version not in range(SNAPSHOT_FORMAT, LATEST_FORMAT + 1):
        raise SnapshotUnusable(
            f"the snapshot has format {version}, but this release supports formats "
            f"{SNAPSHOT_FORMAT} to {LATEST_FORMAT}: run the release that wrote it, or a newer one"
        )

    with _decoding(f"the header in {block.location} cannot be read"):
        return msgspec.msgpack.decode(block.content, type=Header)


def _take_header(stream: Iterator[Block], origin: Origin) -> Header:
    """Read the first block. Raises ``SnapshotUnusable`` unless it is a header with ``origin``'s cluster and group."""
    first = next(stream, None)
    if first is None:
        raise SnapshotUnusable("the snapshot is empty: fetch it again")
    header = decode_header(first)
    if (header.cluster, header.group) != (origin.cluster, origin.group):
        raise SnapshotUnusable(
            f"the snapshot belongs to group {header.group} of cluster {header.cluster!r}, and this node belongs to "
            f"{origin}: use a snapshot of its own cluster"
        )
    return header


def decode_footer(block: Block) -> Footer:
    """Decode the footer. Raises ``SnapshotUnusable``."""
    with _decoding(f"the footer in {block.location} cannot be read"):
        return msgspec.msgpack.decode(block.content, type=Footer)


@contextmanager
def _decoding(problem: str) -> Iterator[None]:
    """Convert a decoding error into ``SnapshotUnusable``, with ``problem`` at the start of its message."""
    try:
        yield
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise SnapshotUnusable(f"{problem}: {error}") from error


def read_blocks(chunks: Iterable[bytes]) -> Iterator[Block]:
    """Yield the blocks of a stream that arrives in chunks of any size. Raises ``SnapshotUnusable``."""
    buffer = bytearray()
    number = 1
    for chunk in chunks:
        buffer += chunk
        while len(buffer) >= _PREFIX.size:
            length, _checksum = _PREFIX.unpack_from(buffer)  # the enclosing file detects corruption
            if not 1 <= length <= MAX_BODY_BYTES:
                raise SnapshotUnusable(f"block {number} of the snapshot has the length {length}: fetch it again")
            end = _PREFIX.size + length
            if len(buffer) < end:
                break

            body = bytes(memoryview(buffer)[_PREFIX.size : end])
            del buffer[:end]
            yield Block(f"block {number}", kind=body[0], content=memoryview(body)[1:])
            number += 1
    if buffer:
        raise SnapshotUnusable(f"the snapshot ends within block {number}: fetch it again, or take an older one")


def rename_cluster(chunks: Iterable[bytes], origin: Origin, cluster: str) -> Iterator[bytes]:
    """Yield the blocks of a snapshot with the cluster name in its header changed to ``cluster``.

    Raises ``SnapshotUnusable`` if the snapshot is malformed or does not belong to ``origin``.
    """
    stream = read_blocks(chunks)
    header = msgspec.structs.replace(_take_header(stream, origin), cluster=cluster)
    yield encode_block(HEADER, msgspec.msgpack.encode(header))
    for block in stream:
        yield encode_block(block.kind, block.content)


def abridge(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the blocks of a snapshot's abridged state, and read no further. Raises ``SnapshotUnusable``."""
    for block in _before_chunks(read_blocks(chunks)):
        yield encode_block(block.kind, block.content)


def _before_chunks(blocks: Iterable[Block]) -> Iterator[Block]:
    has_keys = False
    for block in blocks:
        if block.kind == KEYS:
            has_keys = True
        elif has_keys:
            return
        yield block


def read_rows(chunks: Iterable[bytes], names: Collection[str]) -> Iterator[tuple[str, list[Any]]]:
    """Yield the rows that a snapshot has in some tables, each with its table's name. Raises ``SnapshotUnusable``."""
    return rows_in(read_blocks(chunks), names)


def rows_in(blocks: Iterable[Block], names: Collection[str]) -> Iterator[tuple[str, list[Any]]]:
    """Like ``read_rows``, for the result of ``read_blocks``."""
    by_number = {bytes((number,)): table.name for number, table in enumerate(BEFORE_CHUNKS)}
    for block in _before_chunks(blocks):
        name = by_number.get(bytes(block.content[:1]), "")
        if block.kind == ROWS and name in names:
            with _decoding(f"the rows in {block.location} cannot be read"):
                rows = msgspec.msgpack.decode(block.content[1:], type=list[list[Any]])
            yield from ((name, row) for row in rows)


# --- export -----------------------------------------------------------------------------------------------------


def _header_version(tables: tuple[LogicalTable, ...]) -> int:
    """Return the oldest version that can hold these tables, so that as many releases as possible read the snapshot."""
    if tables == LOGICAL_TABLES:
        return SNAPSHOT_FORMAT
    needed_format = max(FORMAT_BY_TABLE.get(table.name, 2) for table in tables)
    return formats.CHAT_VERSIONS[needed_format].snapshot


def _encode_rows_block(kind: int, table_number: int, rows: Rows) -> bytes:
    return encode_block(kind, bytes((table_number,)), _ARRAY.pack(_ARRAY_32, rows.number), rows.data)


class StateSnapshot:
    """A fixed view of the state at one applied index, which one thread can export once while entries are applied.

    ``ChatStateMachine.open_snapshot`` creates it. The -wal file grows until it is closed or read to the end.
    """

    def __init__(
        self,
        connection: sqlite3.Connection,
        origin: Origin,
        horizon_ms: int,
        verify: bool = False,
        sample: int | None = None,
    ) -> None:
        """Take ownership of a connection that reads the state.

        Responses stored before ``horizon_ms`` have expired and are omitted. With ``verify``, the export begins with a
        check of the indexes and derived tables. With a ``sample``, it is abridged, and verifies only the chunks whose
        turn that number is.
        """
        self._must_verify = verify
        self._sample = sample
        self._is_ending = False
        self._connection = connection
        self._cursor = connection.cursor()
        self._origin = origin
        self._horizon_ms = horizon_ms
        self._lock = threading.Lock()
        self._end_reason = ""
        self._started = False
        self.is_complete = False
        """Whether all rows were read from the database."""

        with ExitStack() as on_failure:
            on_failure.callback(self.close)
            self.progress: Final[ProgressRow] = progress_of(connection)
            self._tables = tables_of(connection)
            on_failure.pop_all()
        self.applied_index: Final = self.progress.applied_index
        self.applied_term: Final = self.progress.applied_term

    @property
    def is_open(self) -> bool:
        return not self._end_reason

    def __enter__(self) -> StateSnapshot:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection. Idempotent and thread-safe."""
        self.end("it was closed")

    def end(self, reason: str) -> None:
        """Close the snapshot once any running database read has finished.

        Further reads raise ``SnapshotAbandoned`` with this reason.
        """
        self._is_ending = True  # interrupts ``_verify``, which holds the lock
        with self._lock:
            if not self._end_reason:
                self._end_reason = reason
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
            if self._must_verify:
                self._verify()

            version = _header_version(self._tables)
            header = Header(MAGIC, version, self._origin.cluster, self._origin.group, *self.progress)
            yield encode_block(HEADER, msgspec.msgpack.encode(header))

            digest = begin_digest(self.progress)
            row_counts = []
            for table_number, table in enumerate(self._tables):
                if table is CHUNKS:
                    yield from self._key_blocks(table_number)
                    if self._sample is not None:
                        return

                count = 0
                for rows in self._row_blocks(table):
                    digest.update(rows.data)
                    count += rows.number
                    yield _encode_rows_block(ROWS, table_number, rows)
                digest.update(END_OF_TABLE)
                row_counts.append(count)
            assert self.is_complete, "the footer follows the last table"
            yield encode_block(FOOTER, msgspec.msgpack.encode(Footer(tuple(row_counts), digest.hexdigest())))
        finally:
            self.close()

    def write_to(self, write: Callable[[bytes], object]) -> int:
        """Pass all blocks to ``write``, close the snapshot, and return their size. Raises as ``blocks`` does."""
        total = 0
        for block in self.blocks():
            write(block)
            total += len(block)
        return total

    def _verify(self) -> None:
        """Check the indexes and derived tables, and raise ``sqlite3.DatabaseError`` if they are damaged.

        The check holds the lock for a long time, so ``end`` interrupts it. This method then raises
        ``SnapshotAbandoned``.
        """
        with self._lock:
            try:
                self._connection.set_progress_handler(lambda: self._is_ending, VERIFY_STEP_INSTRUCTIONS)
                problems = derived_data_problems(self._connection, is_abridged=self._sample is not None)
                self._connection.set_progress_handler(None, 0)
            except sqlite3.Error:
                if not self._is_ending:
                    raise

        if self._is_ending:
            raise SnapshotAbandoned(f"the snapshot of entry {self.applied_index} was ended while it was verified")
        if problems:
            raise sqlite3.DatabaseError("; ".join(problems))

    def _key_blocks(self, table_number: int) -> Iterator[bytes]:
        """Yield the keys of all chunks, and then verify the sample, if any."""
        count = 0
        for rows in self._row_blocks(abridged.CHUNK_KEYS):
            count += rows.number
            yield _encode_rows_block(KEYS, table_number, rows)

        if self._sample is not None:
            for _ in self._fetch_rows(CHUNKS, abridged.select_sample(count, self._sample)):
                pass

    def _row_blocks(self, table: LogicalTable) -> Iterator[Rows]:
        """Yield the rows of one table, grouped into blocks."""
        pending: list[memoryview] = []
        count = 0
        size = 0
        for rows in self._fetch_rows(table, table.select):
            pending.append(rows.data)
            count += rows.number
            size += len(rows.data)
            if size >= BLOCK_BYTES:
                yield Rows(count, memoryview(b"".join(pending)))
                pending = []
                count = 0
                size = 0

        if table is self._tables[-1]:
            self.is_complete = True
            # Close now, or the state machine could abandon the snapshot while its last blocks are being written.
            self.close()
        if count:
            yield Rows(count, memoryview(b"".join(pending)))

    def _fetch_rows(self, table: LogicalTable, select: str) -> Iterator[Rows]:
        """Yield a table's rows, a few at a time. Between two fetches, another thread may end the snapshot."""
        is_started = False
        while True:
            with self._lock:
                if self._end_reason:
                    raise SnapshotAbandoned(
                        f"the snapshot of entry {self.applied_index} was abandoned: {self._end_reason}"
                    )
                if not is_started:
                    self._cursor.execute(select, {"horizon_ms": self._horizon_ms})
                    is_started = True
                fetched = self._cursor.fetchmany(table.rows_per_fetch)
            if not fetched:
                return
            if table is CHUNKS:
                for row in fetched:
                    files.check_chunk(*row)
            yield encode_rows(fetched)


# --- import -----------------------------------------------------------------------------------------------------

NEW_SUFFIX: Final = ".new"
"""The suffix of a database that is being built to replace ``chat.db``."""

SCRATCH_SUFFIX: Final = ".verify"
"""The infix of ``chat.db.verify.new``, the copy that ``telegraft.impl.chat.recovery.replayed`` builds."""

IMPORT_CACHE_KIB: Final = 2 * 1024
"""The size of the page cache during an import, and of the memory in which the keys of an index are sorted. More is
slower, because it no longer fits the CPU's cache. SQLite's sorter threads would add CPU time and save none."""

SPARSE_INDEXES: Final = (
    "moves",
    "joins_and_leaves",
    "departures",
    "removals",
    "edits",
    "edits_with_text",
    "moved",
    "invites",
    "registrations",
    "chunks_by_file",
)
"""The indexes of few rows. Filling them during an import costs less than scanning the table for each."""


class PreparedState(msgspec.Struct, frozen=True):
    """A verified, synced database built from a snapshot, ready to replace the live one. ``path`` is None in memory."""

    origin: Origin
    progress: ProgressRow
    digest: str
    path: Path | None
    database: sqlite3.Connection | None = None

    @property
    def applied_index(self) -> int:
        return self.progress.applied_index

    def discard(self, disk: Disk | None = None) -> None:
        """Delete the prepared database. Raises ``OSError``."""
        if self.database is not None:
            self.database.close()
        if self.path is not None:
            remove_database(disk or RealDisk(), self.path)


def prepare_state(
    path: str | Path,
    blocks: Iterable[bytes] | None,
    origin: Origin,
    disk: Disk | None = None,
    connect: Connect = sqlite3.connect,
    *,
    is_hollow: bool = False,
) -> PreparedState:
    """Build a database from a snapshot to replace the one at ``path``, which is not accessed and may be in use.

    ``blocks`` is the stream in chunks of any size, or None for the initial state. Only one call may run for a ``path``
    at a time. It needs a few dozen MB of memory, and disk space for the new database and the keys of its largest index.
    With ``is_hollow``, only the abridged state is read, and the result serves only for a comparison.

    Raises ``SnapshotUnusable``, ``sqlite3.Error``, ``OSError`` or whatever ``blocks`` raises, and then leaves no file
    behind.
    """
    if str(path) == IN_MEMORY:
        return _prepare_in_memory(blocks, origin, is_hollow=is_hollow)
    disk = disk or RealDisk()
    new_path = Path(f"{path}{NEW_SUFFIX}")
    remove_database(disk, new_path)  # a crash may have left an incomplete database
    make_private(new_path)

    try:
        with closing(disk.open_file(new_path)) as file:
            with closing(connect(new_path, isolation_level=None)) as connection:
                sort_in(connection, new_path.parent)
                if blocks is not None:
                    blocks = _writing_back(file, blocks)
                progress, digest = _fill(connection, blocks, origin, is_hollow=is_hollow)
                connection.execute("PRAGMA journal_mode = WAL")  # this mode persists in the file
            file.sync()
        disk.sync_directory(new_path.parent)
    except BaseException:
        with suppress(OSError):  # the next attempt removes it; report the first error
            remove_database(disk, new_path)
        raise
    return PreparedState(origin, progress, digest, new_path)


def _writing_back(file: DiskFile, blocks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the blocks, and start writing ``file`` to disk after each, so that the final sync has little to do."""
    for block in blocks:
        yield block
        file.write_back()


def _prepare_in_memory(blocks: Iterable[bytes] | None, origin: Origin, *, is_hollow: bool) -> PreparedState:
    """Build an in-memory database from a snapshot, or with the initial state if ``blocks`` is None."""
    connection = sqlite3.connect(IN_MEMORY, isolation_level=None, check_same_thread=False)
    with ExitStack() as on_failure:
        on_failure.callback(connection.close)
        connection.execute("PRAGMA temp_store = MEMORY")
        progress, digest = _fill(connection, blocks, origin, is_hollow=is_hollow)
        connection.execute("PRAGMA journal_mode = MEMORY")  # ``_fill`` turned off the journal, which rollbacks need
        on_failure.pop_all()
    connection.isolation_level = "DEFERRED"  # required by sqlite-utils
    return PreparedState(origin, progress, digest, None, connection)


def remove_leftovers(disk: Disk, path: Path) -> None:
    """Remove the temporary databases that a killed process left next to ``path``, ignoring errors.

    Call this only while no process is building such a database.
    """
    for suffix in (NEW_SUFFIX, SCRATCH_SUFFIX + NEW_SUFFIX):
        with suppress(OSError):
            remove_database(disk, path.with_name(path.name + suffix))


def place_database(disk: Disk, new: Path, path: Path) -> None:
    """Replace the closed database at ``path`` with the complete database ``new``.

    Raises ``StorageFailed``, even on a full disk: the old database may be incomplete by then, so the node must stop.

    The old auxiliary files are durably removed before the rename, because SQLite would replay them into the new
    database. A crash in between leaves the old one without its -wal file; it is behind the log, and is rebuilt.
    """
    with disk_operation("replacement", path):
        _remove_all(disk, path, AUXILIARY_SUFFIXES)
        disk.sync_directory(path.parent)
        disk.rename(new, path)
        disk.sync_directory(path.parent)


def set_aside(disk: Disk, file: Path, *, is_foreign: bool = False, may_exceed_log: bool = False) -> None:
    """Make a closed, damaged database a safety copy, and remove its search index.

    If there are enough copies, another is made only if it may hold what nothing else does. One that ``is_foreign``
    holds another history, and is never erased. Raises ``StorageFailed``, even on a full disk, because the database is
    closed.
    """
    with disk_operation("setting aside", file):
        remove_search_index(disk, file)
        if not is_foreign and not may_exceed_log and has_enough_copies(disk, file.parent, "db"):
            remove_database(disk, file)
            return

        try:
            folder = new_copy(disk, file.parent, "db")
            if is_foreign:
                keep_for_operator(disk, folder)
        except DiskFull as full:
            raise StorageFailed("setting aside", file, full.error) from full

        for suffix in ("", *AUXILIARY_SUFFIXES):
            with suppress(FileNotFoundError):
                disk.rename(file.with_name(file.name + suffix), folder / (file.name + suffix))
        disk.sync_directory(folder)


def remove_search_index(disk: Disk, file: Path) -> None:
    """Remove the files of a database's search index. Raises ``OSError``."""
    for name in disk.list_directory(file.parent):
        if name.startswith(file.name + SEARCH_SUFFIX):
            with suppress(FileNotFoundError):
                disk.remove(file.with_name(name))


def remove_database(disk: Disk, path: Path) -> None:
    """Remove a database and its auxiliary files, if they exist. Raises ``OSError``."""
    _remove_all(disk, path, (*AUXILIARY_SUFFIXES, ""))


def _remove_all(disk: Disk, path: Path, suffixes: Iterable[str]) -> None:
    for suffix in suffixes:
        with suppress(FileNotFoundError):
            disk.remove(path.with_name(path.name + suffix))


def _fill(
    connection: sqlite3.Connection, blocks: Iterable[bytes] | None, origin: Origin, *, is_hollow: bool
) -> tuple[ProgressRow, str]:
    """Fill an empty database from a snapshot, or with the initial state. Return its progress row and digest."""
    # An incomplete database is discarded after a crash, so it needs no journal.
    connection.execute("PRAGMA journal_mode = OFF")
    connection.execute("PRAGMA synchronous = OFF")
    connection.execute("PRAGMA locking_mode = EXCLUSIVE")
    connection.execute("PRAGMA secure_delete = ON")  # or a page that is split keeps copies, which no deletion reaches
    connection.execute(f"PRAGMA cache_size = -{IMPORT_CACHE_KIB}")

    connection.execute("BEGIN")
    create_tables(connection, origin)
    with _storing("the snapshot"), derived.importing(connection), _deferring_indexes(connection):
        if blocks is None:
            digest = digest_of(connection, horizon_ms=0)
        else:
            digest = _load(connection, blocks, origin, is_hollow=is_hollow)
    progress = progress_of(connection)
    connection.execute("COMMIT")
    return progress, digest


@contextmanager
def _deferring_indexes(connection: sqlite3.Connection) -> Iterator[None]:
    """Drop the large indexes of an empty database, and create them again after the ``with`` block.

    Sorting all keys at once is several times faster than inserting them in random order.
    """
    indexes = connection.execute("SELECT name, sql FROM sqlite_schema WHERE type = 'index' AND sql NOT NULL").fetchall()
    deferred = {name: statement for name, statement in indexes if name not in SPARSE_INDEXES}
    for name in deferred:
        connection.execute(f"DROP INDEX {name}")
    yield
    for statement in deferred.values():
        connection.execute(statement)


@contextmanager
def _storing(location: str) -> Iterator[None]:
    """Convert an error for data that the database rejects into a ``SnapshotUnusable`` that names ``location``."""
    try:
        yield
    except (sqlite3.IntegrityError, OverflowError) as error:
        raise SnapshotUnusable(f"{location} holds invalid data ({error}): take a new snapshot") from error


def _load(connection: sqlite3.Connection, chunks: Iterable[bytes], origin: Origin, *, is_hollow: bool) -> str:
    """Insert a snapshot's rows into the database, check them against its footer, and return the state's digest.

    The rows are hashed as they arrive. That gives the digest of the tables without reading them again, provided that
    the rows are sorted and none has expired, which is checked too. A hollow database has no digest.
    """
    stream = read_blocks(abridge(chunks) if is_hollow else chunks)
    header = _take_header(stream, origin)
    progress = ProgressRow(*[getattr(header, name) for name in ProgressRow._fields])
    with _storing("the header"):
        connection.execute(SAVE_PROGRESS, progress)

    tables = (*BEFORE_CHUNKS, CHUNKS) if header.format > SNAPSHOT_FORMAT else LOGICAL_TABLES
    inserts = {table.name: Insert(f"{table.name} ({', '.join(table.columns)})", len(table.columns)) for table in tables}
    counts = [0] * len(tables)
    digest = begin_digest(progress)
    table_number = 0
    last_row: tuple[Any, ...] = ()  # sorts before every row
    footer: Footer | None = None

    for block in stream:
        if footer is not None:
            raise SnapshotUnusable(f"{block.location} follows the end of the snapshot: fetch it again")
        if block.kind == FOOTER:
            footer = decode_footer(block)
            continue
        if block.kind == KEYS:
            chunks_number = _table_number(block, KEYS, allowed=range(table_number + 1, len(tables)))
            tables = (*tables[:chunks_number], tables[-1])  # the tables in between are empty
            if is_hollow:
                abridged.add_empty_chunks(connection, _decode_rows(block, abridged.CHUNK_KEYS, after=()))
            continue

        next_number = _table_number(block, ROWS, allowed=range(table_number, len(tables)))
        if next_number > table_number:
            digest.update(END_OF_TABLE * (next_number - table_number))  # an empty table has no block
            table_number = next_number
            last_row = ()

        table = tables[table_number]
        rows = _decode_rows(block, table, after=last_row)
        with _storing(block.location):
            inserts[table.name](connection, rows)
            if table.name == "messages":
                derived.defer(connection, rows)

        digest.update(block.content[1 + _ARRAY.size :])  # without the table's number and the array's header
        counts[table_number] += len(rows)
        if rows:
            last_row = rows[-1]

    if is_hollow:
        return ""
    if footer is None:
        raise SnapshotUnusable("the snapshot has no footer: fetch it again")
    _check_counts(footer, counts)

    used_tables = tables_of(connection)
    if used_tables != LOGICAL_TABLES:
        update_user_version(connection)
    digest.update(END_OF_TABLE * (len(used_tables) - table_number))  # ends this table and any empty ones after it
    if footer.digest != digest.hexdigest() or _has_expired_rows(connection, progress.time_ms - RETENTION_MS):
        raise SnapshotUnusable(
            f"the snapshot of entry {progress.applied_index} does not match the exported state, whose digest is "
            f"{footer.digest}: take a new one on another node"
        )
    return footer.digest


def _table_number(block: Block, kind: int, *, allowed: range) -> int:
    """Return the number of the table whose rows a block holds. Raises ``SnapshotUnusable``."""
    if block.kind != kind or not block.content or block.content[0] not in allowed:
        raise SnapshotUnusable(f"{block.location} is out of order: fetch the snapshot again")
    return block.content[0]


def _decode_rows(block: Block, table: LogicalTable, *, after: tuple[Any, ...]) -> list[Any]:
    """Return a block's rows, which must ascend from the row ``after``. Raises ``SnapshotUnusable``."""
    with _decoding(f"{block.location} does not hold rows of the table {table.name}"):
        rows: list[Any] = table.rows.decode(block.content[1:])
    predecessors = [after, *rows]
    if not all(map(operator.lt, predecessors, rows)):
        raise SnapshotUnusable(f"the rows in {block.location} are out of order: take a new snapshot")
    return rows


def _check_counts(footer: Footer, counts: list[int]) -> None:
    """Raise ``SnapshotUnusable`` unless the number of rows loaded into each table matches the footer."""
    later_tables = len(counts) - len(footer.rows)  # the snapshot may predate some tables
    if counts != list(footer.rows) + [0] * later_tables:
        raise SnapshotUnusable(
            f"the snapshot has {counts} rows by table, and {footer.rows} were exported: fetch it again"
        )


def _has_expired_rows(connection: sqlite3.Connection, horizon_ms: int) -> bool:
    """Return whether the database has rows that an export would omit."""
    queries = (f"SELECT 1 FROM {table.name} WHERE NOT ({table.condition}) LIMIT 1" for table in LOGICAL_TABLES)
    return any(connection.execute(query, {"horizon_ms": horizon_ms}).fetchall() for query in queries)
