"""Tracks the acknowledged adds that the reads of an eventually consistent set or counter still lack.

A job that waits in a queue looks like a lost one until a read shows it. So a run waits for the missing adds, and if
some never arrive, it asks whether the reads were still *gaining*: whether a set had recently grown, or a counter risen.
A gain of any key counts, because one worker may serve them all in turn. ``telegraft.harness.workloads.arrivals`` says
which replies are gains.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable
from dataclasses import dataclass, field
from itertools import pairwise, product
from typing import Any, NamedTuple

from linearizability.values import as_integer, as_value
from telegraft.harness.workloads.arrivals import Arrivals, Content
from telegraft.harness.workloads.recorder import EndType
from telegraft.harness.workloads.workload import Request

RECENT_SHARE = 1 / 4
"""A gain in this last part of the wait is recent, whatever the pauses between earlier gains."""

PAUSE_FACTOR = 2
"""A gain is also recent for this multiple of the longest pause between gains, since a worker may work in batches."""

STEADY_S = 1.0
"""How long a counter must keep its value if adds of unknown outcome could stand in for missing ones."""


class Shortfall(NamedTuple):
    """The end of a wait after which the final reads still lacked acknowledged adds."""

    waited_s: float
    was_gaining: bool
    is_total: bool = False  # no add has arrived at all
    is_overtaken: bool = False  # the last add has arrived, so the missing ones are not simply waiting for their turn


@dataclass
class _Adds:
    """The values that were added to one key."""

    acknowledged: list[Any] = field(default_factory=list)
    uncertain: list[Any] = field(default_factory=list)  # in flight, or of unknown outcome


def content_of_collection(reply: Any, acknowledged: Iterable[Any]) -> Content:
    if not isinstance(reply, list | tuple | set | frozenset | None):
        return Content()
    elements = frozenset(map(as_value, reply or ()))
    missing = frozenset(map(as_value, acknowledged)) - elements
    return Content(missing=len(missing), elements=elements, missing_elements=missing)


class _Reading(NamedTuple):
    """What the reads of one key through one node have shown, in elements of a set or units of a counter."""

    level: int  # the highest so far
    since_s: float  # when a read first had that level
    missing: int
    is_settled: bool


class Backlog:
    """Compares reads with the adds to each key. ``initial`` is a key's value before the first add, or None."""

    noun = "add"

    def __init__(self, *, is_counter: bool, initial: Any = None) -> None:
        self._is_counter = is_counter
        self._initial = initial
        self._adds: defaultdict[Hashable, _Adds] = defaultdict(_Adds)
        self._readings: dict[tuple[Hashable, int], _Reading] = {}
        self._arrivals = Arrivals()
        self._last_key: Hashable = None  # of the last acknowledged add
        self.has_lagged = False
        """Whether any read has lacked acknowledged adds."""

    def note_call(self, request: Request) -> None:
        if request.f == "add":
            self._adds[request.key].uncertain.append(request.value)

    def note_outcome(self, request: Request, outcome: EndType) -> None:
        if request.f != "add":
            return
        adds = self._adds[request.key]
        if outcome != "info":
            adds.uncertain.remove(request.value)
        if outcome == "ok":
            adds.acknowledged.append(request.value)
            self._last_key = request.key

    def _measure(self, key: Hashable, reply: Any) -> Content:
        adds = self._adds[key]
        if self._is_counter and isinstance(total := 0 if reply is None else as_integer(reply), int):
            level = total - (self._initial if isinstance(self._initial, int) else 0)
            return Content(level, _missing_amount(level, adds))
        return Content() if self._is_counter else content_of_collection(reply, adds.acknowledged)

    def note_read(self, key: Hashable, node: int, reply: Any, now_s: float) -> None:
        """Take note of a read that began after the last add. A reply of the wrong type is left to the checker."""
        adds = self._adds[key]
        content = self._measure(key, reply)
        level = content.level
        missing = content.missing
        self.has_lagged |= missing > 0
        before = self._readings.get((key, node), _Reading(0, now_s, 0, False))
        since_s = now_s if level > before.level else before.since_s
        is_awaited = missing > 0 or not before.is_settled  # a settled key is not read until the end
        self._arrivals.note_read(key, node, content, now_s, is_awaited=is_awaited)
        may_hide_adds = self._is_counter and 0 <= level - sum(adds.acknowledged) < sum(adds.uncertain)
        is_settled = not missing and not (may_hide_adds and now_s - since_s < STEADY_S)
        self._readings[key, node] = _Reading(max(level, before.level), since_s, missing, is_settled)

    def forget_reads(self) -> None:
        self._readings.clear()
        self._arrivals = Arrivals()

    @property
    def has_baseline(self) -> bool:
        """Whether the reads so far suffice to tell a gain from the reply of another replica."""
        return not self._arrivals.may_hide_replica

    def forget_gains(self) -> None:
        """Measure gains from the reads so far."""
        self._arrivals.forget()

    def is_settled(self, key: Hashable, node: int) -> bool:
        """Return whether a read has shown that this node has all acknowledged adds to this key."""
        reading = self._readings.get((key, node))
        return reading is not None and reading.is_settled

    def unsettled(self, keys: Iterable[Any], nodes: Iterable[int]) -> list[tuple[Any, int]]:
        return [pair for pair in product(keys, nodes) if not self.is_settled(*pair)]

    def missing(self) -> int:
        """Return how many elements or units the last reads lack, counting for each key the node that lacks the most."""
        by_key: defaultdict[Hashable, int] = defaultdict(int)
        for (key, _), reading in self._readings.items():
            by_key[key] = max(by_key[key], reading.missing)
        return sum(by_key.values())

    @property
    def has_arrivals(self) -> bool:
        return any(reading.level for reading in self._readings.values())

    @property
    def has_last_add(self) -> bool:
        """Whether the key of the last acknowledged add lacks nothing. A sum does not show single adds."""
        readings = [reading for (key, _), reading in self._readings.items() if key == self._last_key]
        return bool(readings) and not any(reading.missing for reading in readings)

    def describe(self) -> str:
        """Return what the run is waiting for."""
        missing = self.missing()
        if not missing:
            return f"no read has shown yet that all acknowledged {self.noun}s have arrived"
        if self._is_counter:
            return f"the counters are at least {missing:,} short of the acknowledged adds"
        return f"the reads lack {missing:,} acknowledged {self.noun}{'' if missing == 1 else 's'}"

    def is_gaining(self, began_s: float, now_s: float) -> bool:
        """Return whether the last gain of a wait that began at ``began_s`` is recent.

        For example, after gains at 10 s and 20 s the reads are gaining until 40 s.
        """
        arrivals = self._arrivals
        if arrivals.are_gaps_closing:
            return True
        gains_s = [arrival.at_s for arrival in arrivals.recent]
        if not gains_s:
            return False

        # The time before the first gain may be a pause between batches, or only the delay of a worker that has now
        # finished. It counts while most of the backlog remains.
        is_mostly_missing = arrivals.outstanding > arrivals.arrived
        instants = [began_s, *gains_s] if is_mostly_missing else gains_s
        return has_recent_gain(instants, began_s, now_s)


def has_recent_gain(gains_s: list[float], began_s: float, now_s: float) -> bool:
    pause_s = max((later - earlier for earlier, later in pairwise(gains_s)), default=0.0)
    return bool(gains_s) and now_s - gains_s[-1] <= max(RECENT_SHARE * (now_s - began_s), PAUSE_FACTOR * pause_s)


def _missing_amount(level: int, adds: _Adds) -> int:
    """Return how far a counter must rise to be the sum of all acknowledged adds and some uncertain ones.

    For example, 12 lacks 3 if 10 was acknowledged and an add of 5 is uncertain. A value above all sums lacks nothing.
    """
    surplus: int = level - sum(adds.acknowledged)
    if surplus <= 0:
        return -surplus

    sums = 1  # bit n is set if some uncertain adds sum to n
    for amount in adds.uncertain:
        sums |= sums << amount
    higher = sums >> surplus
    return (higher & -higher).bit_length() - 1 if higher else 0
