"""Builds HTTP requests from the commands' declared routes, and decodes the responses. Performs no I/O.

A write carries its transaction id in the path or in the ``Idempotency-Key`` header, so that the server recognizes a
retry. ``proposed_id`` is never sent, because the leader assigns it. A response that lacks a required field is
malformed.
"""

import json
import re
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from functools import cache, partial
from types import UnionType
from typing import Any, NamedTuple, TypeAlias, get_args, get_origin
from urllib.parse import quote

import msgspec

from telegraft.impl.chat import commands
from telegraft.impl.chat.commands import Command
from telegraft.impl.client.errors import Unsendable
from telegraft.impl.client.http.exchange import HttpResponse
from telegraft.impl.http import header_formats
from telegraft.impl.http.limits import BATCH_MAX_BYTES, BATCH_MAX_MESSAGES
from telegraft.impl.node.service import Consistency
from telegraft.impl.runtime.formats import CHAT_VERSIONS, OLDEST_PEER_FORMAT

_TXN_ID = re.compile(header_formats.TXN_ID_PATTERN)
_BATCH_BODY = b'{"messages":[%b]}'

Decode: TypeAlias = Callable[[bytes], Any]
"""Decodes the body of a 2xx response. Raises ``ValueError`` or ``msgspec.MsgspecError``."""

NEW_ROUTES_SINCE = CHAT_VERSIONS[OLDEST_PEER_FORMAT].commands + 1
"""The first schema version whose routes some member of a cluster may lack."""


class Request(NamedTuple):
    """An HTTP request that can be sent to any node."""

    method: str
    path: str
    body: bytes | None
    headers: dict[str, str]
    actor: int | None  # the acting user
    is_write: bool
    decode: Decode
    has_txn_id: bool = False  # so the server recognizes a retry
    send: commands.Send | None = None  # the message, if the request may join a batch
    is_new_route: bool = False  # nodes of an earlier release lack it
    txn_id: str | None = None  # for errors; None for a batch
    is_chunk: bool = False  # of an upload
    is_continuing: bool = False  # part of a transfer that has already had its turn in the client's queue
    receive: Callable[[HttpResponse], Awaitable[Any]] | None = None  # streams the body, in place of ``decode``
    is_resumable: bool = False  # another node can take over if the stream stalls
    work_s: float = 0.0  # how much longer than usual a node may take to respond


class Response(NamedTuple):
    """The HTTP status and body for one message of a batch, as if that message had been sent in its own request."""

    status: int
    body: bytes


def request_of(command: Command, consistency: Consistency = "linearizable") -> Request:
    """Return the request that executes a command; ``consistency`` applies to queries. Raises ``Unsendable``."""
    if type(command) is commands.CatchUp and (command.limit or command.cursor or command.listed):
        raise Unsendable("the API takes no limit, cursor or listed of a CatchUp: pass 0 as the limit")
    if type(command) is commands.SendAbout and command.kind == "delete" and command.remark:
        raise Unsendable("a deletion has no remark: pass an empty one")

    fields = msgspec.structs.asdict(command)
    if type(command) is commands.SendFiles:
        fields |= {"kind": command.kind, "file_ids": [str(file_id) for file_id in command.file_ids]}
    request = build_request(type(command), fields.get("actor"), fields | {"consistency": consistency})
    if type(command) is commands.PutChunk:
        return request._replace(
            body=command.data, headers={"Content-Type": header_formats.BINARY_MEDIA_TYPE}, is_chunk=True
        )
    return request._replace(send=command) if type(command) is commands.Send else request


def _applies(route: commands.Route, fields: Mapping[str, Any]) -> bool:
    field, *values = route.when
    return fields[str(field)] in values


