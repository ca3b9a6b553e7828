"""Records the evidence against this node's state, on which ``telegraft.impl.node.integrity.rebuild`` acts."""

import structlog

from telegraft.impl.node.alarms import DISPUTED, DIVERGED, Alarms
from telegraft.impl.node.comparison.rounds import Participation
from telegraft.impl.node.disk.state_marker import DIFFERED
from telegraft.impl.runtime.event_loop import Wakeup

log = structlog.get_logger()


class Suspicion:
    """Takes a node out of service as soon as its state is suspected."""

    def __init__(self, alarms: Alarms, reason: str | None) -> None:
        self._alarms = alarms
        self.reason = reason  # one of ``state_marker``
        self.evidence: Participation | None = None  # the last round in which the state differed
        self.raised = Wakeup()

    def check_invariants(self) -> None:
        if self.evidence is not None:
            assert DIVERGED in self._alarms, "a state that is known to differ is out of service"
            assert self.reason == DIFFERED, "a state that is known to differ is not merely suspected"

    @property
    def is_in_doubt(self) -> bool:
        return DIVERGED in self._alarms or DISPUTED in self._alarms

    def note_diverged(self, part: Participation) -> None:
        """Take the node out of service and start rebuilding its state, which a comparison has found to be wrong.

        If the state is unreadable and no majority agrees on a replacement, raise the storage error instead. The
        application then rebuilds the state from this node's snapshot and log at the next start.
        """
        agreeing = part.tally.agreeing()
        if part.damage is not None:
            if not agreeing:
                raise part.damage
            log.warning("the state is damaged", error=str(part.damage))  # may quote user data, so not in the alarm
        self.evidence = part
        self.reason = DIFFERED
        peers = ", ".join(map(str, agreeing))
        self.leave_service(f"its state at entry {part.round.index} differs from that of nodes {peers}")

    def leave_service(self, problem: str) -> None:
        """Stay out of service until a comparison has confirmed the state, or has led to its replacement."""
        self._alarms.activate(DIVERGED, problem)
        self.raised.notify()
