"""Runs the random simulations of the Raft core, and checks that the specification allows each step of the core.

The seeds and fault profiles are those of ``harness.campaign.raft_core``, in a ``LockstepWorld``.

A failing run prints the command that replays its seed, with every action and the resulting states::

    .venv/bin/python -m harness.campaign.raft_core.lockstep SEED --nodes 5 --kind membership
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from harness.campaign.raft_core import CAMPAIGNS, Campaign
from harness.campaign.raft_core.__main__ import main
from harness.simulation.core.contract import CoreContract
from harness.simulation.core.invariants import Violation
from harness.simulation.core.member import Member
from harness.simulation.core.world import World
from impl.raft.core import Core
from impl.raft.events import Effects, Event
from impl.raft.messages import Base, InstallSnapshot, Message, NodeId
from impl.raft.observation import hidden_state, observed
from model_checks.conformance.lockstep import Lockstep, NotRefined
from spec.raft.state import FIRST_INCARNATION

MAX_SERVERS = 9
"""The number of servers in the specification, including those that join later."""

GLOBAL_CHECK_SPACING = 0.5
"""See ``Lockstep.global_check_spacing``. The world checks its own invariants of the cluster after every step."""

Watcher = Callable[[Core, Event, Effects], None]


def watched(core_class: type[Core]) -> type[Core]:
    """Return a subclass of ``core_class`` that reports each step to its ``watcher``. Injected bugs stay in effect."""

    class Watched(core_class):  # type: ignore[valid-type, misc]
        watcher: Watcher | None = None

        def step(self, event: Event) -> Effects:
            effects: Effects = super().step(event)
            if self.watcher is not None:
                self.watcher(self, event, effects)
            return effects

    return Watched


@dataclass(slots=True)
class LockstepWorld(World):
    """A simulated cluster that raises ``Violation`` if a Raft core takes a step that the specification forbids."""

    lockstep: Lockstep = field(init=False)

    def __post_init__(self) -> None:
        self.core_class = watched(self.core_class)
        self.lockstep = Lockstep(MAX_SERVERS, tuple(range(1, self.size + 1)), GLOBAL_CHECK_SPACING)
        World.__post_init__(self)

    def _watch(self, member: Member) -> None:
        """Check every future step of a node's Raft core against the specification's actions and obligations."""
        node_id = member.node_id
        contract = CoreContract(member.core)

        def watcher(core: Core, event: Event, effects: Effects) -> None:
            try:
                self.lockstep.step(node_id, event, effects, observed(core), hidden_state(core))
            except NotRefined as problem:
                raise Violation("refinement", str(problem)) from problem
            contract.check(event, effects)

        member.core.watcher = watcher  # type: ignore[attr-defined]
        self.lockstep.hidden[node_id] = hidden_state(member.core)

    def _add(self, node_id: NodeId, incarnation: int, base: Base) -> Member:
        member = World._add(self, node_id, incarnation, base)
        self._watch(member)
        if incarnation != FIRST_INCARNATION:
            self._check_start(member)
        return member

    def restart(self, node_id: NodeId) -> None:
        """Restart a crashed node, and check that the specification allows the state that it recovers."""
        World.restart(self, node_id)
        member = self.members[node_id]
        self._watch(member)
        self._check_start(member)

    def _check_start(self, member: Member) -> None:
        try:
            self.lockstep.restarted(
                member.node_id,
                member.disk_hard_state,
                member.disk_entries[member.disk_base.index :],
                observed(member.core),
                hidden_state(member.core),
                incarnation=member.stored_incarnation,
                may_be_rolled_back=bool(member.rolled_back_to),
            )
        except NotRefined as problem:
            raise Violation("refinement", str(problem)) from problem

    def _send(self, message: Message) -> None:
        if isinstance(message, InstallSnapshot):
            self.lockstep.sends(message)
        World._send(self, message)


def in_lockstep(campaign: type[Campaign]) -> type[Campaign]:
    """Return a subclass of the campaign that checks each step against the specification."""

    class InLockstep(campaign):  # type: ignore[valid-type, misc]
        world_class = LockstepWorld
        module = "harness.campaign.raft_core.lockstep"

        def demand_progress(self) -> None:
            super().demand_progress()
            try:
                self.world.lockstep.check_global_properties(min(self.world.members))
            except NotRefined as problem:
                raise Violation("refinement", str(problem)) from problem

    return InLockstep


LOCKSTEP_CAMPAIGNS = {kind: in_lockstep(campaign) for kind, campaign in CAMPAIGNS.items()}

if __name__ == "__main__":
    main(LOCKSTEP_CAMPAIGNS)
