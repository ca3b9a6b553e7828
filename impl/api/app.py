"""The HTTP API as one ASGI application over a chat service.

Theory of operation
-------------------
``create_app`` builds a Starlette application from the functions that declare operations (``impl.api.routing``). The
middleware ``Edge`` around the router sees every request and every response. Between the two, exception handlers turn
the exceptions of endpoints into problems.

The application knows the cluster only through the protocols ``ChatService`` and ``ClusterService``. Several servers can
serve one application, and a test can call it without a server.
"""

from __future__ import annotations

import os
import re
from collections.abc import Awaitable, Callable, Collection

from pydantic import BaseModel
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from impl.api import error_mapping, openapi
from impl.api.auth import loopback_guard
from impl.api.auth.identity import CALLER
from impl.api.auth.sessions import Caller, Callers
from impl.api.endpoints.accounts import AccountEndpoints, Guards
from impl.api.endpoints.chats import Endpoints
from impl.api.endpoints.cluster import ClusterEndpoints
from impl.api.endpoints.node import NodeEndpoints
from impl.api.endpoints.plugin import CustomEndpoints
from impl.api.endpoints.subscriptions import FeedEndpoints
from impl.api.endpoints.user_views import PersonalEndpoints
from impl.api.middleware import Edge, urls_of
from impl.api.parameters import only_parameters
from impl.api.rate_limiter import Attempts, writes_of_users
from impl.api.request_body import no_body, parse_body
from impl.api.routing import Operation
from impl.chat.service import ChatService
from impl.http import problems
from impl.http.etags import IF_NONE_MATCH, etag_of, is_known
from impl.http.limits import MADE_ID_BYTES, REQUEST_TIMEOUT_S
from impl.http.problems import Problem
from impl.node.service import ClusterService, NotDone, OutcomeUnknown
from impl.ui.web import static_files as page

Endpoint = Callable[[Request], Awaitable[Response]]


def make_random_id() -> str:
    return os.urandom(MADE_ID_BYTES).hex()


def create_app(
    service: ChatService,
    *,
    cluster: ClusterService | None = None,
    metrics: Callable[[], bytes] | None = None,
    request_timeout_s: float = REQUEST_TIMEOUT_S,
    make_id: Callable[[], str] = make_random_id,
    allowed_origins: Collection[str] = (),
    callers: Callers | None = None,
    writes: Attempts | None = None,
    proxies: Collection[str] = (),
) -> Starlette:
    """The application.

    Without ``cluster`` or ``metrics`` (the text that Prometheus reads) their paths answer 404. ``request_timeout_s`` is
    the time that the service has to answer one command. ``make_id`` makes the ids of requests and transactions that
    come without one; tests and simulations give a deterministic one. Pages of ``allowed_origins``, written as browsers
    write origins, may write, as the node's own pages may. ``callers`` and ``writes``, those of each user, are
    shared with the quick way; without ``writes`` there is no limit for them. ``proxies`` are the addresses of servers
    that may name the client in ``X-Forwarded-For``.
    """
    guards = Guards.new()
    writes = writes or writes_of_users(0)
    feed = getattr(service, "feed", None)
    callers = callers or Callers(service, request_timeout_s=request_timeout_s)
    others = (
        ClusterEndpoints(cluster, request_timeout_s=request_timeout_s),
        NodeEndpoints(service, metrics),
        openapi.Description(),
    )

    def rooms(caller: Caller | None) -> tuple[object, ...]:
        """The objects with all operations, for a caller with a token or for any other caller."""
        asked = service if caller is None else caller.service
        endpoints = Endpoints(asked, request_timeout_s=request_timeout_s, make_id=make_id, writes=writes)
        return (
            endpoints,
            AccountEndpoints(asked, guards, request_timeout_s=request_timeout_s, make_id=make_id),
            PersonalEndpoints(asked, request_timeout_s=request_timeout_s, writes=writes),
            CustomEndpoints(asked, request_timeout_s=request_timeout_s, make_id=make_id, writes=writes),
            FeedEndpoints(feed, 0 if caller is None else caller.service.session_id, endpoints),
            *others,
        )

    by_path: dict[str, dict[str, Endpoint]] = {}
    for operation in openapi.OPERATIONS:
        by_path.setdefault(operation.path, {})[operation.method] = _endpoint(operation, service, callers, rooms)

    app = Starlette(
        routes=[
            *(ExactRoute(path, _by_method(methods), methods=list(methods)) for path, methods in by_path.items()),
            *page.routes(lambda: urls_of(service)),
        ],
        middleware=[Middleware(Edge, service=service, make_id=make_id, allowed_origins=allowed_origins)],
        exception_handlers={
            Problem: _answer_problem,
            NotDone: _answer_problem,
            OutcomeUnknown: _answer_problem,
            HTTPException: _answer_http_exception,
            Exception: _answer_error_of_the_edge,
        },
    )
    app.state.proxies = frozenset(proxies)
    app.router.redirect_slashes = False  # a redirected write loses its body in many clients: 404 is plainer
    return app


