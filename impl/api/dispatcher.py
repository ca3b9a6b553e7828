"""Serves every request of the HTTP API, as the declared operations say (``telegraft.impl.api.routing``).

A request passes these steps, and the first that fails decides the response: the cross-site check, routing,
authentication, the parameters, the size of the body, the conditions, the quota, the body's content and the endpoint.

Most of that work is the same for many requests, and is done once:

- for a block of headers (``HeaderSummary``);
- for a method and a target (``Binding``);
- for a browser's origin and the URLs of the members (``cross_site.Verdict``).

Each is a function of its key alone, so none has to be invalidated. Who a token belongs to is asked for every request.
"""

import codecs
from collections.abc import Callable, Collection
from functools import lru_cache, partial
from typing import Any, Final, cast
from urllib.parse import unquote

from telegraft.impl.api import costs, cross_site, error_mapping, openapi
from telegraft.impl.api.auth import loopback_guard
from telegraft.impl.api.auth.sessions import Authenticator, Caller
from telegraft.impl.api.binding import Binding, Bindings
from telegraft.impl.api.body_headers import require_plain_bytes, require_whole_body
from telegraft.impl.api.common_headers import CACHING_LINES, CommonHeaders, client_request_id
from telegraft.impl.api.endpoints.base import Context
from telegraft.impl.api.endpoints.webhooks import WEBHOOK_ALIAS, webhook_token
from telegraft.impl.api.parameters import client_address, socket_authorization
from telegraft.impl.api.quotas import Turn
from telegraft.impl.api.rate_limiter import Key
from telegraft.impl.api.request import HeaderSummary, Request
from telegraft.impl.api.request_body import BodyStream, parse_body, read_body, require_no_body
from telegraft.impl.api.router import Resource
from telegraft.impl.api.routing import Operation
from telegraft.impl.api.schemas import parse_id
from telegraft.impl.chat.commands import CHUNK_BYTES
from telegraft.impl.chat.service import ChatService, leadership_of, login_requirement_of, overload
from telegraft.impl.http import problems
from telegraft.impl.http.application import (
    Application,
    ASGIApp,
    Channel,
    Disconnected,
    Message,
    Receive,
    Response,
    Scope,
    Send,
)
from telegraft.impl.http.etags import check_write_conditions, etag_in_steps, etag_of, is_not_modified
from telegraft.impl.http.header_formats import PROBLEM_MEDIA_TYPE
from telegraft.impl.http.parser import Head, Malformed
from telegraft.impl.http.problems import Problem
from telegraft.impl.http.redaction import redacted_target
from telegraft.impl.http.responses import CompleteResponse, encoded, header_lines
from telegraft.impl.node.service import detached
from telegraft.impl.runtime.byte_limit import STEP_BYTES
from telegraft.impl.runtime.event_loop import next_turn
from telegraft.impl.ui.web import static_files

ROUTES: Final = Resource(openapi.OPERATIONS)

VERDICT_CACHE_SIZE: Final = 64
"""The number of origins whose verdicts are cached. Each can be as long as a request's head."""

LARGE_READ_UNITS: Final = 128
"""The cost from which a read lets other tasks run even if it has probably waited for the leader."""

_PREFLIGHT_LINES: Final = header_lines(encoded(cross_site.PREFLIGHT)) + CACHING_LINES


