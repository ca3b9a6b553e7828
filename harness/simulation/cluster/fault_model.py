"""Keeps damage within what a cluster repairs unaided: an intact majority of all voters that may be in force."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from functools import partial
from typing import TYPE_CHECKING

from impl.raft import Core
from impl.raft.messages import Base

if TYPE_CHECKING:
    from harness.simulation.cluster.machines import Machine, NodeProcess, SimulatedCluster


class FaultModel:
    """Follows the committed configuration and the repairs of one cluster. It permits nothing unless it observes it."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster
        self._index = -1
        self.configuration = Base().configuration
        """The latest committed one."""
        self.spreads_damage = False
        """See ``Plan.spreads_damage``."""
        self.requested_voters: Callable[[], Iterable[Collection[int]]] = tuple
        """Returns the sets of voters that an operator's requests may still bring into force."""
        self.on_repaired: list[Callable[[Machine], None]] = []

    def observe(self, process: NodeProcess) -> None:
        process.node.raft.driver.on_step.append(partial(self._step, process))

    def _step(self, process: NodeProcess, core: Core, *_: object) -> None:
        if process.has_ended:
            return
        if core.configuration_index > self._index:
            index, configuration = core.log.committed_configuration(core.commit_index)
            if index > self._index and configuration.voters:
                self._index = index
                self.configuration = configuration

        # A node learns of a rollback before it hears a leader.
        machine = process.machine
        if machine.awaits_repair and core.leader_id and process.node.raft.alarms.blocking is None:
            machine.awaits_repair = False
            for observe in self.on_repaired:
                observe(machine)

    def is_moving(self, machine: Machine) -> bool:
        """Return whether the cluster lists a machine at an address that it has left."""
        member = self.configuration.member(machine.node_id)
        return machine.moves > 0 and member is not None and member.peer != machine.peer_address

    def impaired(self) -> set[int]:
        """Return the nodes that may count for no quorum until the others have committed a change."""
        machines = self._cluster.machines.values()
        return {machine.node_id for machine in machines if machine.awaits_repair or self.is_moving(machine)}

    def has_intact_majority(self, voters: Collection[int], *also_impaired: int) -> bool:
        intact = set(voters).difference(self.impaired(), also_impaired)

        # A node under repair may already have asked for its vote.
        return 2 * len(intact) > len(self.impaired().union(voters))

    def can_spare(self, machine: Machine) -> bool:
        """Return whether a machine may be impaired now."""
        voters = self.configuration.voters
        possible = (voters, self.configuration.outgoing or voters, *self.requested_voters())
        return all(self.has_intact_majority(group, machine.node_id) for group in possible)

    def permits_fine_tear(self, machine: Machine) -> bool:
        """Return whether a write of a log may tear within a sector, which its node cannot always tell from damage."""
        cluster = self._cluster
        if len(cluster.machines) == len(self.configuration.voters) == 1:
            return True  # it continues alone
        return self.can_spare(machine) and not cluster.had_sole_voter and not cluster.has_wrong_row
