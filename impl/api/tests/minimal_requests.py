"""Builds the smallest valid request for each operation."""

import json
from urllib.parse import urlencode

from telegraft.harness.chat.workloads.websocket_client import HANDSHAKE_HEADERS
from telegraft.impl.api import openapi
from telegraft.impl.api.tests.fake_service import WEBHOOK_TOKEN

DOCUMENT = json.loads(openapi.document())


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


def minimal_request(operation, user, chat, seq=1):
    """The smallest request for an operation: its target, its body and its headers."""
    values = {one["name"]: minimal_value(one["schema"]) for one in operation.parameters if one["in"] == "path"}
    values |= {"user": user, "chat": chat, "session": 1, "txn_id": 1, "seq": seq, "token": WEBHOOK_TOKEN}
    path = openapi.template(operation.path).format_map(values)
    needed = [parameter for parameter in operation.parameters if parameter["in"] == "query" and parameter["required"]]
    query = {one["name"]: minimal_value(one["schema"]) for one in needed} | (
        {"ids": 1} if operation.endpoint == "users" else {}
    )
    target = f"{path}?{urlencode(query)}"
    if operation.body_kind in ("raw", "stream"):
        return target, b"k", {"Content-Length": "1"}
    if operation.request is None:
        return target, b"", HANDSHAKE_HEADERS if operation.is_socket else {}

    fields = minimal_value({"$ref": operation.request.__name__})
    if operation.endpoint == "send":  # it needs a text or files, so its schema requires neither
        fields["text"] = "k"
    return target, json.dumps(fields).encode(), {}
