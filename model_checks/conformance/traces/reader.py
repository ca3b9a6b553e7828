"""Reads trace files: each line becomes a record with values of the core.

Theory of operation
-------------------
A file holds the records of one node, from all its processes one after the other (``impl.raft.step_record`` writes
them). A record becomes the event that the core took, its effects, and what was observed afterwards. Digests stand in
place of payloads, so equal entries are still equal.

A process that is killed while it writes leaves an incomplete line. Such a line is skipped and counted, if nothing or
the start of another process follows. Everything else that cannot be read raises ``Unreadable`` with file and line.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

import msgspec

from impl.raft import events
from impl.raft.configuration import encode_configuration
from impl.raft.events import Effects, Event
from impl.raft.messages import CONFIGURATION, NO_OP, Base, Configuration, Entry, HardState, Member, Message
from impl.raft.observation import HiddenState, Observed
from impl.raft.step_record import FORMAT, Record, RecordedStart, RecordedStep

MAX_LINE_BYTES = 256 * 1024 * 1024
"""The start of a node with a million entries is a line of 30 MB. A line beyond this bound belongs to no trace."""

PLAIN = (events.Persisted, events.Read, events.Unreachable, events.Transfer, events.DiskSpace)

EVENTS: dict[str, type[Any]] = {event.__name__: event for event in PLAIN}
"""Events that are recorded field by field."""

TAGS = {kind.__name__: kind.__struct_config__.tag for kind in Message.__args__}
FIELDS = {kind.__name__: kind.__struct_fields__ for kind in Message.__args__}

T = TypeVar("T")


class Unreadable(Exception):
    """A file is no trace, or a damaged one; the message names it and the line."""


@dataclass(frozen=True, slots=True)
class Begun:
    """A process has started."""

    start: RecordedStart
    hard_state: HardState
    founding: Configuration | None  # the configuration at the base, if the log is whole
    entries: tuple[Entry, ...]
    after: Observed
    hidden: HiddenState


@dataclass(frozen=True, slots=True)
class Stepped:
    """The core has taken a step."""

    event: Event
    effects: Effects
    after: Observed
    hidden: HiddenState


@dataclass(frozen=True, slots=True)
class Ended:
    """The trace ends here, although the node may have continued."""

    why: str


@dataclass(frozen=True, slots=True)
class Line:
    """One record, and its place in the file."""

    path: Path
    number: int  # in the file, from 1
    node: int
    life: str
    seq: int
    told: Begun | Stepped | Ended

    @property
    def where(self) -> str:
        return f"{self.path}:{self.number}"


class TraceFile:
    """One file. Iterating reads it from its beginning."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.torn_lines = 0  # skipped in the last reading

    def __iter__(self) -> Iterator[Line]:
        """Raises ``Unreadable``."""
        self.torn_lines = 0
        torn = ""
        try:
            with self.path.open("rb") as file:
                number = 0
                while data := file.readline(MAX_LINE_BYTES):
                    number += 1
                    try:
                        record = _DECODER.decode(data)
                    except msgspec.ValidationError as error:
                        raise Unreadable(f"{self.path}:{number}: this is no record of a trace: {error}") from None
                    except msgspec.DecodeError as error:
                        if torn:
                            raise Unreadable(torn) from None
                        torn = f"{self.path}:{number}: this is no JSON: {error}"
                        continue
                    if torn and not isinstance(record, RecordedStart):
                        raise Unreadable(f"{torn}; what follows is no start of the node that could explain it")
                    self.torn_lines += bool(torn)
                    torn = ""
                    try:
                        told = _told(record)
                    except (msgspec.ValidationError, KeyError, TypeError, ValueError, AttributeError) as error:
                        said = f"there is no {error}" if isinstance(error, KeyError) else str(error)
                        raise Unreadable(f"{self.path}:{number}: this record makes no sense: {said}") from None
                    yield Line(self.path, number, record.node, record.life, record.seq, told)
        except OSError as error:
            raise Unreadable(f"{self.path}: cannot be read: {error.strerror}") from None
        self.torn_lines += bool(torn)


_DECODER = msgspec.json.Decoder(Record)


