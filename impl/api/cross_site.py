"""Protects against cross-site request forgery (CSRF) and provides CORS headers.

A web page can make the browser send a form or a ``text/plain`` body to any reachable address without a preflight. The
page cannot read the response, but the request would be executed. State-changing requests are therefore checked against
headers that a page cannot forge:

* ``Sec-Fetch-Site``, sent to HTTPS and loopback addresses, must be ``same-origin`` or ``none``.
* Without it, ``Origin`` must match the host and port in ``Host``.
* A request with neither header does not come from a browser.

With DNS rebinding, ``Origin`` and ``Host`` match. So a plain HTTP origin must have a host that an outsider cannot
rebind: an IP address, a name without a dot, a name under ``.local``, or a host from the cluster's URLs. For HTTPS, the
certificate proves the name.

Two kinds of origin are exempt: those in the option ``allowed_origins``, because reverse proxies often rewrite ``Host``,
and the URLs of cluster members, because the web UI fails over to other nodes.
"""

import ipaddress
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

import msgspec

from telegraft.impl.http import header_formats
from telegraft.impl.http.origins import host_and_port, is_among, split_url
from telegraft.impl.http.responses import Headers, encoded, header_lines

SAFE_METHODS = frozenset({"GET", "HEAD", "OPTIONS"})
"""Methods that change nothing (RFC 9110, section 9.2.1)."""

UNSAFE_GET_PATHS = frozenset({"/v1/cluster/snapshot", "/v1/socket"})
"""``GET`` paths with side effects: taking a snapshot, and sending messages over a WebSocket."""

TRUSTED_SITES = frozenset({"same-origin", "none"})
"""Accepted values of ``Sec-Fetch-Site``; ``none`` means that the user typed the address."""

PREFLIGHT = (
    ("Access-Control-Allow-Methods", "GET, PUT, POST, DELETE"),
    (
        "Access-Control-Allow-Headers",
        f"Authorization, Content-Type, Last-Event-ID, Range, {header_formats.USER_HEADER}, {header_formats.TXN_HEADER}",
    ),
    ("Access-Control-Max-Age", "600"),
)
"""Response headers for a CORS preflight from the web UI of another member."""

EXPOSED_HEADERS = (
    header_formats.NODE_HEADER,
    header_formats.LEADER_HEADER,
    "Retry-After",
    "Content-Disposition",
    "Content-Range",
)
"""The response headers that it may read, besides those that every page may."""


class SiteHeaders(NamedTuple):
    """The headers that say where a browser's request comes from."""

    origins: tuple[str, ...]
    sites: tuple[str, ...]  # the values of ``Sec-Fetch-Site``
    host: str


class Verdict(msgspec.Struct, frozen=True):
    """What the requests of one page may do."""

    refusal: str = ""  # why they may not change any state; empty if they may
    cors_headers: Headers = ()  # only for the page of a member
    cors_lines: bytes = b""  # the same, encoded


NO_BROWSER = Verdict()


def site_headers(headers: Sequence[tuple[bytes, bytes]]) -> SiteHeaders | None:
    """Return where a request comes from, or None if it does not come from a browser."""
    origins = tuple([value.decode("latin-1") for name, value in headers if name == b"origin"])
    sites = tuple([value.decode("latin-1") for name, value in headers if name == b"sec-fetch-site"])
    if not origins and not sites:
        return None
    return SiteHeaders(origins, sites, dict(headers).get(b"host", b"").decode("latin-1"))


def changes_state(method: str, path: str) -> bool:
    return method not in SAFE_METHODS or path in UNSAFE_GET_PATHS


def verdict(allowed_origins: Collection[str], headers: SiteHeaders, urls: Collection[str]) -> Verdict:
    """Judge a page. The ``urls`` of the cluster's nodes and ``allowed_origins`` may write, whatever else is sent."""
    origins = headers.origins
    if len(origins) == 1 and is_among(origins[0], urls):
        cors = encoded(_cors_headers(origins[0]))
        return Verdict(cors_headers=cors, cors_lines=header_lines(cors))
    if origins and all(origin in allowed_origins for origin in origins):
        return Verdict()

    if not TRUSTED_SITES.issuperset(headers.sites):
        return Verdict(_forbidden(", ".join(origins)))
    for origin in origins:
        if refusal := _check_origin(origin, headers.host, urls, must_match_host=not headers.sites):
            return Verdict(refusal)
    return Verdict()


def _check_origin(origin: str, host: str, urls: Iterable[str], *, must_match_host: bool) -> str:
    """Return a refusal if an origin is another site, or may be one through DNS rebinding. Otherwise return ""."""
    page = split_url(origin)
    server = split_url(f"{page.scheme}://{host}")
    is_safe = page.scheme == "https" or _is_rebinding_safe(page.hostname or "", urls)
    if not is_safe:
        return _forbidden(origin)
    if must_match_host and (not page.hostname or host_and_port(page) != host_and_port(server)):
        return _forbidden(origin, ", or have the proxy forward the Host header with its port")
    return ""


def _cors_headers(origin: str) -> tuple[tuple[str, str], ...]:
    """Return the CORS headers that let ``origin`` read the response."""
    return (
        ("Access-Control-Allow-Origin", origin),
        ("Access-Control-Expose-Headers", ", ".join(EXPOSED_HEADERS)),
        ("Vary", "Origin"),
    )


def _forbidden(origin: str, other_remedy: str = "") -> str:
    """Explain the 403 for a cross-site request. ``other_remedy`` is appended to the advice."""
    site = origin[:200] or "another site"
    detail = f"Rejected a cross-site request from {site!r}: other sites may not make changes."
    if split_url(origin).hostname:
        detail += f" If the site is yours, add its origin to the node's option allowed_origins{other_remedy}."
    return detail


def _is_rebinding_safe(name: str, urls: Iterable[str]) -> bool:
    try:
        ipaddress.ip_address(name)
    except ValueError:
        is_private = "." not in name or name.endswith((".localhost", ".local"))
        return is_private or name in {split_url(url).hostname for url in urls}
    return True
