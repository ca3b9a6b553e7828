"""Judges the membership changes that no operator has requested.

Such a change concerns one node whose log may be damaged, and alters only its vote or its incarnation. The node gets no
vote that its directory never had, and returns to service only with the vote that its repair has taken.
"""

from msgspec.structs import replace

from telegraft.harness.simulation.cluster.machines import Machine, SimulatedCluster
from telegraft.harness.simulation.cluster.outcome import Journal
from telegraft.impl.raft.messages import Configuration
from telegraft.impl.storage.incarnation_file import is_same_directory

VOTE_RETURNED = "repair: vote returned"
OVERLAPPED = "repair: two nodes at once"
INTERLEAVED = "repair: amid an operator's change"
AFTER_MOVE = "repair: after a move"
AFTER_RESTORE = "repair: on a restored cluster"

COVERAGE = (VOTE_RETURNED,)
THEME_COVERAGE = (*COVERAGE, OVERLAPPED, INTERLEAVED, AFTER_MOVE, AFTER_RESTORE, "fault: rollback", "fault: lost-state")
"""What a campaign of only the theme ``repair`` requires."""


class Repairs:
    """Is told of each committed change of one cluster."""

    def __init__(self, cluster: SimulatedCluster, journal: Journal) -> None:
        self._cluster = cluster
        self._journal = journal
        self._former_voters: set[int] = set()
        self._demoted: set[int] = set()  # by their repairs
        journal.observe(cluster.fault_model.on_repaired, self._check_role)

    def is_step(self, old: Configuration, new: Configuration) -> bool:
        """Return whether a repair may make this change now."""
        changed = {member.node_id for member in set(old.members) ^ set(new.members)}
        changed |= set(old.voters) ^ set(new.voters)
        if len(changed) != 1:
            return False

        (node_id,) = changed
        before = old.member(node_id)
        after = new.member(node_id)
        if before is None or after is None or after != replace(before, incarnation=after.incarnation):
            return False
        if node_id in new.voters and node_id not in self._former_voters:
            return False
        machine = self._cluster.machines[node_id]
        return machine.may_be_fenced and is_same_directory(before.incarnation, after.incarnation)

    def note(self, old: Configuration, new: Configuration, *, is_requested: bool) -> None:
        """Record a committed change, and whether an operator has asked for it."""
        cover_if = self._journal.cover_if
        is_returned = bool(self._demoted.intersection(new.voters))
        cover_if(VOTE_RETURNED, is_returned)
        cover_if(AFTER_MOVE, is_returned and any(machine.moves for machine in self._cluster.machines.values()))
        cover_if(INTERLEAVED, is_requested and bool(self._demoted))
        cover_if(OVERLAPPED, len(self._demoted) > 1)

        learners = {member.node_id for member in new.members}.difference(new.voters)
        if not is_requested:
            self._demoted.update(old.voters)
        self._demoted &= learners
        self._former_voters = learners & self._former_voters.union(old.voters)

    def _check_role(self, machine: Machine) -> None:
        if machine.node_id in self._demoted:
            self._journal.fail("wrong-repair", f"node {machine.node_id} is in service again, but has lost its vote")
