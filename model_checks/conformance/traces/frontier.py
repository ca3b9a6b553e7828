"""Where the explanation of a trace ends: how far each node got, its next record, and why that cannot come next.

Theory of operation
-------------------
A node stops for one of four reasons: its next record is no step of the specification; it is out of order; it receives a
message that no node has sent; or it receives one that another node sends in a record that is not explained yet. The
first three show an invalid trace. A message of a node whose trace is missing, or ends before the node did, shows
nothing.
"""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass, field
from enum import Enum
from typing import Literal

from impl.raft import events
from impl.raft.messages import InstallSnapshot, Message, NodeId
from model_checks.conformance.lockstep import piece
from model_checks.conformance.traces.explanation import Refusal
from model_checks.conformance.traces.reader import Begun, Ended, Line, Stepped
from model_checks.conformance.traces.trace_files import NodeTrace

Verdict = Literal["valid", "invalid", "unknown"]


class StopKind(Enum):
    """Why a node stops."""

    DONE = "done"  # everything is explained
    WRONG = "wrong"  # the next record is wrong, whatever the other nodes do
    UNSENT = "unsent"  # the next record receives a message that no node has sent
    WAITS = "waits"  # for a message that another node sends in a later record
    BLIND = "blind"  # for something that is not recorded


@dataclass(slots=True)
class Stop:
    """The next record of a node, and why it cannot come next."""

    node: NodeId
    explained: int
    records: int
    where: str = ""  # file and line of the next record; empty: there is none
    record: str = ""  # that record, in words
    kind: StopKind = StopKind.DONE
    problem: str = ""
    refusals: list[Refusal] = field(default_factory=list)  # actions that it cannot have been, and why


def verdict_of(stops: list[Stop]) -> tuple[Verdict, str]:
    """The verdict on a trace that is not fully explained, and the reason."""
    for kind in (StopKind.WRONG, StopKind.UNSENT):  # if a record is missing, its messages are missing, too
        for stop in stops:
            if stop.kind is kind:
                return "invalid", f"node {stop.node}, {stop.where or 'at the end'}: {stop.problem}"
    for stop in stops:
        if stop.kind is StopKind.BLIND:
            return "unknown", f"node {stop.node}, {stop.where}: {stop.problem}"
    waiting = [f"node {stop.node}, {stop.where}" for stop in stops if stop.kind is StopKind.WAITS]
    return "invalid", f"the nodes wait for each other's messages: {'; '.join(waiting)}"


def say_who_waits(stops: list[Stop], traces: list[NodeTrace], wanted: dict[NodeId, Message]) -> None:
    """Say for each node that waits for a message whether that is ever sent. Reads the traces of the senders to their
    ends."""
    by_node = {trace.node: trace for trace in traces}
    later = _sent_later([trace for trace in traces if any(trace.node == said.source for said in wanted.values())])
    for stop in stops:
        if stop.node not in wanted:
            continue
        message = wanted[stop.node]
        source, sender = message.source, by_node.get(message.source)
        at = later.get((source, identity(message)))
        if at is not None:
            stop.kind = StopKind.WAITS
            stop.problem = f"it waits for a message that node {source} sends at {at}, which is not explained either"
        elif sender is None:
            stop.kind = StopKind.BLIND
            stop.problem = f"it waits for a message of node {source}, of which there is no trace"
        elif sender.ended:
            stop.kind = StopKind.BLIND
            stop.problem = f"it waits for a message of node {source}, whose trace ends early ({sender.ended})"
        else:
            stop.kind = StopKind.UNSENT
            stop.problem = f"it receives a message that node {source} has never sent"


def _sent_later(senders: list[NodeTrace]) -> dict[tuple[NodeId, Hashable], str]:
    """File and line of the first unexplained record that sends each message."""
    found: dict[tuple[NodeId, Hashable], str] = {}
    for trace in senders:
        for line in trace.rest():
            if isinstance(line.told, Ended):
                trace.ended = trace.ended or line.told.why
            elif isinstance(line.told, Stepped) and not trace.ended:
                for message in sent_by(trace.node, line.told):
                    found.setdefault((trace.node, identity(message)), line.where)
    return found


def sent_by(node: NodeId, told: Stepped) -> list[Message]:
    """The messages that a step has sent, or has asked its driver to send."""
    return [*told.effects.send, *(piece(node, asked) for asked in told.effects.chunks)]


def identity(message: Message) -> Hashable:
    """The key that identifies a message: its content; for a piece of a snapshot, which snapshot it is of."""
    if isinstance(message, InstallSnapshot):
        return (message.source, message.target, message.term, message.base.index, message.round)
    return message


def in_words(line: Line) -> str:
    """A record in one line."""
    told = line.told
    if isinstance(told, Begun):
        entries = f"{len(told.entries)} entries behind {told.start.base[0]}"
        return f"start in term {told.hard_state.term}, vote {told.hard_state.voted_for}, {entries}"
    if isinstance(told, Stepped):
        if isinstance(told.event, events.Receive):
            return f"receive {told.event.message!r}"
        return repr(told.event)
    return f"end: {told.why}"
