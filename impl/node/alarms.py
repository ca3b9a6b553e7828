"""Tracks a node's alarms: the conditions that make it unhealthy although it runs.

The component that detects a condition activates its alarm, and clears it when the condition ends. Alarms are not
stored, so that component must detect the condition again after a restart. Every active alarm appears in the node's log,
status and metrics, and in the cluster's health.

An alarm may also take the node out of service. It is then not ready, refuses reads and writes, and gives up leadership
if another voter can take it. It keeps replicating and voting, because its log may be the only complete one.

The component says what has happened. The table in this module says what the operator should do about it.
"""

from collections.abc import Callable
from enum import StrEnum
from typing import NamedTuple

import structlog

from telegraft.impl.node.service import NotDone

log = structlog.get_logger()


class Action(StrEnum):
    """What an operator does. Each value is a heading of the manual's page on recovery."""

    WAIT = "wait"
    FIX = "fix the machine"  # its disk, clock, network, options or program
    REPLACE = "replace the node"
    RECOVER = "recover"  # never the first choice, because no single node can tell that a majority is gone for good


class AlarmKind(NamedTuple):
    """A condition that an operator should know of."""

    name: str  # a stable code, for metrics and as the reason of refusals
    action: Action
    advice: str
    stops_service: bool


SEE_MANUAL = "(see `telegraft manual operations/recovery`)"

_WITHOUT_MAJORITY = (
    "If the whole cluster has no leader or cannot serve, start the missing voters. If half or more of the voters are "
    f"fenced, without a state or gone for good, {Action.RECOVER} instead, with `telegraft recover` or, if embedded, "
    "recover()"
)

FENCED = AlarmKind(
    "fenced", Action.WAIT, f"The leader repairs a fenced member. {_WITHOUT_MAJORITY}", stops_service=True
)
DIVERGED = AlarmKind(
    "state-diverged",
    Action.WAIT,
    "The node serves again once a majority has confirmed or replaced its state. Then check its disk and memory. "
    f"{_WITHOUT_MAJORITY}",
    stops_service=True,
)
REBUILDING = AlarmKind("state-rebuilding", Action.WAIT, "Then check its disk and memory", stops_service=True)

DISK_HUNG = AlarmKind(
    "disk-hung",
    Action.FIX,
    "Check the disk and the kernel log. If the disk has failed, replace the node",
    stops_service=True,
)
STATE_MACHINE_HUNG = AlarmKind(
    "state-machine-hung",
    Action.FIX,
    "Check the disk, and the state machine's process if it has one",
    stops_service=True,
)
FILES_MISSING = AlarmKind(
    "files-missing",
    Action.FIX,
    "If no other node has the data, do not stop this one before you have rescued it. If a lookup failed, check "
    "the disk and the permissions. Move the files back if you can. Otherwise restart the node, or replace it if its "
    "whole directory is gone",
    stops_service=True,
)
LINK_STALLED = AlarmKind(
    "link-stalled",
    Action.FIX,
    "Check that those nodes run, and that the network between them passes large packets in both directions. A tunnel "
    "may need a lower MTU. No restart is needed",
    stops_service=True,
)
CLOCK_SKEW = AlarmKind(
    "clock-skew", Action.FIX, "Synchronize the clocks (NTP); no restart is needed", stops_service=False
)
LONG_ROUND_TRIP = AlarmKind(
    "long-round-trip", Action.FIX, "Check the network, or change that option and restart the nodes", stops_service=False
)
LOG_END_LOST = AlarmKind("log-end-lost", Action.FIX, "Check the disk", stops_service=False)
SNAPSHOT_LOST = AlarmKind(
    "snapshot-lost",
    Action.FIX,
    "Start the missing voters. If they are gone for good, recover instead",
    stops_service=False,
)
DISPUTED = AlarmKind(
    "state-disputed",
    Action.FIX,
    "Start the missing voters. If none is missing, find the wrong state with the doctor",
    stops_service=False,
)
SNAPSHOT_UNVERIFIED = AlarmKind(
    "snapshot-unverified",
    Action.FIX,
    "If the replicated program has changed, run the previous one and take a backup. Otherwise, have the state rebuilt",
    stops_service=False,
)
RESULTS_DISPUTED = AlarmKind(
    "results-disputed", Action.FIX, "Start any missing voters, and correct the program", stops_service=False
)

LOG_DIVERGED = AlarmKind(
    "log-diverged",
    Action.REPLACE,
    "First stop it and save those writes (telegraft backup --config). To keep its history instead of the cluster's, "
    "restore that backup on all members",
    stops_service=True,
)
SUPERSEDED = AlarmKind(
    "superseded",
    Action.REPLACE,
    "If only the wrong directory is mounted, mount the right one instead. If a majority has lost its directories, "
    "recover instead",
    stops_service=True,
)
FOREIGN_PEER = AlarmKind(
    "foreign-peer",
    Action.REPLACE,
    "That means each node of the cluster that you do not keep, which need not be this one",
    stops_service=False,
)


class Alarms:
    """The active alarms of one node."""

    def __init__(self, node_id: int) -> None:
        self._node_id = node_id
        self._active: dict[AlarmKind, str] = {}
        self.blocking: AlarmKind | None = None
        """The oldest active alarm that stops service."""
        self.on_change: list[Callable[[], None]] = []
        """Called after an alarm was activated or cleared. They must not block or step the Raft core."""
        self.advice_without_membership = ""
        """Set while the cluster no longer uses this node. Repairing the node or the cluster would then be wrong."""

    def activate(self, kind: AlarmKind, problem: str) -> None:
        """Activate an alarm, or update its description of what has happened. Anyone may read that."""
        is_new = kind not in self._active
        self._active[kind] = problem
        if is_new:
            log.error("alarm raised", alarm=kind.name, detail=self._detail(kind))
            self._changed()

    def clear(self, kind: AlarmKind) -> None:
        """Clear an alarm if it is active."""
        if kind in self._active:
            del self._active[kind]
            log.info("alarm cleared", alarm=kind.name)
            self._changed()

    def _changed(self) -> None:
        self.blocking = next((kind for kind in self._active if kind.stops_service), None)
        for observe in self.on_change:
            observe()

    def check_invariants(self) -> None:
        assert self.blocking == next(iter(self.all_blocking()), None), "the oldest alarm that stops service blocks"
        assert len(self.details()) == len(self._active), "alarms have distinct names"

    def __contains__(self, kind: AlarmKind) -> bool:
        return kind in self._active

    def all_blocking(self) -> list[AlarmKind]:
        """Return the active alarms that stop service."""
        return [kind for kind in self._active if kind.stops_service]

    def details(self) -> dict[str, str]:
        """Return the detail of each active alarm, by name."""
        return {kind.name: self._detail(kind) for kind in self._active}

    def _detail(self, kind: AlarmKind) -> str:
        """Say what has happened, and what to do."""
        problem = self._active[kind]
        if self.advice_without_membership and kind.action != Action.REPLACE:
            return f"{problem}. But {self.advice_without_membership}"
        return f"{problem}. Action: {kind.action}. {kind.advice} {SEE_MANUAL}"

    def check_in_service(self) -> None:
        """Raise ``NotDone`` if an alarm has taken the node out of service."""
        kind = self.blocking
        if kind is not None:
            raise NotDone(kind.name, f"node {self._node_id} is out of service: {self._detail(kind)}")
