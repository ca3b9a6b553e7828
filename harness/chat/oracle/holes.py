"""Proposes a place in the order of ids for each hole, an entry that replies count but do not show.

A hole needs an unused id, and must precede whatever a call that counted it had not yet seen. Going backward through the
ids, each hole takes the last place that allows. A late place leaves the most writes to fill it with.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections import defaultdict
from heapq import heapify, heappop, heappush
from itertools import accumulate
from typing import NamedTuple, TypeAlias

from harness.chat.oracle.commands import DIRECTORY, NEW_ID, is_ban
from harness.chat.oracle.evidence import NO_POSITION, Evidence, reports_whole_length
from linearizability.limits import ticking

Place: TypeAlias = tuple[int, int]
"""A log and a position in it."""


class Hole(NamedTuple):
    before_id: float  # the next id that a reply shows
    log: int
    seq: int


def schedule_holes(evidence: Evidence) -> list[Hole]:
    """Return the holes in the proposed order. Return none if there are more than calls to fill them."""
    lengths = {log: max(entries, default=0) for log, entries in evidence.by_position.items()}
    for reported in evidence.lengths.values():
        for log, length in reported:
            if length > lengths.get(log, 0):
                lengths[log] = length

    bans = {(entry.log, entry.seq) for entry in evidence.sightings if is_ban(entry.call.command)}
    count = sum(length - len(evidence.by_position[log]) for log, length in lengths.items())
    if not 0 < count <= 2 * len(evidence.calls):
        return []

    places = [(log, seq) for log, length in lengths.items() for seq in range(1, length + 1)]
    holes = [(log, seq) for log, seq in places if seq not in evidence.by_position[log]]
    scheduled = _Constraints(evidence, holes).schedule()
    return [hole for hole in scheduled if (hole.log, hole.seq + 1) not in bans]  # a ban may append two entries


class _Constraints:
    """What the calls say about the times of the entries, and about their order."""

    def __init__(self, evidence: Evidence, holes: list[Place]) -> None:
        self._evidence = evidence
        self._holes = holes
        self._absent_ns: dict[Place, float] = defaultdict(lambda: -math.inf)  # when an entry did not exist yet
        self._present_ns: dict[Place, float] = defaultdict(lambda: math.inf)
        self._followers: dict[Place, set[Place]] = {(log, seq): {(log, seq + 1)} for log, seq in holes}
        self._after_id = {(log, seq): self._id_at((log, seq - 1)) or 0 for log, seq in holes}

        for call, lengths in ticking(list(evidence.lengths.items()), evidence.tick):
            for seen in lengths:
                self._present_ns[seen] = min(self._present_ns[seen], call.end_ns)
            if not reports_whole_length(call):
                continue

            unseen = lengths if type(call.reply) in NEW_ID else [(log, length + 1) for log, length in lengths]
            for place in unseen:
                self._absent_ns[place] = max(self._absent_ns[place], evidence.first_call(call).operation.call)
                if place in self._after_id:
                    self._after_id[place] = max(self._after_id[place], *(self._id_at(seen) or 0 for seen in lengths))
            for seen in lengths:
                if seen in self._followers:
                    self._followers[seen].update(unseen)

    def _id_at(self, place: Place) -> int | None:
        entry = self._evidence.by_position[place[0]].get(place[1])
        return entry.entry_id if entry else None

    def _windows(self) -> dict[Place, tuple[int, int]]:
        """Return the least and the greatest number of shown ids that can precede each hole."""
        evidence = self._evidence
        entries = [evidence.by_id[entry_id] for entry_id in evidence.ids]
        for entry in entries:
            if entry.message is not None and entry.scope in evidence.transactions:
                called_ns = evidence.transactions[entry.scope][0].operation.call
                self._absent_ns[entry[:2]] = max(self._absent_ns[entry[:2]], called_ns)
        absent_ns = list(accumulate((self._absent_ns[entry[:2]] for entry in entries), max))
        present_ns = list(accumulate((self._present_ns[entry[:2]] for entry in reversed(entries)), min))[::-1]

        windows: dict[Place, tuple[int, int]] = {}
        for hole in self._holes:
            least = max(
                bisect_right(evidence.ids, self._after_id[hole]), bisect_left(present_ns, self._absent_ns[hole])
            )
            least = max(least, windows.get((hole[0], hole[1] - 1), (0, 0))[0])
            following = [bisect_left(evidence.ids, one) for one in map(self._id_at, self._followers[hole]) if one]
            windows[hole] = (least, min([bisect_right(absent_ns, self._present_ns[hole]), *following]))
        return windows

    def schedule(self) -> list[Hole]:
        windows = self._windows()
        ending = defaultdict(list)
        waiting = defaultdict(list)  # by hole, those that must precede it
        obstacles = dict.fromkeys(self._holes, 1)  # the end of its window, and its followers that have no place yet
        for hole, (_, most) in windows.items():
            ending[most].append(hole)
            for follower in self._followers[hole] & windows.keys():
                waiting[follower].append(hole)
                obstacles[hole] += 1

        ready: list[tuple[int, float, float, Place]] = []  # a heap: the hole that can move back least goes first

        def remove_obstacle(holes: list[Place]) -> None:
            for hole in holes:
                obstacles[hole] -= 1
                if not obstacles[hole]:
                    heappush(ready, (-windows[hole][0], -self._absent_ns[hole], -self._present_ns[hole], hole))

        ids = [0, *self._evidence.ids, math.inf]
        backward = []
        for rank in reversed(range(len(ids) - 1)):
            remove_obstacle(ending.get(rank, []))
            unused_ids = ids[rank + 1] - ids[rank] - 1
            while ready and unused_ids > 0:
                hole = heappop(ready)[-1]
                backward.append(Hole(ids[rank + 1], *hole))
                remove_obstacle(waiting[hole])
                unused_ids -= 1

            # A user whom only a lookup shows fills a hole with its own id.
            if rank and self._evidence.by_id[int(ids[rank])].seq == NO_POSITION:
                for item in [item for item in ready if item[-1][0] == DIRECTORY]:
                    ready.remove(item)
                    heapify(ready)
                    remove_obstacle(waiting[item[-1]])
        return backward[::-1]
