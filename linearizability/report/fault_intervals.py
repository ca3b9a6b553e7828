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

    def end_or(self, history_end: int) -> int:
        return history_end if self.end is None else self.end

    @property
    def label(self) -> str:
        """A one-line description of the fault."""
        action = self.description or " ".join([self.kind, ", ".join(self.nodes)]).strip()
        return action if action.split(" ")[0] == self.family else f"{self.family}: {action}"


@dataclass(frozen=True, slots=True)
class Leadership:
    """An interval in which one node was the last observed leader, in one term."""

    node: str
    term: int
    start: int
    end: int

    @property
    def label(self) -> str:
        return f"leader: node {self.node}, term {self.term}"


class FaultPairing:
    """Matches the start and end records of faults, in recorded order."""

    def __init__(self) -> None:
        self._open: dict[tuple[str, str, tuple[str, ...]], deque[tuple[int, str]]] = {}
        self._faults: list[Fault] = []

    def add(self, at: int, family: str, value: Any) -> None:
        """Add a fault's start or end record; any other is an instant. Raise ``ValueError`` for a bad node list."""
        fields: Mapping[str, Any] = value if isinstance(value, Mapping) else {}
        nodes = fields.get("nodes") or []
        if not isinstance(nodes, Sequence) or isinstance(nodes, str):
            raise ValueError(f"the nodes of fault {family} are not a list")
        key = (family, str(fields.get("kind") or family), tuple(str(node) for node in nodes))
        description = str(fields.get("description") or "")
        phase = fields.get("phase")
        if not fields and value is not None:
            description = value if isinstance(value, str) else literal(value)
        if phase == "start":
            self._open.setdefault(key, deque()).append((at, description))
        elif phase == "end" and self._open.get(key):
            start, started = self._open[key].popleft()
            self._faults.append(Fault(*key, started or description, start, at))
        else:
            self._faults.append(Fault(*key, description, at, at))

    def faults(self) -> tuple[Fault, ...]:
        """Return all faults, sorted by start."""
        unclosed = [Fault(*key, text, at, None) for key, starts in self._open.items() for at, text in starts]
        return tuple(sorted([*self._faults, *unclosed], key=lambda fault: fault.start))


def leaderships(observations: Iterable[tuple[int, str, int]], history_end: int) -> tuple[Leadership, ...]:
    """Merge chronological leader observations ``(time, node, term)`` into one interval per leader and term."""
    changes: list[tuple[int, str, int]] = []
    for at, node, term in observations:
        if not changes or changes[-1][1:] != (node, term):
            changes.append((at, node, term))
    marks = [*changes, (history_end, "", 0)]
    return tuple(Leadership(node, term, start, end) for (start, node, term), (end, _, _) in pairwise(marks))
