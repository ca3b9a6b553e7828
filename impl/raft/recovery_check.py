"""Checks that the recovered log, hard state and snapshots of a member fit together.

Theory of operation
-------------------
A disk that was restored in part, or from backups of different days, holds a state that no correct member ever had. A
member that started from it could break its votes and acknowledgements. So such a state is refused, with an error that
says what to do.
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
