"""Defines the chat's SQLite schema, and opens, validates and checkpoints the database file.

The file holds only applied state, all of which can be derived from the Raft log. The settings follow from that:

- ``journal_mode=WAL`` and ``synchronous=NORMAL``: SQLite syncs at checkpoints, not at commits. A power loss can undo
  the last transactions, together with the applied index, but never corrupts the file, as it could with ``OFF``.
- ``fullfsync=ON``, on every connection that can checkpoint: on macOS, a plain fsync stops at the drive's cache.
- ``locking_mode=NORMAL``: one connection writes, a second runs checkpoints, and a third reads a snapshot, during which
  nothing is checkpointed. A separate lock file keeps a second node out. The state machine stops if it detects another
  writer.
- ``vfs=unix-excl``: the process locks the file, so other programs cannot read it, and SQLite keeps the WAL index on the
  heap instead of in a mapped ``-shm`` file. With a mapping, a full disk can kill the process with SIGBUS (copy on
  write, or filling a hole).
- ``journal_size_limit=0``: SQLite truncates the -wal file when it restarts it, so its size is the amount left to copy.
- ``temp_store=MEMORY``: recent SQLite versions keep a journal for every multi-row statement, which in a temporary file
  would cost several system calls per message.

``application_id`` and ``user_version`` identify the program and the schema version. A file of another program or of a
newer release is refused before anything is written. A corrupt file, or one whose table ``origin`` names another
cluster, raises ``StateDamaged`` and can be rebuilt.

SQLite has no page checksums, so opening a file detects only structural damage, and only up to ``CHECKED_BYTES``: with a
million messages the check would take ten seconds. Free pages and the bytes of files do not count. Any other damage
shows in a comparison with the log (``telegraft.impl.chat.recovery``) or with the peers
(``telegraft.impl.node.comparison.rounds``).

Tables are STRICT. The replicated ones have no counters that could disagree with their rows: a chat's length is
``max(seq)``, an index lookup. The connection uses the legacy transaction mode, which sqlite-utils requires.
"""

import sqlite3
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import chain
from pathlib import Path
from shlex import quote
from typing import Final, NamedTuple, TypeAlias

from sqlite_utils import Database

from telegraft.impl.chat.store import abridged, epochs, files
from telegraft.impl.chat.store.derived_tables import derived, mentions
from telegraft.impl.chat.store.logical_state import CHUNKS
from telegraft.impl.chat.store.migration import ADDITIONS, migrate
from telegraft.impl.runtime import formats
from telegraft.impl.runtime.limits import DEFAULT_LIMITS, Limits
from telegraft.impl.storage.disk import FILE_MODE, AlreadyLocked, Disk, DiskLock, file_exists

Connect: TypeAlias = Callable[..., sqlite3.Connection]
"""A function like ``sqlite3.connect``."""

IN_MEMORY: Final = ":memory:"

APPLICATION_ID: Final = 0x54475254
"""``TGRT`` in ASCII, which identifies the file as Telegraft's (SQLite header, offset 68)."""

DATABASE_VERSION: Final = formats.CHAT_VERSIONS[1].database
"""The ``user_version`` of a new file. Older files are rebuilt: version 1 did not name the node, and version 2 measured
log time differently."""

# The ``user_version`` of a file with rows that need each format. Releases that would ignore those rows refuse it.
FORMAT_2_USER_VERSION: Final = formats.CHAT_VERSIONS[2].database
FORMAT_3_USER_VERSION: Final = formats.CHAT_VERSIONS[3].database
FORMAT_4_USER_VERSION: Final = formats.CHAT_VERSIONS[4].database
FORMAT_5_USER_VERSION: Final = formats.CHAT_VERSIONS[5].database
LATEST_VERSION: Final = formats.CHAT_VERSIONS[formats.FORMAT].database

