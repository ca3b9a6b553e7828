"""Translates HTTP requests into the specification's commands, and its replies into the JSON that the API must send.

It follows ``docs/chat/http_api.md`` and shares no code with the server's, so it also checks parsing and encoding.
"""

import hashlib
import json
import re
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from functools import cache, cached_property, lru_cache
from typing import Any, TypeAlias

import httpx2
from starlette.routing import compile_path

from telegraft.harness.chat.replay.specified_log import CommittedWrite, execute
from telegraft.impl.api.openapi import OPERATIONS
from telegraft.impl.api.routing import Operation
from telegraft.impl.chat.secrets import digest_of
from telegraft.impl.chat.snowflake import unix_ms
from telegraft.impl.chat.text import MAX_FILE_NAME_BYTES
from telegraft.impl.http.header_formats import BINARY_MEDIA_TYPE, PROBLEM_PREFIX, TXN_HEADER, USER_HEADER, read_token
from telegraft.impl.http.limits import JOIN_LINK_DEFAULT_S, PAGE_DEFAULT_ITEMS
from telegraft.spec import chat
from telegraft.spec.chat import Page, directory, file_types, files, service, timeline
from telegraft.spec.chat import account_types as account
from telegraft.spec.chat import user_views as views
from telegraft.spec.chat.account_types import State
from telegraft.spec.chat.texts import search

Json: TypeAlias = dict[str, Any]

SESSION_REASONS = ("session-ended", "session-needed")
"""The rejections that come before a retry is recognized, and so say nothing about earlier attempts."""


_NO_PROBLEM: Json = {"type": None}
"""Matches every response but an error, which has a problem type."""


class _Anything:
    def __eq__(self, other: object) -> bool:
        return True

    __hash__ = object.__hash__


ANY: Any = _Anything()
"""Stands in a command for a field that the server chooses."""


_compile_path = cache(compile_path)

_FORMER_DELETION = re.compile(r"^(/v1/chats/[^/]+)/messages/([^/]+)$")


def find_operation(method: str, path: str) -> tuple[Operation | None, dict[str, str]]:
    """Return the API operation of a request, if any, and the parameters in its path."""
    for operation in OPERATIONS:
        if operation.method != method:
            continue
        pattern, _, _ = _compile_path(operation.path)
        match = pattern.fullmatch(path)
        if match:
            return operation, match.groupdict()
    return None, {}


def find_recorded_operation(method: str, path: str) -> tuple[Operation | None, dict[str, str]]:
    """Like ``find_operation``, but also for the former route that deletes a message, which saved runs have."""
    if method == "DELETE":
        path = _FORMER_DELETION.sub(r"\1/messages-by-seq/\2", path)
    return find_operation(method, path)


def is_specified(endpoint: str) -> bool:
    """Return whether the specification determines the responses of an endpoint."""
    return endpoint in WRITES or endpoint in QUERIES or endpoint in TWO_STEP_QUERIES


def decode_body(media_type: str, body: bytes) -> Json:
    """Decode a response in JSON or JSON Lines, or summarize a download. Raises ``ValueError``."""
    if media_type == BINARY_MEDIA_TYPE:
        return {"bytes": len(body), "sha256": hashlib.sha256(body).hexdigest()}
    if "ndjson" in media_type:
        return {"records": [json.loads(line) for line in body.splitlines()]}
    decoded: Json = json.loads(body)
    return decoded


def matches(response: Json, expected: Json) -> bool:
    """Return whether a response has all the expected keys with their values."""
    return all(response.get(key) == value for key, value in expected.items())


def _id(text: str) -> int:
    if not 0 < int(text) <= chat.ID_MAX:
        raise ValueError(f"{text} is not an id")
    return int(text)


def _ids(text: str) -> tuple[int, ...]:
    return tuple(_id(part) for part in text.split(","))


