"""Notices reads that return only one page of a set, which looks like lost writes."""

from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from telegraft.harness.checks.check import Found
from telegraft.harness.checks.history_calls import recorded_calls
from telegraft.harness.checks.system_check import ServiceCheck, SystemView
from telegraft.harness.systems.system import System
from telegraft.harness.verdict import doubts
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import NEVER_LOSSES, Excuse
from telegraft.harness.workloads.recorded_calls import Caller, Completion
from telegraft.harness.workloads.recorder import Value

MIN_PAGE_SIZE = 5


def page_size_of_sets(history: Path) -> int | None:
    """Return the size at which every set has stopped growing, although they have had different numbers of adds."""
    acknowledged: Counter[str] = Counter()
    last_sizes: Counter[str] = Counter()
    largest = 0
    for kind, request, reply in recorded_calls(history):
        if kind == "ok" and request.f == "add":
            acknowledged[request.key] += 1
        elif kind == "ok" and isinstance(reply, list):
            last_sizes[request.key] = len(reply)
            largest = max(largest, len(reply))

    beyond_page = {adds for adds in acknowledged.values() if adds > largest}
    are_pages_full = all(last_sizes[key] >= min(adds, largest) for key, adds in acknowledged.items())
    return largest if largest >= MIN_PAGE_SIZE and len(beyond_page) > 1 and are_pages_full else None


class PagedReads(ServiceCheck):
    def __init__(self, run: SystemView, system: System) -> None:
        super().__init__(run, system)
        self._is_set = self.params.model in ("set", "eventual-set")
        self._largest = MIN_PAGE_SIZE
        self._largest_reads: set[int] = set()  # by index

    def watching(self, caller: Caller, reads: Collection[str]) -> Caller:
        return _Watched(self, caller) if self._is_set and self.params.fail_fast else caller

    def note_read(self, index: int, size: int) -> None:
        if size > self._largest:
            self._largest = size
            self._largest_reads.clear()
        if size == self._largest:
            self._largest_reads.add(index)

    def may_excuse(self, violation: HistoryCheck) -> bool:
        """The first full page already looks like a loss. Only a larger reply shows that the wrong one was no page."""
        could_be_page = not self._largest_reads.isdisjoint(violation.core)
        return could_be_page and violation.violations.keys().isdisjoint(NEVER_LOSSES)

    def judge(self, history: HistoryCheck) -> Found:
        if self._is_set and history.verdict == "invalid" and (size := page_size_of_sets(self.run.folder.history)):
            yield doubts.ReadsPaged(size=size)
            yield Excuse(doubts.ReadsPaged(size=size), never=NEVER_LOSSES)


@dataclass
class _Watched:
    check: PagedReads
    caller: Caller

    async def call(self, f: str, request: Value, *, node: int | None, timeout_s: float) -> Completion:
        index = self.check.run.recorder.records - 1  # its invocation has just been recorded
        done = await self.caller.call(f, request, node=node, timeout_s=timeout_s)
        if done.outcome == "ok" and isinstance(done.reply, list):
            self.check.note_read(index, len(done.reply))
        return done
