"""Checks at every step of a core that the specification allows it.

Theory of operation
-------------------
``Lockstep`` runs beside the cores of a cluster and gets every step: which event went into which core, which effects
came out, and what can be observed of the core afterwards (``refinement.Observed``). It finds *the* action of the
specification that the step must have been (``step_check``), takes it in the state of the specification that corresponds
to what has happened so far (``counterpart``), and compares. The check takes as long as the run, and can always be on.

After every step, core and specification have to agree in all that is observed, in the writes to the disk, in the
messages sent, in the committed entries that are handed out to be applied, and in the answers to clients
(``model_checks.conformance.client_replies``). The properties of the specification are evaluated along the way.

A step without a counterpart raises ``NotRefined``, which names the event, the expected action, and the guard that
failed or the first difference.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from impl.raft import events
from impl.raft.messages import Entry, HardState, NodeId
from impl.raft.observation import HiddenState, Observed
from model_checks.conformance import client_replies as answers
from model_checks.conformance import refinement
from model_checks.conformance.shadow_state import FEATURES, Counterpart, NotRefined, dense, piece
from model_checks.conformance.step_check import StepCheck
from spec.language import Disabled
from spec.raft import state as values
from spec.raft.state import Action

__all__ = ["FEATURES", "Lockstep", "NotRefined", "piece"]


@dataclass(slots=True)
class Lockstep(Counterpart):
    """The specification, run beside a cluster founded by ``voters``, with node ids up to ``servers``."""

    hidden: dict[NodeId, HiddenState] = field(init=False, default_factory=dict)  # of each core, after its last step

    def step(
        self, node_id: NodeId, event: events.Event, effects: events.Effects, after: Observed, hidden: HiddenState
    ) -> None:
        """A core has processed an event. If this raises ``NotRefined``, the lockstep is unchanged."""
        if not self.features.reads:
            after, hidden = refinement.without_rounds(after, hidden)
        step = StepCheck(self, node_id, event, effects, after, self.hidden.get(node_id, HiddenState()))
        before = self.saved(node_id)
        self.path = []
        try:
            step.run()
            self.judge(node_id, event, before.state)
        except Disabled as guard:
            self.restore(node_id, before)
            raise NotRefined(node_id, event, f"{step.doing} is not enabled: {guard}") from guard
        except NotRefined:
            self.restore(node_id, before)
            raise
        self.hidden[node_id] = hidden
        self.sent.update(step.said)
        self.taken.update(step.taken)

    def instead(
        self,
        node_id: NodeId,
        event: events.Event,
        effects: events.Effects,
        after: Observed,
        action: Action | None,
    ) -> str:
        """Why a step cannot have been this action (None: a stutter): the first guard that failed, or the first
        difference; empty if it can. The lockstep is unchanged."""
        step = StepCheck(self, node_id, event, effects, after, self.hidden.get(node_id, HiddenState()))
        before = self.saved(node_id)
        try:
            step.run((action,))
            self.judge(node_id, event, before.state)
        except Disabled as guard:
            return str(guard)
        except NotRefined as difference:
            return difference.problem.removeprefix(f"{step.doing}: ")
        finally:
            self.restore(node_id, before)
        return ""

    def restarted(
        self, node_id: NodeId, hard_state: HardState, entries: Sequence[Entry], after: Observed, hidden: HiddenState
    ) -> None:
        """A node has restarted from its disk: the hard state, and the entries after its base. If this raises
        ``NotRefined``, the lockstep is unchanged."""
        before = self.saved(node_id)
        self.path = []
        try:
            if not dense(entries, after.base_index):
                raise NotRefined(node_id, "restart", f"what is on its disk does not follow entry {after.base_index}")
            self._restart(node_id, hard_state, refinement.log(entries), after)
            self.compare(node_id, "restart", after)
            self.judge(node_id, "restart", before.state)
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
        self.pending[node_id] = answers.NOTHING  # clients of the process that has ended ask again
        self.taken.update(action.name for action in self.path)

    def _restart(self, node_id: NodeId, hard_state: HardState, suffix: values.Log, after: Observed) -> None:
        disk = self.server(node_id).disk
        if after.snapshot_index > self.server(node_id).snapshot_index:
            self.receive_again(node_id, after.snapshot_index, None)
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
            node_id, "restart", f"no image of its disk is {hard_state} with {len(suffix)} entries: {_told(disk)}"
        )

    def _begin_at_snapshot(self, node_id: NodeId, number: int, index: int) -> None:
        """The snapshot was complete before the crash, but the log did not begin at it yet: it was shorter, or had
        other entries. The driver makes up for that before it starts the core. (By then the disk has the snapshot's
        term: its sender got an answer in that term or a later one.)"""
        arrived = self.arrived.get(node_id, [])
        base_index = self.server(node_id).disk[number].base_index
        self.take(node_id, Action("Restart", node_id, (number, base_index)))
        self.arrived[node_id] = arrived
        self.receive_again(node_id, index, None)
        self.take(node_id, Action("Install", node_id))
        self.take(node_id, Action("Fsync", node_id, (len(self.server(node_id).disk) - 1,)))


def _told(disk: Sequence[values.Image]) -> str:
    return "; ".join(
        f"term {image.current_term}, vote {image.voted_for}, entries {image.base_index + 1} to {len(image.log)}"
        for image in disk
    )
