"""A cluster that requires login rejects every request without a token."""

import json
from urllib.parse import urlencode

import pytest

from harness.chat.workloads.websocket_client import HANDSHAKE_HEADERS
from impl.api import openapi
from impl.api.app import create_app
from impl.api.openapi import OPERATIONS
from impl.api.tests.asgi import call
from impl.api.tests.fake_service import WEBHOOK_TOKEN, FakeCluster
from impl.api.tests.subscription_server import SubscribableService
from impl.chat.store.cache import AuthMode

DOCUMENT = json.loads(openapi.document())

OPEN = {"registration", "status", "metrics", "livez", "readyz", "cluster_health", "openapi", "openapi_at_the_root"}
"""What anybody may ask."""


def minimal_value(schema):
    """The smallest value that fits a schema, so that it is not for its values that a request is refused."""
    if "$ref" in schema:
        return minimal_value(DOCUMENT["components"]["schemas"][schema["$ref"].rpartition("/")[2]])
    if "enum" in schema:
        return schema["enum"][0]
    match schema.get("type"):
        case "object":
            return {name: minimal_value(schema["properties"][name]) for name in schema.get("required", ())}
        case "array":
            return [minimal_value(schema["items"])]
        case "integer":
            return schema.get("minimum", 0)
        case "boolean":
            return False
    return "1" if "pattern" in schema else "kettle drums"[: schema.get("minLength", 1)]


def minimal_request(operation, user, chat):
    """The smallest request for an operation: its target, its body and its headers."""
    path = openapi.template(operation.path).format(
        user=user, chat=chat, session=1, txn_id=1, seq=1, token=WEBHOOK_TOKEN
    )
    needed = [parameter for parameter in operation.parameters if parameter["in"] == "query" and parameter["required"]]
    query = {one["name"]: minimal_value(one["schema"]) for one in needed} | (
        {"ids": 1} if operation.endpoint == "users" else {}
    )
    told = DOCUMENT["paths"][openapi.template(operation.path)][operation.method.lower()].get("requestBody")
    body = json.dumps(minimal_value(told["content"]["application/json"]["schema"])).encode() if told else b""
    return f"{path}?{urlencode(query)}", body, HANDSHAKE_HEADERS if operation.endpoint == "socket" else {}


@pytest.fixture
async def service():
    subscribable = SubscribableService()
    await subscribable.begin()
    await subscribable.say("a secret")
    machine = subscribable.machine
    machine.auth = machine.cache.auth = AuthMode(frozenset(), "claim", frozenset(), needs_sessions=True)
    return subscribable


@pytest.mark.parametrize("operation", OPERATIONS, ids=lambda operation: operation.endpoint)
@pytest.mark.parametrize("named", [True, False], ids=["as a member", "as nobody"])
async def test_requests_without_a_token_are_rejected(service, operation, named):
    app = create_app(service, cluster=FakeCluster(), metrics=lambda: b"")
    target, body, headers = minimal_request(operation, service.bob, service.chat)
    user = str(service.ann) if named else None
    answer = await call(app, operation.method, target, body, user=user, headers=headers)
    outcomes = answer.json["outcomes"] if operation.endpoint == "send_many" and answer.status == 200 else ()
    status = outcomes[0]["status"] if outcomes else answer.status
    refusal = 403 if operation.endpoint == "redeem_reset_code" else 401  # the code takes the place of a token
    assert status == (200 if operation.endpoint in OPEN else refusal), answer
    assert b"secret" not in answer.body
