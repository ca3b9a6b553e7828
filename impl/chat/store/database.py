"""The database file of the chat state machine: its tables, how it is opened, and when it is refused.

Theory of operation
-------------------
The file holds *applied* state only. Everything in it follows from the Raft log, which is synced before anything is
applied, and this decides every setting:

- ``journal_mode=WAL`` with ``synchronous=NORMAL``: SQLite then syncs at checkpoints and not at commits. A power cut
  may undo the last transactions, but never damages the file or splits a transaction; the applied index goes back
  together with the effects, and the log is replayed from there. (``OFF`` would be a little faster, but a power cut
  could leave a damaged file.) If the log has been shortened beyond that index, the state is rebuilt from the newest
  snapshot.
- ``locking_mode=NORMAL``: one connection writes, for as long as the file is open. A second one makes the checkpoints
  (``impl.chat.store.checkpoints``), and a snapshot of the state is read through a third; while that is open nothing is
  checkpointed. Our own lock file keeps a second node out. If another connection has written, the state machine notices
  and stops.
- ``vfs=unix-excl``: the process locks the file, and SQLite keeps the index of the -wal file on the heap, not in a
  mapped ``-shm`` file. A write through a mapping cannot report an error: where the file system needs room to overwrite
  (copy on write) or to fill a hole, a full disk ends the process with SIGBUS. Other programs cannot read the file while
  a node has it open.
- ``journal_size_limit=0``: SQLite cuts the ``-wal`` file when it restarts it, so its length says how much there is to
  copy.
- ``temp_store=MEMORY``: statement journals stay in memory. Recent versions of SQLite keep one for every statement that
  writes several rows, and in a temporary file it would cost several system calls for each message.
- ``application_id`` and ``user_version`` in the header name the program and the version of its tables. A file of
  another program or of a newer release is refused before anything is written.
- If a row cannot be read while the node runs, the node stops, and the file is *condemned*: the next start rebuilds it.
- The table ``origin`` names the cluster. A file of another cluster, or a damaged one, cannot be used, but can be
  rebuilt from snapshot and log: ``StateDamaged``, a kind of ``StateUnusable``.

SQLite keeps no checksums over its pages. So opening a file finds only damage to its structure, and only in a file of up
to ``CHECKED_BYTES``: the check would keep a node with a million messages out of service for ten seconds. In a larger
file, the first snapshot finds such damage, because it reads all rows. A flipped bit inside a stored text is found by
rebuilding the state from snapshot and log for comparison (``impl.chat.store.log_comparison``).

Tables are STRICT: a value of the wrong type is an error and not a surprise. sqlite-utils requires the connection's
legacy transaction mode, which is the default: transactions begin and end in ``Database.atomic``.

The tables have no counters that could disagree with their rows: the length of a chat's log is ``max(seq)`` of its
messages, an index look-up.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from shlex import quote
from typing import Final, NamedTuple

from sqlite_utils import Database

from impl.chat.store import mentions
from impl.storage.disk import FILE_MODE, AlreadyLocked, Disk, DiskLock

IN_MEMORY: Final = ":memory:"

APPLICATION_ID: Final = 0x54475254
"""``TGRT`` in ASCII: marks the file as ours (SQLite header, offset 68)."""

DATABASE_VERSION: Final = 3
"""``user_version`` of the file. Version 1 did not name the node, version 2 measured log time differently: such a file
is rebuilt. A later version may bring a step that upgrades the tables of the one before."""

LATEST_VERSION: Final = 4
"""The version of a file that holds passwords, private chats, roles, topics, read markers or custom rows. Earlier
releases do not know these, and refuse the file."""

SQLITE_VERSION_MIN: Final = (3, 37, 0)
"""The first version with STRICT tables. ``RETURNING`` and ``ON CONFLICT`` without a target need 3.35."""

LOCK_TIMEOUT_S: Final = 10.0
"""The longest time that a start waits for another program that reads the file, to copy it for example."""

LOCK_SUFFIX: Final = "-lock"
"""``chat.db-lock`` stands for the file while a state machine has it open."""

COMPANIONS: Final = ("-wal", "-journal", "-shm")
"""Files that SQLite keeps beside a database. They belong to *its* content: left beside another one, they destroy it.
Only earlier releases and other programs make a -shm file."""

CACHE_KIB: Final = 64 * 1024
"""The size of SQLite's page cache. Random transaction ids spread over the whole index of the first answers, which is
this large with a million of them: with SQLite's default of 2 MiB, applying such a message takes a quarter longer."""

