"""Evaluates the protocol's facts in Python, for all arguments from a finite set of values."""

from annotationlib import Format, get_annotations
from collections.abc import Iterator, Mapping, Sequence
from itertools import product
from typing import Any, TypeAlias

from telegraft.spec.raft.state import Configuration, Entry
from telegraft.spec.raft_protocol.notation import Fact
from telegraft.spec.raft_protocol.state import State

Universe: TypeAlias = Mapping[str, Sequence[Any]]
"""The values of each sort, by its name in annotations."""

SAMPLE_SERVERS = frozenset({1, 2, 3, 4})
SAMPLE_ENTRIES = (Entry(1, "command"), Entry(1, Configuration((3, 4), (1, 2, 3))), Entry(2, Configuration((3, 4))))
SAMPLE_LENGTH = 3


def universe_of(state: State) -> Universe:
    """Return the values that occur in a state."""
    rounds = {*state.started, *state.read_index, *state.served, *(round_ for _, round_ in state.confirmed)}
    return {
        "State": [state],
        "Server": sorted(state.servers),
        "Term": state.terms,
        "Log": state.logs,
        "Group": state.groups,
        "Round": sorted(rounds),
    }


def sample_universe() -> Universe:
    """Return values to test the axioms on. Most of the logs cannot occur in Raft, but axioms hold for any."""
    logs = [log for length in range(SAMPLE_LENGTH + 1) for log in product(SAMPLE_ENTRIES, repeat=length)]
    terms = range(4)
    rounds = list(product(terms, (1, 2)))
    return {**universe_of(State(SAMPLE_SERVERS, SAMPLE_SERVERS)), "Term": terms, "Log": logs, "Round": rounds}


def violations(fact: Fact, universe: Universe) -> Iterator[dict[str, Any]]:
    """Yield the arguments for which the fact is false."""
    sorts = get_annotations(fact.holds, format=Format.STRING)
    del sorts["return"]
    for arguments in product(*(universe[sort] for sort in sorts.values())):
        if not fact.holds(*arguments):
            yield dict(zip(sorts, arguments, strict=True))