class Question:
    """What one HTTP request asks for. Reading a part that is missing or invalid raises one of ``INVALID``."""

    INVALID = (KeyError, TypeError, ValueError, AttributeError)

    def __init__(
        self, request: httpx2.Request, operation: Operation, path: dict[str, str], sessions: dict[int, account.Session]
    ) -> None:
        """``path`` holds the parameters in the URL path. ``sessions`` has every session that was ever opened, by id."""
        self.operation = operation
        self.path = path
        self.query = dict(request.url.params)
        self.txn = request.headers.get(TXN_HEADER, ANY)
        self.request = request
        self._sessions = sessions
        self.later_fields: Sequence[str] = ()
        """The fields that a chat's summary or an invitation gained after this request was recorded."""
        self.evaluated: set[type] = set()
        """The types of the specification's queries that were evaluated for this request."""

    @cached_property
    def body(self) -> Any:
        """The body's value. A sender that uses another encoding, or texts that the node rewrites, must supply it."""
        return self.request.extensions.get("meaning") or json.loads(self.request.content)

    @cached_property
    def session_id(self) -> int:
        """The id of the session that authenticates the request, or 0 if there is none."""
        if self.operation.is_webhook:
            return self.webhook.session_id
        authorization = self.request.headers.get("Authorization")
        _, is_offered, offered = self.request.headers.get("Sec-WebSocket-Protocol", "").partition("telegraft.bearer.")
        if is_offered and self.operation.endpoint == "socket":
            return self.session_of(offered)
        if authorization is None or self.operation.is_public:
            return 0
        token = authorization.split()[-1]
        return self.session_of(token)

    @property
    def webhook(self) -> account.Session:
        session = self._sessions[self.session_of(self.path["token"])]
        if session.scope != "webhook":
            raise ValueError("the token in the path is not a webhook's")
        return session

    def session_of(self, token: str) -> int:
        session_id, secret = read_token(token)
        if self._sessions[session_id].secret != digest_of(secret):
            raise ValueError("the token has the wrong secret")
        return session_id

    @property
    def actor(self) -> int:
        if self.session_id:
            return self._sessions[self.session_id].user_id
        return _id(self.request.headers[USER_HEADER])

    @property
    def may_be_stale(self) -> bool:
        """Whether a node may answer from its own state, however old."""
        is_operators_read = self.operation.admin_only and self.operation.method == "GET"
        return (self.query.get("consistency") == "stale" or is_operators_read) and not self.session_id

    @property
    def chat(self) -> int:
        return _id(self.path["chat"])

    @property
    def file(self) -> int:
        return _id(self.path["file"])

    @property
    def user(self) -> int:
        return _id(self.path["user"]) if "user" in self.path else self.actor

    @property
    def on_chat(self) -> tuple[int, int, str]:
        return self.actor, self.chat, self.txn

    @property
    def limit(self) -> int:
        return int(self.query.get("limit", PAGE_DEFAULT_ITEMS))

    @property
    def before(self) -> int:
        return int(self.query.get("before", chat.ID_MAX))

    @property
    def after(self) -> int:
        return int(self.query.get("after", 0))

    @property
    def page_or_first(self) -> Page:
        """The requested or else the first page of a list, with one more item that shows whether another follows."""
        return Page(self.after, self.limit + 1)

    @property
    def page(self) -> Page | None:
        """The requested page of a list that can also be read whole; None for all of it."""
        if "after" in self.query or "limit" in self.query:
            return self.page_or_first
        return None


# --- writes ----------------------------------------------------------------------------------------------------------


def _create_user(q: Question) -> object:
    username = q.body["username"]
    if q.body.get("password") is None:
        return chat.CreateUser(q.txn, username)
    if q.body.get("join_secret") is not None:
        return account.RegisterByLink(q.txn, username, password=ANY, secret=digest_of(q.body["join_secret"]))
    return account.Register(q.txn, username, password=ANY)


def _send(q: Question) -> object:
    txn_id = q.path["txn_id"]
    kind = q.body.get("kind", "text")
    if q.body.get("files"):
        file_ids = tuple(map(_id, q.body["files"]))
        return chat.SendFiles(q.actor, q.chat, txn_id, q.body.get("text", ""), file_ids, q.body.get("about") or 0)
    if kind == "text":
        return chat.Send(q.actor, q.chat, txn_id, q.body["text"])
    return chat.SendAbout(q.actor, q.chat, txn_id, kind, q.body["about"], q.body["text"])


def _send_many(q: Question) -> object:
    messages = q.body["messages"]
    return [chat.Send(q.actor, _id(message["chat_id"]), message["txn_id"], message["text"]) for message in messages]


def _post_to_webhook(q: Question) -> object:
    """Return the command for a webhook request. A workload that sends markup checks the stored text itself."""
    if q.body["text"] is ANY:
        return chat.Send(q.actor, q.webhook.only_chat, q.txn, ANY)
    paragraphs = [part["text"] for part in (q.body, *q.body.get("attachments", ()))]
    return chat.Send(q.actor, q.webhook.only_chat, q.txn, "\n\n".join(paragraphs))


def _begin_upload(q: Question, txn_id: str, name: str, size: int) -> object:
    """Return the command that begins an upload. The server sets the quota, and replaces an empty or long name."""
    if not 0 < len(name.encode()) <= MAX_FILE_NAME_BYTES:
        name = ANY
    return chat.BeginUpload(q.actor, q.chat, txn_id, name, size, quota_bytes=ANY)


def _chunks(q: Question, file_id: int, first: int) -> list[file_types.PutChunk]:
    """Return the commands that store a request's body, from chunk number ``first`` on."""
    content = q.request.content
    pieces = [content[offset : offset + files.CHUNK_BYTES] for offset in range(0, len(content), files.CHUNK_BYTES)]
    return [file_types.PutChunk(q.actor, q.chat, file_id, *chunk) for chunk in enumerate(pieces or [b""], first)]


def _upload_steps(q: Question) -> list[Any]:
    """Return the commands into which a node splits a whole file. It chooses the upload's ids."""
    content = q.request.content
    steps: list[Any] = [_begin_upload(q, ANY, q.path["name"], len(content))]
    if content:
        steps += _chunks(q, ANY, 0)
    if q.query.get("send") == "true":
        steps.append(chat.SendFiles(*q.on_chat, "", (ANY,)))
    return steps


def _is_private(q: Question) -> bool:
    return bool(q.body.get("private") or q.body.get("is_private"))  # saved runs of earlier releases have the latter