FORMAT_BY_TABLE: Final = {
    "implicit_guests": 3,
    "epochs": 4,
    "bans": 5,
    "invitations": 5,
    "mutes": 5,
    "reset_codes": 5,
    "offered_claims": 6,
    "clock_corrections": 6,
    "narrow_scopes": 6,
    "replaced_invitations": 6,
    "reset_code_issuers": 6,
    "tenures": 6,
    "files": 9,
    "file_chunks": 9,
    "bot_messages": 9,
    "followed_chats": 9,
    "push_subscriptions": 9,
    "join_links": 9,
    "backup_tokens": 10,
    "opened_registration": 12,
    "standby_claims": 12,
    "adopted_rules": 12,
}
"""The replicated tables that came after format 2, and the format that added each."""

VERSION_BY_TABLE: Final = {table: formats.CHAT_VERSIONS[added].database for table, added in FORMAT_BY_TABLE.items()}
"""The ``user_version`` that a row in each of these tables requires."""

_SELECT_VERSION: Final = f"SELECT max({FORMAT_2_USER_VERSION}, {{}})".format(
    ", ".join(f"{version} * EXISTS (SELECT 1 FROM {table})" for table, version in VERSION_BY_TABLE.items())
)

SQLITE_VERSION_MIN: Final = (3, 37, 0)
"""The first SQLite version with STRICT tables. ``RETURNING`` and ``ON CONFLICT`` without a target need 3.35."""

LOCK_TIMEOUT_S: Final = 10.0
"""How long opening the file waits for another program that is reading it, such as a backup tool."""

LOCK_SUFFIX: Final = "-lock"
"""The suffix of the lock file that a state machine holds while the database is open."""

SEARCH_SUFFIX: Final = "-search"
"""Follows the name of a database in the names of its search index's files."""

AUXILIARY_SUFFIXES: Final = ("-wal", "-journal", "-shm")
"""The suffixes of SQLite's auxiliary files. Left next to a different database, they corrupt it. Only earlier releases
and other programs create a -shm file."""

CACHE_KIB: Final = 64 * 1024
"""The size of SQLite's page cache, which fits the index of a million stored responses. With SQLite's default of 2 MiB,
a message with a random transaction id takes 25% longer."""

CACHED_STATEMENTS: Final = 512
"""The size of the prepared statement cache: enough for the rules, and every size of each ``MultiRow``."""

CHECKED_BYTES: Final = 32 * 1024 * 1024
"""The most data whose structure is checked when a file is opened, which takes about 0.3 s."""

FILE_LIMIT: Final = "the limit on open files (`ulimit -n`, LimitNOFILE)"
"""SQLite does not say why it could not open a file, so the advice names this candidate too."""

MAX_FINDINGS: Final = 10
"""The most problems that a check of the structure reports."""

CORRUPT_VERSION: Final = -1
"""The ``user_version`` of a file in which a row was unreadable, so that the next start rebuilds it. Its structure may
be intact: invalid UTF-8 is detected only when the text is read."""

_NOT_A_DATABASE: Final = frozenset({sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_ERROR})
"""SQLite's error codes for invalid content, as opposed to disk, permission and lock errors."""

MOVES_INDEX: Final = """
    CREATE INDEX IF NOT EXISTS moves ON messages (chat_id, author, seq) WHERE kind != 'text'
"""
"""An index that finds a user's last join or leave in a chat of any length. Files of release 0.1.0 lack it."""

FORMAT_2_SCHEMA: Final = (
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
    # The scopes of the sessions that are API tokens.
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
    # These two find the chats that a user has left, or was removed from, since a given message.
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
    # The last log entry that deleted texts without a chat message; at most one row.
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
    # The rows of the plug-in state machine.
    "CREATE TABLE IF NOT EXISTS custom_rows (key TEXT PRIMARY KEY, value TEXT NOT NULL) STRICT, WITHOUT ROWID",
    # A ring buffer of digests of the plug-in's recent commands on this node; not replicated.
    """
    CREATE TABLE IF NOT EXISTS custom_digests (
        place     INTEGER PRIMARY KEY,
        log_index INTEGER NOT NULL,
        digest    TEXT NOT NULL,
        command   TEXT NOT NULL
    ) STRICT
    """,
)
"""Tables and indexes that files of earlier releases lack."""