def build_request(
    kind: type, actor: int | None, fields: Mapping[str, Any], body: bytes | None = None, decode: Decode | None = None
) -> Request:
    """Return the HTTP request for a command type, built from its declared route and these field values.

    Pass ``body`` and ``decode`` if the HTTP bodies differ from the command's fields and reply. Raises ``Unsendable``.
    """
    declared = commands.DECLARATIONS[kind]
    route = next((route for route in declared.routes if not route.when or _applies(route, fields)), None)
    if route is None:
        raise Unsendable(f"no route of the API takes this {kind.__name__}; check its arguments")

    if route.body:
        body = json_body({key: fields[name] for key, name in route.body.items()})
    headers = {} if body is None else {"Content-Type": "application/json"}
    if "txn_id" in fields:
        txn_id = checked_txn_id(fields["txn_id"])
        if "{txn_id}" not in route.template:
            headers[header_formats.TXN_HEADER] = txn_id

    method, path = route.template.format_map(_Placeholders(fields)).split(" ", 1)
    if "?" not in path:  # the template's first parameter was left out
        path = path.replace("&", "?", 1)

    return Request(
        method,
        path,
        body,
        headers,
        actor,
        is_write="proposed_id" in kind.__annotations__,
        decode=decode or decoder_for(declared.replies),
        has_txn_id="txn_id" in fields,
        txn_id=fields.get("txn_id"),
        is_new_route=declared.since >= NEW_ROUTES_SINCE,
    )


class _Placeholders:
    """Maps each placeholder in a route's URL template to its text, taken from a command's fields."""

    def __init__(self, fields: Mapping[str, Any]) -> None:
        self._fields = fields

    def __getitem__(self, name: str) -> str:
        if name == "options":
            consistency = self._fields["consistency"]
            return "" if consistency == "linearizable" else f"&consistency={consistency}"
        value = self._fields[name]
        if name == "page":
            return "" if value is None else f"&after={value.after}&limit={value.limit}"
        return ",".join(map(str, value)) if isinstance(value, tuple) else url_encoded(str(value))


def url_encoded(text: str) -> str:
    """Encode a path segment or a query parameter. Raises ``Unsendable``."""
    try:
        return quote(text, safe="")
    except UnicodeEncodeError:
        raise Unsendable("an argument contains a lone surrogate: check how it was decoded") from None


def get(path: str, actor: int | None, decode: Decode) -> Request:
    """Return a GET request for an endpoint that has no command type of its own."""
    return Request("GET", path, body=None, headers={}, actor=actor, is_write=False, decode=decode)


def events_request(
    actor: int, position: int | None, chat_id: int, *, people: bool = False, invitations: bool = False
) -> Request:
    """Return the request for a stream of the messages after ``position``, or of new ones if it is None. ``chat_id`` 0
    selects all chats, ``people`` adds presence and typing events, and ``invitations`` notices about invitations."""
    flags = {name: "true" for name, is_set in (("people", people), ("invitations", invitations)) if is_set}
    named = {"since": position, "chat": chat_id or None, **flags}
    query = "&".join(f"{name}={value}" for name, value in named.items() if value is not None)
    return get(f"/v1/events?{query}", actor, missed_of)


def requests_of_many(sends: Sequence[commands.Send]) -> Iterator[tuple[Sequence[commands.Send], Request]]:
    """Split one user's messages, in order, into as few requests as possible, and yield each with its messages.

    Each response decodes to one ``Response`` per message. Raises ``Unsendable``.
    """
    begin = 0
    size_bytes = 0
    messages: list[bytes] = []
    for at, send in enumerate(sends):
        message = json_body({"chat_id": str(send.chat_id), "txn_id": checked_txn_id(send.txn_id), "text": send.text})
        size_bytes += len(message) + 1
        if messages and (len(messages) == BATCH_MAX_MESSAGES or size_bytes > BATCH_MAX_BYTES - len(_BATCH_BODY)):
            yield sends[begin:at], _batch_request(messages, send.actor)
            begin = at
            size_bytes = len(message) + 1
            messages = []
        messages.append(message)
    if messages:
        yield sends[begin:], _batch_request(messages, sends[0].actor)


def _batch_request(messages: list[bytes], actor: int) -> Request:
    body = _BATCH_BODY % b",".join(messages)
    headers = {"Content-Type": "application/json"}
    decode = partial(_responses, len(messages))
    return Request("POST", "/v1/messages", body, headers, actor, is_write=True, decode=decode, has_txn_id=True)


