"""Reads trace files and decodes their records into core events, effects and observations.

A file holds the records of all runs of one node (see ``telegraft.impl.raft.step_record``). Payloads are replaced by
digests. A killed process may leave a torn line, which is skipped if the file ends or a restart follows. Anything else
that cannot be parsed raises ``InvalidTraceFile``.

All files are scanned once before validation, so an unreadable trace gets no verdict. The second pass streams the
records, so a trace may be larger than memory.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec
from msgspec import convert

from linearizability.formats.files import MAX_LINE_BYTES
from telegraft.impl.raft import events
from telegraft.impl.raft.configuration import configuration_of, encode_configuration
from telegraft.impl.raft.events import Effects, Event
from telegraft.impl.raft.messages import (
    CONFIGURATION,
    NO_OP,
    Base,
    Configuration,
    Entry,
    HardState,
    Member,
    Message,
    NodeId,
)
from telegraft.impl.raft.observation import HiddenState, Observed
from telegraft.impl.raft.step_record import FORMAT, Record, RecordedEnd, RecordedStart, RecordedStep
from telegraft.impl.storage.identity import FIRST_INCARNATION
from telegraft.model_checks.conformance.lockstep import NotRefined

MAX_SERVERS = 64
"""Highest supported node id; specification states have a slot for every id up to the highest."""

REPLAY_FILE = "replay.txt"
"""File in a harness run folder whose first line is the command that repeats the run."""

NO_TRACES = "no *.jsonl files here or in traces/; record some with --trace"

PLAIN_EVENTS = (
    events.Persisted,
    events.Read,
    events.Unreachable,
    events.Transfer,
    events.DiskSpace,
    events.Withdraw,
    events.Contact,
    events.Loaded,
    events.Forgot,
)

EVENTS: dict[str, type[Any]] = {event.__name__: event for event in PLAIN_EVENTS}
"""Events that are recorded field by field."""

MESSAGES = {kind.__name__: kind for kind in Message.__args__}


class InvalidTraceFile(Exception):
    """A file is not a trace or is damaged. The message names the file and line."""


@dataclass(frozen=True, slots=True)
class StartRecord:
    """A trace record of a node starting, with the state that it recovered from disk."""

    start: RecordedStart
    hard_state: HardState
    initial_configuration: Configuration | None  # the initial configuration, if the log is not compacted
    entries: tuple[Entry, ...]
    after: Observed
    hidden: HiddenState


@dataclass(frozen=True, slots=True)
class StepRecord:
    """A trace record of one event handled by a node's Raft core, with its effects and the resulting state."""

    event: Event
    effects: Effects
    after: Observed
    hidden: HiddenState


@dataclass(frozen=True, slots=True)
class Line:
    """A decoded record and its location in the file."""

    path: Path
    number: int  # in the file, from 1
    node: int
    life: str
    seq: int
    body: StartRecord | StepRecord | RecordedEnd

    @property
    def where(self) -> str:
        return f"{self.path}:{self.number}"


