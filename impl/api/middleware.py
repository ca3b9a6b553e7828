"""ASGI middleware that wraps the entire API.

It adds the common response headers, rejects cross-site writes on every path and answers CORS preflights
(``impl.api.cross_site``). An unexpected exception becomes a 500; its traceback is logged but not sent. A target in
absolute form (RFC 9112, section 3.2.2) is rewritten to a path and a ``Host`` header.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import partial

from starlette.datastructures import Headers
from starlette.responses import Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from impl.api.common_headers import CommonHeaders
from impl.api.cross_site import PREFLIGHT, cors_headers, member_origin, reject_cross_site
from impl.api.error_mapping import unexpected
from impl.api.request_body import Disconnected
from impl.chat.service import ChatService
from impl.http.problems import Problem
from impl.http.responses import encoded


class ApiMiddleware:
    def __init__(
        self,
        app: ASGIApp,
        *,
        service: ChatService,
        make_id: Callable[[], str],
        allowed_origins: Collection[str] = (),
    ) -> None:
        self._app = app
        self._urls = partial(urls_of, service)
        self._common = CommonHeaders(service, make_id)
        self._allowed_origins = allowed_origins

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        scope = _in_origin_form(scope)
        request_id = self._common.request_id(scope["headers"])
        started = False

        headers = Headers(scope=scope)
        origin = member_origin(headers, self._urls()) if "Origin" in headers else ""

        async def send_with_headers(message: Message) -> None:
            nonlocal started
            if message["type"] == "http.response.start":
                message["headers"] = self._common.extend(list(message.get("headers", ())), request_id)
                if origin:
                    message["headers"] += encoded(cors_headers(origin))
                started = True
            await send(message)

        is_preflight = scope["method"] == "OPTIONS" and "Access-Control-Request-Method" in headers
        if origin and is_preflight:
            await Response(status_code=204, headers=dict(PREFLIGHT))(scope, receive, send_with_headers)
            return

        try:
            reject_cross_site(scope["method"], headers, self._urls, self._allowed_origins, path=scope["path"])
            await self._app(scope, receive, send_with_headers)
        except Problem as problem:
            await problem.response()(scope, receive, send_with_headers)
        except Disconnected:
            return
        except Exception:
            failure = unexpected(request_id, scope["method"], scope["path"])
            if started:
                return  # the response has started, so the server closes the connection
            await failure.response()(scope, receive, send_with_headers)


def urls_of(service: ChatService) -> list[str]:
    """Return the client URLs of all cluster nodes that this node knows."""
    status = service.status()
    return [status.url, status.leader_url, *status.peers.values()]


def _in_origin_form(scope: Scope) -> Scope:
    """Rewrite a request for ``http://host/path`` as one for ``/path`` with that ``Host`` header."""
    if not scope["path"].lower().startswith(("http://", "https://")):
        return scope

    _, _, target = scope["path"].partition("://")
    host, _, path = target.partition("/")
    _, _, raw_target = scope.get("raw_path", b"").partition(b"://")
    _, _, raw_path = raw_target.partition(b"/")

    others = [(name, value) for name, value in scope["headers"] if name != b"host"]
    headers = [(b"host", host.encode("ascii", "replace")), *others]
    return {**scope, "path": f"/{path}", "raw_path": b"/" + raw_path, "headers": headers}
