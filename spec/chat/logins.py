"""What a node that requires logins answers while the replicated state still trusts every caller.

Every node requires logins unless its operator has turned on the trust in user ids. That is the node's own check, so
the operator can change it at any start until the cluster has an administrator.
"""

from __future__ import annotations

from telegraft.spec.chat import service
from telegraft.spec.chat.account_types import Command, Reply, State

UNKNOWN_CLAIM = "unknown"
"""The digest of no secret."""


def reply_to(state: State, command: Command) -> Reply:
    """Return the response of such a node: that of a cluster in which login is mandatory."""
    if not state.needs_sessions:
        state = state._replace(claim=UNKNOWN_CLAIM)
    _, reply = service.apply(state, command)
    return reply
