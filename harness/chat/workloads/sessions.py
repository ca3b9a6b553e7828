"""Clients that log in and work in sessions: no session may be used after its end was acknowledged.

Theory of operation
-------------------
``InSessions`` stands between the workload and the service, and does not change the history. Before its first request a
user gets a password and logs in. Now and then it logs in again, ends the earlier session through any node, and then
*uses the ended session*, at any nodes, for queries and to listen. It does the same with tokens for programs, which are
sessions, too.

Where everybody has to log in (``harness.chat.workloads.accounts``), users are registered with their passwords, and all
that a client does is in its session. Once every node has confirmed that it requires a login, a client occasionally
*names a user in the header* ``Telegraft-User`` alone, which no node may trust.

It also deletes chats on the way: see ``harness.chat.workloads.deletions``.

The rule is about time alone: every use that begins after the end of a session was acknowledged has to be refused. So it
needs no search. ``SessionLog`` keeps each end and each use, and ``violation`` names the first use that breaks the rule.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

import msgspec
import trio

from harness.chat.workloads.accounts import PASSWORD, Accounts
from harness.chat.workloads.client_calls import REFUSED, ServiceCaller, failed
from harness.chat.workloads.deletions import DeletionLog, Deletions
from harness.recorder import Value
from harness.run.recorded_calls import Completion
from impl.client.accounts import session_of
from impl.client.client import Client
from impl.client.errors import RequestInvalid

LOGGED_IN_ONE_IN = 120
"""Before one in this many operations a client logs in again. Each log-in costs its node as much as 50 messages, and a
node takes one a second from an address: that of the harness."""

CHANGED_ONE_IN = 40
"""Before one in this many operations a client uses a token for a program, and before as many it deletes a chat."""

PROBES = 4
"""The number of attempts to use a session that has ended."""

PROBE_S = 0.5
"""The longest time for an attempt to do what must be refused: a node that is down must not hold the client up."""


class Event(msgspec.Struct, frozen=True):
    """The end or a use of a session; times are in seconds of the run's clock."""

    what: Literal["ended", "used"]
    session_id: int
    began_s: float
    answered_s: float
    node: int  # that answered


@dataclass
class SessionLog:
    """The sessions of a run: the ends that were acknowledged, and the uses that succeeded."""

    events: list[Event] = field(default_factory=list)
    probes: int = 0  # uses after the end
    believed: str = ""  # in words: the first request that was carried out although it had no token, where all need one
    without_token: int = 0  # attempts to make such a request

    def violation(self) -> str:
        """The first use of a session that had ended, or of none, in words; empty if there is none."""
        if self.believed:
            return self.believed
        ends = {event.session_id: event for event in self.events if event.what == "ended"}
        for use in self.events:
            end = ends.get(use.session_id)
            if use.what == "used" and end is not None and use.began_s > end.answered_s:
                late_ms = (use.began_s - end.answered_s) * 1000
                return (
                    f"session {use.session_id} was used through node {use.node} {late_ms:.0f} ms after node {end.node} "
                    "had acknowledged its end"
                )
        return ""

    def write(self, path: Path) -> None:
        """One JSON object a line."""
        path.write_bytes(b"".join(msgspec.json.encode(event) + b"\n" for event in self.events))