def _make_token(q: Question) -> object:
    """Return the command for a request to create an API token. The server chooses the secret."""
    scope = q.body.get("scope")
    lasts_s = q.body.get("lasts_s") or 0
    return account.MakeToken(
        actor=q.actor,
        secret=ANY,
        label=q.body["label"],
        may_write=scope == "write",
        only_chat=int(q.body.get("chat_id") or 0),
        lasts_ms=lasts_s * 1000,
        scope=scope if scope in account.NARROW_SCOPES else "",
    )


def _create_join_link(q: Question) -> object:
    """Return the command for a request to create a join link. The server chooses the secret."""
    chat_ids = tuple(map(_id, q.body["chat_ids"]))
    lasts_s = q.body.get("lasts_s", JOIN_LINK_DEFAULT_S)
    return account.CreateJoinLink(q.actor, ANY, q.body.get("label", ""), chat_ids, lasts_s * 1000)


WRITES: dict[str, Callable[[Question], Any]] = {
    "create_user": _create_user,
    "log_in": lambda q: account.LogIn(ANY, ANY, ANY, q.body.get("label", "")),
    "make_token": _make_token,
    "end_session": lambda q: account.EndSession(q.actor, _id(q.path["session"])),
    "end_other_sessions": lambda q: account.EndOtherSessions(q.actor),
    "set_password": lambda q: account.SetPassword(q.actor, ANY, ANY),
    "reset_password": lambda q: account.ResetPassword(q.actor, q.user, ANY),
    "issue_reset_code": lambda q: account.IssueResetCode(q.actor, q.user, ANY),
    "redeem_reset_code": lambda q: account.RedeemResetCode(q.body["username"], digest_of(q.body["code"].strip()), ANY),
    "close_own_account": lambda q: account.CloseAccount(q.actor, q.actor, ANY),
    "close_account": lambda q: account.CloseAccount(q.actor, q.user, ""),
    "forget_own_messages": lambda q: account.ForgetTexts(q.actor, q.actor, ANY),
    "forget_messages": lambda q: account.ForgetTexts(q.actor, q.user, ANY),
    "delete_chat": lambda q: account.DeleteChat(q.actor, q.chat),
    "add_administrator": lambda q: account.SetAdministrator(q.actor, q.user, True),
    "remove_administrator": lambda q: account.SetAdministrator(q.actor, q.user, False),
    "close_registration": lambda q: account.SetRegistration(q.actor, False),
    "open_registration": lambda q: account.SetRegistration(q.actor, True),
    "claim_administration": lambda q: account.ClaimAdministration(q.actor, digest_of(q.body["claim"])),
    "create_join_link": _create_join_link,
    "revoke_join_link": lambda q: account.RevokeJoinLink(q.actor, _id(q.path["link"])),
    "subscribe_push": lambda q: account.SubscribePush(q.actor, q.body["endpoint"], **q.body["keys"], server_key=ANY),
    "unsubscribe_push": lambda q: account.UnsubscribePush(q.actor),
    "create_chat": lambda q: chat.CreateChat(q.actor, q.txn, q.body["name"], private=_is_private(q)),
    "open_direct": lambda q: chat.OpenDirect(q.actor, q.txn, q.user),
    "rename": lambda q: chat.Describe(*q.on_chat, "name", q.body["name"]),
    "set_topic": lambda q: chat.Describe(*q.on_chat, "topic", q.body["topic"]),
    "make_private": lambda q: chat.MakePrivate(*q.on_chat),
    "invite": lambda q: chat.Invite(*q.on_chat, q.user),
    "uninvite": lambda q: chat.Manage(*q.on_chat, "uninvite", q.user),
    "remove": lambda q: chat.Manage(*q.on_chat, "remove", q.user),
    "ban": lambda q: chat.Manage(*q.on_chat, "ban", q.user),
    "unban": lambda q: chat.Manage(*q.on_chat, "unban", q.user),
    "decline": lambda q: chat.Decline(*q.on_chat),
    "give_role": lambda q: chat.Manage(*q.on_chat, q.body["role"], q.user),
    "join": lambda q: chat.Join(*q.on_chat),
    "leave": lambda q: chat.Leave(*q.on_chat),
    "send": _send,
    "delete_message": lambda q: chat.SendAbout(*q.on_chat, "delete", _id(q.path["seq"]), ""),
    "post_to_webhook": _post_to_webhook,
    "send_many": _send_many,
    "move_marker": lambda q: views.MoveMarker(q.actor, q.chat, q.body["read"]),
    "mute": lambda q: views.SetMuted(q.actor, q.chat, True),
    "unmute": lambda q: views.SetMuted(q.actor, q.chat, False),
    "set_notifications": lambda q: views.SetNotificationLevel(q.actor, q.chat, q.body["notify"]),
    "set_profile": lambda q: views.SetProfile(q.actor, q.body.get("name", ""), q.body.get("about", "")),
    "begin_upload": lambda q: _begin_upload(q, q.txn, q.body["name"], q.body["size"]),
    "put_chunk": lambda q: _chunks(q, q.file, int(q.path["number"])),
    "cancel_upload": lambda q: file_types.CancelUpload(q.actor, q.chat, q.file),
    "upload_file": _upload_steps,
    "remove_files": lambda q: file_types.RemoveFiles(q.actor, _ids(q.query["ids"])),
}
"""The command of each endpoint that writes, or the list of them for a batch or the bytes of a file."""

