"""Every API operation for chat users has a client method."""

import inspect
import re
from contextlib import suppress
from io import BytesIO
from itertools import product

import httpx2

from telegraft.impl.api.openapi import OPERATIONS, template
from telegraft.impl.chat import commands
from telegraft.impl.client.client import Client
from telegraft.impl.client.errors import RequestInvalid
from telegraft.impl.http.header_formats import token_of

ELSEWHERE = {
    "GET /metrics": "Prometheus",
    "GET /livez": "what watches the process",
    "GET /readyz": "what chooses a node for clients",
    "GET /openapi.json": "generators of clients",
    "GET /v1/openapi.json": "the same",
    "GET /v1/cluster": "telegraft member list",
    "GET /v1/cluster/health": "telegraft cluster health",
    "POST /v1/cluster/changes": "telegraft member add, remove, replace: they look at the group first",
    "POST /v1/cluster/comparisons": "telegraft cluster compare",
    "POST /v1/cluster/transfer": "telegraft member transfer",
    "GET /v1/cluster/snapshot": "telegraft backup",
    "GET /v1/state-machine/digests": "telegraft doctor compares those of all nodes",
    "GET /v1/users/{user}": "clients that look up one user; ours looks up several at once",
    "POST /v1/webhooks/{token}": "tools that send Slack's format",
    "PUT /v1/chats/{chat}/uploads/{name}": "curl; ours sends chunks, which it can retry",
    "GET /v1/socket": "clients that cannot read a stream; ours has events() and send_many()",
}
"""Requests that the client does not make, and what makes them."""

VALUES = {
    "after": [0],
    "chat_id": [9],
    "code": ["x"],
    "command": [{}],
    "file": [BytesIO()],
    "file_ids": [[4]],
    "is_open": [True, False],
    "label": ["bot"],
    "level": ["all"],
    "messages": [[(9, "hello")]],
    "name": ["tea"],
    "new": ["another long password"],
    "old": ["a long password"],
    "password": ["a long password"],
    "query": [{}],
    "reaction": ["+"],
    "role": ["member"],
    "secret": ["x"],
    "seq": [2],
    "session_id": [3],
    "text": ["hello"],
    "texts": [["hello"]],
    "topic": ["tea"],
    "user_id": [8],
    "user_ids": [[8]],
    "username": ["ann"],
}
"""For the arguments that methods need."""

BY_TYPE = {int: [2], str: ["tea"], bool: [True, False]}
"""For those with other names."""

NO_REQUEST = {"aclose", "as_user", "in_session", "statistics"}

SPECIAL = (
    lambda client: client.forget_messages(8),
    lambda client: client.send(9, files=[("a", b"a")]),
    lambda client: client.execute(commands.PutChunk(0, 9, 4, 0, b"a")),
    lambda client: client.execute(commands.CancelUpload(0, 9, 4)),
    lambda client: anext(client.download(9, 4)),
    lambda client: anext(client.iter_files()),
    lambda client: client.events().begin(),
    lambda client: client.execute(commands.CatchUp(0, 0, 0)),
)
"""Calls with other arguments than those that are needed; the last is what events() does after a gap."""

ROUTES = {(operation.method, template(operation.path)) for operation in OPERATIONS}


def route_of(method, path):
    """The route that takes a request: the one with the fewest parameters, as the application chooses."""
    patterns = ((route, re.sub(r"\{\w+\}", "[^/]+", route)) for known, route in ROUTES if known == method)
    return f"{method} {min((r for r, pattern in patterns if re.fullmatch(pattern, path)), key=lambda r: r.count('{'))}"


def calls_of(client):
    for name, method in vars(Client).items():
        if name.startswith(("_", "iter_")) or name in {
            *NO_REQUEST,
            "call",
            "execute",
            "events",
            "download",
            "save_file",
        }:
            continue
        parameters = list(inspect.signature(method).parameters.values())[1:]
        # A flag may select another route, so it gets both values even if it is optional.
        needed = {
            parameter.name: VALUES.get(parameter.name) or BY_TYPE[parameter.annotation]
            for parameter in parameters
            if parameter.default is parameter.empty or parameter.annotation is bool
        }
        for values in product(*needed.values()):
            yield getattr(client, name)(**dict(zip(needed, values, strict=True)))
    for call in SPECIAL:
        yield call(client)


async def test_the_client_makes_every_request_that_is_for_clients():
    asked = set()

    def refuse(request):
        asked.add(route_of(request.method, request.url.path))
        return httpx2.Response(400, json={"detail": "noted"})

    transport = httpx2.MockTransport(refuse)
    async with Client(["http://node"], token=token_of(3, "a" * 43), transport=transport) as client:
        for call in calls_of(client):
            with suppress(RequestInvalid):
                await call
    everything = {f"{method} {path}" for method, path in ROUTES}
    assert everything - asked - ELSEWHERE.keys() == set(), "impl/client/client.py: add a method, or extend ELSEWHERE"
    assert asked & ELSEWHERE.keys() == set()
