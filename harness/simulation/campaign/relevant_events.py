"""Selects the events of a failed run that its counterexample shows.

Nodes have far more internal events than anybody would read. The cause of a failure is usually a recent or a rare one,
on a node that the failure involves, so only the latest of each sort are kept.
"""

import re
from collections import Counter
from collections.abc import Sequence

from telegraft.harness.simulation.cluster.outcome import Event, Failure
from telegraft.harness.simulation.service.diagnosis import SERVICE_PROPERTIES

MAX_EXTERNAL = 60
"""Faults, elections and actions. A plan that has not been shrunk can have hundreds."""

MAX_INTERNAL = 14
MAX_INTERNAL_OF_LEADER = 4
MAX_PER_SORT = 2


def relevant_events(events: Sequence[Event], failure: Failure) -> tuple[list[Event], int]:
    """Return the evidence and the events that lead to it, in order, and the number of earlier events left out."""
    end_s = max((max(event.time_s, event.end_s) for event in failure.evidence), default=failure.time_s)
    earlier = [event for event in events if event.time_s <= end_s]
    external = [event for event in earlier if event.kind != "internal"]
    internal = [event for event in earlier if event.kind == "internal"]
    if failure.evidence and failure.property in SERVICE_PROPERTIES:
        internal = []  # the calls alone explain a bug in a user's code

    involved = _nodes_of(failure) or {node for event in internal for node in event.nodes}
    chosen = {*external[-MAX_EXTERNAL:], *_latest_of(internal, involved)[:MAX_INTERNAL]}

    # A follower's requests and log come from its leader.
    elections = [event for event in external if event.kind == "leader"]
    if elections:
        leader = set(elections[-1].nodes) - involved
        chosen.update(_latest_of(internal, leader)[:MAX_INTERNAL_OF_LEADER])

    shown = [event for event in earlier if event in chosen]
    return sorted([*shown, *failure.evidence], key=lambda event: event.time_s), len(earlier) - len(shown)


def _nodes_of(failure: Failure) -> set[int]:
    """Return the nodes that the reader of a failure will ask about: those in its evidence and in its text."""
    nodes = {node for event in failure.evidence for node in event.nodes}
    for mention in re.findall(r"\bnodes? \d{1,3}(?:(?:, | and |\+)\d{1,3})*", failure.detail):
        nodes.update(map(int, re.findall(r"\d+", mention)))
    return nodes


def _latest_of(events: Sequence[Event], nodes: set[int]) -> list[Event]:
    """Return the last few events of each sort on these nodes, or on no node in particular.

    The latest of every sort comes before any repetition, because all nodes report the same election or restart.
    """
    counts: Counter[tuple[tuple[int, ...], str]] = Counter()
    repetitions: Counter[str] = Counter()
    ranks: dict[Event, int] = {}
    for event in reversed(events):
        if event.nodes and nodes.isdisjoint(event.nodes):
            continue
        wording = re.sub(r"\d+|\(.*", "", event.text)
        counts[event.nodes, wording] += 1
        if counts[event.nodes, wording] <= MAX_PER_SORT:
            repetitions[wording] += 1
            ranks.setdefault(event, repetitions[wording])
    return sorted(ranks, key=lambda event: ranks[event])
