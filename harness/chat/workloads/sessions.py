"""Runs the workload in sessions, and checks that no session is usable after its end was acknowledged.

Each user sets a password and logs in before its first request. Occasionally it logs in again, ends the old session, and
then tries to query and subscribe with it on random nodes. It does the same with API tokens, and also deletes chats
(``telegraft.harness.chat.workloads.deletions``). None of this affects the history.

Once every node requires a login (``require_login``, before any fault), clients occasionally send only the
``Telegraft-User`` header, which no node may trust.

The rule depends only on real-time order, so it needs no search: ``SessionLog`` records every end and use.
"""

import random
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Literal

import msgspec
import trio

from telegraft.harness.chat.workloads.client_calls import CLIENT_ERRORS, PASSWORD, ServiceCaller, failed
from telegraft.harness.chat.workloads.deletions import DeletionLog, Deletions
from telegraft.harness.chat.workloads.sightings import Sighting
from telegraft.harness.workloads.recorded_calls import Completion, RecordedCaller, SetUpFailed
from telegraft.harness.workloads.recorder import Value
from telegraft.impl.client.client import Client
from telegraft.impl.client.credentials import session_of, user_header
from telegraft.impl.client.errors import RequestInvalid

LOGGED_IN_ONE_IN = 120
"""A client logs in again before one in this many operations. A login costs as much as 50 messages and is rate limited
to one per second per address, which all clients share."""

CHANGED_ONE_IN = 40
"""A client uses an API token before one in this many operations, and deletes a chat equally often."""

PROBES = 4
"""The number of attempts to use a session that has ended."""

PROBE_S = 0.5
"""Timeout for a request that must be rejected, so that a node that is down does not stall the client."""


ADMINISTRATOR: Final = "administrator"

IDLE_USERS: Final = ("idle-1", "idle-2", "idle-3")
"""Users outside the main workload, who own the chats that get deleted."""

CALL_TIMEOUT_S: Final = 10.0
"""Per call on a healthy cluster; hashing a password can take a second on a busy machine."""

POLL_S: Final = 0.1


@dataclass
class Accounts:
    """The users and session tokens of a run in which every user has a password and the nodes trust only tokens."""

    tokens: dict[int, str] = field(default_factory=dict)  # the newest session token, by user id
    registered: set[int] = field(default_factory=set)  # the ids of all users that were created
    claim: str = ""  # the secret with which ``ADMINISTRATOR`` registers, if it needs one
    login_required: bool = False  # whether every node has confirmed it; until then a request without a token is legal

    def headers(self, user_id: int) -> Mapping[str, str]:
        """Return the authentication headers for a user. Pass this method as a ``Client``'s ``credentials``."""
        token = self.tokens.get(user_id)
        return user_header(user_id) if token is None else {"Authorization": f"Bearer {token}"}


async def require_login(
    caller: RecordedCaller, client: Client, nodes: Mapping[int, Client], accounts: Accounts, claim: str = ""
) -> list[int]:
    """Create an administrator who opens registration, wait until every node requires a login, and return the ids of
    ``IDLE_USERS``.

    Users are created through ``caller`` so that they are in the history. ``nodes`` has one client per node, which calls
    only that node. ``claim`` is the secret of a cluster that has required a login from its start. Raises
    ``SetUpFailed``.
    """

    async def create(name: str) -> int:
        created = await caller.call("create_user", {"username": name, "txn_id": name}, timeout_s=CALL_TIMEOUT_S)
        if created.reply_type != "user_created":
            raise SetUpFailed(f"the user {name!r} could not be created: {created.value}")
        session = await client.log_in(name, PASSWORD)
        user_id = int(created.reply["user_id"])
        accounts.tokens[user_id] = session.token
        return user_id

    accounts.claim = claim
    try:
        administrator = await create(ADMINISTRATOR)
        as_administrator = client.as_user(administrator)
        if claim:
            await as_administrator.set_registration(True)
            idle_users = [await create(name) for name in IDLE_USERS]
        else:
            idle_users = [await create(name) for name in IDLE_USERS]
            await as_administrator.set_administrator(administrator)  # only a node that trusts callers accepts this
            await as_administrator.set_registration(True)

        for node in nodes.values():
            while not (await node.status()).needs_sessions:  # noqa: ASYNC110 - no event to wait on
                await trio.sleep(POLL_S)
    except CLIENT_ERRORS as error:
        raise SetUpFailed(f"could not enable authentication: {error}") from error

    del accounts.tokens[administrator]  # so that there is always a user to impersonate without a token
    accounts.login_required = True
    return idle_users