TABLES: Final = (
    # The node that the state belongs to; not replicated. ``syncs``, which earlier releases ignore, is the time at
    # which ``telegraft.impl.chat.store.scrubber`` last finished.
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
        text       TEXT NOT NULL
    ) STRICT
    """,
    # This index and ``answers_by_scope`` are not table constraints, so that an import can create them last. In files
    # of earlier releases they are, and have other names: no query may name them.
    "CREATE UNIQUE INDEX messages_by_chat ON messages (chat_id, seq)",
    MOVES_INDEX,
    # The stored response of each transaction. Log time never decreases, so log_index orders the rows by time_ms, and
    # the oldest are found without another index. Responses to batch entries have their own range of log_index.
    """
    CREATE TABLE answers (
        log_index INTEGER PRIMARY KEY,
        scope     BLOB NOT NULL,
        body      BLOB NOT NULL,  -- digest of the command as the client meant it
        reply     BLOB NOT NULL,
        time_ms   INTEGER NOT NULL
    ) STRICT
    """,
    "CREATE UNIQUE INDEX answers_by_scope ON answers (scope)",
)


class StateUnusable(Exception):
    """The database cannot be opened, and was not modified. The message gives the cause and the remedy."""


class StateDamaged(StateUnusable):
    """The file is corrupt, belongs to another cluster or has an obsolete schema. It can be rebuilt from the newest
    snapshot and the log."""


class Origin(NamedTuple):
    """The identity of the node that a database belongs to, as recorded in its data directory.

    ``incarnation`` distinguishes a node's successive data directories. The defaults are for a state machine without a
    node.
    """

    cluster: str = ""
    group: int = 0
    incarnation: int = 1

    def __str__(self) -> str:
        return f"group {self.group} of cluster {self.cluster!r}, incarnation {self.incarnation}"


def lock_database(disk: Disk, path: Path) -> DiskLock:
    """Acquire and return the lock for the database at ``path``, which need not exist yet.

    Raises ``StateUnusable`` if another process holds the lock or the lock file cannot be opened.
    """
    lock = path.with_name(path.name + LOCK_SUFFIX)
    try:
        return disk.lock(lock)
    except AlreadyLocked as error:
        holder = f" ({error.holder})" if error.holder else ""
        raise StateUnusable(f"{path} is in use by another process{holder}: stop that one first") from error
    except OSError as error:
        raise StateUnusable(
            f"{path} cannot be opened ({error}): check that its directory exists and is writable"
        ) from error


def lookup_failed(error: OSError) -> StateUnusable:
    return StateUnusable(f"{error.filename} cannot be looked up ({error.strerror}): check the disk and the permissions")


def make_private(path: str | Path) -> None:
    """Create the file with owner-only permissions if it is missing. SQLite's auxiliary files inherit them."""
    if str(path) != IN_MEMORY:
        with suppress(OSError):  # it exists already, or SQLite will report the same error
            Path(path).touch(FILE_MODE, exist_ok=False)


def check_sqlite_version() -> None:
    """Raise ``StateUnusable`` if SQLite is too old for the schema; it would report an intact database as malformed."""
    if sqlite3.sqlite_version_info < SQLITE_VERSION_MIN:
        minimum = ".".join(map(str, SQLITE_VERSION_MIN))
        raise StateUnusable(
            f"this Python has SQLite {sqlite3.sqlite_version}, but Telegraft needs {minimum}: use a newer Python"
        )


def open_database(
    path: str | Path,
    origin: Origin = Origin(),  # noqa: B008
    *,
    check: bool = True,
    connect: Connect = sqlite3.connect,
) -> Database:
    """Open or create the database at ``path``, in an existing directory, or ``":memory:"``.

    ``origin`` is written to a new file and compared with an existing one. ``check`` verifies the structure unless the
    file is too large. Use the connection from one thread at a time. Raises ``StateUnusable``, or its subclass
    ``StateDamaged`` if the state can be rebuilt.
    """
    check_sqlite_version()
    make_private(path)
    address = IN_MEMORY if str(path) == IN_MEMORY else _uri(Path(path), "rwc")
    try:
        with ExitStack() as on_failure:
            connection = connect(
                address, uri=True, timeout=LOCK_TIMEOUT_S, check_same_thread=False, cached_statements=CACHED_STATEMENTS
            )
            on_failure.callback(connection.close)
            # Plugins of sqlite-utils could change what SQL means here, and differ between nodes.
            database = Database(connection, execute_plugins=False)
            with _reporting_corrupt_schema():
                _validate_and_configure(database, path, origin)
            if check:
                check_structure(connection)
            on_failure.pop_all()
    except sqlite3.Error as error:
        raise to_state_error(path, error) from error
    return database


