"""Notices reads that return only one page of a set, which looks like lost writes."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

from harness.report import doubts
from harness.run.checker_process import HistoryCheck
from harness.systems.checks.check import Found, ServiceCheck
from harness.systems.checks.merge import NEVER_LOSSES, Excuse
from harness.systems.history_calls import recorded_calls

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
    def judge(self, history: HistoryCheck) -> Found:
        is_set = self.params.model in ("set", "eventual-set")
        if is_set and history.verdict == "invalid" and (size := page_size_of_sets(self.run.folder.history)):
            yield doubts.ReadsPaged(size=size)
            yield Excuse(doubts.ReadsPaged(size=size), never=NEVER_LOSSES)
