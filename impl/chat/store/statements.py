"""Runs one SQL statement for many rows.

A statement costs more than the work for one row, and releases the GIL, which a busy thread may then keep for
milliseconds. ``executemany`` does not help, because it runs its statement once for each row.
"""

import sqlite3
from collections.abc import Iterable
from functools import reduce
from operator import iadd
from typing import Any, Final

ROWS_PER_STATEMENT: Final = 32
"""The most rows in one statement. SQLite prepares a statement for each count."""


class MultiRow:
    """A statement in which ``{rows}`` stands for a ``VALUES`` clause. SQLite names its columns ``column1`` and so on.

    A frequent lookup should join that clause, because ``IN`` would first copy the values into a temporary index.
    """

    def __init__(self, template: str, columns: int) -> None:
        row = f"({', '.join('?' * columns)})"
        self._most_values = ROWS_PER_STATEMENT * columns
        self._by_value_count = {
            count * columns: template.format(rows=f"VALUES {', '.join([row] * count)}")
            for count in range(1, ROWS_PER_STATEMENT + 1)
        }

    def __call__(self, connection: sqlite3.Connection, rows: Iterable[Iterable[object]]) -> list[Any]:
        """Run the statement for all rows, in order, and return what it selects."""
        return self.with_values(connection, reduce(iadd, rows, []))  # flattens faster than ``chain``

    def with_values(self, connection: sqlite3.Connection, values: list[object]) -> list[Any]:
        """Do the same for rows that are given as one flat list."""
        if statement := self._by_value_count.get(len(values)):
            return connection.execute(statement, values).fetchall()

        selected: list[Any] = []
        for first in range(0, len(values), self._most_values):
            chunk = values[first : first + self._most_values]
            selected += connection.execute(self._by_value_count[len(chunk)], chunk)
        return selected


class Insert(MultiRow):
    """A multi-row ``INSERT`` into one table.

    It uses ``OR FAIL``, because an error rolls back the whole transaction anyway. Otherwise SQLite copies each changed
    page into a statement journal. SQLite 3.54 does so regardless, which is why the database keeps that journal in
    memory.
    """

    def __init__(self, table: str, columns: int) -> None:
        super().__init__(f"INSERT OR FAIL INTO {table} {{rows}}", columns)
