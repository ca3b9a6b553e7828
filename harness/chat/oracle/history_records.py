"""Translates commands and replies to the JSON objects of a history, with ids as decimal strings, and back.

Theory of operation
-------------------
A recorded operation carries ``(f, request)`` and, if it was answered, ``reply``. The fields are those of the
NamedTuples in ``spec.chat`` and are translated by their types, so a new command needs no code here. Nothing is guessed:
a missing or misshapen value raises ``HistoryError`` naming the operation and the field, because a verdict on a misread
history is worth nothing. A reply that is well-formed but not one that its request can have (a ``read`` answered by
``posted``) is no damage: it is decoded, and the specification refuses it.

A message is decoded once: many reads show it, and sharing one value makes comparing it cheap.
"""

from __future__ import annotations

import re
import typing
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, NamedTuple, TypeAlias

from harness.chat.oracle.commands import BY_NAME
from linearizability import UNKNOWN, HistoryError, Operation
from linearizability.values import literal
from spec import chat as spec

ADVICE = "Restore the file, or record the run again: `telegraft harness run` writes histories of this shape"

NOT_AS_RECORDED = (LookupError, TypeError, ValueError, AttributeError)
"""The exceptions that reading a damaged record may raise."""

ID_FIELDS = frozenset({"actor", "author", "chat_id", "message_id", "user_id", "user_ids"})
UNRECORDED = frozenset({"proposed_id", "page"})
"""Fields of commands that clients of the harness leave to the service."""

Json: TypeAlias = dict[str, Any]


def id_of(name: str) -> int:
    """The id that a string of decimal digits names. Raises one of ``NOT_AS_RECORDED`` for anything else."""
    if not (name.isascii() and name.isdigit()):
        raise ValueError(name)
    return int(name)


known_id = lru_cache(maxsize=1 << 14)(id_of)
"""``id_of`` with a cache, for ids of users and chats: they are few and recur often."""


def _text(value: Any) -> str:
    if type(value) is not str:
        raise TypeError
    return value


def _count(value: Any) -> int:
    if type(value) is not int or value < 0:
        raise ValueError
    return value


def _reason(value: Any) -> str:
    if value not in spec.REASONS:
        raise ValueError
    return str(value)


class Field(NamedTuple):
    """One field: its name in the specification and in a record, how it is read and written, and what it must be."""

    name: str
    key: str
    read: Callable[[Any], Any]
    write: Callable[[Any], Any]
    words: str
    items: Shape | None = None


def _many(one: Callable[[Any], Any]) -> Callable[[Any], tuple[Any, ...]]:
    def read(value: Any) -> tuple[Any, ...]:
        if not isinstance(value, list | tuple):
            raise TypeError
        return tuple([one(item) for item in value])

    return read


class Shape:
    """The recorded form of one type of the specification."""

    def __init__(self, type_: type[Any], *, is_request: bool = False) -> None:
        self.type = type_
        hints = typing.get_type_hints(type_)
        keys = {name: name for name in hints if name not in UNRECORDED}
        if is_request and "chat_id" in keys:
            keys["chat_id"] = "chat"
        self.fields = [_field(name, hints[name], key) for name, key in keys.items()]
        self._read = [(field.key, field.read) for field in self.fields]
        self._optional = type_._field_defaults.keys()

    def read(self, value: Any) -> Any:
        """The value in a record. Raises one of ``NOT_AS_RECORDED``; ``damage`` then says why."""
        if self._optional and len(value) < len(self._read):  # recorded before there was such a field
            return self.type(
                **{field.name: field.read(value[field.key]) for field in self.fields if field.key in value}
            )
        return self.type(*[read(value[key]) for key, read in self._read])

    def write(self, value: Any) -> Json:
        """The record of a value of the type, or of the implementation's type with the same fields."""
        return {field.key: field.write(getattr(value, field.name)) for field in self.fields}

    def damage(self, value: Any, part: str) -> str | None:
        """The damage of a record, in words that begin with ``part``; None if there is none."""
        if not isinstance(value, Mapping):
            return f"{part} is no object but {literal(value)}"
        for field in self.fields:
            if field.key not in value:
                if field.name in self._optional:
                    continue
                return f"{part} has no field {field.key!r}"
            given = value[field.key]
            try:
                field.read(given)
            except NOT_AS_RECORDED:
                if field.items is not None and isinstance(given, list | tuple):
                    inside = f"an item of {field.key!r} in {part}"
                    return next(filter(None, (field.items.damage(item, inside) for item in given)))
                return f"{part}: field {field.key!r} is not {field.words} but {literal(given)}"
        return None


