"""Keeps damage within what a cluster repairs unaided: an intact majority of all voters that may be in force."""

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Protocol

from telegraft.impl.raft import Core
from telegraft.impl.raft.messages import Base


class Host(Protocol):
    """What the model needs to know about a machine."""

    node_id: int
    moves: int
    awaits_repair: bool

    @property
    def peer_address(self) -> str: ...


class FaultModel[M: Host]:
    """Follows the committed configuration and the repairs of one cluster. It permits nothing unless it observes it."""

    def __init__(self, machines: Mapping[int, M]) -> None:
        self._machines = machines
        self._index = -1
        self.configuration = Base().configuration
        """The latest committed one."""
        self.spreads_damage = False
        """See ``Plan.spreads_damage``."""
        self.requested_voters: Callable[[], Iterable[Collection[int]]] = tuple
        """Returns the sets of voters that an operator's requests may still bring into force."""
        self.on_repaired: list[Callable[[M], None]] = []

    def note_step(self, machine: M, core: Core, *, is_in_service: bool) -> None:
        """Take note of a running node's state after a step of its core."""
        if core.configuration_index > self._index:
            index, configuration = core.log.committed_configuration(core.commit_index)
            if index > self._index and configuration.voters:
                self._index = index
                self.configuration = configuration

        # A node learns of a rollback before it hears a leader.
        if machine.awaits_repair and core.leader_id and is_in_service:
            machine.awaits_repair = False
            for observe in self.on_repaired:
                observe(machine)

    def is_moving(self, machine: M) -> bool:
        """Return whether the cluster lists a machine at an address that it has left."""
        member = self.configuration.member(machine.node_id)
        return machine.moves > 0 and member is not None and member.peer != machine.peer_address

    def impaired(self) -> set[int]:
        """Return the nodes that may count for no quorum until the others have committed a change."""
        machines = self._machines.values()
        return {machine.node_id for machine in machines if machine.awaits_repair or self.is_moving(machine)}

    def has_intact_majority(self, voters: Collection[int], *also_impaired: int) -> bool:
        intact = set(voters).difference(self.impaired(), also_impaired)

        # A node under repair may already have asked for its vote.
        return 2 * len(intact) > len(self.impaired().union(voters))

    def can_spare(self, machine: M) -> bool:
        """Return whether a machine may be impaired now."""
        voters = self.configuration.voters
        possible = (voters, self.configuration.outgoing or voters, *self.requested_voters())
        return all(self.has_intact_majority(group, machine.node_id) for group in possible)