CACHED_STATEMENTS: Final = 256
"""Prepared statements that are kept: those of the rules, and 83 of ``impl.chat.store.cache`` for each number of rows.
"""

CHECKED_BYTES: Final = 32 * 1024 * 1024
"""The size up to which the structure of a file is checked when it is opened: some 0.3 s."""

CONDEMNED: Final = -1
"""``user_version`` of a file in which a row could not be read while it was in use. Its structure may be intact: invalid
UTF-8 in a text is found only when the text is read."""

_NOT_A_DATABASE: Final = frozenset({sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_ERROR})
"""SQLite's codes for wrong content; its other codes are about the disk, access rights and locks."""

MOVES_INDEX: Final = """
    CREATE INDEX IF NOT EXISTS moves ON messages (chat_id, author, seq) WHERE kind != 'text'
"""
"""Finds the last join or leave of a user, however long the chat is. Files of release 0.1.0 lack it."""

FORMAT_2_TABLES: Final = (
    """
    CREATE TABLE IF NOT EXISTS passwords (
        user_id  INTEGER PRIMARY KEY,
        password TEXT NOT NULL  -- a hash
    ) STRICT
    """,
    """
    CREATE TABLE IF NOT EXISTS sessions (
        session_id INTEGER PRIMARY KEY,
        user_id    INTEGER NOT NULL,
        secret     TEXT NOT NULL UNIQUE,  -- a digest of what the token holds
        label      TEXT NOT NULL,
        opened_ms  INTEGER NOT NULL,
        used_ms    INTEGER NOT NULL
    ) STRICT
    """,
    "CREATE INDEX IF NOT EXISTS sessions_by_user ON sessions (user_id)",
    "CREATE TABLE IF NOT EXISTS administrators (user_id INTEGER PRIMARY KEY) STRICT",
    "CREATE TABLE IF NOT EXISTS claims (claim TEXT NOT NULL PRIMARY KEY) STRICT, WITHOUT ROWID",
    "CREATE TABLE IF NOT EXISTS private_chats (chat_id INTEGER PRIMARY KEY) STRICT",
    # The users who may join a private chat.
    """
    CREATE TABLE IF NOT EXISTS guests (
        chat_id INTEGER NOT NULL,
        user_id INTEGER NOT NULL,
        PRIMARY KEY (chat_id, user_id)
    ) STRICT, WITHOUT ROWID
    """,
    # The last message that a user has read in a chat.
    """
    CREATE TABLE IF NOT EXISTS markers (
        user_id INTEGER NOT NULL,
        chat_id INTEGER NOT NULL,
        seq     INTEGER NOT NULL,
        PRIMARY KEY (user_id, chat_id)
    ) STRICT, WITHOUT ROWID
    """,
    # The profiles of users.
    """
    CREATE TABLE IF NOT EXISTS profiles (
        user_id INTEGER PRIMARY KEY,
        name    TEXT NOT NULL,
        about   TEXT NOT NULL
    ) STRICT
    """,
    # The permissions of sessions that are tokens of programs.
    """
    CREATE TABLE IF NOT EXISTS programs (
        session_id INTEGER PRIMARY KEY,
        scope      TEXT NOT NULL,
        only_chat  INTEGER NOT NULL,
        ends_ms    INTEGER NOT NULL
    ) STRICT
    """,
    """
    CREATE TRIGGER IF NOT EXISTS program_ended AFTER DELETE ON sessions
    BEGIN DELETE FROM programs WHERE session_id = old.session_id; END
    """,
    # Digests of the names of closed accounts.
    "CREATE TABLE IF NOT EXISTS closed_names (name TEXT NOT NULL PRIMARY KEY) STRICT, WITHOUT ROWID",
    # Find the chats that a user has left since some message, or from which it was removed.
    "CREATE INDEX IF NOT EXISTS departures ON messages (author, message_id) WHERE kind = 'leave'",
    "CREATE INDEX IF NOT EXISTS removals ON messages (text, message_id) WHERE kind = 'remove'",
    # The moderators of each chat, and its owner if that is not its creator.
    """
    CREATE TABLE IF NOT EXISTS roles (
        chat_id INTEGER NOT NULL,
        user_id INTEGER NOT NULL,
        role    TEXT NOT NULL,
        PRIMARY KEY (chat_id, user_id)
    ) STRICT, WITHOUT ROWID
    """,
    "CREATE TABLE IF NOT EXISTS topics (chat_id INTEGER PRIMARY KEY, topic TEXT NOT NULL) STRICT",
    # Finds the edits of a message: their texts begin with its number.
    "CREATE INDEX IF NOT EXISTS edits ON messages (chat_id, CAST(text AS INTEGER)) WHERE kind = 'edit'",
    # Finds the last message that removed a user, or made it a member.
    "CREATE INDEX IF NOT EXISTS moved ON messages (chat_id, text, seq) WHERE kind IN ('remove', 'direct')",
    # The last entry of the log that deleted texts without a message about it: one row at most.
    "CREATE TABLE IF NOT EXISTS forgotten (log_index INTEGER PRIMARY KEY) STRICT",
    # The two users of each direct chat, in ascending order.
    """
    CREATE TABLE IF NOT EXISTS direct_chats (
        chat_id INTEGER PRIMARY KEY,
        one     INTEGER NOT NULL,
        other   INTEGER NOT NULL,
        UNIQUE (one, other)
    ) STRICT
    """,
    # The rows of the custom state machine.
    "CREATE TABLE IF NOT EXISTS custom_rows (key TEXT PRIMARY KEY, value TEXT NOT NULL) STRICT, WITHOUT ROWID",
    # Digests of its last commands at this node; not replicated. A new one overwrites one that is long past.
    """
    CREATE TABLE IF NOT EXISTS custom_digests (
        place     INTEGER PRIMARY KEY,
        log_index INTEGER NOT NULL,
        digest    TEXT NOT NULL,
        command   TEXT NOT NULL
    ) STRICT
    """,
)
"""Files of earlier releases lack them."""

