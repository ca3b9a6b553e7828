"""The files of a trace, the nodes that they belong to, and the next record of each node.

Theory of operation
-------------------
Everything is read once before anything is judged: a trace that cannot be read has no verdict. In the second pass
records are read as they are needed, so that a trace may be larger than memory.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from impl.raft import events
from impl.raft.configuration import configuration_of
from impl.raft.messages import CONFIGURATION, Entry, NodeId
from impl.storage.identity import FIRST_INCARNATION
from model_checks.conformance.lockstep import NotRefined
from model_checks.conformance.traces.reader import Begun, Ended, Line, Stepped, TraceFile, Unreadable

MAX_SERVERS = 64
"""The greatest node id that can be checked: states of the specification have a place for each id up to the greatest."""


REPLAY = "replay.txt"
"""In the folder of a run of the harness: the command that runs it again, on the first line."""

NO_TRACES = "there is no *.jsonl in it, nor in traces/: record one with --trace"


class NodeTrace:
    """The records of one node, and how many of them are explained."""

    def __init__(self, file: TraceFile, node: NodeId, records: int) -> None:
        self.file = file
        self.node = node
        self.records = records
        self.explained = 0
        self.ended = ""  # why the trace ends before the node
        self.failure: NotRefined | None = None
        self.problem = ""  # why the next record is not the one that has to follow
        self.lost_disk = False  # it has started with another data directory
        self._lines = iter(file)
        self._life, self._seq = "", -1
        self.next: Line | None = None
        self.advance()

    def advance(self) -> None:
        """Move to the next record."""
        line = next(self._lines, None)
        self.next = line
        if line is None:
            return
        if isinstance(line.told, Ended):
            self.ended = line.told.why
            self.next = None
        elif isinstance(line.told, Begun):
            if line.seq != 0:
                self.problem = f"a life begins with record {line.seq}, not with record 0"
        elif line.life != self._life:
            self.problem = f"the start of life {line.life} is missing"
        elif line.seq != self._seq + 1:
            self.problem = f"record {line.seq} follows record {self._seq}: records are missing, or not in order"
        self._life, self._seq = line.life, line.seq

    def rest(self) -> Iterator[Line]:
        """Read the next record and all that follow."""
        if self.next is not None:
            yield self.next
        yield from self._lines


@dataclass(slots=True)
class Survey:
    """The results of the first reading of the files."""

    nodes: list[NodeTrace]
    founders: tuple[NodeId, ...]
    greatest: NodeId
    lives: int
    torn_lines: int


def files_of(paths: Sequence[Path]) -> list[Path]:
    """The trace files at these paths; a folder stands for the files in its ``traces``, or in itself. Raises
    ``Unreadable``."""
    files: list[Path] = []
    for path in paths:
        if path.is_dir():
            is_run = (path / REPLAY).is_file()
            there = _in(path / "traces") or ([] if is_run else _in(path))  # a run's own *.jsonl is its history
            if not there:
                raise Unreadable(f"{path}: {_without_traces(path) if is_run else NO_TRACES}")
            files += there
        else:
            files.append(path)
    return files


def _without_traces(run: Path) -> str:
    """The advice for a run folder without traces."""
    command = next(iter((run / REPLAY).read_text().splitlines()), "")
    if "--trace" in command.split():
        return "the nodes of this run have written no traces; their logs are in nodes/"
    if command.startswith("telegraft harness day"):
        return "a day records no traces; telegraft demo --trace does"
    return f"this run has recorded no traces. Run it again with --trace: {command} --trace"


def _in(folder: Path) -> list[Path]:
    return sorted(path for pattern in ("*.jsonl", "node-*/trace.jsonl") for path in folder.glob(pattern))


def surveyed(paths: Sequence[Path]) -> Survey:
    """Read everything once, and find the nodes and the founding members. Raises ``Unreadable``."""
    nodes: list[NodeTrace] = []
    founders: set[tuple[NodeId, ...]] = set()
    greatest, lives, torn_lines = 0, 0, 0
    clusters: dict[str, str] = {}
    of_nobody: dict[NodeId, str] = {}  # where a node with its first disk names no founders
    for path in paths:
        file, count, node = TraceFile(path), 0, 0
        for line in file:
            if node not in (0, line.node):
                raise Unreadable(f"{line.where}: a record of node {line.node} in the trace of node {node}")
            if not node and not isinstance(line.told, Begun):
                raise Unreadable(f"{line.where}: the first record is not the start of a node: the beginning is missing")
            node = line.node
            greatest = max(greatest, node, *_named(line.told))
            if isinstance(line.told, Begun):
                lives += 1
                clusters.setdefault(line.told.start.cluster, line.where)
                if line.told.founding is not None and line.told.founding.voters:
                    founders.add(line.told.founding.voters)
                elif line.told.founding is not None and line.told.start.incarnation == FIRST_INCARNATION:
                    # A node with a later incarnation begins without a group, and learns it.
                    of_nobody.setdefault(node, line.where)
            count += not isinstance(line.told, Ended)
        torn_lines += file.torn_lines
        if any(other.node == node for other in nodes):
            raise Unreadable(f"{path}: there is another trace of node {node}")
        if count:
            nodes.append(NodeTrace(file, node, count))
    if len(clusters) > 1:
        raise Unreadable(f"traces of several clusters: {', '.join(f'{name} ({at})' for name, at in clusters.items())}")
    if len(founders) > 1:
        raise Unreadable(f"the traces disagree on who founded the group: {', '.join(map(str, sorted(founders)))}")
    for node in sorted(set().union(*founders) & set(of_nobody)):
        raise Unreadable(f"{of_nobody[node]}: group.voters is empty, and node {node} is among the founders")
    if greatest > MAX_SERVERS:
        raise Unreadable(f"node id {greatest}: ids up to {MAX_SERVERS} can be checked")
    nodes.sort(key=lambda one: one.node)
    return Survey(nodes, founders.pop() if founders else (), greatest, lives, torn_lines)


def _named(told: Begun | Stepped | Ended) -> list[NodeId]:
    """The members of groups in a record, whether they have traces or not."""
    if isinstance(told, Begun):
        return [*_in_entries(told.entries), *(told.founding.voters if told.founding is not None else ())]
    if not isinstance(told, Stepped):
        return []
    if isinstance(told.event, events.Reconfigure):
        return [member.node_id for member in told.event.members]
    written = told.effects.persist.entries if told.effects.persist is not None else ()
    return _in_entries(written)


def _in_entries(entries: Sequence[Entry]) -> list[NodeId]:
    groups = [configuration_of(entry) for entry in entries if entry.kind == CONFIGURATION]
    return [member.node_id for group in groups if group is not None for member in group.members]


def cannot_begin(survey: Survey) -> str:
    """Why these traces cannot be judged; empty if they can."""
    if not survey.nodes:
        return "the trace is empty"
    if not survey.founders:
        return "no start of a founding member is in the trace, so nobody knows who founded the group"
    for trace in survey.nodes:
        assert trace.next is not None
        begun = trace.next.told
        assert isinstance(begun, Begun)
        past = (begun.hard_state.term, begun.start.base[0] + len(begun.entries))
        if past != (0, 0):
            return (
                f"node {trace.node} has a past that no record tells (term {past[0]}, {past[1]} entries): a trace has "
                "to be recorded from empty data directories on"
            )
    return ""
