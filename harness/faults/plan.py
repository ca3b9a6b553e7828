"""A fault: its plan, made before the run, and its execution when its time has come.

Theory of operation
-------------------
All random choices are in the plan: the family and the kind, the start and the duration, the number of nodes and their
order of preference. A plan cannot know which node will lead when it fires. So it aims at a *role*: ``leader`` puts the
leader of that moment in front of the drawn order, ``follower`` at its end, ``anyone`` keeps the order. The victims are
the first ``count`` nodes of that order, and the history records them.

A family (``harness.faults.family``) turns a plan into a ``Fault``: the nodes that it hits, its effect in words, and the
functions that start and heal it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any, Literal, TypeAlias

import msgspec

from harness.cluster.node import AnyCluster
from harness.run.params import FaultFamily

Aim: TypeAlias = Literal["leader", "follower", "anyone"]


class FaultPlan(msgspec.Struct, frozen=True):
    """One fault of a schedule. Times in milliseconds from the start of the workload."""

    index: int
    start_ms: int
    duration_ms: int
    family: FaultFamily
    kind: str  # one of the family's kinds
    aim: Aim
    count: int  # how many nodes it hits
    order: tuple[int, ...]  # all node ids, the first victims first
    reset: bool  # whether connections it held are reset when it heals, instead of resuming

    @property
    def end_ms(self) -> int:
        return self.start_ms + self.duration_ms


@dataclass(frozen=True)
class Target:
    """The cluster that faults hit. ``leader`` returns the node last seen to lead, or None."""

    cluster: AnyCluster[Any]
    leader: Callable[[], int | None]


@dataclass(frozen=True)
class Fault:
    """A fault that is about to start."""

    nodes: tuple[int, ...]
    description: str  # what it does, in words
    start: Callable[[], Awaitable[None]]
    heal: Callable[[], Awaitable[None]]


@dataclass(frozen=True)
class Draw:
    """The part of a plan that a family chooses."""

    kind: str
    aim: Aim
    count: int
    reset: bool = False


def victims(plan: FaultPlan, target: Target) -> tuple[int, ...]:
    """The nodes to hit: the first ``count`` of the plan's order, with the leader where the plan's aim puts it."""
    leader = None if plan.aim == "anyone" else target.leader()
    if leader is None:
        return plan.order[: plan.count]
    others = tuple(node for node in plan.order if node != leader)
    return ((leader, *others) if plan.aim == "leader" else (*others, leader))[: plan.count]


def words(nodes: tuple[int, ...], target: Target) -> str:
    """``node 2 (leader)``, ``nodes 1 and 3``."""
    leader = target.leader()
    names = [f"{node} (leader)" if node == leader else str(node) for node in nodes]
    if len(names) == 1:
        return f"node {names[0]}"
    return f"nodes {', '.join(names[:-1])} and {names[-1]}"