TABLES: Final = (
    # The node that the state belongs to; not replicated. ``syncs`` is always 0: the column belongs to the format.
    """
    CREATE TABLE origin (
        only_row     INTEGER PRIMARY KEY CHECK (only_row = 1),
        cluster      TEXT NOT NULL,
        group_number INTEGER NOT NULL,
        incarnation  INTEGER NOT NULL,
        syncs        INTEGER NOT NULL
    ) STRICT
    """,
    # The progress along the log, and the values on which the next entry depends: exactly one row.
    """
    CREATE TABLE progress (
        only_row      INTEGER PRIMARY KEY CHECK (only_row = 1),
        applied_index INTEGER NOT NULL,
        applied_term  INTEGER NOT NULL,
        last_id       INTEGER NOT NULL,  -- the greatest id given out
        time_ms       INTEGER NOT NULL,  -- log time
        users         INTEGER NOT NULL,  -- the length of the directory
        stamp_ms      INTEGER NOT NULL   -- the greatest time that a stamp has shown
    ) STRICT
    """,
    "INSERT INTO progress VALUES (1, 0, 0, 0, 0, 0, 0)",
    """
    CREATE TABLE users (
        user_id  INTEGER PRIMARY KEY,
        username TEXT NOT NULL UNIQUE
    ) STRICT
    """,
    """
    CREATE TABLE chats (
        chat_id INTEGER PRIMARY KEY,
        name    TEXT NOT NULL
    ) STRICT
    """,
    """
    CREATE TABLE members (
        chat_id INTEGER NOT NULL,
        user_id INTEGER NOT NULL,
        PRIMARY KEY (chat_id, user_id)
    ) STRICT, WITHOUT ROWID
    """,
    "CREATE INDEX members_by_user ON members (user_id, chat_id)",
    # Message ids grow with the log, so rows are appended at the end of the table's tree.
    """
    CREATE TABLE messages (
        message_id INTEGER PRIMARY KEY,
        chat_id    INTEGER NOT NULL,
        seq        INTEGER NOT NULL,
        kind       TEXT NOT NULL,
        author     INTEGER NOT NULL,
        txn_id     TEXT NOT NULL,
        text       TEXT NOT NULL,
        UNIQUE (chat_id, seq)
    ) STRICT
    """,
    MOVES_INDEX,
    # The first answer to each transaction. Log time never goes back, so the order of log_index is that of time_ms,
    # and the oldest answers are found without an index on time. (Answers to entries with many commands have numbers of
    # their own there, in their own order: ``known.TOGETHER``.)
    """
    CREATE TABLE answers (
        log_index INTEGER PRIMARY KEY,
        scope     BLOB NOT NULL UNIQUE,
        body      BLOB NOT NULL,  -- digest of the command as the client meant it
        reply     BLOB NOT NULL,
        time_ms   INTEGER NOT NULL
    ) STRICT
    """,
)


