"""Describes the JSON type of a field, such as ``array of string``, from its annotation."""

from collections.abc import Iterator
from typing import Any

from msgspec import inspect as types
from pydantic import BaseModel

from linearizability.message import Message

NAMES = {
    types.AnyType: "any",
    types.BoolType: "boolean",
    types.IntType: "integer",
    types.FloatType: "number",
    types.StrType: "string",
    types.TupleType: "array",
    types.NamedTupleType: "array",
    types.StructType: "object",
    types.DataclassType: "object",
    types.TypedDictType: "object",
}


def json_type(annotation: Any) -> str:
    """Null and absence are left to the field's description."""
    return _text(types.type_info(annotation))


def _text(info: types.Type) -> str:
    return " or ".join(sorted(set(_alternatives(info))))


def _alternatives(info: types.Type) -> Iterator[str]:
    match info:
        case types.NoneType():
            return
        case types.Metadata():
            yield from _alternatives(info.type)
        case types.UnionType():
            for member in info.types:
                yield from _alternatives(member)
        case types.LiteralType():
            yield from (json_type(type(value)) for value in info.values)
        case types.EnumType():
            yield from (json_type(type(member.value)) for member in info.cls)
        case types.CollectionType():
            yield f"array of {_text(info.item_type)}"
        case types.DictType():
            yield f"object of {_text(info.value_type)}"
        case types.CustomType() if issubclass(info.cls, BaseModel):
            yield "object"
        case types.DataclassType() if info.cls is Message:  # only its text is stored
            yield "string"
        case _ if type(info) in NAMES:
            yield NAMES[type(info)]
        case _:
            raise TypeError(f"the JSON type of {info} is unknown; add it to NAMES")