CHECKED_PASSWORDS = {"log_in": "password", "set_password": "old", "close_own_account": "password"}
NEW_PASSWORDS = {
    "create_user": "password",
    "set_password": "new",
    "reset_password": "new",
    "redeem_reset_code": "password",
}
"""The keys of request bodies that hold passwords, by endpoint."""


def commands_of(q: Question) -> list[tuple[Any, ...]]:
    """Return the commands that a write request may commit: one tuple per message of a batch, or else a single tuple."""
    command = WRITES[q.operation.endpoint](q)
    if q.operation.endpoint == "upload_file":
        # The last step decides, so it comes first. A failed upload is canceled only if no retry can complete it.
        cancel = file_types.CancelUpload(q.actor, q.chat, ANY)
        cleanup = [cancel] if q.txn is ANY else []
        return [(*reversed(command), *cleanup)]
    if q.operation.endpoint == "put_chunk":
        return [tuple(reversed(command))]
    if isinstance(command, list):  # a batch
        return [(send,) for send in command]
    if isinstance(command, chat.CreateChat) and command.private:
        # A private chat is either created by one command, or created open and then made private.
        return [(command, command._replace(private=False), chat.MakePrivate(q.actor, ANY, q.txn))]
    return [(command,)]


def response_to_write(q: Question, write: CommittedWrite) -> Json:
    """Return the fields that the HTTP response to a request must have if ``write`` is the command that it committed."""
    command = write.command
    reply = write.reply
    expected: Json = {} if isinstance(reply, views.Granted) else to_json(reply)
    if isinstance(reply, chat.Rejected):
        return expected

    match q.operation.endpoint:
        case "create_user":
            expected["username"] = command.username
        case "log_in":
            expected |= {"user_id": str(command.user_id), "token": (reply.session_id, command.secret)}
        case "make_token":
            expected |= {"user_id": str(command.actor), "token": (reply.session_id, command.secret)}
        case "create_chat" if isinstance(command, chat.MakePrivate):
            expected = {"chat_id": str(command.chat_id), "name": q.body["name"], "as_of": reply.as_of}
        case "create_chat":
            expected["name"] = command.name
            if _is_private(q):
                expected["as_of"] = 2  # one message creates the chat, and a second makes it private
        case "issue_reset_code":
            expected["code"] = command.secret
        case "create_join_link":
            expected |= {"secret": command.secret, "path": f"/#join/{command.secret}"}
        case "post_to_webhook":
            expected = {}  # the response body is not JSON
        case "begin_upload":
            expected |= _upload_json(reply.file_id, command)
        case "put_chunk" if command.number != WRITES["put_chunk"](q)[-1].number:
            expected = {"status": "no response before the last chunk"}
        case "put_chunk" | "cancel_upload":
            expected = to_json(reply)
        case "upload_file":
            expected |= _whole_upload_json(q, write)
        case "open_direct":
            expected["created"] = isinstance(reply, chat.ChatCreated)
        case _ if len(q.operation.responses) > 1:  # the write may change nothing
            is_posted = isinstance(reply, chat.Posted)
            expected |= {"changed": is_posted, "chat_id": str(command.chat_id) if is_posted else None}
    return expected | _NO_PROBLEM


def _upload_json(file_id: int, begin: chat.BeginUpload) -> Json:
    return {"file_id": str(file_id), "name": begin.name, "size": begin.size, "chunk_bytes": files.CHUNK_BYTES}


def _whole_upload_json(q: Question, write: CommittedWrite) -> Json:
    """Return the file in the response to a whole upload, one of whose steps has succeeded with ``write``."""
    steps = _upload_steps(q)
    command = write.command
    if type(command) is not type(steps[-1]) or command._replace(proposed_id=0) != steps[-1]:
        return {"status": "no response before the last step"}

    match command:
        case chat.SendFiles():
            (file_id,) = command.file_ids
        case file_types.PutChunk():
            file_id = command.file_id
        case _:
            file_id = write.reply.file_id
    return _upload_json(file_id, steps[0])


# --- queries ---------------------------------------------------------------------------------------------------------

_USER_FIELDS = ("user_id", "author", "owner", "invited_by", "issuer")
_ID_FIELDS = frozenset({*_USER_FIELDS, "chat_id", "message_id", "session_id", "file_id", "link_id", "next"})
_ONLY_IF_SET = ("topic", "user_id", "is_administrator", "first_addressed")
_EMPTY = service.initial()


def problem(name: str) -> Json:
    return {"type": PROBLEM_PREFIX + name}


