"""Converts commands and replies to and from the JSON records of a history, in which ids are decimal strings.

An operation has the input ``(f, request)`` and the output ``reply``. Their fields are those of the named tuples in
``telegraft.spec.chat`` and are converted by type. A missing or malformed value raises
``HistoryError``. A well-formed reply of the wrong type is decoded normally, and the check reports it as a violation.
"""

import re
import typing
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import lru_cache, partial
from typing import Any, NamedTuple, TypeAlias

from linearizability import UNKNOWN, HistoryError, Operation
from linearizability.history import OK
from linearizability.values import literal
from telegraft.harness.chat.oracle.commands import (
    BY_NAME,
    BY_TYPE,
    CLOSED,
    QUERIES,
    REPLY_TYPES,
    Scope,
    Target,
    is_rejected,
)
from telegraft.spec import chat as spec

ADVICE = "Restore the file, or record the history again with `telegraft harness run`"

DECODE_ERRORS = (LookupError, TypeError, ValueError, AttributeError)
"""The exceptions that decoding a malformed record can raise."""

ID_FIELDS = frozenset({"actor", "author", "chat_id", "message_id", "user_id", "user_ids"})
UNRECORDED = frozenset({"proposed_id", "page", "private"})
"""Command fields that the harness's clients do not set."""

OPEN_DIRECTORY = "open_directory"
"""A key in a ``find_user`` request, by which a history declares that from then on other clients create users, close
their accounts and close registration. Those users must not have the names that the history uses.

The harness has written it since release 0.3.0, and runs only nodes of its own release. So it also rules out the
rules before that release. Since 0.11.0, its value is that release's rules version, which rules out all others."""

Json: TypeAlias = dict[str, Any]


def parse_id(name: str) -> int:
    """Parse a string of decimal digits. Raise one of ``DECODE_ERRORS`` for any other value."""
    if not (name.isascii() and name.isdigit()):
        raise ValueError(name)
    return int(name)


cached_id = lru_cache(maxsize=1 << 14)(parse_id)
"""``parse_id`` with a cache, for the few and frequent ids of users and chats."""


def _text(value: Any) -> str:
    if type(value) is not str:
        raise TypeError
    return value


def _count(value: Any) -> int:
    if type(value) is not int or value < 0:
        raise ValueError
    return value


def _reason(value: Any) -> str:
    if value not in spec.REASONS and value != CLOSED:
        raise ValueError
    return str(value)


class Field(NamedTuple):
    """A field's name in the specification, its key in a record, its converters, and a description of valid values."""

    name: str
    key: str
    read: Callable[[Any], Any]
    write: Callable[[Any], Any]
    expected: str
    items: Codec | None = None


def _list_of(read_item: Callable[[Any], Any]) -> Callable[[Any], tuple[Any, ...]]:
    """Return a function that decodes a JSON list to a tuple by applying ``read_item`` to each item."""

    def read(value: Any) -> tuple[Any, ...]:
        if not isinstance(value, list | tuple):
            raise TypeError
        return tuple([read_item(item) for item in value])

    return read


