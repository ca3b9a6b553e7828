"""Sends raw HTTP requests for the workloads of this package.

Every request is judged like any client's (``checks.attempts``). A workload adds only what it knows from having built
the request, such as the flaw for which it must be refused.
"""

import json
import zlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from itertools import count, islice
from typing import Any, NamedTuple, TypeAlias

import httpx2
import trio

from telegraft.harness.chat.replay.differences import shortened
from telegraft.harness.chat.workloads.client_calls import PASSWORD
from telegraft.harness.chat.workloads.sessions import ADMINISTRATOR
from telegraft.harness.chat.workloads.subscribers import CONNECTION_ERRORS, connect_to
from telegraft.harness.chat.workloads.subscription import Subscription
from telegraft.harness.chat.workloads.websocket_client import HANDSHAKE_HEADERS, credential_headers
from telegraft.harness.randomness import deck
from telegraft.harness.simulation.chat.clients import ChatClients
from telegraft.harness.simulation.chat.http_transport import ObservedTransport, SmallTransport
from telegraft.harness.simulation.chat.workloads.workload import Workload
from telegraft.harness.simulation.cluster.outcome import Event
from telegraft.harness.simulation.runtime.scheduler import Process
from telegraft.impl.http.header_formats import PROBLEM_PREFIX, TXN_HEADER
from telegraft.spec import chat
from telegraft.spec.chat import Chat

TIMEOUTS_S = {"connect": 2.0, "read": 30.0, "write": 30.0}
PAUSE_S = 0.2
LINGER_S = 1.0
TRIES = 5
"""How often an action is begun if faults keep interrupting it."""

TRANSIENT = ("not-done", "outcome-unknown", "too-many-writes", "too-many-requests")
CONNECTION_LIMITS = {"connections_max", "address_connections_max", "keep_alive_timeout_s", "send_timeout_s"}


class Interrupted(Exception):
    """A request did not get the answer that the rest of an action builds on. The checks judge that answer."""


class User(NamedTuple):
    user_id: int
    name: str
    token: str = ""  # without one, it is named in a header


@dataclass(frozen=True)
class Draft:
    """A request that can still be varied."""

    user: User | None
    method: str
    target: str
    body: Any = None  # bytes, or a value to send as JSON
    headers: tuple[tuple[str, str], ...] = ()
    extensions: Mapping[str, Any] = field(default_factory=dict)  # see ``http_transport``
    address: str = ""  # of the client, unless it is the caller's own
    node: int = 1

    @property
    def content(self) -> bytes:
        if self.body is None:
            return b""
        return self.body if isinstance(self.body, bytes) else json.dumps(self.body).encode()

    def with_headers(self, *headers: tuple[str, str]) -> Draft:
        return replace(self, headers=(*self.headers, *headers))

    def with_query(self, **parameters: object) -> Draft:
        query = "&".join(f"{name}={value}" for name, value in parameters.items())
        return replace(self, target=f"{self.target}{'&' if '?' in self.target else '?'}{query}")

    def extended(self, **extensions: Any) -> Draft:
        return replace(self, extensions={**self.extensions, **extensions})


def handshake(user: User | None, target: str = "/v1/socket") -> Draft:
    return Draft(user, "GET", target, headers=tuple(item for item in HANDSHAKE_HEADERS.items() if item[0] != "Host"))


def problem_of(response: httpx2.Response) -> str:
    """Return the name of a response's problem type, or "" for a success."""
    if not response.is_error:
        return ""
    if not response.content:  # as for HEAD
        return "not-done" if response.status_code in (429, 503) else str(response.status_code)
    return str(response.json()["type"]).removeprefix(PROBLEM_PREFIX)