def to_json(value: Any, state: State = _EMPTY, chat_id: int = 0) -> Any:
    """Encode a reply of the specification, or a part of one, as the API does. Ids become strings.

    ``state`` supplies the files and bots of messages, and the clock corrections that are needed to compute when one was
    sent. ``chat_id`` is the chat of the messages that do not name theirs.
    """
    match value:
        case chat.Message():
            encoded = _message_json(value, chat.id_ahead_ms(state.chat, value.message_id))
            return encoded | _files_json(value, state) | _bot_json(value.seq, state, chat_id)
        case timeline.Quote():
            return _fields_json(value._asdict(), state) | _bot_json(value.seq, state, chat_id)
        case timeline.TimelineItem() | timeline.Activity():
            fields = _without_unset(value._asdict(), ("about",))
            encoded = _fields_json(fields, state, chat_id)
            if isinstance(value, timeline.TimelineItem):
                encoded |= _bot_json(value.seq, state, chat_id)
                if not value.deleted:
                    encoded |= _files_json(value, state)
            return encoded | _time_json(value.message_id, chat.id_ahead_ms(state.chat, value.message_id))
        case file_types.StoredFile():
            created = _time_json(value.file_id, chat.id_ahead_ms(state.chat, value.file_id), "created_at")
            return _fields_json(value._asdict(), state) | created
        case account.JoinLink() | account.JoinLinkCreated():
            encoded = _fields_json(value._asdict(), state)
            del encoded["ends_ms"]
            return encoded | _time_json(value.ends_ms << chat.TIME_SHIFT, 0, "expires_at")
        case account.Registration():
            return {"open": value.open}
        case account.JoinOffer():
            return {"invited_by": value.invited_by, "chats": to_json(value.chats, state)}
        case timeline.Timeline():
            cursors = {"position": str(value.position), "previous": value.previous or None, "next": value.next or None}
            return {"items": to_json(value.items, state, chat_id), "as_of": value.as_of, **cursors}
        case views.Found():
            return {"chat_id": str(value.chat_id), **to_json(value.message, state, value.chat_id)}
        case chat.Rejected():
            name = "unauthenticated" if value.reason in SESSION_REASONS else value.reason
            return problem(name) | value._asdict()
        case chat.Members():
            return {"items": to_json(value.user_ids), "as_of": value.as_of}
        case chat.ChatSummary() | views.OwnChat() | views.User():
            return _fields_json(_without_unset(value._asdict(), _ONLY_IF_SET), state)
        case tuple() if type(value) is tuple:  # a plain tuple becomes an array; any integers in it are ids
            return [str(item) if type(item) is int else to_json(item, state, chat_id) for item in value]
        case tuple():  # any other named tuple
            return _fields_json(value._asdict(), state, chat_id)  # type: ignore[attr-defined]
    return value


def _without_unset(fields: Json, optional: Sequence[str]) -> Json:
    return {key: value for key, value in fields.items() if value or key not in optional}


def _files_json(message: chat.Message | timeline.TimelineItem, state: State) -> Json:
    attached = files.files_of(state, message.message_id)
    return {"files": to_json(attached)} if attached else {}


def _bot_json(seq: int, state: State, chat_id: int) -> Json:
    label = chat.bot_of(chat.chat_of(state.chat, chat_id), seq)
    return {"bot": label} if label else {}


def _fields_json(fields: Json, state: State, chat_id: int = 0) -> Json:
    return {
        key: _id_json(value) if key in _ID_FIELDS else to_json(value, state, chat_id) for key, value in fields.items()
    }


def _id_json(value: int) -> str | None:
    return str(value) if value else None


@lru_cache(4096)
def _message_json(message: chat.Message, id_ahead_ms: int) -> Json:
    """Encode a message as the API does. The number of the message that it refers to, if any, becomes ``about``."""
    encoded = message._asdict() | {"message_id": str(message.message_id), "author": str(message.author)}
    if message.kind in chat.ABOUT:
        about, _, text = message.text.partition(" ")
        encoded |= {"about": int(about), "text": text}
    return encoded | _time_json(message.message_id, id_ahead_ms)


def _time_json(message_id: int, id_ahead_ms: int, key: str = "sent_at") -> Json:
    """Return the time fields of a message or file. It was made ``id_ahead_ms`` before the timestamp in its id."""
    sent_at = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=unix_ms(message_id) - id_ahead_ms)
    encoded: Json = {"id_ahead_ms": id_ahead_ms} if id_ahead_ms else {}
    return encoded | {key: sent_at.isoformat(timespec="milliseconds").replace("+00:00", "Z")}


def _evaluate(q: Question, state: State, query: Any) -> Any:
    """Return the specification's reply to a query, and record the query's type for the coverage report."""
    q.evaluated.add(type(query))
    _, reply = execute(state, q.session_id, query)
    return reply


def ask(q: Question, state: State, query: Any) -> Json:
    """Return the specification's answer to a query in the request's session."""
    answer: Json = to_json(_evaluate(q, state, query), state, getattr(query, "chat_id", 0))
    if isinstance(query, views.FindOwnChat | views.ListOwnChats | views.ListInvitations):
        for summary in answer.get("items", [answer]):
            for name in q.later_fields:
                summary.pop(name, None)
    return answer


def _paged(q: Question, answer: Json, key: str = "items", id_key: str = "", *, always: bool = False) -> Json:
    """Cut the list ``answer[key]`` to the request's limit, and add the cursor of the next page.

    The cursor is the last item or its ``id_key``. With ``always``, the list is paged even if no page was requested.
    """
    is_paged = always or q.page is not None
    if not is_paged or key not in answer:
        return answer

    items = answer[key]
    cursor = None
    if len(items) > q.limit:
        last = items[q.limit - 1]
        cursor = last[id_key] if id_key else last
    return answer | {key: items[: q.limit], "next": cursor}


