"""Times of a history in words, whatever its clock counts.

Theory of operation
-------------------
Most histories count nanoseconds. Some recordings have no times at all: there the number of the line is the instant, and
"747 ms" would be an invention. A ``Clock`` knows which it is, and puts instants and lengths of time into words. The
scripts do the same in the browser (``assets/model.js``), from ``tick_ns`` of the page's data.

Instants are shown to as many digits as the stretch of time on display needs, and to the millisecond at least.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import floor, log10

from linearizability.history import History
from linearizability.report.formatting import duration as nanoseconds
from linearizability.report.formatting import plural

NS_PER_S = 1_000_000_000

FEWEST_DECIMALS = 3
MOST_DECIMALS = 9


@dataclass(frozen=True, slots=True)
class Clock:
    """``tick_ns``: nanoseconds per tick; 0 if a tick is a ``unit`` of the recording, a line or a record."""

    tick_ns: int = 1
    unit: str = "line"

    def duration(self, ticks: int) -> str:
        """A length of time: ``12.4 ms``, ``3 lines``."""
        return nanoseconds(ticks * self.tick_ns) if self.tick_ns else plural(ticks, self.unit)

    def instant(self, at: int, decimals: int = FEWEST_DECIMALS) -> str:
        """An instant: ``12.203 s``, ``line 17``. ``decimals`` of a second, as ``decimals_for`` gives them."""
        return f"{at * self.tick_ns / NS_PER_S:.{decimals}f} s" if self.tick_ns else f"{self.unit} {at}"

    def decimals_for(self, span: int) -> int:
        """The decimals needed to tell instants apart in a stretch of ``span`` ticks, to a thousandth of it."""
        span_s = max(span, 1) * (self.tick_ns or 1) / NS_PER_S
        return min(MOST_DECIMALS, max(FEWEST_DECIMALS, 2 - floor(log10(span_s))))

    @property
    def axis(self) -> str:
        """The label of an axis of this clock."""
        return "time, to scale" if self.tick_ns else f"{self.unit}s of the recording"


NANOSECONDS = Clock(1)
LINES = Clock(0)
RECORDS = Clock(0, "record")
"""Records count from 0, like operations, and need not be one to a line."""


def clock_of(history: History) -> Clock:
    if not history.counts_lines:
        return NANOSECONDS
    return LINES if history.format in ("jepsen-log", "porcupine-kv") else RECORDS
