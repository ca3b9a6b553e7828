"""Breadth-first search in fixed memory: eight bytes per state, plus four for its predecessor.

The search stores 64-bit fingerprints in a fixed-size open-addressing table, each with the slot of its predecessor. Only
the current and next levels hold full states. The search stops when the table reaches ``MAX_LOAD_FACTOR``.

As in TLC, two states with the same fingerprint count as one, so successors may be missed. The result reports the
collision probability, about n(n - 1) / 2^65 for n states.

To rebuild a counterexample, follow the predecessor slots back to an initial state, then walk forward, each time
choosing the successor that has the next fingerprint.
"""

import os
from array import array
from collections.abc import Iterable

from telegraft.model_checks.explorer.encoding import FINGERPRINT_BYTES, UnsupportedValue, canonical_bytes
from telegraft.model_checks.explorer.notation import action_name
from telegraft.model_checks.explorer.result import Path
from telegraft.model_checks.explorer.search.path_reconstruction import path_through_orbits, smallest
from telegraft.model_checks.explorer.search.property_checker import Finding
from telegraft.model_checks.explorer.search.search_base import BaseSearch
from telegraft.model_checks.explorer.specification import State
from telegraft.model_checks.explorer.transitions.transition_system import ExplorerError, Key

BYTES_PER_SLOT = FINGERPRINT_BYTES + 4

MAX_LOAD_FACTOR = 0.9
"""Maximum fraction of occupied slots; above it, probing is too slow."""

MIN_SLOTS = 1024
MAX_SLOTS = 1 << 32
"""Number of slots that four bytes can address."""

EMPTY = 0
"""Marks a free slot. A fingerprint of 0 is stored as 1."""

STATES_PER_CLOCK_CHECK = 1024


def physical_memory_bytes() -> int:
    """Return the machine's memory in bytes or, if that is unknown, the maximum size of the fingerprint table."""
    try:
        return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    except AttributeError, ValueError, OSError:
        return MAX_SLOTS * BYTES_PER_SLOT


def require_fingerprints(sample: Iterable[State]) -> None:
    """Raise ``ExplorerError`` now, if a search would once it came to one of these states."""
    try:
        for state in sample:
            canonical_bytes(state)
    except UnsupportedValue as value:
        raise _refusal(value) from None


def _refusal(value: UnsupportedValue) -> ExplorerError:
    return ExplorerError(
        f"a state contains a {value}, for which a memory limit has no exact fingerprint; search without that limit, "
        "or use numbers, strings, None, tuples, frozen sets, enumerations, dataclasses, attrs or pydantic"
    )


class BoundedMemory(BaseSearch):
    """A breadth-first search that stores fingerprints instead of states."""

    def _allocate_table(self) -> None:
        limits = self.limits
        assert limits.memory_bytes is not None
        slots = limits.memory_bytes // BYTES_PER_SLOT
        if not MIN_SLOTS <= slots <= MAX_SLOTS:
            raise ExplorerError(
                f"{limits.memory_bytes:,} bytes of memory is out of range; expected {MIN_SLOTS * BYTES_PER_SLOT:,} to "
                f"{MAX_SLOTS * BYTES_PER_SLOT:,}"
            )
        if limits.memory_bytes > physical_memory_bytes():
            raise ExplorerError(
                f"{limits.memory_bytes:,} bytes of memory requested, but this machine has {physical_memory_bytes():,}"
            )
        self._slots = slots
        self._capacity = int(slots * MAX_LOAD_FACTOR)
        try:
            self._fingerprints = array("Q", bytes(FINGERPRINT_BYTES)) * slots
            self._parents = array("L" if array("L").itemsize == 4 else "I", bytes(4)) * slots
        except MemoryError:
            raise ExplorerError(f"cannot allocate {limits.memory_bytes:,} bytes of memory; use a lower limit") from None

    def _fingerprint(self, key: Key) -> int:
        try:
            return self.system.fingerprint(key) or 1
        except UnsupportedValue as value:
            raise _refusal(value) from None

    def _find_slot(self, fingerprint: int) -> tuple[int, bool]:
        """Return the slot for a fingerprint, and whether the fingerprint is already stored there."""
        fingerprints = self._fingerprints
        slots = self._slots
        slot = fingerprint % slots
        while True:
            stored = fingerprints[slot]
            if stored == fingerprint:
                return slot, True
            if stored == EMPTY:
                return slot, False
            slot = slot + 1 if slot + 1 < slots else 0

    def run(self) -> None:
        self._allocate_table()
        starts = self.system.initial()
        self.starts = len(starts)
        level: list[tuple[Key, int]] = []
        for key in self.system.canonical(set(starts)):
            fingerprint = self._fingerprint(key)
            slot, known = self._find_slot(fingerprint)
            if not known:
                self._fingerprints[slot] = fingerprint
                self._parents[slot] = slot  # an initial state is its own predecessor
                level.append((key, slot))
        self.distinct = len(level)
        while level:
            self.depth += 1
            keys = [key for key, _ in level]
            if self._check(keys):
                break
            self.stopped = self.stopped or self._depth_limit(self.depth)
            if self.stopped is not None:
                break
            level = self._next_level(level)
            if self.report_first(self.beyond.take_findings()):
                break
            if self.stopped is None:
                self._observe(keys)
            self._report_progress(len(level))
        self.collision_probability = self.distinct * (self.distinct - 1) / 2.0 ** (8 * FINGERPRINT_BYTES + 1)

    def _next_level(self, level: list[tuple[Key, int]]) -> list[tuple[Key, int]]:
        system = self.system
        limits = self.limits
        generated = self.tally.generated
        cut = self.tally.cut
        next_level: list[tuple[Key, int]] = []

        for count_done, (key, parent_slot) in enumerate(level):
            if count_done % STATES_PER_CLOCK_CHECK == 0 and self.clock.is_over:
                self.stopped = self.clock.stop_reason
                return next_level
            for action, after, bound in system.steps(key, self.beyond.on_cut):
                name = action_name(action)
                generated[name] += 1
                if bound is not None:
                    cut[bound] += 1
                if bound is not None or after == key:
                    continue

                if system.is_symmetric:
                    (after,) = system.canonical({after})
                fingerprint = self._fingerprint(after)
                slot, known = self._find_slot(fingerprint)
                if known:
                    continue

                if self.distinct >= self._capacity:
                    self.stopped = f"{limits.memory_bytes:,} bytes of memory"
                    return next_level
                self._fingerprints[slot] = fingerprint
                self._parents[slot] = parent_slot
                self.distinct += 1
                self.by_action[name] += 1
                next_level.append((after, slot))
        self.stopped = self._state_limit()
        return next_level

    def path_to(self, finding: Finding) -> Path:
        slot, _ = self._find_slot(self._fingerprint(finding.key))
        trail = [self._fingerprints[slot]]
        while self._parents[slot] != slot:
            slot = self._parents[slot]
            trail.append(self._fingerprints[slot])
        trail.reverse()
        starts = self.system.canonical(set(self.system.initial()))
        chain = [self._with_fingerprint(starts, trail[0])]
        for fingerprint in trail[1:]:
            after = {step.key for step in self.system.steps(chain[-1]) if step.bound is None}
            chain.append(self._with_fingerprint(self.system.canonical(after), fingerprint))
        shows = self.checker.step_predicate(finding.property_index)
        return path_through_orbits(self.system, chain, finding.action, shows)

    def _with_fingerprint(self, keys: set[Key], fingerprint: int) -> Key:
        return smallest(self.system, [key for key in keys if self._fingerprint(key) == fingerprint])
