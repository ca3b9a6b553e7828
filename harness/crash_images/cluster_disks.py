"""Presents the traced disks of a cluster's members as one disk, whose images are cuts.

``telegraft.harness.cluster.tracer.places`` defines the terms.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace

from telegraft.harness.cluster.tracer.messages import LostFile, Place, Restore, Take, Takes, TracerStatus
from telegraft.harness.cluster.tracer.thread_steps import without_accidents
from telegraft.harness.cluster.tracer.traced_disk import TracedDisk


def late_members(take: Take) -> list[int]:
    """Return the members that a recovery starts last, so that the others must elect a leader among themselves.

    While a member is down, the one at the place is needed for every acknowledgment. If it has lost an update, the two
    together show that. So they start first, with as few others as a majority needs.
    """
    intact = [peer.node for peer in take.peers if not peer.is_down]
    if take.is_down or len(intact) == len(take.peers):
        return []
    return intact[: len(take.peers) // 2]


def _without_accidents(takes: Takes) -> Takes:
    """Each member has judged its places by its own visits, which may be too few to tell."""
    final = without_accidents(takes.visits)
    visits: Counter[Place] = Counter()
    for place, number in takes.visits.items():
        visits[final[place]] += number

    cuts = []
    for cut in takes.takes:
        others = frozenset(final.get(place, place) for place in cut.other_places)
        cuts.append(cut._replace(place=final[cut.place], other_places=others))
    return Takes(cuts, visits, takes.limit)


class ClusterDisks:
    """Has those methods of ``TracedDisk`` that crash images need. They block, and raise ``FaultUnsupported``."""

    def __init__(self, disks: Mapping[int, TracedDisk]) -> None:
        self._disks = disks
        self._numbers: dict[tuple[int, ...], int] = {}  # of each cut's image, by those of its members
        self._images: list[dict[int, int]] = []  # the reverse, by member

    def query(self) -> TracerStatus:
        """Only ``problem``, ``taking_s`` and ``outside_data`` are set."""
        statuses = [disk.query() for disk in self._disks.values()]
        outside_data = {path for status in statuses for path in status.outside_data}
        problem = next((status.problem for status in statuses if status.problem), "")
        taking_s = sum(status.taking_s for status in statuses)
        return TracerStatus(problem=problem, taking_s=taking_s, outside_data=outside_data)

    def end_workload(self) -> None:
        for disk in self._disks.values():
            disk.end_workload()

    def list_takes(self) -> Takes:
        """All members must have been killed."""
        listed = {node: disk.list_takes() for node, disk in self._disks.items()}
        followed = {(node, take.at_ns): take for node, takes in listed.items() for take in takes.followed}
        cuts = []
        visits: Counter[Place] = Counter()
        for node, takes in listed.items():
            visits += takes.visits
            for take in takes.takes[:-1]:
                parts = {other: followed[other, take.at_ns] for other in listed if other != node}
                cuts.append(self._joined({node: take} | parts))
        cuts.sort(key=lambda cut: cut.at_ns)

        real_kill = self._joined({node: takes.takes[-1] for node, takes in listed.items()})
        limit = next((takes.limit for takes in listed.values() if takes.limit), "")
        return _without_accidents(Takes([*cuts, real_kill], visits, limit))

    def _joined(self, parts: Mapping[int, Take]) -> Take:
        """The first of the parts is that of the member which has led the cut."""
        leader, *peers = (take._replace(node=node) for node, take in parts.items())
        return leader._replace(
            images={
                state: self._number([parts[node].images[state] for node in self._disks]) for state in leader.images
            },
            outside=leader.outside.union(*(peer.outside for peer in peers)),
            other_places=leader.other_places.union(*(peer.other_places for peer in peers)),
            own_images=tuple(leader.images.values()),
            peers=tuple(peers),
        )

    def _number(self, images: Sequence[int]) -> int:
        number = self._numbers.setdefault(tuple(images), len(self._images))
        if number == len(self._images):
            self._images.append(dict(zip(self._disks, images, strict=True)))
        return number

    def restore(self, request: Restore) -> list[LostFile]:
        """A copy gets a subfolder for each member."""
        if request.copy:
            request.copy.mkdir()
        lost = []
        for node, disk in self._disks.items():
            own = replace(
                request,
                image=self._images[request.image][node],
                copy=request.copy and request.copy / str(node),
                since=None if request.since is None else self._images[request.since][node],
            )
            lost += [file._replace(node=node) for file in disk.restore(own)]
        return lost
