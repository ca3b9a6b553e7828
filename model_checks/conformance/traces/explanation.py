"""Why a recorded step is no step of the specification: the actions that it might have been, and what rules out each."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from impl.raft import events
from impl.raft.messages import InstallSnapshot, NodeId, ReadIndex, RequestVote
from model_checks.conformance.lockstep import Lockstep
from model_checks.conformance.traces.reader import Stepped
from spec.raft.state import Action


class Refusal(NamedTuple):
    """An action, and the first guard that failed, or the first difference after it."""

    action: str
    why: str


def refusals(lockstep: Lockstep, node: NodeId, told: Stepped) -> list[Refusal]:
    """The actions that an unexplained step cannot have been, each with the reason. The lockstep is unchanged."""
    found = []
    for action in candidates(lockstep, node, told):
        why = lockstep.instead(node, told.event, told.effects, told.after, action)
        if why:
            found.append(Refusal("no action" if action is None else repr(action), why))
    return found


def candidates(lockstep: Lockstep, node: NodeId, told: Stepped) -> Iterator[Action | None]:
    """The actions that such an event may stand for, and None for no action."""
    event, server = told.event, lockstep.server(node)
    match event:
        case events.Receive(message):
            said = lockstep.translated(message)
            if isinstance(message, ReadIndex):
                yield Action("ReadRequest", node)
            elif said is not None and not isinstance(message, InstallSnapshot):
                yield Action("Receive", node, (said,))
                if isinstance(message, RequestVote):
                    yield Action("Disregard", node, (said,))
        case events.Tick():
            yield from (Action(name, node) for name in ("Timeout", "Abandon", "StepDown"))
        case events.Propose(proposals):
            accepted = {one.token for one in told.effects.accepted}
            yield Action("ClientRequest", node, tuple(said for token, said in proposals if token in accepted))
        case events.Persisted(sequence):
            yield Action("Fsync", node, (max(sequence - lockstep.durable[node], 0),))
        case events.Read():
            yield Action("ReadRequest", node)
        case events.Reconfigure(_, _, members, voters):
            learners = {member.node_id for member in members} - set(voters)
            yield Action("Reconfigure", node, (tuple(sorted(voters)), tuple(sorted(learners))))
        case events.Compact(snapshot, up_to):
            index = max(snapshot.index, server.snapshot_index)
            yield Action("Compact", node, (index, max(up_to, server.base_index)))
        case events.ChunkStored():
            yield from (Action(name, node) for name in ("Install", "Acknowledge"))
    yield None
