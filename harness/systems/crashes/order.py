"""Puts the takes of a run into the order of the search. ``harness.cluster.tracer.places`` defines the terms.

The search goes in *rounds*, each with at most one take of each place. Places whose call has few visits come first,
since rare code has had the least testing. Among those with similar numbers, the first are after a file was emptied,
moved, removed or created. If a call has several places, the most visited goes ahead of all second ones.

A member of a cluster runs the same calls in normal operation and while it catches up, so the first visits after its
restarts go ahead of other visits. A place whose member has the same files as in an earlier cut comes last.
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
    first: list[Take]  # of each place, the first take after a restart, or the latest regular one: it has most to lose
    other_effects: list[Take]  # one for each further restart, and for each further effect of a place
    rest: list[Take]  # in the order of their visits, so that a bug of every n-th visit cannot be missed


def rounds_of(takes: Takes) -> Rounds:
    by_place: defaultdict[Place, list[Take]] = defaultdict(list)
    for take in takes.takes:
        by_place[take.place].append(take)

    firsts = []
    other_effects = []
    rests = []
    for place in _in_order({place: takes.visits[place] for place in by_place}, is_cluster=bool(takes.takes[-1].peers)):
        visits = by_place[place]
        after_starts = [take for take in visits if take.follows_start]
        first = after_starts[0] if after_starts else max(reversed(visits), key=lambda take: take.is_regular)
        latest = {take.effect: take for take in [*visits, *after_starts, first]}
        others = [*after_starts[1:], *(take for take in latest.values() if not take.follows_start and take is not first)]
        firsts.append(first)
        other_effects.append(others)
        rests.append([take for take in visits if take is not latest[take.effect] and not take.follows_start])

    cuts_first = sorted(_in_turns(other_effects), key=lambda take: not take.effect.cuts_file)
    seen: set[tuple[int, tuple[int, ...]]] = set()
    return Rounds(*(_new_files_first(part, seen) for part in (firsts, cuts_first, _in_turns(rests))))


def _new_files_first(takes: Iterable[Take], seen: set[tuple[int, tuple[int, ...]]]) -> list[Take]:
    """A sync does not change what a kill leaves of its member. Such cuts differ only in the files of the others."""
    new = []
    repeated = []
    for take in takes:
        files = (take.node, take.own_images)
        (repeated if take.peers and files in seen else new).append(take)
        seen.add(files)
    return new + repeated


def _in_order(visits: Mapping[Place, int], *, is_cluster: bool) -> list[Place]:
    of_call: Counter[str] = Counter()
    main: dict[str, Place] = {}
    for place in sorted(visits, key=lambda place: (place.is_return, -visits[place], place)):
        main.setdefault(place.call, place)
        if not place.is_return:
            of_call[place.call] += visits[place]

    def rank(place: Place) -> tuple[bool, int, bool, int, Place]:
        is_main = place == main[place.call]
        count = max(of_call[place.call], visits[place]) if is_main else visits[place]
        is_main |= is_cluster and (place.is_return or place.after not in ("", place.call))
        has_reshaped = place.call.partition(" ")[0] in RESHAPING_CALLS
        return not is_main, int(math.log(count, SIMILAR_VISITS)), not has_reshaped, count, place

    return sorted(visits, key=rank)


def _in_turns(takes_by_place: Iterable[list[Take]]) -> list[Take]:
    return [take for turn in zip_longest(*takes_by_place) for take in turn if take]
