"""Parses, validates and describes path, header and query parameters.

Endpoints declare their parameters by using these types in their signatures (``telegraft.impl.api.routing``).
"""

import re
import unicodedata
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Annotated, Any, get_args

from telegraft.impl.api.request import Request
from telegraft.impl.api.request_body import PATTERN_ERRORS
from telegraft.impl.api.routing import Parameter
from telegraft.impl.api.schemas import ID_PATTERN, TXN_PATTERN, parse_id
from telegraft.impl.chat import commands
from telegraft.impl.chat.search_index import MAX_WORDS
from telegraft.impl.chat.text import clean_file_name, words_in
from telegraft.impl.http import header_formats, limits, problems
from telegraft.impl.http.client_address import client_address as address_of_client
from telegraft.impl.http.downloads import ByteRange, requested_range
from telegraft.impl.http.parser import Head
from telegraft.impl.http.problems import INVALID_REQUEST, Problem, invalid, unauthenticated
from telegraft.impl.node.service import Consistency

Query = Mapping[str, str]

CONSISTENCIES: tuple[Consistency, ...] = get_args(Consistency)

SUBPROTOCOL = "telegraft"
TOKEN_SUBPROTOCOL = "telegraft.bearer."
"""The prefix of a WebSocket subprotocol that carries a token."""

_PROTOCOL_HEADER = "Sec-WebSocket-Protocol"
_INTEGER = re.compile(r"-?[0-9]{1,400}")
_SOCKET_KEY = re.compile(r"[A-Za-z0-9+/]{22}==")
_NOT_VISIBLE = re.compile(r"[^\x21-\x7e]")


def _parameter(where: str, name: str, schema: dict[str, Any], *, required: bool = False) -> dict[str, Any]:
    parameter = {"in": where, "name": name, "required": required, "schema": schema}
    if "description" in schema:  # generators differ in where they look for it
        parameter["description"] = schema["description"]
    return parameter


_ID_SCHEMA = {"type": "string", "pattern": ID_PATTERN}
_SEQ_SCHEMA = {"type": "integer", "minimum": 1, "maximum": header_formats.ID_MAX}
_USER = _parameter(
    "header",
    header_formats.USER_HEADER,
    {"type": "string", "description": "The id of the calling user. Ignored if a token is sent."},
)

# --- the caller --------------------------------------------------------------------------------------------------


def identify(request: Request) -> int:
    """Return the caller's user id. Raises ``Problem`` (401) if the request does not identify a user.

    The user of a token has already been looked up (``telegraft.impl.api.auth.sessions``). Without a token, the
    ``Telegraft-User`` header is trusted; a cluster with an administrator then rejects the command.
    """
    if request.caller is not None:
        return request.caller.user_id
    if request.summary.user_id is not None:
        return request.summary.user_id

    values = request.head.values_of(header_formats.USER_HEADER)
    if not values:
        raise unauthenticated(
            "Send the header 'Authorization: Bearer <token>'; POST /v1/sessions creates a token. Only on a "
            f"development cluster, '{header_formats.USER_HEADER}: <user id>' also works. POST /v1/users returns an id."
        )
    if len(values) > 1:
        raise unauthenticated(f"The header {header_formats.USER_HEADER} appears {len(values)} times: send it once.")
    raise unauthenticated(
        f"The header {header_formats.USER_HEADER} holds {values[0][:64]!r}, which is not a valid user id: "
        "send the decimal number returned by POST /v1/users."
    )


_CALLER_PROBLEMS = (problems.UNAUTHENTICATED, problems.UNKNOWN_USER)

Caller = Annotated[int, Parameter(identify, (_USER,), _CALLER_PROBLEMS)]
"""The id of the calling user."""


def _identify_if_present(request: Request) -> int:
    is_present = request.caller is not None or request.head.values_of(header_formats.USER_HEADER)
    return identify(request) if is_present else 0


AnyCaller = Annotated[int, Parameter(_identify_if_present, (_USER,), _CALLER_PROBLEMS)]
"""The id of the calling user, or 0 for an anonymous request."""


