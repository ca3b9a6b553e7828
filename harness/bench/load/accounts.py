"""Creates the users, sessions and chats of a workload, and generates logins during a load.

Setup uses the harness's own calls, so that a recorder can be inserted. If the cluster requires login, all simulated
users share a few accounts, because nodes rate-limit logins per address and password hashing is slow.
"""

import http.client
import json
import ssl
import threading
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import count, cycle
from random import SystemRandom
from time import perf_counter
from typing import NamedTuple

import trio

from telegraft.harness.bench.framework import BenchmarkError
from telegraft.harness.bench.load.generator import Address
from telegraft.harness.chat.workloads.client_calls import CLIENT_ERRORS, ServiceCaller
from telegraft.harness.workloads.recorded_calls import Caller
from telegraft.harness.workloads.recorder import Value
from telegraft.impl.chat.commands import Posted
from telegraft.impl.chat.secrets import new_secret
from telegraft.impl.cli.options import token
from telegraft.impl.client.client import Client
from telegraft.impl.http.limits import BATCH_MAX_MESSAGES

CONCURRENCY = 16
"""Setup calls in flight at a time."""

CALL_TIMEOUT_S = 30.0

ACCOUNTS = 10
"""Shared accounts. A node allows a burst of 50 logins per address, and a few thousand messages per second per user."""


LOGIN_TIMEOUT_S = 10.0

PAUSE_S = 0.1
"""The pause after a failed login."""


class Account(NamedTuple):
    username: str
    password: str


@dataclass
class Sessions:
    """The users who are logged in at one cluster."""

    are_required: bool = False
    tokens: dict[int, str] = field(default_factory=dict)  # by user id
    shared: list[int] = field(default_factory=list)  # the users that any workload may use


class Setup:
    """Creates the users, chats and messages that a workload needs. Its methods raise ``BenchmarkError``. It must be
    given at least ``CONCURRENCY`` callers."""

    def __init__(self, callers: Sequence[Caller], run: str, client: Client, sessions: Sessions) -> None:
        """``client`` registers users and logs them in. New logins are added to ``sessions``."""
        self._idle_callers = list(callers)
        self._client = client
        self._registrar = client.in_session(token())  # an administrator's, if registration is closed
        self._run = run
        self._counter = 0
        self._sessions = sessions
        self.usernames: dict[int, str] = {}
        """The name of each user that this object has logged in."""
        self.tokens = sessions.tokens
        """The token of each user that has a session."""
        self._accounts = cycle(sessions.shared.copy()) if sessions.are_required else None

    async def user(self) -> int:
        """Create a user and return the id. If the cluster requires login, return the next existing account's id."""
        if self._accounts is not None:
            return next(self._accounts)
        return int((await self._call("create_user", username=self._new_name()))["user_id"])

    async def shared_accounts(self, number: int) -> list[int]:
        """Return the ids of this many users who are logged in, and whom other workloads may use too."""
        shared = self._sessions.shared
        while len(shared) < number:  # one at a time, so that none starves under the rate limit for logins
            shared.append(await self.new_account())
        return shared[:number]

    async def new_account(self) -> int:
        """Register and log in a user, and return the id."""
        user, account = await self.register()
        self.usernames[user] = account.username
        try:
            self.tokens[user] = (await self._client.log_in(*account, label="load")).token
        except CLIENT_ERRORS as error:
            raise BenchmarkError(f"cannot log in for the load: {error}") from error
        return user

    async def register(self) -> tuple[int, Account]:
        """Register a user without logging in, and return the user id and the account."""
        account = Account(self._new_name(), new_secret(SystemRandom()))
        try:
            return (await self._registrar.create_user(account.username, password=account.password)).user_id, account
        except CLIENT_ERRORS as error:
            raise BenchmarkError(f"cannot register a user for the load: {error}") from error

    async def chat(self, user: int) -> int:
        """Create a chat with ``user`` as a member, and return its id."""
        return int((await self._call("create_chat", actor=str(user), name="load"))["chat_id"])

    async def join(self, user: int, chat: int) -> None:
        await self._call("join", actor=str(user), chat=str(chat))

    async def chat_of(self, users: Sequence[int]) -> int:
        """Create a chat with these members, and return its id."""
        chat = await self.chat(users[0])
        await run_concurrently([partial(self.join, user, chat) for user in users[1:]])
        return chat

    async def send(self, user: int, chat: int, text: str) -> int:
        """Send a message, and return its sequence number."""
        return int((await self._call("send", actor=str(user), chat=str(chat), text=text))["seq"])

    async def webhook(self, user: int, chat: int, label: str) -> str:
        """Create a webhook of a user who is logged in, and return its token."""
        try:
            return await self._client.in_session(self.tokens[user]).make_token(label, scope="webhook", chat_id=chat)
        except CLIENT_ERRORS as error:
            raise BenchmarkError(f"cannot create a webhook for the load: {error}") from error

    async def fill(self, chat: int, users: Sequence[int], texts: Sequence[str]) -> list[int]:
        """Send the texts in batches, for which the users take turns. Return their sequence numbers, ascending."""
        seqs = []
        for user, first in zip(cycle(users), range(0, len(texts), BATCH_MAX_MESSAGES)):
            batch = [(chat, text) for text in texts[first : first + BATCH_MAX_MESSAGES]]
            for outcome in await self._client.in_session(self.tokens[user], user).send_many(batch):
                if not isinstance(outcome, Posted):
                    raise BenchmarkError(f"cannot send the messages for the load: {outcome}")
                seqs.append(outcome.seq)
        return sorted(seqs)

    def _new_name(self) -> str:
        self._counter += 1
        return f"load-{self._run}{self._counter}"

    async def _call(self, f: str, **request: str) -> Value:
        self._counter += 1
        lane = self._idle_callers.pop()
        session = self.tokens.get(int(request.get("actor", 0)))
        caller = lane if session is None else ServiceCaller(self._client.in_session(session), {})
        done = await caller.call(
            f, request | {"txn_id": f"{self._run}s{self._counter}"}, node=None, timeout_s=CALL_TIMEOUT_S
        )
        self._idle_callers.append(lane)
        if done.outcome != "ok" or done.reply_type == "rejected":
            reason = done.value.get("detail") or done.reply.get("reason")
            raise BenchmarkError(f"cannot create the users and chats for the load: {f}: {reason}")
        return done.reply


