"""Turns a history's fault records and leader observations into time intervals.

The start and end of a fault are two ``nemesis`` records with the same family (``f``), kind and nodes; the oldest start
is matched first. A fault without an end lasts until the end of the history. An unmatched end is kept as an instant.

Jepsen's records have no phase, and each appears twice: as the call and as its result. There a fault lasts from the
first ``start`` or ``start-NAME`` to the last of the ``stop`` or ``stop-NAME`` records that follow it. Any other record
without a phase is an instant. So is a start that is never stopped, which may be the restart of a killed node.

A leader observation holds until one with a different node or term, or until that node goes down.
"""

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Any

from linearizability.values import literal

UNNAMED = "nemesis"
"""The family of a fault whose records are called only ``start`` and ``stop``."""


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
    term: int | None  # None if the system reports no terms
    start: int
    end: int

    @property
    def label(self) -> str:
        return f"leader: node {self.node}" + ("" if self.term is None else f", term {self.term}")


class FaultPairing:
    """Matches the start and end records of faults, in recorded order."""

    def __init__(self) -> None:
        self._open: dict[tuple[str, str, tuple[str, ...]], deque[tuple[int, str]]] = {}
        self._faults: list[Fault] = []
        self._started: dict[str, list[Fault]] = {}  # by name: Jepsen's start records since the last stop
        self._stopped: dict[str, int] = {}  # by name: the position of the fault whose stop may still get its result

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
        elif phase is None:
            self._add_without_phase(Fault(*key, description, at, at))
        else:
            self._faults.append(Fault(*key, description, at, at))

    def _add_without_phase(self, record: Fault) -> None:
        action, _, name = record.family.partition("-")
        name = name or UNNAMED
        if action == "start":
            self._started.setdefault(name, []).append(record)
            self._stopped.pop(name, None)
        elif action == "stop" and name in self._started:
            starts = self._started.pop(name)
            description = next((start.description for start in reversed(starts) if start.description), "")
            self._stopped[name] = len(self._faults)
            self._faults.append(Fault(name, name, starts[0].nodes, description, starts[0].start, record.start))
        elif action == "stop" and name in self._stopped:
            position = self._stopped.pop(name)
            self._faults[position] = replace(self._faults[position], end=record.start)
        else:
            self._faults.append(record)

    def faults(self) -> tuple[Fault, ...]:
        """Return all faults, sorted by start."""
        unclosed = [Fault(*key, text, at, None) for key, starts in self._open.items() for at, text in starts]
        never_stopped = [start for starts in self._started.values() for start in starts]
        return tuple(sorted([*self._faults, *unclosed, *never_stopped], key=lambda fault: fault.start))


def leaderships(observations: Iterable[tuple[int, str, int | None]], history_end: int) -> tuple[Leadership, ...]:
    """Merge chronological leader observations ``(time, node, term)`` into one interval per leader and term.

    An empty node means that the leader has gone down.
    """
    changes: list[tuple[int, str, int | None]] = []
    for at, node, term in observations:
        if not changes or changes[-1][1:] != (node, term):
            changes.append((at, node, term))
    marks = [*changes, (history_end, "", 0)]
    return tuple(Leadership(node, term, start, end) for (start, node, term), (end, _, _) in pairwise(marks) if node)