def client_address(request: Request) -> str:
    """Return the client's address for rate limits, taken from ``X-Forwarded-For`` behind a trusted proxy."""
    return address_of_client(request.channel.peer, request.head.fields.headers, request.proxies)


ClientAddress = Annotated[str, Parameter(client_address, (), ())]

Disconnect = Annotated[
    Callable[[], Awaitable[object]], Parameter(lambda request: request.channel.wait_for_disconnect, (), ())
]
"""A function that returns when the client has closed the connection, or its sending half."""


def _identify_for_ids(request: Request) -> int | None:
    if "ids" in request.query and "username" not in request.query:
        return identify(request)
    return None


CallerForIds = Annotated[int | None, Parameter(_identify_for_ids, (_USER,), _CALLER_PROBLEMS)]
"""The calling user for a lookup by ids; None for a lookup by name, which needs no caller."""


def _webhook(request: Request) -> tuple[int, int]:
    caller = request.caller
    assert caller is not None
    return caller.user_id, caller.only_chat


_WEBHOOK_TOKEN = {"type": "string", "description": "A token with the scope `webhook`. Keep the URL private."}

Webhook = Annotated[
    tuple[int, int],
    Parameter(_webhook, (_parameter("path", "token", _WEBHOOK_TOKEN, required=True),), _CALLER_PROBLEMS),
]
"""The ids of the user and the chat of the webhook whose token is in the path."""

# --- ids in the path ---------------------------------------------------------------------------------------------


def _path_id(
    name: str,
    unknown: Callable[[str], Problem],
    kind: problems.Kind,
    description: str,
    schema: dict[str, Any] = _ID_SCHEMA,
) -> Parameter:
    """Return the ``Parameter`` for an id in the path. ``unknown`` builds the 404 problem for a malformed id."""

    def read(path: Mapping[str, str]) -> int:
        text = path[name]
        parsed = parse_id(text)
        if parsed is None:
            raise unknown(text)
        return parsed

    described = _parameter("path", name, schema | {"description": description}, required=True)
    return Parameter(read, (described,), (kind,), source="path")


ChatId = Annotated[int, _path_id("chat", problems.unknown_chat, problems.UNKNOWN_CHAT, "A `chat_id`.")]
UserId = Annotated[int, _path_id("user", problems.no_such_user, problems.NO_SUCH_USER, "A `user_id`, not a username.")]
MessageSeq = Annotated[
    int, _path_id("seq", problems.no_such_message, problems.NO_SUCH_MESSAGE, "A message's `seq`.", _SEQ_SCHEMA)
]
SessionId = Annotated[int, _path_id("session", problems.no_such_session, problems.NO_SUCH_SESSION, "A `session_id`.")]
LinkId = Annotated[int, _path_id("link", problems.no_such_link, problems.NOT_FOUND, "A `link_id`.")]

# --- transaction ids ---------------------------------------------------------------------------------------------

_TXN_SCHEMA = {
    "type": "string",
    "pattern": TXN_PATTERN,
    "description": "A transaction id of your choice, such as a UUID: new for each write, and the same for its retries.",
}
_TXN_PROBLEMS = (problems.TRANSACTION_REUSED, INVALID_REQUEST)


def _path_txn_id(request: Request) -> str:
    return _checked_txn_id(request.tail, "txn_id")


def _header_txn_id(request: Request) -> str:
    texts = request.head.values_of(header_formats.TXN_HEADER)
    if len(texts) > 1:
        raise invalid([(header_formats.TXN_HEADER, f"the header appears {len(texts)} times: send it once")])
    if not texts:
        return request.make_id()
    return _checked_txn_id(texts[0], header_formats.TXN_HEADER)


def _checked_txn_id(text: str, field: str) -> str:
    """Return a text that matches ``TXN_PATTERN``, or raise a ``Problem`` (422) that names its flaw."""
    if 1 <= len(text) <= 128 and text.isascii() and text.isprintable() and " " not in text:  # faster than the pattern
        return text

    if invisible := _NOT_VISIBLE.search(text):
        name = unicodedata.name(invisible[0], "a control character")  # Unicode gives control characters no names
        flaw = f"has U+{ord(invisible[0]):04X} ({name}) as character {invisible.start() + 1}"
    elif text:
        flaw = f"has {len(text)}"
    else:
        flaw = "is empty"
    raise invalid([(field, f"a transaction id has 1 to 128 visible ASCII characters, this one {flaw}")])