class RequestDispatcher(Application):
    """The HTTP API of one node. See ``telegraft.impl.api.app.create_app``."""

    def __init__(
        self,
        service: ChatService,
        context: Context,
        authenticator: Authenticator,
        *,
        make_txn_id: Callable[[], str],
        make_request_id: Callable[[], bytes],
        allowed_origins: Collection[str],
        proxies: Collection[str],
    ) -> None:
        self._service = service
        self._context = context
        self._authenticator = authenticator
        self._make_txn_id = make_txn_id
        self._make_request_id = make_request_id
        self._proxies = frozenset(proxies)

        self._leadership = leadership_of(service)
        self._requires_login = login_requirement_of(service)
        self._common = CommonHeaders(service)
        self._bindings = Bindings(ROUTES)
        self._verdict = lru_cache(VERDICT_CACHE_SIZE)(partial(cross_site.verdict, allowed_origins))

    async def respond(self, head: Head, channel: Channel) -> CompleteResponse | ASGIApp:
        """Check where a request comes from, route it, and add the common headers to its response."""
        summary = head.fields.summary
        if summary is None:
            summary = HeaderSummary(head.fields.headers)
            head.fields.summary = summary
        path = unquote(head.path) if "%" in head.path else head.path
        if "://" in path:
            path, summary = _in_origin_form(path, head)
        request_id = (summary.has_request_id and client_request_id(head.headers)) or self._make_request_id()

        verdict = cross_site.NO_BROWSER
        response: CompleteResponse | Response
        try:
            if summary.site is not None:
                verdict = self._verdict(summary.site, self._leadership().urls)
                if verdict.refusal and cross_site.changes_state(head.method, path):
                    raise Problem(problems.FOREIGN_PAGE, verdict.refusal)

            binding = self._bindings.find(head.method, path, head.query)
            if binding is None and (alias := WEBHOOK_ALIAS.fullmatch(path)):
                binding = self._bindings.find(head.method, f"/v1/webhooks/{alias['token']}", head.query)
            if binding is None:
                response = await self._without_operation(head, path, verdict)
            else:
                response = await self._serve(binding, head, channel, summary, path[binding.tail_start :])
        except Disconnected, Malformed:
            raise
        except Exception as error:
            response = _problem_response(_problem_of(error, request_id, head.method, path))

        if isinstance(response, CompleteResponse):
            response.headers = self._common.lines(response.headers, request_id, verdict.cors_lines)
            return response
        return partial(self._stream, response, request_id, verdict, path)

    async def _serve(
        self, binding: Binding, head: Head, channel: Channel, summary: HeaderSummary, tail: str
    ) -> CompleteResponse | Response:
        """Authenticate, validate and admit a request, and call its endpoint. Raises ``error_mapping.ApiError``."""
        operation = binding.operation
        caller = None
        if not operation.is_public:
            if summary.is_forwarded and not self._requires_login():
                await loopback_guard.check(self._service, self._context.request_timeout_s)
            if operation.has_special_access:
                caller = await self._authorize(binding, head, summary)
            elif tokens := summary.authorization:
                caller = self._authenticator.cached(tokens) or await self._authenticator.authenticate(tokens)

        if binding.query_error:
            raise Problem(problems.UNKNOWN_PARAMETER, binding.query_error)
        content = channel.content
        body_kind = operation.body_kind
        is_streamed = False
        if body_kind == "none" and content != b"":
            await require_no_body(head, channel)
            content = b""
        elif body_kind in ("raw", "stream"):
            _check_file_headers(binding, head, tail)
            is_streamed = body_kind == "stream" or (head.length or 0) > operation.body_max_bytes
        elif summary.may_be_partial and body_kind == "json":
            require_whole_body(head)

        request = Request(head, channel, summary, caller, tail, binding.query, self._proxies, self._make_txn_id)
        arguments = binding.arguments.copy()
        for index, read in binding.readers:
            arguments[index] = read(request)

        if is_streamed:
            arguments.append(BodyStream(head, channel, operation.body_timeout_s))
            content = b""
        elif content is None or len(content) > operation.body_max_bytes:
            content = await read_body(
                head, channel, operation.body_max_bytes, operation.body_timeout_s, operation.too_large_advice
            )
        if summary.has_conditions and _check_conditions(operation, head):
            return CompleteResponse(304, operation.caching_lines, b"")

        units = len(content) // costs.BYTES_PER_UNIT
        if operation.is_batch:
            units = self._batch_units(content)
        context = self._context
        client = _client_of(operation, request)
        turn = context.quotas.turn(client, binding.cost, units, operation.max_wait_s, channel.has_ended)
        if not turn.try_enter():
            await turn.enter()

        # Parsing the body can be expensive, so it counts as work in flight too.
        try:
            if operation.takes_bytes and not is_streamed:
                arguments.append(content)
            elif operation.request is not None:
                content = content.removeprefix(codecs.BOM_UTF8)  # as RFC 8259, section 8.1, allows
                arguments.append(parse_body(head, content, operation.request))
            service = self._service if caller is None else caller.service
            endpoints = operation.group(service, context, turn, context.request_timeout_s - turn.waited_s)
            call = operation.function(endpoints, *arguments)
            del request, arguments  # freeing them is cheaper now, while they are in the CPU cache
            result = await call
            if type(result) is not bytes and not isinstance(result, Response):
                result = result.__pydantic_serializer__.to_json(result)
            if not binding.cost.is_write and _charge_read(turn, binding, result):
                await next_turn()
        except Problem:
            await next_turn()  # as for a read that has not waited
            raise
        finally:
            turn.release()

        if not isinstance(result, bytes):
            return cast("Response", result)
        if operation.has_etag:
            etag = etag_of(result) if len(result) <= STEP_BYTES else await etag_in_steps(result)
            return _tagged_response(operation, head, summary, result, etag)
        return CompleteResponse(operation.status, operation.header_lines, result)

    async def _authorize(self, binding: Binding, head: Head, summary: HeaderSummary) -> Caller | None:
        """Return the caller of a webhook, a WebSocket or an operator's request, if it has a token."""
        operation = binding.operation
        if operation.is_webhook:
            return await self._authenticator.authenticate_webhook(webhook_token(binding.path["token"], head))

        tokens = summary.authorization
        if operation.is_socket:
            tokens = socket_authorization(head) or tokens
        caller = await self._authenticator.authenticate(tokens) if tokens else None
        if operation.admin_only:
            await self._authenticator.check_operator(caller, operation.permission, changes=operation.method != "GET")
        return caller

    def _batch_units(self, content: bytes) -> int:
        """Estimate the cost of a batch. Raises ``NotDone`` if the node has no room, which saves parsing it."""
        units = costs.body_cost(content)
        refusal = overload(self._service, units)
        if refusal is not None:
            raise detached(refusal)
        return units

    async def _without_operation(
        self, head: Head, path: str, verdict: cross_site.Verdict
    ) -> CompleteResponse | Response:
        """Answer a CORS preflight, or serve a file of the web UI. Raises ``Problem`` (404 or 405) for anything else."""
        if head.method == "OPTIONS" and verdict.cors_headers and head.values_of("Access-Control-Request-Method"):
            return CompleteResponse(204, _PREFLIGHT_LINES, b"")

        methods = ROUTES.find(path).allowed_methods
        if static_files.exists(path):
            methods = ["GET", "HEAD"]
            if head.method in methods:
                await self._context.preloader.load(static_files.modules)
                return static_files.response(path, head.query, head.headers, self._leadership().urls)

        shown = redacted_target(path)[:200]
        if not methods:
            raise Problem(problems.NOT_FOUND, f"No endpoint at {shown!r}: {openapi.PATH} lists all endpoints.")
        allowed = ", ".join(methods)
        detail = f"{shown} does not support {head.method[:32]}; allowed methods: {allowed}."
        raise Problem(problems.METHOD_NOT_ALLOWED, detail, headers={"Allow": allowed})

    async def _stream(
        self,
        response: Response,
        request_id: bytes,
        verdict: cross_site.Verdict,
        path: str,
        scope: Scope,
        receive: Receive,
        send: Send,
    ) -> None:
        """Let a response send itself, with the common headers. Until it starts, it can still fail with a problem."""
        has_started = False

        async def send_with_headers(message: Message) -> None:
            nonlocal has_started
            if message["type"] == "http.response.start":
                message["headers"] = [*self._common.extend(message["headers"], request_id), *verdict.cors_headers]
                has_started = True
            await send(message)

        try:
            await response(scope, receive, send_with_headers)
        except Exception as error:
            if has_started:  # the server aborts a response that is left unfinished
                error_mapping.unexpected(request_id, scope["method"], path)
                return
            refusal = _asgi_response(_problem_of(error, request_id, scope["method"], path))
            await refusal(scope, receive, send_with_headers)


