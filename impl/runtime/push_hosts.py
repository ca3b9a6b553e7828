"""Decides which URLs the option ``push_hosts`` lets a node call.

Users choose these URLs, and URL parsers disagree on unusual ones. So only a narrow form is accepted, and the request is
built from the parts that were checked, without parsing the URL again.
"""

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

BROWSER_SERVICES: Final = (
    "fcm.googleapis.com",  # Chrome
    "jmt17.google.com",  # other builds of Chromium
    "updates.push.services.mozilla.com",  # Firefox
    "*.push.apple.com",  # Safari
    "*.notify.windows.com",  # Edge
)

MAX_ENDPOINT_CHARACTERS: Final = 2048

_DEFAULT_PORTS: Final = {"http": 80, "https": 443}
_FLAGS: Final = re.ASCII | re.IGNORECASE
_HOST: Final = r"[a-z0-9-]{1,63}(?:\.[a-z0-9-]{1,63})*"
_ORIGIN: Final = rf"(?P<scheme>https?)://(?P<host>{_HOST})(?::(?P<port>[1-9][0-9]{{0,4}}))?"
_ENDPOINT: Final = rf"{_ORIGIN}(?P<target>/[\w.~!$&'()*+,;=:@%/?-]*)"


class Origin(NamedTuple):
    scheme: str
    host: str
    port: int

    def __str__(self) -> str:
        port = "" if self.port == _DEFAULT_PORTS[self.scheme] else f":{self.port}"
        return f"{self.scheme}://{self.host}{port}"


class Destination(NamedTuple):
    """An endpoint that a node may call."""

    service: str  # the entry of the list that allows it
    origin: Origin
    target: str  # the path and the query, which are secret


def checked_entry(text: str) -> str:
    """Return an entry of the list in its normal form. Raises ``ValueError``."""
    if re.fullmatch(rf"(\*\.)?{_HOST}", text, _FLAGS):
        return text.lower()

    parts = re.fullmatch(rf"{_ORIGIN}/?", text, _FLAGS)
    if parts is None or _origin_of(parts).port > 65535:
        raise ValueError(
            f"{text!r} is not a host or an origin: write one like push.example.org, *.example.org or "
            "http://127.0.0.1:8090, in ASCII"
        )
    return str(_origin_of(parts))


def destination_of(endpoint: str, entries: Iterable[str]) -> Destination | None:
    """Return the parts of an endpoint, or None if none of the checked entries allows it."""
    if len(endpoint) > MAX_ENDPOINT_CHARACTERS:
        return None
    parts = re.fullmatch(_ENDPOINT, endpoint, _FLAGS)
    if parts is None:
        return None

    origin = _origin_of(parts)
    for entry in entries:
        if _allows(entry, origin):
            return Destination(entry, origin, parts["target"])
    return None


def _origin_of(parts: re.Match[str]) -> Origin:
    scheme = parts["scheme"].lower()
    return Origin(scheme, parts["host"].lower(), int(parts["port"] or _DEFAULT_PORTS[scheme]))


def _allows(entry: str, origin: Origin) -> bool:
    if "://" in entry:
        return entry == str(origin)
    if origin.scheme != "https" or origin.port != _DEFAULT_PORTS["https"]:
        return False
    if entry.startswith("*."):
        return origin.host.endswith(entry.removeprefix("*"))
    return origin.host == entry
