"""Leadership transfer: its cause, its target and its deadline (dissertation 3.10)."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from telegraft.spec.raft.obligations import Breach, Timing
from telegraft.spec.raft.state import NOBODY, Configuration, Id

FULL_DISK_TIMEOUTS = 3
"""Election timeouts within which a leader with a full disk tries to hand over to a voter that answers."""


class FollowerStatus(NamedTuple):
    """What a leader has been told about another member."""

    silent_ticks: float  # since its last response or vote; infinite without one
    missing_entries: int
    backlog: int  # entries that it has not applied
    is_reachable: bool  # no message to it was reported lost since that response


class Transfers:
    """The transfers of one leader, of which one runs at a time. Times are in ticks."""

    def __init__(self, timing: Timing) -> None:
        self._timing = timing
        self.target: Id = NOBODY
        self._earliest_end = 0
        self._deadline = 0
        self._last_index = 0
        self._has_told_target = False
        self._idle_ticks = 0  # for which it could have begun a transfer that it needs

    def expire(self, now: int, *, continues: bool) -> None:
        """A transfer lasts an election timeout. It may last another from when the target is told to stand, since
        catching up and standing take a round trip each."""
        if now >= (self._deadline if continues else self._earliest_end):
            self.target = NOBODY

    def begin(self, target: Id, configuration: Configuration, last_index: int, now: int) -> None:
        """Begin a transfer, because it was requested or the disk is full."""
        if self.target:
            raise Breach("wrong-transfer", f"begins a transfer while that to node {self.target} is in progress")
        if target not in configuration.voters or configuration.outgoing:
            raise Breach("wrong-transfer", f"begins a transfer to node {target} under {configuration}")
        self.target = target
        self._earliest_end = now + self._timing.election_ticks
        self._deadline = self._earliest_end
        self._last_index = last_index
        self._has_told_target = False

    def check(self, target: Id, told: Sequence[Id], last_index: int, match_index: int, now: int) -> None:
        """During a transfer the log does not grow, and the target is told to stand as soon as it has all of it."""
        if target and target != self.target:
            raise Breach("leader-timer", f"has an expired or unrequested transfer to node {target}")
        if target != self.target:
            raise Breach("wrong-transfer", f"gives up the transfer to node {self.target} within an election timeout")
        if any(j != target for j in told):
            raise Breach("wrong-transfer", f"hands over to {list(told)} without such a transfer")
        if not target:
            return

        if last_index != self._last_index:
            raise Breach("wrong-transfer", "appends to its log during a transfer")
        if told and match_index < last_index:
            raise Breach("wrong-transfer", f"hands over to node {target}, which lacks entries")
        if told:
            self._has_told_target = True
            self._deadline = now + self._timing.election_ticks
        if match_index == last_index and not self._has_told_target:
            raise Breach("wrong-transfer", f"does not hand over to node {target}, which has caught up")

    def check_full_disk(self, ticks: int, *, could_hand_over: bool) -> None:
        """A leader that cannot write does not keep its office from a server that can."""
        self._idle_ticks = self._idle_ticks + ticks if could_hand_over and not self.target else 0
        if self._idle_ticks > FULL_DISK_TIMEOUTS * self._timing.election_ticks:
            raise Breach("leader-timer", "has a full disk, but does not try to hand over its leadership")


def check_departure(told: Sequence[Id], *, is_removed: bool, has_successor: bool) -> None:
    """A removed leader names a successor as it steps down, so that no timeout is needed. A deposed one names none."""
    if told and not is_removed:
        raise Breach("wrong-transfer", f"hands over to {list(told)}, although it no longer leads")
    if is_removed and has_successor and not told:
        raise Breach("wrong-transfer", "leaves without handing over to a voter that answers")


def check_successor(chosen: Id, voters: Mapping[Id, FollowerStatus], timing: Timing) -> None:
    """A leader that is free to choose picks a voter that answers, and none to which another is plainly preferable."""
    status = voters.get(chosen)
    if status is None or status.silent_ticks >= timing.election_ticks:
        raise Breach("wrong-transfer", f"chooses node {chosen} as its successor, which is not a voter that answers")

    for j, other in voters.items():
        is_as_responsive = other.is_reachable and other.silent_ticks <= max(status.silent_ticks, timing.heartbeat_ticks)
        is_as_ready = other.missing_entries <= status.missing_entries and other.backlog <= status.backlog
        is_ahead = other.missing_entries < status.missing_entries or other.backlog < status.backlog
        if is_as_responsive and is_as_ready and is_ahead:
            raise Breach("wrong-transfer", f"chooses node {chosen} as its successor, although node {j} is ahead of it")
