"""Executes the built-in workloads in SQL, for the adapters of relational databases.

There are three tables: ``objects`` for registers and key-value stores, ``elements`` for sets, and ``lists`` for
transactions. A ``Dialect`` has what differs between databases.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from telegraft.harness.systems.system import Aborted, NotDone, System

MODELS: tuple[str, ...] = ("cas-register", "register", "kv", "set", "list-append")

READS = ("read", "get")

ISOLATION_LEVELS = ("serializable", "repeatable-read", "read-committed")

OPTIONS: Mapping[str, str] = {
    "isolation": f"=LEVEL: for list-append, one of {', '.join(ISOLATION_LEVELS)}; the first is the default",
    "level": "=LEVEL: for list-append, the level to check, as in `telegraft check`; the default is serializable",
    "settings": "=NAME=VALUE,...: more settings for the server",
}

MAX_VALUE_BYTES = 2048
"""The elements of a set must fit into an index entry."""

READ = 'SELECT value FROM objects WHERE "key" = %s'
REPLACE = 'UPDATE objects SET value = %s WHERE "key" = %s AND value = %s'
READ_SET = 'SELECT element FROM elements WHERE "key" = %s'
ADD = "INSERT INTO elements VALUES (%s, %s)"


@dataclass(frozen=True)
class Dialect:
    """One database's statements and errors. A statement's parameters are the key and, if it writes, the value."""

    tables: tuple[str, ...]
    write: str
    create: str  # affects no row if the key exists
    append: str
    read_list: str  # returns the elements as one text, separated by commas
    begin: str  # ``{isolation}`` stands for the level
    is_rejection: Callable[[Exception], bool]  # whether an error proves that nothing was committed
    is_conflict: Callable[[Exception], bool]  # whether another transaction caused it


class Session:
    """Executes the operations of a system's model on a DB-API cursor, whose connection is in autocommit mode."""

    def __init__(self, system: System, dialect: Dialect, cursor: Any) -> None:
        self._system = system
        self._dialect = dialect
        self._cursor = cursor

    def ask(self, f: str, key: str, value: Any) -> Any:
        """Execute one operation, as ``System.ask`` does."""
        try:
            if f == "txn":
                return self._transact(value)
            if f in READS:
                return self._read(f, key)
            if f == "cas":
                return self._compare_and_set(key, *value)
            self._cursor.execute(ADD if f == "add" else self._dialect.write, [key, self._system.pad(value)])
        except Exception as error:
            if self._dialect.is_rejection(error):
                raise self._not_done(error) from error
            raise
        return None

    def _read(self, f: str, key: str) -> Any:
        if self._system.model == "set":
            return self._numbers(self._select(READ_SET, key))
        rows = self._select(READ, key)
        text = self._system.unpad(rows[0]) if rows else ""
        if f == "get":
            return text
        return int(text) if text else None

    def _compare_and_set(self, key: str, old: Any, new: Any) -> bool:
        pad = self._system.pad
        if old == "":
            self._cursor.execute(self._dialect.create, [key, pad(new)])
        else:
            self._cursor.execute(REPLACE, [pad(new), key, pad(old)])
        return bool(self._cursor.rowcount == 1)

    def _transact(self, steps: list[list[Any]]) -> list[list[Any]]:
        """Execute the steps in one transaction, and fill in the lists that they read."""
        database_error = self._cursor.connection.Error
        try:
            self._cursor.execute(self._dialect.begin.format(isolation=isolation(self._system)))
            for step in steps:
                kind, key, element = step
                if kind == "append":
                    self._cursor.execute(self._dialect.append, [key, self._system.pad(element)])
                else:
                    rows = self._select(self._dialect.read_list, key)
                    step[2] = self._numbers(rows[0].split(",")) if any(rows) else []
        except database_error as error:  # nothing commits without COMMIT
            raise self._not_done(error) from error

        self._cursor.execute("COMMIT")
        return steps

    def _not_done(self, error: Exception) -> NotDone:
        """Roll back after a conflict, which is too common to pay for with a new connection."""
        if self._dialect.is_conflict(error):
            with suppress(self._cursor.connection.Error):
                self._cursor.connection.rollback()
                return Aborted(str(error))
        return NotDone(str(error))

    def _select(self, query: str, key: str) -> list[str]:
        self._cursor.execute(query, [key])
        return [str(column) for (column,) in self._cursor.fetchall()]

    def _numbers(self, stored: list[str]) -> list[int]:
        return [int(self._system.unpad(text)) for text in stored]


def isolation(system: System) -> str:
    """Return the chosen isolation level as SQL spells it."""
    return system.chosen.get("isolation", ISOLATION_LEVELS[0]).replace("-", " ")


def chosen_settings(system: System) -> dict[str, str]:
    """Return the server settings in the option ``settings``."""
    if system.options.get("settings") != OPTIONS["settings"]:  # a subclass has its own option of this name
        return {}
    assignments = (text.partition("=") for text in system.chosen.get("settings", "").split(",") if text)
    return {name.strip().replace("-", "_"): value for name, _, value in assignments}


def option_problem(system: System) -> str:
    """Return what is wrong with the values of ``OPTIONS``, or ""."""
    if (level := system.chosen.get("isolation", ISOLATION_LEVELS[0])) not in ISOLATION_LEVELS:
        return f"invalid --option isolation={level}; expected one of {', '.join(ISOLATION_LEVELS)}"
    if system.model != "list-append" and system.chosen.keys() & {"isolation", "level"}:
        return "the options isolation and level require --model list-append"
    if not all(name and value for name, value in chosen_settings(system).items()):
        return f"invalid --option settings={system.chosen['settings']}; expected NAME=VALUE, separated by commas"
    return ""
