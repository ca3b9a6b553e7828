"""Check that a member's recovered log, hard state and snapshot are consistent.

A partial restore, or one from backups of different ages, yields a state that no correct member ever had. Starting from
it could contradict earlier votes and acknowledgments, so it is rejected.
"""

from __future__ import annotations

from impl.raft.errors import ProtocolViolation
from impl.raft.log import RaftLog
from impl.raft.messages import Base


def check_recovered(log: RaftLog, term: int, applied_index: int, snapshot: Base | None) -> None:
    """Raises ``ProtocolViolation`` if the log, the term of the hard state, the index that the state machine has applied
    and the newest snapshot cannot be those of one member."""
    if applied_index > log.last_index:
        raise ProtocolViolation(
            f"the state machine has applied entry {applied_index} but the log ends at {log.last_index}: "
            "the log was lost or replaced; restore both from the same backup, or rejoin as a new node"
        )
    if applied_index < log.base.index:
        raise ProtocolViolation(
            f"the state machine has applied entry {applied_index} but the log begins after {log.base.index}: "
            "rebuild the state from the newest snapshot, or rejoin as a new node"
        )
    if log.last_term > term:
        raise ProtocolViolation(
            f"the log ends with an entry of term {log.last_term} but the node remembers only term "
            f"{term}: its vote may be lost too; restore both from the same backup, or rejoin as a new node"
        )
    if log.base.index > (snapshot.index if snapshot else 0):
        raise ProtocolViolation(
            f"the log begins after entry {log.base.index}, and no snapshot holds what was before: restore both "
            "from the same backup, or rejoin as a new node"
        )
