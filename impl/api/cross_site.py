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

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Collection, Iterable
from typing import TYPE_CHECKING

from impl.http import header_formats, problems
from impl.http.origins import host_and_port, is_among, split_url
from impl.http.problems import Problem

if TYPE_CHECKING:
    from starlette.datastructures import Headers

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
        f"Authorization, Content-Type, Last-Event-ID, {header_formats.USER_HEADER}, {header_formats.TXN_HEADER}",
    ),
    ("Access-Control-Max-Age", "600"),
)
"""Response headers for a CORS preflight from the web UI of another member."""


def reject_cross_site(
    method: str,
    headers: Headers,
    urls: Callable[[], Iterable[str]],
    allowed_origins: Collection[str] = (),
    *,
    path: str = "",
) -> None:
    """Raise ``Problem`` (403) for a state-changing cross-site request.

    ``urls`` returns the URLs of the cluster's nodes. These and ``allowed_origins`` are accepted regardless of other
    headers.
    """
    if method in SAFE_METHODS and path not in UNSAFE_GET_PATHS:
        return
    sites = headers.getlist("Sec-Fetch-Site")
    origins = headers.getlist("Origin")
    if origins and (all(origin in allowed_origins for origin in origins) or member_origin(headers, urls())):
        return

    if any(site not in TRUSTED_SITES for site in sites):
        raise _forbidden(", ".join(origins))
    for origin in origins:
        _check_origin(origin, headers.get("Host", ""), urls, must_match_host=not sites)


def _check_origin(origin: str, host: str, urls: Callable[[], Iterable[str]], *, must_match_host: bool) -> None:
    """Raise ``Problem`` (403) if an origin is another site, or may be one through DNS rebinding."""
    page = split_url(origin)
    server = split_url(f"{page.scheme}://{host}")
    is_safe = page.scheme == "https" or _is_rebinding_safe(page.hostname or "", urls())
    if not is_safe:
        raise _forbidden(origin)
    if must_match_host and (not page.hostname or host_and_port(page) != host_and_port(server)):
        raise _forbidden(origin, ", or have the proxy forward the Host header with its port")


def member_origin(headers: Headers, urls: Iterable[str]) -> str:
    """Return the request's ``Origin`` header if it matches one of the cluster nodes' ``urls``, otherwise ""."""
    origins = headers.getlist("Origin")
    if len(origins) == 1 and is_among(origins[0], urls):
        return origins[0]
    return ""


def cors_headers(origin: str) -> tuple[tuple[str, str], ...]:
    """Return the CORS headers that let ``origin`` read the response."""
    return (
        ("Access-Control-Allow-Origin", origin),
        ("Access-Control-Expose-Headers", f"{header_formats.NODE_HEADER}, {header_formats.LEADER_HEADER}, Retry-After"),
        ("Vary", "Origin"),
    )


def _forbidden(origin: str, other_remedy: str = "") -> Problem:
    """Build the 403 error for a cross-site request. ``other_remedy`` is appended to the advice in the error message."""
    site = origin[:200] or "another site"
    detail = f"Rejected a cross-site request from {site!r}: other sites may not make changes."
    if split_url(origin).hostname:
        detail += f" If the site is yours, add its origin to the node's option allowed_origins{other_remedy}."
    return Problem(problems.FOREIGN_PAGE, detail)


def _is_rebinding_safe(name: str, urls: Iterable[str]) -> bool:
    try:
        ipaddress.ip_address(name)
    except ValueError:
        is_private = "." not in name or name.endswith((".localhost", ".local"))
        return is_private or name in {split_url(url).hostname for url in urls}
    return True