class TraceFile:
    """One trace file. Each iteration reads it from the start."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.torn_lines = 0  # skipped in the last iteration

    def __iter__(self) -> Iterator[Line]:
        """Yield the decoded records. Raises ``InvalidTraceFile``."""
        self.torn_lines = 0
        torn = ""
        try:
            with self.path.open("rb") as file:
                for number, data in enumerate(iter(lambda: file.readline(MAX_LINE_BYTES + 1), b""), 1):
                    if len(data) > MAX_LINE_BYTES:
                        raise InvalidTraceFile(
                            f"{self.path}:{number}: the line is longer than {MAX_LINE_BYTES >> 20} MiB"
                        )
                    try:
                        record = _DECODER.decode(data)
                    except msgspec.ValidationError as error:
                        raise InvalidTraceFile(f"{self.path}:{number}: not a trace record: {error}") from None
                    except msgspec.DecodeError as error:
                        if torn:
                            raise InvalidTraceFile(torn) from None
                        torn = f"{self.path}:{number}: invalid JSON: {error}"
                        continue

                    # Only a kill tears a line, so a restart or the end of the file must follow it.
                    if torn:
                        if not isinstance(record, RecordedStart):
                            raise InvalidTraceFile(f"{torn}; it is not followed by a restart of the node")
                        self.torn_lines += 1
                        torn = ""

                    try:
                        body = _decode(record)
                    except (msgspec.ValidationError, KeyError, TypeError, ValueError, AttributeError) as error:
                        text = f"missing field {error}" if isinstance(error, KeyError) else str(error)
                        raise InvalidTraceFile(f"{self.path}:{number}: invalid record: {text}") from None
                    yield Line(self.path, number, record.node, record.life, record.seq, body)
        except OSError as error:
            raise InvalidTraceFile(f"{self.path}: cannot be read: {error.strerror}") from None
        if torn:
            self.torn_lines += 1


_DECODER = msgspec.json.Decoder(Record)


def _decode(record: Record) -> StartRecord | StepRecord | RecordedEnd:
    match record:
        case RecordedStart():
            if record.format != FORMAT:
                raise ValueError(f"unsupported format {record.format}; expected {FORMAT}")
            return StartRecord(
                record,
                HardState(record.term, record.voted_for),
                _configuration(record.group) if record.base[0] == 0 else None,
                _entries(record.entries),
                record.after,
                record.aside,
            )
        case RecordedStep():
            return StepRecord(_event(record.event), _effects(record.effects), record.after, record.aside)
    return record


# --- entries and messages ------------------------------------------------------------------------------------------


def _configuration(raw: Any) -> Configuration:
    return Configuration(
        tuple(Member(*member) for member in convert(raw["members"], list[tuple[int, int]])),
        convert(raw["voters"], tuple[int, ...]),
        convert(raw["outgoing"], tuple[int, ...]),
        convert(raw["leaving"], tuple[int, ...]),
    )


def _entries(raw: Any) -> tuple[Entry, ...]:
    return tuple(
        Entry(index, term, value.encode() if value else NO_OP)
        if isinstance(value, str)
        else Entry(index, term, encode_configuration(_configuration(value)), CONFIGURATION)
        for index, term, value in convert(raw, list[tuple[int, int, str | dict[str, Any]]])
    )


def _base(raw: Any) -> Base:
    return Base(*convert(raw, tuple[int, int]))


def _message(raw: Any) -> Message:
    name = raw["type"]
    if name not in MESSAGES:
        raise ValueError(f"unknown message {name!r}")
    kind = MESSAGES[name]
    fields = {**raw, "group": 0, "backlog": 0, "prev_log_checksum": None}
    if name == "AppendEntries":
        fields["entries"] = msgspec.to_builtins(_entries(raw["entries"]))
    elif name == "InstallSnapshot":
        fields["base"] = msgspec.to_builtins(_base(raw["base"]))
        fields["data"] = ""
    message: Message = convert([kind.__struct_config__.tag, *(fields[key] for key in kind.__struct_fields__)], Message)
    return message


# --- events and effects --------------------------------------------------------------------------------------------


def _event(raw: Any) -> Event:
    name = raw["type"]
    match name:
        case "Tick":
            return events.Tick(0, convert(raw.get("now_ms", 0), int), convert(raw.get("count", 1), int))
        case "Receive":
            return events.Receive(_message(raw["message"]))
        case "Propose":
            proposals = convert(raw["proposals"], list[tuple[int, str]])
            return events.Propose(tuple((token, text.encode()) for token, text in proposals))
        case "Reconfigure":
            members = tuple(Member(*member) for member in convert(raw["members"], list[tuple[int, int]]))
            voters = convert(raw["voters"], tuple[int, ...])
            return events.Reconfigure(convert(raw["token"], int), convert(raw["expected_index"], int), members, voters)
        case "Compact":
            return events.Compact(_base(raw["snapshot"]), convert(raw["up_to"], int))
        case "ChunkStored":
            received_bytes = convert(raw["received_bytes"], int)
            return events.ChunkStored(_base(raw["base"]), received_bytes, convert(raw["complete"], bool))
    if name not in EVENTS:
        raise ValueError(f"unknown event {name!r}")
    event: Event = convert({field: value for field, value in raw.items() if field != "type"}, EVENTS[name])
    return event


def _effects(raw: dict[str, Any]) -> Effects:
    effects = Effects()
    if "persist" in raw:
        written = raw["persist"]
        hard_state = HardState(*convert(written["hard_state"], tuple[int, int])) if "hard_state" in written else None
        base = _base(written["base"]) if "base" in written else None
        entries = _entries(written.get("entries", ()))
        effects.persist = events.Persist(convert(written["sequence"], int), hard_state, entries, base)
    effects.send = [_message(one) for one in raw.get("send", ())]
    effects.apply = list(_entries(raw.get("apply", ())))
    effects.accepted = [events.Accepted(*one) for one in convert(raw.get("accepted", ()), list[tuple[int, int, int]])]
    effects.refused = [events.Refused(*one) for one in convert(raw.get("refused", ()), list[tuple[int, Any]])]
    effects.reads = [events.ReadReady(*one) for one in convert(raw.get("reads", ()), list[tuple[int, int]])]
    effects.completed = [events.Completed(*one) for one in convert(raw.get("completed", ()), list[tuple[int, int]])]
    effects.restore = _base(raw["restore"]) if "restore" in raw else None
    effects.chunks = [
        events.SendChunk(
            convert(one["target"], int), convert(one["term"], int), _base(one["base"]), 0, 0, convert(one["round"], int)
        )
        for one in raw.get("chunks", ())
    ]
    return effects


class NodeTrace:
    """A cursor over the records of one node."""

    def __init__(self, file: TraceFile, node: NodeId, records: int, rollbacks: Collection[int] = ()) -> None:
        self.file = file
        self.node = node
        self.records = records
        self.explained = 0
        self.ended = ""  # why tracing stopped before the node did
        self.failure: NotRefined | None = None
        self.problem = ""  # why the next record is out of sequence
        self.rollbacks = rollbacks  # the lines of the starts that may be from an older disk
        self._lines = iter(file)
        self._life = ""
        self._seq = -1
        self.next: Line | None = None
        self.advance()

    def advance(self) -> None:
        """Move to the next record."""
        line = next(self._lines, None)
        self.next = line
        if line is None:
            return
        if isinstance(line.body, RecordedEnd):
            self.ended = line.body.why
            self.next = None
        elif isinstance(line.body, StartRecord):
            if line.seq != 0:
                self.problem = f"a process starts with record {line.seq}, not with record 0"
        elif line.life != self._life:
            self.problem = f"the start of process {line.life} is missing"
        elif line.seq != self._seq + 1:
            self.problem = f"record {line.seq} follows record {self._seq}: records are missing, or not in order"
        self._life = line.life
        self._seq = line.seq

    def rest(self) -> Iterator[Line]:
        """Yield all remaining records, consuming the file."""
        if self.next is not None:
            yield self.next
        yield from self._lines


class _Rollbacks:
    """Finds the starts of a node after which it received no message until it was another incarnation.

    Only these may have lost durable state. Any other start that did is reported where it is, not at its next message.
    """

    def __init__(self) -> None:
        self.lines: set[int] = set()
        self._undecided: list[int] = []
        self._incarnation = FIRST_INCARNATION

    def note(self, line: Line) -> None:
        match line.body:
            case StepRecord(event=events.Receive()):
                self._undecided.clear()
            case StepRecord(event=events.Forgot(incarnation)):
                self._continue_as(incarnation)
            case StartRecord(start=start):
                self._continue_as(start.incarnation)
                self._undecided.append(line.number)

    def _continue_as(self, incarnation: int) -> None:
        if incarnation != self._incarnation:
            self.lines.update(self._undecided)
        self._incarnation = incarnation


@dataclass(slots=True)
class Scan:
    """What a first pass over the trace files finds before validation, such as the nodes and initial members."""

    nodes: list[NodeTrace]
    initial_members: tuple[NodeId, ...]
    max_node_id: NodeId
    lives: int
    torn_lines: int


def find_trace_files(paths: Sequence[Path]) -> list[Path]:
    """Return the trace files at these paths, searching folders and their ``traces/``. Raises ``InvalidTraceFile``."""
    files: list[Path] = []

    for path in paths:
        if path.is_dir():
            is_run = (path / REPLAY_FILE).is_file()
            # A run's own *.jsonl is its history, not a trace.
            found = _files_in(path / "traces") or ([] if is_run else _files_in(path))
            if not found:
                raise InvalidTraceFile(f"{path}: {_no_traces_advice(path) if is_run else NO_TRACES}")
            files += found
        else:
            files.append(path)
    return files


def _no_traces_advice(run: Path) -> str:
    """Return advice for a run folder that has no traces."""
    command = next(iter((run / REPLAY_FILE).read_text().splitlines()), "")
    if "--trace" in command.split():
        return "the nodes of this run have written no traces; their logs are in nodes/"
    if command.startswith("telegraft harness day"):
        return "a day records no traces; telegraft demo --trace does"
    return f"this run has recorded no traces. Run it again with --trace: {command} --trace"


def _files_in(folder: Path) -> list[Path]:
    of_nodes = [file for each in _contents(folder) if each.name.startswith("node-") for file in _contents(each)]
    files = [file for file in _contents(folder) if file.name.endswith(".jsonl")]
    return sorted([*files, *(file for file in of_nodes if file.name == "trace.jsonl")])


def _contents(folder: Path) -> list[Path]:
    """Return what a folder has, if there is one. ``Path.glob`` would take an unreadable folder for an empty one."""
    try:
        return list(folder.iterdir())
    except FileNotFoundError, NotADirectoryError:
        return []
    except OSError as error:
        raise InvalidTraceFile(f"{folder}: cannot be read: {error.strerror}") from None


def scan_files(paths: Sequence[Path]) -> Scan:
    """Read all files once to find the nodes and the initial members. Raises ``InvalidTraceFile``."""
    nodes: list[NodeTrace] = []
    initial_members: set[tuple[NodeId, ...]] = set()
    max_node_id = 0
    lives = 0
    torn_lines = 0
    clusters: dict[str, str] = {}
    without_voters: dict[NodeId, str] = {}  # where a node on its first disk lists no initial members
    for path in paths:
        file = TraceFile(path)
        count = 0
        node = 0
        rollbacks = _Rollbacks()
        for line in file:
            _check_owner(line, node)
            node = line.node
            rollbacks.note(line)
            max_node_id = max(max_node_id, node, *_members_in(line.body))
            if isinstance(line.body, StartRecord):
                lives += 1
                clusters.setdefault(line.body.start.cluster, line.where)
                if line.body.initial_configuration is not None and line.body.initial_configuration.voters:
                    initial_members.add(line.body.initial_configuration.voters)
                elif line.body.initial_configuration is not None and line.body.start.incarnation == FIRST_INCARNATION:
                    # Only a later incarnation may start without a configuration.
                    without_voters.setdefault(node, line.where)
            if not isinstance(line.body, RecordedEnd):
                count += 1

        torn_lines += file.torn_lines
        if any(other.node == node for other in nodes):
            raise InvalidTraceFile(f"{path}: there is another trace of node {node}")
        if count:
            nodes.append(NodeTrace(file, node, count, rollbacks.lines))

    _check_one_cluster(clusters, initial_members)
    for node in sorted(set().union(*initial_members) & set(without_voters)):
        raise InvalidTraceFile(f"{without_voters[node]}: group.voters is empty, but node {node} is an initial member")
    if max_node_id > MAX_SERVERS:
        raise InvalidTraceFile(f"node id {max_node_id}: ids up to {MAX_SERVERS} can be checked")
    nodes.sort(key=lambda one: one.node)
    return Scan(nodes, initial_members.pop() if initial_members else (), max_node_id, lives, torn_lines)


def _check_owner(line: Line, node: NodeId) -> None:
    """Check that a line continues the trace of ``node``, or begins a trace if ``node`` is 0."""
    if node not in (0, line.node):
        raise InvalidTraceFile(f"{line.where}: a record of node {line.node} in the trace of node {node}")
    if not node and not isinstance(line.body, StartRecord):
        raise InvalidTraceFile(f"{line.where}: the first record is not the start of a node: the beginning is missing")


def _check_one_cluster(clusters: dict[str, str], initial_members: set[tuple[NodeId, ...]]) -> None:
    if len(clusters) > 1:
        raise InvalidTraceFile(
            f"traces of several clusters: {', '.join(f'{name} ({at})' for name, at in clusters.items())}"
        )
    if len(initial_members) > 1:
        raise InvalidTraceFile(
            f"the traces disagree on the initial members: {', '.join(map(str, sorted(initial_members)))}"
        )


def _members_in(body: StartRecord | StepRecord | RecordedEnd) -> list[NodeId]:
    """Return the cluster members that a record mentions, whether or not they have traces."""
    match body:
        case StartRecord(entries=entries, initial_configuration=initial):
            return [*_members_in_entries(entries), *(initial.voters if initial is not None else ())]
        case StepRecord(event=events.Reconfigure(members=members)):
            return [member.node_id for member in members]
        case StepRecord(effects=Effects(persist=events.Persist(entries=entries))):
            return _members_in_entries(entries)
    return []


def _members_in_entries(entries: Sequence[Entry]) -> list[NodeId]:
    configurations = [configuration_of(entry) for entry in entries if entry.kind == CONFIGURATION]
    return [member.node_id for found in configurations if found is not None for member in found.members]


def precondition_problem(scan: Scan) -> str:
    """Return why these traces cannot be validated, or "" if they can."""
    if not scan.nodes:
        return "the trace is empty"
    if not scan.initial_members:
        return "the trace has no start of an initial member, so the initial configuration is unknown"
    for trace in scan.nodes:
        assert trace.next is not None
        start = trace.next.body
        assert isinstance(start, StartRecord)
        past = (start.hard_state.term, start.start.base[0] + len(start.entries))
        if past != (0, 0):
            return (
                f"node {trace.node} starts with unrecorded state (term {past[0]}, {past[1]} entries): "
                "record traces from empty data directories"
            )
    return ""
