"""Is what real processes recorded a behaviour of the specification?

Theory of operation
-------------------
There is a file for each node, and no clock that they share. So an interleaving is searched, depth-first: any record
that may come next is taken, until none is left. A record may come next once the message that it receives has been sent;
then ``model_checks.conformance.lockstep`` checks it. Messages are identified by their content. Losses need no record: a
message that is never received stays sent. A crash is placed directly before the next start of that node, with whatever
the disk held then.

*No backtracking is needed.* A record concerns one server of the specification and the set of sent messages. The records
of a server have a fixed order, and the set only grows. So a record that may come next may also come after any records
of other nodes, with the same effect. (No action depends on the history that the specification keeps.) Hence the first
record that does not fit fits in no interleaving, and the search visits each record once.

*If the search ends early*, the next records of all nodes are the *frontier*. A record that waits for a message that no
node has sent shows an invalid trace, unless the sender's trace is missing or was cut off: then the verdict is unknown.
It is also unknown if no leader was ever elected.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from impl.raft import events
from impl.raft.messages import Message, NodeId, ReadIndex, ReadIndexResponse
from model_checks.conformance.lockstep import Lockstep, NotRefined
from model_checks.conformance.traces.explanation import refusals
from model_checks.conformance.traces.frontier import Stop, StopKind, Verdict, in_words, say_who_waits, verdict_of
from model_checks.conformance.traces.reader import Begun, Line, Stepped
from model_checks.conformance.traces.trace_files import NodeTrace, Survey, cannot_begin, files_of, surveyed

THINNING = 0.2
"""Steps between two evaluations of the whole state, for each committed entry; see ``Lockstep.thinning``."""

REPORT_EVERY = 1000
"""Records between two reports of progress."""

UNSPECIFIED = (ReadIndex, ReadIndexResponse)
"""Messages that the specification does not have; here they must have been sent, too."""


@dataclass(slots=True)
class Result:
    """The verdict on a trace. ``explained`` of ``records`` were steps of the specification."""

    verdict: Verdict
    why: str
    records: int
    explained: int
    nodes: tuple[NodeId, ...]
    lives: int
    torn_lines: int
    leaders: int  # elected
    committed: int  # entries
    judged: int  # evaluations of the properties of the whole state
    seconds: float
    actions: dict[str, int] = field(default_factory=dict)
    ended: dict[NodeId, str] = field(default_factory=dict)  # traces that end before their nodes, and why
    frontier: list[Stop] = field(default_factory=list)


def validate(
    paths: Sequence[Path], told: Callable[[int, int], None] = lambda explained, records: None, seed: int = 0
) -> Result:
    """Look for an interleaving. ``told`` gets the numbers of explained and of all records. ``seed`` chooses among the
    records that may come next; the verdict does not depend on it. Raises ``Unreadable``."""
    began = time.perf_counter()
    survey = surveyed(files_of(paths))
    search = Search(survey, told, seed)
    problem = cannot_begin(survey) or search.run()
    result = search.result(problem)
    result.seconds = time.perf_counter() - began
    return result


class Search:
    """The search for an interleaving."""

    def __init__(self, survey: Survey, told: Callable[[int, int], None], seed: int) -> None:
        self.survey = survey
        self.lockstep = Lockstep(survey.greatest, survey.founders, thinning=THINNING)
        self.questions: set[Message] = set()  # sent, and not in the specification
        self.incarnations: dict[NodeId, int] = {}
        self.records = sum(trace.records for trace in survey.nodes)
        self.explained = 0
        self._told = told
        self._turn = seed

    def run(self) -> str:
        """Take records until none may come next. Returns why the verdict is unknown, or an empty text."""
        traces = self.survey.nodes
        moving = True
        while moving:
            moving = False
            for offset in range(len(traces)):
                moving = self._follow(traces[(offset + self._turn) % len(traces)]) or moving
        if all(trace.next is None for trace in traces):
            return self._end()
        return ""

    def _follow(self, trace: NodeTrace) -> bool:
        """Take one node's records as long as they may come next. Returns whether any was taken."""
        before = self.explained
        while trace.next is not None and not trace.problem and trace.failure is None:
            if isinstance(trace.next.told, Stepped) and self.awaited(trace.next.told) is not None:
                break
            try:
                self._take(trace, trace.next)
            except NotRefined as failure:
                trace.failure = failure
                break
            trace.explained += 1
            self.explained += 1
            if self.explained % REPORT_EVERY == 0:
                self._told(self.explained, self.records)
            trace.advance()
        return self.explained > before

    def _take(self, trace: NodeTrace, line: Line) -> None:
        told, node = line.told, trace.node
        if isinstance(told, Begun):
            incarnation = self.incarnations.setdefault(node, told.start.incarnation)
            if incarnation != told.start.incarnation:
                trace.lost_disk = True
                trace.problem = "it has lost its data directory: a node that starts anew cannot be followed"
                raise NotRefined(node, "start", trace.problem)
            self.lockstep.restarted(node, told.hard_state, told.entries, told.after, told.hidden)
        elif isinstance(told, Stepped):
            self.lockstep.step(node, told.event, told.effects, told.after, told.hidden)
            self.questions.update(said for said in told.effects.send if isinstance(said, UNSPECIFIED))

    def awaited(self, told: Stepped) -> Message | None:
        """The message that has to be sent before this step, if it is not sent yet."""
        if not isinstance(told.event, events.Receive):
            return None
        message = told.event.message
        if isinstance(message, UNSPECIFIED):
            return None if message in self.questions else message
        said = self.lockstep.translated(message)
        return None if said is None or said in self.lockstep.sent else message

    def _end(self) -> str:
        """Judge the end, when no record is left. Returns why the verdict is unknown, or an empty text."""
        self._told(self.explained, self.records)
        last = self.survey.nodes[0]
        try:
            self.lockstep.judge_whole(last.node)
        except NotRefined as failure:
            last.failure = failure
            return ""
        cut_off = next((trace for trace in self.survey.nodes if trace.explained < trace.records), None)
        if cut_off is not None:
            return f"the trace of node {cut_off.node} ends early ({cut_off.ended}), and more of its records follow"
        if not self.lockstep.state.history.elections:
            return "no leader was ever elected: nothing has been shown"
        return ""

    # --- the result --------------------------------------------------------------------------------------------------

    def result(self, unknown: str) -> Result:
        traces = self.survey.nodes
        history = self.lockstep.state.history
        frontier = [] if unknown else self._frontier()
        verdict: Verdict = "unknown"
        why = unknown
        if frontier:
            verdict, why = verdict_of(frontier)
        elif not unknown:
            verdict, why = "valid", "every record is a step of the specification"
        return Result(
            verdict,
            why,
            self.records,
            self.explained,
            tuple(trace.node for trace in traces),
            self.survey.lives,
            self.survey.torn_lines,
            len(history.elections),
            len(history.committed),
            self.lockstep.judged,
            0.0,
            dict(sorted(self.lockstep.taken.items())),
            {trace.node: trace.ended for trace in traces if trace.ended},
            frontier,
        )

    def _frontier(self) -> list[Stop]:
        """The next record of each node; empty if everything is explained."""
        traces = self.survey.nodes
        if all(trace.next is None and trace.failure is None for trace in traces):
            return []
        stops = [Stop(trace.node, trace.explained, trace.records) for trace in traces]
        wanted: dict[NodeId, Message] = {}
        for stop, trace in zip(stops, traces, strict=True):
            line = trace.next
            if line is not None:
                stop.where, stop.record = line.where, in_words(line)
            if trace.problem:
                stop.kind, stop.problem = StopKind.BLIND if trace.lost_disk else StopKind.WRONG, trace.problem
            elif trace.failure is not None:
                stop.kind, stop.problem = StopKind.WRONG, trace.failure.problem
                if line is not None and isinstance(line.told, Stepped):
                    stop.refusals = refusals(self.lockstep, trace.node, line.told)
            elif line is not None and isinstance(line.told, Stepped):
                message = self.awaited(line.told)
                if message is not None:
                    wanted[trace.node] = message
        say_who_waits(stops, traces, wanted)
        return stops