def plugin_body(**value: Any) -> bytes:
    """Encode a plug-in command or query. Raises ``TypeError`` or ``Unsendable`` for a value that is not valid JSON."""
    try:
        return json.dumps(value, allow_nan=False).encode("ascii")
    except ValueError as error:
        raise Unsendable(str(error)) from None


def json_body(body: Mapping[str, Any]) -> bytes:
    """Encode a body as ASCII JSON, so that even a lone surrogate reaches the server, which reports the error."""
    try:
        return json.dumps(body).encode("ascii")
    except TypeError:
        for name, value in body.items():
            if not isinstance(value, str | int | float | list | tuple | dict | None):
                advice = ": decode it to a str" if isinstance(value, bytes | bytearray) else ""
                raise TypeError(f"{name} cannot be of type {type(value).__name__}{advice}") from None
        raise


def checked_txn_id(txn_id: object) -> str:
    """Return the transaction id, or raise ``Unsendable`` if it is invalid."""
    if not isinstance(txn_id, str):
        raise TypeError(f"txn_id must be a str, not {type(txn_id).__name__}")
    if _TXN_ID.fullmatch(txn_id) is None or txn_id in (".", ".."):
        raise Unsendable(
            f"{txn_id[:64]!r} cannot be a transaction id: use 1 to 128 visible ASCII characters, "
            "other than '.' and '..', which are not valid in a path"
        )
    return txn_id


# --- responses ---------------------------------------------------------------------------------------------------


def _object_of(kind: Any) -> Any:
    """Return a copy of the type ``kind`` whose structs decode from JSON objects, as the API sends them, not arrays."""
    if get_origin(kind) is tuple:
        return tuple[_object_of(get_args(kind)[0]), ...]  # type: ignore[misc]
    if isinstance(kind, UnionType):  # an optional field
        return _object_of(get_args(kind)[0]) | None
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        fields: list[Any] = [
            # A response may omit a field that has a default.
            (field.name, _object_of(field.type), *([] if field.required else [field.default]))
            for field in msgspec.structs.fields(kind)
        ]
        return msgspec.defstruct(kind.__name__, fields, rename={"user_ids": "items"}, gc=False)
    return kind


def decoder(reply: Any) -> Decode:
    """Return a function that decodes a response body into a reply of this type, ignoring unknown fields."""
    of_object = msgspec.json.Decoder(_object_of(reply), strict=False)  # 64-bit numbers arrive as strings
    return lambda body: msgspec.convert(of_object.decode(body), reply, from_attributes=True)


class _File(msgspec.Struct, gc=False):
    file_id: int
    name: str
    size: int


class _Message(msgspec.Struct, gc=False):
    seq: int
    message_id: int
    kind: str
    author: int
    txn_id: str
    text: str
    about: int = 0
    id_ahead_ms: int = 0
    files: tuple[_File, ...] = ()
    bot: str = ""

    def to_message(self) -> commands.Message:
        files = tuple(commands.File(file.file_id, file.name, file.size) for file in self.files) if self.files else ()
        return commands.Message(
            self.seq,
            self.message_id,
            self.kind,
            self.author,
            self.txn_id,
            self.text,
            self.id_ahead_ms,
            self.about,
            files,
            self.bot,
        )


class _MessagePage(msgspec.Struct):
    items: list[_Message]
    as_of: int


_message_page = msgspec.json.Decoder(_MessagePage, strict=False)


def messages(body: bytes) -> commands.Messages:
    """Decode a page of messages."""
    page = _message_page.decode(body)
    return commands.Messages(tuple(map(_Message.to_message, page.items)), page.as_of)


class _Event(_Message, kw_only=True):
    chat_id: int

    def to_event(self) -> commands.Event:
        return commands.Event(self.chat_id, self.to_message())


class _EventPage(msgspec.Struct):
    items: list[_Event]
    position: int
    more: bool


_event = msgspec.json.Decoder(_Event, strict=False)
_event_page = msgspec.json.Decoder(_EventPage, strict=False)


def event_of(data: bytes) -> commands.Event:
    """Decode one message of an event stream. Raises ``msgspec.MsgspecError``."""
    return _event.decode(data).to_event()