class StateUnusable(Exception):
    """The database cannot be opened; the message says why and what to do. Nothing was written to it."""


class StateDamaged(StateUnusable):
    """The file does not hold the state of this node: it is damaged, of another cluster, or of an earlier layout.

    The state can be rebuilt from the newest snapshot and the log.
    """


class Origin(NamedTuple):
    """The node that a database belongs to: the names are those of its data directory.

    ``incarnation`` tells apart the data directories that a node has had. The defaults are for a state machine without a
    node.
    """

    cluster: str = ""
    group: int = 0
    incarnation: int = 1

    def __str__(self) -> str:
        return f"group {self.group} of cluster {self.cluster!r}, incarnation {self.incarnation}"


def lock_database(disk: Disk, path: Path) -> DiskLock:
    """Lock the file at ``path``, whether it exists or not, for one state machine. Raises ``StateUnusable`` if another
    process has the lock."""
    lock = path.with_name(path.name + LOCK_SUFFIX)
    try:
        return disk.lock(lock)
    except AlreadyLocked as error:
        holder = f" ({error.holder})" if error.holder else ""
        raise StateUnusable(f"{path} is in use by another process{holder}: stop that one first") from error
    except OSError as error:
        raise StateUnusable(
            f"{path} cannot be opened ({error}): check that its directory exists and may be written to"
        ) from error


def make_private(path: str | Path) -> None:
    """Create the file if it is missing, for this account alone; SQLite gives its files beside it the same rights."""
    if str(path) != IN_MEMORY:
        with suppress(OSError):  # it exists already, or SQLite will report the same error
            Path(path).touch(FILE_MODE, exist_ok=False)


def check_sqlite_version() -> None:
    """Raise ``StateUnusable`` if SQLite is too old. It would report an intact database as malformed."""
    if sqlite3.sqlite_version_info < SQLITE_VERSION_MIN:
        wanted = ".".join(map(str, SQLITE_VERSION_MIN))
        raise StateUnusable(
            f"this Python brings SQLite {sqlite3.sqlite_version}, Telegraft needs {wanted}: use a newer Python"
        )


def open_database(path: str | Path, origin: Origin = Origin(), *, check: bool = True) -> Database:  # noqa: B008
    """Open the database at ``path``, creating the file and its tables where there are none; ``":memory:"`` works.

    The directory must exist. ``origin`` is written into a new file and compared with that of an old one. With ``check``
    the structure is checked, unless the file is too large. The connection may be used from any thread, one at a time.
    Raises ``StateUnusable``; its subclass ``StateDamaged`` means that the state can be rebuilt.
    """
    check_sqlite_version()
    connection: sqlite3.Connection | None = None
    try:
        make_private(path)
        connection = sqlite3.connect(
            str(path) if str(path) == IN_MEMORY else _address(Path(path), "rwc"),
            uri=True,
            timeout=LOCK_TIMEOUT_S,
            check_same_thread=False,
            cached_statements=CACHED_STATEMENTS,
        )
        # Plugins of sqlite-utils could change what SQL means here, and differ between nodes.
        database = Database(connection, execute_plugins=False)
        with _schema_that_can_be_read():
            _prepare(database, path, origin)
        if check and size_bytes(connection) <= CHECKED_BYTES:
            check_structure(connection)
    except sqlite3.Error as error:
        if connection is not None:
            connection.close()
        raise refusal(path, error) from error
    except BaseException:
        if connection is not None:
            connection.close()
        raise
    return database


