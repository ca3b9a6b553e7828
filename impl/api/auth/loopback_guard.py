"""Rejects proxied requests at a node that trusts the ``Telegraft-User`` header.

That trust is meant for local programs (``telegraft.impl.chat.node.logins``). A proxy shows itself by the headers that
it adds.
"""

from collections.abc import Iterable
from typing import Final

from telegraft.impl.chat.commands import FindSession
from telegraft.impl.chat.service import ChatService, login_requirement_of
from telegraft.impl.http.problems import REACHABLE, Problem

PROXY_HEADERS: Final = frozenset(
    {b"forwarded", b"via", b"x-forwarded-for", b"x-forwarded-host", b"x-forwarded-proto", b"x-real-ip"}
)
"""Headers that proxies add: those of RFC 7239 and RFC 9110 (section 7.6.3), and their de facto predecessors."""

DETAIL: Final = (
    "This node trusts the header Telegraft-User, so it serves only local programs and no proxy. Its operator must "
    "set trust_user_header = false, or run `telegraft auth require NAME` on its machine. Users can then log in."
)


def is_forwarded(names: Iterable[bytes]) -> bool:
    """Return whether these lowercase header names show that a proxy forwarded the request."""
    return not PROXY_HEADERS.isdisjoint(names)


async def check(service: ChatService, timeout_s: float) -> None:
    """Raise ``Problem`` (403) unless the node requires logins once it has caught up. Raises ``NotDone``."""
    await service.execute(FindSession(0), timeout_s=timeout_s)  # any linearizable read
    requires_login = login_requirement_of(service)
    if not requires_login():
        raise Problem(REACHABLE, DETAIL)
