"""Random runs in which the group changes meanwhile."""

from __future__ import annotations

from dataclasses import replace

from harness.simulation.campaigns.faults import Campaign
from impl.raft.configuration import configuration_of
from impl.raft.core import Core
from impl.raft.messages import AppendEntries, Configuration

MAX_MEMBERS = 7
"""Nodes that are there at a time, members or not."""


class Membership(Campaign):
    """The group changes while everything else happens, too: learners join and become voters, voters are removed and
    replaced, disks are lost and their nodes come back as new ones.

    Two things are never asked for, since no group survives them: that a majority of some configuration loses its
    memory, and that the group shrinks to one that could not decide without those who lost theirs.
    """

    kind = "membership"
    steps = 900

    def __init__(self, seed: int, nodes: int, core_class: type[Core] = Core, verbose: bool = False) -> None:
        super().__init__(seed, nodes, core_class, verbose)
        chance = self.chance
        self.climate = replace(
            self.climate,
            change=chance.choice([2, 6, 12]),
            mend=chance.choice([1, 4]),
            join=chance.choice([0.3, 1]),
            wipe=chance.choice([0, 0.3, 0.6]),
            calm=chance.choice([2, 6, 12]),
            compact=chance.choice([0, 1, 4]),
            transfer=chance.choice([0, 1, 3]),
        )

    def _groups(self) -> list[Configuration]:
        """Whatever configuration some member goes by, or will when it starts again, or when it hears what is on its way
        or was said long ago."""
        world = self.world
        groups = [world.configuration_at(len(world.committed)), world.deciding]
        for member in world.members.values():
            groups.append(member.core.configuration)
            groups.extend(found for e in member.written_entries if (found := configuration_of(e)) is not None)
        for message in [*world.history, *(message for link in world.links.values() for message in link)]:
            if isinstance(message, AppendEntries):
                groups.extend(found for e in message.entries if (found := configuration_of(e)) is not None)
        return [group for group in groups if group.voters]

    def _may_decide(self, group: Configuration, lost: set[int]) -> bool:
        """Whether those who still know what the group takes them to know can decide for it."""
        world = self.world
        alive = {
            named.node_id
            for named in group.members
            if named.node_id not in lost and world.members[named.node_id].incarnation == named.incarnation
        }
        return all(2 * len(alive & set(voters)) > len(voters) for voters in (group.voters, group.outgoing) if voters)

    def _change(self) -> None:
        world, chance = self.world, self.chance
        node = self._leader_mostly()
        if not node:
            return
        core = world.core(node)
        group = core.configuration
        lives = {
            named.node_id for named in group.members if world.members[named.node_id].incarnation == named.incarnation
        }
        voters, learners = set(group.voters), set(group.learners)
        strangers = set(world.members) - voters - learners
        ready = sorted(learners & lives)
        what = chance.choice(["add", "promote", "promote", "remove", "replace", "demote", "any"])
        if what == "add" and strangers:
            learners.add(chance.choice(sorted(strangers)))
        elif what == "promote" and ready:
            voters.add(chance.choice(ready))
        elif what == "remove":
            gone = chance.choice(sorted(voters | learners) or [0])
            voters.discard(gone)
            learners.discard(gone)
        elif what == "replace" and ready and voters:
            voters.discard(chance.choice(sorted(voters)))
            voters.add(chance.choice(ready))
        elif what == "demote" and voters:
            gone = chance.choice(sorted(voters))
            voters.discard(gone)
            learners.add(gone)
        elif what == "any":
            voters = {i for i in voters | set(ready) if chance.random() < 0.7}
        learners -= voters
        if 2 * len(voters & lives) > len(voters) and len(voters) >= 1:
            world.reconfigure(
                node, voters, learners, chance.choice([None, None, None, None, 0, core.configuration_index - 1])
            )

    def _mend(self) -> None:
        world = self.world
        node = world.leader()
        if not node:
            return
        group = world.core(node).configuration
        lost = [n.node_id for n in group.members if world.members[n.node_id].incarnation != n.incarnation]
        strangers = sorted(set(world.members) - {n.node_id for n in group.members})
        if lost:
            world.remove(node, lost[0])
        elif group.learners:
            world.promote(node, self.chance.choice(group.learners))
        elif strangers:
            world.add_learner(node, self.chance.choice(strangers))

    def _join(self) -> None:
        if len(self.world.members) < MAX_MEMBERS:
            self.world.join(len(self.world.members) + 1)

    def _wipe(self) -> None:
        node = self.chance.choice(list(self.world.members))
        if all(self._may_decide(group, {node}) for group in self._groups()):
            self.world.wipe(node)
