"""The rows of a contradiction, from which its drawing and its plain text are made.

Theory of operation
-------------------
A violation is understood from two to four operations and the order in which they happened, so nothing else is shown.
A ``Row`` is one of them in words and instants; ``precedences`` is the real-time order among them, on which the
contradiction rests. Precedences that follow from others are left out (transitive reduction).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from linearizability.report.outcome_symbols import Ending

ROWS_MAX = 12
"""The most rows. A contradiction that the checker could shrink has at most four; a longer one is cut."""

PADDING_SHARE = 0.03
"""Share of the window shown before the first and after the last moment."""


@dataclass(frozen=True, slots=True)
class Row:
    """One operation; lists of rows are in the order of the calls. Instants are ticks of the page's clock.

    ``index``   its index in the history.
    ``name``    the caller in a word or two: ``client 3``; ``who`` says that and more.
    ``asked``, ``answered``  the request and the reply in words; ``answered`` is "" where ``asked`` says both.
    ``call``    when it was called.
    ``end``     when it had certainly happened, if ever; None: it may happen at any later time.
    ``gave_up`` when the client stopped waiting for an operation without an end, if that was recorded.
    ``note``    a further distinction from others, such as its transaction; "" if there is none.
    """

    index: int
    name: str
    who: str
    asked: str
    answered: str
    call: int
    end: int | None
    ending: Ending
    gave_up: int | None = None
    note: str = ""


@dataclass(frozen=True, slots=True)
class Precedence:
    """``before`` had ended ``gap`` ticks before ``after`` was called. Both are positions in the list of rows."""

    before: int
    after: int
    gap: int


def precedences(rows: Sequence[Row]) -> list[Precedence]:
    """The real-time order among the operations, without precedences that follow from others."""
    order = {
        (i, j): later.call - earlier.end
        for i, earlier in enumerate(rows)
        for j, later in enumerate(rows)
        if earlier.end is not None and earlier.end < later.call
    }
    return [
        Precedence(i, j, gap)
        for (i, j), gap in sorted(order.items())
        if not any((i, k) in order and (k, j) in order for k in range(len(rows)))
    ]


def window_of(rows: Sequence[Row]) -> tuple[int, int]:
    """The stretch of time that is drawn: all operations, and a little on both sides."""
    start = min(row.call for row in rows)
    end = max(max(row.call, row.end or 0, row.gave_up or 0) for row in rows)
    padding = max(int((end - start) * PADDING_SHARE), 1)
    return max(start - padding, min(start, 0)), end + padding  # not before the clock began
