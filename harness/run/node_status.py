"""Tracks which nodes respond during a run, and which node led each term.

Faults aimed at the leader hit the leader of the highest term seen. Two leaders of one term violate election safety.
"""

import itertools
import math
from abc import ABC, abstractmethod
from collections.abc import Iterable
from dataclasses import dataclass

from telegraft.harness.verdict.violations import TwoLeaders
from telegraft.harness.workloads.recorder import Recorder


@dataclass
class NodeView:
    """The last status that a node reported. ``responsive`` is False while it is unresponsive."""

    responsive: bool = False
    role: str = ""
    term: int = 0
    commit_index: int = 0
    applied_index: int = 0


class StatusObserver(ABC):
    """Base class for polling the nodes' status during a run, to track which nodes respond and which one leads."""

    has_terms = True
    """Whether the nodes report their terms and indexes."""

    def __init__(self, nodes: Iterable[int], recorder: Recorder) -> None:
        self._recorder = recorder
        self.views = {node: NodeView() for node in nodes}
        self.leaders: dict[int, set[int]] = {}  # term -> observed leaders
        self._leader: int | None = None
        self._is_leader_down = False
        self._last_counted_term: float = math.inf

    @abstractmethod
    async def run(self) -> None:
        """Poll the nodes until canceled."""

    def leader(self) -> int | None:
        """Return the leader of the highest term observed so far."""
        return self._leader

    @property
    def leader_changes(self) -> int:
        """The number of times that leadership moved to another node between observed terms."""
        nodes = [min(self.leaders[term]) for term in sorted(self.leaders) if term <= self._last_counted_term]
        return sum(a != b for a, b in itertools.pairwise(nodes))

    def stop_counting(self) -> None:
        """Leave later changes out of ``leader_changes``, since they do not show that a fault has worked."""
        self._last_counted_term = max(self.leaders, default=0)

    @property
    def leader_problem(self) -> str:
        """Why no leader was ever seen, if there should be one and the cause is known."""
        return ""

    @property
    def split_terms(self) -> list[TwoLeaders]:
        """Each term with more than one observed leader."""
        return [
            TwoLeaders(term=term, nodes=sorted(nodes)) for term, nodes in sorted(self.leaders.items()) if len(nodes) > 1
        ]

    def record_leader(self, node: int, term: int) -> None:
        """Record that ``node`` was observed as the leader of ``term``."""
        if term > max(self.leaders, default=-1):
            self._leader = node
            self._is_leader_down = False
        seen = self.leaders.setdefault(term, set())
        if node not in seen:
            seen.add(node)
            self._recorder.leader(node, term, has_terms=self.has_terms)

    def record_down(self, node: int) -> None:
        """Take note that the process of ``node`` has ended. Faults aim at it until another leader is observed."""
        if node == self._leader and not self._is_leader_down:
            self._is_leader_down = True
            self._recorder.leader_down(node)