PathTxnId = Annotated[
    str, Parameter(_path_txn_id, (_parameter("path", "txn_id", _TXN_SCHEMA, required=True),), _TXN_PROBLEMS)
]
HeaderTxnId = Annotated[
    str, Parameter(_header_txn_id, (_parameter("header", header_formats.TXN_HEADER, _TXN_SCHEMA),), _TXN_PROBLEMS)
]
"""The transaction id header. If it is absent, the server generates an id and the client cannot retry safely."""

HasTxnHeader = Annotated[
    bool, Parameter(lambda request: bool(request.head.values_of(header_formats.TXN_HEADER)), (), ())
]
"""Whether the client chose that id."""

RequestHead = Annotated[Head, Parameter(lambda request: request.head, (), ())]
"""For an endpoint that parses its own body."""

# --- the query ---------------------------------------------------------------------------------------------------


_LIMIT_RANGE = (limits.PAGE_DEFAULT_ITEMS, 1, limits.PAGE_MAX_ITEMS)


def _integers(query: Query, *errors: tuple[str, str], **ranges: tuple[int, int, int]) -> list[int]:
    """Parse integer query parameters, given as ``name=(default, minimum, maximum)``. Raises ``Problem`` (422) that
    lists all invalid ones, followed by any ``errors`` that the caller has found."""
    values = []
    own_errors = []
    for name, (default, low, high) in ranges.items():
        text = query.get(name)
        if text is None:
            values.append(default)
        elif _INTEGER.fullmatch(text) is None:
            own_errors.append((name, f"{text[:64]!r} is not an integer: send a decimal number from {low} to {high}"))
        elif not low <= int(text) <= high:
            own_errors.append((name, f"{text[:64]} is out of range: send a number from {low} to {high}"))
        else:
            values.append(int(text))
    if own_errors or errors:
        raise invalid([*own_errors, *errors])
    return values


def _page(query: Query) -> commands.Page:
    return commands.Page(*_integers(query, after=(0, 0, header_formats.ID_MAX), limit=_LIMIT_RANGE))


def _sequence_number(name: str, excludes: set[str], advice: str) -> Parameter:
    """Declare an optional query parameter for a sequence number. It conflicts with the parameters in ``excludes``."""

    def read(query: Query) -> int | None:
        if name not in query:
            return None
        conflicts = [(name, advice)] if query.keys() & excludes else []
        return _integers(query, *conflicts, **{name: (1, 1, header_formats.ID_MAX)})[0]

    return _query(read, **{name: _SEQ_SCHEMA | {"description": f"Return messages {name} this `seq`; {advice}."}})


def _timeline_page(query: Query) -> tuple[str, int, int]:
    """Return the direction, sequence number and limit of the requested timeline page; by default the newest."""
    selectors = [name for name in ("before", "after", "around", "seqs") if name in query]
    conflicts = [(name, "send only one of before, after, around and seqs") for name in selectors[1:]]
    direction = next((name for name in selectors if name != "seqs"), "before")
    position = {direction: (header_formats.ID_MAX, 0, header_formats.ID_MAX)}
    seq, limit = _integers(query, *conflicts, **position, limit=_LIMIT_RANGE)
    return direction, seq, limit


def _newest_first(query: Query) -> tuple[int, int]:
    before, limit = _integers(query, before=(header_formats.ID_MAX, 1, header_formats.ID_MAX), limit=_LIMIT_RANGE)
    return before, limit


def _words(query: Query) -> frozenset[str]:
    text = query.get("text", "")
    words = words_in(text[: limits.SEARCH_MAX_CHARACTERS])
    if len(text) > limits.SEARCH_MAX_CHARACTERS or not 1 <= len(words) <= MAX_WORDS:
        rule = f"1 to {MAX_WORDS} words of letters or digits, in {limits.SEARCH_MAX_CHARACTERS} characters at most"
        raise invalid([("text", f"send {rule}; this has {len(words)} words, in {len(text):,} characters")])
    return words


