"""Executes history operations against the service through ``impl/client``, with its retries and leader discovery.

A response, including a rejection, is recorded as *ok*, ``NotDone`` as *fail* and ``OutcomeUnknown`` as *info*. A
malformed request, which the workload never sends, is also *fail*.

Each lane starts at a different node. Even lanes follow the leader; odd lanes stay with the node that last responded, so
some clients always exercise forwarding. An operation that names a node uses a client pinned to it.
"""

import random
import ssl
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Self

import httpx2
import trio

from telegraft.harness.chat.oracle import history_records
from telegraft.harness.randomness import substream
from telegraft.harness.workloads.recorded_calls import BATCH, Completion
from telegraft.harness.workloads.recorder import EndType, Value
from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import ChatCommand
from telegraft.impl.chat.commands.replies import masks_stored_response
from telegraft.impl.client.client import Client
from telegraft.impl.client.credentials import Credentials, user_header
from telegraft.impl.client.errors import NotDone, OutcomeUnknown, RequestInvalid, RequestRejected
from telegraft.impl.client.http.connections import open_http
from telegraft.impl.client.messages import as_logged
from telegraft.impl.client.retry_loop import ATTEMPT_MIN_S, Answer, SendOutcome
from telegraft.impl.client.timeouts import CALL_TIMEOUT_S

COMMANDS = {kind.__name__: kind for kind in commands.DECLARATIONS}
"""The implementation's commands, which have the same names and fields as the specification's."""


def command_of(f: str, request: Value) -> ChatCommand:
    """Convert a history operation to the implementation's command."""
    specified = history_records.command_of(f, request)
    command: ChatCommand = COMMANDS[type(specified).__name__](*specified)
    return command


ATTEMPT_TIMEOUT_S = 1.0
"""Per-request timeout, so that an operation of 2.5 s tries at least two nodes."""

PASSWORD = "a password for a run"

CLIENT_ERRORS = (NotDone, OutcomeUnknown, RequestInvalid, RequestRejected)
"""All exceptions that the client raises for an unsuccessful request."""


class Service:
    """The clients of a run. ``urls`` maps node ids to the URLs for clients. An async context manager."""

    def __init__(
        self,
        urls: dict[int, str],
        lanes: int,
        attempt_timeout_s: float = ATTEMPT_TIMEOUT_S,
        timeout_s: float = CALL_TIMEOUT_S,
        *,
        tls: ssl.SSLContext | None = None,
        credentials: Credentials = user_header,
        seed: int | None = None,
        new_client: Callable[..., Client] = Client,
        transports: Sequence[httpx2.AsyncBaseTransport | None] = (None,),
    ) -> None:
        """``timeout_s`` is the default call timeout; ``tls`` and ``credentials`` apply to all clients. ``seed`` makes
        their backoff times and transaction ids repeatable. ``new_client`` takes the arguments of ``Client``. Lanes
        take turns at the ``transports``, which stand for their hosts."""
        self.tls = tls
        rng = None if seed is None else substream(seed, "clients")
        client_tls = tls if transports[0] is None else None  # a transport has its own
        self._new_client = partial(new_client, credentials=credentials, tls=client_tls, rng=rng)
        self._transports = transports
        self._lanes = lanes
        self.callers: list[ServiceCaller] = []
        self.http = open_http(attempt_timeout_s, transports[0], tls=tls)
        """For requests that ``Client`` has no method for."""
        self.connect(urls, attempt_timeout_s, timeout_s)

    def connect(self, urls: dict[int, str], attempt_timeout_s: float, timeout_s: float) -> None:
        """Give every lane new API clients for these nodes. Clients that were handed out keep their settings."""
        self.urls = urls
        transports = self._transports
        new_client = partial(self._new_client, timeout_s=timeout_s, attempt_timeout_s=attempt_timeout_s)
        pinned = [{node: new_client({node: url}, transport=host) for node, url in urls.items()} for host in transports]
        self.through = pinned[0]  # pinned to one node

        for lane in range(self._lanes):
            host = lane % len(transports)
            client = new_client(rotated(urls, lane), follow_leader=lane % 2 == 0, transport=transports[host])
            if lane == len(self.callers):
                self.callers.append(ServiceCaller(client, pinned[host]))
            self.callers[lane].client = client
            self.callers[lane].through = pinned[host]

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        with trio.CancelScope(shield=True):
            for client in (*(caller.client for caller in self.callers), *self.through.values()):
                await client.aclose()
            await self.http.aclose()

    def client(self, lane: int) -> Client:
        """Return the API client of the workload client numbered ``lane``. It does not act as any user."""
        return self.callers[lane].client

    def open_patient_client(self) -> Client:
        """Return a new client for a healthy cluster. It waits for a node that is slow, as when it hashes passwords."""
        return self._new_client(self.urls, attempt_timeout_s=CALL_TIMEOUT_S, transport=self._transports[0])

    def client_of(self, lane: int, user_id: str) -> Client:
        """Return the API client of the workload client numbered ``lane``, acting as the given user."""
        return self.callers[lane].client.as_user(int(user_id))

    def caller_of(self, lane: int) -> ServiceCaller:
        return self.callers[lane]


