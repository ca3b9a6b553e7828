"""The keys and JSON types that the public surface lists for a type, and for example documents."""

import json
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, NotRequired, TypedDict

import msgspec
import pytest
from msgspec import UNSET, Struct, UnsetType, field

from telegraft.harness.tools.public_surface.json_keys import keys_of_examples, keys_of_type


class Color(StrEnum):
    RED = "red"


class Busy(Struct, tag_field="code", tag="busy"):
    share: float


class Crashed(Struct, tag_field="code", tag="crashed"):
    share: int


class Renamed(Struct, rename="camel"):
    exit_code: int
    violation: str | None = field(default=None, name="class")
    report: str | UnsetType = UNSET


class Sparse(Struct, omit_defaults=True):
    seed: int
    notes: list[str] = []


class Pair(NamedTuple):
    node: int
    why: str


class Row(Struct, array_like=True, tag=7):
    text: str


@dataclass
class Load:
    is_busy: bool


class Extras(TypedDict):
    rate: NotRequired[float]


class Tree(Struct):
    children: list["Tree"]


def by_path(items) -> dict[str, str]:
    return {item.removeprefix("json f "): " ".join(types) for item, types in items}


@pytest.mark.parametrize(
    ("written", "expected"),
    [
        (Renamed, {".": "object", ".exitCode": "integer", ".class": "null string", ".report": "absent string"}),
        (Sparse, {".": "object", ".seed": "integer", ".notes": "absent array", ".notes[]": "string"}),
        (dict[int, tuple[Any, ...]], {".": "object", ".*": "array", ".*[]": "any"}),
        (Load | None, {".": "null object", ".is_busy": "boolean"}),
        (Extras, {".": "object", ".rate": "absent number"}),
        (Pair, {".": "array", "[0]": "integer", "[1]": "string"}),
        (tuple[int, str], {".": "array", "[0]": "integer", "[1]": "string"}),
        (Row, {".": "array", "[0]": "integer", "[0]<7>": "integer", "[1]": "string"}),
        (Annotated[Literal["valid"], msgspec.Meta(description="a verdict")], {".": "string", "<valid>": "string"}),
        (Color, {".": "string", "<red>": "string"}),
        (Tree, {".": "object", ".children": "array", ".children[]": "object"}),
        (
            list[Busy | Crashed],
            {
                ".": "array",
                "[]": "object",
                "[].code": "string",
                "[]<busy>": "object",
                "[]<busy>.share": "number",
                "[]<crashed>": "object",
                "[]<crashed>.share": "integer",
            },
        ),
    ],
)
def test_a_type_gives_its_keys_as_msgspec_writes_them(written, expected):
    assert by_path(keys_of_type("f", written)) == expected


def test_a_type_without_a_known_encoding_is_refused():
    with pytest.raises(TypeError, match=r"\[\] has the type"):
        keys_of_type("f", list[Path])


def test_a_type_and_its_encoded_values_give_the_same_keys():
    examples = [json.loads(msgspec.json.encode(value)) for value in (Renamed(0), Renamed(1, "stale-read", "a.html"))]
    assert by_path(keys_of_examples("f", examples)) == by_path(keys_of_type("f", Renamed))


def test_examples_give_nested_keys_but_no_data_of_the_user():
    examples = [{"logs": [{"line": 1}, {}], "actions": {"Tell": {"taken": 2}}, "initial": {"a": 1}}]
    assert by_path(keys_of_examples("f", examples, (".actions.*", ".initial"))) == {
        ".": "object",
        ".logs": "array",
        ".logs[]": "object",
        ".logs[].line": "absent integer",
        ".actions": "object",
        ".actions.*": "object",
        ".actions.*.taken": "integer",
        ".initial": "any",
    }