@contextmanager
def _reporting_corrupt_schema() -> Iterator[None]:
    """Convert the ``UnicodeDecodeError`` that a corrupt schema can cause into ``sqlite3.DatabaseError``."""
    try:
        yield
    except UnicodeDecodeError as error:
        raise sqlite3.DatabaseError("its schema is damaged") from error


def _uri(path: Path, mode: str) -> str:
    """Return the URI that opens the file with an exclusive process lock and without memory mapping."""
    return f"{path.absolute().as_uri()}?mode={mode}&vfs=unix-excl"


def open_reader(path: Path, mode: str = "rw", connect: Connect = sqlite3.connect) -> sqlite3.Connection:
    """Open an additional connection that keeps seeing the current state despite later writes.

    Use it from one thread at a time. It never checkpoints while the writer is open.

    With ``mode`` "rw", the last connection to close deletes the -wal file by name, even if that file now belongs to a
    database that has replaced this one. Mode "ro" avoids that, but requires another connection to be open already.
    """
    connection = connect(
        _uri(path, mode),  # a read-only connection that is the first of its process would map a -shm file
        uri=True,
        timeout=LOCK_TIMEOUT_S,
        isolation_level=None,
        check_same_thread=False,
    )
    try:
        connection.execute("PRAGMA fullfsync = ON")
        connection.execute("PRAGMA wal_autocheckpoint = 0")
        connection.execute("PRAGMA query_only = ON")
        connection.execute("BEGIN")
        connection.execute("SELECT applied_index FROM progress").fetchone()  # BEGIN alone does not pin the state
    except BaseException:
        connection.close()
        raise
    return connection


def _has_wal_file(path: Path) -> bool:
    """Report a failed lookup as SQLite would, and not as a missing file, which would show an older state."""
    try:
        return file_exists(path.with_name(path.name + "-wal"))
    except OSError as cause:
        error = sqlite3.OperationalError(f"its -wal file cannot be looked up: {cause.strerror}")
        error.sqlite_errorcode = sqlite3.SQLITE_IOERR
        raise error from cause


@contextmanager
def open_read_only(path: Path, *, journal: bool = True) -> Iterator[sqlite3.Connection]:
    """Yield a connection to a database that no process has open, without modifying any file. Raises ``sqlite3.Error``.

    ``journal=False`` ignores the -wal file, which cannot be read on read-only media; the state may then be older.
    """
    if not journal or not _has_wal_file(path):
        address = f"{path.absolute().as_uri()}?mode=ro&immutable=1"
        with _reporting_corrupt_schema(), closing(sqlite3.connect(address, uri=True)) as connection:
            yield connection
        return

    # This takes two connections. The first to read must be writable, or SQLite would create a -shm file. The last to
    # close must be read-only, or SQLite would move the -wal file into the database.
    with (
        _reporting_corrupt_schema(),
        closing(sqlite3.connect(_uri(path, "ro"), uri=True, timeout=LOCK_TIMEOUT_S)) as closed_last,
        closing(open_reader(path)) as connection,
    ):
        closed_last.execute("SELECT applied_index FROM progress").fetchone()  # SQLite opens the -wal file lazily
        yield connection


def create_tables(connection: sqlite3.Connection, origin: Origin) -> None:
    """Create an empty database's tables, version markers and ``origin`` row, in the caller's transaction."""
    additions = (statements for schema in ADDITIONS.values() for statements in schema.values())
    for statement in chain(TABLES, FORMAT_2_SCHEMA, mentions.TABLES, [derived.SCHEMA], *additions, [epochs.SCHEMA]):
        connection.execute(statement)
    connection.execute("INSERT INTO origin VALUES (1, ?, ?, ?, 0)", origin)
    connection.execute(f"PRAGMA application_id = {APPLICATION_ID}")
    connection.execute(f"PRAGMA user_version = {DATABASE_VERSION}")


