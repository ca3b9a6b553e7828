"""Orders the *paced* faults of a run, which begin at events and not at fixed times (``FaultPlan.begins``).

They come in *groups*: a fault that begins when the cluster serves, and those that are to meet it.

In a drawn schedule, each group moves to the time at which it can begin, and further groups follow while the run has
time left. The saved schedule has those times. A replay begins no group earlier, and adds none. A fault that is to
meet an election keeps its planned delay, since the election of a replay may come later.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import count

from msgspec.structs import replace

from telegraft.harness.faults.family import FaultPlan

type Group = tuple[FaultPlan, ...]


class FaultSequence:
    """``further`` is None if the plans are to be followed exactly. Its faults are numbered from ``first_index``."""

    def __init__(self, plans: Iterable[FaultPlan], further: Iterable[FaultPlan] | None, first_index: int) -> None:
        self._waiting = deque(_grouped(plans))
        self._is_exact = further is None
        numbered = (replace(plan, index=index) for index, plan in zip(count(first_index), further or ()))
        self._further = _grouped(numbered)
        self._begun: list[FaultPlan] = []

    @property
    def has_begun(self) -> bool:
        return bool(self._begun)

    @property
    def plans(self) -> list[FaultPlan]:
        """The faults that have begun, and then the planned ones that have not."""
        waiting = tuple(plan for group in self._waiting for plan in group)
        if waiting and self._begun and not self._is_exact:
            waiting = _shifted(waiting, self._begun[-1].end_ms - waiting[0].start_ms)
        return [*self._begun, *waiting]

    def groups(self, has_room: Callable[[FaultPlan], bool]) -> Iterator[Group]:
        """Yield the planned groups, and then further ones while the first fault of each has room.

        ``begin`` must be called before the next group is taken.
        """
        while self._waiting:
            yield self._waiting[0]
        for group in self._further if self._begun else ():
            if not has_room(group[0]):
                return
            yield group

    def earliest_s(self, group: Group) -> float:
        return group[0].start_ms / 1000 if self._is_exact or not self._begun else 0.0

    def begin(self, group: Group, now_s: float) -> Group:
        """Return the group with the times at which it begins."""
        if self._waiting:
            self._waiting.popleft()
        if not self._is_exact:
            after_last_ms = self._begun[-1].start_ms + 1 if self._begun else 0  # the times give the order
            group = _shifted(group, max(round(1000 * now_s), after_last_ms) - group[0].start_ms)
        self._begun += group
        return group

    def move(self, plan: FaultPlan, start_s: float) -> FaultPlan:
        """Return a fault that follows another of the current group, with the time at which it begins."""
        if self._is_exact:
            return plan
        place = self._begun.index(plan)
        self._begun[place] = replace(plan, start_ms=max(round(1000 * start_s), self._begun[place - 1].start_ms + 1))
        return self._begun[place]


def _grouped(plans: Iterable[FaultPlan]) -> Iterator[Group]:
    group: list[FaultPlan] = []
    for plan in plans:
        if group and plan.begins == "when-serving":
            yield tuple(group)
            group = []
        group.append(plan)
    if group:
        yield tuple(group)


def _shifted(group: Group, shift_ms: int) -> Group:
    return tuple(replace(plan, start_ms=plan.start_ms + shift_ms) for plan in group)
