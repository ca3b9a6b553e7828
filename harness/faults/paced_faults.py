"""Executes the groups of a ``FaultSequence``, each once the cluster has recovered from the one before.

A fault against a cluster without a majority tests nothing, and a restart might cure what the final checks are about to
find. So every member must serve again after each group. From time to time, the members must also catch up before a
kill. If such a wait is in vain, the faults end.
"""

import math
from collections.abc import Mapping
from typing import Protocol

import trio
from msgspec.structs import replace

from telegraft.harness.faults.activity import wait_until
from telegraft.harness.faults.catching_up import Operations
from telegraft.harness.faults.episodes import GAP_S, becomes_healthy
from telegraft.harness.faults.family import Family, FaultPlan, Target
from telegraft.harness.faults.ledger import Entry
from telegraft.harness.faults.repeated_calls import RepeatedCalls
from telegraft.harness.faults.schedule_clock import ScheduleClock
from telegraft.harness.faults.sequence import FaultSequence, Group
from telegraft.harness.message import Text

RESTS_S = (0.1, 0.2, 0.3, 0.5, 1.8)
"""How long a cluster serves before the next paced fault."""

RETURNS_S = (0.0, 0.05, 0.2, 0.5)
"""How long a victim is back before a fault that is to meet its return."""

COMPARISON_S = 30.0
"""After this time, the members must catch up before the next paced kill."""

SLOW_RECOVERY_S = 4.0
"""After this time, no further call or fault begins, since they might keep a member from recovering."""


class Injector(Protocol):
    """The part of the nemesis that paced faults use."""

    clock: ScheduleClock
    calls: RepeatedCalls
    alone: trio.Lock
    started: dict[FaultPlan, Entry]
    problems: list[Text]

    async def inject(self, plan: FaultPlan) -> tuple[int, ...]: ...

    async def end_early(self, cause: str) -> None: ...


class PacedFaults:
    """The cluster has recovered once ``successes`` further operations have succeeded."""

    def __init__(
        self, nemesis: Injector, target: Target, operations: Operations, families: Mapping[str, Family], successes: int
    ) -> None:
        self._nemesis = nemesis
        self._clock = nemesis.clock
        self._target = target
        self._operations = operations
        self._families = families
        self._successes = successes
        self._earlier_calls = operations.pinned_calls.copy()  # those of the set-up
        self._compared_s = 0.0  # when the members had last caught up, on the clock of the schedule

    async def run(self, sequence: FaultSequence, end_s: float) -> None:
        """Execute all planned groups, and the further ones that should end by ``end_s``."""

        def has_room(plan: FaultPlan) -> bool:
            usual_s = plan.duration_ms / 1000 / (2 if plan.missed_updates else 1)
            return self._clock.now_s + usual_s <= end_s and not self.has_member_failed

        for group in sequence.groups(has_room):
            first = group[0]
            await trio.sleep(first.rng().choice(RESTS_S) if sequence.has_begun else 0)
            await self._clock.reach(sequence.earliest_s(group))
            async with self._nemesis.alone:
                await self._compare_if_due(first)
                await self._run_group(sequence.begin(group, self._clock.now_s), sequence)
                await self._require_service()

    @property
    def has_member_failed(self) -> bool:
        """The run then cannot be valid, but its planned faults may still reveal a violation."""
        nodes = self._target.cluster.nodes.values()
        return bool(self._nemesis.problems) or any(node.crashed and not node.may_exit for node in nodes)

    async def _run_group(self, group: Group, sequence: FaultSequence) -> None:
        first, *others = group
        async with trio.open_nursery() as nursery:
            for plan in others:
                if plan.begins == "during-previous":
                    nursery.start_soon(self._meet, first, plan)
            victims = await self._nemesis.inject(first)

        for plan in others:
            if plan.begins == "on-return":
                await trio.sleep(plan.rng().choice(RETURNS_S))
                victims = await self._nemesis.inject(_after(sequence.move(plan, self._clock.now_s), victims))

    async def _meet(self, first: FaultPlan, second: FaultPlan) -> None:
        target = self._target
        await wait_until(lambda: first in self._nemesis.started, target, math.inf)
        leader = target.leader()
        with trio.move_on_after(min(second.start_ms - first.start_ms, first.duration_ms) / 1000):
            await wait_until(lambda: target.leader() != leader, target, math.inf)
        await self._nemesis.inject(second)

    async def _require_service(self) -> None:
        """Only a member with clients of its own can show that it serves."""
        operations = self._operations
        nodes = self._target.cluster.nodes
        before = operations.pinned_replies.copy()
        members = [node for node in operations.pinned_calls - self._earlier_calls if before[node]]
        enough = operations.operations_succeeded + self._successes if operations.operations_succeeded else 0

        def is_serving() -> bool:
            expected = (node for node in members if not nodes[node].may_exit)  # damage may keep the others down
            have_replied = all(operations.pinned_replies[node] > before[node] for node in expected)
            return have_replied and operations.operations_succeeded >= enough

        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._rest_if_slow)
            limit_s = self._target.patience_s + SLOW_RECOVERY_S
            await wait_until(lambda: is_serving() or self.has_member_failed, self._target, limit_s)
            nursery.cancel_scope.cancel()
        if not is_serving() and not self.has_member_failed:
            await self._nemesis.end_early("a member did not serve again after a fault had healed")

    async def _rest_if_slow(self) -> None:
        await trio.sleep(SLOW_RECOVERY_S)
        with self._clock.held():
            async with self._nemesis.calls.paused():
                await trio.sleep_forever()

    async def _compare_if_due(self, plan: FaultPlan) -> None:
        is_due = self._families[plan.family].kills and self._clock.now_s - self._compared_s >= COMPARISON_S
        if not is_due or self.has_member_failed:
            return
        with self._clock.held():
            async with self._nemesis.calls.paused():
                if not await self._do_members_agree():
                    await self._nemesis.end_early("the members did not catch up before a restart")
        self._compared_s = self._clock.now_s
        await trio.sleep(GAP_S)  # for updates that the kill can put at stake

    async def _do_members_agree(self) -> bool:
        if not await becomes_healthy(self._target):
            return False
        with self._target.resting():
            return await self._target.wait_until_equal()


def _after(plan: FaultPlan, victims: tuple[int, ...]) -> FaultPlan:
    """Return the plan of a fault that follows one on these victims."""
    if plan.aim != "previous":
        return plan
    return replace(plan, order=tuple(sorted(plan.order, key=lambda node: node not in victims)))
