"""Checks whether the traces of real nodes form a behavior of the specification.

Nodes share no clock, so their records must be interleaved. A record is ready once the message that it receives has been
sent, and is then checked in lockstep. Messages are identified by content, and a lost message simply stays sent. A crash
is placed directly before the node's next start.

No backtracking is needed. A record depends only on its own server and on the set of sent messages, which only grows,
and no action depends on the specification's history variables. So a ready record stays ready with the same effect, a
record that fails does so in every interleaving, and each record is visited once.

If validation stops early, the next record of each node (the *frontier*) is diagnosed. The trace is invalid if one is
not a specification step, is out of order, or receives a message that was never sent. The verdict is unknown if the
sender's trace is missing or has ended, if a power loss could explain the frontier (see ``truncation``), or if no leader
was ever elected. It is also unknown if a new incarnation starts with entries that the traces do not explain, or if a
node that never had a peer starts with a shorter log.
"""

import time
from collections.abc import Callable, Hashable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path
from typing import Literal, NamedTuple

from telegraft.impl.raft import events
from telegraft.impl.raft.messages import InstallSnapshot, Message, NodeId, ReadIndex, ReadIndexResponse, RequestVote
from telegraft.impl.raft.step_record import RecordedEnd
from telegraft.model_checks.conformance import refinement_mapping
from telegraft.model_checks.conformance.lockstep import Lockstep, NotRefined, chunk_message
from telegraft.model_checks.conformance.recovery import is_new_incarnation
from telegraft.model_checks.conformance.traces.reader import (
    Line,
    NodeTrace,
    Scan,
    StartRecord,
    StepRecord,
    find_trace_files,
    precondition_problem,
    scan_files,
)
from telegraft.model_checks.conformance.traces.truncation import Gap, durable_term, is_ahead_of_trace
from telegraft.spec.raft.rules import configuration_index, stable_index
from telegraft.spec.raft.state import Action


class Refusal(NamedTuple):
    """An action that a recorded step might have been, and the failed guard or difference that rules it out."""

    action: str
    why: str


def refusals(lockstep: Lockstep, node: NodeId, body: StepRecord) -> list[Refusal]:
    """Return the candidate actions for an invalid step, each with the reason that rules it out."""
    return [
        Refusal("no action" if action is None else repr(action), why)
        for action in candidates(lockstep, node, body)
        if (why := lockstep.why_not(node, body.event, body.effects, body.after, action))
    ]


def candidates(lockstep: Lockstep, node: NodeId, body: StepRecord) -> Iterator[Action | None]:
    """Yield the specification actions that a recorded step's event could correspond to, then None for no action."""
    event = body.event
    server = lockstep.server(node)

    match event:
        case events.Receive(message):
            sent = lockstep.to_spec_message(message)
            if isinstance(message, ReadIndex):
                yield Action("ReadRequest", node)
            elif sent is not None and not isinstance(message, InstallSnapshot):
                yield Action("Receive", node, (sent,))
                if isinstance(message, RequestVote):
                    yield Action("Disregard", node, (sent,))
        case events.Tick():
            yield from (Action(name, node) for name in ("Timeout", "Abandon", "StepDown"))
        case events.Propose(proposals):
            accepted = {one.token for one in body.effects.accepted}
            yield Action("ClientRequest", node, tuple(sent for token, sent in proposals if token in accepted))
        case events.Persisted(sequence):
            yield Action("Fsync", node, (max(sequence - lockstep.durable[node], 0),))
        case events.Read():
            yield Action("ReadRequest", node)
        case events.Reconfigure(_, _, members, voters):
            yield Action("Reconfigure", node, refinement_mapping.change(members, voters))
        case events.Forgot(incarnation):
            yield Action("Reincarnate", node, (incarnation,))
        case events.Compact(snapshot, up_to):
            index = max(snapshot.index, server.snapshot_index)
            yield Action("Compact", node, (index, max(up_to, server.base_index)))
        case events.ChunkStored():
            yield from (Action(name, node) for name in ("Install", "Acknowledge"))
    yield None


Verdict = Literal["valid", "invalid", "unknown"]


class StopKind(Enum):
    """Why validation stopped for a node."""

    DONE = "done"  # all records are valid
    WRONG = "wrong"  # the next record is wrong, whatever the other nodes do
    UNSENT = "unsent"  # the next record receives a message that no node has sent
    WAITS = "waits"  # for a message that another node sends in a later record
    BLIND = "blind"  # waits for something that was not recorded