async def run_concurrently[T](calls: Sequence[Callable[[], Awaitable[T]]]) -> list[T]:
    """Run ``CONCURRENCY`` calls at a time and return the results in order. Raises the first ``BenchmarkError``."""
    results: dict[int, T] = {}
    failed: list[BenchmarkError] = []
    pending = iter(enumerate(calls))

    async def work() -> None:
        for number, call in pending:
            if failed:
                return
            try:
                results[number] = await call()
            except BenchmarkError as error:
                failed.append(error)

    async with trio.open_nursery() as nursery:
        for _ in range(CONCURRENCY):
            nursery.start_soon(work)
    if failed:
        raise failed[0]
    return [results[number] for number in range(len(calls))]


@contextmanager
def background_logins(address: Address, account: Account, tls: ssl.SSLContext | None) -> Iterator[list[float]]:
    """Log in repeatedly at one node until the block ends. The yielded list collects the durations.

    Password hashing occupies a core for tens of milliseconds. To stay under the per-address rate limit, each request
    names a different client in ``X-Forwarded-For``, which a temporary cluster trusts. Otherwise ``Retry-After`` is
    obeyed.
    """
    durations_s: list[float] = []
    stop = threading.Event()
    thread = threading.Thread(target=_log_in, args=(address, account, tls, durations_s, stop), daemon=True)
    thread.start()
    try:
        yield durations_s
    finally:
        stop.set()
        thread.join(LOGIN_TIMEOUT_S)


def _log_in(
    address: Address, account: Account, tls: ssl.SSLContext | None, durations_s: list[float], stop: threading.Event
) -> None:
    body = json.dumps(account._asdict() | {"label": "load"})
    if tls is None:
        connection = http.client.HTTPConnection(*address, timeout=LOGIN_TIMEOUT_S)
    else:
        connection = http.client.HTTPSConnection(*address, timeout=LOGIN_TIMEOUT_S, context=tls)

    for number in count():
        if stop.is_set():
            break
        # Each login claims another address, so that the limit per address does not apply.
        client = f"10.{number >> 16 & 255}.{number >> 8 & 255}.{number & 255}"
        began_s = perf_counter()
        try:
            connection.request(
                "POST", "/v1/sessions", body, {"Content-Type": "application/json", "X-Forwarded-For": client}
            )
            response = connection.getresponse()
            response.read()
        except OSError, http.client.HTTPException:
            connection.close()
            stop.wait(PAUSE_S)
            continue

        if response.status == 201:
            durations_s.append(perf_counter() - began_s)
        else:
            stop.wait(float(response.getheader("Retry-After") or PAUSE_S))
    connection.close()
