"""The table of a node's options, from the fields of ``NodeConfig`` and their docstrings."""

import json
from collections.abc import Iterator

from telegraft.dev.reference.declarations import attributes
from telegraft.dev.reference.markdown import from_docstring, table
from telegraft.impl.runtime.config import NodeConfig

MIB = 1024 * 1024


def blocks() -> Iterator[str]:
    descriptions = {attribute.name: attribute.description for attribute in attributes(NodeConfig)}
    rows = [(f"`{name}`", _default(name), from_docstring(descriptions[name])) for name in NodeConfig.model_fields]
    yield "## Options"
    yield table(("option", "default", "meaning"), rows)


def _default(name: str) -> str:
    field = NodeConfig.model_fields[name]
    if field.is_required():
        return "required"
    if field.default in (None, (), {}):
        return "none"
    if name.endswith("_bytes"):
        return f"{field.default} ({field.default / MIB:g} MiB)"
    return json.dumps(field.default)