def update_user_version(connection: sqlite3.Connection) -> None:
    """Set the file's ``user_version`` to the format that its rows need, in the caller's transaction.

    Call this after adding a row to any table that format 1 lacks, so that a release which would ignore the row refuses
    the file.
    """
    (version,) = connection.execute(_SELECT_VERSION).fetchone()
    connection.execute(f"PRAGMA user_version = {version}")


def size_bytes(connection: sqlite3.Connection) -> int:
    """Return the size of the database as the connection sees it, including pages that are not in the file yet."""
    return read_pragma(connection, "page_count") * read_pragma(connection, "page_size")


def used_bytes(connection: sqlite3.Connection) -> int:
    """Return the size of the database without its free pages, which no check reads."""
    return size_bytes(connection) - free_page_bytes(connection)


def free_page_bytes(connection: sqlite3.Connection) -> int:
    """Return the size of the pages that SQLite reuses before it enlarges the file."""
    return read_pragma(connection, "freelist_count") * read_pragma(connection, "page_size")


def check_structure(connection: sqlite3.Connection) -> None:
    """Check the structure, not the content, as far as ``CHECKED_BYTES`` allows. Raises ``sqlite3.DatabaseError``."""
    is_abridged = used_bytes(connection) > CHECKED_BYTES
    if is_abridged and not abridged.fits(connection, CHECKED_BYTES):
        return
    if findings := _findings(connection, "quick_check", is_abridged=is_abridged):
        raise sqlite3.DatabaseError(f"its structure is damaged: {findings[0]}")


def _findings(connection: sqlite3.Connection, check: str, *, is_abridged: bool) -> list[str]:
    """Run one of SQLite's checks on the whole file, or on all tables but that of the chunks."""
    arguments = [str(MAX_FINDINGS)]
    if is_abridged:
        select = "SELECT quote(name) FROM sqlite_schema WHERE type = 'table' AND name != ?"
        arguments = [name for (name,) in connection.execute(select, (CHUNKS.name,))]
        arguments.append("sqlite_schema")  # includes the list of free pages

    lines = [line for argument in arguments for (line,) in connection.execute(f"PRAGMA {check}({argument})")]
    return [line for line in lines if line != "ok"][:MAX_FINDINGS]


def derived_data_problems(connection: sqlite3.Connection, *, is_abridged: bool = False) -> list[str]:
    """Check the file's structure, indexes and derived tables, and return a description of each problem.

    The state's digest covers only the replicated rows, so it cannot reveal such damage.
    """
    problems = [f"SQLite reports {line}" for line in _findings(connection, "integrity_check", is_abridged=is_abridged)]

    if connection.execute("SELECT 1 FROM sqlite_schema WHERE name = 'open_chats'").fetchall():  # since format 5
        stored = "SELECT chat_id FROM open_chats"
        expected = "SELECT chat_id FROM chats WHERE chat_id NOT IN (SELECT chat_id FROM private_chats)"
        select = f"SELECT 1 WHERE EXISTS ({stored} EXCEPT {expected}) OR EXISTS ({expected} EXCEPT {stored})"
        if connection.execute(select).fetchall():
            problems.append("its table open_chats does not match the chats")

    if connection.execute("SELECT 1 FROM sqlite_schema WHERE name = 'files'").fetchall():  # since format 9
        problems += files.problems(connection)

    has_timeline = connection.execute("SELECT 1 FROM sqlite_schema WHERE name = 'reaction_entries'").fetchall()
    if has_timeline and not problems and derived.is_current(connection):  # the next start rebuilds stale tables
        problems += [f"its table {table} does not match the messages" for table in derived.damaged_tables(connection)]
    return problems


