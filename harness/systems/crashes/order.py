"""Puts the takes of a run into the order of the search. ``harness.cluster.tracer.places`` defines the terms.

The search goes in *rounds*, each with at most one take of each place. The place with the fewest visits comes first,
since rare code has had the least testing.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from itertools import zip_longest
from typing import NamedTuple

from harness.cluster.tracer.messages import Place, Take, Takes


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
    for place in sorted(by_place, key=lambda place: (takes.visits[place], place)):
        visits = by_place[place]
        first = max(reversed(visits), key=lambda take: take.is_regular)
        latest = {take.effect: take for take in visits} | {first.effect: first}
        others = [take for take in latest.values() if take is not first]
        firsts.append(first)
        other_effects.append(others)
        rests.append([take for take in visits if take is not latest[take.effect]])

    cuts_first = sorted(_in_turns(other_effects), key=lambda take: not take.effect.cuts_file)
    return Rounds(firsts, cuts_first, _in_turns(rests))


def _in_turns(takes_by_place: Iterable[list[Take]]) -> list[Take]:
    return [take for turn in zip_longest(*takes_by_place) for take in turn if take]