class Caller:
    """The connections and the users of one workload. They are outside the recorded history."""

    def __init__(self, workload: Workload, name: str) -> None:
        assert isinstance(workload.clients, ChatClients)
        plan = workload.plan
        self.workload = workload
        self.clients = workload.clients
        self.cluster = workload.cluster
        self.random = workload.random
        self.needs_login = plan.auth == "required"
        self.is_undisturbed = not plan.faults and plan.mode != "majority" and CONNECTION_LIMITS.isdisjoint(plan.limits)
        """Whether nothing but the workloads can make a request fail."""

        self._name = name
        self._numbers = count(1)
        self._transports: dict[str, ObservedTransport] = {}
        self._address = self.new_address()
        self._administrator: User | None = None
        self._last: tuple[Event, ...] = ()

    def new_name(self) -> str:
        """Return a username or a transaction id that nobody has used."""
        return f"{self._name}-{next(self._numbers)}"

    def new_address(self) -> str:
        """Return a simulated client address that nobody has used."""
        high, low = divmod(next(self._numbers), 250)
        return f"127.{1 + zlib.crc32(self._name.encode()) % 250}.{high % 250}.{1 + low}"

    def chat(self, chat_id: int) -> Chat:
        """Return a chat as it is committed now."""
        return chat.chat_of(self.workload.log.states[-1].chat, chat_id)

    def require(self, condition: object, name: str, detail: str) -> None:
        """Unless the condition holds, fail the run with the last request as evidence."""
        if not condition:
            self.workload.journal.fail(name, shortened(detail, 600), self._last)

    # --- requests ----------------------------------------------------------------------------------------------------

    async def open(self, draft: Draft) -> httpx2.Response:
        """Send a request, and return its response, which may be an open stream. Raises ``Interrupted``."""
        credentials = credential_headers(draft.user.user_id, draft.user.token) if draft.user else {}
        request = httpx2.Request(
            draft.method,
            self.cluster.machines[draft.node].url + draft.target,
            headers=[*credentials.items(), *draft.headers],
            content=draft.content,
            extensions={"timeout": TIMEOUTS_S, "is_invalid": False, **draft.extensions},
        )

        begin_s = trio.current_time()
        try:
            response = await self._transport(draft.address or self._address).handle_async_request(request)
            if "Content-Length" in response.headers or response.status_code in (204, 304) or draft.method == "HEAD":
                await response.aread()
        except httpx2.TransportError as error:
            self._note(draft, begin_s, "no response")
            may_break = not self.is_undisturbed or draft.extensions.get("may_break")
            self.require(may_break, "http-refusal", f"node {draft.node} drops a connection without a cause: {error!r}")
            raise Interrupted from error

        response.request = request
        detail = response.json()["detail"] if response.is_error and response.content else ""
        self._note(draft, begin_s, f"{response.status_code} {detail}")
        return response

    def _transport(self, address: str) -> ObservedTransport:
        if address not in self._transports:
            tls = self.cluster.tls
            process = Process(self.cluster.clock, address)
            self._transports[address] = ObservedTransport(SmallTransport(tls), self.workload.journal, process, tls)
        return self._transports[address]

    def _note(self, draft: Draft, begin_s: float, result: str) -> None:
        headers = "".join(f" [{name}: {value}]" for name, value in draft.headers)
        text = f"{shortened(f'{draft.method} {draft.target}{headers}')} -> {shortened(result)}"
        self._last = (Event(begin_s, "client", text, (draft.node,), f"client {self._name}", trio.current_time()),)

    async def attempt(self, draft: Draft) -> httpx2.Response:
        """Send a request, and return any response. A stream is closed after its head."""
        response = await self.open(draft)
        await response.aclose()
        return response

    async def send(self, draft: Draft) -> httpx2.Response:
        """Send a request, and return a definite response."""
        response = await self.attempt(draft)
        if problem_of(response) in TRANSIENT:
            raise Interrupted
        return response

    async def succeed(self, draft: Draft) -> Any:
        """Send a request, and return the JSON of a successful response."""
        response = await self.send(draft)
        if response.is_error:
            is_alone = self.is_undisturbed and len(self.workload.plan.workloads) == 1 and not self.workload.plan.visits
            self.require(not is_alone, "valid-request", f"{draft.method} {draft.target} gets {problem_of(response)}")
            raise Interrupted
        return response.json()

    async def expect(self, draft: Draft, problem: str) -> httpx2.Response:
        """Send a request that must get this type of problem. "" stands for success."""
        response = await self.send(draft.extended(is_invalid=bool(problem)))
        actual = problem_of(response)
        detail = f"{draft.method} {draft.target} gets {actual or 'a success'}, not {problem or 'a success'}"
        self.require(actual == problem, "invalid-request" if problem else "valid-request", detail)
        return response

    def subscription(self, user: User, transport: str, node: int = 1) -> Subscription:
        """Return a subscription from now on, which ``checks.subscriptions`` observes."""
        client = self.clients.service.client(0).in_session(user.token, user.user_id)
        url = self.cluster.machines[node].url
        return Subscription(client, transport, url, None, self.random, self.clients.subscriptions.observe)

    async def listen(self, subscription: Subscription) -> None:
        """Read a subscription until it ends."""
        with suppress(*CONNECTION_ERRORS):
            async with await connect_to(subscription.url, self.cluster.tls) as stream:
                await subscription.run(stream)

    @asynccontextmanager
    async def listening(self, *subscriptions: Subscription) -> AsyncIterator[None]:
        """Read subscriptions during the block, and long enough after it for a missing delivery to be overdue."""
        async with trio.open_nursery() as nursery:
            for subscription in subscriptions:
                nursery.start_soon(self.listen, subscription)
            await trio.sleep(PAUSE_S)
            with suppress(Interrupted):
                yield
                await trio.sleep(LINGER_S)
            nursery.cancel_scope.cancel()

    async def close(self) -> None:
        for transport in self._transports.values():
            await transport.aclose()

    # --- what most actions need first --------------------------------------------------------------------------------

    def write(self, user: User | None, method: str, target: str, body: Any = None) -> Draft:
        """Return a write with a new transaction id."""
        return Draft(user, method, target, body, ((TXN_HEADER, self.new_name()),))

    def message(self, user: User, chat_id: int, text: str = "tea", **fields: object) -> Draft:
        return Draft(user, "PUT", f"/v1/chats/{chat_id}/messages/{self.new_name()}", {"text": text, **fields})

    def batch(self, user: User, chat_id: int, texts: Sequence[str]) -> Draft:
        messages = [{"chat_id": str(chat_id), "txn_id": self.new_name(), "text": text} for text in texts]
        return Draft(user, "POST", "/v1/messages", {"messages": messages})

    async def log_in(self, name: str, password: str = PASSWORD) -> User:
        body = {"username": name, "password": password, "label": "laptop"}
        session = await self.succeed(Draft(None, "POST", "/v1/sessions", body, address=self.new_address()))
        return User(int(session["user_id"]), name, session["token"])

    async def administrator(self) -> User | None:
        """Return the administrator, if the cluster has one."""
        if self.needs_login and self._administrator is None:
            self._administrator = await self.log_in(ADMINISTRATOR)
        return self._administrator

    async def new_user(self, *, logs_in: bool = False) -> User:
        name = self.new_name()
        draft = self.write(await self.administrator(), "POST", "/v1/users", {"username": name})
        if not logs_in and not self.needs_login:
            return User(int((await self.succeed(draft))["user_id"]), name)
        await self.succeed(replace(draft, body={"username": name, "password": PASSWORD}, address=self.new_address()))
        return await self.log_in(name)

    async def new_token(self, user: User, scope: str, **fields: object) -> User:
        session = await self.succeed(Draft(user, "POST", "/v1/tokens", {"label": "a", "scope": scope, **fields}))
        return user._replace(token=session["token"])

    async def new_chat(self, owner: User, *members: User, **fields: object) -> int:
        created = await self.succeed(self.write(owner, "POST", "/v1/chats", {"name": "a", **fields}))
        for member in members:
            await self.succeed(self.write(member, "PUT", f"/v1/chats/{created['chat_id']}/members/me"))
        return int(created["chat_id"])


Action: TypeAlias = Callable[[Caller], Awaitable[None]]


@asynccontextmanager
async def calling(workload: Workload, name: str) -> AsyncIterator[Caller]:
    """Provide a caller, and end the block quietly if it is interrupted."""
    caller = Caller(workload, name)
    caller.clients.end_history()
    try:
        yield caller
    except Interrupted:
        await trio.lowlevel.checkpoint()
    finally:
        await caller.close()


def event_of(action: Action) -> str:
    """Return the coverage event that says that an action ran to its end."""
    return f"API: {action.__name__.replace('_', ' ')}"


async def run_actions(name: str, actions: Sequence[Action], workload: Workload) -> None:
    """Take one action per step, each once per round. One that is interrupted gets a few more tries."""
    async with calling(workload, name) as caller:
        for action in islice(deck(workload.random, actions), workload.steps):
            for _ in range(TRIES):
                try:
                    await action(caller)
                except Interrupted:
                    workload.journal.coverage[f"{event_of(action)} (interrupted)"] += 1
                    await trio.sleep(3 * PAUSE_S)
                else:
                    workload.journal.coverage[event_of(action)] += 1
                    break
            await caller.close()