def _validate_and_configure(database: Database, path: str | Path, origin: Origin) -> None:
    """Validate the file's program, version and origin, apply the settings, and create any missing tables."""
    connection = database.conn
    connection.execute("PRAGMA fullfsync = ON")
    application_id = read_pragma(connection, "application_id")
    version = read_pragma(connection, "user_version")
    is_empty = read_pragma(connection, "schema_version") == 0

    if not is_empty and application_id != APPLICATION_ID:
        raise StateUnusable(
            f"{path} is a database of another program: give the node a data directory of its own, or move the file away"
        )
    if version > LATEST_VERSION:
        raise StateUnusable(
            f"{path} has database version {version}, but this release supports versions up to {LATEST_VERSION}: "
            "run the release that wrote it, or a newer one"
        )
    if version == CORRUPT_VERSION:
        raise StateDamaged(f"{path} contains unreadable data: the node rebuilds it from its log")
    if not is_empty and version < DATABASE_VERSION:
        raise StateDamaged(
            f"{path} has database version {version}, of an earlier release: the node rebuilds it from its log"
        )
    if not is_empty:
        _check_rows(connection, path, origin)

    database.enable_wal()
    connection.execute("PRAGMA synchronous = NORMAL")
    connection.execute("PRAGMA secure_delete = ON")  # overwrite deleted data in the file
    connection.execute("PRAGMA journal_size_limit = 0")
    connection.execute("PRAGMA wal_autocheckpoint = 0")
    connection.execute("PRAGMA temp_store = FILE")  # a migration may sort more index keys than fit in memory

    with database.atomic():
        if is_empty:
            create_tables(connection, origin)
        else:
            # If opening the file or its -wal file for writing fails, even with EMFILE, SQLite silently opens it for
            # reading. Only a write shows that. This one changes no page.
            connection.execute("DELETE FROM progress WHERE 0")
            for statement in (MOVES_INDEX, *FORMAT_2_SCHEMA, *mentions.TABLES, derived.SCHEMA, epochs.SCHEMA):
                connection.execute(statement)
    # Migrate before enlarging the cache, because the cache size also limits the memory used for sorting.
    migrate(connection, Path(path).parent)
    connection.execute(f"PRAGMA cache_size = -{CACHE_KIB}")
    with database.atomic():
        derived.rebuild_if_stale(connection)

    if is_empty:  # sync the schema: if a power loss erased it, the node could not start on a full disk
        connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
    connection.execute("PRAGMA temp_store = MEMORY")


def _check_rows(connection: sqlite3.Connection, path: str | Path, origin: Origin) -> None:
    """Check that the tables ``progress`` and ``origin`` each have their row, and that the origin matches."""
    if connection.execute("SELECT count(*) FROM progress").fetchone() != (1,):
        raise sqlite3.DatabaseError("the row with the applied index is missing")
    row = connection.execute("SELECT cluster, group_number, incarnation FROM origin").fetchone()
    if row is None:
        raise sqlite3.DatabaseError("the row with the cluster identity is missing")
    owner = Origin(*row)
    if owner != origin:
        raise StateDamaged(
            f"{path} holds the state of {owner}, and this node belongs to {origin}: check the name of the cluster and "
            "the data directory in the node's configuration"
        )


def read_pragma(connection: sqlite3.Connection, name: str) -> int:
    (value,) = connection.execute(f"PRAGMA {name}").fetchone()
    return int(value)


def is_corruption(error: BaseException) -> bool:
    """Return whether the error means corrupt content, as opposed to a disk, permission or lock problem."""
    if type(error) not in (sqlite3.DatabaseError, sqlite3.OperationalError):
        return False
    return _primary_code(error) in _NOT_A_DATABASE


def _primary_code(error: BaseException) -> int:
    """Return SQLite's primary result code, which is the low byte of the extended code.

    An error without a code counts as corruption: it comes from this module's checks or from an undecodable text.
    """
    return getattr(error, "sqlite_errorcode", sqlite3.SQLITE_CORRUPT) & 0xFF


def to_state_error(path: str | Path, error: sqlite3.Error) -> StateUnusable:
    """Convert an error from opening the file into a ``StateUnusable`` that names the remedy."""
    code = _primary_code(error)
    if code in (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED):
        return StateUnusable(
            f"{path} is in use by another process ({error}): stop that one first (`fuser -v {quote(str(path))}` shows "
            "which it is)"
        )
    if code == sqlite3.SQLITE_CANTOPEN:
        advice = f"check that its directory exists and is writable, and {FILE_LIMIT}"
        return StateUnusable(f"{path} cannot be opened ({error}): {advice}")
    if code == sqlite3.SQLITE_READONLY:
        return StateUnusable(
            f"{path} cannot be opened for writing: the process has too many open files, lacks permission, or the disk "
            f"is read-only. Check {FILE_LIMIT}, the owner of the file and of its -wal file, and the disk"
        )
    if not is_corruption(error):
        return StateUnusable(
            f"{path} cannot be opened ({error}): check the disk, its free space and the file permissions"
        )
    return StateDamaged(
        f"{path} cannot be read as a database ({error}): move it and its -wal file away and start again; "
        "the node rebuilds it from its newest snapshot and its log"
    )


