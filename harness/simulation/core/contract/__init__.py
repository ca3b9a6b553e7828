"""Checks one Raft core against its own inputs: it does nothing without a cause, and everything when it is due.

The invariants of a cluster notice a wrong step only once it has done harm, and a late one not at all. These rules need
nothing but the events and effects of one core, so they hold for bare cores and for whole nodes alike.
"""

from __future__ import annotations

from typing import Any

from harness.simulation.core.contract.elections import ElectionRules
from harness.simulation.core.contract.history import History
from harness.simulation.core.contract.leadership import LeadershipRules
from harness.simulation.core.contract.reads import ReadRules
from harness.simulation.core.contract.refusals import check_refusals
from harness.simulation.core.contract.replication import ReplicationRules
from impl.raft import Core
from impl.raft.events import Effects, Event


class CoreContract:
    """Follows a core from before its first step."""

    def __init__(self, core: Core) -> None:
        self._history = History(core)
        self._elections = ElectionRules(self._history)
        self.leadership = LeadershipRules(self._history)
        self._replication = ReplicationRules(self._history)
        self._reads = ReadRules(self._history)

    def check(self, event: Event, effects: Effects) -> None:
        """Check the step that the core has just taken. Raises ``Violation``."""
        history = self._history
        history.begin_step(event, effects)
        self._elections.check(event, effects)
        if history.was_leader:
            self.leadership.check(event, effects)
        self._replication.check(event, effects)
        self._reads.check(event, effects)
        check_refusals(history, event, effects)
        history.end_step()


class ContractCore(Core):
    """A core that checks its contract after every step."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._contract = CoreContract(self)

    def step(self, event: Event) -> Effects:
        effects = super().step(event)
        self._contract.check(event, effects)
        return effects
