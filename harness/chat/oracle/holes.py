"""Proposes a place in the order of ids for each hole, an entry that replies count but do not show.

A hole needs an unused id, and must precede whatever a call that counted it had not yet seen. Going backward through the
ids, each hole takes the last place that allows. A late place leaves the most writes to fill it with.

Suppose that replies show the ids 20 and 40 at positions 1 and 3 of one chat, and the id 30 in another. The hole at
position 2 can lie before or after id 30, so it is placed after it: ``Hole(before_id=40, log=20, seq=2)``. If a list of
chats had counted the hole but not the entry with id 30, it would be placed before that.
"""

import math
from bisect import bisect_left, bisect_right
from collections import defaultdict
from heapq import heapify, heappop, heappush
from itertools import accumulate
from typing import NamedTuple

from linearizability.limits import ticking
from telegraft.harness.chat.oracle.commands import DIRECTORY, NEW_ID, is_ban
from telegraft.harness.chat.oracle.evidence import NO_POSITION, Evidence, Lengths, Place, reports_whole_length
from telegraft.harness.chat.oracle.history_records import Call

MAX_ENTRIES_PER_CALL = 2
"""The ban of a member appends a removal, and then the ban."""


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

    # A faulty reply may report any length, so the holes are counted before they are listed.
    count = sum(length - len(evidence.by_position[log]) for log, length in lengths.items())
    if not 0 < count <= MAX_ENTRIES_PER_CALL * len(evidence.calls):
        return []

    places = [(log, seq) for log, length in lengths.items() for seq in range(1, length + 1)]
    holes = [(log, seq) for log, seq in places if seq not in evidence.by_position[log]]
    scheduled = _Scheduler(evidence, _Constraints(evidence, holes)).schedule()

    # The hole before an acknowledged ban may be its own removal, which needs no other write.
    bans = {(entry.log, entry.seq) for entry in evidence.sightings if is_ban(entry.call.command)}
    return [hole for hole in scheduled if (hole.log, hole.seq + 1) not in bans]


class _Ranks(NamedTuple):
    """How many shown ids can precede a hole. Among 20, 30 and 40, one between 20 and 40 has the ranks 1 to 2."""

    least: int
    most: int


class _Constraints:
    """What the calls say about the times of the entries, and about their order."""

    def __init__(self, evidence: Evidence, holes: list[Place]) -> None:
        self._evidence = evidence
        self._holes = holes
        self.absent_ns: dict[Place, float] = defaultdict(lambda: -math.inf)  # when an entry did not exist yet
        self.present_ns: dict[Place, float] = defaultdict(lambda: math.inf)  # when it existed already

        # For each hole, the entries that come after it, and the greatest shown id that comes before it.
        self.followers: dict[Place, set[Place]] = {(log, seq): {(log, seq + 1)} for log, seq in holes}
        self._after_id = {(log, seq): self._id_at((log, seq - 1)) or 0 for log, seq in holes}

        for call, lengths in ticking(list(evidence.lengths.items()), evidence.tick):
            self._add_reply(call, lengths)
        self._add_read_entries()

    def _add_reply(self, call: Call, lengths: Lengths) -> None:
        """Note that what a call saw existed when it returned, and that what it missed did not when it began."""
        for seen in lengths:
            self.present_ns[seen] = min(self.present_ns[seen], call.end_ns)
        if not reports_whole_length(call):
            return

        # A read of length 3 missed entry 4. A write that became entry 3 began before that entry existed.
        missed = lengths if type(call.reply) in NEW_ID else [(log, length + 1) for log, length in lengths]
        began_ns = self._evidence.first_call(call).operation.call
        for place in missed:
            self.absent_ns[place] = max(self.absent_ns[place], began_ns)

        # A list of chats sees several logs at one instant. So all that it saw precedes all that it missed.
        for place in missed:
            if place in self._after_id:
                self._after_id[place] = max(self._after_id[place], *(self._id_at(seen) or 0 for seen in lengths))
        for seen in lengths:
            if seen in self.followers:
                self.followers[seen].update(missed)

    def _add_read_entries(self) -> None:
        """Note that an entry which only a read shows did not exist before the first call of its transaction."""
        transactions = self._evidence.transactions
        for entry in self._evidence.by_id.values():
            if entry.message is not None and entry.scope in transactions:
                called_ns = transactions[entry.scope][0].operation.call
                place = (entry.log, entry.seq)
                self.absent_ns[place] = max(self.absent_ns[place], called_ns)

    def _id_at(self, place: Place) -> int | None:
        log, seq = place
        entry = self._evidence.by_position[log].get(seq)
        return entry.entry_id if entry else None

    def ranks(self) -> dict[Place, _Ranks]:
        """Return the ranks that each hole can have. In an invalid history, the least may exceed the most."""
        ids = self._evidence.ids
        shown = [(entry.log, entry.seq) for entry in map(self._evidence.by_id.__getitem__, ids)]

        # Ids are assigned in order. While one is absent, so are all higher ones. Once it is present, so are all lower
        # ones. That makes both lists ascend with the ids.
        absent_ns = list(accumulate((self.absent_ns[place] for place in shown), max))
        present_ns = list(accumulate((self.present_ns[place] for place in reversed(shown)), min))[::-1]

        ranks: dict[Place, _Ranks] = {}
        for hole in self._holes:
            # It follows the ids that were present while it was absent, and whatever the hole before it follows.
            log, seq = hole
            least = max(bisect_right(ids, self._after_id[hole]), bisect_left(present_ns, self.absent_ns[hole]))
            if previous := ranks.get((log, seq - 1)):
                least = max(least, previous.least)

            # It precedes the ids that were absent while it was present, and those of its followers.
            most = bisect_right(absent_ns, self.present_ns[hole])
            for follower in self.followers[hole]:
                if follower_id := self._id_at(follower):
                    most = min(most, bisect_left(ids, follower_id))
            ranks[hole] = _Ranks(least, most)
        return ranks