class ServiceCaller:
    """Executes the operations of one workload client against the cluster."""

    def __init__(self, client: Client, through: dict[int, Client]) -> None:
        self.client = client
        self.through = through

    def random_node(self, rng: random.Random, token: str = "") -> tuple[int, Client]:
        """Return a random node's id, and a client that calls only that node and authenticates with ``token``."""
        node = rng.choice(sorted(self.through))
        return node, self.through[node].in_session(token)

    def pinned_to(self, node: int) -> tuple[int, Client]:
        """Return ``node`` and a client that sends all its requests to that node."""
        return node, self.through[node]

    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float, token: str = "") -> Completion:
        """Run the operation ``f`` and return its outcome. If ``token`` is given, authenticate with it."""
        client = self.client if node is None else self.through[node]
        if token:
            client = client.in_session(token)
        if f == BATCH:
            return await _send_batch(client, request["requests"], timeout_s)

        completion = await _completion(request, partial(client.call, command_of(f, request), timeout_s=timeout_s))
        if not token and completion.reply.get("reason") == "session-needed":
            # A guest has made logins required. The history's model has no sessions, so only the replay checks this.
            value = completion.value
            return failed("fail", request, "session-needed", "", value["attempts"], value.get("node", 0))
        return completion

    async def register(self, request: Value, password: str, *, timeout_s: float, claim: str = "") -> Completion:
        """Run ``create_user`` with a password, and with a claim secret if one is given. It needs no session."""
        username = request["username"]
        txn_id = request["txn_id"]

        async def registered() -> Answer:
            try:
                with trio.fail_after(timeout_s):
                    user = await self.client.register(username, password, join_link=claim or None, txn_id=txn_id)
            except RequestRejected as refused:
                return Answer(refused.reply, refused.attempts, refused.node)
            except trio.TooSlowError:
                raise OutcomeUnknown(f"no response within {timeout_s:g} s", attempts=1, node=0) from None
            return Answer(user, attempts=1, node=0)

        return await _completion(request, registered)


async def _send_batch(client: Client, requests: Sequence[Value], timeout_s: float) -> Completion:
    """Send the messages of one user's ``send`` operations as a batch. It is *ok* if any of them is."""
    sender = client.in_session(client.token, int(requests[0]["actor"]))
    messages = [(int(request["chat"]), request["text"]) for request in requests]
    txn_ids = [request["txn_id"] for request in requests]

    unanswered = OutcomeUnknown(f"no response within {timeout_s:g} s", attempts=1, node=0)
    outcomes: list[SendOutcome] = [unanswered] * len(requests)
    with trio.move_on_after(timeout_s + ATTEMPT_MIN_S):  # a client with this timeout gets to report its own outcome
        outcomes = await sender.send_many(messages, txn_ids=txn_ids)

    parts = [_completion_of(request, outcome) for request, outcome in zip(requests, outcomes, strict=True)]
    if any(part.outcome == "ok" for part in parts):
        return Completion("ok", {"parts": parts})
    return Completion("info", {"parts": parts})


async def _completion(request: Value, call: Callable[[], Awaitable[Answer]]) -> Completion:
    """Run ``call`` and convert its outcome to a ``Completion``."""
    try:
        return _completion_of(request, await call())
    except (NotDone, OutcomeUnknown, RequestInvalid) as error:
        return _completion_of(request, error)


def _completion_of(request: Value, outcome: Answer | SendOutcome) -> Completion:
    match outcome:
        case NotDone():
            return failed("fail", request, outcome.reason, outcome.detail, outcome.attempts, outcome.node)
        case OutcomeUnknown():
            return failed("info", request, "unknown", outcome.detail, outcome.attempts, outcome.node)
        case RequestInvalid():
            return failed("fail", request, f"http-{outcome.status}", str(outcome), outcome.attempts, outcome.node)
        case RequestRejected() if masks_stored_response(outcome.reply):  # the history's model has no sessions
            return failed("fail", request, outcome.reply.reason, "", outcome.attempts, outcome.node)

    answer = Answer(outcome, attempts=1, node=0) if isinstance(outcome, commands.Posted) else outcome
    reply = answer.reply
    if isinstance(reply, commands.Messages):
        reply = commands.Messages(tuple(map(as_logged, reply.items)), reply.as_of)

    value = {"request": request, "reply": history_records.reply_record(reply), "attempts": answer.attempts}
    if answer.node:
        value["node"] = answer.node
    return Completion("ok", value)


def failed(outcome: EndType, request: Value, error: str, detail: str, attempts: int, node: int) -> Completion:
    """Return the outcome to record in the history for an operation that got no response."""
    value: dict[str, Any] = {"request": request, "error": error, "detail": detail, "attempts": attempts}
    if node:
        value["node"] = node
    return Completion(outcome, value)


def rotated(urls: dict[int, str], steps: int) -> dict[int, str]:
    """Return ``urls`` rotated by ``steps``."""
    nodes = sorted(urls)
    first = steps % len(nodes)
    return {node: urls[node] for node in nodes[first:] + nodes[:first]}
