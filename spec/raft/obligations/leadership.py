"""How long a leader stays in office: heartbeats, check-quorum and a hung disk (paper 5.2, dissertation 6.2)."""

from telegraft.spec.raft.obligations import Breach, Timing
from telegraft.spec.raft.rules import all_members, is_quorum
from telegraft.spec.raft.state import Configuration, Id

HUNG_DISK_TIMEOUTS = 5
"""Election timeouts without a sync after which a disk counts as hung."""

CONTACT_TIMEOUTS = 10
"""Election timeouts after a server's last message in which a contact with it counts."""

FORGOT = "its incarnation has ended"
HUNG_DISK = "its disk hangs"
NO_QUORUM = "no quorum answers"
REMOVED = "it is no longer a voter"


def is_bridged(silent_ticks: float, timing: Timing, *, is_mid_message: bool) -> bool:
    """Return whether a *contact* between a leader and its follower counts, after this long without a message.

    A contact is a sign of life that overtakes delayed messages. It postpones an election and a step-down as a message
    would, but confirms no entry, read or lease. It counts only for a while, so that a leader whose messages never
    arrive is replaced. A large message that is partly there may take longer; the transport limits that. A leader must
    also make progress (``stalls``).
    """
    return is_mid_message or silent_ticks < CONTACT_TIMEOUTS * timing.election_ticks


class Leadership:
    """The contacts of leader ``i`` in its term. Times are in ticks."""

    def __init__(self, i: Id, timing: Timing, configuration: Configuration, now: int) -> None:
        self._id = i
        self._timing = timing
        self._elected_at = now
        self._supported_at = now  # when it last had responses of a quorum from within an election timeout
        self._answered_at: dict[Id, int] = {}
        self._heard_at: dict[Id, int] = {}  # by a response or a contact
        self._sent_at: dict[Id, int] = {}
        self.reconfigure(configuration, now)

    def reconfigure(self, configuration: Configuration, now: int) -> None:
        self._configuration = configuration
        self._sent_at = {j: self._sent_at.get(j, now) for j in all_members(configuration) if j != self._id}

    def answered(self, j: Id, now: int) -> None:
        """Note a response of this term. A rejection and the response to a snapshot chunk count too."""
        self._answered_at[j] = now
        self._heard_at[j] = now

    def contacted(self, j: Id, now: int, *, is_mid_message: bool) -> None:
        if j in self._answered_at and is_bridged(
            now - self._answered_at[j], self._timing, is_mid_message=is_mid_message
        ):
            self._heard_at[j] = now

    def sent_append(self, j: Id, now: int) -> None:
        if j in self._sent_at:
            self._check_heartbeat(j, now - 1)
            self._sent_at[j] = now

    def has_successor(self, now: int) -> bool:
        """Return whether another voter has answered within an election timeout."""
        since = now - self._timing.election_ticks
        return any(at > since for j, at in self._answered_at.items() if j in self._configuration.voters)

    def others_can_elect(self, now: int) -> bool:
        """Return whether the servers that were heard within an election timeout are a quorum without this one."""
        since = now - self._timing.election_ticks
        return is_quorum(self._configuration, [j for j, at in self._heard_at.items() if at > since])

    def check_tick(self, now: int, stalled_ticks: int) -> None:
        """A leader sends heartbeats, and notices within an election timeout that a quorum has been silent for one."""
        if self._is_hung(stalled_ticks):
            raise Breach("leader-timer", f"still leads after {stalled_ticks} ticks without a sync")

        if self._hears_quorum(now):
            self._supported_at = now
        if now - self._supported_at >= self._timing.election_ticks:
            raise Breach("leader-timer", "still leads an election timeout after it has lost its quorum")

        for j in self._sent_at:
            self._check_heartbeat(j, now)

    def check_stay(self, *, is_removed: bool) -> None:
        if is_removed:
            raise Breach("leader-timer", "still leads, although the loss of its vote is committed")

    def cause_of_step_down(self, now: int, stalled_ticks: int, *, is_removed: bool, is_tick: bool) -> str:
        """Within its term and its incarnation, a leader that is not stalled steps down only for three causes."""
        if is_removed:
            return REMOVED
        if self._is_hung(stalled_ticks):
            return HUNG_DISK
        has_waited = now - self._elected_at >= self._timing.election_ticks
        if is_tick and has_waited and not self._hears_quorum(now):
            return NO_QUORUM
        raise Breach("needless-step-down", "steps down, although its disk works and no quorum is overdue")

    def _is_hung(self, stalled_ticks: int) -> bool:
        return stalled_ticks >= HUNG_DISK_TIMEOUTS * self._timing.election_ticks

    def _hears_quorum(self, now: int) -> bool:
        since = now - self._timing.election_ticks
        heard = [j for j, at in self._heard_at.items() if at >= since]
        return is_quorum(self._configuration, [self._id, *heard])

    def _check_heartbeat(self, j: Id, now: int) -> None:
        silent = now - self._sent_at[j]
        if silent >= self._timing.heartbeat_ticks:
            raise Breach("leader-timer", f"has sent node {j} no heartbeat for {silent} ticks")
