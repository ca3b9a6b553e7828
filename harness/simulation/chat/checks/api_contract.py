"""Checks the headers and bodies of responses against the OpenAPI description and the rules for all routes."""

import json
import math
import re
from collections.abc import Iterator
from functools import cache
from typing import Any

import httpx2

from telegraft.impl.api import openapi
from telegraft.impl.api.routing import Operation
from telegraft.impl.http.header_formats import REQUEST_ID_HEADER

CHECKED_BYTES = 1000
"""Longer bodies are not compared with their schemas, because they take time and repeat the shapes of short ones."""

DESCRIBED_HEADERS = ("ETag", "Retry-After", "WWW-Authenticate")
"""A response may have these only if its description lists them."""

STREAMED = ("text/event-stream", "application/x-ndjson")

_TYPES = {"string": str, "integer": int, "number": float, "boolean": bool, "array": list, "object": dict}
_description = cache(lambda: json.loads(openapi.document()))


@cache
def described(operation: Operation) -> Any:
    return _description()["paths"][openapi.template(operation.path)][operation.method.lower()]


@cache
def parameter_names(operation: Operation) -> frozenset[str]:
    return frozenset(parameter["name"] for parameter in described(operation)["parameters"])


def resolved(schema: Any) -> tuple[Any, Any, Any]:
    """Follow a schema's reference, if any. Return the schema, and the least and greatest value or length it allows."""
    if "$ref" in schema:
        name = schema["$ref"].split("/")[-1]
        schema = _description()["components"]["schemas"][name]

    low = schema.get("minimum", schema.get("minLength", schema.get("minItems", -math.inf)))
    high = schema.get("maximum", schema.get("maxLength", schema.get("maxItems", math.inf)))
    return schema, low, high


def conforms(value: Any, schema: Any) -> bool:
    """Return whether a JSON value is valid for a JSON Schema.

    Only the keywords that our OpenAPI description uses are supported.
    """
    if isinstance(schema, bool):
        return schema
    schema, low, high = resolved(schema)
    if "type" not in schema:
        # Without "anyOf" either, the schema is equivalent to ``True``, which allows any value.
        return any(conforms(value, alternative) for alternative in schema.get("anyOf", [True]))

    if type(value) is not _TYPES.get(schema["type"], type(None)):
        return False
    if "enum" in schema and value not in schema["enum"]:
        return False

    if isinstance(value, dict):
        return _object_conforms(value, schema)
    if isinstance(value, list):
        return low <= len(value) <= high and all(conforms(item, schema["items"]) for item in value)

    if "pattern" in schema and not re.fullmatch(schema["pattern"], str(value)):
        return False
    if isinstance(value, str):
        return bool(low <= len(value) <= high)
    return bool(low <= (value or 0) <= high)  # a number, a boolean or null


def _object_conforms(value: dict[str, Any], schema: Any) -> bool:
    """Return whether a JSON object has all required fields, and each of its fields is valid for the schema."""
    if not value.keys() >= set(schema.get("required", ())):
        return False

    fields = schema.get("properties", {})
    # Stricter than JSON Schema: the description leaves room for future fields, but this release must not send any.
    other_fields = schema.get("additionalProperties", "properties" not in schema)
    return all(conforms(item, fields.get(key, other_fields)) for key, item in value.items())


def contract_errors(operation: Operation, request: httpx2.Request, response: httpx2.Response) -> Iterator[str]:
    """Yield the ways in which a response breaks the contract, as phrases that continue "the response ..."."""
    headers = response.headers
    declared = described(operation)["responses"].get(str(response.status_code))
    if declared is None:
        yield "is not in the description"
        return

    for name in (*declared["headers"], *DESCRIBED_HEADERS):
        if bool(headers.get(name)) != (name in declared["headers"]):
            yield f"and its description disagree about the header {name}"
    if ("content" in declared) != ("Content-Type" in headers):
        yield "and its description disagree about whether it has content"
    yield from header_errors(request, response)

    for media_type, content in declared.get("content", {}).items():
        if not headers.get("Content-Type", "").startswith(media_type):
            yield f"is not of the type {media_type}"
        elif media_type.endswith(("/json", "+json")) and len(response.content) <= CHECKED_BYTES:
            body = response.json()
            if not conforms(body, content["schema"]):
                yield f"has a body that its schema does not allow: {response.text}"
            elif response.is_success and "limit" in request.url.params and "next" not in body:
                yield "is a page without a cursor"
            elif response.is_error:
                if body["type"].endswith(":no-state-machine") and not {"reason", "as_of"} <= body.keys():
                    yield "lacks the fields from which a client rebuilds a rejection"
                if body["type"] not in declared["description"] or body["status"] != response.status_code:
                    yield f"has a problem that is not described for its status: {response.text}"
                if not body["detail"] or (response.status_code == 413 and "limit_bytes" not in body):
                    yield "does not explain its problem"


def header_errors(request: httpx2.Request, response: httpx2.Response) -> Iterator[str]:
    """Yield what is wrong with the headers that every response of the API has, on any path."""
    headers = response.headers
    own_id = request.headers.get(REQUEST_ID_HEADER, "")
    pattern = re.escape(own_id) if re.fullmatch("[!-~]{1,128}", own_id) else "[0-9a-f]{32}"
    if not re.fullmatch(pattern, headers.get(REQUEST_ID_HEADER, "")):
        yield f"has the wrong {REQUEST_ID_HEADER}"

    is_document = request.url.path.endswith("/openapi.json") and not response.is_error
    if headers.get("Cache-Control") != ("no-cache" if is_document else "no-store"):
        yield f"has the Cache-Control {headers.get('Cache-Control')}"
    if "Authorization" not in headers.get("Vary", ""):
        yield "does not vary with the credentials"
    if "Set-Cookie" in headers:
        yield "sets a cookie"
    if headers.get("Access-Control-Allow-Origin") not in (None, request.headers.get("Origin")):
        yield "may be read by an origin that did not send the request"

    media_type = headers.get("Content-Type", "")
    if media_type.startswith(STREAMED) and ("Content-Length" in headers or headers.get("X-Accel-Buffering") != "no"):
        yield "is a stream, but has a length or lets a proxy buffer it"
    if request.method == "GET" and media_type == "application/json" and "ETag" not in headers:
        yield "has no ETag"
    only_announces_size = request.method == "POST" and request.url.path.endswith("/files")
    if response.status_code in (408, 413) and not only_announces_size and headers.get("Connection") != "close":
        yield "keeps a connection open whose request may be incomplete"