class Event(msgspec.Struct, frozen=True):
    """The end or a use of a session; times are in seconds of the run's clock."""

    what: Literal["ended", "used"]
    session_id: int
    began_s: float
    answered_s: float
    node: int  # the node that responded


@dataclass
class SessionLog:
    """Records acknowledged session ends and successful session uses."""

    events: list[Event] = field(default_factory=list)
    probes: int = 0  # uses after the end
    accepted_without_token: str = ""  # describes the first request that was wrongly accepted without a token
    without_token: int = 0  # attempts to make such a request

    def violation(self) -> str:
        """Describe the first request accepted with an ended session or without a token; empty if there is none."""
        if self.accepted_without_token:
            return self.accepted_without_token

        if not (late := self._first_late_use()):
            return ""
        end, use = late
        late_ms = (use.began_s - end.answered_s) * 1000
        return (
            f"session {use.session_id} was used through node {use.node} {late_ms:.0f} ms after node {end.node} "
            "had acknowledged its end"
        )

    def evidence(self) -> list[Sighting]:
        """Return the requests and replies that show the use of an ended session."""
        if self.accepted_without_token or not (late := self._first_late_use()):
            return []
        end, use = late
        return [
            Sighting(end.answered_s, f"node {end.node} acknowledged the end of session {end.session_id}"),
            Sighting(use.began_s, f"a request with that session was sent to node {use.node}"),
            Sighting(use.answered_s, f"node {use.node} accepted it"),
        ]

    def _first_late_use(self) -> tuple[Event, Event] | None:
        """Return the end of a session, and a use that began after it."""
        ends = {event.session_id: event for event in self.events if event.what == "ended"}
        for use in self.events:
            end = ends.get(use.session_id)
            if use.what == "used" and end is not None and use.began_s > end.answered_s:
                return end, use
        return None

    def write(self, path: Path) -> None:
        """Write the events as JSON Lines."""
        path.write_bytes(msgspec.json.Encoder().encode_lines(self.events))


