"""Supports guests: people who chat on the nodes of a demo while the workload runs.

The history records only the workload's calls, which never touch a guest's chat or account. However, many responses
include the length of the user directory, which guest accounts change. After the nodes stop, ``add_accounts`` therefore
adds each account that no workload client requested to the history, as a call with unknown outcome invoked at the start.
A run without guests is checked as strictly as any other.
"""

from __future__ import annotations

import shutil
import sqlite3
from collections.abc import Collection, Iterable, Sequence
from contextlib import closing, suppress
from itertools import islice
from pathlib import Path
from typing import Any, Final

import msgspec
import trio

from harness.recorder import RESERVED_INDICES
from impl.chat.subscriptions.subscriber import InChat
from impl.client.client import Client
from impl.client.errors import NotDone

HOST: Final = "telegraft"
"""The user who creates the guest chat."""

HOST_CREATION: Final = {"username": HOST, "txn_id": "host"}
"""The request that creates the host. A workload client sends it first, so that it is in the history."""

CHAT: Final = "demo"

WELCOME: Final = (
    "Write something. During the run, nodes of this group are killed, paused and cut off. What you write is here once, "
    "and in its order, all the same."
)

MAX_ACCOUNTS: Final = RESERVED_INDICES
"""The maximum number of guest accounts; the first indices of a history are reserved for them."""


class TooManyAccounts(Exception):
    """Guests created more accounts than the history has reserved indices."""


async def open_chat(urls: Sequence[str]) -> int:
    """Create the guest chat and return its id. Idempotent; client errors propagate."""
    async with Client(urls) as client:
        host = await _host(client)
        chat_id = (await host.create_chat(CHAT, txn_id="chat")).chat_id
        await host.send(chat_id, WELCOME, txn_id="welcome")
    return chat_id


async def until_all_have_left(urls: Sequence[str], at_least_s: float) -> None:
    """Wait ``at_least_s``, and then until the host is alone in its chats. Client errors propagate."""
    here: dict[int, tuple[int, ...]] = {}  # users by chat

    def meet(told: InChat) -> None:
        here[told.chat_id] = told.here

    async def follow() -> None:
        with suppress(NotDone):  # all nodes have stopped
            async with host.events(people=meet) as events:
                async for _ in events:
                    pass
        here.clear()

    async with Client(urls) as client, trio.open_nursery() as nursery:
        host = await _host(client)
        nursery.start_soon(follow)
        await trio.sleep(at_least_s)
        while any(len(users) > 1 for users in here.values()):  # noqa: ASYNC110 - people do not notice a second
            await trio.sleep(1)
        nursery.cancel_scope.cancel()


async def _host(client: Client) -> Client:
    """Return a client for the host, creating the user if needed."""
    created = await client.create_user(**HOST_CREATION)
    return client.as_user(created.user_id)


def add_accounts(history: Path, data_dirs: Iterable[Path], later: Collection[str] = ()) -> int:
    """Prepend the guest accounts to a finished history and return their number. Ignores the names in ``later``, which
    were created after the history ended. Raises ``TooManyAccounts``."""
    known = {name for data_dir in data_dirs for name in usernames_in(data_dir)} - set(later)
    if not known:
        return 0
    first: dict[str, Any] = {}
    with history.open("rb") as recorded:
        for line in recorded:
            if not first:
                first = msgspec.json.decode(line)
            if b'"create_user"' in line and b'"invoke"' in line:
                known.discard(msgspec.json.decode(line)["value"]["username"])
    if len(known) > MAX_ACCOUNTS:
        raise TooManyAccounts(
            f"{len(known)} accounts were created beside those of the clients: a history has room for {MAX_ACCOUNTS}"
        )
    if known and first:
        _put_first(history, [_creation(number, name, first) for number, name in enumerate(sorted(known))])
    return len(known)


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


def _put_first(history: Path, records: Iterable[dict[str, Any]]) -> None:
    """Prepend records to a history file."""
    unfinished = history.with_name(history.name + ".unfinished")
    with history.open("rb") as recorded, unfinished.open("wb") as whole:
        whole.writelines(msgspec.json.encode(record) + b"\n" for record in islice(records, MAX_ACCOUNTS))
        shutil.copyfileobj(recorded, whole)
    unfinished.replace(history)
