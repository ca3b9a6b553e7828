"""Keeps expired join links out of the replies of an idle cluster.

The state knows the time only from its last entry. If a reply has a link that has expired by this node's clock, the node
commits a no-op and asks again. The log thus still decides, and queries agree with registrations on every node.
"""

from typing import Final

from telegraft.impl.chat.commands import FindJoinLink, JoinLinks, JoinOffer, ListJoinLinks, Query, Reply, UseSession
from telegraft.impl.chat.snowflake import EPOCH_MS
from telegraft.impl.chat.store.logical_state import NEVER_AN_ID
from telegraft.impl.node import reasons
from telegraft.impl.node.node import Node
from telegraft.impl.node.service import NotDone, OutcomeUnknown
lazy from telegraft.impl.chat.out_of_process.proxy import AnyMachine

LINK_QUERIES: Final = frozenset({FindJoinLink, ListJoinLinks})


async def query_links(node: Node[AnyMachine], query: Query, deadline: float) -> Reply:
    """Answer one of ``LINK_QUERIES`` linearizably, as of the current time. Raises ``NotDone``."""
    reply: Reply = await node.query(query, "linearizable", deadline)
    if _has_expired_link(reply, node.clock.now_ms() - EPOCH_MS):
        try:
            await node.execute(UseSession(NEVER_AN_ID), deadline)
        except OutcomeUnknown as error:
            raise NotDone(reasons.NOT_READY, "the leader did not confirm the time; retry shortly") from error
        reply = await node.query(query, "linearizable", deadline)
    return reply


def _has_expired_link(reply: Reply, now_ms: int) -> bool:
    if isinstance(reply, JoinLinks):
        return any(link.ends_ms <= now_ms for link in reply.items)
    return isinstance(reply, JoinOffer) and reply.ends_ms <= now_ms
