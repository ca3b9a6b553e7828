"""The public routes, bodies and problems of the HTTP API."""

import json
from collections.abc import Iterator
from typing import Any

from telegraft.harness.tools.public_surface.record import Item, marked
from telegraft.impl.api import openapi
from telegraft.impl.http import header_formats, problems


def items() -> Iterator[Item]:
    document = json.loads(openapi.document())
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            yield from route(f"http {method.upper()} {path}", operation)

    for name, schema in document["components"]["schemas"].items():
        required = schema.get("required", [])
        is_request = name.startswith("New") or name in ("ClusterChange", "LeadershipTransfer", "MemberBody")
        yield f"http body {name}", [marked(field, is_request and field in required) for field in schema["properties"]]

    kinds = [value for value in vars(problems).values() if isinstance(value, problems.Kind)]
    yield (
        "http problems",
        sorted(f"{kind.type.removeprefix(header_formats.PROBLEM_PREFIX)}={kind.status}" for kind in kinds),
    )


def route(name: str, operation: dict[str, Any]) -> Iterator[Item]:
    parameters = [marked(parameter["name"], parameter["required"]) for parameter in operation.get("parameters", [])]
    yield name, parameters + sorted(operation["responses"])
    for status, response in operation["responses"].items():
        if status < "300":
            yield f"{name} answers", schema_names(response)
    if "requestBody" in operation:
        yield f"{name} takes", schema_names(operation["requestBody"])


def schema_names(body: dict[str, Any]) -> list[str]:
    """Return the named schemas that a request or response can have."""
    if not body.get("content"):  # as for a WebSocket
        return []
    schema = next(iter(body["content"].values()))["schema"]
    return [choice["$ref"].rpartition("/")[2] for choice in schema.get("anyOf", [schema]) if "$ref" in choice]
