"""Each command as an HTTP request: method, path, body, and how its answer becomes a reply.

Theory of operation
-------------------
Pure functions from command to request and from body to reply; no network. Writes carry their transaction id in the path
or in the ``Idempotency-Key`` header, so that the server recognises a repeated request. ``proposed_id`` is never sent:
the leader stamps it.

An answer that lacks a field of the reply counts as malformed.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, Literal, NamedTuple, get_args, get_origin
from urllib.parse import quote

import msgspec

from impl.chat import commands
from impl.chat.commands import ChatCommand, Reply
from impl.client.connections import decode_status
from impl.http import wire
from impl.http.limits import BATCH_MAX_BYTES, BATCH_MAX_MESSAGES
from impl.node.service import Consistency

_TXN_ID = re.compile(wire.TXN_ID_PATTERN)
_MANY = b'{"messages":[%b]}'


class Request(NamedTuple):
    """One request, without the node it goes to."""

    method: str
    path: str
    body: bytes | None
    headers: dict[str, str]
    actor: int | None  # the user in whose name it is made
    is_write: bool
    decode: Callable[[bytes], Any]  # the body of a 2xx to a reply; raises ValueError or msgspec.MsgspecError


class Response(NamedTuple):
    """The outcome of one of many messages: the answer to a request for this message alone."""

    status: int
    body: bytes


class Unsendable(ValueError):
    """The command cannot be put into a request; nothing was sent."""


def request_of(command: ChatCommand, consistency: Consistency = "linearizable") -> Request:
    """The request for a command; ``consistency`` is that of a query. Raises ``Unsendable`` for a transaction id that no
    request can carry."""
    fresh = consistency == "linearizable"  # the server's default
    more = "" if fresh else f"&consistency={consistency}"
    if isinstance(command, commands.CreateUser):
        return _post("/v1/users", {"username": command.username}, command.txn_id, None, _user_created)
    if isinstance(command, commands.CreateChat):
        return _post("/v1/chats", {"name": command.name}, command.txn_id, command.actor, _chat_created)
    if isinstance(command, commands.OpenDirect):
        headers = {wire.TXN_HEADER: checked(command.txn_id)}
        return Request("PUT", f"/v1/users/{command.user_id}/chat", None, headers, command.actor, True, _direct_chat)
    if isinstance(command, commands.ListChats):
        path = f"/v1/users/me/chats{page_query(command.page, more)}"
        return Request("GET", path, None, {}, command.actor, False, _chats)
    if isinstance(command, commands.LookUpUsers):
        ids = ",".join(str(user_id) for user_id in command.user_ids)
        return Request("GET", f"/v1/users?ids={ids}{more}", None, {}, command.actor, False, _users)
    if isinstance(command, commands.FindUser):
        path = f"/v1/users?username={quote(command.username, safe='')}{more}"
        return Request("GET", path, None, {}, None, False, _users)
    if isinstance(command, commands.CatchUp):
        only = f"&chat={command.only_chat}" if command.only_chat else ""
        return Request("GET", f"/v1/sync?since={command.position}{only}", None, {}, command.actor, False, missed_of)
    chat = f"/v1/chats/{command.chat_id}"
    if isinstance(command, commands.ReadMessages):
        path = f"{chat}/messages?after={command.after}&limit={command.limit}{more}"
        return Request("GET", path, None, {}, command.actor, False, messages)
    if isinstance(command, commands.ListMembers):
        path = f"{chat}/members{page_query(command.page, more)}"
        return Request("GET", path, None, {}, command.actor, False, _members)
    if isinstance(command, commands.Send):
        path = f"{chat}/messages/{quote(checked(command.txn_id), safe='')}"
        headers = {"Content-Type": "application/json"}
        return Request("PUT", path, _encode({"text": command.text}), headers, command.actor, True, _posted)
    headers = {wire.TXN_HEADER: checked(command.txn_id)}
    if isinstance(command, commands.MakePrivate):
        return Request("PUT", f"{chat}/private", None, headers, command.actor, True, _membership)
    if isinstance(command, commands.Invite):
        path = f"{chat}/invitations/{command.user_id}"
        return Request("PUT", path, None, headers, command.actor, True, _posted)
    if isinstance(command, commands.Describe):
        headers["Content-Type"] = "application/json"
        body = _encode({command.kind: command.text})
        return Request("PUT", f"{chat}/{command.kind}", body, headers, command.actor, True, _membership)
    if isinstance(command, commands.Manage):
        path = f"{chat}/{'invitations' if command.kind == 'uninvite' else 'members'}/{command.user_id}"
        if command.kind not in commands.ROLES:
            return Request("DELETE", path, None, headers, command.actor, True, _membership)
        headers["Content-Type"] = "application/json"
        body = _encode({"role": command.kind})
        return Request("PUT", f"{path}/role", body, headers, command.actor, True, _membership)
    if isinstance(command, commands.SendAbout):
        if command.kind == "delete":
            path = f"{chat}/messages/{command.seq}"
            return Request("DELETE", path, None, headers, command.actor, True, _posted)
        path = f"{chat}/messages/{quote(command.txn_id, safe='')}"
        body = json.dumps({"text": command.remark, "kind": command.kind, "about": command.seq}).encode()
        return Request("PUT", path, body, {"Content-Type": "application/json"}, command.actor, True, _posted)
    method = "PUT" if isinstance(command, commands.Join) else "DELETE"
    return Request(method, f"{chat}/members/me", None, headers, command.actor, True, _membership)


def read_near(
    actor: int | None, chat_id: int, where: Literal["before", "around"], seq: int, limit: int, consistency: Consistency
) -> Request:
    """The request for the last messages before a sequence number, or for those around it."""
    path = f"/v1/chats/{chat_id}/messages?{where}={seq}&limit={limit}&consistency={consistency}"
    return Request("GET", path, None, {}, actor, False, messages)


def events_request(actor: int, position: int | None, chat_id: int, *, people: bool = False) -> Request:
    """The request for a stream of the messages after a position, or of new ones only (None); of one chat, or of all
    (0). ``people``: also report which users are present or typing."""
    named = (("since", position), ("chat", chat_id or None), ("people", "true" if people else None))
    query = "&".join(f"{name}={value}" for name, value in named if value is not None)
    return Request("GET", f"/v1/events?{query}", None, {}, actor, False, missed_of)


def requests_of_many(sends: Sequence[commands.Send]) -> Iterator[tuple[Sequence[commands.Send], Request]]:
    """As few requests as possible for messages of one user, in their order, each with the messages that it sends.

    An answer becomes one ``Response`` for each of these messages. Raises ``Unsendable``.
    """
    begin, size_bytes, messages = 0, 0, list[bytes]()
    for at, send in enumerate(sends):
        message = _encode({"chat_id": str(send.chat_id), "txn_id": checked(send.txn_id), "text": send.text})
        size_bytes += len(message) + 1
        if messages and (len(messages) == BATCH_MAX_MESSAGES or size_bytes > BATCH_MAX_BYTES - len(_MANY)):
            yield sends[begin:at], _post_many(messages, send.actor)
            begin, size_bytes, messages = at, len(message) + 1, []
        messages.append(message)
    if messages:
        yield sends[begin:], _post_many(messages, sends[0].actor)


def _post_many(messages: list[bytes], actor: int) -> Request:
    body, headers = _MANY % b",".join(messages), {"Content-Type": "application/json"}
    return Request("POST", "/v1/messages", body, headers, actor, True, partial(_responses, len(messages)))


def page_query(page: commands.Page | None, more: str = "") -> str:
    """The query for a list, or a page of it, and ``more`` parameters."""
    paging = "" if page is None else f"&after={page.after}&limit={page.limit}"
    return (paging + more).replace("&", "?", 1)


def status_request() -> Request:
    """The request for a node's ``NodeStatus``."""
    return Request("GET", "/v1/status", None, {}, None, False, decode_status)


