"""Tracks a node's alarms: the conditions that make it unhealthy although it runs.

The component that detects a condition activates its alarm, and clears it when the condition ends. Alarms are not
stored, so that component must detect the condition again after a restart. Every active alarm appears in the node's log,
status and metrics, and in the cluster's health.

An alarm may also take the node out of service. It is then not ready, refuses reads and writes, and gives up leadership
if another voter can take it. It keeps replicating and voting, because its log may be the only complete one.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

import structlog

from impl.node.service import NotDone

log = structlog.get_logger()


class AlarmKind(NamedTuple):
    """A condition that an operator should know of."""

    name: str  # a stable code, for metrics and as the reason of refusals
    stops_service: bool


RESULTS_DISPUTED = AlarmKind("results-disputed", stops_service=False)
REPLAY_DIFFERS = AlarmKind("replay-differs", stops_service=False)
DIVERGED = AlarmKind("state-diverged", stops_service=True)
DISPUTED = AlarmKind("state-disputed", stops_service=False)
SNAPSHOTS_DIFFER = AlarmKind("snapshots-differ", stops_service=False)
DISK_HUNG = AlarmKind("disk-hung", stops_service=True)
STATE_MACHINE_HUNG = AlarmKind("state-machine-hung", stops_service=True)
FILES_MISSING = AlarmKind("files-missing", stops_service=True)
FENCED = AlarmKind("fenced", stops_service=True)
LOG_DIVERGED = AlarmKind("log-diverged", stops_service=True)
LOG_END_LOST = AlarmKind("log-end-lost", stops_service=False)
CLOCK_SKEW = AlarmKind("clock-skew", stops_service=False)
FOREIGN_PEER = AlarmKind("foreign-peer", stops_service=False)
SUPERSEDED = AlarmKind("superseded", stops_service=True)
LONG_ROUND_TRIP = AlarmKind("long-round-trip", stops_service=False)
SNAPSHOT_UNVERIFIED = AlarmKind("snapshot-unverified", stops_service=False)
SNAPSHOT_LOST = AlarmKind("snapshot-lost", stops_service=False)
REBUILDING = AlarmKind("state-rebuilding", stops_service=True)


class Alarms:
    """The active alarms of one node."""

    def __init__(self, node_id: int) -> None:
        self._node_id = node_id
        self._active: dict[AlarmKind, str] = {}
        self.blocking: AlarmKind | None = None
        """The oldest active alarm that stops service."""
        self.on_change: list[Callable[[], None]] = []
        """Called after an alarm was activated or cleared. They must not block or step the Raft core."""

    def activate(self, kind: AlarmKind, detail: str) -> None:
        """Activate an alarm, or update its detail: what happened and what to do. Anyone may read the detail."""
        is_new = kind not in self._active
        self._active[kind] = detail
        if is_new:
            log.error("alarm raised", alarm=kind.name, detail=detail)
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
        return {kind.name: detail for kind, detail in self._active.items()}

    def check_in_service(self) -> None:
        """Raise ``NotDone`` if an alarm has taken the node out of service."""
        kind = self.blocking
        if kind is not None:
            raise NotDone(kind.name, f"node {self._node_id} is out of service: {self._active[kind]}")