def _list_page(query: Query) -> commands.Page | None:
    return _page(query) if query.keys() & {"after", "limit"} else None


def _consistency(query: Query) -> Consistency:
    text = query.get("consistency", "linearizable")
    for known in CONSISTENCIES:
        if text == known:
            return known
    raise invalid([("consistency", f"{text[:64]!r} is invalid; expected one of {', '.join(CONSISTENCIES)}")])


def _position(query: Query) -> int:
    text = query.get("since")
    if text is None:
        return header_formats.ID_MAX  # later than any message
    return _parsed_position("since", text)


def _event_position(request: Request) -> int:
    last = request.head.value_of("Last-Event-ID")
    return _parsed_position("Last-Event-ID", last) if last else _position(request.query)


def _parsed_position(field: str, text: str) -> int:
    digits = text.lstrip("0")
    if text and not digits:
        return 0
    position = parse_id(digits)
    if position is None:
        raise invalid([(field, f"{text[:64]!r} is not a valid position: send the last event id, or 0 for the start")])
    return position


def _socket_key(request: Request) -> str:
    """Validate a WebSocket handshake and return its key (RFC 6455, section 4.2.1)."""

    def values(name: str) -> list[str]:
        return [value.strip() for value in ",".join(request.head.values_of(name)).lower().split(",")]

    requirements = {
        "the method GET": request.head.method == "GET",
        "HTTP/1.1": request.head.minor_version > 0,
        "'Upgrade: websocket'": "websocket" in values("Upgrade"),
        "'Connection: Upgrade'": "upgrade" in values("Connection"),
        "'Sec-WebSocket-Version: 13'": values("Sec-WebSocket-Version") == ["13"],
    }
    if missing := ", ".join(name for name, is_met in requirements.items() if not is_met):
        detail = f"This endpoint requires a WebSocket handshake; the request lacks {missing}."
        raise Problem(problems.UPGRADE_REQUIRED, f"{detail} A proxy must be configured to forward it.")

    key = ",".join(request.head.values_of("Sec-WebSocket-Key"))
    if _SOCKET_KEY.fullmatch(key) is None:
        raise Problem(problems.MALFORMED_REQUEST, "Send one Sec-WebSocket-Key header with 16 random bytes in base64.")
    return key


def _subprotocols(head: Head) -> list[str]:
    return [name.strip() for name in ",".join(head.values_of(_PROTOCOL_HEADER)).split(",")]


def socket_authorization(head: Head) -> list[bytes]:
    """Return the tokens among a WebSocket handshake's subprotocols, as values of ``Authorization``.

    A browser can set no other header of a handshake, and a token in the URL would end up in logs.
    """
    offered = _subprotocols(head)
    tokens = [name.removeprefix(TOKEN_SUBPROTOCOL) for name in offered if name.startswith(TOKEN_SUBPROTOCOL)]
    return [f"Bearer {token}".encode("latin-1") for token in tokens]


def _selected_subprotocol(request: Request) -> dict[str, str]:
    if SUBPROTOCOL in _subprotocols(request.head):
        return {_PROTOCOL_HEADER: SUBPROTOCOL}
    if socket_authorization(request.head):  # a browser fails unless one is selected, and the token must not be echoed
        raise invalid([(_PROTOCOL_HEADER, f"offer the subprotocol {SUBPROTOCOL!r} together with the token")])
    return {}


def _checked_id(field: str, text: str, expected: str) -> int:
    parsed = parse_id(text)
    if parsed is None:
        raise invalid([(field, f"{text[:64]!r} is not a valid {expected}")])
    return parsed


def _only_chat(query: Query) -> int:
    text = query.get("chat")
    return 0 if text is None else _checked_id("chat", text, "chat id")


def _wait(query: Query) -> int:
    return _integers(query, wait=(0, 0, limits.SYNC_WAIT_MAX_S))[0]


def _is_true(name: str, query: Query) -> bool:
    text = query.get(name, "false")
    if text not in ("true", "false"):
        raise invalid([(name, f"{text[:64]!r} is neither true nor false")])
    return text == "true"


def _wants_invitations(query: Query) -> bool:
    wants = _is_true("invitations", query)
    if wants and "chat" in query:
        raise invalid([("invitations", "send either chat or invitations=true")])
    return wants


