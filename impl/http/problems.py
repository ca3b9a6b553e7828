"""RFC 9457 problem details, the only error format of the HTTP API.

Code raises ``Problem``, and the dispatcher turns it into a response. A ``Kind`` holds the status, URN and title, from
which the API documentation is generated. The raising code adds only ``detail`` (what to do next) and extension members.
"""

import json
from collections.abc import Mapping
from typing import Any, NamedTuple

from telegraft.impl.http import header_formats
from telegraft.impl.http.limits import RETRY_AFTER_S


class Kind(NamedTuple):
    """A type of API error: the HTTP status, URN and title that all of its occurrences share."""

    type: str
    status: int
    title: str


KINDS: list[Kind] = []
"""All kinds, in the order in which the OpenAPI document lists those of one status."""


def _kind(name: str, status: int, title: str) -> Kind:
    kind = Kind(header_formats.PROBLEM_PREFIX + name, status, title)
    KINDS.append(kind)
    return kind


MALFORMED_REQUEST = _kind("malformed-request", 400, "Malformed HTTP request")
UNKNOWN_PARAMETER = _kind("unknown-parameter", 400, "Unknown or repeated query parameter")
MALFORMED_JSON = _kind("malformed-json", 400, "The body is not JSON")
UNEXPECTED_BODY = _kind("unexpected-body", 400, "This request takes no body")
UNAUTHENTICATED = _kind("unauthenticated", 401, "Authentication required")
WRONG_CREDENTIALS = _kind("wrong-credentials", 401, "Wrong username or password")
UNKNOWN_USER = _kind("unknown-user", 401, "The calling user does not exist")
NOT_A_MEMBER = _kind("not-a-member", 403, "The caller is not a member of the chat")
NOT_AN_ADMINISTRATOR = _kind("not-an-administrator", 403, "Only an administrator may do this")
OUT_OF_SCOPE = _kind("out-of-scope", 403, "The token's scope does not allow this request")
NOT_INVITED = _kind("not-invited", 403, "The chat is private")
BANNED = _kind("banned", 403, "The user is banned from the chat")
NOT_THE_AUTHOR = _kind("not-the-author", 403, "Only its author may change a message")
NOT_ALLOWED = _kind("not-allowed", 403, "The caller's role in the chat does not allow this")
WRONG_CLAIM = _kind("wrong-claim", 403, "Wrong claim for the first administrator")
WRONG_RESET_CODE = _kind("wrong-reset-code", 403, "The password reset code is not valid")
INVALID_JOIN_LINK = _kind("invalid-join-link", 403, "The join link is not valid")
REACHABLE = _kind("reachable", 403, "The request came through a proxy, but the node does not require login")
REGISTRATION_CLOSED = _kind("registration-closed", 403, "Registration is closed")
FOREIGN_PAGE = _kind("foreign-page", 403, "Cross-site request rejected")
NOT_FOUND = _kind("not-found", 404, "Not found")
UNKNOWN_CHAT = _kind("unknown-chat", 404, "No such chat")
NO_SUCH_USER = _kind("no-such-user", 404, "No such user")
NO_SUCH_MEMBER = _kind("no-such-member", 404, "The chat has no such member")
NO_SUCH_MESSAGE = _kind("no-such-message", 404, "The chat has no such message")
NO_SUCH_SESSION = _kind("no-such-session", 404, "No such session")
NO_SUCH_FILE = _kind("no-such-file", 404, "The chat has no such file")
NO_STATE_MACHINE = _kind("no-state-machine", 404, "The cluster has no custom state machine")
METHOD_NOT_ALLOWED = _kind("method-not-allowed", 405, "Method not allowed")
BODY_TIMEOUT = _kind("body-timeout", 408, "Timeout while reading the body")
TRANSACTION_REUSED = _kind("transaction-reused", 409, "The transaction id was used for another request")
USERNAME_TAKEN = _kind("username-taken", 409, "The username is taken")
PASSWORD_CHANGED = _kind("password-changed", 409, "The password was changed concurrently")
NO_PASSWORD = _kind("no-password", 409, "The user has no password")
TOO_MANY_TOKENS = _kind("too-many-tokens", 409, "The account has too many tokens")
TOO_MANY_LINKS = _kind("too-many-links", 409, "The cluster has too many join links")
REFUSED_BY_STATE_MACHINE = _kind("refused-by-state-machine", 409, "Rejected by the custom state machine")
LAST_ADMINISTRATOR = _kind("last-administrator", 409, "The last administrator cannot be removed")
CHANGE_REFUSED = _kind("change-refused", 409, "Membership or leadership change rejected")
FILE_QUOTA_FULL = _kind("file-quota-full", 409, "The cluster has no room for the file")
TOO_MANY_UPLOADS = _kind("too-many-uploads", 409, "The caller has too many unsent uploads")
WRONG_CHUNK = _kind("wrong-chunk", 409, "The chunk's number or length does not fit the file")
CHUNK_DIFFERS = _kind("chunk-differs", 409, "The chunk is already stored with other bytes")
INCOMPLETE_FILE = _kind("incomplete-file", 409, "The upload lacks a chunk")
PUSH_OFF = _kind("push-off", 409, "Web Push is not enabled on this node")
CLUSTER_RESTORED = _kind("cluster-restored", 410, "The position was lost when the cluster was restored")
FILE_REMOVED = _kind("file-removed", 410, "An administrator removed the file")
LENGTH_REQUIRED = _kind("length-required", 411, "The request needs Content-Length")
BODY_TOO_LARGE = _kind("body-too-large", 413, "The body is too large")
FILE_TOO_LARGE = _kind("file-too-large", 413, "The file is too large")
TARGET_TOO_LONG = _kind("target-too-long", 414, "The path and query are too long")
PRECONDITION_FAILED = _kind("precondition-failed", 412, "The condition in the request's headers is not met")
RANGE_NOT_SATISFIABLE = _kind("range-not-satisfiable", 416, "The range begins after the end of the file")
INVALID_REQUEST = _kind("invalid-request", 422, "A request field is missing or invalid")
TOO_MANY_ATTEMPTS = _kind("too-many-attempts", 429, "Too many attempts")
TOO_MANY_WRITES = _kind("too-many-writes", 429, "Write rate limit exceeded")
TOO_MANY_REQUESTS = _kind("too-many-requests", 429, "Read rate limit exceeded")
UPGRADE_REQUIRED = _kind("upgrade-required", 426, "Protocol upgrade required")
HEADERS_TOO_LARGE = _kind("headers-too-large", 431, "The headers are too large")
INTERNAL = _kind("internal-error", 500, "Internal server error")
UNKNOWN_CODING = _kind("unknown-transfer-coding", 501, "The transfer coding is not supported")
NOT_DONE = _kind("not-done", 503, "The request was not executed; it is safe to retry")
NOT_READY = _kind("not-ready", 503, "The node is not ready")
OUTCOME_UNKNOWN = _kind(
    "outcome-unknown", 504, "The outcome is unknown; the request may have been executed, or may still be"
)

