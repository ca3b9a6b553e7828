"""Checks the headers and bodies of responses against the OpenAPI description."""

from __future__ import annotations

import json
import math
import re
from functools import cache
from typing import Any

import httpx2

from impl.api import openapi
from impl.api.routing import Operation
from impl.http.header_formats import REQUEST_ID_HEADER

CHECKED_BYTES = 1000
"""Longer bodies are not compared with their schemas, because they take time and repeat the shapes of short ones."""

_TYPES = {"string": str, "integer": int, "number": float, "boolean": bool, "array": list, "object": dict}
_description = cache(lambda: json.loads(openapi.document()))


def described(operation: Operation) -> Any:
    return _description()["paths"][openapi.template(operation.path)][operation.method.lower()]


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


def contract_error(operation: Operation, response: httpx2.Response) -> str:
    """Describe how a response contradicts the OpenAPI description, or return "" if it does not.

    The response's status must be one that the operation declares.
    """
    headers = response.headers
    declared = described(operation)["responses"][str(response.status_code)]
    for name in (REQUEST_ID_HEADER, "Cache-Control", *declared["headers"]):
        if not headers.get(name):
            return f"lacks the header {name}"

    for media_type, content in declared.get("content", {}).items():
        if not headers.get("Content-Type", "").startswith(media_type):
            return f"is not of the type {media_type}"
        is_checked = media_type.endswith(("/json", "+json")) and len(response.content) <= CHECKED_BYTES
        if is_checked and not conforms(response.json(), content["schema"]):
            return f"has a body that its schema does not allow: {response.text}"
    return ""
