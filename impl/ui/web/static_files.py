"""Serves the web UI's static files."""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import cache
from importlib.resources import files
from importlib.resources.abc import Traversable
from typing import NamedTuple

from impl.http.application import Response
from impl.http.etags import etag_of, is_not_modified
from impl.http.origins import DEFAULT_PORTS, split_url
from impl.ui.web.emoji_table import emoji_module

ASSET_PREFIX = "/page/"
SERVICE_WORKER = "service_worker.js"

MEDIA_TYPES = {
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".json": "application/json",
    ".png": "image/png",
    ".svg": "image/svg+xml",
    ".webmanifest": "application/manifest+json",
}

POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' blob:; connect-src 'self' {urls}; "
    "manifest-src 'self'; worker-src 'self'; trusted-types service-worker; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
)

WORKER_HEADERS = {
    "Content-Security-Policy": "default-src 'none'",  # a worker does not inherit the page's policy
    "Service-Worker-Allowed": "/",
}

_IMPORT = re.compile(rb'^import \{.*\} from "\./(.+)";', re.MULTILINE)
_IMPORTED_FOLDER = re.compile(rb' from "\.[\w./]*/')
_EXPORT = re.compile(rb"^export ", re.MULTILINE)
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
    """Return the static files by name. Their URLs have no folders, because a node of release 0.6 serves none."""
    emoji = emoji_module()
    found = {"emoji_table.js": Asset(emoji, MEDIA_TYPES[".js"], etag_of(emoji))}
    for file in _files_in(files("impl.ui.web").joinpath("assets")):
        media_type = MEDIA_TYPES.get(file.name[file.name.rfind(".") :])
        if media_type:
            content = file.read_bytes()
            if file.name.endswith(".js"):
                content = _IMPORTED_FOLDER.sub(b' from "./', content)
            found[file.name] = Asset(content, media_type, etag_of(content))

    # Not every browser runs a module as a service worker, so the worker's imports are inlined.
    worker = _IMPORT.sub(lambda line: _EXPORT.sub(b"", found[line[1].decode()].content), found[SERVICE_WORKER].content)
    found[SERVICE_WORKER] = Asset(worker, MEDIA_TYPES[".js"], etag_of(worker))
    return found


def _files_in(folder: Traversable) -> list[Traversable]:
    return [file for entry in folder.iterdir() for file in (_files_in(entry) if entry.is_dir() else [entry])]


def exists(path: str) -> bool:
    """Return whether a path is that of the web UI's page or of one of its assets."""
    return path == "/" or (path.startswith(ASSET_PREFIX) and path.removeprefix(ASSET_PREFIX) in assets())


def response(path: str, request_headers: Iterable[tuple[bytes, bytes]], urls: Iterable[str]) -> Response:
    """Serve a path that ``exists``. The page may connect to the nodes with these URLs. Raises ``Problem`` (412)."""
    headers = dict(HEADERS)
    if path == "/":
        sources = sorted(set(filter(None, map(_source, urls))))
        sockets = [source.replace("http", "ws", 1) for source in sources]
        policy = POLICY.format(urls=" ".join(sources + sockets))
        headers["Content-Security-Policy"] = policy
        index = assets()["index.html"]
        # The ETag covers the policy, because browsers keep the cached policy after a 304.
        asset = index._replace(etag=etag_of(index.content + policy.encode()))
    else:
        asset = assets()[path.removeprefix(ASSET_PREFIX)]
    if path == ASSET_PREFIX + SERVICE_WORKER:
        headers |= WORKER_HEADERS

    headers["ETag"] = asset.etag.decode("ascii")
    if is_not_modified(request_headers, asset.etag):
        return Response(304, headers)
    return Response(200, headers | {"Content-Type": asset.media_type}, asset.content)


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