# --- checkpoints ------------------------------------------------------------------------------------------------


class Checkpoints:
    """Runs checkpoints, which copy committed pages from the -wal file into the database, while commits continue.

    A checkpoint blocks its connection for 50 to 150 ms, or several hundred on a busy disk, so it uses a separate
    connection and thread. SQLite restarts the -wal file at the first commit after a checkpoint that copied everything.
    Under load, checkpoints therefore repeat until one finishes before the next commit.

    *The WAL-reset bug.* SQLite 3.7.0 to 3.51.2 can corrupt the database if a checkpoint begins with nothing to copy
    while another connection's commit restarts the -wal file. No commit restarts the file while something is left to
    copy, so a checkpoint runs only after a commit that began after the previous checkpoint ended.

    ``path`` is None in memory, where none are needed. Call ``commit_begins`` and ``committed`` from the state machine's
    thread.
    """

    def __init__(self, path: Path | None, connect: Connect = sqlite3.connect) -> None:
        self._path = path
        self._connect = connect
        self._lock = threading.Lock()
        self._is_closed = False
        self._begun = 0  # the number of commits that have begun
        self._committed = 0  # the value of ``_begun`` at the last successful commit
        self._begun_at_checkpoint = 0  # the value of ``_begun`` when the last checkpoint ended
        self._has_chunks = False  # whether the last commit stored any
        self.is_suspended = False
        """While set, only ``truncate`` makes checkpoints."""

    @property
    def has_run(self) -> bool:
        return self._begun_at_checkpoint > 0

    def commit_begins(self) -> None:
        self._begun += 1

    def committed(self, *, has_chunks: bool = False) -> None:
        assert self._begun > self._committed, "a commit is announced before it runs"
        self._committed = self._begun
        self._has_chunks = has_chunks

    def is_due(self, wal_bytes: int, limits: Limits = DEFAULT_LIMITS) -> bool:
        if self.is_suspended:
            return False
        # Waiting saves work only for pages that are written repeatedly, and a large sync delays those of the log.
        due_bytes = limits.checkpoint_bytes // 4 if self._has_chunks else limits.checkpoint_bytes
        return wal_bytes >= due_bytes and self._committed > self._begun_at_checkpoint

    def run(self) -> None:
        """Run a checkpoint if there is something to copy. Thread-safe. Raises ``sqlite3.Error``."""
        with self._lock:
            if self._path is None or self._is_closed or self.is_suspended:
                return
            # Without a commit since the last checkpoint, this one could trigger SQLite's WAL-reset bug.
            if self._committed <= self._begun_at_checkpoint:
                return

            connection = open_reader(self._path, connect=self._connect)
            try:
                connection.execute("COMMIT")  # ends the read transaction that ``open_reader`` began
                connection.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchone()
            finally:
                connection.close()
                self._begun_at_checkpoint = self._begun

    def truncate(self, writer: sqlite3.Connection, wait_ms: int) -> bool:
        """Copy all pages and empty the -wal file. Return False if readers still need it after ``wait_ms``.

        This uses the writing connection, between two transactions, so no commit can race with it. Raises
        ``sqlite3.Error``.
        """
        with self._lock:
            writer.execute(f"PRAGMA busy_timeout = {wait_ms}").fetchall()
            try:
                is_busy, _, _ = writer.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
            finally:
                self._begun_at_checkpoint = self._begun
                writer.execute(f"PRAGMA busy_timeout = {int(LOCK_TIMEOUT_S * 1000)}").fetchall()
        return not is_busy

    def close(self) -> None:
        """Wait for a running checkpoint and prevent further ones."""
        with self._lock:
            self._is_closed = True