def missed_of(body: bytes) -> commands.Missed:
    """Decode a page of events or a WebSocket frame into a ``Missed`` reply. Raises ``msgspec.MsgspecError``."""
    page = _event_page.decode(body)
    events = tuple(event.to_event() for event in page.items)
    return commands.Missed(events, page.position, not page.more, last_id=page.position)


class _Outcomes(msgspec.Struct):
    outcomes: list[msgspec.Raw]


class _Outcome(msgspec.Struct):
    status: int


def _responses(count: int, body: bytes) -> list[Response]:
    outcomes = msgspec.json.decode(body, type=_Outcomes).outcomes
    if len(outcomes) != count:
        raise ValueError(f"{len(outcomes)} outcomes for {count} messages")
    return [Response(msgspec.json.decode(one, type=_Outcome).status, bytes(one)) for one in outcomes]


class FileUsage(msgspec.Struct, frozen=True):
    """The space that the cluster's files take, and its limits."""

    files: int  # including unsent uploads
    used_bytes: int
    quota_bytes: int  # as configured; 0 if files are turned off
    max_file_bytes: int
    effective_quota_bytes: int  # less than the quota if the disk is low


class PushSettings(msgspec.Struct, frozen=True):
    server_key: str | None


class _Roles(msgspec.Struct):
    owner: int | None
    moderators: tuple[int, ...]
    as_of: int


def _roles(body: bytes) -> commands.Roles:
    found = msgspec.json.decode(body, type=_Roles, strict=False)
    return commands.Roles(found.owner or 0, found.moderators, found.as_of)


class _FoundPage(msgspec.Struct):
    items: list[_Event]
    next: int | None
    as_of: int


def found_messages(body: bytes) -> commands.FoundMessages:
    """Decode a page of mentions or search results."""
    page = msgspec.json.decode(body, type=_FoundPage, strict=False)  # ids come as strings
    items = (commands.Found(item.chat_id, item.to_message()) for item in page.items)
    return commands.FoundMessages(tuple(items), page.next or 0, page.as_of)


class _TimelinePage(msgspec.Struct):
    items: tuple[commands.TimelineItem, ...]
    as_of: int
    position: int
    previous: int | None
    next: int | None


_timeline_page = decoder(_TimelinePage)


def _timeline(body: bytes) -> commands.Timeline:
    page = _timeline_page(body)
    return commands.Timeline(page.items, page.as_of, page.position, page.previous or 0, page.next or 0)


def plugin_reply(body: bytes) -> Any:
    """Decode the JSON value that the plug-in state machine returned."""
    response = json.loads(body)
    if not isinstance(response, dict) or "reply" not in response:
        raise ValueError("the response has no reply")
    return response["reply"]


def ignore_body(_body: bytes) -> None:
    """Return None. This is the decoder for responses whose body carries no information."""


def _either(flag: str, if_true: type, if_false: type) -> Decode:
    """Return a decoder that parses a JSON body as ``if_true`` or ``if_false``, depending on its field ``flag``."""
    flagged = msgspec.json.Decoder(msgspec.defstruct("Flagged", [("flag", bool)], rename={"flag": flag}))
    decode_true = decoder(if_true)
    decode_false = decoder(if_false)
    return lambda body: (decode_true if flagged.decode(body).flag else decode_false)(body)  # type: ignore[attr-defined]


_DECODERS: dict[tuple[type, ...], Decode] = {
    (commands.Posted, commands.Unchanged): _either("changed", commands.Posted, commands.Unchanged),
    (commands.ChatCreated, commands.ChatFound): _either("created", commands.ChatCreated, commands.ChatFound),
    (commands.Messages,): messages,
    (commands.Missed,): missed_of,
    (commands.Roles,): _roles,
    (commands.Timeline,): _timeline,
    (commands.FoundMessages,): found_messages,
    (commands.Done,): ignore_body,
    (commands.Done, commands.DoneInPart): ignore_body,
    (commands.Granted,): ignore_body,
}
"""The decoders for declared reply types whose JSON differs from the struct's fields."""


@cache
def decoder_for(replies: tuple[type, ...]) -> Decode:
    """Return the decoder for a response that is one of these reply types."""
    return _DECODERS.get(replies) or decoder(*replies)
