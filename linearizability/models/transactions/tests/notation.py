"""A short notation for list-append histories in tests."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

from linearizability import Result, check
from linearizability.history import Operation, Outcome
from linearizability.models.transactions.list_append import ListAppend
from linearizability.models.transactions.register_transactions import RegisterTransactions
from linearizability.models.transactions.tests.stores import as_registers, transaction

OUTCOMES = {"!": Outcome.FAIL, "?": Outcome.UNKNOWN}


def history(text: str, order: str = "") -> list[Operation]:
    """Parse transactions separated by "|". "x+1" appends 1 to x, and "x=12" reads x as [1, 2].

    A transaction that ends with "!" failed, one with "?" has no reply, and one with "." is marked as final. All are
    concurrent, unless ``order`` is "realtime" (one after another) or "process" (also in one process).
    """
    operations = []
    for index, part in enumerate(text.split("|")):
        steps = [
            ["append", word[0], int(word[2:])] if word[1] == "+" else ["r", word[0], [*map(int, word[2:])]]
            for word in part.rstrip(" !?.").split()
        ]
        call, outcome = 2 * index if order else 0, OUTCOMES.get(part.strip(" .")[-1], Outcome.OK)
        op = transaction(index, steps, call, call + 1, 0 if order == "process" else index, outcome)
        operations.append(replace(op, is_final=part.strip().endswith(".")))
    return operations


def concurrent(transactions: list[Any]) -> list[Operation]:
    return [transaction(index, steps, 0, 1, index) for index, steps in enumerate(transactions)]


def checked(text: str, level: str = "strict-serializable", order: str = "") -> Result:
    return check(ListAppend(level), history(text, order))


def checked_registers(text: str, level: str = "strict-serializable", order: str = "") -> Result:
    """Like ``checked``, but "x+1" writes 1 to a register, "x=1" reads that, and "x=" reads null."""
    return check(RegisterTransactions(level), as_registers(history(text, order)))


def write(path: Path, calls: list[Any], replies: list[Any] | None = None, types: list[str] | None = None) -> Path:
    """Write concurrent transactions as JSON lines. By default each is ok, and its reply is its call."""
    ends = zip(types or ["ok"] * len(calls), replies or calls, strict=True)
    records = [*enumerate(("invoke", value) for value in calls), *enumerate(ends)]
    lines = [json.dumps({"process": n, "type": type, "f": "txn", "value": value}) for n, (type, value) in records]
    path.write_text("\n".join(lines) + "\n")
    return path