def _field(name: str, hint: Any, key: str) -> Field:
    """``hint`` is ``int``, ``str`` or a tuple of any length."""
    if typing.get_origin(hint) is tuple:
        item = typing.get_args(hint)[0]
        if hasattr(item, "_fields"):
            shape = Shape(item)
            return Field(name, key, _many(shape.read), lambda items: [shape.write(i) for i in items], "a list", shape)
        return Field(name, key, _many(known_id), lambda ids: [str(i) for i in ids], "a list of ids")
    if name in ID_FIELDS:
        return Field(name, key, id_of if name == "message_id" else known_id, str, "an id (a string of decimal digits)")
    if name == "reason":
        return Field(name, key, _reason, str, f"one of {', '.join(spec.REASONS)}")
    return Field(name, key, *((_count, int, "a count") if hint is int else (_text, str, "a string")))


REQUESTS: Mapping[str, Shape] = {name: Shape(kind.command, is_request=True) for name, kind in BY_NAME.items()}
REPLIES: Mapping[str, Shape] = {
    re.sub("(?<!^)(?=[A-Z])", "_", reply.__name__).lower(): Shape(reply) for reply in typing.get_args(spec.Reply)
}
"""By the name of the type in a history: ``chat_created`` for ``ChatCreated``."""

_TYPE_OF = {shape.type.__name__: name for name, shape in REPLIES.items()}


def reply_record(reply: Any) -> Json:
    """The record of a reply, of the specification or of the implementation."""
    name = _TYPE_OF[type(reply).__name__]
    return {"type": name, **REPLIES[name].write(reply)}


def command_of(f: str, request: Any) -> spec.Command:
    """The command that a request asks for. Raises one of ``NOT_AS_RECORDED`` if it is none."""
    command: spec.Command = REQUESTS[f].read(request)
    return command


@dataclass(frozen=True, slots=True)
class Call:
    """One operation in the types of the specification. ``reply`` is None if the outcome, or the answer, is unknown."""

    operation: Operation
    command: spec.Command
    reply: spec.Reply | None

    @property
    def index(self) -> int:
        return self.operation.index

    @property
    def is_query(self) -> bool:
        return isinstance(self.command, spec.Query)


Decoded: TypeAlias = tuple[spec.Command, spec.Reply | None]
"""A command and its reply; None if the outcome, or the answer, is unknown."""


class Decoder:
    """Decodes the operations of one history."""

    def __init__(self) -> None:
        self._messages: dict[str, tuple[Json, spec.Message]] = {}
        self._message = Shape(spec.Message)

    def call(self, operation: Operation) -> Call:
        """One operation as ``Call``. Raises ``HistoryError`` naming the operation and the field at fault."""
        return Call(operation, *self.decoded(operation))

    def decoded(self, operation: Operation) -> Decoded:
        """One operation's command and reply. Raises ``HistoryError`` naming the operation and the field at fault."""
        reply = operation.output
        try:
            command = command_of(*operation.input)
            return command, None if reply is UNKNOWN else self._reply(reply)
        except NOT_AS_RECORDED:
            words, advice = _damage(operation)
            place = f"operation {operation.index} of process {operation.process}"
            raise HistoryError(f"{place}: {words}", advice=advice) from None

    def _reply(self, reply: Any) -> spec.Reply:
        if "type" not in reply:
            reply = reply["reply"]
        kind = reply["type"]
        if kind == "messages":
            return spec.Messages(_many(self._shown)(reply["items"]), _count(reply["as_of"]))
        read: spec.Reply = REPLIES[kind].read(reply)
        return read

    def _shown(self, item: Any) -> spec.Message:
        name = item["message_id"]
        seen = self._messages.get(name)
        if seen is not None and (seen[0] is item or seen[0] == item):
            return seen[1]
        message: spec.Message = self._message.read(item)
        self._messages[name] = (item, message)
        return message


def _damage(operation: Operation) -> tuple[str, str]:
    """The damage of a record that cannot be decoded, and advice."""
    given, reply = operation.input, operation.output
    if not isinstance(given, tuple) or len(given) != 2 or not isinstance(given[0], str):
        return f"its input is no pair of name and request but {literal(given)}", ADVICE
    f, request = given
    if f not in REQUESTS:
        known = f"The model chat knows {', '.join(REQUESTS)}; another system needs its own model"
        return f"no chat operation is called {f!r}", known
    words = REQUESTS[f].damage(request, f"the request of {f}")
    if words is None:
        part = f"the reply to {f}"
        if isinstance(reply, Mapping) and "type" not in reply:
            reply = reply.get("reply", reply)
        kind = reply.get("type") if isinstance(reply, Mapping) else None
        if not isinstance(reply, Mapping):
            words = f"{part} is no object but {literal(reply)}"
        elif not isinstance(kind, str) or kind not in REPLIES:
            words = f"{part}: field 'type' names no reply: {literal(kind)}"
        else:
            words = REPLIES[kind].damage(reply, part)
    return str(words), ADVICE
