"""Enforces the time and memory limits of a check. A check that reaches one has the verdict ``unknown``.

All parts of a check share one ``Limits``. The search reports its work with ``tick`` (a call of the model) and
``count_configuration`` (a stored configuration), which raise ``Exhausted`` at a limit. To make the passes before the
search interruptible too, a long history is passed around as a list that calls ``tick`` during iteration
(``Limits.interruptible``).

Memory has two caps. The cap on configurations is deterministic, but their size depends on the model's states, so a
second cap limits the growth of the process in bytes. Memory is sampled more often as the headroom shrinks: at the
recent rate, at most a quarter of it is used between two samples.
"""

import gc
import os
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import chain
lazy import resource

from linearizability.message import Text, suffixed

MAX_CONFIGURATIONS = 2_000_000
"""The default cap on stored configurations: under 1 GB, at the 400 bytes each measured on a key-value history."""

MAX_BYTES = 2 << 30
"""The default cap on the growth of the process during one check."""

CONFIGURATIONS_PER_CLOCK_CHECK = 128
"""Configurations between two clock readings. Each takes a few microseconds; a model step also reads the clock."""

STEPS_PER_MEMORY_SAMPLE = 1_024
"""The most configurations and model calls (a microsecond or more each) between two memory samples (ten each)."""


STATM_BYTES = 256
"""Room for the seven numbers of /proc/self/statm."""


ITEMS_PER_TICK = 2_048
"""List elements iterated between two ticks: a few milliseconds of work."""


class Exhausted(Exception):
    """A limit was reached. The message completes the sentence "the check ended because ..."."""

    def __init__(self, reason: Text = "", *, is_deadline: bool = False) -> None:
        super().__init__(str(reason))
        self.reason = reason
        self.is_deadline = is_deadline

    def suffixed(self, suffix: str) -> Exhausted:
        return Exhausted(suffixed(self.reason, suffix), is_deadline=self.is_deadline)


def process_bytes() -> int | None:
    """Return the RSS of this process in bytes, or None if it is not available."""
    try:
        statm = os.open("/proc/self/statm", os.O_RDONLY)  # takes a third of the time of a file object
        try:
            return int(os.read(statm, STATM_BYTES).split()[1]) * os.sysconf("SC_PAGE_SIZE")
        finally:
            os.close(statm)
    except OSError, ValueError, AttributeError:
        pass
    if sys.platform == "win32":
        return None
    # The peak: never less than the current size, and equal to it while a search grows.
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)


def ticking[Item](items: Sequence[Item], tick: Callable[[], None]) -> Iterator[Item]:
    """Iterate over ``items`` as fast as over a plain list, calling ``tick`` every few thousand items."""
    return chain.from_iterable(_chunks(items, tick))


def _chunks[Item](items: Sequence[Item], tick: Callable[[], None]) -> Iterator[Sequence[Item]]:
    for start in range(0, len(items), ITEMS_PER_TICK):
        tick()
        yield items[start : start + ITEMS_PER_TICK]


class _TickingList[Item](list[Item]):
    """A list that calls ``tick`` while it is iterated, and is as fast as a plain one."""

    __slots__ = ("tick",)

    def __init__(self, items: Iterable[Item], tick: Callable[[], None]) -> None:
        super().__init__(items)
        self.tick = tick

    def __iter__(self) -> Iterator[Item]:
        return ticking(self, self.tick)


@dataclass(eq=False)
class Limits:
    """Counts configurations and enforces the deadline and the memory cap, both measured from its creation."""

    clock: Callable[[], float]
    deadline_s: float | None = None
    max_configurations: int = MAX_CONFIGURATIONS
    max_bytes: int | None = MAX_BYTES
    memory: Callable[[], int | None] = process_bytes

    def __post_init__(self) -> None:
        self.started_s = self.clock()
        self.configurations = 0
        self._start_bytes = self.memory() if self.max_bytes is not None else None
        self._growth = 0
        self._stride = self._until_sample = STEPS_PER_MEMORY_SAMPLE

    def elapsed_s(self) -> float:
        return self.clock() - self.started_s

    def tick(self) -> None:
        """Check the deadline, and periodically the memory cap. Raise ``Exhausted`` if either is reached."""
        if self.deadline_s is not None and self.elapsed_s() >= self.deadline_s:
            raise Exhausted(f"the deadline of {self.deadline_s:g} s was reached", is_deadline=True)
        self._until_sample -= 1
        if self._until_sample <= 0:
            self._sample_memory()

    def tick_after_batch(self) -> None:
        """Like ``tick``, but always sample the memory. Call it after work on thousands of operations."""
        self._until_sample = 0
        self.tick()

    def count_configuration(self) -> None:
        """Add one to the number of stored search configurations. Raise ``Exhausted`` at a limit."""
        self.configurations += 1
        self._until_sample -= 1
        if self.configurations % CONFIGURATIONS_PER_CLOCK_CHECK == 0 or self._until_sample <= 0:
            self.tick()
        if self.configurations > self.max_configurations:
            raise Exhausted(f"the cap of {self.max_configurations} configurations was reached")

    def interruptible[Item](self, items: Sequence[Item]) -> Sequence[Item]:
        """Return ``items``; if there are many, as a list whose iteration raises ``Exhausted`` at a limit."""
        return items if len(items) <= ITEMS_PER_TICK else _TickingList(items, self.tick_after_batch)

    def for_subtask(self, max_configurations: int) -> Limits:
        """Return limits for a subtask, with the same deadline and memory cap and its own configuration cap."""
        part = Limits(self.clock, self.deadline_s, max_configurations, None, self.memory)
        part.started_s = self.started_s
        part.max_bytes = self.max_bytes
        part._start_bytes = self._start_bytes
        return part

    def _sample_memory(self) -> None:
        rss = self.memory() if self.max_bytes is not None else None
        if self.max_bytes is None or rss is None or self._start_bytes is None:
            self._until_sample = STEPS_PER_MEMORY_SAMPLE
            return
        growth = rss - self._start_bytes
        if growth > self.max_bytes:
            raise Exhausted(f"the memory cap of {self.max_bytes} bytes was reached: the process grew by {growth}")
        per_step = max(1, (growth - self._growth) // self._stride)
        self._growth = growth
        quarter = (self.max_bytes - growth) // (4 * per_step)
        self._stride = self._until_sample = max(1, min(STEPS_PER_MEMORY_SAMPLE, quarter))


def limits_of(tick: Callable[[], None]) -> Limits:
    """Return the limits behind the ``tick`` of a fast check that has its own search; for any other, the defaults."""
    owner = getattr(tick, "__self__", None)
    return owner if isinstance(owner, Limits) else Limits(time.monotonic)


@contextmanager
def gc_paused() -> Iterator[None]:
    """Pause the garbage collector, as a context manager or a decorator.

    Use it where a check creates many long-lived objects without cycles. Scanning them would take a third of the time.
    """
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()