def _name_page(query: Query) -> tuple[str, str, int]:
    texts = {name: query.get(name, "") for name in ("prefix", "after")}
    most = limits.USERNAME_MAX_CHARACTERS
    errors = [(name, f"a username has at most {most} characters") for name, text in texts.items() if len(text) > most]
    (limit,) = _integers(query, *errors, limit=_LIMIT_RANGE)
    return texts["prefix"].lower(), texts["after"], limit


def _numbers(name: str, noun: str, query: Query, most: int = limits.PAGE_MAX_ITEMS) -> tuple[int, ...] | None:
    text = query.get(name)
    if text is None:
        return None
    parts = text.split(",")
    if len(parts) > most:
        raise invalid([(name, f"at most {most} {name} are allowed, this has {len(parts):,}")])
    return tuple(_checked_id(name, part, f"{noun}: send comma-separated decimal numbers") for part in parts)


def _username(query: Query) -> str | None:
    text = query.get("username")
    if text is None:
        return None
    if len(text) > limits.USERNAME_MAX_CHARACTERS or re.fullmatch(limits.USERNAME_PATTERN, text) is None:
        rule = f"1 to {limits.USERNAME_MAX_CHARACTERS} characters; {PATTERN_ERRORS[limits.USERNAME_PATTERN]}"
        raise invalid([("username", f"{text[:64]!r} is not a valid username: {rule}")])
    return text


def _query(read: Callable[[Query], Any], *more: problems.Kind, **schemas: dict[str, Any]) -> Parameter:
    parameters = tuple(_parameter("query", name, schema) for name, schema in schemas.items())
    return Parameter(read, parameters, (INVALID_REQUEST, *more), source="query")


_ID = ID_PATTERN.strip("^$")
_LIMIT = {"type": "integer", "minimum": 1, "maximum": limits.PAGE_MAX_ITEMS}

Page = Annotated[
    commands.Page,
    _query(
        _page,
        # No default: a generated client would send it along with ``before`` or ``around``.
        after=_SEQ_SCHEMA | {"minimum": 0, "description": "Return messages after this `seq`."},
        limit={**_LIMIT, "default": limits.PAGE_DEFAULT_ITEMS},
    ),
]
"""A page of messages: those above the sequence number ``after``."""

Before = Annotated[int | None, _sequence_number("before", {"after"}, "send either before or after")]
"""The sequence number before which a page of messages ends, if given."""

Around = Annotated[
    int | None, _sequence_number("around", {"after", "before"}, "send only one of around, before and after")
]
"""The sequence number in the middle of a page of messages, if given."""

_TIMELINE_SEQ = {"type": "integer", "minimum": 0, "maximum": header_formats.ID_MAX}

TimelinePage = Annotated[
    tuple[str, int, int],
    _query(
        _timeline_page,
        before={**_TIMELINE_SEQ, "description": "Return the items before this sequence number."},
        after={**_TIMELINE_SEQ, "description": "Return the items after this sequence number."},
        around={**_TIMELINE_SEQ, "description": "Return the items on both sides of this sequence number."},
        limit={**_LIMIT, "default": limits.PAGE_DEFAULT_ITEMS},
    ),
]
"""A page of a timeline: the direction, the sequence number and the limit; by default the newest."""

Seqs = Annotated[
    tuple[int, ...] | None,
    _query(
        partial(_numbers, "seqs", "sequence number"),
        seqs={
            "type": "string",
            "pattern": f"^{_ID}(,{_ID}){{0,{limits.PAGE_MAX_ITEMS - 1}}}$",
            "description": "Instead of a page, return the items that these comma-separated entries are or change.",
        },
    ),
]


NewestFirst = Annotated[
    tuple[int, int],
    _query(
        _newest_first,
        before={**_ID_SCHEMA, "description": "Return messages older than this message id."},
        limit={**_LIMIT, "default": limits.PAGE_DEFAULT_ITEMS},
    ),
]
"""A newest-first page of messages across chats: the exclusive upper message id, and the limit."""