def _is_problem(answer: Json) -> bool:
    return "type" in answer


def _permission(q: Question, state: State, query: Any) -> Json:
    """Run a query as a permission check. Return its error response, or an empty dictionary if it is allowed."""
    answer = ask(q, state, query)
    if _is_problem(answer):
        return answer
    return {}


def _users(q: Question, state: State) -> Json:
    if "ids" not in q.query:
        return ask(q, state, chat.FindUser(q.query["username"]))
    return ask(q, state, chat.LookUpUsers(q.actor, _ids(q.query["ids"])))


def _user(q: Question, state: State) -> Json:
    answer = ask(q, state, chat.LookUpUsers(q.actor, (q.user,)))
    if _is_problem(answer):
        return answer
    if not answer["items"]:
        return problem("no-such-user")
    return {**answer["items"][0], "as_of": answer["as_of"]}


def _me(q: Question, state: State) -> Json:
    answer = _user(q, state)
    if _is_problem(answer):
        return answer
    return {"is_administrator": False} | answer


def _list_users(q: Question, state: State) -> Json:
    prefix = q.query.get("prefix", "").lower()
    query = directory.ListUsers(q.actor, prefix, after=q.query.get("after", ""), limit=q.limit + 1)
    return _paged(q, ask(q, state, query), id_key="username", always=True)


def _open_chats(q: Question, state: State) -> Json:
    query = directory.ListOpenChats(q.actor, q.page_or_first)
    return _paged(q, ask(q, state, query), id_key="chat_id", always=True)


def _administrators(q: Question, state: State) -> Json:
    return _paged(q, ask(q, state, directory.ListAdministrators(q.actor, q.page_or_first)), always=True)


def _chats(q: Question, state: State) -> Json:
    query = chat.ListChats(q.actor) if q.page is None else views.ListOwnChats(q.actor, q.page)
    return _paged(q, ask(q, state, query), id_key="chat_id")


def _bans(q: Question, state: State) -> Json:
    return _paged(q, ask(q, state, views.ListBans(q.actor, q.chat, q.page_or_first)), always=True)


def _invited(q: Question, state: State) -> Json:
    return _paged(q, ask(q, state, views.ListInvited(q.actor, q.chat, q.page_or_first)), always=True)


def _invitations(q: Question, state: State) -> Json:
    query = views.ListInvitations(q.actor, q.page_or_first)
    return _paged(q, ask(q, state, query), id_key="chat_id", always=True)


def _timeline(q: Question, state: State) -> Json:
    if "seqs" in q.query:
        return ask(q, state, timeline.FindTimelineItems(q.actor, q.chat, _ids(q.query["seqs"])))

    direction = next((name for name in timeline.DIRECTIONS if name in q.query), "before")
    seq = int(q.query.get(direction, chat.ID_MAX))
    return ask(q, state, timeline.ReadTimeline(q.actor, q.chat, direction, seq, q.limit))


def _reactions(q: Question, state: State) -> Json:
    query = timeline.ListReactions(q.actor, q.chat, _id(q.path["seq"]), q.page_or_first)
    return _paged(q, ask(q, state, query), id_key="seq", always=True)


def _mentions(q: Question, state: State) -> Json:
    """Return the expected response to a request for the actor's mentions."""
    # The specification parses every message. To save time, give it only those that can contain a mention.
    chats = []
    for subject in state.chat.chats:
        candidates = [message for message in subject.messages if "@" in message.text]
        chats.append(subject._replace(messages=tuple(candidates)))
    reduced = state._replace(chat=state.chat._replace(chats=tuple(chats)))
    return ask(q, reduced, views.ListMentions(q.actor, q.before, q.limit))


def _list_files(q: Question, state: State) -> Json:
    return _paged(q, ask(q, state, file_types.ListFiles(q.actor, q.page_or_first)), id_key="file_id", always=True)