@dataclass(slots=True)
class Stop:
    """The record at which validation of a node's trace stopped, and the reason."""

    node: NodeId
    explained: int
    records: int
    where: str = ""  # file and line of the next record; empty: there is none
    record: str = ""  # a description of that record
    kind: StopKind = StopKind.DONE
    problem: str = ""
    refusals: list[Refusal] = field(default_factory=list)  # candidate actions, and why each is ruled out


def verdict_of(stops: list[Stop]) -> tuple[Verdict, str]:
    """Return the verdict and reason for a trace that was not fully validated."""
    for kind in (StopKind.WRONG, StopKind.UNSENT):  # if a record is missing, its messages are missing, too
        for stop in stops:
            if stop.kind is kind:
                return "invalid", f"node {stop.node}, {stop.where or 'at the end'}: {stop.problem}"
    for stop in stops:
        if stop.kind is StopKind.BLIND:
            return "unknown", f"node {stop.node}, {stop.where}: {stop.problem}"
    waiting = [f"node {stop.node}, {stop.where}" for stop in stops if stop.kind is StopKind.WAITS]
    return "invalid", f"the nodes wait for each other's messages: {'; '.join(waiting)}"


def diagnose_waits(stops: list[Stop], traces: list[NodeTrace], awaited_by_node: dict[NodeId, Message]) -> None:
    """Note in each waiting node's ``Stop`` whether the awaited message is ever sent. Consumes the senders' traces."""
    by_node = {trace.node: trace for trace in traces}
    senders = {message.source for message in awaited_by_node.values()}
    later = _sent_later([trace for trace in traces if trace.node in senders])
    for stop in stops:
        if stop.node not in awaited_by_node:
            continue
        message = awaited_by_node[stop.node]
        source = message.source
        sender = by_node.get(message.source)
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
    """Return the location of the first unvalidated record that sends each message."""
    found: dict[tuple[NodeId, Hashable], str] = {}
    for trace in senders:
        for line in trace.rest():
            if isinstance(line.body, RecordedEnd):
                trace.ended = trace.ended or line.body.why
            elif isinstance(line.body, StepRecord) and not trace.ended:
                effects = line.body.effects
                for message in (*effects.send, *(chunk_message(trace.node, chunk) for chunk in effects.chunks)):
                    found.setdefault((trace.node, identity(message)), line.where)
    return found


def identity(message: Message) -> Hashable:
    """Return the key that identifies a message: the message itself or, for a snapshot chunk, its snapshot."""
    if isinstance(message, InstallSnapshot):
        return (message.source, message.target, message.term, message.base.index, message.round)
    return message


def describe_record(line: Line) -> str:
    """Describe a record in one line."""
    body = line.body
    if isinstance(body, StartRecord):
        entries = f"{len(body.entries)} entries after {body.start.base[0]}"
        return f"start in term {body.hard_state.term}, vote {body.hard_state.voted_for}, {entries}"
    if isinstance(body, StepRecord):
        if isinstance(body.event, events.Receive):
            return f"receive {body.event.message!r}"
        return repr(body.event)
    return f"end: {body.why}"


GLOBAL_CHECK_SPACING = 0.2
"""Steps between evaluations of global properties, per committed entry; see ``Lockstep.global_check_spacing``."""

REPORT_EVERY = 1000

MAY_BE_TRUNCATED = "that is a bug unless the trace was truncated, as by a power loss"

UNSPECIFIED = (ReadIndex, ReadIndexResponse)
"""Messages that the specification lacks. They too must be sent before they are received."""


@dataclass(slots=True)
class Result:
    """The verdict on a trace; ``explained`` counts the records that passed. The field names are used in JSON output."""

    verdict: Verdict
    why: str
    records: int
    explained: int
    nodes: tuple[NodeId, ...]
    lives: int
    torn_lines: int
    leaders: int  # elected
    committed: int  # entries
    judged: int  # evaluations of the global properties
    seconds: float
    actions: dict[str, int] = field(default_factory=dict)
    ended: dict[NodeId, str] = field(default_factory=dict)  # traces that end before their nodes, and why
    frontier: list[Stop] = field(default_factory=list)


