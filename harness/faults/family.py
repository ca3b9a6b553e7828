"""The base classes of fault families: of all, of those that hit nodes, and of those that cut links.

Theory of operation
-------------------
A family draws plans before the run; when a plan's time has come, ``prepare`` finds the victims and binds the family's
``start`` and ``heal`` to them.

``NodeFamily`` hits some nodes, their processes or their disks: their number is drawn by the name of a size, and half or
more of its faults aim at the leader. ``LinkFamily`` cuts links on behalf of one fault and heals them all at once: a
link that two faults have cut stays cut until both have healed."""

from __future__ import annotations

import random
from abc import ABC, abstractmethod
from collections.abc import Hashable
from functools import partial
from typing import ClassVar

from harness.faults.plan import Draw, Fault, FaultPlan, Target, victims
from harness.run.params import FaultFamily


class Family(ABC):
    """One family of faults; ``FAMILIES`` lists them."""

    name: ClassVar[FaultFamily]
    removes_nodes: ClassVar[bool] = True
    """Whether it takes nodes out of the quorum: at most two such faults overlap."""
    min_nodes: ClassVar[int] = 1
    """In a smaller cluster it has no effect: a single node has no peer links."""

    @abstractmethod
    def draw(self, rng: random.Random, nodes: int) -> Draw:
        """Choose a kind and its size for a cluster of this many nodes."""

    @abstractmethod
    def on_leader(self) -> Draw:
        """The kind that hits only the leader; if the family removes nodes, it takes the leader out of the quorum."""

    @abstractmethod
    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        """The effect of the fault, in words."""

    @abstractmethod
    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        """Start the planned fault at these nodes."""

    @abstractmethod
    async def heal(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        """Undo all effects of ``start``, even if it was interrupted. May raise ``NodeFailed``."""

    def prepare(self, plan: FaultPlan, target: Target) -> Fault:
        """Find the victims and describe the fault; nothing is done yet."""
        hit = victims(plan, target)
        return Fault(
            hit,
            self.describe(plan, hit, target),
            partial(self.start, plan, hit, target),
            partial(self.heal, plan, hit, target),
        )


class NodeFamily(Family):
    """Hits some nodes: their processes, or their disks (``disk``)."""

    kinds: ClassVar[tuple[str, ...]]  # of victim sets, see ``draw_size``
    leader_share: ClassVar[float]  # how often it aims at the leader when it need not

    def draw(self, rng: random.Random, nodes: int) -> Draw:
        kind, count = draw_size(rng, nodes, self.kinds)
        return Draw(kind, "leader" if rng.random() < self.leader_share else "anyone", count)

    def on_leader(self) -> Draw:
        return Draw("one", "leader", 1)


class LinkFamily(Family):
    """Cuts links until the fault heals; connections that were held are then reset, or resume, as the plan says."""

    def holder(self, plan: FaultPlan) -> Hashable:
        """The name under which the links hold the cuts of this fault."""
        return self.name, plan.index

    async def heal(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        target.cluster.links.heal(self.holder(plan), reset=plan.reset)


def draw_size(rng: random.Random, nodes: int, kinds: tuple[str, ...]) -> tuple[str, int]:
    """A kind of victim set and its size: ``one``, ``minority``, ``majority``, ``some`` (any size but all), ``all``."""
    kind = rng.choice(kinds)
    sizes = {
        "one": 1,
        "minority": max(1, (nodes - 1) // 2),
        "majority": nodes // 2 + 1,
        "some": rng.randint(1, max(1, nodes - 1)),
        "all": nodes,
    }
    return kind, min(sizes[kind], nodes)
