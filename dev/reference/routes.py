"""The reference of the HTTP API, from its OpenAPI description."""

import json
from collections.abc import Iterator
from typing import Any

from telegraft.dev.reference.markdown import link_to_heading, table
from telegraft.impl.api import openapi
from telegraft.impl.api.openapi import OPERATIONS
from telegraft.impl.api.routing import ALWAYS, BODY_PROBLEMS, WRITE_PROBLEMS, Operation
from telegraft.impl.chat.commands import MESSAGE_KINDS
from telegraft.impl.chat.commands.traits import Text
from telegraft.impl.http import header_formats, problems
from telegraft.impl.http.problems import KINDS, Kind

COMMON_PARAMETERS = {header_formats.USER_HEADER, "If-None-Match"}
"""Parameters that the docs describe once, instead of for each route."""

AUTH_PROBLEMS = {problems.UNAUTHENTICATED, problems.UNKNOWN_USER, problems.REACHABLE}

COMMON_PROBLEMS = {*ALWAYS, *BODY_PROBLEMS, *WRITE_PROBLEMS, problems.UNEXPECTED_BODY, *AUTH_PROBLEMS}
"""Problem types that a route lists only by status code."""


def blocks() -> Iterator[str]:
    description = json.loads(openapi.document())
    rows = [(link_to_heading(_route(operation), _route(operation)), operation.summary) for operation in OPERATIONS]
    yield "## Routes"
    yield table(("route", "purpose"), rows)
    for operation in OPERATIONS:
        yield f"### {_route(operation)}"
        yield operation.summary
        yield "\n".join(f"- {label}: {text}" for label, text in _details(operation, description).items() if text)

    yield "## Kinds of messages"
    yield table(("`kind`", "`text`"), [(kinds, text.value) for text in Text if (kinds := _kinds_with(text))])

    yield "## Problems"
    yield table(("status", "problem", "title"), [(str(kind.status), _short(kind), kind.title) for kind in KINDS])


def _kinds_with(text: Text) -> str:
    return ", ".join(f"`{kind}`" for kind, held in MESSAGE_KINDS.items() if held is text)


def _route(operation: Operation) -> str:
    return f"{operation.method} {openapi.template(operation.path)}"


def _details(operation: Operation, description: dict[str, Any]) -> dict[str, str]:
    documented = description["paths"][openapi.template(operation.path)][operation.method.lower()]
    names: dict[str, list[str]] = {"path": [], "query": [], "header": []}
    for parameter in documented["parameters"]:
        if parameter["name"] not in COMMON_PARAMETERS:
            names[parameter["in"]].append(f"`{parameter['name']}`")

    errors = {status: "" for status in documented["responses"] if int(status) >= 400}
    for kind in operation.problems:
        if kind not in COMMON_PROBLEMS:
            errors[str(kind.status)] += f" {_short(kind)}"

    response = _content(documented["responses"][str(operation.status)], description)
    return {
        "Query": ", ".join(names["query"]),
        "Headers": ", ".join(names["header"]),
        "Body": _content(documented.get("requestBody", {}), description),
        "Response": f"{operation.status} {response}".rstrip(),
        "Errors": ", ".join(status + kinds for status, kinds in errors.items()),
    }


def _short(kind: Kind) -> str:
    return f"`{kind.type.removeprefix(header_formats.PROBLEM_PREFIX)}`"


def _content(part: dict[str, Any], description: dict[str, Any]) -> str:
    if "content" not in part:
        return ""
    ((media_type, content),) = part["content"].items()
    shapes = list(dict.fromkeys(_shapes(content["schema"], description)))
    return " or ".join(f"`{shape}`" for shape in shapes) if shapes else f"`{media_type}`"


def _shapes(schema: dict[str, Any], description: dict[str, Any], *outer: str) -> Iterator[str]:
    """Yield an outline such as ``{"a", "b"?}`` for each alternative of a JSON schema; nothing for scalar values.

    ``outer`` lists the enclosing schemas, which are not outlined again.
    """
    if "$ref" in schema:
        if schema["$ref"] in outer:
            yield "{...}"
            return
        outer = (*outer, schema["$ref"])
        schema = description["components"]["schemas"][schema["$ref"].rpartition("/")[2]]
    for one in schema.get("anyOf", ()):
        yield from _shapes(one, description, *outer)
    if "items" in schema:
        shapes = " or ".join(_shapes(schema["items"], description, *outer))
        yield from [f"[{shapes}, ...]"] if shapes else []
    if "properties" in schema:
        needed = schema.get("required", ())
        fields = (
            f'"{name}"{"" if name in needed else "?"}'
            + "".join(f": {shape}" for shape in _shapes(value, description, *outer))
            for name, value in schema["properties"].items()
        )
        yield f"{{{', '.join(fields)}}}"
