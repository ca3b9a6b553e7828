"""People who chat at the nodes of a run, beside its clients.

Theory of operation
-------------------
``open_chat`` makes a chat for people. The clients of the run are not in it.

The history holds the calls of the clients alone. They ask for no chat and no account of a person, so what people write
changes no answer in the history. The number of their accounts does: many answers show the length of the directory.
Once the nodes have stopped, ``add_accounts`` therefore adds each such account to the history, as a call of unknown
outcome that was made when the clients began. These are the accounts in the databases of the nodes that no client has
asked for: a run without people is judged as strictly as ever.

After a demo the nodes go on for people, and ``until_all_have_left`` says until when.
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
"""The user who makes the chat."""

HOST_CREATION: Final = {"username": HOST, "txn_id": "host"}
"""The request that creates the host. A client of the run makes it first, for the history."""

CHAT: Final = "demo"

WELCOME: Final = (
    "Write something. During the run, nodes of this group are killed, paused and cut off. What you write is here once, "
    "and in its order, all the same."
)

MAX_ACCOUNTS: Final = RESERVED_INDICES
"""The accounts of people that a history has room for: its first indices are left free for them."""


class TooManyAccounts(Exception):
    """The history has no room for the accounts that people have created."""


async def open_chat(urls: Sequence[str]) -> int:
    """The id of the chat for people. Called again, it returns the same chat. Raises as the client does."""
    async with Client(urls) as client:
        host = await _host(client)
        chat_id = (await host.create_chat(CHAT, txn_id="chat")).chat_id
        await host.send(chat_id, WELCOME, txn_id="welcome")
    return chat_id


async def until_all_have_left(urls: Sequence[str], at_least_s: float) -> None:
    """Wait for this long, and then until the host is alone in its chats. Raises as the client does."""
    here: dict[int, tuple[int, ...]] = {}  # users by chat

    def meet(told: InChat) -> None:
        here[told.chat_id] = told.here

    async def follow() -> None:
        with suppress(NotDone):  # no node runs any more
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
    """A client for the host, who is created if need be."""
    created = await client.create_user(**HOST_CREATION)
    return client.as_user(created.user_id)


def add_accounts(history: Path, data_dirs: Iterable[Path], later: Collection[str] = ()) -> int:
    """Add the accounts of people to a history that is complete, whose first ``MAX_ACCOUNTS`` indices are free. Returns
    their number. ``later``: names of accounts that were made after the history. Raises ``TooManyAccounts``."""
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
    """All names that were ever given to a user, from the database of a node that has stopped."""
    database = data_dir / "chat.db"
    if database.exists():
        with suppress(sqlite3.Error), closing(sqlite3.connect(database)) as connection:
            names = connection.execute("SELECT username FROM users UNION SELECT name FROM closed_names")
            return {name for (name,) in names}
    return set()


def _creation(number: int, username: str, first: dict[str, Any]) -> dict[str, Any]:
    """The call that created an account. It has no end: its outcome is unknown. No client has a negative number."""
    call = {"username": username, "txn_id": f"person-{number}"}
    return {**first, "index": number, "process": -1 - number, "type": "invoke", "f": "create_user", "value": call}


def _put_first(history: Path, records: Iterable[dict[str, Any]]) -> None:
    """Put records before those of a history."""
    unfinished = history.with_name(history.name + ".unfinished")
    with history.open("rb") as recorded, unfinished.open("wb") as whole:
        whole.writelines(msgspec.json.encode(record) + b"\n" for record in islice(records, MAX_ACCOUNTS))
        shutil.copyfileobj(recorded, whole)
    unfinished.replace(history)
