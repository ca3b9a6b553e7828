"""Checks that the served OpenAPI description is one from which a safe client can be generated.

Other checks compare the nodes with the description. They cannot see a limit that is missing from both.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

from harness.simulation.checks.api_contract import conforms, resolved
from harness.simulation.workloads.api.caller import Caller, Draft, User

PUBLIC = {
    *("log_in", "redeem_reset_code", "registration", "post_to_webhook", "cluster_health"),
    *("status", "metrics", "livez", "readyz", "openapi", "openapi_at_the_root"),
}
"""The operations that ignore the header ``Authorization``."""

MAY_BE_EMPTY = ("NewSession", "PasswordReset", "Claim", "NewTopic")
"""The bodies whose required texts are only compared, or remove something if they are empty."""


def _input_errors(name: str, schema: Any, *, needs_content: bool) -> Iterator[str]:
    """Yield the inputs that have no bounds, or an invalid default."""
    if "default" in schema and (not conforms(schema["default"], schema) or schema["default"] is True):
        yield f"gives {name} a default that is invalid, or switches something on"
    schema, low, high = resolved(schema.get("anyOf", [schema])[0])
    kind = schema.get("type")
    if kind == "object":
        if schema.get("additionalProperties") is not False:
            yield f"allows unknown fields in {name}"
        for key, field in schema["properties"].items():
            is_needed = key in schema.get("required", ()) and schema["title"] not in MAY_BE_EMPTY
            yield from _input_errors(f"{name}.{key}", field, needs_content=is_needed)
    elif kind in ("array", "integer", "string") and "enum" not in schema and "}" not in schema.get("pattern", ""):
        needs_minimum = needs_content or kind != "string"
        if high > 2**63 or (needs_minimum and low < 0):
            yield f"does not bound {name}"
        if low > 1 and not name.endswith(("password", "new")):
            yield f"excludes the smallest useful {name}"
    if kind == "array":
        yield from _input_errors(name, schema["items"], needs_content=False)
    if kind == "integer" and schema.get("format") != "int64":
        yield f"lets generators take {name} for 32 bits wide"


def _request_errors(path: str, operation: Any) -> Iterator[str]:
    name = operation["operationId"]
    if (operation.get("security") == []) != (name in PUBLIC):
        yield f"is wrong about whether {name} takes a token"
    if not operation["summary"] or operation.get("description") == "":
        yield f"does not explain {name}"
    if operation.get("deprecated", False) != operation["summary"].startswith("Deprecated"):
        yield f"contradicts itself about whether {name} is deprecated"

    parameters = {parameter["name"]: parameter for parameter in operation["parameters"]}
    required = {key for key, parameter in parameters.items() if parameter["required"]}
    if required != set(re.findall(r"{(\w+)}", path)) | ({"text"} & parameters.keys()):
        yield f"requires the parameters {sorted(required)} of {name}"
    for key, parameter in parameters.items():
        if parameter["in"] == "header":
            continue
        if parameter.get("description") != parameter["schema"].get("description"):
            yield f"explains {key} of {name} only where some generators look"
        if key != "token":
            yield from _input_errors(f"{key} of {name}", parameter["schema"], needs_content=key in required)

    body = operation.get("requestBody")
    if body and not body["required"]:
        yield f"calls the body of {name} optional"
    if body and name != "post_to_webhook":
        yield from _input_errors(name, body["content"]["application/json"]["schema"], needs_content=True)


def _response_errors(method: str, operation: Any, paths: dict[str, str]) -> Iterator[str]:
    """``paths`` has the path of each operation that is not deprecated."""
    name = operation["operationId"]
    responses = operation["responses"]
    success = responses[min(responses)]
    names = [parameter["name"] for parameter in operation["parameters"]]
    for feature, is_described, exists in (
        ("304", "304" in responses, method == "get"),
        ("504", "504" in responses, method != "get"),
        ("413", "413" in responses, "requestBody" in operation),
        ("If-None-Match", "If-None-Match" in names, "ETag" in success["headers"]),
    ):
        if is_described != exists:
            yield f"is wrong about {feature} for {name}"

    models = []
    for media_type, content in success.get("content", {}).items():
        models = [resolved(model)[0] for model in content["schema"].get("anyOf", [content["schema"]])]
        is_json = media_type == "application/json"
        is_binary = not is_json and not media_type.startswith("text/")
        if (models[0]["type"] == "object") != is_json or (models[0].get("format") == "binary") != is_binary:
            yield f"gives the response of {name} a schema that does not suit {media_type}"
        if is_json and "properties" not in models[0] and "openapi" not in name:
            yield f"does not list the fields that {name} returns"
    fields = [model.get("properties", {}) for model in models]
    if any(len(other) > len(fields[0]) for other in fields) or any("additionalProperties" in one for one in models):
        yield f"makes a generated client lose or reject fields that {name} returns"

    ids = [kind for kind in ("user", "chat", "session") if fields and all(f"{kind}_id" in one for one in fields)]
    followers = {other for other, path in paths.items() if any(f"{{{kind}}}" in path for kind in ids)}
    if success["links"].keys() != followers:
        yield f"does not link {name} to exactly the operations that take its ids"


async def read_description(caller: Caller) -> None:
    """Check the description, and that the public routes ignore a token that has ended."""
    nobody = User(1, "nobody", "tgs_1_" + "a" * 43)
    document = await caller.succeed(Draft(nobody, "GET", "/openapi.json"))
    operations = [(path, *item) for path, methods in document["paths"].items() for item in methods.items()]
    paths = {operation["operationId"]: path for path, _, operation in operations if "deprecated" not in operation}

    for path, method, operation in operations:
        for error in (*_request_errors(path, operation), *_response_errors(method, operation, paths)):
            caller.require(False, "api-description", f"the OpenAPI description {error}")
        if method == "get" and operation["operationId"] in PUBLIC:
            known = "*" if "openapi" in path else '"other"'
            response = await caller.attempt(Draft(nobody, "GET", path, headers=(("If-None-Match", known),)))
            caller.require(response.status_code not in (401, 403, 404), "valid-request", f"{path} is not public")
