"""Simulates nodes that lose durable state and are replaced by their next incarnations, among other changes."""

from collections.abc import Callable
from dataclasses import replace
from itertools import chain

from telegraft.impl.raft.configuration import all_voters, configuration_of
from telegraft.impl.raft.core import Core
from telegraft.impl.raft.messages import AppendEntries, Configuration, HardState, NodeId
from telegraft.model_checks.raft_cores.campaigns.membership import Membership
from telegraft.model_checks.raft_cores.invariants import Violation, is_quorum
from telegraft.model_checks.raft_cores.member import DiskCopy

REPLACEMENT_ELECTION_TIMEOUTS = 40
"""Election timeouts after healing within which all dead incarnations must be replaced. Each may cause an election."""

RECKLESS_SHARE = 0.2
"""The share of runs in which a majority may forget. The cluster may then stop, but it must stay safe."""


class Forgetting(Membership):
    """A random simulation in which logs are damaged, disks are rolled back and snapshots are lost."""

    kind = "forgetting"
    steps = 350

    def __init__(self, seed: int, nodes: int, core_class: type[Core] = Core, verbose: bool = False) -> None:
        super().__init__(seed, nodes, core_class, verbose)
        rng = self.rng
        self._is_reckless = rng.random() < RECKLESS_SHARE
        self._copies: list[DiskCopy] = []
        self.weights = replace(
            self.weights,
            change=rng.choice([0, 2, 6]),
            repair_membership=rng.choice([0, 1]),
            progress=rng.choice([10, 30]),
            diverge=rng.choice([0, 1]),
            forget=rng.choice([2, 6]),
            copy_disk=3,
            calm=rng.choice([2, 6]),
            depose=rng.choice([1, 4]),
            rebase=rng.choice([0, 2]),
            readmit=rng.choice([8, 20]),
        )

    def actions(self) -> dict[str, Callable[[], None]]:
        return super().actions() | {
            "forget": self._forget,
            "copy_disk": self._copy_disk,
            "rebase": self._rebase,
            "readmit": self._readmit,
            "calm": self._calm,
        }

    def _configurations(self) -> list[Configuration]:
        """Leave out those that a committed one has replaced, or no further node could forget after a repair."""
        world = self.world
        committed_index = world.configurations[-1][0] if world.configurations else 0
        entries = [entry for member in world.members.values() for entry in member.written_entries + member.disk_entries]
        for message in chain(world.history, *world.links.values()):
            if isinstance(message, AppendEntries):
                entries += message.entries

        later = [configuration_of(entry) for entry in entries if entry.index > committed_index]
        possible = (world.configuration_at(committed_index), world.deciding, *later)
        return [config for config in possible if config is not None and config.voters]

    def _has_quorums(self, without: NodeId = 0) -> bool:
        return all(is_quorum(config, self._intact_members(config) - {without}) for config in self._configurations())

    def _forget(self) -> None:
        world = self.world
        node = self.rng.choice([self._likely_leader(), self._random_live_node(), self._random_live_node()])
        if not node or not world.leaders:
            return
        may_stall = self._is_reckless and self.rng.random() < 0.3
        if not may_stall and not self._has_quorums(without=node):
            return

        copies = [copy for copy in self._copies if copy.node_id == node]
        how = self.rng.choice(["running", "damaged", "rolled back"])
        if how == "running":
            self._propose()  # so that a response may be waiting for the disk
            for source in sorted(world.members.keys() - {node}):
                world.deliver_all(source, node)
            world.reincarnate(node)
            return

        world.crash(node, survive=self.rng.randrange(3))
        if how == "rolled back" and copies:
            world.roll_back(self.rng.choice(copies))
        else:
            self._damage_log(node)
        world.restart(node)

    def _damage_log(self, node: NodeId) -> None:
        member = self.world.members[node]
        length = self.rng.randint(member.disk_base.index, len(member.disk_entries))
        lowest_term = member.disk_entries[length - 1].term if length else 0
        older = HardState(self.rng.randint(lowest_term, member.disk_hard_state.term))
        self.world.forget(node, length, self.rng.choice([older, member.disk_hard_state]))

    def _copy_disk(self) -> None:
        member = self.rng.choice(list(self.world.members.values()))
        # Rolled back to a time when it was the only voter, a node would elect itself before any peer could warn it.
        is_alone = all_voters(member.core.configuration) == {member.node_id}
        if member.up and not member.pending and not is_alone:
            self._copies.append(member.copy_disk())

    def _rebase(self) -> None:
        if node := self._random_live_node():
            self.world.crash(node, survive=self.rng.randrange(3))
            self.world.rebase(node, self.rng.randint(0, self.world.members[node].applied))
            self.world.restart(node)

    def _readmit(self) -> None:
        """Ask for the next change for a member that is a dead incarnation or a learner."""
        if not (leader := self._likely_leader()):
            return
        if waiting := self._waiting(leader):
            self.world.readmit(leader, self.rng.choice(waiting))

    def _calm(self) -> None:
        """Let the cluster work for a moment, because a replacement takes five commits."""
        self.world.heal()
        for _ in range(self.rng.randint(1, 6)):
            self.world.tick_all(1, self.rng)
            self._readmit()

    def _waiting(self, leader: NodeId) -> list[NodeId]:
        config = self.world.core(leader).configuration
        intact_voters = self._intact_members(config).intersection(config.voters)
        return [named.node_id for named in config.members if named.node_id not in intact_voters]

    def demand_progress(self) -> None:
        """Check that a cluster with an intact majority gives every new incarnation its vote, and then converges."""
        world = self.world
        can_recover = self._has_quorums()
        world.heal()
        world.repair_disks()
        for member in world.members.values():
            if not member.up:
                world.restart(member.node_id)

        if not can_recover:
            world.reached["majority forgot"] += 1
            for _ in range(2 * world.election_ticks):
                self._calm()
            return

        for _ in range(REPLACEMENT_ELECTION_TIMEOUTS * world.election_ticks):
            world.tick_all(1, self.rng)
            leader = world.leader()
            if leader and not self._waiting(leader):
                super().demand_progress()
                return
            self._readmit()
        raise Violation("liveness_replacement", f"a dead incarnation is never replaced: {world.describe()}")
