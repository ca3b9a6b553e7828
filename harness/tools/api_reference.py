"""Generates ``docs/api_reference.md`` from the OpenAPI description: ``python -m harness.tools.api_reference``."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from impl.api import openapi
from impl.api.openapi import OPERATIONS
from impl.api.routing import ALWAYS, BODY_PROBLEMS, WRITE_PROBLEMS, Operation
from impl.http import problems, wire
from impl.http.problems import KINDS, Kind

DOCUMENT = Path(__file__).parents[2] / "docs" / "api_reference.md"

PREAMBLE = """\
# All requests of the API

Made from the code by `python -m harness.tools.api_reference`. [What they mean](api.md). What has a `?` behind it may be
left out, and so may all of a query. Statuses without a name are those that many requests share: see the second table.

"""

COMMON_PARAMETERS = {wire.USER_HEADER, "If-None-Match"}
"""Parameters that the docs describe once, instead of in each row."""

AUTH_PROBLEMS = {problems.UNAUTHENTICATED, problems.UNKNOWN_USER, problems.REACHABLE}

COMMON_PROBLEMS = {*ALWAYS, *BODY_PROBLEMS, *WRITE_PROBLEMS, problems.UNEXPECTED_BODY, *AUTH_PROBLEMS}
"""Problem types that a row lists only by status code."""


def reference() -> str:
    """Return the Markdown document, with one row per operation and one per problem type."""
    description = json.loads(openapi.document())
    lines = ["| request | takes | answers | refuses with |", "|---|---|---|---|"]
    lines += [_row(operation, description) for operation in OPERATIONS]
    lines += ["", "| status | problem | title |", "|---|---|---|"]
    lines += [f"| {kind.status} | {_short(kind)} | {kind.title} |" for kind in KINDS]
    return PREAMBLE + "\n".join(lines) + "\n"


def _row(operation: Operation, description: dict[str, Any]) -> str:
    path = openapi.template(operation.path)
    documented = description["paths"][path][operation.method.lower()]
    named: dict[str, list[str]] = {"path": [], "query": [], "header": []}
    for parameter in documented["parameters"]:
        named[parameter["in"]] += [parameter["name"]] if parameter["name"] not in COMMON_PARAMETERS else []
    query = "?" + "&".join(named["query"]) if named["query"] else ""
    body = [_content(documented["requestBody"], description)] if "requestBody" in documented else []
    takes = ", ".join([*body, *(f"`{name}`?" for name in named["header"])])
    answers = _content(documented["responses"][str(operation.status)], description)
    refusals = {status: "" for status in documented["responses"] if int(status) >= 400}
    for kind in operation.problems:
        refusals[str(kind.status)] += f" {_short(kind)}" if kind not in COMMON_PROBLEMS else ""
    refuses = ", ".join(status + names for status, names in refusals.items())
    request = f"`{operation.method} {path}{query}`<br>{operation.summary}"
    return f"| {request} | {takes} | {operation.status} {answers} | {refuses} |"


def _short(kind: Kind) -> str:
    return f"`{kind.type.removeprefix(wire.PROBLEM_PREFIX)}`"


def _content(part: dict[str, Any], description: dict[str, Any]) -> str:
    if "content" not in part:
        return ""
    ((media_type, content),) = part["content"].items()
    shapes = list(dict.fromkeys(_shapes(content["schema"], description)))
    return " or ".join(f"`{shape}`" for shape in shapes) if shapes else f"`{media_type}`"


def _shapes(schema: dict[str, Any], description: dict[str, Any]) -> Iterator[str]:
    """Yield each alternative of a schema as a sketch of its fields; nothing for scalar values."""
    if "$ref" in schema:
        schema = description["components"]["schemas"][schema["$ref"].rpartition("/")[2]]
    for one in schema.get("anyOf", ()):
        yield from _shapes(one, description)
    if "items" in schema:
        shapes = " or ".join(_shapes(schema["items"], description))
        yield from [f"[{shapes}, ...]"] if shapes else []
    if "properties" in schema:
        needed = schema.get("required", ())
        fields = (
            f'"{name}"{"" if name in needed else "?"}' + "".join(f": {shape}" for shape in _shapes(value, description))
            for name, value in schema["properties"].items()
        )
        yield f"{{{', '.join(fields)}}}"


def main() -> int:
    DOCUMENT.write_text(reference(), encoding="utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main())
