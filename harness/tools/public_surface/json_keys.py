"""Lists the keys of a JSON document with their types, from the type that writes it or from examples of it.

``{"core": [3], "actions": {"Tell": 2}}`` has these items, if the keys of ``actions`` are data:

    json NAME .core: array
    json NAME .core[]: integer
    json NAME .actions: object
    json NAME .actions.*: integer

A key that may be missing also has the type ``absent``. A type adds an item for each value of an enumeration, as in
``.verdict<valid>``, and keeps the keys of each member of a tagged union apart, as in ``.doubts[]<busy>.share``.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Any, TypeAlias

import msgspec
from msgspec import inspect as types
from pydantic import BaseModel

from telegraft.harness.report.remarks import KINDS, Remark
from telegraft.harness.tools.public_surface.record import ABSENT, Item

TypedPath: TypeAlias = tuple[str, str]
"""A path, and one JSON type that is found there."""

ANY = "any"

TYPES_OF_VALUES = {
    type(None): "null",
    bool: "boolean",
    int: "integer",
    float: "number",
    str: "string",
    list: "array",
    dict: "object",
}

SCALARS = {
    types.AnyType: ANY,
    types.RawType: ANY,
    types.NoneType: "null",
    types.BoolType: "boolean",
    types.IntType: "integer",
    types.FloatType: "number",
    types.StrType: "string",
    types.BytesType: "string",
    types.DateTimeType: "string",
}


def keys_of_type(name: str, written: Any) -> list[Item]:
    """Return the items of the document that is encoded from the type ``written``, such as a ``Struct`` or a model."""
    return _items(name, _declared("", types.type_info(written), ()))


def keys_of_examples(name: str, examples: Sequence[Any], data: Collection[str] = ()) -> list[Item]:
    """Return the items of decoded documents. ``data`` has the paths whose keys or values the user's input decides.

    There, ``.actions.*`` stands for an object with arbitrary keys, and ``.initial`` for a value of any type.
    """
    return _items(name, _observed("", examples, data))


def _items(name: str, found: Iterable[TypedPath]) -> list[Item]:
    by_path = defaultdict(set)
    for path, json_type in found:
        by_path[path].add(json_type)
    return [(f"json {name} {path or '.'}", sorted(json_types)) for path, json_types in by_path.items()]


def _observed(path: str, values: Sequence[Any], data: Collection[str]) -> Iterator[TypedPath]:
    """Walk all the values that the examples have at ``path``."""
    if path in data and not path.endswith("*"):
        yield path, ANY
        return
    for value in values:
        yield path, TYPES_OF_VALUES[type(value)]

    if elements := [element for value in values if isinstance(value, list) for element in value]:
        yield from _observed(f"{path}[]", elements, data)

    objects = [value for value in values if isinstance(value, dict)]
    if f"{path}.*" in data:
        yield from _observed(f"{path}.*", [value for each in objects for value in each.values()], data)
        return
    for key in {key for each in objects for key in each}:
        present = [each[key] for each in objects if key in each]
        if len(present) < len(objects):
            yield f"{path}.{key}", ABSENT
        yield from _observed(f"{path}.{key}", present, data)


def _declared(path: str, info: types.Type, enclosing: tuple[type, ...]) -> Iterator[TypedPath]:
    """Walk a type. ``enclosing`` has the records around it, so that a recursive one is entered only once."""
    match info:
        case types.Metadata():
            yield from _declared(path, info.type, enclosing)
        case types.UnionType():
            for member in info.types:
                yield from _declared(path, member, enclosing)
        case types.LiteralType():
            yield from _choices(path, info.values)
        case types.EnumType():
            yield from _choices(path, [member.value for member in info.cls])
        case types.CollectionType():
            yield path, "array"
            yield from _declared(f"{path}[]", info.item_type, enclosing)
        case types.TupleType():
            yield from _positions(path, info.item_types, enclosing)
        case types.DictType():
            yield path, "object"
            yield from _declared(f"{path}.*", info.value_type, enclosing)
        case types.StructType(array_like=True) | types.NamedTupleType():
            tag = getattr(info, "tag", None)
            leading = [] if tag is None else [types.LiteralType((tag,))]
            yield from _positions(path, [*leading, *(field.type for field in info.fields)], enclosing)
        case types.StructType() | types.DataclassType() | types.TypedDictType():
            yield path, "object"
            if info.cls not in enclosing:
                yield from _fields(path, info, (*enclosing, info.cls))
        case types.CustomType() if issubclass(info.cls, BaseModel):
            yield path, "object"
            if not any(issubclass(outer, info.cls) for outer in enclosing):
                yield from _model_fields(path, info.cls, enclosing)
        case _ if type(info) in SCALARS:
            yield path, SCALARS[type(info)]
        case _:
            raise TypeError(f"{path} has the type {info}, whose JSON type is unknown; add it to SCALARS")


def _model_fields(path: str, model: type[BaseModel], enclosing: tuple[type, ...]) -> Iterator[TypedPath]:
    """Walk a pydantic model. A doubt or a hint is a union of all its kinds, which their codes tell apart."""
    members = {path: model}
    if issubclass(model, Remark):
        yield f"{path}.code", "string"
        members = {f"{path}<{code}>": kind for code, kind in KINDS.items() if issubclass(kind, model)}

    for inner, member in members.items():
        yield inner, "object"
        for name, field in member.model_fields.items():
            if field.exclude:
                continue
            key = f"{inner}.{field.serialization_alias or name}"
            yield from _declared(key, types.type_info(field.annotation), (*enclosing, member))


def _choices(path: str, values: Iterable[Any]) -> Iterator[TypedPath]:
    for value in values:
        yield path, TYPES_OF_VALUES[type(value)]
        yield f"{path}<{value}>", TYPES_OF_VALUES[type(value)]


def _positions(path: str, infos: Sequence[types.Type], enclosing: tuple[type, ...]) -> Iterator[TypedPath]:
    yield path, "array"
    for position, info in enumerate(infos):
        yield from _declared(f"{path}[{position}]", info, enclosing)


def _fields(
    path: str, record: types.StructType | types.DataclassType | types.TypedDictType, enclosing: tuple[type, ...]
) -> Iterator[TypedPath]:
    omits_defaults = False
    if isinstance(record, types.StructType):
        omits_defaults = record.cls.__struct_config__.omit_defaults
        if record.tag is not None:
            yield f"{path}.{record.tag_field}", TYPES_OF_VALUES[type(record.tag)]
            path = f"{path}<{record.tag}>"
            yield path, "object"

    for field in record.fields:
        # msgspec describes a field that defaults to UNSET as an optional one without a default.
        is_unset = field.default is msgspec.NODEFAULT and field.default_factory is msgspec.NODEFAULT
        if not field.required and (is_unset or omits_defaults):
            yield f"{path}.{field.encode_name}", ABSENT
        yield from _declared(f"{path}.{field.encode_name}", field.type, enclosing)