@contextmanager
def _schema_that_can_be_read() -> Iterator[None]:
    """Raises ``sqlite3.DatabaseError`` for a damaged schema: SQLite quotes it, and Python cannot decode that."""
    try:
        yield
    except UnicodeDecodeError as error:
        raise sqlite3.DatabaseError("its schema is damaged") from error


def _address(path: Path, mode: str) -> str:
    """The URI of the file for ``sqlite3.connect``: locked by this process, with no file mapped into memory."""
    return f"{path.absolute().as_uri()}?mode={mode}&vfs=unix-excl"


def open_reader(path: Path) -> sqlite3.Connection:
    """Another connection to a database, for reading, with an open transaction: it keeps seeing the present state,
    whatever the writer does. For any thread, one at a time. Never checkpoints while the writer is open."""
    connection = sqlite3.connect(
        _address(path, "rw"),  # a read-only connection that is the first of its process would map a -shm file
        uri=True,
        timeout=LOCK_TIMEOUT_S,
        isolation_level=None,
        check_same_thread=False,
    )
    try:
        connection.execute("PRAGMA wal_autocheckpoint = 0")
        connection.execute("PRAGMA query_only = ON")
        connection.execute("BEGIN")
        connection.execute("SELECT applied_index FROM progress").fetchone()  # BEGIN alone does not fix the moment
    except BaseException:
        connection.close()
        raise
    return connection


@contextmanager
def reading_unchanged(path: Path, *, journal: bool = True) -> Iterator[sqlite3.Connection]:
    """Read a database that no process has open, without changing any file. Raises ``sqlite3.Error``.

    ``journal`` False leaves out the journal, which cannot be read where nothing may be written: the state may then be
    an earlier one.
    """
    if not journal or not path.with_name(path.name + "-wal").exists():
        address = f"{path.absolute().as_uri()}?mode=ro&immutable=1"
        with _schema_that_can_be_read(), closing(sqlite3.connect(address, uri=True)) as connection:
            yield connection
        return
    # The last connection to be closed moves the journal into the database, unless it is a read-only one.
    with (
        _schema_that_can_be_read(),
        closing(sqlite3.connect(_address(path, "ro"), uri=True, timeout=LOCK_TIMEOUT_S)) as last,
        closing(open_reader(path)) as connection,
    ):
        last.execute("SELECT applied_index FROM progress").fetchone()
        yield connection


def create_tables(connection: sqlite3.Connection, origin: Origin) -> None:
    """The tables of an empty database, its marks, and its origin; within the caller's transaction."""
    for statement in (*TABLES, *FORMAT_2_TABLES, *mentions.TABLES):
        connection.execute(statement)
    connection.execute("INSERT INTO origin VALUES (1, ?, ?, ?, 0)", origin)
    connection.execute(f"PRAGMA application_id = {APPLICATION_ID}")
    connection.execute(f"PRAGMA user_version = {DATABASE_VERSION}")


def mark_format_2(connection: sqlite3.Connection) -> None:
    """Mark the file as one with data that earlier releases do not know; within the caller's transaction."""
    connection.execute(f"PRAGMA user_version = {LATEST_VERSION}")


def size_bytes(connection: sqlite3.Connection) -> int:
    """The size of the database as the connection sees it, whether or not its pages are in the file yet."""
    return _header_field(connection, "page_count") * _header_field(connection, "page_size")


def check_structure(connection: sqlite3.Connection) -> None:
    """Read the whole file and check its structure, not its content. Raises ``sqlite3.DatabaseError``."""
    (found,) = connection.execute("PRAGMA quick_check(1)").fetchone()
    if found != "ok":
        raise sqlite3.DatabaseError(f"its structure is damaged: {found}")


