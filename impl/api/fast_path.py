"""The fast path: serves common send and read requests without Starlette, which takes ten times as long.

The server offers each request here first. The fast path handles the plain form of three operations. It builds the
commands for a message and a page itself, and calls the application's endpoint for a batch. Tests compare the
responses of both paths.

For anything unusual it returns ``None`` before any side effect, and the application responds: a percent-encoded path, a
repeated header, an invalid field, a condition that may fail, or a browser request that writes or is cross-origin
(``impl.api.cross_site``).

The application rejects duplicate JSON keys, but the parsers keep the last value. All values in these bodies are
strings, so a body with exactly the expected number of strings has no duplicates. Strings are counted by their unescaped
quotation marks. Two consecutive backslashes make the count unreliable, so such a body goes to the application.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from functools import lru_cache
from itertools import count
from random import Random, SystemRandom
from typing import Annotated, TypeAlias

import msgspec
import trio
from pydantic import ValidationError

from impl.api import costs, error_mapping, schemas
from impl.api.auth.loopback_guard import is_forwarded
from impl.api.auth.sessions import Authenticator
from impl.api.common_headers import CommonHeaders, client_request_id
from impl.api.endpoints.base import Context, expect
from impl.api.endpoints.chats import ChatEndpoints
from impl.api.parameters import CONSISTENCIES
from impl.api.quotas import LONG_WAIT_S, Quotas, Turn, quota_key
from impl.api.rate_limiter import Key
from impl.api.routing import Operation, operations_of
from impl.chat import commands
from impl.chat.commands import Messages, Posted
from impl.chat.service import ChatService, overload, users_refused_by
from impl.http import header_formats
from impl.http.etags import ANY, IF_MATCH, IF_NONE_MATCH, etag_matches, etag_of
from impl.http.limits import (
    GENERATED_ID_BYTES,
    PAGE_DEFAULT_ITEMS,
    PAGE_MAX_ITEMS,
    TEXT_MAX_CHARACTERS,
)
from impl.http.parser import Fields, Head
from impl.http.problems import Problem
from impl.http.responses import CompleteResponse, encoded, header_lines
from impl.node.service import NotDone, OutcomeUnknown
from impl.runtime.limits import DEFAULT_LIMITS

Handler: TypeAlias = Callable[[ChatService, Key, int, Head, bytes], Awaitable[bytes | None]]
"""Serves a request, given the caller's service, quota key and id, the head and the body. Returns the response body,
or None if the request is not in the plain form."""

LARGE_PAGE_BYTES = 64 * 1024
"""The size from which a page counts as in flight until other tasks have run, like a request to the application."""

ID_CACHE_SIZE = 1024
"""Size of the cache of parsed user and chat ids. An invalid id takes up to 16 KiB, so the cache up to 16 MiB."""

_CONSISTENCIES = {text.encode("ascii"): text for text in CONSISTENCIES}
_SEND_TARGET = re.compile(rb"/v1/chats/(?P<chat>[0-9]{1,19})/messages/(?P<txn_id>[\w.:~-]{1,128})")
_READ_TARGET = re.compile(
    rb"/v1/chats/(?P<chat>[0-9]{1,19})/messages"
    rb"(?:\?(?:after=(?P<after>[0-9]{1,18})(?:&|\Z))?"
    rb"(?:limit=(?P<limit>[0-9]{1,3})(?:&|\Z))?"
    rb"(?:consistency=(?P<consistency>%b))?)?" % b"|".join(_CONSISTENCIES)
)

_AUTHORIZATION = b"authorization"
_USER = header_formats.USER_HEADER.lower().encode("ascii")
_JSON = header_lines(encoded([("Content-Type", "application/json")]))


class _PlainMessage(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    """A message body that has only ``text``. It parses five times as fast as the full ``NewMessage`` model."""

    text: Annotated[str, msgspec.Meta(min_length=1, max_length=TEXT_MAX_CHARACTERS)]


_decode_message = msgspec.json.Decoder(_PlainMessage).decode

_ID_MASK = (1 << 8 * GENERATED_ID_BYTES) - 1


def request_ids(entropy: Random) -> Callable[[], str]:
    """Return a function that takes request ids from a randomly seeded counter, which avoids a system call per request.
    Do not use it for transaction ids, which must be unguessable."""
    counter = count(entropy.getrandbits(8 * GENERATED_ID_BYTES))
    return lambda: (next(counter) & _ID_MASK).to_bytes(GENERATED_ID_BYTES).hex()


class ParsedHeaders:
    """The request headers that the fast path needs, parsed."""

    __slots__ = (
        "is_unusual",
        "is_from_browser",
        "is_forwarded",
        "authorization",
        "user",
        "quota_key",
        "request_id",
        "if_none_match",
    )

    def __init__(self, fields: Fields) -> None:
        headers = dict(fields.headers)
        has_precondition = IF_MATCH in headers or headers.get(IF_NONE_MATCH) == ANY
        has_repeated_header = len(headers) < len(fields.headers)
        self.is_unusual = has_repeated_header or has_precondition or b"origin" in headers

        self.is_from_browser = b"sec-fetch-site" in headers
        self.is_forwarded = is_forwarded(headers)
        self.authorization = headers.get(_AUTHORIZATION)
        self.user = _parse_id(headers.get(_USER, b""))
        self.quota_key = None if self.user is None else quota_key(self.user, has_token=False)
        self.request_id = client_request_id(fields.headers)
        self.if_none_match = headers.get(IF_NONE_MATCH, b"")


class FastPath:
    """A ``FastPathHandler`` that serves ordinary ``send``, ``send_many`` and ``read`` requests without Starlette."""

    def __init__(
        self,
        service: ChatService,
        *,
        request_timeout_s: float = DEFAULT_LIMITS.request_timeout_s,
        make_id: Callable[[], str] | None = None,
        authenticator: Authenticator | None = None,
        quotas: Quotas | None = None,
    ) -> None:
        """Set up the handler. The arguments are as for ``create_app``, but ``make_id`` generates only request ids."""
        self._authenticator = authenticator or Authenticator(service, request_timeout_s=request_timeout_s)
        self._quotas = quotas or Quotas()
        self._context = Context(request_timeout_s, self._quotas)
        self._timeout_s = request_timeout_s
        self._make_id = make_id or request_ids(SystemRandom())
        self._common = CommonHeaders(service, self._make_id)
        self._service = service
        self._refuses_users = users_refused_by(service)
        operations = {operation.endpoint: operation for operation in operations_of(ChatEndpoints)}
        self._routes: dict[str, tuple[Operation, Handler]] = {
            "PUT": (operations["send"], self._send),
            "POST": (operations["send_many"], self._send_many),
            "GET": (operations["read"], self._read),
        }

    async def __call__(self, head: Head, body: bytes) -> CompleteResponse | None:
        """Serve a request and return its response, or return None to leave the request to the full application."""
        if head.method not in self._routes:
            return None
        operation, serve = self._routes[head.method]

        # Requests with identical headers can share one ``Fields`` object, so the parsed form is cached on it.
        headers = head.fields.fast_path_cache
        if type(headers) is not ParsedHeaders:
            headers = ParsedHeaders(head.fields)
            head.fields.fast_path_cache = headers
        if headers.is_unusual or len(body) > operation.body_max_bytes:
            return None
        if headers.is_from_browser and head.method != "GET":
            return None  # the application checks for a cross-site write
        if self._refuses_users(is_forwarded=headers.is_forwarded, if_empty=True):
            return None  # the application decides, and sends the error

        service: ChatService
        if headers.authorization is not None:
            caller = self._authenticator.cached(headers.authorization)
            if caller is None:
                return None  # the application looks up the token
            actor = caller.user_id
            client = caller.quota_key
            service = caller.service
        elif headers.user is not None and headers.quota_key is not None:
            actor = headers.user
            client = headers.quota_key
            service = self._service
        else:
            return None  # no caller is named, so the application sends the 401

        request_id = headers.request_id or self._make_id().encode("ascii")
        try:
            content = await serve(service, client, actor, head, body)
            if content is None:
                return None
        except (Problem, NotDone, OutcomeUnknown) as error:
            return self._problem(error_mapping.problem_of(error), request_id)
        except Exception:
            path = head.target.partition(b"?")[0].decode("ascii")
            return self._problem(error_mapping.unexpected(request_id, head.method, path), request_id)

        lines = self._common.lines(request_id)
        if operation.has_etag:
            etag = etag_of(content)
            lines += b"etag: %b\r\n" % etag
            if etag_matches(etag, headers.if_none_match):
                return CompleteResponse(304, lines, b"")
        return CompleteResponse(operation.status, _JSON + lines, content)

    def _problem(self, problem: Problem, request_id: bytes) -> CompleteResponse:
        headers = encoded([("Content-Type", header_formats.PROBLEM_MEDIA_TYPE), *problem.headers.items()])
        return CompleteResponse(
            problem.kind.status, header_lines(headers) + self._common.lines(request_id), problem.body()
        )

    # --- the handlers of the three operations ------------------------------------------------------------------------

    async def _send(self, service: ChatService, client: Key, actor: int, head: Head, content: bytes) -> bytes | None:
        """Send one message as ``ChatEndpoints.send`` does, and return the response body.

        Return None, without side effects, unless the target is well-formed and the body has only a valid ``text``.
        """
        route = _SEND_TARGET.fullmatch(head.target)
        if route is None:
            return None
        chat = _parse_id(route["chat"])
        if chat is None or _count_strings(content) != 2:  # the key "text" and its value
            return None
        try:
            text = _decode_message(content).text
        except (msgspec.MsgspecError, UnicodeDecodeError):
            return None

        command = commands.Send(actor, chat, route["txn_id"].decode("ascii"), text)
        # A short text without mentions costs one unit. That is the usual case, so it avoids a function call.
        cost = 1
        if "@" in text or len(text) >= costs.BYTES_PER_UNIT:
            cost = costs.text_cost(text)

        # Use the quota directly, because creating a ``Turn`` for each request would be too slow.
        quota = self._quotas.writes
        timeout_s = self._timeout_s
        if not quota.try_enter(client, cost, cost):
            timeout_s -= await quota.enter(client, cost, cost, self._quotas.wait_s)
        try:
            reply = await service.execute(command, timeout_s=timeout_s)
        finally:
            quota.leave(client, cost)

        if type(reply) is not Posted:
            reply = expect(command, reply, Posted)
        return schemas.sent(reply)

    async def _read(self, service: ChatService, client: Key, actor: int, head: Head, content: bytes) -> bytes | None:
        """Read a page of messages as ``ChatEndpoints.read`` does, and return the response body.

        Return None, without side effects, if the request is invalid or has parameters that the fast path does not
        handle.
        """
        route = _READ_TARGET.fullmatch(head.target)
        if route is None or content:
            return None
        chat = _parse_id(route["chat"])
        limit = int(route["limit"] or PAGE_DEFAULT_ITEMS)
        if chat is None or not 1 <= limit <= PAGE_MAX_ITEMS:
            return None

        query = commands.ReadMessages(actor, chat, int(route["after"] or 0), limit)
        consistency = _CONSISTENCIES[route["consistency"] or b"linearizable"]

        units = costs.MESSAGE_PAGE.units
        weight = 1 + costs.MESSAGE_PAGE.weight * limit // PAGE_MAX_ITEMS
        # Use the quota directly, because creating a ``Turn`` for each request would be too slow.
        quota = self._quotas.reads
        timeout_s = self._timeout_s
        if not quota.try_enter(client, units, weight):
            waited_s = await quota.enter(client, units, weight, self._quotas.wait_s)
            if waited_s >= LONG_WAIT_S and head.has_ended():
                raise quota.abandon(client, units, weight)
            timeout_s -= waited_s

        try:
            reply = await service.execute(query, timeout_s=timeout_s, consistency=consistency)
            if type(reply) is not Messages:
                reply = expect(query, reply, Messages)
            page = schemas.message_page(reply)

            # The size of the page is known only now, so it is charged as a debt that delays the client's next reads.
            if len(page) >= costs.BYTES_PER_UNIT:
                quota.rate.take(client, len(page) // costs.BYTES_PER_UNIT, on_credit=True)
                if len(page) >= LARGE_PAGE_BYTES:
                    await trio.lowlevel.checkpoint()  # lets other tasks run while this read counts as in flight
        finally:
            quota.leave(client, weight)
        return page

    async def _send_many(
        self, service: ChatService, client: Key, actor: int, head: Head, content: bytes
    ) -> bytes | None:
        """Send a batch of messages and return the response body, or None to leave the request to the application."""
        if head.target != b"/v1/messages":
            return None
        units = costs.body_cost(content)
        refusal = overload(self._service, units)  # before parsing, to keep rejections cheap
        if refusal is not None:
            raise refusal

        async with Turn(self._quotas, client, costs.WRITE, units) as turn:
            body = _parse_plain_batch(content)
            if body is None:
                turn.charge(-turn.units)  # a refund, because the application will charge the request again
                return None
            return await ChatEndpoints(service, self._context, turn).send_many(actor, body)


@lru_cache(ID_CACHE_SIZE)
def _parse_id(text: bytes) -> int | None:
    return schemas.parse_id(text.decode("latin-1"))


def _parse_plain_batch(content: bytes) -> schemas.NewMessages | None:
    """Parse the body of a batch request. Return None if it is invalid or may contain duplicate JSON keys."""
    try:
        body = schemas.NewMessages.__pydantic_validator__.validate_json(content)  # twice as fast as the public API
    except ValidationError:
        return None
    # The body has the key "messages", and three keys and three values per message. A duplicate key adds strings.
    expected_strings = 1 + 6 * len(body.messages)
    return body if _count_strings(content) == expected_strings else None


def _count_strings(body: bytes) -> int:
    """Return the number of strings in a JSON text, including keys, or -1 if the text has two backslashes in a row."""
    if b"\\" not in body:
        return body.count(b'"') // 2
    if b"\\\\" in body:
        return -1  # a quotation mark after an escaped backslash would look escaped itself
    return (body.count(b'"') - body.count(b'\\"')) // 2
