"""Adds to a history the accounts of guests: people who chat on the nodes of a demo while the workload runs.

The history records only the workload's calls, which never touch a guest's chat or account. However, many responses
include the length of the user directory, which guest accounts change. After the nodes stop, ``add_accounts`` therefore
adds each account that no workload client requested to the history, as a call with unknown outcome invoked at the start.
A run without guests is checked as strictly as any other.
"""

from __future__ import annotations

import shutil
import sqlite3
from collections.abc import Collection, Iterable
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from harness.recorder import RESERVED_INDICES

MAX_ACCOUNTS: Final = RESERVED_INDICES
"""The maximum number of guest accounts; the first indices of a history are reserved for them."""


class TooManyAccounts(Exception):
    """Guests created more accounts than can be added to the history (``MAX_ACCOUNTS``)."""


def add_accounts(history: Path, data_dirs: Iterable[Path], later: Collection[str] = ()) -> int:
    """Prepend the guest accounts to a finished history and return their number. Ignores the names in ``later``, which
    were created after the history ended. Raises ``TooManyAccounts``."""
    names = {name for data_dir in data_dirs for name in usernames_in(data_dir)} - set(later)
    if not names:
        return 0
    first: dict[str, Any] = {}
    with history.open("rb") as recorded:
        for line in recorded:
            if not first:
                first = msgspec.json.decode(line)
            if b'"create_user"' in line and b'"invoke"' in line:
                names.discard(msgspec.json.decode(line)["value"]["username"])
    if len(names) > MAX_ACCOUNTS:
        raise TooManyAccounts(f"guests created {len(names)} accounts, but a history can hold only {MAX_ACCOUNTS}")
    if names and first:
        _prepend(history, [_creation(number, name, first) for number, name in enumerate(sorted(names))])
    return len(names)


def usernames_in(data_dir: Path) -> set[str]:
    """Return every username ever registered in a stopped node's database."""
    database = data_dir / "chat.db"
    if database.exists():
        with suppress(sqlite3.Error), closing(sqlite3.connect(database)) as connection:
            names = connection.execute("SELECT username FROM users UNION SELECT name FROM closed_names")
            return {name for (name,) in names}
    return set()


def _creation(number: int, username: str, first: dict[str, Any]) -> dict[str, Any]:
    """Return an invocation of ``create_user`` that never completes. Its negative process number cannot collide with a
    client's."""
    call = {"username": username, "txn_id": f"person-{number}"}
    return {**first, "index": number, "process": -1 - number, "type": "invoke", "f": "create_user", "value": call}


def _prepend(history: Path, records: Iterable[dict[str, Any]]) -> None:
    """Prepend records to a history file."""
    temporary = history.with_name(history.name + ".unfinished")
    with history.open("rb") as recorded, temporary.open("wb") as combined:
        combined.writelines(msgspec.json.encode(record) + b"\n" for record in records)
        shutil.copyfileobj(recorded, combined)
    temporary.replace(history)