class SessionCaller:
    """A ``Caller`` that runs one workload client's operations in login sessions."""

    def __init__(
        self,
        caller: ServiceCaller,
        log: SessionLog,
        rng: random.Random,
        deleted: DeletionLog | None = None,
        accounts: Accounts | None = None,
    ) -> None:
        """Pass ``deleted`` to also test chat deletion, and ``accounts`` if the cluster requires a login."""
        self._deletions = None if deleted is None else Deletions(caller, deleted, rng)
        self._idle_users = [] if deleted is None else deleted.idle_users
        self._caller = caller
        self._log = log
        self._rng = rng
        self._accounts = accounts
        self._client: Client | None = None
        self._username = ""
        self._changing = trio.Lock()  # concurrent operations must not log in, or end a session, at the same time

    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        if f == "create_user" and not self._username and request["username"] not in (ADMINISTRATOR, *IDLE_USERS):
            self._username = str(request["username"])  # a client creates its own user before others of the workload
        if f == "create_user" and self._accounts is not None:
            return await self._register(request, timeout_s, self._accounts)
        if "actor" in request or self._accounts is not None:
            return await self._call_in_session(f, request, node, timeout_s)

        completion = await self._caller.call(f, request, node=node, timeout_s=timeout_s)
        if completion.reply_type == "user_created" and request["username"] != self._username:
            self._idle_users.append(int(completion.reply["user_id"]))
        return completion

    async def _call_in_session(self, f: str, request: Value, node: int | None, timeout_s: float) -> Completion:
        deadline = trio.current_time() + timeout_s
        try:
            with trio.fail_after(timeout_s):
                async with self._changing:
                    client = await self._prepare_session(int(request.get("actor", 0)))
        except (trio.TooSlowError, *CLIENT_ERRORS) as error:
            return failed("fail", request, "no-session", f"{type(error).__name__}: {error}", attempts=0, node=0)

        began_s = trio.current_time()
        if began_s >= deadline:
            return failed("fail", request, "no-session", "no time was left for the request", attempts=0, node=0)
        completion = await self._caller.call(f, request, node=node, timeout_s=deadline - began_s, token=client.token)

        reason = completion.reply.get("reason")
        if reason in ("session-ended", "session-needed"):
            if self._client is not client:  # a concurrent call has replaced the session, and ended this one
                remaining_s = max(deadline - trio.current_time(), 0)
                return await self._call_in_session(f, request, node, remaining_s)
            self._client = None  # a user with many sessions loses the oldest: the next call logs in again
            return failed("fail", request, str(reason), "", attempts=0, node=0)

        if completion.outcome == "ok":
            self._note("used", client, began_s, int(completion.value.get("node", 0)))
        return completion

    async def _prepare_session(self, user_id: int) -> Client:
        """Return the session for the next operation, after logging in if necessary or, rarely, running a probe."""
        client = self._client
        if client is None:
            client = await self._log_in(user_id)
        elif self._accounts is not None and self._accounts.login_required and not self._log.without_token:
            await self._act_without_token(self._accounts)  # even the shortest run has one
        elif self._rng.randrange(LOGGED_IN_ONE_IN) == 0:
            old = client
            client = await self._open_session()
            await self._end(old, client)
        elif self._rng.randrange(CHANGED_ONE_IN) == 0:
            await self._use_api_token(client)
        elif self._deletions and self._idle_users and self._rng.randrange(CHANGED_ONE_IN) == 0:
            with suppress(*CLIENT_ERRORS):
                await self._deletions.delete_chat(self._rng.choice(self._idle_users))
        return client

    async def _register(self, request: Value, timeout_s: float, accounts: Accounts) -> Completion:
        claim = accounts.claim if request["username"] == ADMINISTRATOR else ""
        completion = await self._caller.register(request, PASSWORD, timeout_s=timeout_s, claim=claim)
        if completion.reply_type == "user_created":
            accounts.registered.add(int(completion.reply["user_id"]))
        return completion

    async def _log_in(self, user_id: int) -> Client:
        """Log in for the first time, setting a password first if the user has none."""
        if self._accounts is None:
            _, pinned = self._caller.random_node(self._rng)
            try:
                await pinned.as_user(user_id).set_password("", PASSWORD)
            except RequestInvalid as refused:
                if refused.status != 401:  # 401: an earlier attempt already set it
                    raise
        return await self._open_session()

    async def _open_session(self) -> Client:
        _, pinned = self._caller.random_node(self._rng)
        client = await pinned.log_in(self._username, PASSWORD)
        self._client = client
        if self._accounts is not None:
            assert client.user_id is not None
            self._accounts.tokens[client.user_id] = client.token
        return client

    async def _use_api_token(self, session: Client) -> None:
        """Create an API token, use it on a random node, and revoke it."""
        if self._accounts is not None and self._accounts.login_required:
            await self._act_without_token(self._accounts)
        _, pinned = self._caller.random_node(self._rng, session.token)
        token = await pinned.make_token("a program", scope=self._rng.choice(("read", "write")))

        node, api_client = self._caller.random_node(self._rng, token)
        began_s = trio.current_time()
        await api_client.chats()
        self._note("used", api_client, began_s, node)
        await self._end(api_client, session)

    async def _end(self, old: Client, session: Client) -> None:
        """End the session ``old`` from ``session``, and then try to use it."""
        node, pinned = self._caller.random_node(self._rng, session.token)
        began_s = trio.current_time()
        await pinned.end_session(session_of(old.token))
        self._note("ended", old, began_s, node)

        for _ in range(PROBES):
            node, probe = self._caller.random_node(self._rng, old.token)
            began_s = trio.current_time()
            self._log.probes += 1
            with suppress(*CLIENT_ERRORS), trio.move_on_after(PROBE_S):
                await self._use(probe)
                self._note("used", old, began_s, node)

    async def _act_without_token(self, accounts: Accounts) -> None:
        """Try to read or write with only the ``Telegraft-User`` header, as a user for whom the run holds no token."""
        users = sorted(accounts.registered - accounts.tokens.keys())
        if not users:
            return

        user_id = self._rng.choice(users)
        node, client = self._caller.random_node(self._rng)
        impostor = client.as_user(user_id)

        self._log.without_token += 1
        with suppress(*CLIENT_ERRORS), trio.move_on_after(PROBE_S):
            if self._rng.randrange(2):
                await impostor.chats(consistency=self._rng.choice(("linearizable", "stale")))
            else:
                await impostor.create_chat("a chat of nobody")
            if not self._log.accepted_without_token:
                self._log.accepted_without_token = f"node {node} accepted a request without a token as user {user_id}"

    async def _use(self, client: Client) -> None:
        """Run a query or start a subscription in the client's session."""
        if self._rng.randrange(2):
            await client.chats(consistency=self._rng.choice(("linearizable", "stale")))
        else:
            async with client.events() as events:
                await events.begin()

    def _note(self, what: Literal["ended", "used"], client: Client, began_s: float, node: int) -> None:
        self._log.events.append(Event(what, session_of(client.token), began_s, trio.current_time(), node))
