"""What a node that requires logins answers until the cluster has an administrator.

Every node requires logins unless its operator has turned on the trust in user ids. That is the node's own check, so
the operator can change it at any start until the cluster has an administrator.

Where logins are required, a new user needs a claim, a join link, an opened registration or an administrator's session.
Without an administrator, that leaves only a claim. The state itself admits anyone to a cluster that has neither an
administrator nor a chat, as old logs and trusting nodes need, so this is the node's check too.
"""

from telegraft.spec.chat import service
from telegraft.spec.chat.account_types import Command, Reply, State

UNKNOWN_CLAIM = "unknown"
"""The digest of no secret."""


def reply_to(state: State, command: Command) -> Reply:
    """Return the response of such a node: that of a cluster in which login is mandatory, and registration closed."""
    if not state.administrators:
        state = state._replace(is_registration_closed=True)
    if not state.needs_sessions:
        state = state._replace(claim=UNKNOWN_CLAIM)
    _, reply = service.apply(state, command)
    return reply
