"""Simulates membership changes in a cluster under random faults."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from harness.campaign.raft_core.faults import Campaign
from impl.raft.configuration import configuration_of
from impl.raft.core import Core
from impl.raft.messages import AppendEntries, Configuration

MAX_MEMBERS = 7
"""The maximum number of nodes in a run, including non-members."""


class Membership(Campaign):
    """A random simulation that also adds, promotes, removes and replaces members, and wipes disks so that nodes return
    with a new identity (incarnation).

    It avoids the two cases that no cluster survives: wiping a majority of any configuration, and changing to a
    configuration whose intact nodes do not form a quorum.
    """

    kind = "membership"
    steps = 900

    def __init__(self, seed: int, nodes: int, core_class: type[Core] = Core, verbose: bool = False) -> None:
        super().__init__(seed, nodes, core_class, verbose)
        rng = self.rng
        self.weights = replace(
            self.weights,
            change=rng.choice([2, 6, 12]),
            repair_membership=rng.choice([1, 4]),
            join=rng.choice([0.3, 1]),
            wipe=rng.choice([0, 0.3, 0.6]),
            settle_majority=rng.choice([2, 6, 12]),
            compact=rng.choice([0, 1, 4]),
            transfer=rng.choice([0, 1, 3]),
        )

    def actions(self) -> dict[str, Callable[[], None]]:
        return super().actions() | {
            "change": self._change,
            "repair_membership": self._repair_membership,
            "join": self._join,
            "wipe": self._wipe,
        }

    def _configurations(self) -> list[Configuration]:
        """Return every configuration that a member uses now, or could adopt after a restart or from a delayed or
        duplicated message."""
        world = self.world
        configs = [world.configuration_at(len(world.committed)), world.deciding]
        for member in world.members.values():
            configs.append(member.core.configuration)
            configs.extend(found for e in member.written_entries if (found := configuration_of(e)) is not None)
        for message in [*world.history, *(message for link in world.links.values() for message in link)]:
            if isinstance(message, AppendEntries):
                configs.extend(found for e in message.entries if (found := configuration_of(e)) is not None)
        return [config for config in configs if config.voters]

    def _has_quorum(self, config: Configuration, lost: set[int]) -> bool:
        """Return whether the configuration has a quorum of members that are neither wiped nor in ``lost``."""
        world = self.world
        alive = {
            named.node_id
            for named in config.members
            if named.node_id not in lost and world.members[named.node_id].incarnation == named.incarnation
        }
        return all(2 * len(alive & set(voters)) > len(voters) for voters in (config.voters, config.outgoing) if voters)

    def _change(self) -> None:
        world, rng = self.world, self.rng
        node = self._likely_leader()
        if not node:
            return
        core = world.core(node)
        config = core.configuration
        intact = {
            named.node_id for named in config.members if world.members[named.node_id].incarnation == named.incarnation
        }
        voters, learners = set(config.voters), set(config.learners)
        non_members = set(world.members) - voters - learners
        ready = sorted(learners & intact)
        what = rng.choice(["add", "promote", "promote", "remove", "replace", "demote", "any"])
        if what == "add" and non_members:
            learners.add(rng.choice(sorted(non_members)))
        elif what == "promote" and ready:
            voters.add(rng.choice(ready))
        elif what == "remove":
            gone = rng.choice(sorted(voters | learners) or [0])
            voters.discard(gone)
            learners.discard(gone)
        elif what == "replace" and ready and voters:
            voters.discard(rng.choice(sorted(voters)))
            voters.add(rng.choice(ready))
        elif what == "demote" and voters:
            gone = rng.choice(sorted(voters))
            voters.discard(gone)
            learners.add(gone)
        elif what == "any":
            voters = {i for i in voters | set(ready) if rng.random() < 0.7}
        learners -= voters
        if 2 * len(voters & intact) > len(voters) and len(voters) >= 1:
            world.reconfigure(
                node, voters, learners, rng.choice([None, None, None, None, 0, core.configuration_index - 1])
            )

    def _repair_membership(self) -> None:
        world = self.world
        node = world.leader()
        if not node:
            return
        config = world.core(node).configuration
        lost = [n.node_id for n in config.members if world.members[n.node_id].incarnation != n.incarnation]
        non_members = sorted(set(world.members) - {n.node_id for n in config.members})
        if lost:
            world.remove(node, lost[0])
        elif config.learners:
            world.promote(node, self.rng.choice(config.learners))
        elif non_members:
            world.add_learner(node, self.rng.choice(non_members))

    def _join(self) -> None:
        if len(self.world.members) < MAX_MEMBERS:
            self.world.join(len(self.world.members) + 1)

    def _wipe(self) -> None:
        node = self.rng.choice(list(self.world.members))
        if all(self._has_quorum(config, {node}) for config in self._configurations()):
            self.world.wipe(node)
