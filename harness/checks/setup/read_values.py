"""Compares what the reads of an invalid history returned with what was written, to recognize a misconfigured client.

A bug shows in some reads. A wrong route, a missing ``reply`` or an ignored key shows in nearly all of them, and from
the start. If the replies shift after a timeout, nearly all are wrong too, but the first ones are right.
"""

import json
import re
from collections import Counter, defaultdict
from pathlib import Path
from typing import Any, Literal, NamedTuple, TypeAlias

from telegraft.harness.checks.check import Found
from telegraft.harness.checks.history_calls import quoted, recorded_calls
from telegraft.harness.checks.system_check import SystemCheck
from telegraft.harness.verdict import doubts, warnings
from telegraft.harness.verdict.checker_process import HistoryCheck
from telegraft.harness.verdict.findings import Excuse
from telegraft.harness.workloads.built_in_workloads import COUNTER_DIGITS, DigitCounter, Mix
from telegraft.harness.workloads.workload import FINAL_READ

MIN_CALLS = 10
"""Fewer calls show no pattern."""

MOSTLY = 0.6
"""A client that ignores the keys returns another key's value in three of four reads."""

FIRST_VALUES = 30
"""A mistake shows among this many values."""

MAX_REPEATS = 4
"""Retries do not make most sums more than this many times too large."""

WORD = re.compile(r"[\w-]+")

Kind: TypeAlias = Literal["written", "wrapped", "of another key", "number of adds", "foreign", "nothing"]


class ReadValues(NamedTuple):
    """What the reads returned from keys that had an acknowledged update."""

    kinds: Counter[Kind]
    examples: dict[Kind, Any]  # from the first values
    compares: Counter[bool]  # by reply

    @property
    def values(self) -> int:
        """The number of reads that found something."""
        return self.kinds.total() - self.kinds["nothing"]

    def are_mostly(self, kind: Kind) -> bool:
        """Return whether most values are of this kind, among them one of the first."""
        return kind in self.examples and self.kinds[kind] >= max(MIN_CALLS, MOSTLY * self.values)

    @property
    def miss_all_writes(self) -> bool:
        return self.kinds.total() >= MIN_CALLS and not self.kinds["written"]

    @property
    def have_no_swap(self) -> bool:
        return self.compares[False] >= MIN_CALLS and not self.compares[True]


def classify(history: Path, workload: Mix, *, until_fault: bool = False) -> ReadValues:
    """Classify the reads of a workload whose values are unique, or of ``counter``."""
    found = ReadValues(Counter(), {}, Counter())
    written: defaultdict[str, set[str]] = defaultdict(set)  # the keys, by value in JSON
    requested: Counter[str] = Counter()  # the sum of the adds, by key
    is_counter = isinstance(workload, DigitCounter)
    updated: set[str] = set()

    for kind, request, reply in recorded_calls(history, until_fault=until_fault):
        if request.f not in (workload.read, FINAL_READ):
            value = request.value[1] if request.f == "cas" else request.value
            written[json.dumps(value)].add(request.key)
            if kind == "invoke" and is_counter:
                requested[request.key] += value
            elif kind == "ok" and request.f == "cas":
                found.compares[bool(reply)] += 1
            elif kind == "ok":
                updated.add(request.key)
        elif kind == "ok" and request.key in updated:
            is_collection = workload.accumulates and not workload.read_removes and isinstance(reply, list)
            value = next(iter(reply), None) if is_collection else reply
            read = _kind_of_sum(value, requested[request.key]) if is_counter else _kind(value, request.key, written)
            found.kinds[read] += 1
            if found.values <= FIRST_VALUES:
                found.examples.setdefault(read, value)
    return found


def _kind_of_sum(value: Any, requested: int) -> Kind:
    if not value or not isinstance(value, int | float):
        return "nothing"
    if 1 < value <= COUNTER_DIGITS < requested:
        return "number of adds"
    return "of another key" if value > MAX_REPEATS * requested else "written"


def _kind(value: Any, key: str, written: dict[str, set[str]]) -> Kind:
    if value is None or value == "":
        return "nothing"
    text = json.dumps(int(value) if isinstance(value, float) and value.is_integer() else value)
    if text in written:
        return "written" if key in written[text] else "of another key"

    spellings = (spelling for word in WORD.findall(text) for spelling in (word, f'"{word}"'))
    return "wrapped" if any(key in written.get(spelling, ()) for spelling in spellings) else "foreign"


class WrittenValues(SystemCheck):
    def judge(self, history: HistoryCheck) -> Found:
        workload = self.system.workload()
        if history.verdict != "invalid" or not isinstance(workload, Mix):
            return

        reads = classify(self.run.folder.history, workload)

        # With a slow worker, the first values arrive only after a fault. Even a mistake cannot show before then.
        from_start = bool(classify(self.run.folder.history, workload, until_fault=True).values)
        if reads.miss_all_writes and reads.are_mostly("wrapped"):
            yield Excuse(doubts.ValueWrapped(value=quoted(reads.examples["wrapped"])), from_start=from_start)
        if reads.are_mostly("of another key"):
            yield Excuse(doubts.KeyIgnored(), from_start=from_start)
        if reads.are_mostly("number of adds"):
            yield Excuse(doubts.AmountIgnored(), from_start=from_start)

        for node in self.params.topology.names:
            crash = self.cluster.nodes[node].crashed
            if crash and not reads.kinds["written"]:  # a worker may never have run
                yield Excuse(doubts.NodeCrashed(node=node, detail=crash))

        if reads.miss_all_writes:
            yield warnings.WritesNeverRead(is_eventual=workload.settle_s > 0)
        elif reads.have_no_swap:
            yield warnings.CasNeverSwapped()
