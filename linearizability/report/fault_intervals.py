"""Faults and leaders during a run, as stretches of time.

Theory of operation
-------------------
*Faults.* The start and the end of a fault are two records of process ``nemesis``; they belong together when family
(the record's ``f``), kind and nodes are the same, the oldest start first. A fault that is never ended lasts until the
end of the recording. An end without a start, or a record without a phase, is kept as an instant, so that no record is
missing from the page.

*Leaders.* Each observation (``leader`` of process ``cluster``, with node and term) holds until another one differs.
from it in node or term.

Both are drawn as strips above the operations; faults shade the operations beneath them as well.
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
        """The fault in one line."""
        done = self.description or " ".join([self.kind, ", ".join(self.nodes)]).strip()
        return f"{self.family}: {done}"


@dataclass(frozen=True, slots=True)
class Leadership:
    """A stretch of time in which the same node was last seen to lead in the same term."""

    node: str
    term: int
    start: int
    end: int

    @property
    def words(self) -> str:
        return f"leader: node {self.node}, term {self.term}"


@dataclass(frozen=True, slots=True)
class Strip:
    """A stretch of time with a name, above the rows of a drawing. ``slot_class``: its colour, such as "fault-2"."""

    slot_class: str
    words: str
    start: int
    end: int
    is_shade: bool  # whether it shades the rows beneath


class FaultPairing:
    """Pairs the records of faults, in the order in which they were recorded."""

    def __init__(self) -> None:
        self._open: dict[tuple[str, str, tuple[str, ...]], deque[tuple[int, str]]] = {}
        self._faults: list[Fault] = []

    def take(self, at: int, family: str, value: Any) -> None:
        """Take one record. Values of any shape are accepted: one that is not understood is drawn as an instant.

        Raises ``ValueError`` if the nodes of a fault are no list."""
        said: Mapping[str, Any] = value if isinstance(value, Mapping) else {}
        nodes = said.get("nodes") or []
        if not isinstance(nodes, Sequence) or isinstance(nodes, str):
            raise ValueError(f"the nodes of fault {family} are not a list")
        key = (family, str(said.get("kind") or family), tuple(str(node) for node in nodes))
        words = str(said.get("description") or "")
        phase = said.get("phase")
        if not said and value is not None:
            words = value if isinstance(value, str) else literal(value)
        if phase == "start":
            self._open.setdefault(key, deque()).append((at, words))
        elif phase == "end" and self._open.get(key):
            start, started = self._open[key].popleft()
            self._faults.append(Fault(*key, started or words, start, at))
        else:
            self._faults.append(Fault(*key, words, at, at))

    def faults(self) -> tuple[Fault, ...]:
        """All of them, by their starts."""
        unclosed = [Fault(*key, words, at, None) for key, starts in self._open.items() for at, words in starts]
        return tuple(sorted([*self._faults, *unclosed], key=lambda fault: fault.start))


def leaderships(seen: Iterable[tuple[int, str, int]], recording_end: int) -> tuple[Leadership, ...]:
    """Stretches from observations ``(at, node, term)`` in their order."""
    changes: list[tuple[int, str, int]] = []
    for at, node, term in seen:
        if not changes or changes[-1][1:] != (node, term):
            changes.append((at, node, term))
    marks = [*changes, (recording_end, "", 0)]
    return tuple(Leadership(node, term, start, end) for (start, node, term), (end, _, _) in pairwise(marks))


def strips(
    faults: Sequence[Fault], leaders: Sequence[Leadership], window: tuple[int, int], recording_end: int
) -> list[Strip]:
    """The strips that overlap a window of time: leaders first, then faults."""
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
