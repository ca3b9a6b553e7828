"""Turns a history's fault records and leader observations into time intervals.

The start and end of a fault are two ``nemesis`` records with the same family (``f``), kind and nodes; the oldest start
is matched first. A fault without an end lasts until the end of the history. An unmatched end, or a record without a
phase, is kept as an instant. A leader observation holds until one with a different node or term.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from linearizability.report.palette import family_slots, node_slots
from linearizability.values import literal


@dataclass(frozen=True, slots=True)
class Fault:
    """One fault from its start to its end, in ticks of the recording's clock."""

    family: str
    kind: str
    nodes: tuple[str, ...]
    description: str
    start: int
    end: int | None  # None: never ended in this history

    def until(self, recording_end: int) -> int:
        return recording_end if self.end is None else self.end

    @property
    def words(self) -> str:
        """A one-line description of the fault."""
        done = self.description or " ".join([self.kind, ", ".join(self.nodes)]).strip()
        return f"{self.family}: {done}"


@dataclass(frozen=True, slots=True)
class Leadership:
    """An interval in which one node was the last observed leader, in one term."""

    node: str
    term: int
    start: int
    end: int

    @property
    def words(self) -> str:
        return f"leader: node {self.node}, term {self.term}"


@dataclass(frozen=True, slots=True)
class Strip:
    """A labeled interval above the rows of a drawing. ``slot_class`` is its color, such as "fault-2"."""

    slot_class: str
    words: str
    start: int
    end: int
    is_shade: bool  # whether it shades the rows beneath


class FaultPairing:
    """Matches the start and end records of faults, in recorded order."""

    def __init__(self) -> None:
        self._open: dict[tuple[str, str, tuple[str, ...]], deque[tuple[int, str]]] = {}
        self._faults: list[Fault] = []

    def take(self, at: int, family: str, value: Any) -> None:
        """Add a record. An unrecognized value becomes an instant. Raise ``ValueError`` if its nodes are not a list."""
        fields: Mapping[str, Any] = value if isinstance(value, Mapping) else {}
        nodes = fields.get("nodes") or []
        if not isinstance(nodes, Sequence) or isinstance(nodes, str):
            raise ValueError(f"the nodes of fault {family} are not a list")
        key = (family, str(fields.get("kind") or family), tuple(str(node) for node in nodes))
        words = str(fields.get("description") or "")
        phase = fields.get("phase")
        if not fields and value is not None:
            words = value if isinstance(value, str) else literal(value)
        if phase == "start":
            self._open.setdefault(key, deque()).append((at, words))
        elif phase == "end" and self._open.get(key):
            start, started = self._open[key].popleft()
            self._faults.append(Fault(*key, started or words, start, at))
        else:
            self._faults.append(Fault(*key, words, at, at))

    def faults(self) -> tuple[Fault, ...]:
        """Return all faults, sorted by start."""
        unclosed = [Fault(*key, words, at, None) for key, starts in self._open.items() for at, words in starts]
        return tuple(sorted([*self._faults, *unclosed], key=lambda fault: fault.start))


def leaderships(seen: Iterable[tuple[int, str, int]], recording_end: int) -> tuple[Leadership, ...]:
    """Merge chronological observations ``(time, node, term)`` into intervals."""
    changes: list[tuple[int, str, int]] = []
    for at, node, term in seen:
        if not changes or changes[-1][1:] != (node, term):
            changes.append((at, node, term))
    marks = [*changes, (recording_end, "", 0)]
    return tuple(Leadership(node, term, start, end) for (start, node, term), (end, _, _) in pairwise(marks))


def strips(
    faults: Sequence[Fault], leaders: Sequence[Leadership], window: tuple[int, int], recording_end: int
) -> list[Strip]:
    """Return the leaders and then the faults that overlap a time window."""
    start, until = window
    nodes = node_slots(leader.node for leader in leaders)
    families = family_slots(fault.family for fault in faults)
    found = [
        Strip(f"node-{nodes[leader.node]}", leader.words, leader.start, leader.end, False)
        for leader in leaders
        if leader.start <= until and leader.end >= start
    ]
    for fault in faults:
        end = fault.until(recording_end)
        if fault.start <= until and end >= start:
            found.append(Strip(f"fault-{families[fault.family]}", fault.words, fault.start, end, True))
    return found
