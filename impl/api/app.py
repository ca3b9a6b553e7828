"""Builds the HTTP API as a Starlette application from the declared operations (``impl.api.routing``).

The application depends only on the ``ChatService`` and ``ClusterService`` protocols. Several servers can share one
application, and tests can call it without a server.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Collection

import trio
from pydantic import BaseModel
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from impl.api import costs, error_mapping, openapi, schemas
from impl.api.auth import loopback_guard
from impl.api.auth.sessions import Authenticator, Caller
from impl.api.endpoints.base import Context, EndpointGroup
from impl.api.middleware import ApiMiddleware, urls_of
from impl.api.parameters import CALLER, check_query_names, client_address, socket_authorization
from impl.api.quotas import Quotas, Turn, quota_key
from impl.api.rate_limiter import Key
from impl.api.request_body import parse_body, read_body, require_no_body
from impl.api.routing import Operation, operations_of
from impl.chat.service import ChatService
from impl.http import problems
from impl.http.asgi import HAS_ENDED
from impl.http.etags import check_write_conditions, etag_of, is_not_modified
from impl.http.header_formats import USER_HEADER
from impl.http.limits import GENERATED_ID_BYTES
from impl.http.problems import Problem
from impl.http.redaction import redacted_target
from impl.node.environment import Environment
from impl.node.service import ClusterService, NotDone, OutcomeUnknown
from impl.runtime.limits import DEFAULT_LIMITS
from impl.ui.web import static_files

Endpoint = Callable[[Request], Awaitable[Response]]


def create_app(
    service: ChatService,
    *,
    cluster: ClusterService | None = None,
    metrics: Callable[[], bytes] | None = None,
    request_timeout_s: float = DEFAULT_LIMITS.request_timeout_s,
    make_id: Callable[[], str] | None = None,
    allowed_origins: Collection[str] = (),
    authenticator: Authenticator | None = None,
    quotas: Quotas | None = None,
    proxies: Collection[str] = (),
    environment: Environment | None = None,
) -> Starlette:
    """Create the ASGI application.

    Without ``cluster`` or ``metrics`` (Prometheus text), their paths return 404. ``request_timeout_s`` is the timeout
    per command. ``make_id`` generates missing request and transaction ids; the default is random.
    ``allowed_origins`` lists additional browser origins that may write. The token cache ``authenticator`` and the
    ``quotas`` (default: no rate limits) are shared with the fast path. ``proxies`` lists the addresses and CIDR ranges
    whose ``X-Forwarded-For`` header is trusted. ``environment`` provides entropy and the thread for password hashes.
    """
    environment = environment or Environment()
    make_id = make_id or (lambda: environment.entropy.randbytes(GENERATED_ID_BYTES).hex())
    subscriptions = getattr(service, "subscriptions", None)
    quotas = quotas or Quotas(0, environment.limits)
    supports = getattr(service, "supports_schema", Context.supports_schema)
    context = Context(
        request_timeout_s,
        quotas,
        cluster,
        metrics,
        subscriptions,
        environment,
        supports_schema=supports,
        cluster_time_ms=getattr(service, "cluster_time_ms", None),
    )
    authenticator = authenticator or Authenticator(service, request_timeout_s=request_timeout_s)

    by_path: dict[str, dict[str, Endpoint]] = {}
    for group in openapi.ENDPOINT_GROUPS:
        for operation in operations_of(group):
            endpoint = _OperationHandler(group, operation, service, context, authenticator).respond
            by_path.setdefault(operation.path, {})[operation.method] = endpoint

    app = Starlette(
        routes=[
            *(ExactRoute(path, methods) for path, methods in by_path.items()),
            *static_files.routes(lambda: urls_of(service)),
        ],
        middleware=[Middleware(ApiMiddleware, service=service, make_id=make_id, allowed_origins=allowed_origins)],
        exception_handlers={
            Problem: _handle_problem,
            NotDone: _handle_problem,
            OutcomeUnknown: _handle_problem,
            HTTPException: _handle_http_exception,
            Exception: _handle_middleware_error,
        },
    )
    app.state.make_id = make_id
    app.state.proxies = frozenset(proxies)
    app.router.redirect_slashes = False  # many clients drop the body of a redirected write
    return app


class ExactRoute(Route):
    """A route that must match the entire path. Starlette ignores a trailing newline and ends a multi-segment parameter
    at a newline, so ``/messages/t%0A`` would name the transaction ``t``."""

    def __init__(self, path: str, by_method: dict[str, Endpoint]) -> None:
        async def dispatch(request: Request) -> Response:
            method = "GET" if request.method == "HEAD" else request.method
            return await by_method[method](request)

        super().__init__(path, dispatch, methods=list(by_method))
        self.path_regex = re.compile(self.path_regex.pattern.removesuffix("$") + r"\Z", re.DOTALL)


class _OperationHandler:
    """Serves one operation: authenticates, validates and admits a request, and encodes the response."""

    def __init__(
        self,
        group: type[EndpointGroup],
        operation: Operation,
        service: ChatService,
        context: Context,
        authenticator: Authenticator,
    ) -> None:
        self._group = group
        self._operation = operation
        self._method: Callable[..., Awaitable[BaseModel | bytes | Response]] = operation.function
        self._service = service
        self._context = context
        self._authenticator = authenticator
        self._takes_user = any(parameter["name"] == USER_HEADER for parameter in operation.parameters)

    async def respond(self, request: Request) -> Response:
        """Authorize and validate a request, call its endpoint, and return the response. Raises ``Problem``."""
        operation = self._operation
        caller = await self._authorize(request)

        check_query_names(request, operation.query_names)
        if operation.request is None:
            await require_no_body(request)
        arguments = {name: parameter.read(request) for name, parameter in operation.arguments.items()}
        body = b""
        if operation.request is not None:
            body = await read_body(request, operation.body_max_bytes)

        headers = {"Cache-Control": operation.cache_control}
        if operation.method != "GET":
            creates = (operation.method, operation.status) == ("PUT", 201)
            check_write_conditions(request.scope["headers"], creates=creates)
        elif not operation.has_etag and is_not_modified(request.scope["headers"], None):
            return Response(status_code=304, headers=headers)

        result = await self._execute(request, caller, arguments, body)
        if isinstance(result, Response):
            return result

        if operation.has_etag:
            etag = etag_of(result)
            headers["ETag"] = etag.decode("ascii")
            if is_not_modified(request.scope["headers"], etag):
                return Response(status_code=304, headers=headers)
        return Response(result, status_code=operation.status, headers=headers, media_type=operation.media_type)

    async def _authorize(self, request: Request) -> Caller | None:
        """Return the caller that the request's token names, if any. Raises ``Problem`` if it is not allowed."""
        operation = self._operation
        if not operation.is_public:
            names = [name for name, _ in request.scope["headers"]]
            timeout_s = self._context.request_timeout_s
            await loopback_guard.check(self._service, names, timeout_s, is_operation=operation.admin_only)

        caller = None
        if operation.is_webhook:
            caller = await self._authenticator.authenticate_webhook(request.path_params["token"])
        elif not operation.is_public:
            authorization = socket_authorization(request) or _values(request, b"authorization")
            if authorization:
                caller = await self._authenticator.authenticate(authorization)
        if caller is not None:
            request.scope[CALLER] = caller

        if operation.admin_only:
            await self._authenticator.check_operator(caller, changes=operation.method != "GET")
        return caller

    async def _execute(
        self, request: Request, caller: Caller | None, arguments: dict[str, object], body: bytes
    ) -> bytes | Response:
        """Call the endpoint within the client's quota. That includes parsing the body, which can be expensive."""
        operation = self._operation
        context = self._context
        service = self._service if caller is None else caller.service
        client = self._client_of(request, caller)
        has_ended = request.scope.get("extensions", {}).get(HAS_ENDED, lambda: False)

        async with Turn(context.quotas, client, operation.cost, costs.body_cost(body), has_ended=has_ended) as turn:
            try:
                if operation.request is not None:
                    arguments["body"] = parse_body(request, operation.to_json(body), operation.request)
                result = await self._method(self._group(service, context, turn), **arguments)
                if isinstance(result, Response):
                    return result

                if not isinstance(result, bytes):
                    result = result.model_dump_json().encode()
                if not operation.cost.is_write:
                    turn.charge(costs.response_cost(result, operation.cost))
                return result
            finally:
                # Let other tasks run before leaving the quota. Otherwise requests that never block would never overlap,
                # and would escape the limit on work in flight.
                await trio.lowlevel.cancel_shielded_checkpoint()

    def _client_of(self, request: Request, caller: Caller | None) -> Key:
        """Return the key of the quota that a request is charged to: its session's, its user's or its address's."""
        if caller is not None:
            if self._operation.cost.per_session and not caller.scope:
                return f"session {caller.service.session_id}"
            return caller.quota_key

        if self._takes_user:
            user_id = schemas.parse_id(request.headers.get(USER_HEADER, ""))
            if user_id is not None:
                return quota_key(user_id, has_token=False)
        return client_address(request)


