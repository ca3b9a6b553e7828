"""Decides which faults of a run count.

A fault is *tested* if it took effect, acknowledged updates were at stake, and they were read afterwards. It is *missed*
if it took no effect, and otherwise *untested*. So is a kill or a pause that did not reach the server of each victim,
and a fault on workers that had not begun to work.

An update is at stake from its acknowledgment until it is overwritten or removed. It tests a fault if it was
acknowledged before the fault's *exposure* ended, and was still at stake for a read that was invoked after the exposure
began. The exposure is the whole fault, or for a kill the time that its nodes are down: an update after the restart, or
a read before the kill, says nothing about it. Some read must also follow the healing, which can lose data too.

Times are ticks of a counter, since only the order of events matters.

Counts of successes cannot replace this rule, because they pass a store that first works after its only kill.
"""

import math
from collections.abc import Hashable, Iterable, Mapping
from dataclasses import dataclass
from typing import Literal, TypeAlias

Effect: TypeAlias = tuple[Literal["read", "add", "overwrite", "remove"], Hashable]
"""What a successful operation did, and to which key. ``add`` is any update that leaves earlier ones visible."""

FaultOutcome: TypeAlias = Literal["tested", "untested", "missed"]

OUTCOMES: tuple[FaultOutcome, ...] = ("tested", "untested", "missed")


@dataclass(frozen=True)
class Unreached:
    """Why a fault missed its subject, as when a kill leaves the owner of a node's ports running."""

    reason: str
    doubt: str = ""  # set if the run cannot be valid, whatever its other faults have tested
    is_harmless: bool = False  # the run can be valid with its other faults, even if it had to test this family


@dataclass(eq=False)
class Entry:
    """A fault that has started."""

    family: str
    description: str
    kills: tuple[int, ...]  # the nodes that it takes down
    exposed_from: int
    exposed_until: float = math.inf
    healed_at: float = math.inf
    is_down: bool = False
    took_effect: bool = False
    is_cut_short: bool = False  # the faults ended while it was still starting
    had_stake: bool = False
    pauses: tuple[int, ...] = ()  # the nodes that it pauses

    @property
    def is_active(self) -> bool:
        return self.healed_at == math.inf


type Causes = Mapping[Entry, Unreached]
"""The faults that the checks have found to miss their subject."""

NO_CAUSES: Causes = frozendict()


class FaultLedger:
    """Follows the faults and the successful operations of a run as they happen."""

    def __init__(self) -> None:
        self.entries: list[Entry] = []
        self.updates = 0
        """The operations that changed something and were acknowledged."""
        self.updates_until_healed = 0
        """Those of them that came before the last fault had healed."""
        self._now = 0
        self._at_stake: dict[Hashable, int] = {}  # key -> when its oldest visible update was acknowledged
        self._read_at: dict[Hashable, int] = {}  # key -> when its last successful read was invoked
        self._last_read_at = 0
        self._killed_at = 0
        self._exposed: set[Entry] = set()
        self._unread: set[Entry] = set()

    def tick(self) -> int:
        """Return the time of an event that happens now."""
        self._now += 1
        return self._now

    # --- operations ---

    def acknowledge(self, effects: Iterable[Effect], invoked_at: int) -> None:
        """Take note of an operation that has just succeeded."""
        now = self.tick()
        is_update = False
        for kind, key in effects:
            if kind == "read":
                self._read(key, invoked_at)
            elif kind == "remove":
                self._at_stake.pop(key, None)
                self._read_at.pop(key, None)
            else:
                is_update = True
                if kind == "overwrite" or key not in self._at_stake:
                    self._at_stake[key] = now
        if is_update:
            self.updates += 1

    def _read(self, key: Hashable, invoked_at: int) -> None:
        self._last_read_at = max(self._last_read_at, invoked_at)
        updated_at = self._at_stake.get(key, math.inf)
        if updated_at > invoked_at:  # the read was free to miss it
            return
        self._read_at[key] = invoked_at
        self._unread -= {e for e in self._unread if updated_at < e.exposed_until and e.exposed_from < invoked_at}

    @property
    def is_drained(self) -> bool:
        """Whether there were updates, but all have been removed again."""
        return self.updates > 0 and not self._at_stake

    def awaits_read(self, key: Hashable) -> bool:
        """Return whether the key has an update from before the last kill, and has not been read since that kill."""
        return max(self._at_stake.get(key, math.inf), self._read_at.get(key, 0)) < self._killed_at

    # --- faults ---

    def start(self, family: str, description: str, kills: tuple[int, ...] = (), pauses: tuple[int, ...] = ()) -> Entry:
        """Take note of a fault that is about to start. The caller sets ``took_effect``."""
        entry = Entry(family, description, kills, self.tick(), pauses=pauses)
        self.entries.append(entry)
        self._exposed.add(entry)
        self._unread.add(entry)
        return entry

    def node_changed(self, node: int, state: str) -> None:
        """Narrow the exposure of the faults that kill this node, which has just entered ``state``."""
        for entry in [entry for entry in self._exposed if node in entry.kills]:
            if state == "down":
                entry.is_down = True
                entry.exposed_from = self._killed_at = self.tick()
                self._unread.add(entry)
            elif entry.is_down:
                self._end_exposure(entry)
                self._killed_at = self.tick()  # a reply may have arrived after its node went down

    def active_kills(self, node: int) -> list[str]:
        """Return the families of the faults that have already taken this node down, and have not healed."""
        active = (entry for entry in self.entries if entry.is_down and entry.is_active)
        return [entry.family for entry in active if node in entry.kills]

    def healed(self, entry: Entry) -> None:
        if entry in self._exposed:
            self._end_exposure(entry)
        entry.healed_at = self.tick()
        self.updates_until_healed = self.updates

    def _end_exposure(self, entry: Entry) -> None:
        self._exposed.remove(entry)
        entry.exposed_until = self.tick()
        entry.had_stake = bool(self._at_stake)

    # --- results ---

    def outcome(self, entry: Entry, unreached: Causes = NO_CAUSES) -> FaultOutcome:
        if not entry.took_effect:
            return "missed"
        return "untested" if self._why_untested(entry, unreached) else "tested"

    def may_be_tested(self, entry: Entry) -> bool:
        """Return whether a fault is tested, or will be once every key has been read."""
        if not entry.took_effect or entry.is_cut_short:
            return False
        return entry not in self._unread or any(at < entry.exposed_until for at in self._at_stake.values())

    def _why_untested(self, entry: Entry, unreached: Causes) -> str:
        if entry in unreached:
            return unreached[entry].reason
        if entry.is_cut_short:
            return "the faults ended before it was complete"
        is_unread = entry in self._unread
        if is_unread and not entry.had_stake:
            return "no acknowledged update was at stake"
        if self._last_read_at < entry.healed_at:
            return "no read succeeded after it had healed"
        return "the updates at stake were overwritten or never read" if is_unread else ""

    def outcomes(self, unreached: Causes = NO_CAUSES) -> dict[str, dict[str, int]]:
        """Count the faults that started, by family and outcome."""
        counts: dict[str, dict[str, int]] = {}
        for entry in self.entries:
            row = counts.setdefault(entry.family, dict.fromkeys(OUTCOMES, 0))
            row[self.outcome(entry, unreached)] += 1
        return counts

    def untested(self, unreached: Causes = NO_CAUSES) -> list[str]:
        """Describe each untested fault, with the reason."""
        entries = (entry for entry in self.entries if self.outcome(entry, unreached) == "untested")
        return [f"{entry.description} (untested: {self._why_untested(entry, unreached)})" for entry in entries]