def _told(record: Record) -> Begun | Stepped | Ended:
    match record:
        case RecordedStart():
            if record.format != FORMAT:
                raise ValueError(f"it is of format {record.format}, and format {FORMAT} is known here")
            return Begun(
                record,
                HardState(record.term, record.voted_for),
                _configuration(record.group) if record.base[0] == 0 else None,
                _entries(record.entries),
                record.after,
                record.aside,
            )
        case RecordedStep():
            return Stepped(_event(record.event), _effects(record.effects), record.after, record.aside)
    return Ended(record.why)


# --- entries and messages ------------------------------------------------------------------------------------------


def _as(kind: type[T], told: Any) -> T:
    return msgspec.convert(told, kind)


def _configuration(told: Any) -> Configuration:
    return Configuration(
        tuple(Member(*life) for life in _as(list[tuple[int, int]], told["members"])),
        _as(tuple[int, ...], told["voters"]),
        _as(tuple[int, ...], told["outgoing"]),
        _as(tuple[int, ...], told["leaving"]),
    )


def _entries(told: Any) -> tuple[Entry, ...]:
    return tuple(
        Entry(index, term, value.encode() if value else NO_OP)
        if isinstance(value, str)
        else Entry(index, term, encode_configuration(_configuration(value)), CONFIGURATION)
        for index, term, value in _as(list[tuple[int, int, str | dict[str, Any]]], told)
    )


def _base(told: Any) -> Base:
    return Base(*_as(tuple[int, int], told))


def _message(told: Any) -> Message:
    name = told["type"]
    if name not in FIELDS:
        raise ValueError(f"there is no message {name!r}")
    fields = {**told, "group": 0}
    if name == "AppendEntries":
        fields["entries"] = msgspec.to_builtins(_entries(told["entries"]))
    elif name == "InstallSnapshot":
        fields["base"] = msgspec.to_builtins(_base(told["base"]))
        fields["data"] = ""
    return _as(Message, [TAGS[name], *(fields[field] for field in FIELDS[name])])  # type: ignore[arg-type]


# --- events and effects --------------------------------------------------------------------------------------------


def _event(told: Any) -> Event:
    name = told["type"]
    match name:
        case "Tick":
            return events.Tick(0)
        case "Receive":
            return events.Receive(_message(told["message"]))
        case "Propose":
            proposals = _as(list[tuple[int, str]], told["proposals"])
            return events.Propose(tuple((token, said.encode()) for token, said in proposals))
        case "Reconfigure":
            members = tuple(Member(*life) for life in _as(list[tuple[int, int]], told["members"]))
            voters = _as(tuple[int, ...], told["voters"])
            return events.Reconfigure(_as(int, told["token"]), _as(int, told["expected_index"]), members, voters)
        case "Compact":
            return events.Compact(_base(told["snapshot"]), _as(int, told["up_to"]))
        case "ChunkStored":
            received_bytes = _as(int, told["received_bytes"])
            return events.ChunkStored(_base(told["base"]), received_bytes, _as(bool, told["complete"]))
    if name not in EVENTS:
        raise ValueError(f"there is no event {name!r}")
    event: Event = _as(EVENTS[name], {field: value for field, value in told.items() if field != "type"})
    return event


def _effects(told: dict[str, Any]) -> Effects:
    effects = Effects()
    if "persist" in told:
        written = told["persist"]
        hard_state = HardState(*_as(tuple[int, int], written["hard_state"])) if "hard_state" in written else None
        base = _base(written["base"]) if "base" in written else None
        entries = _entries(written.get("entries", ()))
        effects.persist = events.Persist(_as(int, written["sequence"]), hard_state, entries, base)
    effects.send = [_message(one) for one in told.get("send", ())]
    effects.apply = list(_entries(told.get("apply", ())))
    effects.accepted = [events.Accepted(*one) for one in _triples(told.get("accepted", ()))]
    effects.refused = [events.Refused(*one) for one in _as(list[tuple[int, Any]], told.get("refused", ()))]
    effects.reads = [events.ReadReady(*one) for one in _as(list[tuple[int, int]], told.get("reads", ()))]
    effects.completed = [events.Completed(*one) for one in _as(list[tuple[int, int]], told.get("completed", ()))]
    effects.restore = _base(told["restore"]) if "restore" in told else None
    effects.chunks = [
        events.SendChunk(
            _as(int, one["target"]), _as(int, one["term"]), _base(one["base"]), 0, 0, _as(int, one["round"])
        )
        for one in told.get("chunks", ())
    ]
    return effects


def _triples(told: Any) -> Sequence[tuple[int, int, int]]:
    return _as(list[tuple[int, int, int]], told)