def _values(request: Request, name: bytes) -> list[bytes]:
    """Return all values of the header with this lowercase name."""
    return [value for key, value in request.scope["headers"] if key == name]


# --- exception handlers ----------------------------------------------------------------------------------------------


async def _handle_problem(request: Request, error: Exception) -> Response:
    assert isinstance(error, error_mapping.ApiError)
    is_cluster_change = request.scope["path"].startswith("/v1/cluster")
    problem = error_mapping.problem_of(error, is_cluster_change=is_cluster_change)
    if request.scope["path"].startswith("/v1/webhooks/"):
        problem = error_mapping.for_webhook(problem)
    return problem.response()


async def _handle_http_exception(request: Request, error: Exception) -> Response:
    """Convert a router exception to an error response: 404 for an unknown path, 405 for an unsupported method."""
    assert isinstance(error, HTTPException)
    path = redacted_target(request.scope["path"])[:200]
    if error.status_code == 405:
        allowed = ", ".join(sorted((error.headers or {}).get("Allow", "").split(", ")))
        detail = f"{path} does not support {request.method[:32]}; allowed methods: {allowed}."
        return Problem(problems.METHOD_NOT_ALLOWED, detail, headers={"Allow": allowed}).response()
    detail = f"No endpoint at {path!r}: {openapi.PATH} lists all endpoints."
    return Problem(problems.NOT_FOUND, detail).response()


async def _handle_middleware_error(request: Request, error: Exception) -> Response:
    """Return 500 for an exception raised by the error-handling middleware itself. The server logs the exception."""
    return Problem(problems.INTERNAL, problems.INTERNAL_DETAIL, headers=problems.NO_CACHE).response()
