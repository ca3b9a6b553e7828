"""Runs a model's monitor: a cheap incremental check that finds common violations (``fast_check.Monitor``)."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from operator import itemgetter
from typing import Any

from linearizability.fast_check import Contradiction, poll
from linearizability.history import OK, Operation
from linearizability.limits import ticking
from linearizability.model import Model
from linearizability.subclass_overrides import monitor_of

METHOD = "monitor"

MAX_EXPLAINED_BY_SEARCH = 5_000


def is_explained_by_search(operations: Sequence[Operation]) -> bool:
    """Return whether a partition is so short that the state before a violation is worth finding. That says more than
    the reason that a monitor gives."""
    return len(operations) <= MAX_EXPLAINED_BY_SEARCH


def run_monitor(model: Model[Any], operations: Sequence[Operation], tick: Callable[[], None]) -> Contradiction | None:
    """Run the model's monitor over a complete partition, and return the violation that it finds, if any."""
    monitor = monitor_of(model)
    if monitor is None:
        return None
    for _, is_end, op in ticking(events_of(operations), tick):
        (monitor.ended if is_end else monitor.called)(op)
    return poll(monitor, tick)


def first_contradiction(
    model: Model[Any], operations: Sequence[Operation], tick: Callable[[], None]
) -> Contradiction | None:
    """Like ``run_monitor``, but stop at the reply that shows the violation, and name it as ``offending``.

    This polls the monitor after each reply, so it suits only those for which that is cheap.
    """
    monitor = monitor_of(model)
    if monitor is None:
        return None
    for _, is_end, op in ticking(events_of(operations), tick):
        if not is_end:
            monitor.called(op)
            continue
        monitor.ended(op)
        if found := poll(monitor, tick):
            return replace(found, offending=op if op.outcome is OK else None)
    return None


def events_of(operations: Sequence[Operation]) -> list[tuple[int, bool, Operation]]:
    """Return the calls and ends of operations in time order, each with its instant and whether it is an end."""
    events = [(op.call, False, op) for op in operations]
    events += [(op.call if op.ret is None else op.ret, True, op) for op in operations]
    events.sort(key=itemgetter(0))  # stable, so calls come first at equal instants
    return events
