"""Decides what the records that a power loss has removed from a trace could explain.

Trace files are not synced, so records may be missing before each start record and at the end of a file. Nothing marks
such a *gap*: it looks like a kill. The missing steps may have sent messages and written to the node's disk, but they
cannot have undone a durable write.
"""

import math
from typing import NamedTuple

from telegraft.impl.raft.messages import Message, ReadIndex, ReadIndexResponse, RequestVote
from telegraft.impl.raft.observation import Observed
from telegraft.spec.raft.rules import last_term, stable_index, term_at
from telegraft.spec.raft.state import NOBODY, Server


class Gap(NamedTuple):
    """A place in a trace where records may be missing, given by the node's durable terms before and after it."""

    term_before: int
    term_after: float = math.inf

    def may_have_sent(self, message: Message) -> bool:
        term = message.term
        if isinstance(message, RequestVote) and message.pre_vote:  # it names the sender's next term
            term -= 1

        # All other messages wait until their term is durable.
        is_denied_read = isinstance(message, ReadIndexResponse) and not message.granted
        if isinstance(message, ReadIndex) or is_denied_read:
            return self.term_before <= term
        return self.term_before <= term <= self.term_after


def durable_term(server: Server) -> int:
    return server.disk[0].current_term


def is_ahead_of_trace(recovered: Observed, server: Server) -> bool:
    """Return whether missing steps could lead from ``server``, the last recorded state, to the recovered one."""
    if _has_lost_term_or_vote(recovered, server) or _has_lost_entries(recovered, server):
        return False
    if recovered.base_index > server.base_index or recovered.snapshot_index > server.snapshot_index:
        return True
    if max(server.commit_index, server.snapshot_index) < recovered.commit_index <= recovered.last_index:
        return True

    recorded = [(image.current_term, image.voted_for, len(image.log), last_term(image.log)) for image in server.disk]
    return (recovered.current_term, recovered.voted_for, recovered.last_index, recovered.last_term) not in recorded


def _has_lost_term_or_vote(recovered: Observed, server: Server) -> bool:
    durable = server.disk[0]
    if recovered.current_term == durable.current_term:
        return durable.voted_for not in (NOBODY, recovered.voted_for)
    return recovered.current_term < durable.current_term


def _has_lost_entries(recovered: Observed, server: Server) -> bool:
    durable = server.disk[0]
    if recovered.last_index < min(server.commit_index, stable_index(server.disk)):
        return True
    if recovered.current_term > durable.current_term:  # later leaders may have replaced all uncommitted entries
        return False

    is_shorter = recovered.last_index < len(durable.log)
    if last_term(durable.log) == durable.current_term:  # the log is the leader's, so it can only grow
        return is_shorter or recovered.last_term != durable.current_term

    # A leader removes entries only by replacing the first of them.
    return is_shorter and recovered.last_term == term_at(durable.log, recovered.last_index)