def _download(q: Question, state: State) -> Json:
    """Return the expected response to a download. A file never changes, so one state explains all of its chunks."""
    query = file_types.ReadChunk(q.actor, q.chat, q.file, 0)
    first = _evaluate(q, state, query)
    if isinstance(first, chat.Rejected):
        return ask(q, state, query)

    content = first.data
    while len(content) < first.file.size:
        content += _evaluate(q, state, query._replace(number=len(content) // files.CHUNK_BYTES)).data

    start, last = q.request.headers.get("Range", "0-").removeprefix("bytes=").split("-")
    if int(start) >= max(len(content), 1):
        return problem("range-not-satisfiable")
    return decode_body(BINARY_MEDIA_TYPE, content[int(start) : int(last or len(content)) + 1])


def _sessions(q: Question, state: State) -> Json:
    reply = _evaluate(q, state, account.ListSessions(q.actor))
    if isinstance(reply, chat.Rejected):
        return ask(q, state, account.ListSessions(q.actor))

    items = [_session_json(q, session, reply.time_ms) for session in reply.items if session.session_id > q.after]
    return _paged(q, {"items": items}, id_key="session_id")


def _session_json(q: Question, session: account.Session, now_ms: int) -> Json:
    """Encode a session as an item of the API's session list, at log time ``now_ms``."""
    return {
        "session_id": str(session.session_id),
        "label": session.label,
        "is_this": session.session_id == q.session_id,
        "idle_s": (now_ms - session.used_ms) // 1000,
        "scope": session.scope or "all",
        "chat_id": _id_json(session.only_chat),
        "ends_in_s": (session.ends_ms - now_ms) // 1000 if session.ends_ms else None,
    }


def _read(q: Question, state: State, earlier: Sequence[State], _response: Json) -> Iterator[Json]:
    """Yield the responses allowed for a request to read a chat's messages from ``state``.

    ``earlier`` holds all states that the node may have seen during the request, including ``state``.
    """
    queries: list[Any] = [chat.ReadMessages(q.actor, q.chat, q.after, q.limit)]
    if "around" in q.query:
        queries = [views.ReadAround(q.actor, q.chat, int(q.query["around"]), q.limit)]
    elif "before" in q.query:
        # The node may first look up the chat's length in an earlier state, so each length gives a possible page.
        lengths = {chat.chat_of(past.chat, q.chat).as_of for past in earlier}
        ends = sorted({min(q.before - 1, length) for length in lengths})
        queries = [chat.ReadMessages(q.actor, q.chat, max(end - q.limit, 0), min(end, q.limit)) for end in ends]

    for query in queries:
        answer = ask(q, state, query)
        items = answer.get("items")
        cursor = None
        if items and items[-1]["seq"] < answer["as_of"]:
            cursor = items[-1]["seq"]
        yield answer | {"next": cursor}


def _search(q: Question, state: State, earlier: Sequence[State], response: Json) -> Iterator[Json]:
    """Yield the responses allowed for a search of ``state``, given the actual ``response``.

    A node checks the caller's permission before it searches, so results are allowed if any of the ``earlier`` states
    grants that permission.
    """
    refusal = _permission(q, state, views.MaySearch(q.actor))
    if refusal:
        yield refusal
    was_always_refused = all(_permission(q, past, views.MaySearch(q.actor)) for past in earlier)
    if was_always_refused:
        return

    # A page may stop early, so the response's own cursor says how far back it must be complete.
    cursor = min(int(response.get("next") or 0), q.before - 1)
    hits = search.search(state.chat, state.files, q.actor, q.query["text"])
    in_range = [hit for hit in hits if cursor <= hit.message_id < q.before]
    if len(in_range) > q.limit:
        cursor = in_range[q.limit - 1].message_id

    items = []
    for hit in in_range[: q.limit]:
        subject = chat.chat_of(state.chat, hit.chat_id)
        message = next(message for message in subject.messages if message.message_id == hit.message_id)
        items.append(views.Found(hit.chat_id, views.as_edited(subject, message)))
    yield to_json(views.FoundMessages(tuple(items), cursor, len(state.chat.users)), state)


def _records(kind: str, answer: Json) -> list[Json]:
    return [{"type": kind, **item} for item in answer["items"]]


def _with_paths(message: Json) -> Json:
    """Return a message as it is exported: each file has the path from which it can be downloaded."""
    if "files" not in message:
        return message
    folder = f"/v1/chats/{message['chat_id']}/files/"
    return message | {"files": [file | {"path": folder + file["file_id"]} for file in message["files"]]}


def _chat_records(q: Question, state: State, exported: list[Json]) -> list[Json]:
    """Return the records that an export of a chat has in ``state``: the chat, its authors and its messages.

    ``exported`` holds the records of the actual response.
    """
    summary = ask(q, state, views.FindOwnChat(q.actor, q.chat))
    # An export omits messages sent after it began. Its first record has the chat's length at that time.
    header = exported[0] if exported else summary
    messages = ask(q, state, chat.ReadMessages(q.actor, q.chat, after=0, limit=header["as_of"]))
    author_ids = tuple(int(message["author"]) for message in messages["items"])
    authors = ask(q, state, chat.LookUpUsers(q.actor, author_ids))

    events = [{"chat_id": str(q.chat), **record} for record in _records("message", messages)]
    return [{"type": "chat", **summary}, *_records("user", authors), *map(_with_paths, events)]


def _account_records(q: Question, state: State, _exported: list[Json]) -> list[Json]:
    """Return the records that an export of the actor's account has in ``state``."""
    everything = Page(0, chat.ID_MAX)
    return [
        *_records("user", ask(q, state, chat.LookUpUsers(q.actor, (q.actor,)))),
        *_records("session", _sessions(q, state)),
        *_records("invitation", ask(q, state, views.ListInvitations(q.actor, everything))),
        *_records("chat", ask(q, state, views.ListOwnChats(q.actor, everything))),
        *map(_with_paths, _records("message", ask(q, state, views.ListOwnTexts(q.actor, everything)))),
    ]


EXPORTS = {"export_chat": _chat_records, "export_account": _account_records}
"""The records of each export in one state, given those that the response has."""


def _export(q: Question, state: State, earlier: Sequence[State], response: Json) -> Iterator[Json]:
    """Yield the responses allowed for an export of a chat or an account, given the actual ``response``.

    An export is not a snapshot: each record may come from any of the ``earlier`` states in which the caller had access.
    The expected response is therefore the actual one, corrected where those states do not support it.
    """
    access_queries: list[Any] = [account.ListSessions(q.actor), chat.LookUpUsers(q.actor, ())]
    if "chat" in q.path:
        access_queries = [views.FindOwnChat(q.actor, q.chat)]
    for query in access_queries:
        refusal = _permission(q, state, query)
        if refusal:
            yield refusal

    records = response.get("records", [])[:-1]  # without the end record
    exports_by_state = []
    for past in earlier:
        is_refused = any(_permission(q, past, query) for query in access_queries)
        if not is_refused:
            exports_by_state.append(EXPORTS[q.operation.endpoint](q, past, records))

    if exports_by_state:
        kept = _corrected(records, exports_by_state)
        yield {"records": [*kept, {"type": "end", "records": len(kept)}]}


def _corrected(records: list[Json], versions: Sequence[list[Json]]) -> list[Json]:
    """Return an export's ``records`` as they should have been. A correct export is returned unchanged.

    ``versions`` holds the expected records for each state that the export may have read. Wrong and repeated records are
    dropped, missing ones are added, and messages are sorted by id.
    """
    by_subject = [{_subject_of(record): record for record in version} for version in versions]

    # An export reads several states, so a record is right if any of them has it.
    kept = {}
    for record in records:
        subject = _subject_of(record)
        if any(version.get(subject) == record for version in by_subject):
            kept[subject] = record

    # A record is required only if the thing that it describes exists in every state.
    for subject, record in by_subject[0].items():
        if all(subject in version for version in by_subject):
            kept.setdefault(subject, record)

    # Sort the messages, and leave the other records in their places.
    messages = [record for record in kept.values() if record["type"] == "message"]
    in_order = iter(sorted(messages, key=lambda message: int(message["message_id"])))
    return [next(in_order) if record["type"] == "message" else record for record in kept.values()]


def _subject_of(record: Json) -> tuple[object, ...]:
    """Return what an export's record describes, which is the same in every state."""
    return tuple(record.get(key) for key in ("type", "user_id", "session_id", "chat_id", "message_id"))


QUERIES: dict[str, Callable[[Question, State], Json]] = {
    "users": _users,
    "me": _me,
    "list_users": _list_users,
    "open_chats": _open_chats,
    "administrators": _administrators,
    "registration": lambda q, state: ask(q, state, account.FindRegistration()),
    "join_links": lambda q, state: ask(q, state, account.ListJoinLinks(q.actor)),
    "join_offer": lambda q, state: ask(q, state, account.FindJoinLink(digest_of(q.body["secret"]))),
    "push_settings": lambda q, state: _permission(q, state, chat.LookUpUsers(q.actor, ())),
    "chat": lambda q, state: ask(q, state, views.FindOwnChat(q.actor, q.chat)),
    "user": _user,
    "chats": _chats,
    "sessions": _sessions,
    "bans": _bans,
    "invited": _invited,
    "invitations": _invitations,
    "members": lambda q, state: _paged(q, ask(q, state, chat.ListMembers(q.actor, q.chat, q.page))),
    "roles": lambda q, state: _paged(q, ask(q, state, views.ListRoles(q.actor, q.chat, q.page)), "moderators"),
    "type": lambda q, state: _permission(q, state, chat.ListMembers(q.actor, q.chat)),
    "mentions": _mentions,
    "timeline": _timeline,
    "reactions": _reactions,
    "download_file": _download,
    "file_usage": lambda q, state: ask(q, state, file_types.FindFileUsage(q.actor)),
    "list_files": _list_files,
}
"""The response of each endpoint that reads one state."""

TWO_STEP_QUERIES: dict[str, Callable[[Question, State, Sequence[State], Json], Iterator[Json]]] = {
    "read": _read,
    "search": _search,
    **dict.fromkeys(EXPORTS, _export),
}
"""The allowed responses of each endpoint that may first read one of the ``earlier`` states, which include the last."""


def responses_to_query(q: Question, states: Sequence[State], response: Json) -> Iterator[Json]:
    """Yield the responses that a query may get from these successive states, the newest first."""
    for count in range(len(states), 0, -1):
        yield from responses_at_last(q, states[:count], response)


def responses_at_last(q: Question, states: Sequence[State], response: Json) -> Iterator[Json]:
    """Yield the responses allowed for a query that ran during these successive states and finished in the last one."""
    name = q.operation.endpoint
    state = states[-1]
    if q.operation.admin_only:
        # The specification covers only who may use an operator's endpoint, not what it returns.
        operator = q.actor if q.session_id else 0
        query = account.MayBackUp(operator) if name == "download_snapshot" else account.MayOperate(operator)
        yield _NO_PROBLEM | _permission(q, state, query)
    elif name in QUERIES:
        yield _NO_PROBLEM | QUERIES[name](q, state)
    else:
        for allowed in TWO_STEP_QUERIES[name](q, state, states, response):
            yield _NO_PROBLEM | allowed
