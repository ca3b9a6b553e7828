"""Checks that the specification allows every step that a Raft core (the implementation's I/O-free logic) takes.

``Lockstep`` receives each step of each core: the event, the effects and the observable state afterward. It derives the
matching action (``step_check``), takes it in a shadow state of the specification (``shadow_state``) and compares the
observable state, disk writes, sent messages, entries released for applying, and client responses (``client_replies``).
It also evaluates the specification's properties, and follows the action in the proved protocol (``proof.refinement``).
Its cost is linear in the run, so it can always be on.

A mismatch raises ``NotRefined``, which names the event, the expected action, and the failed guard or first difference.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field

from telegraft.impl.raft import events
from telegraft.impl.raft.messages import Entry, HardState, NodeId
from telegraft.impl.raft.observation import HiddenState, Observed
from telegraft.model_checks.conformance import client_replies
from telegraft.model_checks.conformance import refinement_mapping as refinement
from telegraft.model_checks.conformance.recovery import Recovery
from telegraft.model_checks.conformance.shadow_state import (
    FEATURES,
    NotRefined,
    ShadowState,
    chunk_message,
    is_contiguous,
)
from telegraft.model_checks.conformance.step_check import StepCheck
from telegraft.model_checks.conformance.timing_check import TimedStep, TimingCheck
from telegraft.model_checks.proof.refinement import LeavesProtocol, Refinement
from telegraft.spec.language import Disabled
from telegraft.spec.raft import state as values
from telegraft.spec.raft.obligations import Breach, Timing
from telegraft.spec.raft.rules import configuration_index, configuration_of
from telegraft.spec.raft.state import Action

__all__ = ["FEATURES", "Lockstep", "NotRefined", "chunk_message"]


@dataclass(slots=True)
class Lockstep(ShadowState):
    """Checks each step of a cluster's Raft cores by taking the same step in the specification."""

    hidden: dict[NodeId, HiddenState] = field(init=False, default_factory=dict)  # of each core, after its last step
    timed: dict[NodeId, TimingCheck] = field(init=False, default_factory=dict)
    known: Counter[NodeId] = field(init=False, default_factory=Counter)  # the last index that a node knew committed
    protocol: Refinement | None = field(init=False, default=None)

    def __post_init__(self) -> None:
        ShadowState.__post_init__(self)
        if self.checks_properties:
            self.protocol = Refinement(self.constants)

    def step(
        self, node_id: NodeId, event: events.Event, effects: events.Effects, after: Observed, hidden: HiddenState
    ) -> None:
        """Check that the specification allows a Raft core's step; if not, raise ``NotRefined`` and change nothing."""
        if not self.features.reads:
            after, hidden = refinement.without_rounds(after, hidden)
        step = StepCheck(self, node_id, event, effects, after, self.hidden.get(node_id, HiddenState()))
        before = self.saved(node_id)
        self.steps = []
        try:
            step.run()
            step.check_hidden(hidden)
            self.check_properties(node_id, event, before.state)
            self._check_timing(step, hidden)
            self._follow_protocol(node_id, event)
        except Disabled as guard:
            self.restore(node_id, before)
            raise NotRefined(node_id, event, f"{step.current_action} is not enabled: {guard}") from guard
        except NotRefined:
            self.restore(node_id, before)
            raise
        self.hidden[node_id] = hidden
        self.sent.update(step.sent)
        self.taken.update(step.taken)

    def why_not(
        self,
        node_id: NodeId,
        event: events.Event,
        effects: events.Effects,
        after: Observed,
        action: Action | None,
    ) -> str:
        """Return why a core's step does not match ``action`` (None: no action), or "" if it does. Changes nothing."""
        step = StepCheck(self, node_id, event, effects, after, self.hidden.get(node_id, HiddenState()))
        before = self.saved(node_id)
        try:
            step.run((action,))
            self.check_properties(node_id, event, before.state)
        except Disabled as guard:
            return str(guard)
        except NotRefined as difference:
            return difference.problem.removeprefix(f"{step.current_action}: ")
        finally:
            self.restore(node_id, before)
        return ""

    def restarted(
        self,
        node_id: NodeId,
        hard_state: HardState,
        entries: Sequence[Entry],
        after: Observed,
        hidden: HiddenState,
        timing: tuple[int, int, int] | None = None,
        *,
        gives_way: bool = True,
        incarnation: int = values.FIRST_INCARNATION,
        may_be_rolled_back: bool = False,
    ) -> None:
        """Check a node's restart from this disk against the specification. On ``NotRefined``, nothing is changed.

        With the values of its ``Timing``, the process is also held to the obligations about time. Only a new
        incarnation may have lost durable state, or a node that ``may_be_rolled_back`` and has yet to find out.
        """
        server = self.server(node_id)
        received = [snapshot.last_included_index for snapshot in self.arrived.get(node_id, ())]
        known = max(self.known[node_id], server.commit_index, *received)
        recovery = Recovery(self, node_id, incarnation, hard_state, refinement.log(entries), after, known)

        before = self.saved(node_id)
        self.steps = []
        try:
            if not is_contiguous(entries, after.base_index):
                raise NotRefined(node_id, "restart", f"the entries on its disk do not follow entry {after.base_index}")
            recovery.run(may_be_rolled_back=may_be_rolled_back)
            self.compare(node_id, "restart", after)
            self.check_properties(node_id, "restart", before.state)
            self._follow_protocol(node_id, "restart")
        except Disabled as guard:
            self.restore(node_id, before)
            raise NotRefined(node_id, "restart", f"it is not enabled: {guard}") from guard
        except NotRefined:
            self.restore(node_id, before)
            raise
        self.arrived.pop(node_id, None)
        self.known[node_id] = known
        self.hidden[node_id] = hidden
        self.durable[node_id] = 0
        self.released[node_id] = after.commit_index
        self.pending[node_id] = client_replies.NOTHING  # clients of the old process retry
        self.taken.update(action.name for action in self.path)

        self.timed.pop(node_id, None)
        if timing is not None:
            self.timed[node_id] = TimingCheck(node_id, Timing(*timing), after, gives_way=gives_way)

    def _check_timing(self, step: StepCheck, hidden: HiddenState) -> None:
        """Check the obligations about time. This cannot be undone, so a breach ends these checks for the process."""
        if step.node_id not in self.timed:
            return
        event = step.event
        log = step.server.log
        is_heard = step.taken["Receive"] and not step.is_from_another_incarnation
        timed_step = TimedStep(
            event=event,
            message=event.message if isinstance(event, events.Receive) and is_heard else None,
            effects=step.effects,
            after=step.after,
            hidden=hidden,
            configuration=configuration_of(log, self.constants.configuration),
            configuration_index=configuration_index(log),
        )
        try:
            self.timed[step.node_id].check(timed_step)
        except Breach as breach:
            del self.timed[step.node_id]
            raise NotRefined(step.node_id, event, f"it {breach}") from breach

    def _follow_protocol(self, node_id: NodeId, event: object) -> None:
        """Follow the core's step in the proved protocol. This cannot be undone, so it is the last check of a step."""
        if self.protocol is None:
            return
        for step in self.steps:
            try:
                self.protocol.follow(step)
            except LeavesProtocol as problem:
                self.protocol = None  # the run is invalid, and a half-taken step must not put blame on other nodes
                raise NotRefined(node_id, event, f"{step.action!r} leaves the proved protocol: {problem}") from None
