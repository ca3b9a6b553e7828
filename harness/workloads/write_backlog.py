"""Tracks the acknowledged writes that reads still lack, for lists and registers at a level that allows stale reads.

It only decides how long to wait. The checker decides whether a final read lacks a write.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterator
from dataclasses import dataclass, field
from typing import Any

from linearizability.values import as_value
from telegraft.harness.workloads.add_backlog import Backlog, content_of_collection
from telegraft.harness.workloads.arrivals import Content
from telegraft.harness.workloads.operation_effects import OVERWRITES, READ_STEPS, are_steps
from telegraft.harness.workloads.recorder import EndType
from telegraft.harness.workloads.workload import Request


@dataclass
class _Writes:
    """The writes to one key."""

    is_register: bool = False
    acknowledged: list[Any] = field(default_factory=list)
    earlier: dict[Hashable, int] = field(default_factory=dict)  # by value, how many were acknowledged before its call
    overwritten: int = 0  # the number of acknowledged ones that preceded the call of another

    def content(self, reply: Any) -> Content:
        if not self.is_register:
            return content_of_collection(reply, self.acknowledged)
        value = as_value(reply)
        if value in self.acknowledged:
            position = self.acknowledged.index(value)
            return Content(position + 1, int(position < self.overwritten))
        is_initial = value not in self.earlier
        return Content(0, 1) if is_initial and self.acknowledged else Content(len(self.acknowledged))


class WriteBacklog(Backlog):
    noun = "write"

    def __init__(self, *, has_transactions: bool) -> None:
        super().__init__(is_counter=False)
        self._has_transactions = has_transactions
        self._writes: defaultdict[Hashable, _Writes] = defaultdict(_Writes)

    def _updates(self, request: Request) -> Iterator[tuple[_Writes, Hashable]]:
        steps = request.value if self._has_transactions else [request]
        for f, key, value in steps if are_steps(steps) else ():
            if f == "append" or f in OVERWRITES:
                writes = self._writes[as_value(key)]
                writes.is_register = f in OVERWRITES
                yield writes, as_value(value)

    def note_call(self, request: Request) -> None:
        for writes, value in self._updates(request):
            writes.earlier[value] = len(writes.acknowledged)

    def note_outcome(self, request: Request, outcome: EndType) -> None:
        for writes, value in self._updates(request) if outcome == "ok" else ():
            writes.acknowledged.append(value)
            writes.overwritten = max(writes.overwritten, writes.earlier[value])

    def _measure(self, key: Hashable, reply: Any) -> Content:
        if not self._has_transactions:
            return self._writes[as_value(key)].content(reply)
        reads = (step for step in reply if step[0] in READ_STEPS) if are_steps(reply) else ()
        parts = [(as_value(name), self._writes[as_value(name)].content(value)) for _, name, value in reads]
        return Content(
            sum(part.amount for _, part in parts),
            sum(part.missing for _, part in parts),
            frozenset((name, element) for name, part in parts for element in part.elements),
            frozenset((name, element) for name, part in parts for element in part.missing_elements),
        )
