"""Refuses requests that a browser makes for a page of another site and that could change something.

Theory of operation
-------------------
A page can have the browser send a form, or a body of ``text/plain``, to any address that the reader's machine reaches,
without asking first (a *simple request* of the Fetch standard). The page does not get the answer, since no answer has a
header that would allow it, but the request would have been carried out. Before all other requests the browser asks with
``OPTIONS``, which no path accepts, and then does not send them.

The browser tells where a request comes from, and a page cannot change that:

* ``Sec-Fetch-Site``, which browsers send to HTTPS and to the loopback, has to be ``same-origin`` or ``none``.
* Without it, ``Origin`` has to name the host and port of ``Host``.
* Without both, no browser has sent the request: curl, a program, a proxy's probe.

*DNS rebinding.* A page at ``http://name`` can have its own name point to the address of a node; ``Origin`` and ``Host``
agree then. So the name of a plain HTTP origin has to be one that no stranger can point here: an IP address, a name
without a dot (``localhost``), one under ``.local``, which public DNS does not have, or a host name of the group's own
URLs. For HTTPS, a certificate has proven the name.

*Reverse proxies.* The node does not see the address at which browsers reach a proxy: many proxies send another
``Host``, or leave its port out. The option ``allowed_origins`` names origins that may write nevertheless.

*Pages of the group.* Each node serves a web page for the chat. When its node goes away, the page continues with another
one. So pages from the URL of a member may read and write at every node: ``headers_for_page`` tells the browser (CORS,
in the Fetch standard).
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Collection, Iterable
from typing import TYPE_CHECKING
from urllib.parse import SplitResult, urlsplit

from impl.http import problems, wire
from impl.http.problems import Problem

if TYPE_CHECKING:
    from starlette.datastructures import Headers

SAFE_METHODS = frozenset({"GET", "HEAD", "OPTIONS"})
"""Methods that change nothing (RFC 9110, section 9.2.1)."""

WRITING_QUERIES = frozenset({"/v1/cluster/snapshot", "/v1/socket"})
"""Paths of ``GET`` requests that change something: a snapshot is taken and kept, a WebSocket sends messages."""

OWN_SITES = frozenset({"same-origin", "none"})
"""Accepted values of ``Sec-Fetch-Site``; ``none``: the user typed the address, no page made the request."""

DEFAULT_PORTS = {"http": 80, "https": 443}

PREFLIGHT = (
    ("Access-Control-Allow-Methods", "GET, PUT, POST, DELETE"),
    (
        "Access-Control-Allow-Headers",
        f"Authorization, Content-Type, Last-Event-ID, {wire.USER_HEADER}, {wire.TXN_HEADER}",
    ),
    ("Access-Control-Max-Age", "600"),
)
"""The answer to the ``OPTIONS`` request that a browser sends before a page of another member may send more than a
simple request."""


def refuse_other_sites(
    method: str,
    headers: Headers,
    urls: Callable[[], Iterable[str]],
    allowed_origins: Collection[str] = (),
    *,
    path: str = "",
) -> None:
    """Raises ``Problem`` (403) for a request that a page of another site has made and that may change something.

    ``urls`` returns the URLs of the group's nodes. Pages of ``allowed_origins`` may write, whatever the other headers
    say.
    """
    if method in SAFE_METHODS and path not in WRITING_QUERIES:
        return
    sites, origins = headers.getlist("Sec-Fetch-Site"), headers.getlist("Origin")
    if origins and (all(origin in allowed_origins for origin in origins) or page_of_group(headers, urls())):
        return
    if any(site not in OWN_SITES for site in sites):
        raise _refusal(", ".join(origins))
    for origin in origins:
        page = _split(origin)
        host = _split(f"{page.scheme}://{headers.get('Host', '')}")
        is_ours = page.scheme == "https" or _is_ours(page.hostname or "", urls())
        if not sites and (not page.hostname or _address(page) != _address(host)):
            raise _refusal(origin, ", or have the proxy pass the browser's Host on, with its port" if is_ours else "")
        if not is_ours:
            raise _refusal(origin)


def page_of_group(headers: Headers, urls: Iterable[str]) -> str:
    """The origin of the page that has sent a request, if a member of the group serves it at one of ``urls``."""
    origins = headers.getlist("Origin")
    if len(origins) != 1:
        return ""
    page = _split(origins[0])
    return origins[0] if page.hostname and _place(page) in map(_place, map(_split, urls)) else ""


def headers_for_page(origin: str) -> tuple[tuple[str, str], ...]:
    """Headers that let a page of the group read the answer."""
    return (
        ("Access-Control-Allow-Origin", origin),
        ("Access-Control-Expose-Headers", f"{wire.NODE_HEADER}, {wire.LEADER_HEADER}, Retry-After"),
        ("Vary", "Origin"),
    )


def _refusal(origin: str, other_remedy: str = "") -> Problem:
    """``other_remedy``: a remedy besides the option."""
    site = origin[:200] or "another site"
    detail = f"A browser sent this for a page of {site!r}: pages of other sites may change nothing here."
    if _split(origin).hostname:
        detail += f" If the page is yours, name its origin in the node's option allowed_origins{other_remedy}."
    return Problem(problems.FOREIGN_PAGE, detail)


def _split(url: str) -> SplitResult:
    try:
        split = urlsplit(url)
        split.port  # noqa: B018  raises what is wrong with it
    except ValueError:
        return urlsplit("")
    return split


def _address(url: SplitResult) -> tuple[str | None, int | None]:
    return url.hostname, url.port or DEFAULT_PORTS.get(url.scheme)


def _place(url: SplitResult) -> tuple[str, str | None, int | None]:
    """The scheme, host and port of a page. People write ``localhost`` for the address in a node's URL."""
    host, port = _address(url)
    return url.scheme, "127.0.0.1" if host == "localhost" else host, port


def _is_ours(name: str, urls: Iterable[str]) -> bool:
    try:
        ipaddress.ip_address(name)
    except ValueError:
        is_private = "." not in name or name.endswith((".localhost", ".local"))
        return is_private or name in {_split(url).hostname for url in urls}
    return True
