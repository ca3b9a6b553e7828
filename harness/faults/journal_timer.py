"""Chooses the power losses of a drawn schedule that follow the timer of ext4's journal.

A loss before the timer undoes unsynced names, which shows a missing directory sync. A loss after it keeps them without
their data, which shows an unsynced compaction. Each state hides the other's bug, so they take turns. The first bug is
more common, so its state comes first.

Replicas make up for what a minority loses, and each tier is another program. So the turns are counted separately for
each tier, and for the losses of a majority.
"""

from collections import defaultdict
from collections.abc import Iterable

from msgspec.structs import replace

from telegraft.harness.cluster.tracer.crash_points import CrashPoint
from telegraft.harness.faults.family import FaultPlan

SECOND_LOSS = CrashPoint(group=0, skip=8, after_timer=True)
"""Follows the restart in a fault that has no other to take turns with. Its group makes it prefer an unsynced copy."""


def with_timers(plans: Iterable[FaultPlan], losses: Iterable[FaultPlan]) -> tuple[FaultPlan, ...]:
    """Return the plans, with ``after_timer`` set in the crash points of those that are ``losses``."""
    series: defaultdict[tuple[str, bool], list[FaultPlan]] = defaultdict(list)
    for plan in losses:
        hits_majority = 2 * plan.count > len(plan.order)
        series[plan.tier, hits_majority].append(plan)

    timed = {}
    for similar in series.values():
        for first_turn, plan in enumerate(similar):
            crashes = [
                replace(point, after_timer=turn % 2 == 1 and not point.keeps_power)
                for turn, point in enumerate(plan.crashes, first_turn)
            ]
            if len(similar) == 1:
                crashes.insert(1, SECOND_LOSS)  # later crashes are skipped if time is short
            timed[plan.index] = replace(plan, crashes=tuple(crashes))
    return tuple(timed.get(plan.index, plan) for plan in plans)
