"""Puts the takes of a run into the order of the search. ``harness.cluster.tracer.places`` defines the terms.

The search goes in *rounds*, each with at most one take of each place. Places whose call has few visits come first,
since rare code has had the least testing. Among those with similar numbers, the first are after a file was emptied,
moved, removed or created. If a call has several places, the most visited goes ahead of all second ones.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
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
    for place in _in_order({place: takes.visits[place] for place in by_place}):
        visits = by_place[place]
        first = max(reversed(visits), key=lambda take: take.is_regular)
        latest = {take.effect: take for take in visits} | {first.effect: first}
        others = [take for take in latest.values() if take is not first]
        firsts.append(first)
        other_effects.append(others)
        rests.append([take for take in visits if take is not latest[take.effect]])

    cuts_first = sorted(_in_turns(other_effects), key=lambda take: not take.effect.cuts_file)
    return Rounds(firsts, cuts_first, _in_turns(rests))


def _in_order(visits: Mapping[Place, int]) -> list[Place]:
    of_call: Counter[str] = Counter()
    main: dict[str, Place] = {}
    for place in sorted(visits, key=lambda place: (place.is_return, -visits[place], place)):
        main.setdefault(place.call, place)
        if not place.is_return:
            of_call[place.call] += visits[place]

    def rank(place: Place) -> tuple[bool, int, bool, int, Place]:
        is_main = place == main[place.call]
        count = max(of_call[place.call], visits[place]) if is_main else visits[place]
        has_reshaped = place.call.partition(" ")[0] in RESHAPING_CALLS
        return not is_main, int(math.log(count, SIMILAR_VISITS)), not has_reshaped, count, place

    return sorted(visits, key=rank)


def _in_turns(takes_by_place: Iterable[list[Take]]) -> list[Take]:
    return [take for turn in zip_longest(*takes_by_place) for take in turn if take]
