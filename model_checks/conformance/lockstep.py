"""Checks that the specification allows every step that a Raft core (the implementation's I/O-free logic) takes.

``Lockstep`` receives each step of each core: the event, the effects and the observable state afterward. It derives the
matching action (``step_check``), takes it in a shadow state of the specification (``shadow_state``) and compares the
observable state, disk writes, sent messages, entries released for applying, and client responses (``client_replies``).
It also evaluates the specification's properties, and follows the action in the proved protocol (``proof.refinement``).
Its cost is linear in the run, so it can always be on.

A mismatch raises ``NotRefined``, which names the event, the expected action, and the failed guard or first difference.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from impl.raft import events
from impl.raft.messages import Entry, HardState, NodeId
from impl.raft.observation import HiddenState, Observed
from model_checks.conformance import client_replies
from model_checks.conformance import refinement_mapping as refinement
from model_checks.conformance.shadow_state import FEATURES, NotRefined, ShadowState, chunk_message, is_contiguous
from model_checks.conformance.step_check import StepCheck
from model_checks.proof.refinement import LeavesProtocol, Refinement
from spec.language import Disabled
from spec.raft import state as values
from spec.raft.state import Action

__all__ = ["FEATURES", "Lockstep", "NotRefined", "chunk_message"]


@dataclass(slots=True)
class Lockstep(ShadowState):
    """Checks each step of a cluster's Raft cores by taking the same step in the specification."""

    hidden: dict[NodeId, HiddenState] = field(init=False, default_factory=dict)  # of each core, after its last step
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
            self.check_properties(node_id, event, before.state)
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
        self, node_id: NodeId, hard_state: HardState, entries: Sequence[Entry], after: Observed, hidden: HiddenState
    ) -> None:
        """Check a node's restart from this disk against the specification. On ``NotRefined``, nothing is changed."""
        before = self.saved(node_id)
        self.steps = []
        try:
            if not is_contiguous(entries, after.base_index):
                raise NotRefined(node_id, "restart", f"the entries on its disk do not follow entry {after.base_index}")
            self._restart(node_id, hard_state, refinement.log(entries), after)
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
        self.hidden[node_id] = hidden
        self.durable[node_id] = 0
        self.released[node_id] = after.commit_index
        self.pending[node_id] = client_replies.NOTHING  # clients of the old process retry
        self.taken.update(action.name for action in self.path)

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

    def _restart(self, node_id: NodeId, hard_state: HardState, suffix: values.Log, after: Observed) -> None:
        disk = self.server(node_id).disk
        if after.snapshot_index > self.server(node_id).snapshot_index:
            self.select_snapshot(node_id, after.snapshot_index, None)
            self.take(node_id, Action("Store", node_id))
        for number, image in enumerate(disk):
            if (
                (image.current_term, image.voted_for) == (hard_state.term, hard_state.voted_for)
                and image.base_index == after.base_index
                and image.log[after.base_index : len(image.log)] == suffix
            ):
                self.take(node_id, Action("Restart", node_id, (number, after.commit_index)))
                return
        for number, image in enumerate(disk):
            same = (image.current_term, image.voted_for) == (hard_state.term, hard_state.voted_for)
            if same and not suffix and image.base_index < after.base_index:
                self._begin_at_snapshot(node_id, number, after.base_index)
                return
        raise NotRefined(
            node_id,
            "restart",
            f"no image of its disk is {hard_state} with {len(suffix)} entries: {_describe_disk(disk)}",
        )

    def _begin_at_snapshot(self, node_id: NodeId, number: int, index: int) -> None:
        """Model a crash after a snapshot was stored but before the log was reset to it.

        The driver resets the log before it starts the core. By then the disk has the snapshot's term, because the
        sender got a response in that term or a later one.
        """
        arrived = self.arrived.get(node_id, [])
        base_index = self.server(node_id).disk[number].base_index
        self.take(node_id, Action("Restart", node_id, (number, base_index)))
        self.arrived[node_id] = arrived
        self.select_snapshot(node_id, index, None)
        self.take(node_id, Action("Install", node_id))
        self.take(node_id, Action("Fsync", node_id, (len(self.server(node_id).disk) - 1,)))


def _describe_disk(disk: Sequence[values.Image]) -> str:
    return "; ".join(
        f"term {image.current_term}, vote {image.voted_for}, entries {image.base_index + 1} to {len(image.log)}"
        for image in disk
    )
