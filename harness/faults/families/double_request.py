"""Makes some requests of a ``load`` arrive twice at once, as after a double click or through a proxy that retries.

Concurrent scripts collide on the rows that they share, but each has keys of its own. So they never find a handler that
checks for a name, a vote or a payment and then inserts it. Only the user's ``check`` judges the result, because a
correct application may store two records for two requests. For the same reason, the family is never a default.

``telegraft.harness.checks.request_copier`` chooses and sends the copies.
"""

import random

import trio

from telegraft.harness.faults.family import Copier, Draw, Family, FaultMissed, FaultPlan, Target, Track

ROUND_TRIPS_MS = (20, 10)
"""What an open copy adds to each round trip to a tier. The plan selects one."""

POLL_S = 0.02


class DoubleRequest(Family):
    name = "double-request"
    requires = "load"
    track = Track("requests", window_s=9.0, fault_s=(4.0, 4.5))
    longest_extension_s = 30.0  # a test suite may take that long to reach its last route

    def draw(self, rng: random.Random, nodes: int) -> Draw:
        return Draw("all", "anyone", nodes)

    def aimed(self, kind: str, target: str, nodes: int) -> Draw:
        return Draw("all", "anyone", nodes)

    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        return "some requests arrive twice"

    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        _copier(target).begin(self.holder(plan), plan.rng(), plan.select(ROUND_TRIPS_MS) / 2000)

    async def extend(self, plan: FaultPlan, target: Target) -> None:
        while _copier(target).needs_time(self.holder(plan)):  # noqa: ASYNC110
            await trio.sleep(POLL_S)

    async def confirm(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        copier = _copier(target)
        if not copier.has_sent(self.holder(plan)):
            raise FaultMissed(copier.obstacle())

    async def heal(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        if copier := target.copier:
            copier.end(self.holder(plan))
            while not copier.is_idle:  # noqa: ASYNC110
                await trio.sleep(POLL_S)


def _copier(target: Target) -> Copier:
    if target.copier is None:
        raise FaultMissed("the run has no `load`")
    return target.copier