class _Ready(NamedTuple):
    """A hole that may take the next unused id. In a heap, the one that can move back least comes first."""

    negated_least_rank: int
    negated_absent_ns: float
    negated_present_ns: float
    log: int
    seq: int


class _Scheduler:
    """Gives the unused ids to the holes, from the last id to the first.

    A hole has *obstacles*: the scheduler has not yet gone back to its greatest rank, or a hole that follows it has no
    place yet. Without any, it is ready.
    """

    def __init__(self, evidence: Evidence, constraints: _Constraints) -> None:
        self._evidence = evidence
        self._constraints = constraints
        self._ranks = constraints.ranks()
        self._ready: list[_Ready] = []

        self._obstacles = dict.fromkeys(self._ranks, 1)
        self._by_greatest_rank: dict[int, list[Place]] = defaultdict(list)
        self._preceding: dict[Place, list[Place]] = defaultdict(list)  # by hole, the holes that it follows
        for hole, ranks in self._ranks.items():
            self._by_greatest_rank[ranks.most].append(hole)
            for follower in constraints.followers[hole] & self._ranks.keys():
                self._preceding[follower].append(hole)
                self._obstacles[hole] += 1

    def schedule(self) -> list[Hole]:
        """Return the holes in the order of their ids, without those for which no id is left."""
        ids = [0, *self._evidence.ids, math.inf]
        backward = []
        for rank in reversed(range(len(ids) - 1)):
            if rank in self._by_greatest_rank:
                self._remove_obstacle(self._by_greatest_rank[rank])

            unused_ids = ids[rank + 1] - ids[rank] - 1
            while self._ready and unused_ids > 0:
                hole = heappop(self._ready)
                backward.append(Hole(ids[rank + 1], hole.log, hole.seq))
                self._remove_obstacle(self._preceding[hole.log, hole.seq])
                unused_ids -= 1

            if rank and self._evidence.by_id[int(ids[rank])].seq == NO_POSITION:
                self._drop_holes_of_directory()
        return backward[::-1]

    def _remove_obstacle(self, holes: list[Place]) -> None:
        for hole in holes:
            self._obstacles[hole] -= 1
            assert self._obstacles[hole] >= 0
            if not self._obstacles[hole]:
                absent_ns = self._constraints.absent_ns[hole]
                present_ns = self._constraints.present_ns[hole]
                heappush(self._ready, _Ready(-self._ranks[hole].least, -absent_ns, -present_ns, *hole))

    def _drop_holes_of_directory(self) -> None:
        """A lookup shows a user's id, but no position. That user fills the ready hole, which needs no unused id."""
        for hole in [hole for hole in self._ready if hole.log == DIRECTORY]:
            self._ready.remove(hole)
            heapify(self._ready)
            self._remove_obstacle(self._preceding[hole.log, hole.seq])
