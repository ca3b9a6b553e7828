"""Serves the web UI's static files.

The page names its files with a hash of their content, as in ``/page/main.js?v=HASH``. Behind a proxy, a node of another
release may get that request, so a response may be cached for good only if the hash is that of the file that is sent.

A node reads the files when it starts, because an upgrade may replace them. It joins and compresses them on first use.
"""

import json
import re
import zlib
from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from importlib.resources import files
from importlib.resources.abc import Traversable
from typing import NamedTuple

from telegraft.impl.http.application import Response
from telegraft.impl.http.etags import etag_of, is_not_modified
from telegraft.impl.http.origins import DEFAULT_PORTS, split_url
from telegraft.impl.http.parser import list_items
from telegraft.impl.ui.web import scripts
from telegraft.impl.ui.web.emoji_table import emoji_module

ASSET_PREFIX = "/page/"
PAGE = "index.html"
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

_OWN_VERSION = "<the version of this script>"
_GZIP_FORMAT = 16 + zlib.MAX_WBITS

_VERSIONED_URL = re.compile(r'(?<="/page/)\w+\.(?:js|css|svg|png)(?=")')  # an installed app keeps the manifest's URL
_GZIP = re.compile(rb"gzip(?!\s*;\s*q=0\.?0*$)\s*(;.*)?")
_LABEL = re.compile(r"[a-z0-9-]+")

IMMUTABLE = "max-age=31536000, immutable"

HEADERS = {
    "Cache-Control": "no-cache",  # revalidate: the node may have been upgraded
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Vary": "Accept-Encoding",
}


class Asset(NamedTuple):
    content: bytes
    media_type: str


class Served(NamedTuple):
    content: bytes
    version: str


@cache
def assets() -> dict[str, Asset]:
    """Return the source files by name. Their URLs have no folders, because a node of release 0.6 serves none."""
    found = {}
    for file in _files_in(files("telegraft.impl.ui.web").joinpath("assets")):
        media_type = MEDIA_TYPES.get(file.name[file.name.rfind(".") :])
        if media_type:
            found[file.name] = Asset(file.read_bytes(), media_type)
    return found


def _files_in(folder: Traversable) -> list[Traversable]:
    return [file for entry in folder.iterdir() for file in (_files_in(entry) if entry.is_dir() else [entry])]


@cache
def modules() -> Mapping[str, str]:
    """Return the source of each module by name. The generated ``versions.js`` tells the script what belongs to it."""
    sources = {name: asset.content.decode() for name, asset in assets().items() if name.endswith(".js")}
    sources["emoji_table.js"] = emoji_module().decode()
    styles = {name: served(name).version for name in sorted(assets()) if name.endswith(".css")}
    sources["versions.js"] = (
        f'export const SCRIPT_VERSION = "{_OWN_VERSION}";\nexport const STYLE_VERSIONS = {json.dumps(styles)};\n'
    )
    return sources


@cache
def served(name: str) -> Served:
    """Return an asset as browsers get it. The script and the style sheets state their versions for ``upgrades.js``."""
    content = _expanded(name)
    version = etag_of(content).decode("ascii").strip('"')
    if name == scripts.ENTRY_POINT:
        content = with_version(content, version)
    elif name.endswith(".css"):
        content += f":root {{ --version-{version}: 1; }}\n".encode()
    return Served(content, version)


def with_version(script: bytes, version: str) -> bytes:
    """Fill in ``SCRIPT_VERSION``, which is known only after the modules are joined."""
    return script.replace(_OWN_VERSION.encode(), version.encode())


def _expanded(name: str) -> bytes:
    source = assets()[name].content
    if name == PAGE:
        return _VERSIONED_URL.sub(lambda url: f"{url[0]}?v={served(url[0]).version}", source.decode()).encode()
    if name in (scripts.ENTRY_POINT, SERVICE_WORKER):
        return scripts.bundle(modules(), name).encode()
    if name.endswith(".js"):
        return scripts.single_module(name, source.decode()).encode()
    return source


@cache
def _encoded(name: str, accepts_gzip: bool) -> tuple[bytes, bytes, Mapping[str, str]]:
    """Return a response's body, its ETag, and the headers that describe it."""
    body = served(name).content
    headers = {"Content-Type": assets()[name].media_type}
    if accepts_gzip and len(compressed := zlib.compress(body, wbits=_GZIP_FORMAT)) < len(body):
        body = compressed
        headers["Content-Encoding"] = "gzip"
    return body, etag_of(body), headers


def exists(path: str) -> bool:
    """Return whether a path is that of the web UI's page or of one of its assets."""
    return path == "/" or (path.startswith(ASSET_PREFIX) and path.removeprefix(ASSET_PREFIX) in assets())


def response(path: str, query: str, request_headers: Sequence[tuple[bytes, bytes]], urls: Iterable[str]) -> Response:
    """Serve a path that ``exists``. The page may connect to the nodes with these URLs. Raises ``Problem`` (412)."""
    name = PAGE if path == "/" else path.removeprefix(ASSET_PREFIX)
    body, etag, body_headers = _encoded(name, _accepts_gzip(request_headers))

    headers = dict(HEADERS)
    if path == "/":
        sources = sorted(set(filter(None, map(_source, urls))))
        sockets = [source.replace("http", "ws", 1) for source in sources]
        policy = POLICY.format(urls=" ".join(sources + sockets))
        headers["Content-Security-Policy"] = policy
        # The ETag covers the policy, because browsers keep the cached policy after a 304.
        etag = etag_of(body + policy.encode())
    elif name == SERVICE_WORKER:
        headers |= WORKER_HEADERS
    elif f"v={served(name).version}" in query.split("&"):
        headers["Cache-Control"] = IMMUTABLE

    headers["ETag"] = etag.decode("ascii")
    if is_not_modified(request_headers, etag):
        return Response(304, headers)
    return Response(200, {**headers, **body_headers}, body)


def _accepts_gzip(headers: Iterable[tuple[bytes, bytes]]) -> bool:
    accepted = b",".join(value for name, value in headers if name == b"accept-encoding")
    return any(_GZIP.fullmatch(item) for item in list_items(accepted.lower()))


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