def _in_origin_form(path: str, head: Head) -> tuple[str, HeaderSummary]:
    """Treat a request for ``http://host/path`` as one for ``/path`` with that ``Host`` (RFC 9112, section 3.2.2)."""
    scheme, _, target = path.partition("://")
    if scheme.lower() not in ("http", "https"):
        return path, head.fields.summary

    host, _, path = target.partition("/")
    others = [(name, value) for name, value in head.headers if name != b"host"]
    return f"/{path}", HeaderSummary([(b"host", host.encode("ascii", "replace")), *others])


def _check_file_headers(binding: Binding, head: Head, tail: str) -> None:
    """Check the headers of a file or a chunk, whose path ends in its name or number. Raises ``Problem`` (400)."""
    if binding.operation.body_kind == "stream":
        require_whole_body(head)
        require_plain_bytes(head, file_name=tail)
    else:
        require_whole_body(head, chunk_start=(parse_id(tail) or 0) * CHUNK_BYTES)
        require_plain_bytes(head)


def _check_conditions(operation: Operation, head: Head) -> bool:
    """Evaluate the conditions that need no ``ETag``. Return whether to respond with 304. Raises ``Problem`` (412)."""
    if operation.method == "GET":
        return not operation.has_etag and is_not_modified(head.headers, None)
    check_write_conditions(head.headers, creates=(operation.method, operation.status) == ("PUT", 201))
    return False


