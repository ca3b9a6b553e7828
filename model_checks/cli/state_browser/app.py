"""The state browser as an ASGI application, for one reader on this machine.

Theory of operation
-------------------
Pages are made on demand and the server keeps no state, so only GET and HEAD exist. The server listens on loopback,
which keeps other machines out, but not the pages that the reader's own browser has open. A page from elsewhere may let
its own host name point to 127.0.0.1 (DNS rebinding), and could then read this server's pages; ``Edge`` therefore
answers only requests whose Host header names the loopback. The content security policy allows this server's own style
and script, and nothing inline: a text that slipped through the escaping could do nothing.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import structlog
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from linearizability.report import html_document
from model_checks.cli.state_browser import page
from model_checks.cli.state_browser.walk import StateBrowser, WrongWay, read_choices, state_digest
from model_checks.counterexamples import page as story_page
from model_checks.counterexamples.disabled_actions import Why
from model_checks.counterexamples.narrative import tell
from model_checks.counterexamples.path_file import dumps
from model_checks.explorer.result import Path

log = structlog.get_logger("telegraft.explore")

LOOPBACK_NAMES = frozenset({"127.0.0.1", "localhost", "[::1]"})

SOURCES = {
    "default-src": "'none'",
    "style-src": "'self'",
    "script-src": "'self'",
    "form-action": "'self'",
    "base-uri": "'none'",
    "frame-ancestors": "'none'",
}

POLICY = "; ".join(f"{directive} {source}" for directive, source in SOURCES.items())

HEADERS = {
    "content-security-policy": POLICY,
    "x-content-type-options": "nosniff",
    "referrer-policy": "no-referrer",
    "cross-origin-opener-policy": "same-origin",
    "cross-origin-resource-policy": "same-origin",
    "cache-control": "no-store",
}

HTML = "text/html; charset=utf-8"


def create_app(browser: StateBrowser) -> Starlette:
    """The application over one specification."""

    async def explore(request: Request) -> Response:
        if "path" not in request.query_params and len(browser.initial) > 1:
            return html(page.render_starts(browser))
        choices, path = where(request)
        text = request.query_params.get("why", "").strip()
        return html(page.render(browser, choices, answer(path, text) if text else None))

    def where(request: Request) -> tuple[list[int], Path]:
        choices = read_choices(request.query_params.get("path", "") or "0")
        path = browser.path(choices)
        expected = request.query_params.get("at")
        if expected is not None and expected != state_digest(path.states[-1]):
            raise WrongWay("the specification has changed since this link was made, and the path leads elsewhere now")
        return choices, path

    def answer(path: Path, text: str) -> Why | str:
        try:
            return browser.asked(path, text)
        except WrongWay as wrong:
            return str(wrong)

    async def as_story(request: Request) -> Response:
        _, path = where(request)
        subject = browser.subject
        story = tell(subject.specification, subject.constants, path, subject.profile)
        response = html(story_page.render(story, dumps(subject, path)))
        policy = html_document.policy(story_page.asset("story.js"))
        response.headers["content-security-policy"] = f"{policy}; frame-ancestors 'none'"
        return response

    async def as_file(request: Request) -> Response:
        _, path = where(request)
        return Response(
            dumps(browser.subject, path),
            media_type="application/json",
            headers={"content-disposition": 'attachment; filename="path.json"'},
        )

    return Starlette(
        routes=[
            Route("/", explore),
            Route("/story.html", as_story),
            Route("/path.json", as_file),
            Route("/story.css", asset(story_page.style, "text/css")),
            Route("/explore.css", asset(lambda: page.asset("explore.css"), "text/css")),
            Route("/explore.js", asset(lambda: page.asset("explore.js"), "text/javascript")),
        ],
        middleware=[Middleware(Edge)],
        exception_handlers={WrongWay: wrong_way, HTTPException: not_here},
    )


def html(text: str, status: int = 200) -> Response:
    # Characters that UTF-8 cannot encode are escaped earlier; "replace" avoids an exception if one was missed.
    return Response(text.encode("utf-8", "replace"), status, media_type=HTML)


def asset(text: Callable[[], str], media_type: str) -> Callable[[Request], Awaitable[Response]]:
    async def serve(request: Request) -> Response:
        return Response(text(), media_type=media_type)

    return serve


async def wrong_way(request: Request, error: Exception) -> Response:
    return html(page.render_error("This path leads nowhere", str(error)), 400)


async def not_here(request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    words = "This page can only be read." if error.status_code == 405 else "There is no such page here."
    response = html(page.render_error("Not here", words), error.status_code)
    response.headers.update(error.headers or {})
    return response


class Edge:
    """The outermost layer: refuses foreign hosts, sets the security headers, and reports a failing specification."""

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
            words = "This page answers only under http://127.0.0.1, http://localhost and http://[::1]."
            await html(page.render_error("Not under this name", words), 421)(scope, receive, send_with_headers)
            return
        try:
            await self._app(scope, receive, send_with_headers)
        except Exception as error:
            if started:
                raise
            log.exception("the specification failed", path=scope["path"])
            words = f"The specification ended in {type(error).__name__}: {error}. The terminal shows where."
            failed = html(page.render_error("The specification failed", words), 500)
            await failed(scope, receive, send_with_headers)


def is_loopback(scope: Scope) -> bool:
    """Whether the one Host header of a request names the loopback, with or without a port."""
    hosts = [value for name, value in scope["headers"] if name == b"host"]
    if len(hosts) != 1:
        return False
    host = hosts[0].decode("latin-1").lower()
    name, colon, port = host.rpartition(":")
    if not colon or "]" in port:
        name, port = host, "0"
    return name in LOOPBACK_NAMES and port.isascii() and port.isdecimal()
