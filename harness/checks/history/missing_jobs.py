"""Tells from the history of an eventual set or counter what happened to the adds that its final reads lack.

An add that a read has shown, and that is missing later, was lost. If many adds follow the last one that arrived, the
processing has stopped. Any other may be lost, or may still be in its queue.
"""

from collections import defaultdict
from collections.abc import Sequence
from itertools import pairwise
from typing import Any, NamedTuple

from linearizability import Operation, Outcome
from linearizability.report.fault_intervals import Fault
from linearizability.report.history_view import HistoryView
from linearizability.values import as_integer, as_value
from telegraft.harness.workloads.workload import FINAL_READ

MIN_STOPPED = 10
"""The adds without a later arrival that show a stop."""

DELAY_NS = 1_000_000_000
"""A fault that begins this long after the last known work may have interrupted the next job."""

MAX_UNREAD_NS = 3_000_000_000
"""A later read says little about when a job arrived, since a retired key is read again only at the end."""


class _Progress(NamedTuple):
    """What the reads of one key show, by the history's clock."""

    worked: int = 0  # some add arrived after this
    shown: int = 0  # and before this
    covered: int = 0  # no add that was called after this arrived
    has_vanished: bool = False


class Stop(NamedTuple):
    at_s: float
    adds: int  # those after the last one that arrived
    faults: list[Fault]


class JobArrivals:
    def __init__(self, operations: Sequence[Operation], *, is_counter: bool) -> None:
        succeeded = [op for op in operations if op.outcome is Outcome.OK]
        self._adds = [op for op in succeeded if op.input[0] == "add"]
        adds = _by_key(self._adds)
        reads = _by_key([op for op in succeeded if op.input[0] in ("read", FINAL_READ)])
        progress_of = _counter_progress if is_counter else _set_progress
        self._keys = [progress_of(adds[key], reads[key]) for key in adds if reads[key]]

    @property
    def have_vanished(self) -> bool:
        """Whether a final read lacks what another read has shown."""
        return any(key.has_vanished for key in self._keys)

    @property
    def has_arrivals(self) -> bool:
        return any(key.covered for key in self._keys)

    def stop(self, recording: HistoryView) -> Stop | None:
        """Return when the processing stopped, if it did, with the faults at that moment or else the last before it."""
        covered = max((key.covered for key in self._keys), default=0)
        unprocessed = [add for add in self._adds if add.call > covered]
        if len(unprocessed) < MIN_STOPPED:
            return None

        # With a backlog, the work went on after these adds began. Without one, it ended before them.
        last = max(self._keys, default=_Progress())
        earliest = last.worked
        first_unprocessed = min(add.ret or 0 for add in unprocessed)
        latest = max(min(last.shown, earliest + MAX_UNREAD_NS), first_unprocessed)
        origin = recording.origin
        begun = [fault for fault in recording.faults if fault.start + origin <= latest + DELAY_NS]
        during = [fault for fault in begun if fault.end_or(recording.end) + origin >= earliest]
        healed = min((fault.end_or(recording.end) + origin for fault in during), default=0)
        if self.has_arrivals and all(add.call < healed for add in unprocessed):
            return None  # the fault may have taken the backlog, and no later add has tried the workers

        at = max(earliest, during[0].start + origin) if during else latest
        faults = during or begun[-1:]
        return Stop(at / 1e9, len(unprocessed), faults if self.has_arrivals else [])


def _by_key(operations: Sequence[Operation]) -> defaultdict[Any, list[Operation]]:
    found = defaultdict(list)
    for op in operations:
        found[op.input[1]["key"]].append(op)
    return found


def _set_progress(adds: Sequence[Operation], reads: Sequence[Operation]) -> _Progress:
    seen: set[Any] = set()
    final: list[set[Any]] = []
    worked = shown = previous_call = 0
    for read in reads:
        elements = set(map(as_value, read.output or ()))
        if not elements <= seen:
            worked = previous_call
            shown = read.ret or 0
        seen |= elements
        previous_call = read.call
        if read.input[0] == FINAL_READ:
            final.append(elements)

    covered = max((add.call for add in adds if as_value(add.input[1].get("value")) in seen), default=0)
    return _Progress(max(worked, covered), shown, covered, any(elements != seen for elements in final))


def _counter_progress(adds: Sequence[Operation], reads: Sequence[Operation]) -> _Progress:
    """A sum does not say which adds it has, so any that precedes its last rise may have arrived."""
    sums = [(read, total) for read in reads if isinstance(total := as_integer(read.output or 0), int)]
    highest = max((total for _, total in sums), default=0)
    if not highest:
        return _Progress()

    rises = pairwise([(adds[0], 0), *sums])
    before, first = next((before, read) for (before, _), (read, total) in rises if total == highest)
    covered = max((add.call for add in adds if add.call < (first.ret or 0)), default=0)
    has_vanished = any(total < highest for read, total in sums if read.input[0] == FINAL_READ)
    return _Progress(before.call, first.ret or 0, covered, has_vanished)
