"""Refuses the users of a group that believes everybody, where others than the programs of the node's machine can ask.

Theory of operation
-------------------
A group that was tried out on the loopback may believe whatever a client says of itself, as long as only programs of
that machine can be its clients (``impl.chat.node.auth_bootstrap``). The node knows its address and its proxies.
A proxy that its configuration does not name shows itself by the headers that proxies add. The application and the fast
path both ask here before they serve a user.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from impl.chat.service import ChatService, refuses_users
from impl.http.problems import REACHABLE, Problem

OF_PROXIES: Final = frozenset(
    {b"forwarded", b"via", b"x-forwarded-for", b"x-forwarded-host", b"x-forwarded-proto", b"x-real-ip"}
)
"""Headers that proxies add to a request: RFC 7239, RFC 9110 (section 7.6.3), and those that are older than these."""

DETAIL: Final = (
    "Nobody has to log in to this group yet, and others can reach this node, or a proxy has forwarded the request. Its "
    "operator runs `telegraft auth register NAME` and `telegraft auth require NAME` on the machine of a node that has "
    "http on 127.0.0.1 and no proxies, or starts this one so for a while. From then on it serves everybody who logs in."
)


def is_forwarded(names: Iterable[bytes]) -> bool:
    """Whether a proxy has forwarded the request with these headers; names in lower case."""
    return not OF_PROXIES.isdisjoint(names)


def check(service: ChatService, names: Iterable[bytes]) -> None:
    """Raises ``Problem`` (403) if the node must not serve the user of a request with these headers."""
    if refuses_users(service, is_forwarded=is_forwarded(names)):
        raise Problem(REACHABLE, DETAIL)
