"""Users, chats and first messages, made before a load begins.

They are made with the calls that the clients of the harness make, so that a recorder can stand between.

Where everybody has to log in, a load registers some *accounts*, and its users share them: the nodes limit the log-ins
of one address, and hashing a password takes as long as many messages.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from itertools import cycle
from typing import TypeVar

import trio

from harness.bench.load.log_ins import Account
from harness.bench.load.nodes import NoCluster
from harness.chat.workloads.client_calls import ServiceCaller
from harness.recorder import Value
from harness.run.recorded_calls import Caller
from impl.chat.secrets import new_secret
from impl.client.client import Client
from impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid, RequestRejected

TOGETHER = 16
"""The number of calls in progress at a time."""

CALL_TIMEOUT_S = 30.0

ACCOUNTS = 10
"""Accounts of a load. A node lets one address register or log in fifty times at once, and takes some thousand messages
a second from one user."""

REFUSED = (NotDone, OutcomeUnknown, RequestInvalid, RequestRejected)

Made = TypeVar("Made")


class SettingUp:
    """Makes the users, chats and messages that a load needs. There are at least ``TOGETHER`` ``lanes``, each with one
    call in progress at most. Every method raises ``NoCluster``."""

    def __init__(
        self,
        lanes: Sequence[Caller],
        run: str,
        client: Client | None = None,
        accounts: Mapping[int, str] | None = None,
        registrar: Client | None = None,
    ) -> None:
        """``client`` is for workloads with sessions, and ``registrar`` registers their users; None: the same.
        ``accounts``: the token of each user of the load, where everybody has to log in."""
        self._free = list(lanes)
        self._client = client
        self._registrar = registrar or client
        self._run = run
        self._made = 0
        self.tokens = dict(accounts or {})
        """The token of each user that has a session."""
        self._accounts = cycle(self.tokens.copy()) if accounts else None

    async def user(self) -> int:
        """The id of a new user, or of the next account."""
        if self._accounts is not None:
            return next(self._accounts)
        return int((await self._call("create_user", username=f"load-{self._run}{self._made}"))["user_id"])

    async def user_in_session(self) -> int:
        """The id of a new user who has logged in, or of the next account."""
        if self._accounts is not None:
            return next(self._accounts)
        assert self._client is not None
        assert self._registrar is not None
        self._made += 1
        user, token = await _account(self._client, self._registrar, f"load-{self._run}{self._made}")
        self.tokens[user] = token
        return user

    async def account(self) -> Account:
        """A new user, who has not logged in."""
        assert self._registrar is not None
        self._made += 1
        made = Account(f"load-{self._run}{self._made}", new_secret())
        await _register(self._registrar, made)
        return made

    async def chat(self, user: int) -> int:
        """The id of a new chat, of which the user is a member."""
        return int((await self._call("create_chat", actor=str(user), name="load"))["chat_id"])

    async def join(self, user: int, chat: int) -> None:
        """The user becomes a member."""
        await self._call("join", actor=str(user), chat=str(chat))

    async def send(self, user: int, chat: int, text: str) -> None:
        """The user sends a message."""
        await self._call("send", actor=str(user), chat=str(chat), text=text)

    async def _call(self, f: str, **request: str) -> Value:
        self._made += 1
        lane = self._free.pop()
        token = self.tokens.get(int(request.get("actor", 0)))
        caller = lane if token is None or self._client is None else ServiceCaller(self._client.in_session(token), {})
        done = await caller.call(
            f, request | {"txn_id": f"{self._run}s{self._made}"}, node=None, timeout_s=CALL_TIMEOUT_S
        )
        self._free.append(lane)
        if done.outcome != "ok" or done.reply_type == "rejected":
            why = done.value.get("detail") or done.reply.get("reason")
            raise NoCluster(f"the users and chats of the load could not be made: {f}: {why}")
        return done.reply


async def accounts_of(client: Client, run: str, token: str = "") -> dict[int, str]:
    """New accounts, as user id and the token of a session. They are registered in the session of ``token``, if there is
    one: where registration is closed it has to be that of an administrator. Raises ``NoCluster``."""
    registrar = client.in_session(token) if token else client
    names = [f"load-{run}a{number}" for number in range(ACCOUNTS)]
    return dict(await together([partial(_account, client, registrar, name) for name in names]))


async def _account(client: Client, registrar: Client, name: str) -> tuple[int, str]:
    """Register a user and log in. Returns the id and the token."""
    made = Account(name, new_secret())
    user_id = await _register(registrar, made)
    try:
        return user_id, (await client.log_in(*made, label="load")).token
    except REFUSED as error:
        raise NoCluster(f"the load could not log in: {error}") from error


async def _register(registrar: Client, new: Account) -> int:
    """Register a user. Returns its id."""
    try:
        return (await registrar.create_user(new.username, password=new.password)).user_id
    except REFUSED as error:
        raise NoCluster(f"the load could not register a user: {error}") from error


async def together(calls: Sequence[Callable[[], Awaitable[Made]]]) -> list[Made]:
    """The results of these calls, in their order; ``TOGETHER`` run at a time. Raises the first ``NoCluster``."""
    made: dict[int, Made] = {}
    failed: list[NoCluster] = []
    left = iter(enumerate(calls))

    async def work() -> None:
        for number, call in left:
            if failed:
                return
            try:
                made[number] = await call()
            except NoCluster as error:
                failed.append(error)

    async with trio.open_nursery() as nursery:
        for _ in range(TOGETHER):
            nursery.start_soon(work)
    if failed:
        raise failed[0]
    return [made[number] for number in range(len(calls))]
