"""Puts the takes of a run into the order of the search. ``telegraft.harness.cluster.tracer.places`` defines the terms.

The search goes in *rounds*, each with at most one take of each place. Places whose call has few visits come first,
since rare code has had the least testing. Among those with similar numbers, the first are after a file was emptied,
moved, removed or created. If a call has several places, the most visited goes ahead of all second ones.

A member of a cluster makes the same calls in normal operation and while it catches up, so the first visit after a
restart stands for its place. Whether a cut fails also depends on the other members, so the later rounds alternate
between further restarts, and cuts in which a member is down: no acknowledged update then has a copy to spare.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from itertools import zip_longest
from typing import NamedTuple

from telegraft.harness.cluster.tracer.crash_images import WITHOUT_CALL
from telegraft.harness.cluster.tracer.messages import Place, Take, Takes
from telegraft.harness.cluster.tracer.system_calls.sync_calls import NAME_CALLS, OPENS

SIMILAR_VISITS = 8
"""Numbers of visits are similar if they lie between the same powers of this."""

RESHAPING_CALLS = ("truncate", "ftruncate", *OPENS, *NAME_CALLS)

DISCARDING_CALLS = ("truncate", "ftruncate", "unlink", "unlinkat")

DISCARDING_TURNS = 3
"""In each later round of a cluster, a place gets this many cuts if its member has just discarded or replaced a file."""


class Rounds(NamedTuple):
    first: list[Take]  # of each place, the first take after a restart, or else the latest regular one, with most data
    other_effects: list[Take]  # one for each further effect of a place; in a cluster, all later rounds
    rest: list[Take]  # in the order of their visits, so that a bug of every n-th visit cannot be missed


def rounds_of(takes: Takes) -> Rounds:
    by_place: defaultdict[Place, list[Take]] = defaultdict(list)
    for take in takes.takes:
        by_place[take.place].append(take)

    is_cluster = bool(takes.takes[-1].peers)
    places = _in_order({place: takes.visits[place] for place in by_place}, is_cluster=is_cluster)
    return (_rounds_of_cluster if is_cluster else _rounds_of_node)([by_place[place] for place in places])


def _first_of(visits: Sequence[Take]) -> Take:
    after_starts = (take for take in visits if take.follows_start)
    return next(after_starts, max(reversed(visits), key=lambda take: take.is_regular))


def _rounds_of_node(by_place: Iterable[Sequence[Take]]) -> Rounds:
    firsts = []
    other_effects = []
    rests = []
    for visits in by_place:
        first = _first_of(visits)
        latest = {take.effect: take for take in visits} | {first.effect: first}
        others = [take for take in latest.values() if take is not first]
        firsts.append(first)
        other_effects.append(others)
        rests.append([take for take in visits if take is not latest[take.effect]])

    cuts_first = sorted(_in_turns(other_effects), key=lambda take: not take.effect.cuts_file)
    return Rounds(firsts, cuts_first, _in_turns(rests))


def _rounds_of_cluster(by_place: Iterable[Sequence[Take]]) -> Rounds:
    firsts = []
    later: list[tuple[int, Take]] = []  # each with its round
    for visits in by_place:
        first = _first_of(visits)
        firsts.append(first)
        after_starts = []
        with_bare_majority = []
        others = []
        for take in visits if first.place not in WITHOUT_CALL else ():
            if take is first:
                continue
            if take.follows_start:
                after_starts.append(take)
            elif any(peer.is_down for peer in take.peers):
                with_bare_majority.append(take)
            else:
                others.append(take)

        has_discarded = first.place.is_return or first.place.call.partition(" ")[0] in DISCARDING_CALLS
        turns = DISCARDING_TURNS if has_discarded else 1
        takes = [*_in_turns([after_starts, with_bare_majority]), *reversed(others)]
        later += [(turn // turns, take) for turn, take in enumerate(takes)]

    later.sort(key=lambda one: one[0])
    seen: set[tuple[int, tuple[int, ...]]] = set()
    return Rounds(_new_files_first(firsts, seen), _new_files_first((take for _, take in later), seen), [])


def _new_files_first(takes: Iterable[Take], seen: set[tuple[int, tuple[int, ...]]]) -> list[Take]:
    """A sync does not change what a kill leaves of its member. Such cuts differ only in the files of the others."""
    new = []
    repeated = []
    for take in takes:
        files = (take.node, take.own_images)
        if files in seen:
            repeated.append(take)
        else:
            new.append(take)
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
        if place.is_moment:  # it is rare in a deployment, however often the harness has brought it about
            count = 1
        follows_change = place.is_return or place.after not in ("", place.call)
        has_reshaped = place.call.partition(" ")[0] in RESHAPING_CALLS
        is_ahead = is_main or (is_cluster and follows_change)  # a member installs a snapshot with its usual calls
        return not is_ahead, int(math.log(count, SIMILAR_VISITS)), not has_reshaped, count, place

    return sorted(visits, key=rank)


def _in_turns(takes_by_place: Iterable[list[Take]]) -> list[Take]:
    return [take for turn in zip_longest(*takes_by_place) for take in turn if take]
