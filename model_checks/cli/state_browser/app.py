"""The state browser's ASGI application and its loopback server.

The server is stateless and accepts only GET and HEAD. Binding to loopback keeps other machines out, but not other pages
in the user's browser: against DNS rebinding, ``SecurityMiddleware`` accepts only loopback Host headers. The content
security policy forbids inline scripts, in case any text was not escaped.
"""

from collections.abc import Awaitable, Callable
from functools import partial

import structlog
import trio
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from linearizability.shared_output import html_document
from telegraft.impl.http.server import AddressInUse, serve
from telegraft.impl.runtime.sockets.port_conflicts import holder
from telegraft.model_checks.cli.state_browser import page
from telegraft.model_checks.cli.state_browser.path_replay import InvalidPath, StateBrowser, parse_choices, state_digest
from telegraft.model_checks.counterexamples import page as trace_page
from telegraft.model_checks.counterexamples.annotated_trace import build_trace
from telegraft.model_checks.counterexamples.path_file import dumps
from telegraft.model_checks.explorer.result import Path

log = structlog.get_logger("telegraft.explore")

HOST = "127.0.0.1"

LOOPBACK_NAMES = frozenset({"127.0.0.1", "localhost", "[::1]"})

POLICY = (
    "default-src 'none'; style-src 'self'; script-src 'self'; form-action 'self'; base-uri 'none'; "
    "frame-ancestors 'none'"
)

HEADERS = {
    "content-security-policy": POLICY,
    "x-content-type-options": "nosniff",
    "referrer-policy": "no-referrer",
    "cross-origin-opener-policy": "same-origin",
    "cross-origin-resource-policy": "same-origin",
    "cache-control": "no-store",
}


def create_app(browser: StateBrowser) -> Starlette:
    """Return the application for one model."""

    async def explore(request: Request) -> Response:
        if "path" not in request.query_params and len(browser.initial) > 1:
            return html(page.render_initial_states(browser))
        choices, path = requested_path(request)
        text = request.query_params.get("why", "").strip()
        return html(page.render(browser, choices, browser.query(path, text) if text else None))

    def requested_path(request: Request) -> tuple[list[int], Path]:
        choices = parse_choices(request.query_params.get("path", "") or "0")
        path = browser.path(choices)
        expected = request.query_params.get("at")
        if expected is not None and expected != state_digest(path.states[-1]):
            raise InvalidPath(
                "the specification has changed since this link was made, and the path leads elsewhere now"
            )
        return choices, path

    async def as_trace(request: Request) -> Response:
        _, path = requested_path(request)
        model = browser.model
        trace = build_trace(model.specification, model.constants, path, model.profile)
        response = html(trace_page.render(trace, dumps(model, path)))
        policy = html_document.policy(trace_page.script())
        response.headers["content-security-policy"] = f"{policy}; frame-ancestors 'none'"
        return response

    async def as_file(request: Request) -> Response:
        _, path = requested_path(request)
        return Response(
            dumps(browser.model, path),
            media_type="application/json",
            headers={"content-disposition": 'attachment; filename="path.json"'},
        )

    return Starlette(
        routes=[
            Route("/", explore),
            Route("/story.html", as_trace),
            Route("/path.json", as_file),
            Route("/story.css", asset(trace_page.style, "text/css")),
            Route("/explore.css", asset(lambda: html_document.asset("explore.css", __package__), "text/css")),
            Route("/explore.js", asset(lambda: html_document.asset("explore.js", __package__), "text/javascript")),
        ],
        middleware=[Middleware(SecurityMiddleware)],
        exception_handlers={InvalidPath: invalid_path, HTTPException: http_error},
    )


def html(text: str, status: int = 200) -> Response:
    # Characters that UTF-8 cannot encode are escaped earlier; "replace" avoids an exception if one was missed.
    return Response(text.encode("utf-8", "replace"), status, media_type="text/html")


def asset(text: Callable[[], str], media_type: str) -> Callable[[Request], Awaitable[Response]]:
    async def serve(request: Request) -> Response:
        return Response(text(), media_type=media_type)

    return serve


async def invalid_path(request: Request, error: Exception) -> Response:
    return html(page.render_error("Invalid path", str(error)), 400)


async def http_error(request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    message = "This page is read-only." if error.status_code == 405 else "There is no such page."
    response = html(page.render_error("Not found", message), error.status_code)
    response.headers.update(error.headers or {})
    return response


class SecurityMiddleware:
    """Rejects foreign hosts, sets security headers, and reports exceptions raised by the specification."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        started = False

        async def send_with_headers(message: Message) -> None:
            nonlocal started
            if message["type"] == "http.response.start":
                started = True
                given = {name for name, _ in message["headers"]}
                own = [(name.encode(), value.encode()) for name, value in HEADERS.items()]
                message["headers"] = [*message["headers"], *((name, value) for name, value in own if name not in given)]
            await send(message)

        if not is_loopback(scope):
            message = "This page is served only at http://127.0.0.1, http://localhost and http://[::1]."
            await html(page.render_error("Invalid host", message), 421)(scope, receive, send_with_headers)
            return
        try:
            await self._app(scope, receive, send_with_headers)
        except Exception as error:
            if started:
                raise
            log.exception("the specification failed", path=scope["path"])
            message = f"The specification raised {type(error).__name__}: {error}. See the terminal for the traceback."
            failed = html(page.render_error("The specification failed", message), 500)
            await failed(scope, receive, send_with_headers)


def is_loopback(scope: Scope) -> bool:
    """Return whether the request has exactly one Host header and it names loopback, with or without a port."""
    hosts = [value for name, value in scope["headers"] if name == b"host"]
    if len(hosts) != 1:
        return False
    host = hosts[0].decode("latin-1").lower()
    name, colon, port = host.rpartition(":")
    if not colon or "]" in port:
        name = host
        port = "0"
    return name in LOOPBACK_NAMES and port.isascii() and port.isdecimal()


class PortInUse(Exception):
    """The port is already in use."""


async def serve_browser(
    browser: StateBrowser, port: int, *, started: Callable[[str], None], shutdown: trio.Event | None = None
) -> None:
    """Serve until ``shutdown`` is set, calling ``started`` with the URL once listening. Raises ``PortInUse``."""
    stop = trio.Event() if shutdown is None else shutdown
    try:
        async with trio.open_nursery() as nursery:
            begin = partial(serve, create_app(browser), f"{HOST}:{port}", shutdown=stop)
            started(f"http://{await nursery.start(begin)}")
    except* AddressInUse:
        raise PortInUse(f"{HOST}:{port} is {holder(port)}, or choose another with --port") from None
