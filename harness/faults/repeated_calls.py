"""Calls the actions that have only ``run`` again and again, beside all other faults.

Each *round* calls two of them on one member, so that they overlap. Before a fault on the quorum, the rounds go to its
victim, so that it strikes during a call or shortly after one. The next update can hide what an action has left undone,
so before some kills the clients rest, and one action is called alone.
"""

import math
import random
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractContextManager, asynccontextmanager
from itertools import count

import trio
from msgspec.structs import replace

from telegraft.harness.faults.family import FaultPlan
from telegraft.harness.randomness import substream

CALLS_PER_ROUND = 2

PAUSES_S = ((0.4, 1.0), (1.5, 3.5), (1.5, 3.5))
"""Between the beginnings of two rounds. Commands are expensive, so only some runs draw the short range."""

LEADS_S = (0.0, 0.03, 0.08, 0.2, 0.5)
"""How long before a fault a round begins."""

AT_REST_SHARE = 1 / 3
SAVING_S = 0.3
"""The share of the kills that follow a call at rest, and the time that the members then get to save their state."""

POLL_S = 0.05


def is_repetition(call: FaultPlan) -> bool:
    """Return whether the plan has had a call before this one."""
    return call.index < 0


class RepeatedCalls:
    """Makes the calls of the plans of the kind ``repeated``. ``call`` executes one as a fault of its own."""

    def __init__(self, plans: Sequence[FaultPlan], call: Callable[[FaultPlan], Awaitable[object]]) -> None:
        self._plans = plans
        self._call = call
        self._rng = plans[0].rng() if plans else random.Random(0)
        self._pause_s = self._rng.choice(PAUSES_S)
        self._indices = count(-1, -1)  # unlike those of the schedule
        self._due: list[FaultPlan] = []
        self._calls: Counter[str] = Counter()
        self._running: set[str] = set()
        self._pauses = 0
        self._victim: int | None = None
        self._is_ending = False
        self._uncalled = {plan.family for plan in plans}  # the pauses are short while there are any
        self._pause = trio.CancelScope()

    async def run(self, reach: Callable[[float], Awaitable[None]]) -> None:
        """Make calls until ``end``, and then one more of each action. ``reach`` waits on the schedule."""

        async def admit(plan: FaultPlan) -> None:
            await reach(plan.start_ms / 1000)
            self._due.append(plan)
            self._pause.cancel()

        async with trio.open_nursery() as nursery:
            for plan in self._plans:
                nursery.start_soon(admit, plan)
            while self._plans:
                if not self._pauses:
                    self._begin_round(nursery)
                if self._is_ending and not self._uncalled:
                    return
                pause_s = self._rng.uniform(*(PAUSES_S[0] if self._uncalled else self._pause_s))
                with trio.move_on_after(pause_s) as self._pause:
                    await trio.sleep(math.inf)

    def end(self) -> None:
        """The last calls meet no fault, and no restart can undo what they do before the run has looked at it."""
        self._is_ending = True
        self._uncalled = {plan.family for plan in self._plans}
        self._pause.cancel()

    def _begin_round(self, nursery: trio.Nursery) -> None:
        idle = list({plan.family: plan for plan in self._due if plan.family not in self._running}.values())
        self._rng.shuffle(idle)
        idle = [plan for plan in idle if plan.family in self._uncalled or not self._is_ending]
        idle.sort(key=lambda plan: self._calls[plan.family])
        if not idle:
            return

        members = idle[0].order
        order = sorted(self._rng.sample(members, len(members)), key=lambda member: member != self._victim)
        for plan in idle[:CALLS_PER_ROUND]:
            nursery.start_soon(self._make, self._begin_call(plan, order))

    def _begin_call(self, plan: FaultPlan, order: Sequence[int]) -> FaultPlan:
        index = next(self._indices) if self._calls[plan.family] else plan.index
        aim = "anyone" if self._victim in order else plan.aim
        self._calls[plan.family] += 1
        self._running.add(plan.family)
        self._uncalled.discard(plan.family)
        return replace(plan, index=index, aim=aim, order=tuple(order))

    async def _make(self, call: FaultPlan) -> None:
        try:
            await self._call(call)
        finally:
            self._running.remove(call.family)

    @asynccontextmanager
    async def aimed_at(self, victim: int) -> AsyncIterator[None]:
        """Begin a round on this member shortly before the block, and keep to that member during it."""
        self._victim = victim
        try:
            if self._due and not self._is_ending:
                self._pause.cancel()
                await trio.sleep(self._rng.choice(LEADS_S))
            yield
        finally:
            self._victim = None

    def follows_call_at_rest(self, kill: FaultPlan) -> bool:
        is_drawn = substream(kill.seed or 0, "at rest", kill.index).random() < AT_REST_SHARE
        return is_drawn and bool(self._due) and not self._is_ending

    @asynccontextmanager
    async def after_call_at_rest(self, resting: AbstractContextManager[None]) -> AsyncIterator[None]:
        """Call one action while nothing else happens, and keep it that way during the block."""
        async with self.paused():
            with resting:
                plan = self._rng.choice(self._due)
                await trio.sleep(SAVING_S)
                await self._make(self._begin_call(plan, self._rng.sample(plan.order, len(plan.order))))
                await trio.sleep(SAVING_S)
                yield

    @asynccontextmanager
    async def paused(self) -> AsyncIterator[None]:
        """Let the running calls end, and begin none during the block. Each action is called soon afterwards."""
        self._pauses += 1
        try:
            while self._running:  # noqa: ASYNC110
                await trio.sleep(POLL_S)
            yield
        finally:
            self._pauses -= 1
            self._uncalled = {plan.family for plan in self._plans}
            self._pause.cancel()
