"""Ends a fault once it has had its effect.

A fault on a minority has had its effect once another node leads, and updates have succeeded without the victims. A kill
of more nodes has it at once. The effect of any other pause or partition lies in the timeouts that expire, so it lasts
for at least half of its planned time.

A busy machine does not stretch a system's timeouts, so it does not stretch these faults. It only extends the wait for
the effect.
"""

import trio

from telegraft.harness.faults.activity import time_limit, wait_until
from telegraft.harness.faults.family import FaultPlan, Target, group_sizes
from telegraft.harness.faults.ledger import FaultLedger

FEW_UPDATES = 5
"""A victim that has missed these must catch up from the log. For more, the clients send updates without pauses."""

LEAST_S = 0.5

LONGEST_LAG_S = 30.0
"""The time limit for missing more than a few updates."""


async def wait_for_effect(
    plan: FaultPlan, victims: tuple[int, ...], target: Target, ledger: FaultLedger, *, kills: bool, began_s: float
) -> None:
    """Return when a fault that has just started is to heal."""
    duration_s = plan.duration_ms / 1000
    is_minority = len(victims) < len(plan.order) and len(victims) <= group_sizes(len(plan.order))["minority"]
    deposes_leader = is_minority and target.leader() in victims
    if is_minority:
        with time_limit(target, max(began_s + duration_s - trio.current_time(), 0)) as limit:
            await wait_until(lambda: target.leader() not in victims, target, duration_s)
            await reach_updates(min(plan.missed_updates, FEW_UPDATES), target, ledger, duration_s, duration_s)
        if plan.missed_updates > FEW_UPDATES and not limit.cancelled_caught:
            with target.hurrying():
                await reach_updates(plan.missed_updates, target, ledger, LONGEST_LAG_S, duration_s)

    least_s = min(LEAST_S, duration_s) if kills or deposes_leader else duration_s / 2
    await trio.sleep_until(began_s + (least_s if plan.missed_updates else duration_s))


async def reach_updates(updates: int, target: Target, ledger: FaultLedger, limit_s: float, stall_s: float) -> bool:
    """Return whether this many further updates succeed within ``limit_s``. Give up if none does for ``stall_s``."""
    enough = ledger.updates + updates
    with time_limit(target, limit_s):
        while ledger.updates < enough:
            if not await _has_further_update(target, ledger, stall_s):
                break
    return ledger.updates >= enough


async def _has_further_update(target: Target, ledger: FaultLedger, limit_s: float) -> bool:
    before = ledger.updates
    await wait_until(lambda: ledger.updates > before, target, limit_s)
    return ledger.updates > before
