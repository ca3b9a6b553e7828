"""Decides at which of a node's syncs and renames it is killed.

Nearly all such calls are syncs of one log, so a randomly chosen call would hardly ever be another. Calls are therefore
grouped by kind and file, and a crash point first selects a group.
"""

import re
from collections import Counter
from typing import Annotated, Literal, NamedTuple

import msgspec

STARTUP_S = 0.5
"""Calls this soon after a restarted node's first call are part of its recovery, and may not recur while it serves."""

MAX_GROUPS = 10_000

CALLS_PER_SKIP = 8
"""A point skips at most one call of its group for this many that were seen, since the next may be far off."""

SERIAL_NUMBER = re.compile(r"[0-9a-fA-F]*[0-9][0-9a-fA-F]*")

Count = Annotated[int, msgspec.Meta(ge=0)]
Milliseconds = Annotated[int, msgspec.Meta(ge=0, le=60_000)]


class CrashPoint(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The moment of one kill. Once it is reached, no further sync of the node returns."""

    moment: Literal["before", "after"] = "before"
    call: Literal["any", "sync", "rename"] = "any"
    group: Count | None = None  # selects one of the groups seen so far; None for a call of any group
    skip: Count = 0  # how many matching calls pass first
    wait_ms: Milliseconds = 3000  # for a matching call
    hold_ms: Milliseconds = 0  # from the call to the kill, in which premature replies reach their clients
    keeps_power: bool = False  # makes this a plain kill in a fault that otherwise cuts the power
    # The journal has just saved the names; a point with a group prefers an unsynced copy. Plain kills omit the key.
    after_timer: bool | msgspec.UnsetType = msgspec.UNSET


class DiskCall(NamedTuple):
    kind: Literal["sync", "rename"]
    path: str  # of a rename, the new one; relative if it is in the node's directory

    def __str__(self) -> str:
        return f"a sync of {self.path}" if self.kind == "sync" else f"a rename to {self.path}"

    @property
    def group(self) -> DiskCall:
        return DiskCall(self.kind, SERIAL_NUMBER.sub("#", self.path))


class CallCounts:
    """How often a node has made the calls of each group, over all its starts."""

    def __init__(self) -> None:
        self.total: Counter[DiskCall] = Counter()
        self.while_serving: Counter[DiskCall] = Counter()
        self._serving_from_s: float | None = 0.0

    def note_start(self) -> None:
        self._serving_from_s = None

    def add(self, call: DiskCall, now_s: float) -> None:
        if self._serving_from_s is None:
            self._serving_from_s = now_s + STARTUP_S

        group = call.group
        if group not in self.total and len(self.total) >= MAX_GROUPS:
            return
        self.total[group] += 1
        if now_s >= self._serving_from_s:
            self.while_serving[group] += 1


class Trigger:
    """Waits for the call of one crash point.

    Groups that were seen at most once count as one, so that files with random names do not crowd out the others.
    """

    def __init__(self, point: CrashPoint, counts: CallCounts, *, is_recovery: bool) -> None:
        self.point = point
        self._skips = point.skip
        self._wanted: DiskCall | None = None
        self._unwanted: set[DiskCall] = set()
        if point.group is None:
            return

        seen = counts.total if is_recovery else counts.while_serving
        groups = [group for group in seen if point.call in ("any", group.kind)]
        recurring = sorted(group for group in groups if seen[group] > 1)
        expects_others = is_recovery or not recurring or len(groups) > len(recurring)
        choices: list[DiskCall | None] = [*recurring, None] if expects_others else [*recurring]

        self._wanted = choices[point.group % len(choices)]
        if self._wanted is None:
            self._unwanted = set(recurring)
            self._skips %= max(1, len(groups) - len(recurring))
        else:
            self._skips %= 1 + seen[self._wanted] // CALLS_PER_SKIP

    def fires_at(self, call: DiskCall) -> bool:
        """Count a call, and return whether it is the awaited one."""
        if self.point.call not in ("any", call.kind):
            return False
        if self._wanted not in (None, call.group) or call.group in self._unwanted:
            return False
        self._skips -= 1
        return self._skips < 0
