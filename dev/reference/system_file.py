"""The tables of the TOML file that describes a system, from the fields of ``Description`` and their docstrings."""

import json
from collections.abc import Collection, Iterator
from typing import Any

from pydantic import BaseModel

from telegraft.dev.reference.declarations import attributes
from telegraft.dev.reference.markdown import from_docstring, table
from telegraft.harness.systems.service.action_table import ACTION_KEYS, Action
from telegraft.harness.systems.service.description import REQUESTS, Description, HttpOperation, NodeKeys, Tier
from telegraft.harness.systems.service.variables import (
    COMMAND_VARIABLES,
    NODE_VARIABLES,
    OF_CHECK,
    OF_CLIENT,
    OF_LOAD,
    OPERATION_VARIABLES,
)

BOUNDS = {"minimum": "at least", "exclusiveMinimum": "above", "maximum": "at most"}

COMMANDS = {"client": OF_CLIENT, "load": OF_LOAD} | dict.fromkeys(("check", "digest", *ACTION_KEYS), OF_CHECK)


def blocks() -> Iterator[str]:
    yield "## Keys of the top level and of each tier"
    yield _keys(NodeKeys)
    yield "## Keys of the top level"
    yield _keys(Description, inherited=NodeKeys.model_fields)
    yield "## Keys of a tier"
    yield _keys(Tier, inherited=NodeKeys.model_fields)
    yield "## Keys of an action"
    yield _keys(Action)

    yield "## Operations in `[http]`"
    operations = [
        (f"`{f}`", _listed(kind.variables, "$"), from_docstring(kind.meaning)) for f, kind in REQUESTS.items()
    ]
    yield table(("operation", "variables", "meaning"), operations)
    yield "## Keys of an operation"
    yield _keys(HttpOperation)

    for heading, variables in (("a node", NODE_VARIABLES), ("a request", OPERATION_VARIABLES)):
        yield f"## Variables of {heading}"
        yield table(("variable", "value"), [(f"`${name}`", from_docstring(text)) for name, text in variables.items()])
    yield "## Variables of other commands"
    yield table(("variable", "for", "value"), map(_command_variable, COMMAND_VARIABLES))


def _keys(model: type[BaseModel], inherited: Collection[str] = ()) -> str:
    descriptions = {attribute.name: attribute.description for attribute in attributes(model)}
    rows = [
        (f"`{name}`", _type(schema), _default(schema), from_docstring(descriptions[name]))
        for name, schema in model.model_json_schema()["properties"].items()
        if name not in inherited
    ]
    return table(("key", "type", "default", "meaning"), rows)


def _type(schema: dict[str, Any], plural: str = "") -> str:
    """Return a JSON schema in the terms of TOML, with its bounds."""
    match schema:
        case {"anyOf": choices}:
            return " or ".join(_type(choice) for choice in choices if choice.get("type") != "null")
        case {"prefixItems": [first, *others]}:
            return f"array of {1 + len(others)} {_type(first, 's')}"
        case {"items": dict(inner)} | {"additionalProperties": dict(inner)} if inner:
            return f"{_type({'type': schema['type']})} of {_type(inner, 's')}"
        case {"$ref": _} | {"type": "object"}:
            return f"table{plural}"
    bounds = [f"{words} {schema[key]:g}" for key, words in BOUNDS.items() if key in schema]
    return ", ".join([schema["type"] + plural, *bounds])


def _default(schema: dict[str, Any]) -> str:
    if "default" not in schema:
        return "required"
    return "none" if schema["default"] in (None, "", [], {}) else f"`{json.dumps(schema['default'])}`"


def _command_variable(name: str) -> tuple[str, str, str]:
    keys = [key for key, names in COMMANDS.items() if name in names]
    return f"`${name}`", _listed(keys), from_docstring(COMMAND_VARIABLES[name])


def _listed(names: Collection[str], prefix: str = "") -> str:
    return ", ".join(f"`{prefix}{name}`" for name in names)
