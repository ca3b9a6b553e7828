"""Compares URLs by their origin: scheme, host and port (RFC 6454)."""

from collections.abc import Iterable
from urllib.parse import SplitResult, urlsplit

DEFAULT_PORTS = {"http": 80, "https": 443}


def split_url(url: str) -> SplitResult:
    """Split a URL. All parts of an invalid one are empty."""
    try:
        split = urlsplit(url)
        split.port  # noqa: B018 raises if the port is invalid
    except ValueError:
        return urlsplit("")
    return split


def host_and_port(url: SplitResult) -> tuple[str | None, int | None]:
    return url.hostname, url.port or DEFAULT_PORTS.get(url.scheme)


def is_among(url: str, others: Iterable[str]) -> bool:
    """Return whether a URL has the same origin as one of the others, treating ``localhost`` as 127.0.0.1."""
    split = split_url(url)
    return bool(split.hostname) and _origin(split) in map(_origin, map(split_url, others))


def _origin(url: SplitResult) -> tuple[str, str | None, int | None]:
    host, port = host_and_port(url)
    return url.scheme, "127.0.0.1" if host == "localhost" else host, port
