"""HTTP routes for the web UI's static files."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterable
from functools import cache
from importlib.resources import files
from typing import NamedTuple

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from impl.http.etags import etag_of, is_not_modified
from impl.http.origins import DEFAULT_PORTS, split_url
from impl.ui.web.emoji_table import emoji_module

MEDIA_TYPES = {
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".json": "application/json",
    ".svg": "image/svg+xml",
}

POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self' {urls}; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
)

_LABEL = re.compile(r"[a-z0-9-]+")

HEADERS = {
    "Cache-Control": "no-cache",  # always revalidate: the node may have been upgraded
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
}


class Asset(NamedTuple):
    content: bytes
    media_type: str
    etag: bytes


@cache
def assets() -> dict[str, Asset]:
    """Return the static files by name."""
    emoji = emoji_module()
    found = {"emoji_table.js": Asset(emoji, MEDIA_TYPES[".js"], etag_of(emoji))}
    for file in files("impl.ui.web").joinpath("assets").iterdir():
        media_type = MEDIA_TYPES.get(file.name[file.name.rfind(".") :])
        if media_type:
            content = file.read_bytes()
            found[file.name] = Asset(content, media_type, etag_of(content))
    return found


def routes(urls: Callable[[], Iterable[str]]) -> list[Route]:
    """Return the routes for the web UI's page and assets. ``urls`` returns the node URLs it may connect to."""

    async def page(request: Request) -> Response:
        policy = POLICY.format(urls=" ".join(sorted(set(filter(None, map(_source, urls()))))))
        index = assets()["index.html"]
        # The ETag covers the policy, because browsers keep the cached policy after a 304.
        tagged = index._replace(etag=etag_of(index.content + policy.encode()))
        return _answer(request, tagged, {"Content-Security-Policy": policy})

    return [Route("/", page), *(Route(f"/page/{name}", _of(asset)) for name, asset in assets().items())]


def _source(url: str) -> str:
    """Return the narrowest source expression that matches a node's URL, or "" if the URL is invalid.

    A policy cannot name an IPv6 address or a label with ``_``, so a wildcard replaces it and the labels before it.
    """
    split = split_url(url)
    if split.scheme not in DEFAULT_PORTS or not split.hostname:
        return ""
    labels: list[str] = []
    for label in [] if ":" in split.hostname else split.hostname.split("."):
        labels = [*labels, label] if _LABEL.fullmatch(label) or (labels and not label) else ["*"]
    return f"{split.scheme}://{'.'.join(labels) or '*'}" + (f":{split.port}" if split.port else "")


def _of(asset: Asset) -> Callable[[Request], Awaitable[Response]]:
    async def answer(request: Request) -> Response:
        return _answer(request, asset, {})

    return answer


def _answer(request: Request, asset: Asset, others: dict[str, str]) -> Response:
    headers = {**HEADERS, **others, "ETag": asset.etag.decode("ascii")}
    if is_not_modified(request.scope["headers"], asset.etag):
        return Response(status_code=304, headers=headers)
    return Response(asset.content, media_type=asset.media_type, headers=headers)