class ExactRoute(Route):
    """A route that matches a path as a whole. Starlette's own routes ignore a line break at the end of a path, and a
    parameter of several segments ends at a line break: ``/messages/t%0A`` would be the transaction ``t``."""

    def __init__(self, path: str, endpoint: Endpoint, *, methods: list[str]) -> None:
        super().__init__(path, endpoint, methods=methods)
        self.path_regex = re.compile(self.path_regex.pattern.removesuffix("$") + r"\Z", re.DOTALL)


def _by_method(methods: dict[str, Endpoint]) -> Endpoint:
    async def dispatch(request: Request) -> Response:
        method = "GET" if request.method == "HEAD" else request.method
        return await methods[method](request)

    return dispatch


def _endpoint(
    operation: Operation,
    service: ChatService,
    callers: Callers,
    rooms: Callable[[Caller | None], tuple[object, ...]],
) -> Endpoint:
    """The endpoint of an operation: identifies the caller, reads the parts of the request that the operation takes,
    refuses any others, and encodes the answer."""

    def function(caller: Caller | None) -> Callable[..., Awaitable[BaseModel | bytes | Response]]:
        room = next(room for room in rooms(caller) if hasattr(room, operation.endpoint))
        found: Callable[..., Awaitable[BaseModel | bytes | Response]] = getattr(room, operation.endpoint)
        return found

    for_anybody = function(None)

    async def respond(request: Request) -> Response:
        if not operation.is_public:
            loopback_guard.check(service, [name for name, _ in request.scope["headers"]])
        authorization = _values(request, b"authorization")
        caller = await callers.find(authorization) if authorization and not operation.is_public else None
        if caller is not None:
            request.scope[CALLER] = caller.user_id
        if operation.of_operators:
            await callers.check_operator(caller, changes=operation.method != "GET")
        only_parameters(request, operation.query_names)
        if operation.request is None:
            await no_body(request)
        taken = {name: part.read(request) for name, part in operation.parts.items()}
        if operation.request is not None:
            taken["body"] = await parse_body(request, operation.request, operation.body_max_bytes)
        answer = await (for_anybody if caller is None else function(caller))(**taken)
        if isinstance(answer, Response):
            return answer
        encoded = answer if isinstance(answer, bytes) else answer.model_dump_json().encode()
        headers = {"Cache-Control": operation.cache_control}
        if operation.has_etag:
            etag = etag_of(encoded)
            headers["ETag"] = etag.decode("ascii")
            if is_known(etag, b",".join(_values(request, IF_NONE_MATCH))):
                return Response(status_code=304, headers=headers)
        return Response(encoded, status_code=operation.status, headers=headers, media_type=operation.media_type)

    return respond


def _values(request: Request, name: bytes) -> list[bytes]:
    """The values of a header; ``name`` is in lower case."""
    return [value for named, value in request.scope["headers"] if named == name]


# --- what endpoints raise ----------------------------------------------------------------------------------------


async def _answer_problem(request: Request, error: Exception) -> Response:
    assert isinstance(error, error_mapping.Refusal)
    about_the_group = request.url.path.startswith("/v1/cluster")
    return error_mapping.problem_of(error, about_the_group=about_the_group).response()


async def _answer_http_exception(request: Request, error: Exception) -> Response:
    """Answer an exception of the router: 404 for a path and 405 for a method that is not in the table."""
    assert isinstance(error, HTTPException)
    path = request.scope["path"][:200]
    if error.status_code == 405:
        allowed = ", ".join(sorted((error.headers or {}).get("Allow", "").split(", ")))
        detail = f"{path} does not know {request.method[:32]}; it knows {allowed}."
        return Problem(problems.METHOD_NOT_ALLOWED, detail, headers={"Allow": allowed}).response()
    detail = f"Nothing is at {path!r}: {openapi.PATH} describes what there is."
    return Problem(problems.NOT_FOUND, detail).response()


async def _answer_error_of_the_edge(request: Request, error: Exception) -> Response:
    """Answer an error in ``Edge``, which itself answers all others, with the common headers. The server logs the
    error."""
    problem = Problem(problems.INTERNAL, "This is a bug of the node; its log says more.", headers=problems.NO_CACHE)
    return problem.response()
