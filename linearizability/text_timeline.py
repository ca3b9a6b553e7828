"""Operations as text: one line each, with a bar from its call to its return.

    operation 0, process 0   |---|               write 1
    operation 3, process 1       |-----------|   read 2
    operation 4, process 0         |---...       write 3, perhaps

Theory of operation
-------------------
Only the order of calls and returns matters, so time is not to scale: every distinct instant is a column. A bar that
ends in dots has no end.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from linearizability.history import Operation

COLUMN = 4
"""Characters from one instant to the next."""

MOST_SHOWN = 20
"""Only the first operations are drawn: nobody reads a longer drawing."""


def drawn(operations: Sequence[Operation], describe: Callable[[Operation], str]) -> list[str]:
    """The lines, in the order of the operations. ``describe`` puts an operation into words."""
    shown = operations[:MOST_SHOWN]
    instants = sorted({at for op in shown for at in (op.call, op.ret) if at is not None})
    column = {at: place * COLUMN for place, at in enumerate(instants)}
    end = len(instants) * COLUMN
    names = [f"operation {op.index}, process {op.process}" for op in shown]
    width = max(map(len, names), default=0)
    lines = []
    for name, op in zip(names, shown, strict=True):
        start = column[op.call]
        if op.ret is None:
            bar = "|" + "-" * (end - start - 4) + "..."
        else:
            bar = "|" + "-" * (column[op.ret] - start - 1) + "|" if op.ret > op.call else "|"
        lines.append(f"{name:{width}}   {' ' * start + bar:{end}}  {describe(op)}")
    if len(operations) > len(shown):
        lines.append(f"... and {len(operations) - len(shown)} more")
    return lines