def _post(path: str, body: dict[str, str], txn_id: str, actor: int | None, decode: Callable[[bytes], Reply]) -> Request:
    headers = {"Content-Type": "application/json", wire.TXN_HEADER: checked(txn_id)}
    return Request("POST", path, _encode(body), headers, actor, True, decode)


def _encode(body: dict[str, str]) -> bytes:
    """JSON in ASCII: a text that is no Unicode (half a surrogate pair) reaches the server, which says what is wrong."""
    return json.dumps(body).encode("ascii")


def checked(txn_id: str) -> str:
    """The transaction id. Raises ``Unsendable`` for a text that cannot be one."""
    if _TXN_ID.fullmatch(txn_id) is None or txn_id in (".", ".."):
        raise Unsendable(
            f"{txn_id[:64]!r} cannot be a transaction id: take 1 to 128 visible ASCII characters, "
            "and neither '.' nor '..', which a path cannot hold"
        )
    return txn_id


# --- answers -----------------------------------------------------------------------------------------------------


def _object_of(kind: Any) -> Any:
    """The type of a reply in the API's JSON, where structs are objects. In the log and between nodes they are
    arrays."""
    if get_origin(kind) is tuple:
        return tuple[_object_of(get_args(kind)[0]), ...]  # type: ignore[misc]
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        fields = [
            # Nodes of an earlier release leave out what has a default.
            (field.name, _object_of(field.type), *([] if field.required else [field.default]))
            for field in msgspec.structs.fields(kind)
        ]
        return msgspec.defstruct(kind.__name__, fields, rename={"user_ids": "items"}, gc=False)
    return kind


