"""Puts the takes of a run into the order of the search. ``harness.cluster.tracer.places`` defines the terms.

The search goes in *rounds*, each with at most one take of each place. Places with few visits come first, since rare
code has had the least testing. Among those with similar numbers, the first are after a file was emptied, moved,
removed or created.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable
from itertools import zip_longest
from typing import NamedTuple

from harness.cluster.tracer.messages import Place, Take, Takes
from harness.cluster.tracer.sync_calls import NAME_CALLS, OPENS

SIMILAR_VISITS = 8
"""Numbers of visits are similar if they lie between the same powers of this."""

RESHAPING_CALLS = ("truncate", "ftruncate", *OPENS, *NAME_CALLS)


class Rounds(NamedTuple):
    first: list[Take]  # the latest regular take of each place, since it has the most data to lose
    other_effects: list[Take]  # one for each further effect of a place
    rest: list[Take]  # in the order of their visits, so that a bug of every n-th visit cannot be missed


def rounds_of(takes: Takes) -> Rounds:
    by_place: defaultdict[Place, list[Take]] = defaultdict(list)
    for take in takes.takes:
        by_place[take.place].append(take)

    firsts = []
    other_effects = []
    rests = []
    for place in sorted(by_place, key=lambda place: _rank(place, takes.visits[place])):
        visits = by_place[place]
        first = max(reversed(visits), key=lambda take: take.is_regular)
        latest = {take.effect: take for take in visits} | {first.effect: first}
        others = [take for take in latest.values() if take is not first]
        firsts.append(first)
        other_effects.append(others)
        rests.append([take for take in visits if take is not latest[take.effect]])

    cuts_first = sorted(_in_turns(other_effects), key=lambda take: not take.effect.cuts_file)
    return Rounds(firsts, cuts_first, _in_turns(rests))


def _rank(place: Place, visits: int) -> tuple[int, bool, int, Place]:
    has_reshaped = place.call.partition(" ")[0] in RESHAPING_CALLS and not place.is_return
    return int(math.log(visits, SIMILAR_VISITS)), not has_reshaped, visits, place


def _in_turns(takes_by_place: Iterable[list[Take]]) -> list[Take]:
    return [take for turn in zip_longest(*takes_by_place) for take in turn if take]
