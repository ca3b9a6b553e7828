"""Checks one Raft core against its own inputs: it does nothing without a cause, and everything when it is due.

The invariants of a cluster notice a wrong step only once it has done harm, and a late one not at all. These rules need
nothing but the events and effects of one core, so they hold for bare cores and for whole nodes alike. Deadlines,
bounds and causes are those of ``telegraft.spec.raft.obligations``.
"""

from typing import Any

from telegraft.impl.raft import Core
from telegraft.impl.raft.events import Effects, Event, Tick
from telegraft.impl.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    InstallSnapshotResponse,
    Message,
    ReadIndex,
    ReadIndexResponse,
)
from telegraft.impl.raft.observation import hidden_state, observed
from telegraft.model_checks.conformance import refinement_mapping
from telegraft.model_checks.conformance.timing_check import TimedStep, TimingCheck
from telegraft.model_checks.raft_cores.contract.elections import ElectionRules
from telegraft.model_checks.raft_cores.contract.history import History
from telegraft.model_checks.raft_cores.contract.reads import ReadRules
from telegraft.model_checks.raft_cores.contract.refusals import RequestRules
from telegraft.model_checks.raft_cores.contract.replication import ReplicationRules
from telegraft.model_checks.raft_cores.contract.snapshots import ChunkRules
from telegraft.spec.raft.obligations import Breach, check_label, check_sleep


class CoreContract:
    """Follows a core from before its first step."""

    def __init__(self, core: Core) -> None:
        self._history = History(core)
        self._elections = ElectionRules(self._history)
        self._timing = TimingCheck(core.node_id, self._history.timing, observed(core))
        self._replication = ReplicationRules(self._history)
        self._chunks = ChunkRules(self._history)
        self._reads = ReadRules(self._history)
        self._requests = RequestRules(self._history)
        self._configuration = refinement_mapping.configuration(core.log.configuration)
        self._quiet_ticks = core.quiet_ticks
        self.step_downs: list[str] = []
        """The cause of each time that the leader stepped down within its term."""

    def check(self, event: Event, effects: Effects) -> None:
        """Check the step that the core has just taken. Raises ``Violation``."""
        history = self._history
        history.begin_step(event, effects)
        try:
            self._elections.check(event, effects)
            self._check_timing(event, effects)
            self._replication.check(event, effects)
            self._chunks.check(event, effects)
            self._reads.check(event, effects)
            self._requests.check(event, effects)
            self._check_sleep(event, effects)
            for message in effects.send:
                self._check_labels(message)
        except Breach as breach:
            raise history.violation(breach.name, str(breach)) from breach
        history.end_step()

    def _check_labels(self, message: Message) -> None:
        """Check the fields that the messages of the specification lack."""
        core = self._history.core
        check_label("group", message.group, core.settings.group)
        if type(message) is AppendEntries:
            check_label("checksum", message.prev_log_checksum, None)
        elif type(message) is AppendEntriesResponse or type(message) is InstallSnapshotResponse:
            check_label("backlog", message.backlog, 0)
        elif type(message) is ReadIndex:
            check_label("run id", message.run_id, core.settings.run_id)
        elif type(message) is ReadIndexResponse and message.granted:
            check_label("incarnation", message.incarnation, self._history.incarnation)

    def _check_sleep(self, event: Event, effects: Effects) -> None:
        core = self._history.core
        if type(event) is Tick:
            acts = bool(effects.send or effects.chunks or effects.refused) or core.leader_id != self._history.leader_id
            check_sleep(event.count, self._quiet_ticks, acts=acts)
        self._quiet_ticks = core.quiet_ticks

    def _check_timing(self, event: Event, effects: Effects) -> None:
        history = self._history
        core = history.core
        if core.log.configuration is not history.configuration:
            self._configuration = refinement_mapping.configuration(core.log.configuration)
        step = TimedStep(
            event=event,
            message=history.message,
            effects=effects,
            after=observed(core),
            hidden=hidden_state(core),
            configuration=self._configuration,
            configuration_index=core.log.configuration_index,
        )
        if cause := self._timing.check(step):
            self.step_downs.append(cause)


class ContractCore(Core):
    """A core that checks its contract after every step."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._contract = CoreContract(self)

    def step(self, event: Event) -> Effects:
        effects = super().step(event)
        self._contract.check(event, effects)
        return effects
