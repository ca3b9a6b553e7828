"""Runs the random simulations of the Raft core, and checks that the specification allows each step of the core.

The seeds and fault profiles are those of ``campaigns``, in a ``LockstepWorld``.

A failing run prints the command that replays its seed, with every action and the resulting states::

    .venv/bin/python -m telegraft.model_checks.raft_cores.lockstep SEED --nodes 5 --kind membership
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from random import Random
from typing import Any

from telegraft.impl.raft.core import Core
from telegraft.impl.raft.events import Effects, Event
from telegraft.impl.raft.messages import Base, InstallSnapshot, Message, NodeId
from telegraft.impl.raft.observation import hidden_state, observed
from telegraft.model_checks.conformance.lockstep import Lockstep, NotRefined
from telegraft.model_checks.raft_cores.campaigns.faults import Campaign
from telegraft.model_checks.raft_cores.campaigns.registry import CAMPAIGNS
from telegraft.model_checks.raft_cores.cli import main
from telegraft.model_checks.raft_cores.contract import CoreContract
from telegraft.model_checks.raft_cores.detectors import (
    PROBE_KINDS,
    AppliedEntries,
    ProbeKind,
    Probes,
    contradicts,
)
from telegraft.model_checks.raft_cores.invariants import Violation
from telegraft.model_checks.raft_cores.member import Member
from telegraft.model_checks.raft_cores.world import World
from telegraft.spec.raft.obligations import Breach
from telegraft.spec.raft.obligations.detection import check_alarm
from telegraft.spec.raft.state import FIRST_INCARNATION

MAX_SERVERS = 9
"""The number of servers in the specification, including those that join later."""

GLOBAL_CHECK_SPACING = 0.5
"""See ``Lockstep.global_check_spacing``. The world checks its own invariants of the cluster after every step."""

PROBES_PER_KIND = 4
"""How many probes of each kind one run of a campaign draws."""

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

        def __getstate__(self) -> dict[str, Any]:
            """The steps of a copy are not part of the run."""
            return vars(self) | {"watcher": None}

    return Watched


@contextmanager
def _obligations_of(node_id: NodeId) -> Iterator[None]:
    try:
        yield
    except Breach as breach:
        raise Violation(breach.name, f"node {node_id} {breach}") from breach


@dataclass(slots=True)
class LockstepWorld(World):
    """A simulated cluster that raises ``Violation`` if a Raft core takes a step that the specification forbids."""

    lockstep: Lockstep = field(init=False)
    _contracts: dict[NodeId, CoreContract] = field(init=False, default_factory=dict)
    _applied: dict[NodeId, AppliedEntries] = field(init=False, default_factory=dict)

    def __post_init__(self) -> None:
        self.core_class = watched(self.core_class)
        self.lockstep = Lockstep(MAX_SERVERS, tuple(range(1, self.size + 1)), GLOBAL_CHECK_SPACING)
        World.__post_init__(self)

    def _watch(self, member: Member) -> None:
        """Check every future step of a node's Raft core against the specification's actions and obligations."""
        node_id = member.node_id
        contract = CoreContract(member.core)
        self._contracts[node_id] = contract

        def watcher(core: Core, event: Event, effects: Effects) -> None:
            try:
                self.lockstep.step(node_id, event, effects, observed(core), hidden_state(core))
            except NotRefined as problem:
                raise Violation("refinement", str(problem)) from problem
            contract.check(event, effects)
            self._applied[node_id].add(effects.apply)

        member.core.watcher = watcher  # type: ignore[attr-defined]
        self.lockstep.hidden[node_id] = hidden_state(member.core)

    def _add(self, node_id: NodeId, incarnation: int, base: Base) -> Member:
        member = World._add(self, node_id, incarnation, base)
        self._applied[node_id] = AppliedEntries()
        self._watch(member)
        if incarnation != FIRST_INCARNATION:
            self._check_start(member)
        return member

    def restart(self, node_id: NodeId) -> None:
        """Restart a crashed node, and check that the specification allows the state that it recovers."""
        World.restart(self, node_id)
        member = self.members[node_id]
        self._applied[node_id].restart()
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

    def receive(self, message: Message) -> None:
        """Deliver a message, and check that it is not taken for one of another history. A run has only one."""
        member = self.members[message.target]
        is_reported = member.up and contradicts(member.core, message)
        World.receive(self, message)
        if is_reported:
            with _obligations_of(member.node_id):
                check_alarm(f"another history in {message}", is_raised=True, is_true=False, is_owed=False)

    def probe(self, node_id: NodeId, kind: ProbeKind, chance: Random | None = None) -> None:
        """Check a running node's detectors with all probes of a kind, or with a random few."""
        member = self.members[node_id]
        probes = list(
            kind(Probes(self.lockstep, self.committed, member, self._contracts[node_id], self._applied[node_id]))
        )
        if chance is not None:
            probes = chance.sample(probes, min(len(probes), PROBES_PER_KIND))
        with _obligations_of(node_id):
            for probe in probes:
                probe()

    def _send(self, message: Message) -> None:
        if isinstance(message, InstallSnapshot):
            self.lockstep.sends(message)
        World._send(self, message)


def in_lockstep(campaign: type[Campaign]) -> type[Campaign]:
    """Return a subclass of the campaign that checks each step against the specification."""

    class InLockstep(campaign):  # type: ignore[valid-type, misc]
        world_class = LockstepWorld
        module = "telegraft.model_checks.raft_cores.lockstep"

        def demand_progress(self) -> None:
            self._probe_detectors()
            super().demand_progress()
            try:
                self.world.lockstep.check_global_properties(min(self.world.members))
            except NotRefined as problem:
                raise Violation("refinement", str(problem)) from problem

        def _probe_detectors(self) -> None:
            chance = Random(self.seed)  # not the campaign's, whose run must be the same as without lockstep
            world = self.world
            running = [node_id for node_id, member in world.members.items() if member.up]
            if not running:
                return
            for kind in PROBE_KINDS:
                leader = world.leader() if kind is Probes.losses else None
                world.probe(leader or chance.choice(running), kind, chance)

    return InLockstep


LOCKSTEP_CAMPAIGNS = {kind: in_lockstep(campaign) for kind, campaign in CAMPAIGNS.items()}

if __name__ == "__main__":
    main(LOCKSTEP_CAMPAIGNS)
