"""Simulates membership changes in a cluster under random faults."""

from collections.abc import Callable
from dataclasses import replace

from telegraft.impl.raft.configuration import configuration_of
from telegraft.impl.raft.core import Core
from telegraft.impl.raft.messages import AppendEntries, Configuration
from telegraft.model_checks.raft_cores.campaigns.faults import Campaign
from telegraft.model_checks.raft_cores.invariants import is_quorum, majority_of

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
        """Return every configuration that is in use or could still come into use.

        A node can adopt one from its log after a restart, or from a delayed or duplicated message.
        """
        world = self.world
        messages = list(world.history)
        for link in world.links.values():
            messages += link

        configs: list[Configuration | None] = [world.configuration_at(len(world.committed)), world.deciding]
        for member in world.members.values():
            configs.append(member.core.configuration)
            configs += map(configuration_of, member.written_entries)
        for message in messages:
            if isinstance(message, AppendEntries):
                configs += map(configuration_of, message.entries)
        return [config for config in configs if config is not None and config.voters]

    def _intact_members(self, config: Configuration) -> set[int]:
        return {named.node_id for named in config.members if not self.world.is_wiped(named)}

    def _change(self) -> None:
        """Request a random membership change, if a majority of the new voters are members with intact disks."""
        node = self._likely_leader()
        if not node:
            return

        core = self.world.core(node)
        voters, learners = self._draw_change(core.configuration)
        if majority_of(voters, self._intact_members(core.configuration)):
            # A third of the requests name an outdated configuration.
            expected_index = self.rng.choice([None, None, None, None, 0, core.configuration_index - 1])
            self.world.reconfigure(node, voters, learners, expected_index)

    def _extend_log(self, leader: int) -> None:
        self._change()
        super()._extend_log(leader)

    def _draw_change(self, config: Configuration) -> tuple[set[int], set[int]]:
        """Return the voters and learners after a random change, or unchanged if the drawn change is impossible."""
        rng = self.rng
        voters = set(config.voters)
        learners = set(config.learners)
        non_members = set(self.world.members) - voters - learners
        promotable = sorted(learners & self._intact_members(config))

        kind = rng.choice(["add", "promote", "promote", "remove", "replace", "demote", "any"])
        if kind == "add" and non_members:
            learners.add(rng.choice(sorted(non_members)))
        elif kind == "promote" and promotable:
            voters.add(rng.choice(promotable))
        elif kind == "remove":
            gone = rng.choice(sorted(voters | learners) or [0])
            voters.discard(gone)
            learners.discard(gone)
        elif kind == "replace" and promotable and voters:
            voters.discard(rng.choice(sorted(voters)))
            voters.add(rng.choice(promotable))
        elif kind == "demote" and voters:
            gone = rng.choice(sorted(voters))
            voters.discard(gone)
            learners.add(gone)
        elif kind == "any":
            voters = {node for node in voters | set(promotable) if rng.random() < 0.7}
        return voters, learners - voters

    def _repair_membership(self) -> None:
        """Take one step toward full membership: remove a wiped member, promote a learner, or add a missing node."""
        world = self.world
        node = world.leader()
        if not node:
            return
        config = world.core(node).configuration
        lost = [named.node_id for named in config.members if world.is_wiped(named)]
        non_members = sorted(set(world.members) - {member.node_id for member in config.members})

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
        if all(is_quorum(config, self._intact_members(config) - {node}) for config in self._configurations()):
            self.world.wipe(node)
