"""Rejects user requests if the cluster requires no login but the node is reachable from other machines.

A development cluster may trust the ``Telegraft-User`` header only while all clients are local
(``impl.chat.node.auth_bootstrap``). The node knows its own address and its configured proxies, and detects other
proxies by the headers they add.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from functools import partial
from typing import Final

from impl.chat.commands import FindSession
from impl.chat.service import ChatService, users_refused_by
from impl.http.problems import REACHABLE, Problem

PROXY_HEADERS: Final = frozenset(
    {b"forwarded", b"via", b"x-forwarded-for", b"x-forwarded-host", b"x-forwarded-proto", b"x-real-ip"}
)
"""Headers that proxies add: those of RFC 7239 and RFC 9110 (section 7.6.3), and their de facto predecessors."""

DETAIL: Final = (
    "This cluster does not require login yet, and this node is reachable from other machines or through a proxy. The "
    "operator must run `telegraft auth register NAME` and `telegraft auth require NAME` on the machine of a node with "
    "http on 127.0.0.1 and no proxies, or temporarily configure this node that way. Users can then log in."
)


def is_forwarded(names: Iterable[bytes]) -> bool:
    """Return whether these lowercase header names show that a proxy forwarded the request."""
    return not PROXY_HEADERS.isdisjoint(names)


async def check(service: ChatService, names: Collection[bytes], timeout_s: float, *, is_operation: bool) -> None:
    """Raise ``Problem`` (403) if login is not required, yet other hosts or a proxy (per the headers) reach the node.

    A node with an empty state catches up first, or raises ``NotDone``. An operator's request (``is_operation``)
    without a token skips that on a node that is waiting to be added, which rejects it at once.
    """
    refuses = partial(users_refused_by(service), is_forwarded=is_forwarded(names))
    if not refuses(if_empty=True):
        return

    is_state_empty = not refuses()
    is_rejected_anyway = is_operation and b"authorization" not in names and service.status().membership == "waiting"
    if is_state_empty and not is_rejected_anyway:
        await service.execute(FindSession(0), timeout_s=timeout_s)  # any linearizable read
    if refuses():
        raise Problem(REACHABLE, DETAIL)