class Codec:
    """Converts one type of the specification to and from its record."""

    def __init__(self, type_: type[Any], *, is_request: bool = False) -> None:
        self.type = type_
        hints = typing.get_type_hints(type_)
        keys = {name: name for name in hints if name not in UNRECORDED}
        if is_request and "chat_id" in keys:
            keys["chat_id"] = "chat"

        self.fields = [_field(name, hints[name], key) for name, key in keys.items()]
        if is_request:
            self.fields = [_kind_field(field, type_) if field.name == "kind" else field for field in self.fields]
        self._read = [(field.key, field.read) for field in self.fields]
        self._optional = type_._field_defaults.keys()

    def read(self, value: Any) -> Any:
        """Decode a record. Raise one of ``DECODE_ERRORS`` if it is malformed; ``describe_error`` gives the reason."""
        if self._optional and len(value) < len(self._read):  # recorded before the field was added
            present = {field.name: field.read(value[field.key]) for field in self.fields if field.key in value}
            return self.type(**present)
        return self.type(*[read(value[key]) for key, read in self._read])

    def write(self, value: Any) -> Json:
        """Encode a value of this type, or of the implementation's type with the same fields."""
        return {field.key: field.write(getattr(value, field.name)) for field in self.fields}

    def describe_error(self, value: Any, part: str) -> str | None:
        """Return what is wrong with a record, or None if it is valid. The message refers to the record as ``part``."""
        if not isinstance(value, Mapping):
            return f"{part} must be an object, not {literal(value)}"

        for field in self.fields:
            if field.key not in value:
                if field.name in self._optional:
                    continue
                return f"{part} has no field {field.key!r}"

            recorded = value[field.key]
            try:
                field.read(recorded)
            except DECODE_ERRORS:
                if field.items is not None and isinstance(recorded, list | tuple):
                    inside = f"an item of {field.key!r} in {part}"
                    errors = (field.items.describe_error(item, inside) for item in recorded)
                    return next(error for error in errors if error)
                return f"{part}: field {field.key!r} must be {field.expected}, not {literal(recorded)}"
        return None


def _kind_field(field: Field, command: type) -> Field:
    """Restrict a command's ``kind`` to the values for which the specification is defined."""
    kinds = BY_TYPE[command].kinds
    return field._replace(read={kind: kind for kind in kinds}.__getitem__, expected=f"one of {', '.join(kinds)}")


def _field(name: str, hint: Any, key: str) -> Field:
    """Return the converters for a field of type ``int``, ``str`` or variable-length tuple."""
    field = partial(Field, name, key)
    if typing.get_origin(hint) is tuple:
        item_type, _ = typing.get_args(hint)
        is_named_tuple = hasattr(item_type, "_fields")
        if is_named_tuple:
            codec = Codec(item_type)
            return field(
                read=_list_of(codec.read),
                write=lambda items: list(map(codec.write, items)),
                expected="a list",
                items=codec,
            )
        return field(read=_list_of(cached_id), write=lambda ids: list(map(str, ids)), expected="a list of ids")

    if name in ID_FIELDS:
        read_id = parse_id if name == "message_id" else cached_id  # message ids would flood the cache
        return field(read=read_id, write=str, expected="an id (a string of decimal digits)")
    if name == "reason":
        return field(read=_reason, write=str, expected=f"one of {', '.join(spec.REASONS)}")
    if hint is int:
        return field(read=_count, write=int, expected="a non-negative integer")
    return field(read=_text, write=str, expected="a string")


REQUESTS: Mapping[str, Codec] = {name: Codec(info.command, is_request=True) for name, info in BY_NAME.items()}
REPLIES: Mapping[str, Codec] = {
    re.sub("(?<!^)(?=[A-Z])", "_", reply.__name__).lower(): Codec(reply) for reply in REPLY_TYPES
}
"""Reply codecs by their name in a history, such as ``chat_created`` for ``ChatCreated``."""

_TYPE_OF = {codec.type.__name__: name for name, codec in REPLIES.items()}


def reply_record(reply: Any) -> Json:
    """Encode a reply of the specification or of the implementation."""
    name = _TYPE_OF[type(reply).__name__]
    return {"type": name, **REPLIES[name].write(reply)}


def command_of(f: str, request: Any) -> spec.Command:
    """Decode a request. Raise one of ``DECODE_ERRORS`` if it is malformed."""
    command: spec.Command = REQUESTS[f].read(request)
    return command