HEADERS: Mapping[int, Mapping[str, str]] = {
    401: {"WWW-Authenticate": header_formats.AUTHENTICATE},
    426: {"Upgrade": "websocket", "Sec-WebSocket-Version": "13"},
    429: {"Retry-After": str(RETRY_AFTER_S)},
    503: {"Retry-After": str(RETRY_AFTER_S)},
}
"""Default headers by status: how to authenticate (RFC 9110, section 15.5.2), which protocol to use, and when to retry.
"""

INTERNAL_DETAIL = "This is a bug in the node; see its log."

NO_STORE = "no-store"
"""The default for every response: caches must not store it (RFC 9111, section 5.2.2.5)."""


class Problem(Exception):
    """An API error, raised by an endpoint and turned into a response by the application."""

    def __init__(
        self,
        kind: Kind,
        detail: str,
        *,
        members: Mapping[str, Any] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(detail)
        self.kind = kind
        self.detail = detail
        self.members = dict(members or {})
        self.headers = {**HEADERS.get(kind.status, {}), **(headers or {})}

    def body(self) -> bytes:
        """Return the problem as JSON, escaped to ASCII because ``detail`` may quote arbitrary client input."""
        known = {"type": self.kind.type, "title": self.kind.title, "status": self.kind.status, "detail": self.detail}
        return json.dumps(known | self.members).encode("ascii")


def unauthenticated(detail: str) -> Problem:
    """Return a 401 for missing or invalid credentials."""
    return Problem(UNAUTHENTICATED, detail)


def invalid(errors: list[tuple[str, str]]) -> Problem:
    """Return a 422 for invalid fields, given as (name, error) pairs."""
    detail = "; ".join(f"{field}: {what}" for field, what in errors)
    return Problem(INVALID_REQUEST, detail, members={"errors": [{"field": f, "detail": what} for f, what in errors]})


def unknown_chat(text: str) -> Problem:
    """Return a 404 for a malformed chat id. Unlike other unknown-chat errors, it has no log index (``as_of``)."""
    return Problem(UNKNOWN_CHAT, f"{text[:64]!r} is not a chat id: send the decimal number from POST /v1/chats.")


def no_such_user(text: str) -> Problem:
    """Return a 404 for an unknown user id."""
    return Problem(NO_SUCH_USER, f"No user has the id {text[:64]!r}. Find an id with GET /v1/users?username=...")


def no_such_message(text: str) -> Problem:
    """Return a 404 for a malformed sequence number."""
    return Problem(NO_SUCH_MESSAGE, f"{text[:64]!r} is not a sequence number: messages are numbered 1, 2, 3 ...")


def no_such_file(text: str) -> Problem:
    """Return a 404 for a malformed file id."""
    return Problem(NO_SUCH_FILE, f"{text[:64]!r} is not a file id: send the file_id of an upload or a message's file.")


def no_such_session(text: str) -> Problem:
    """Return a 404 for a malformed session id."""
    return Problem(NO_SUCH_SESSION, f"{text[:64]!r} is not a session id: GET /v1/sessions lists them.")


def no_such_link(_text: str) -> Problem:
    """Return a 404 for a malformed id of a join link. The text is not quoted, because it may be the link's secret."""
    return Problem(NOT_FOUND, "This is not the id of a join link: GET /v1/join-links lists them.")
