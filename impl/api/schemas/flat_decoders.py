"""Compiles a flat pydantic model to a msgspec decoder, which takes a quarter of the time for a message.

The model remains the only statement of the rules, and pydantic explains every body that the decoder rejects. A model
gets no decoder if it has anything without an exact equivalent, such as a pattern or a validator function. The
exception is an optional list: the decoder does not know it, and so leaves the bodies that have it to pydantic.
"""

from collections.abc import Callable
from functools import cache
from typing import Annotated, Any, Final, Literal

import msgspec
from pydantic import BaseModel

from telegraft.impl.api.schemas.fields import Body

_SCALARS: Final = {"str": str, "int": int}
_BOUNDS: Final = frozenset({"min_length", "max_length", "ge", "le"})


class _NotFlat(Exception):
    pass


@cache
def flat_decoder(model: type[BaseModel]) -> Callable[[bytes], Any] | None:
    """Return a function that decodes JSON to an object with the model's fields, and none of its methods. It raises
    ``msgspec.MsgspecError`` or ``UnicodeDecodeError``."""
    schema: Any = model.__pydantic_core_schema__
    if model.model_config != Body.model_config or schema["type"] != "model" or schema.get("post_init"):
        return None
    if schema["schema"]["type"] != "model-fields":
        return None

    declared = schema["schema"]["fields"]
    lists = {name: () for name, field in declared.items() if field["schema"].get("default") == ()}
    try:
        fields = [_field(name, field) for name, field in declared.items() if name not in lists]
    except _NotFlat:
        return None
    struct = msgspec.defstruct(
        model.__name__,
        fields,
        namespace=lists,
        kw_only=True,
        forbid_unknown_fields=True,
        omit_defaults=True,
        frozen=True,
        gc=False,
    )
    return msgspec.json.Decoder(struct).decode


def _options(schema: dict[str, Any]) -> set[str]:
    return schema.keys() - {"type", "metadata"}


def _field(name: str, field: dict[str, Any]) -> tuple[str, Any, Any]:
    """Translate a field of a pydantic core schema to its name, type and default."""
    if _options(field) != {"schema"}:
        raise _NotFlat
    schema = field["schema"]
    if _options(schema) == {"schema", "default"}:
        return name, _type(schema["schema"]), schema["default"]
    return name, _type(schema), msgspec.NODEFAULT


def _type(schema: dict[str, Any]) -> Any:
    kind = schema["type"]
    options = _options(schema)
    if kind in _SCALARS and options <= _BOUNDS:
        return Annotated[_SCALARS[kind], msgspec.Meta(**{name: schema[name] for name in options})]
    if kind == "literal" and options == {"expected"}:
        return Literal[tuple(schema["expected"])]
    if kind == "nullable" and options == {"schema"}:
        return _type(schema["schema"]) | None
    raise _NotFlat
