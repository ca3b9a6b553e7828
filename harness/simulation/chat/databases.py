"""Opens real SQLite connections whose calls can fail with each error that SQLite can return for them.

``CallSites`` chooses the calls, by the name ``db.ROLE.OPERATION``. The role is ``state``, ``reader``, ``checkpoint``,
``import`` or ``search``. ``SQLITE_INTERRUPT`` is not injected, because only a query's own budget causes it.
"""

import sqlite3
import sys
from collections import Counter
from collections.abc import Callable, Collection
from random import Random
from types import FrameType
from typing import Any, Literal

from telegraft.harness.chat.faulty_disk import FaultyConnection, sqlite_error
from telegraft.harness.simulation.call_sites import CallSites
from telegraft.harness.simulation.chat.database_files import DatabaseFiles
from telegraft.impl.chat.store.database import SEARCH_SUFFIX
from telegraft.impl.chat.store.snapshots import NEW_SUFFIX

FULL = "SQLITE_FULL"
CORRUPT = "SQLITE_CORRUPT"
NO_MEMORY = "SQLITE_NOMEM"
FAILED_SYNC = "SQLITE_IOERR_FSYNC"

ERRORS = {
    "open": ("SQLITE_CANTOPEN", NO_MEMORY),
    "read": ("SQLITE_IOERR_READ", "SQLITE_BUSY", CORRUPT, NO_MEMORY),
    "write": (FULL, "SQLITE_IOERR_WRITE", "SQLITE_READONLY", "SQLITE_BUSY", CORRUPT, NO_MEMORY),
    "commit": (FULL, "SQLITE_IOERR_WRITE", FAILED_SYNC),
    "rollback": ("SQLITE_IOERR_READ",),
    "copy": (FULL, "SQLITE_IOERR_WRITE", FAILED_SYNC),
    "setting": (),
}

NOT_IN_CLUSTERS = (FULL, CORRUPT, NO_MEMORY)
"""Whole nodes have faults of their own for the first two, and promise nothing without memory."""

MAY_ROLL_BACK = (FULL, "SQLITE_IOERR", NO_MEMORY)
"""The errors after which SQLite may have undone the whole transaction."""


def _role_of(address: str) -> str:
    name = address.rpartition("/")[2]
    if SEARCH_SUFFIX in name:
        return "search"
    if name.endswith(NEW_SUFFIX):
        return "import"
    if "mode=ro&" in name:
        return "reader"
    return "checkpoint" if "mode=rw&" in name else "state"


def _operation_of(sql: str) -> str:
    statement = sql.lstrip()
    if statement.startswith(("COMMIT", "ROLLBACK")):
        return statement.split()[0].lower()
    if statement.startswith("PRAGMA wal_checkpoint"):
        return "copy"
    if statement.startswith(("INSERT", "UPDATE", "DELETE", "CREATE", "DROP", "ALTER", "PRAGMA user_version =")):
        return "write"
    if statement.startswith("BEGIN") or (statement.startswith("PRAGMA") and "=" in statement):
        return "setting"
    return "read"


def _is_called_by_check() -> bool:
    """Return whether a check, and not the node, is using one of the node's connections."""
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame.f_globals["__name__"] in (__name__, FaultyConnection.__module__):
        frame = frame.f_back
    return frame is None or frame.f_globals["__name__"].startswith(("telegraft.harness.", "telegraft.model_checks."))


class Databases:
    """The SQLite library of one process. It never returns the ``excluded`` errors."""

    def __init__(
        self,
        sites: CallSites,
        random: Random,
        is_full: Callable[[], bool] = lambda: False,
        excluded: Collection[str] = (),
        files: DatabaseFiles | None = None,
    ) -> None:
        self.sites = sites
        self.random = random
        self.is_full = is_full
        self.excluded = excluded
        self.files = files or DatabaseFiles()
        self.opened: Counter[str] = Counter()
        """The connections so far, by role."""
        self.connections: list[_Connection] = []
        """Those that are still open."""

    def connect(self, address: object, **options: Any) -> sqlite3.Connection:
        role = _role_of(str(address))
        # A real node would fail only on its other threads, or with another build of SQLite.
        if role in ("state", "reader", "search") and options.get("check_same_thread", True):
            raise SystemError(f"the {role} connection is tied to the thread that opens it")
        if str(address).startswith("file:") and not options.get("uri"):
            raise SystemError(f"the address of the {role} connection is not declared as a URI")

        if error := self.draw(role, "open"):
            raise sqlite_error(error)
        self.opened[role] += 1
        self.connections.append(_Connection(self, role, address, **options))
        return self.connections[-1]

    def draw(self, role: str, operation: str) -> str:
        if not self.sites.armings or _is_called_by_check():
            return ""
        errors = [error for error in ERRORS[operation] if error not in self.excluded]
        return self.sites.draw(f"db.{role}.{operation}", errors)


class _Connection(FaultyConnection):
    def __init__(self, databases: Databases, role: str, address: object, **options: Any) -> None:
        super().__init__(databases.is_full, databases.random, address, **options)
        self._databases = databases
        self.role = role
        sqlite3.Connection.execute(self, "PRAGMA secure_delete = OFF")  # SQLite's default, which some builds change

    def may_fail(self, operation: str) -> None:
        if operation in ("commit", "rollback") and (not self.in_transaction or self.role in ("reader", "checkpoint")):
            return  # there is nothing to write or undo
        error = self._databases.draw(self.role, operation)
        if not error:
            return

        # An import has no journal, so it cannot roll back.
        may_roll_back = error.startswith(MAY_ROLL_BACK) and operation != "rollback" and self.role != "import"
        if may_roll_back and self._databases.random.random() < 0.5:
            super().rollback()
        raise sqlite_error(error)

    def execute(self, sql: str, parameters: Any = (), /) -> sqlite3.Cursor:
        self._before_statement(sql)
        cursor = sqlite3.Connection.execute(self, sql, parameters)
        if "synchronous" in sql and "=" in sql:
            self._databases.files.record_setting(self)
        return cursor

    def _before_statement(self, sql: str) -> None:
        super()._before_statement(sql)
        if self._databases.sites.armings:
            self.may_fail(_operation_of(sql))

    def cursor(self) -> sqlite3.Cursor:  # type: ignore[override]
        return super().cursor(_Cursor)

    def commit(self) -> None:
        self.may_fail("commit")
        super().commit()

    def rollback(self) -> None:
        self.may_fail("rollback")
        super().rollback()

    def __exit__(self, kind: Any, error: Any, traceback: Any) -> Literal[False]:
        if kind is None:
            try:
                self.may_fail("commit")
            except sqlite3.Error:
                super().rollback()  # as Python does
                raise
        return super().__exit__(kind, error, traceback)

    def close(self) -> None:
        super().close()
        if self in self._databases.connections:
            self._databases.connections.remove(self)


class _Cursor(sqlite3.Cursor):
    def fetchmany(self, size: int | None = 1) -> list[Any]:
        assert isinstance(self.connection, _Connection)
        self.connection.may_fail("read")
        return super().fetchmany(size)