@dataclass(eq=False, slots=True)
class Call:
    """An operation decoded to the types of the specification. Compared by identity."""

    operation: Operation
    command: spec.Command
    reply: spec.Reply | None  # None if the outcome or the reply is unknown
    is_query: bool  # also for a write that was refused before its transaction began
    is_certain: bool  # whether it is known to have happened

    @property
    def is_answered(self) -> bool:
        return self.is_certain and self.reply is not None

    @property
    def is_lost(self) -> bool:
        """Whether it may have happened at any time after its call, with any reply."""
        return self.reply is None and self.operation.ret is None

    @property
    def index(self) -> int:
        return self.operation.index

    @property
    def end_ns(self) -> int:
        """The return time, or the call time if the operation never returned."""
        return self.operation.call if self.operation.ret is None else self.operation.ret

    @property
    def target(self) -> Target:
        return BY_TYPE[type(self.command)].target

    @property
    def scope(self) -> Scope:
        """The key that identifies a write's transaction, such as (chat, user, transaction id)."""
        return spec.scope_of(self.command)  # type: ignore[arg-type]

    @property
    def request(self) -> tuple[type, spec.Command]:
        """A key for comparing requests. It includes the type, because a join and a leave are equal as tuples."""
        return type(self.command), self.command

    @property
    def is_no_op(self) -> bool:
        """Whether the reply reports that the operation was rejected or changed nothing."""
        return isinstance(self.reply, (spec.Rejected, spec.Unchanged))


def call_order(call: Call) -> tuple[int, int]:
    """Return a key that sorts operations by the time of their call."""
    return call.operation.call, call.operation.index


class Decoder:
    """Decodes the operations of one history. Each message is decoded once and shared, which makes comparisons cheap."""

    def __init__(self) -> None:
        self._messages: dict[str, tuple[Json, spec.Message]] = {}
        self._message = Codec(spec.Message)

    def call(self, operation: Operation) -> Call:
        """Decode an operation. Raise ``HistoryError`` with the operation and field if it is malformed."""
        reply = operation.output
        try:
            command = command_of(*operation.input)
            decoded = None if reply is UNKNOWN else self._reply(reply)
            is_query = operation.input[0] in QUERIES or is_rejected(decoded, CLOSED)
            return Call(operation, command, decoded, is_query, operation.outcome is OK)
        except DECODE_ERRORS:
            problem, advice = _diagnose(operation)
            fault = f"of process {operation.process}: {problem}"
            raise HistoryError.by(operation.index, fault, advice=advice) from None

    def _reply(self, reply: Any) -> spec.Reply:
        """Decode a reply, which may be wrapped in an object under the key ``reply``."""
        if "type" not in reply:
            reply = reply["reply"]
        kind = reply["type"]
        if kind == "messages":
            read_page = _list_of(self._cached_message)
            return spec.Messages(read_page(reply["items"]), _count(reply["as_of"]))
        decoded: spec.Reply = REPLIES[kind].read(reply)
        return decoded

    def _cached_message(self, item: Any) -> spec.Message:
        """Decode a message, reusing the earlier result if the same record was decoded before."""
        message_id = item["message_id"]
        cached = self._messages.get(message_id)
        if cached is not None:
            record, decoded = cached
            if record is item or record == item:  # a faulty service may show two messages with one id
                return decoded

        message: spec.Message = self._message.read(item)
        self._messages[message_id] = (item, message)
        return message


def _diagnose(operation: Operation) -> tuple[str, str]:
    """Return the error message and advice for an operation that cannot be decoded."""
    pair = operation.input
    if not isinstance(pair, tuple) or len(pair) != 2 or not isinstance(pair[0], str):
        return f"its input must be a pair of name and request, not {literal(pair)}", ADVICE

    f, request = pair
    if f not in REQUESTS:
        advice = f"The chat model supports {', '.join(REQUESTS)}; use another model for other systems"
        return f"unknown chat operation {f!r}", advice
    if problem := REQUESTS[f].describe_error(request, f"the request of {f}"):
        return problem, ADVICE

    reply = operation.output
    part = f"the reply to {f}"
    if isinstance(reply, Mapping) and "type" not in reply:
        reply = reply.get("reply", reply)
    if not isinstance(reply, Mapping):
        return f"{part} must be an object, not {literal(reply)}", ADVICE
    kind = reply.get("type")
    if not isinstance(kind, str) or kind not in REPLIES:
        return f"{part}: unknown reply type {literal(kind)}", ADVICE
    return str(REPLIES[kind].describe_error(reply, part)), ADVICE