def decoder(reply: Any) -> Callable[[bytes], Any]:
    """A function that decodes the body of an answer to a reply of this type. Unknown fields are ignored."""
    of_object = msgspec.json.Decoder(_object_of(reply), strict=False)  # 64-bit numbers come as strings
    return lambda body: msgspec.convert(of_object.decode(body), reply, from_attributes=True)


_user_created = decoder(commands.UserCreated)
_chat_created = decoder(commands.ChatCreated)
_chat_found = decoder(commands.ChatFound)
_posted = decoder(commands.Posted)
_unchanged = decoder(commands.Unchanged)
_plain_messages = decoder(commands.Messages)
_members = decoder(commands.Members)
_chats = decoder(commands.Chats)
_users = decoder(commands.Users)


class _About(msgspec.Struct):
    """The number of the message that an item is about."""

    about: int = 0


class _Abouts(msgspec.Struct):
    items: list[_About]


def messages(body: bytes) -> commands.Messages:
    """The messages in an answer. Those about another message get the text that they have in the log."""
    reply: commands.Messages = _plain_messages(body)
    if b'"about":' not in body:
        return reply
    abouts = msgspec.json.decode(body, type=_Abouts).items
    items = (
        msgspec.structs.replace(message, text=f"{item.about} {message.text}") if item.about else message
        for message, item in zip(reply.items, abouts, strict=True)
    )
    return commands.Messages(tuple(items), reply.as_of)


class _Event(msgspec.Struct, gc=False):
    chat_id: int
    seq: int
    message_id: int
    kind: str
    author: int
    txn_id: str
    text: str
    about: int = 0

    def plain(self) -> commands.Event:
        text = f"{self.about} {self.text}" if self.about else self.text
        message = commands.Message(self.seq, self.message_id, self.kind, self.author, self.txn_id, text)
        return commands.Event(self.chat_id, message)


class _News(msgspec.Struct):
    items: list[_Event]
    position: int
    more: bool


_event = msgspec.json.Decoder(_Event, strict=False)
_news = msgspec.json.Decoder(_News, strict=False)


def event_of(data: bytes) -> commands.Event:
    """A message in the format of the feed. Raises ``msgspec.MsgspecError``."""
    return _event.decode(data).plain()


def missed_of(body: bytes) -> commands.Missed:
    """A page of the feed, or a frame of a WebSocket with messages. Raises ``msgspec.MsgspecError``."""
    news = _news.decode(body)
    events = tuple(event.plain() for event in news.items)
    return commands.Missed(events, news.position, not news.more, last_id=news.position)


class _Outcomes(msgspec.Struct):
    outcomes: list[msgspec.Raw]


class _Outcome(msgspec.Struct):
    status: int


def _responses(count: int, body: bytes) -> list[Response]:
    outcomes = msgspec.json.decode(body, type=_Outcomes).outcomes
    if len(outcomes) != count:
        raise ValueError(f"{len(outcomes)} outcomes for {count} messages")
    return [Response(msgspec.json.decode(one, type=_Outcome).status, bytes(one)) for one in outcomes]


class _DirectChatBody(msgspec.Struct):
    created: bool


def _direct_chat(body: bytes) -> Reply:
    reply: Reply = (_chat_created if msgspec.json.decode(body, type=_DirectChatBody).created else _chat_found)(body)
    return reply


class _MembershipBody(msgspec.Struct):
    changed: bool


def _membership(body: bytes) -> Reply:
    reply: Reply = (_posted if msgspec.json.decode(body, type=_MembershipBody).changed else _unchanged)(body)
    return reply
