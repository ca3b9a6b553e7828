"""Monitors: conditions that every linearizable history keeps, checked call by call in little time.

Theory of operation
-------------------
To prove that *no* order exists the search has to try them all, and with many clients or lost answers that takes longer
than anybody waits, even for a read of a value that nobody wrote. Most violations of real systems are that plain. A
monitor finds those: it has no false alarms, and it never says that a history is valid.

A check asks the monitor of a partition when its search has not ended soon. A history that is followed is told to the
monitors as it is read, also while a search is under way.

    last_writes     registers: what a read finds was written, and not certainly overwritten
    texts           the same with appends: what a read finds goes on from what was there before
    totals          counters, balances, lengths: a reply lies between the least and the most that it can have been
    lengths         logs: none is found shorter than it had been
    lately          collections: the model's fast check of the values that were met lately
    bounded         a bounded queue: its values as those of any queue, and its length as a total
    following       the monitors of all partitions of a history that grows
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from linearizability.fast_check import Contradiction
from linearizability.history import Operation
from linearizability.inheritance import monitor_of
from linearizability.limits import ticking
from linearizability.model import Model

METHOD = "monitor"


def refuted(model: Model[Any], operations: Sequence[Operation], tick: Callable[[], None]) -> Contradiction | None:
    """What the model's monitor finds in one whole partition."""
    monitor = monitor_of(model)
    if monitor is None:
        return None
    events = [(op.call, False, op) for op in operations]
    events += [(op.call if op.ret is None else op.ret, True, op) for op in operations]
    events.sort(key=lambda event: event[:2])
    for _, is_end, op in ticking(events, tick):
        (monitor.ended if is_end else monitor.called)(op)
    return monitor.contradiction(tick)