_SEARCH_TEXT = {
    "type": "string",
    "minLength": 1,
    "maxLength": limits.SEARCH_MAX_CHARACTERS,
    "description": f"1 to {MAX_WORDS} words of letters and digits; other characters separate words.",
}
SearchTerms = Annotated[
    frozenset[str],
    Parameter(_words, (_parameter("query", "text", _SEARCH_TEXT, required=True),), (INVALID_REQUEST,), source="query"),
]
"""The search terms."""

_AFTER_ID = {"type": "string", "pattern": "^[0-9]{1,19}$", "description": "Return items with greater ids."}

_OPTIONAL_LIMIT = _LIMIT | {"description": "Without `limit` and `after`, the list is complete and has no `next`."}
_AFTER_INDEX = _SEQ_SCHEMA | {"minimum": 0, "description": "Return items with greater log indexes."}

IndexPage = Annotated[commands.Page | None, _query(_list_page, after=_AFTER_INDEX, limit=_OPTIONAL_LIMIT)]
"""A page of a list ordered by log index, or None for the entire list."""

ListPage = Annotated[commands.Page | None, _query(_list_page, after=_AFTER_ID, limit=_OPTIONAL_LIMIT)]
"""A page of a list ordered by id, or None for the entire list."""

IdPage = Annotated[
    commands.Page, _query(_page, after=_AFTER_ID, limit={**_LIMIT, "default": limits.PAGE_DEFAULT_ITEMS})
]
"""A page of a list ordered by id; by default the first."""

_NAME = {"type": "string", "maxLength": limits.USERNAME_MAX_CHARACTERS}

NamePage = Annotated[
    tuple[str, str, int],
    _query(
        _name_page,
        prefix={**_NAME, "description": "Return usernames that begin with this text, ignoring case."},
        after={**_NAME, "description": "Return usernames that sort after this one."},
        limit={**_LIMIT, "default": limits.PAGE_DEFAULT_ITEMS},
    ),
]
"""A page of a list ordered by username: the prefix, the exclusive lower bound, and the limit."""

ConsistencyParameter = Annotated[
    Consistency,
    _query(
        _consistency,
        problems.NOT_DONE,
        consistency={"type": "string", "enum": list(CONSISTENCIES), "default": "linearizable"},
    ),
]
"""The consistency level of a query."""

_POSITION = {
    "type": "string",
    "pattern": "^[0-9]{1,19}$",
    "description": "The `message_id` (not `seq`) of the last message seen; 0 for all messages. Default: only new ones.",
}

Position = Annotated[int, _query(_position, since=_POSITION)]
"""The id of the last message that a subscriber has seen. By default, the subscription starts now."""

EventPosition = Annotated[
    int,
    Parameter(
        _event_position,
        (_parameter("header", "Last-Event-ID", _POSITION), _parameter("query", "since", _POSITION)),
        (INVALID_REQUEST,),
    ),
]
"""Like ``Position``, but the ``Last-Event-ID`` header of a reconnecting client takes precedence."""

SocketKey = Annotated[
    str,
    Parameter(
        _socket_key, (_parameter("header", "Sec-WebSocket-Key", {"type": "string"}),), (problems.UPGRADE_REQUIRED,)
    ),
]
"""The key that a client sends to open a WebSocket."""

_PROTOCOLS = {"type": "string", "description": f"`{SUBPROTOCOL}, {TOKEN_SUBPROTOCOL}<token>` authenticates a browser."}

Subprotocol = Annotated[
    dict[str, str],
    Parameter(_selected_subprotocol, (_parameter("header", _PROTOCOL_HEADER, _PROTOCOLS),), (INVALID_REQUEST,)),
]
"""The response header that selects a WebSocket's subprotocol, if the client offered it."""

ChatFilter = Annotated[int, _query(_only_chat, chat=_ID_SCHEMA)]
"""The chat to subscribe to, or 0 for all of the caller's chats."""

Wait = Annotated[
    int, _query(_wait, wait={"type": "integer", "minimum": 0, "maximum": limits.SYNC_WAIT_MAX_S, "default": 0})
]
"""The long-polling timeout in seconds."""

Fresh = Annotated[bool, _query(partial(_is_true, "fresh"), fresh={"type": "boolean", "default": False})]