def _client_of(operation: Operation, request: Request) -> Key:
    """Return the key of the quota that a request is charged to: its session's, its user's or its address's."""
    caller = request.caller
    if caller is not None:
        if operation.cost.per_session and not caller.scope:
            return f"session {caller.service.session_id}"
        return caller.quota_key

    if operation.takes_user and request.summary.quota_key is not None:
        return request.summary.quota_key
    return client_address(request)


def _charge_read(turn: Turn, binding: Binding, result: Any) -> bool:
    """Charge a read for the size of its response, and return whether other tasks should run before its turn ends.

    Requests that never wait never overlap, so costly ones would otherwise escape the limit on work in flight.
    """
    if type(result) is bytes and len(result) >= costs.BYTES_PER_UNIT:
        turn.charge(costs.response_cost(result, binding.cost))
    return turn.units >= (costs.LIST.units if binding.is_local else LARGE_READ_UNITS)


def _tagged_response(
    operation: Operation, head: Head, summary: HeaderSummary, body: bytes, etag: bytes
) -> CompleteResponse:
    if summary.has_conditions and is_not_modified(head.headers, etag):
        return CompleteResponse(304, b"%betag: %b\r\n" % (operation.caching_lines, etag), b"")
    return CompleteResponse(operation.status, b"%betag: %b\r\n" % (operation.header_lines, etag), body)


def _problem_of(error: Exception, request_id: bytes, method: str, path: str) -> Problem:
    """Convert the exception being handled. An unexpected one is logged, and its traceback is not sent."""
    if not isinstance(error, error_mapping.ApiError):
        return error_mapping.unexpected(request_id, method, path)
    problem = error_mapping.problem_of(error, is_cluster_change=path.startswith("/v1/cluster"))
    return error_mapping.for_webhook(problem) if path.startswith("/v1/webhooks/") else problem


def _headers_of(problem: Problem) -> dict[str, str]:
    return {"Content-Type": PROBLEM_MEDIA_TYPE, **problem.headers}


def _asgi_response(problem: Problem) -> Response:
    return Response(problem.kind.status, _headers_of(problem), problem.body())


def _problem_response(problem: Problem) -> CompleteResponse | Response:
    headers = _headers_of(problem)
    if "Connection" in headers or "Upgrade" in headers:  # the server has to act on these
        return _asgi_response(problem)
    return CompleteResponse(problem.kind.status, header_lines(encoded(headers.items())) + CACHING_LINES, problem.body())
