"""The tables of a run's verdict.json, from the fields of ``Result`` and the definitions of its remarks."""

from collections.abc import Iterator
from typing import Any, get_args, get_origin

from telegraft.dev.reference.declarations import attributes, docstring
from telegraft.dev.reference.json_types import json_type
from telegraft.dev.reference.markdown import from_docstring, table
from telegraft.harness.verdict import doubts, hints, warnings  # noqa: F401 (importing them fills KINDS)
from telegraft.harness.verdict import result_keys as keys
from telegraft.harness.verdict.remarks import KINDS, Doubt, Hint, Remark, Suspicion
from telegraft.harness.verdict.result_keys import ResultKeys
from telegraft.harness.verdict.violations import Violation

HEADINGS: dict[type, str] = {
    keys.CommonKeys: "Every run",
    keys.SystemKeys: "Another system",
    keys.PowerLossKeys: "Power loss",
    keys.ScenarioKeys: "The day and plug-ins",
    keys.ReportKeys: "The report",
}

REMARKS: dict[str, type[Remark]] = {"Violations": Violation, "Doubts": Doubt, "Warnings": Suspicion, "Hints": Hint}


def blocks() -> Iterator[str]:
    for heading, base in REMARKS.items():
        kinds = [kind for kind in KINDS.values() if issubclass(kind, base)]
        yield f"## {heading}"
        if base.model_fields:
            yield from_docstring(docstring(base))
            yield table(("field", "type", "meaning"), _common_rows(base))
        yield table(("code", "fields", "meaning"), (_remark_row(kind, base) for kind in kinds))

    for group in reversed(ResultKeys.__bases__):
        yield f"## {HEADINGS[group]}"
        yield from_docstring(docstring(group))
        yield table(("key", "type", "meaning"), _key_rows(group, ""))


def _stored_types(kind: type[Remark]) -> dict[str, str]:
    return {name: json_type(field.annotation) for name, field in kind.model_fields.items() if not field.exclude}


def _common_rows(base: type[Remark]) -> Iterator[tuple[str, str, str]]:
    meanings = {attribute.name: attribute.description for attribute in attributes(base)}
    for name, type_text in _stored_types(base).items():
        yield f"`{name}`", type_text, from_docstring(meanings[name])


def _remark_row(kind: type[Remark], base: type[Remark]) -> tuple[str, str, str]:
    own = [f"`{name}` ({text})" for name, text in _stored_types(kind).items() if name not in base.model_fields]
    return f"`{kind.code}`", ", ".join(own), from_docstring(docstring(kind))


def _key_rows(annotation: Any, path: str) -> Iterator[tuple[str, str, str]]:
    """Yield the path, the type and the meaning of each key inside a value of this type."""
    if isinstance(annotation, type) and issubclass(annotation, keys.Keys):
        meanings = {attribute.name: attribute.description for attribute in attributes(annotation)}
        for name, field in annotation.model_fields.items():
            inner = f"{path}.{field.serialization_alias or name}"
            yield f"`{inner[1:]}`", json_type(field.annotation), from_docstring(meanings[name])
            yield from _key_rows(field.annotation, inner)
        return

    steps: dict[Any, str] = {list: "[]", dict: ".*"}
    for argument in get_args(annotation):
        yield from _key_rows(argument, path + steps.get(get_origin(annotation), ""))