class InSessions:
    """The calls of one lane. See ``harness.run.recorded_calls.Caller``."""

    def __init__(
        self,
        caller: ServiceCaller,
        log: SessionLog,
        rng: random.Random,
        deleted: DeletionLog | None = None,
        accounts: Accounts | None = None,
    ) -> None:
        """``log``, ``deleted`` and ``accounts`` are those of the run. Without ``deleted``, nothing is deleted; without
        ``accounts``, nobody has to log in."""
        self._deletions = None if deleted is None else Deletions(caller, deleted, rng)
        self._idle_users = [] if deleted is None else deleted.idle_users
        self._caller = caller
        self._log = log
        self._rng = rng
        self._accounts = accounts
        self._client: Client | None = None
        self._username = ""

    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        deadline = trio.current_time() + timeout_s
        if f == "create_user" and not self._username:
            self._username = str(request["username"])
        if f == "create_user" and self._accounts is not None:
            return await self._register(request, timeout_s, self._accounts)
        if "actor" not in request and self._accounts is None:
            completion = await self._caller.call(f, request, node=node, timeout_s=timeout_s)
            if completion.reply_type == "user_created" and request["username"] != self._username:
                self._idle_users.append(int(completion.reply["user_id"]))
            return completion
        try:
            with trio.fail_after(timeout_s):
                if self._client is None:
                    await self._log_in(int(request.get("actor", 0)))
                elif self._accounts is not None and self._accounts.login_required and not self._log.without_token:
                    await self._act_without_token(self._accounts.without_session)  # even the shortest run has one
                elif self._rng.randrange(LOGGED_IN_ONE_IN) == 0:
                    await self._change_session()
                elif self._rng.randrange(CHANGED_ONE_IN) == 0:
                    await self._use_program()
                elif self._deletions and self._idle_users and self._rng.randrange(CHANGED_ONE_IN) == 0:
                    with suppress(*REFUSED):
                        await self._deletions.delete_chat(self._rng.choice(self._idle_users))
        except (trio.TooSlowError, *REFUSED) as error:
            return failed("fail", request, "no-session", f"{type(error).__name__}: {error}", 0, 0)
        client = self._client
        assert client is not None
        began_s = trio.current_time()
        if began_s >= deadline:
            return failed("fail", request, "no-session", "no time was left for the request", 0, 0)
        completion = await self._caller.call(f, request, node=node, timeout_s=deadline - began_s, token=client.token)
        if (reason := completion.reply.get("reason")) in ("session-ended", "session-needed"):
            self._client = None  # a user with many sessions loses the oldest: the next call logs in again
            return failed("fail", request, str(reason), "", 0, 0)
        if completion.outcome == "ok":
            self._note("used", client, began_s, int(completion.value.get("node", 0)))
        return completion

    async def _register(self, request: Value, timeout_s: float, accounts: Accounts) -> Completion:
        completion = await self._caller.register(request, PASSWORD, timeout_s=timeout_s)
        if completion.reply_type == "user_created":
            accounts.registered.add(int(completion.reply["user_id"]))
        return completion

    async def _log_in(self, user_id: int) -> None:
        """Log in for the first time. A user who was not registered with a password sets one before."""
        if self._accounts is None:
            _, through = self._caller.through_any(self._rng)
            try:
                await through.as_user(user_id).set_password("", PASSWORD)
            except RequestInvalid as refused:
                if refused.status != 401:  # an attempt before this one has set it
                    raise
        await self._open_session()

    async def _open_session(self) -> None:
        _, through = self._caller.through_any(self._rng)
        self._client = client = await through.log_in(self._username, PASSWORD)
        if self._accounts is not None:
            assert client.user_id is not None
            self._accounts.tokens[client.user_id] = client.token

    async def _change_session(self) -> None:
        old = self._client
        assert old is not None
        await self._open_session()
        await self._end(old)

    async def _use_program(self) -> None:
        """Make a token for a program, use it at another node, and end it."""
        assert self._client is not None
        if self._accounts is not None and self._accounts.login_required:
            await self._act_without_token(self._accounts.without_session)
        _, through = self._caller.through_any(self._rng, self._client.token)
        token = await through.make_token("a program", scope=self._rng.choice(("read", "write")))
        node, program = self._caller.through_any(self._rng, token)
        began_s = trio.current_time()
        await program.chats()
        self._note("used", program, began_s, node)
        await self._end(program)

    async def _end(self, old: Client) -> None:
        """End a session, and then try to use it."""
        assert self._client is not None
        node, through = self._caller.through_any(self._rng, self._client.token)
        began_s = trio.current_time()
        await through.end_session(session_of(old.token))
        self._note("ended", old, began_s, node)
        for _ in range(PROBES):
            node, probe = self._caller.through_any(self._rng, old.token)
            began_s = trio.current_time()
            self._log.probes += 1
            try:
                with trio.move_on_after(PROBE_S) as scope:
                    await self._use(probe)
                if not scope.cancelled_caught:
                    self._note("used", old, began_s, node)
            except REFUSED:
                pass

    async def _act_without_token(self, users: Sequence[int]) -> None:
        """Ask and write for one of these users, who has no session, by naming it alone."""
        if not users:
            return
        user_id = self._rng.choice(users)
        node, client = self._caller.through_any(self._rng)
        stranger = client.as_user(user_id)
        self._log.without_token += 1
        with suppress(*REFUSED), trio.move_on_after(PROBE_S):
            if self._rng.randrange(2):
                await stranger.chats(consistency=self._rng.choice(("linearizable", "stale")))
            else:
                await stranger.create_chat("a chat of nobody")
            if not self._log.believed:
                self._log.believed = f"node {node} took a request without a token for one of user {user_id}"

    async def _use(self, client: Client) -> None:
        """Make a query in a session, or begin to listen."""
        if self._rng.randrange(2):
            await client.chats(consistency=self._rng.choice(("linearizable", "stale")))
        else:
            async with client.events() as events:
                await events.begin()

    def _note(self, what: Literal["ended", "used"], client: Client, began_s: float, node: int) -> None:
        self._log.events.append(Event(what, session_of(client.token), began_s, trio.current_time(), node))