def validate(
    paths: Sequence[Path], on_progress: Callable[[int, int], None] = lambda explained, records: None, seed: int = 0
) -> Result:
    """Validate trace files, calling ``on_progress(validated, total)``. Raises ``InvalidTraceFile``.

    ``seed`` chooses among ready records and does not affect the verdict.
    """
    began = time.perf_counter()
    scan = scan_files(find_trace_files(paths))
    search = Search(scan, on_progress, seed)
    problem = precondition_problem(scan) or search.run()
    result = search.result(problem)
    result.seconds = time.perf_counter() - began
    return result


class Search:
    """Interleaves the records of all nodes so that each message is sent before it is received, and checks them."""

    def __init__(self, scan: Scan, on_progress: Callable[[int, int], None], seed: int) -> None:
        self.scan = scan
        self.lockstep = Lockstep(
            scan.max_node_id, scan.initial_members, global_check_spacing=GLOBAL_CHECK_SPACING, is_recorded=True
        )
        self.read_index_messages: set[Message] = set()  # sent, and not in the specification
        self.gaps: dict[NodeId, list[Gap]] = {trace.node: [] for trace in scan.nodes}  # those passed so far
        self.records = sum(trace.records for trace in scan.nodes)
        self.explained = 0
        self._on_progress = on_progress
        self._turn = seed

    def run(self) -> str:
        """Validate records until no node can proceed. Return why the verdict is unknown, or "" if it is known."""
        traces = self.scan.nodes
        progressed = True
        while progressed:
            progressed = False
            for offset in range(len(traces)):
                progressed = self._follow(traces[(offset + self._turn) % len(traces)]) or progressed
        if all(trace.next is None for trace in traces):
            return self._end()
        return ""

    def _follow(self, trace: NodeTrace) -> bool:
        """Validate a node's records until one fails or awaits an unsent message. Return whether any passed."""
        before = self.explained
        while trace.next is not None and not trace.problem and trace.failure is None:
            if isinstance(trace.next.body, StepRecord) and self.awaited(trace.next.body) is not None:
                break
            try:
                self._take(trace, trace.next)
            except NotRefined as failure:
                trace.failure = failure
                break
            trace.explained += 1
            self.explained += 1
            if self.explained % REPORT_EVERY == 0:
                self._on_progress(self.explained, self.records)
            trace.advance()
        return self.explained > before

    def _take(self, trace: NodeTrace, line: Line) -> None:
        body = line.body
        node = trace.node
        if isinstance(body, StartRecord):
            gap = Gap(durable_term(self.lockstep.server(node)))
            if not self._may_have_forgotten(trace, line, body):
                gap = gap._replace(term_after=body.hard_state.term)
            self.gaps[node].append(gap)

            self.lockstep.restarted(
                node,
                body.hard_state,
                body.entries,
                body.after,
                body.hidden,
                body.start.timing,
                gives_way=body.start.gives_way,
                incarnation=body.start.incarnation,
                may_be_rolled_back=line.number in trace.rollbacks,
            )
        elif isinstance(body, StepRecord):
            self.lockstep.step(node, body.event, body.effects, body.after, body.hidden)
            self.read_index_messages.update(sent for sent in body.effects.send if isinstance(sent, UNSPECIFIED))

    def _may_have_forgotten(self, trace: NodeTrace, line: Line, body: StartRecord) -> bool:
        return line.number in trace.rollbacks or is_new_incarnation(self.lockstep, trace.node, body.start.incarnation)

    def awaited(self, body: StepRecord) -> Message | None:
        """Return the message that a recorded step receives if no validated record has sent it yet, otherwise None."""
        if not isinstance(body.event, events.Receive):
            return None
        message = body.event.message
        if isinstance(message, UNSPECIFIED):
            return None if message in self.read_index_messages else message
        sent = self.lockstep.to_spec_message(message)
        return None if sent is None or sent in self.lockstep.sent else message

    def _end(self) -> str:
        """Run the final checks. Return why the verdict is unknown, or ""."""
        self._on_progress(self.explained, self.records)
        last = self.scan.nodes[0]
        try:
            self.lockstep.check_global_properties(last.node)
        except NotRefined as failure:
            last.failure = failure
            return ""
        cut_off = next((trace for trace in self.scan.nodes if trace.explained < trace.records), None)
        if cut_off is not None:
            return f"the trace of node {cut_off.node} ends early ({cut_off.ended}), and more of its records follow"
        if not self.lockstep.state.history.elections:
            return "no leader was ever elected, so the trace proves nothing"
        return ""

    # --- the result --------------------------------------------------------------------------------------------------

    def result(self, unknown: str) -> Result:
        traces = self.scan.nodes
        history = self.lockstep.state.history
        frontier = [] if unknown else self._frontier()

        verdict: Verdict = "unknown"
        why = unknown
        if frontier:
            verdict, why = verdict_of(frontier)
        elif not unknown:
            verdict = "valid"
            why = "every record is a step of the specification"

        return Result(
            verdict=verdict,
            why=why,
            records=self.records,
            explained=self.explained,
            nodes=tuple(trace.node for trace in traces),
            lives=self.scan.lives,
            torn_lines=self.scan.torn_lines,
            leaders=len(history.elections),
            committed=len(history.committed),
            judged=self.lockstep.global_checks,
            seconds=0.0,
            actions=dict(sorted(self.lockstep.taken.items())),
            ended={trace.node: trace.ended for trace in traces if trace.ended},
            frontier=frontier,
        )

    def _frontier(self) -> list[Stop]:
        """Return where each node stopped, or nothing if all records are valid."""
        traces = self.scan.nodes
        if all(trace.next is None and trace.failure is None for trace in traces):
            return []
        stops = [Stop(trace.node, trace.explained, trace.records) for trace in traces]
        awaited_by_node: dict[NodeId, Message] = {}
        for stop, trace in zip(stops, traces, strict=True):
            line = trace.next
            if line is not None:
                stop.where = line.where
                stop.record = describe_record(line)
            if trace.problem:
                stop.kind = StopKind.WRONG
                stop.problem = trace.problem
            elif trace.failure is not None and (doubt := self._doubt_about_start(trace, trace.failure)):
                stop.kind = StopKind.BLIND
                stop.problem = doubt
            elif trace.failure is not None:
                stop.kind = StopKind.WRONG
                stop.problem = trace.failure.problem
                if line is not None and isinstance(line.body, StepRecord):
                    stop.refusals = refusals(self.lockstep, trace.node, line.body)
            elif line is not None and isinstance(line.body, StepRecord):
                message = self.awaited(line.body)
                if message is not None:
                    awaited_by_node[trace.node] = message

        diagnose_waits(stops, traces, awaited_by_node)
        if not any(stop.kind is StopKind.WRONG for stop in stops):
            self._allow_for_truncation(stops, awaited_by_node)
        return stops

    def _doubt_about_start(self, trace: NodeTrace, failure: NotRefined) -> str:
        """If a node's failed record is a start that need not be a bug, return why. Otherwise return ""."""
        line = trace.next
        if line is None or not isinstance(line.body, StartRecord):
            return ""

        server = self.lockstep.server(trace.node)
        if self._may_have_forgotten(trace, line, line.body) or is_ahead_of_trace(line.body.after, server):
            return f"it restarts with unrecorded state ({failure.problem}); {MAY_BE_TRUNCATED}"

        is_alone = self.scan.initial_members == (trace.node,) and not configuration_index(server.log)
        if is_alone and line.body.after.last_index < stable_index(server.disk):
            return "it has no peers and has lost the end of its log; that is a bug unless the log was damaged"
        return ""

    def _allow_for_truncation(self, stops: list[Stop], awaited_by_node: dict[NodeId, Message]) -> None:
        """Withdraw the blame from each node whose awaited message may have been sent in a missing record."""
        waiting = {stop.node: stop for stop in stops if stop.kind in (StopKind.UNSENT, StopKind.WAITS)}

        # A node that may have got its message may also have sent others, so each pass can release further nodes.
        for _ in stops:
            for stop in list(waiting.values()):
                message = awaited_by_node[stop.node]
                if not self._may_be_unrecorded(message, stop.kind, sender_waits=message.source in waiting):
                    continue
                del waiting[stop.node]

                has_cause = any(other.kind is StopKind.BLIND for other in stops)
                if stop.kind is StopKind.UNSENT or not has_cause:
                    stop.kind = StopKind.BLIND
                    stop.problem = f"it receives an unrecorded message of node {message.source}; {MAY_BE_TRUNCATED}"

    def _may_be_unrecorded(self, message: Message, kind: StopKind, *, sender_waits: bool) -> bool:
        """Return whether a message may have been sent in a gap that its sender can have reached."""
        gaps = self.gaps[message.source]
        if not sender_waits:  # it may have taken any number of further steps
            gaps = [*gaps, Gap(durable_term(self.lockstep.server(message.source)))]
        elif kind is StopKind.WAITS and isinstance(message, ReadIndex):
            return False  # it names the process that records it later, so no earlier process has sent it
        return any(gap.may_have_sent(message) for gap in gaps)