def _prepare(database: Database, path: str | Path, origin: Origin) -> None:
    """Check which program and node the file belongs to, choose the settings, and create the tables in a new file."""
    connection = database.conn
    application_id = _header_field(connection, "application_id")
    version = _header_field(connection, "user_version")
    is_empty = _header_field(connection, "schema_version") == 0
    if not is_empty and application_id != APPLICATION_ID:
        raise StateUnusable(
            f"{path} is a database of another program: give the node a data directory of its own, or move the file away"
        )
    if version > LATEST_VERSION:
        raise StateUnusable(
            f"{path} has database version {version}, this release knows versions up to {LATEST_VERSION}: "
            "run the release that wrote it, or a newer one"
        )
    if version == CONDEMNED:
        raise StateDamaged(f"{path} holds something that could not be read: the node makes it anew from its log")
    if not is_empty and version < DATABASE_VERSION:
        raise StateDamaged(
            f"{path} has database version {version}, of an earlier release: the node makes it anew from its log"
        )
    if not is_empty:
        _check_rows(connection, path, origin)
    database.enable_wal()
    connection.execute("PRAGMA synchronous = NORMAL")
    connection.execute("PRAGMA secure_delete = ON")  # what is deleted is overwritten in the file, too
    connection.execute("PRAGMA journal_size_limit = 0")
    connection.execute("PRAGMA wal_autocheckpoint = 0")
    connection.execute("PRAGMA temp_store = MEMORY")
    connection.execute(f"PRAGMA cache_size = -{CACHE_KIB}")
    with database.atomic():
        if is_empty:
            create_tables(connection, origin)
        else:
            for statement in (MOVES_INDEX, *FORMAT_2_TABLES, *mentions.TABLES):
                connection.execute(statement)
        mentions.catch_up(connection)


def _check_rows(connection: sqlite3.Connection, path: str | Path, origin: Origin) -> None:
    """Check the rows of ``progress`` and ``origin``, without which the others mean nothing."""
    if connection.execute("SELECT count(*) FROM progress").fetchone() != (1,):
        raise sqlite3.DatabaseError("the row that says how far the log is applied is missing")
    row = connection.execute("SELECT cluster, group_number, incarnation FROM origin").fetchone()
    if row is None:
        raise sqlite3.DatabaseError("the row that says which cluster the state belongs to is missing")
    found = Origin(*row)
    if found != origin:
        raise StateDamaged(
            f"{path} holds the state of {found}, and this node belongs to {origin}: check the name of the cluster and "
            "the data directory in the node's configuration"
        )


def _header_field(connection: sqlite3.Connection, name: str) -> int:
    (value,) = connection.execute(f"PRAGMA {name}").fetchone()
    return int(value)


def is_about_content(error: BaseException) -> bool:
    """Whether the content of the file is wrong, so that it has to be rebuilt; otherwise the disk, access rights or a
    lock are the cause."""
    if type(error) not in (sqlite3.DatabaseError, sqlite3.OperationalError):
        return False
    # Errors without a code come from this module, or from a text that cannot be decoded.
    return getattr(error, "sqlite_errorcode", sqlite3.SQLITE_CORRUPT) & 0xFF in _NOT_A_DATABASE


def refusal(path: str | Path, error: sqlite3.Error) -> StateUnusable:
    """The exception for an error in opening the file; its message says what to do."""
    if "locked" in str(error):
        return StateUnusable(
            f"{path} is in use by another process ({error}): stop that one first (`fuser -v {quote(str(path))}` shows "
            "which it is)"
        )
    if "unable to open" in str(error):
        return StateUnusable(
            f"{path} cannot be opened ({error}): check that its directory exists and may be written to"
        )
    if not is_about_content(error):
        return StateUnusable(
            f"{path} cannot be opened ({error}): check the disk, its free space and the rights of the node's account"
        )
    return StateDamaged(
        f"{path} cannot be read as a database ({error}): move it and its -wal neighbour away and start again; "
        "the node rebuilds it from its newest snapshot and its log"
    )
