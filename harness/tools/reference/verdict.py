"""The tables of a run's verdict.json, from the fields of ``Result`` and the definitions of its remarks."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, get_args, get_origin

from telegraft.harness.report import result_keys as keys
from telegraft.harness.report.remarks import KINDS, Doubt, Hint, Remark, Suspicion
from telegraft.harness.report.result import Result
from telegraft.harness.report.violations import Violation
from telegraft.harness.tools.public_surface.json_keys import keys_of_type
from telegraft.harness.tools.reference.declarations import attributes, docstring
from telegraft.harness.tools.reference.markdown import from_docstring, table

HEADINGS: dict[type, str] = {
    keys.CommonKeys: "Every run",
    keys.SystemKeys: "Another system",
    keys.PowerLossKeys: "Power loss",
    keys.ScenarioKeys: "The day and plug-ins",
    keys.ReportKeys: "The report",
}

REMARKS = (
    ("Violations", Violation, "coded_violations"),
    ("Doubts", Doubt, "coded_doubts"),
    ("Warnings", Suspicion, "coded_warnings"),
    ("Hints", Hint, "coded_hints"),
)


def blocks() -> Iterator[str]:
    types = {item.split()[-1]: json_types for item, json_types in keys_of_type("", Result)}
    for heading, base, key in REMARKS:
        kinds = [kind for kind in KINDS.values() if issubclass(kind, base)]
        yield f"## {heading}"
        if base.model_fields:
            yield from_docstring(docstring(base))
            yield table(("field", "type", "meaning"), _common_rows(base, f".{key}[]<{kinds[0].code}>", types))
        yield table(("code", "fields", "meaning"), (_remark_row(kind, base, f".{key}[]", types) for kind in kinds))

    for group in reversed(Result.__bases__):
        yield f"## {HEADINGS[group]}"
        yield from_docstring(docstring(group))
        rows = [(f"`{path[1:]}`", _type(path, types), meaning) for path, meaning in _keys(group, "")]
        yield table(("key", "type", "meaning"), rows)


def _stored_fields(kind: type[Remark]) -> list[str]:
    return [name for name, field in kind.model_fields.items() if not field.exclude]


def _common_rows(base: type[Remark], path: str, types: dict[str, list[str]]) -> Iterator[tuple[str, str, str]]:
    meanings = {attribute.name: attribute.description for attribute in attributes(base)}
    for name in _stored_fields(base):
        yield f"`{name}`", _type(f"{path}.{name}", types), from_docstring(meanings[name])


def _remark_row(kind: type[Remark], base: type[Remark], path: str, types: dict[str, list[str]]) -> tuple[str, str, str]:
    own = [name for name in _stored_fields(kind) if name not in base.model_fields]
    fields = [f"`{name}` ({_type(f'{path}<{kind.code}>.{name}', types)})" for name in own]
    return f"`{kind.code}`", ", ".join(fields), from_docstring(docstring(kind))


def _keys(annotation: Any, path: str) -> Iterator[tuple[str, str]]:
    """Yield the path and the meaning of each key inside a value of this type."""
    if isinstance(annotation, type) and issubclass(annotation, keys.Keys):
        meanings = {attribute.name: attribute.description for attribute in attributes(annotation)}
        for name, field in annotation.model_fields.items():
            inner = f"{path}.{field.serialization_alias or name}"
            yield inner, from_docstring(meanings[name])
            yield from _keys(field.annotation, inner)
        return

    steps: dict[Any, str] = {list: "[]", dict: ".*"}
    for argument in get_args(annotation):
        yield from _keys(argument, path + steps.get(get_origin(annotation), ""))


def _type(path: str, types: dict[str, list[str]]) -> str:
    """Return a type such as ``array of string``. Null and absence are left to the descriptions."""
    text = " or ".join(name for name in types[path] if name not in ("null", "absent"))
    inner = next((path + step for step in ("[]", ".*") if path + step in types), None)
    return text if inner is None else f"{text} of {_type(inner, types)}"