WantsPresence = Annotated[bool, _query(partial(_is_true, "people"), people={"type": "boolean", "default": False})]
"""Whether the subscriber also receives presence and typing events."""

WantsInvitations = Annotated[bool, _query(_wants_invitations, invitations={"type": "boolean", "default": False})]
"""Whether the subscriber is also told when the caller's pending invitations may have changed."""

WantsProgress = Annotated[bool, _query(partial(_is_true, "progress"), progress={"type": "boolean", "default": False})]
"""Whether a WebSocket reports its position and skips a long backlog, as an event stream does."""

UserIds = Annotated[
    tuple[int, ...] | None,
    _query(
        partial(_numbers, "ids", "user id"),
        ids={
            "type": "string",
            "pattern": f"^{_ID}(,{_ID}){{0,{limits.PAGE_MAX_ITEMS - 1}}}$",
            "description": f"1 to {limits.PAGE_MAX_ITEMS} comma-separated user ids.",
        },
    ),
]
Username = Annotated[
    str | None,
    _query(
        _username,
        username={"type": "string", "maxLength": limits.USERNAME_MAX_CHARACTERS, "pattern": limits.USERNAME_PATTERN},
    ),
]

# --- files -------------------------------------------------------------------------------------------------------


def _chunk_number(path: Mapping[str, str]) -> int:
    text = path["number"]
    number = 0 if text == "0" else parse_id(text)
    if number is None:
        raise Problem(problems.WRONG_CHUNK, f"{text[:64]!r} is not a chunk number: chunks are numbered 0, 1, 2 ...")
    return number


def _file_name(request: Request) -> str:
    if not request.tail:
        raise invalid([("name", "missing: end the path with a name of at least 1 character, as in /uploads/build.log")])
    if len(request.tail) > limits.FILE_NAME_MAX_CHARACTERS:
        raise invalid([("name", f"at most {limits.FILE_NAME_MAX_CHARACTERS:,} characters are allowed")])
    return clean_file_name(request.tail)


def _file_ids(query: Query) -> tuple[int, ...]:
    file_ids = _numbers("ids", "file id", query, commands.MAX_REMOVALS)
    if file_ids is None:
        raise invalid([("ids", "missing: send comma-separated ids from GET /v1/files")])
    return file_ids


_CHUNK_NUMBER = _SEQ_SCHEMA | {"minimum": 0, "description": "The chunk's offset in the file divided by `chunk_bytes`."}
_FILE_NAME = {
    "type": "string",
    "minLength": 1,
    "maxLength": limits.FILE_NAME_MAX_CHARACTERS,
    "description": "The file's name. The response has it as it is stored.",
}
_FILE_IDS = {
    "type": "string",
    "pattern": f"^{_ID}(,{_ID}){{0,{commands.MAX_REMOVALS - 1}}}$",
    "description": f"1 to {commands.MAX_REMOVALS} comma-separated file ids.",
}
_RANGE = {"type": "string", "description": "`bytes=N-` or `bytes=N-M`. Other forms get the whole file."}

FileId = Annotated[int, _path_id("file", problems.no_such_file, problems.NO_SUCH_FILE, "A `file_id`.")]
ChunkNumber = Annotated[
    int,
    Parameter(
        _chunk_number,
        (_parameter("path", "number", _CHUNK_NUMBER, required=True),),
        (problems.WRONG_CHUNK,),
        source="path",
    ),
]
FileName = Annotated[
    str, Parameter(_file_name, (_parameter("path", "name", _FILE_NAME, required=True),), (INVALID_REQUEST,))
]
FileIds = Annotated[
    tuple[int, ...],
    Parameter(_file_ids, (_parameter("query", "ids", _FILE_IDS, required=True),), (INVALID_REQUEST,), source="query"),
]
RequestedRange = Annotated[
    ByteRange | None,
    Parameter(
        lambda request: requested_range(request.head),
        (_parameter("header", "Range", _RANGE),),
        (problems.RANGE_NOT_SATISFIABLE,),
    ),
]

WantsSend = Annotated[bool, _query(partial(_is_true, "send"), send={"type": "boolean", "default": False})]
"""Whether an uploaded file is also posted as a message."""
