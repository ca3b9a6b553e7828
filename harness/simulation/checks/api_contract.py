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
    schema = _description()["components"]["schemas"][schema["$ref"].split("/")[-1]] if "$ref" in schema else schema
    low = schema.get("minimum", schema.get("minLength", schema.get("minItems", -math.inf)))
    return schema, low, schema.get("maximum", schema.get("maxLength", schema.get("maxItems", math.inf)))


def conforms(value: Any, schema: Any) -> bool:
    """Return whether a JSON value is valid for a schema. Only the keywords that the description uses are known."""
    if isinstance(schema, bool):
        return schema
    schema, low, high = resolved(schema)
    if "type" not in schema:
        return any(conforms(value, one) for one in schema.get("anyOf", [True]))
    if type(value) is not _TYPES.get(schema["type"], type(None)) or value not in schema.get("enum", [value]):
        return False
    if isinstance(value, dict):
        fields = schema.get("properties", {})
        other = schema.get("additionalProperties", "properties" not in schema)  # only later releases may add fields
        is_complete = value.keys() >= {*schema.get("required", ())}
        return is_complete and all(conforms(item, fields.get(key, other)) for key, item in value.items())
    if isinstance(value, list):
        return low <= len(value) <= high and all(conforms(item, schema["items"]) for item in value)
    is_match = "pattern" not in schema or re.fullmatch(schema["pattern"], str(value)) is not None
    return is_match and low <= (len(value) if isinstance(value, str) else value or 0) <= high


def contract_error(operation: Operation, response: httpx2.Response) -> str:
    """Describe how a response with a declared status contradicts the description, or return an empty string."""
    status, headers = response.status_code, response.headers
    wanted = described(operation)["responses"][str(status)]
    if missing := [name for name in (REQUEST_ID_HEADER, "Cache-Control", *wanted["headers"]) if not headers.get(name)]:
        return f"lacks the header {missing[0]}"
    for media_type, content in wanted.get("content", {}).items():
        if not headers.get("Content-Type", "").startswith(media_type):
            return f"is not of the type {media_type}"
        is_checked = media_type.endswith(("/json", "+json")) and len(response.content) <= CHECKED_BYTES
        if is_checked and not conforms(response.json(), content["schema"]):
            return f"has a body that its schema does not allow: {response.text}"
    return ""
