"""Encode each step of a core as a line of JSON: the event, its effects and the resulting state.

``seq`` numbers a process's records from 0. See docs/conformance/trace_validation.md; increment ``FORMAT``
when older readers would misread it. Names follow ``messages`` and ``events``, without driver-only fields and default
values. Client payloads are never written: an entry is ``[index, term, digest]``, with an empty digest for a no-op.
Configurations are written in full, except for addresses.
"""

import hashlib
from collections.abc import Iterable, Sequence
from typing import Any, TypeAlias

import msgspec

from telegraft.impl.raft.configuration import configuration_of
from telegraft.impl.raft.core import Core
from telegraft.impl.raft.events import (
    ChunkStored,
    Compact,
    Effects,
    Event,
    Loaded,
    Persist,
    Propose,
    Receive,
    Reconfigure,
    Tick,
)
from telegraft.impl.raft.messages import (
    CONFIGURATION,
    AppendEntries,
    Base,
    Configuration,
    Entry,
    InstallSnapshot,
    Message,
)
from telegraft.impl.raft.observation import HiddenState, Observed, hidden_state, observed
from telegraft.impl.runtime import formats

FORMAT = formats.TRACE

DIGEST_BYTES = 8
"""Two different payloads among a million have the same digest with a probability below one in ten million."""

MAX_KNOWN_DIGESTS = 4096
"""Payloads whose digests are cached: an entry is recorded about six times in quick succession."""

Json: TypeAlias = dict[str, Any]
"""A JSON object; its field ``type`` names the class that it was made from."""

EntryJson: TypeAlias = tuple[int, int, str | Json]
"""Index, term, and the digest of the payload or a configuration."""


class RecordedStart(msgspec.Struct, frozen=True, omit_defaults=True, tag_field="record", tag="start"):
    """The first trace record of a process: the term, vote, log base and entries that it recovered from disk."""

    node: int
    life: str  # names the process
    seq: int
    format: int
    cluster: str
    incarnation: int  # of the data directory
    term: int
    voted_for: int
    base: tuple[int, int]  # index and term
    group: Json  # the configuration at the base
    entries: tuple[EntryJson, ...]
    after: Observed
    aside: HiddenState
    timing: tuple[int, int, int] | None = None  # election ticks, heartbeat ticks, lease in ms; not in older traces
    gives_way: bool = False  # whether a leader whose entries reach no quorum steps down; it does since 0.8.0


class RecordedStep(msgspec.Struct, frozen=True, omit_defaults=True, tag_field="record", tag="step"):
    """The trace record of one step of the core: the event, its effects and the resulting state."""

    node: int
    life: str
    seq: int
    event: Json
    after: Observed
    aside: HiddenState = HiddenState()
    effects: Json = {}


class RecordedEnd(msgspec.Struct, frozen=True, omit_defaults=True, tag_field="record", tag="end"):
    """The record that marks the end of a trace, although the node may continue to run."""

    node: int
    life: str
    seq: int
    why: str


Record: TypeAlias = RecordedStart | RecordedStep | RecordedEnd


class TraceEncoder:
    """Encodes the trace records of one node process as numbered lines of JSON."""

    def __init__(self, node: int, life: str) -> None:
        self._node = node
        self._life = life
        self._seq = 0
        self._digests: dict[bytes, str] = {}
        self._encode = msgspec.json.Encoder().encode

    def start(self, core: Core, cluster: str, term: int, voted_for: int, base: Base, entries: Sequence[Entry]) -> bytes:
        """Encode a process's first trace record: what it recovered from disk, and the Raft core's initial state."""
        return self._line(
            RecordedStart(
                node=self._node,
                life=self._life,
                seq=self._next(),
                format=FORMAT,
                cluster=cluster,
                incarnation=core.incarnation,
                term=term,
                voted_for=voted_for,
                base=(base.index, base.term),
                group=configuration_json(base.configuration),
                entries=self._entries(entries),
                after=observed(core),
                aside=hidden_state(core),
                timing=(core.settings.election_ticks, core.settings.heartbeat_ticks, core.settings.lease_ms),
                gives_way=True,
            )
        )

    def step(self, core: Core, event: Event, effects: Effects) -> bytes:
        """Encode the step that the core has just taken."""
        return self._line(
            RecordedStep(
                node=self._node,
                life=self._life,
                seq=self._next(),
                event=self._event(event),
                after=observed(core),
                aside=hidden_state(core),
                effects=self._effects(effects),
            )
        )

    def end(self, why: str) -> bytes:
        """Encode the end marker with its reason. Its ``seq`` is that of the step that could not be written."""
        return self._line(RecordedEnd(self._node, self._life, self._seq, why))

    def _next(self) -> int:
        self._seq += 1
        return self._seq - 1

    def _line(self, record: Record) -> bytes:
        return self._encode(record) + b"\n"

    # --- entries -----------------------------------------------------------------------------------------------------

    def _digest(self, payload: bytes) -> str:
        if not payload:
            return ""
        known = self._digests.get(payload)
        if known is None:
            if len(self._digests) >= MAX_KNOWN_DIGESTS:
                self._digests.clear()
            known = self._digests[payload] = digest(payload)
        return known

    def _entries(self, entries: Iterable[Entry]) -> tuple[EntryJson, ...]:
        return tuple(
            (
                one.index,
                one.term,
                self._digest(one.payload)
                if one.kind != CONFIGURATION
                else configuration_json(configuration_of(one) or Configuration()),
            )
            for one in entries
        )

    # --- messages, events, effects -----------------------------------------------------------------------------------

    def _message(self, message: Message) -> Json:
        json = {"type": type(message).__name__, **msgspec.structs.asdict(message)}
        del json["group"]
        json.pop("backlog", None)
        json.pop("prev_log_checksum", None)
        if isinstance(message, AppendEntries):
            json["entries"] = self._entries(message.entries)
        elif isinstance(message, InstallSnapshot):
            json["base"] = (message.base.index, message.base.term)
            json["data"] = len(message.data)
        return json

    def _event(self, event: Event) -> Json:
        name = type(event).__name__
        match event:
            case Tick(_, now_ms, count):
                return {"type": name, "now_ms": now_ms, "count": count}
            case Receive(message):
                return {"type": name, "message": self._message(message)}
            case Propose(proposals):
                return {"type": name, "proposals": [(token, self._digest(payload)) for token, payload in proposals]}
            case Reconfigure(token, expected_index, members, voters, expected_term):
                incarnations = [(member.node_id, member.incarnation) for member in members]
                return {
                    "type": name,
                    "token": token,
                    "expected_index": expected_index,
                    "expected_term": expected_term,
                    "members": incarnations,
                    "voters": voters,
                }
            case Compact(snapshot, up_to):
                return {"type": name, "snapshot": (snapshot.index, snapshot.term), "up_to": up_to}
            case Loaded(peer):
                return {"type": name, "peer": peer}
            case ChunkStored(base, received_bytes, complete):
                json = {"type": name, "base": (base.index, base.term), "received_bytes": received_bytes}
                return {**json, "complete": complete}
            case _:
                return {"type": name, **msgspec.structs.asdict(event)}

    def _batch(self, batch: Persist) -> Json:
        json: Json = {"sequence": batch.sequence}
        if batch.hard_state is not None:
            json["hard_state"] = (batch.hard_state.term, batch.hard_state.voted_for)
        if batch.entries:
            json["entries"] = self._entries(batch.entries)
        if batch.base is not None:
            json["base"] = (batch.base.index, batch.base.term)
        return json

    def _effects(self, effects: Effects) -> Json:
        json: Json = {}
        if effects.persist is not None:
            json["persist"] = self._batch(effects.persist)
        if effects.send:
            json["send"] = [self._message(message) for message in effects.send]
        if effects.restore is not None:
            json["restore"] = (effects.restore.index, effects.restore.term)
        if effects.apply:
            json["apply"] = self._entries(effects.apply)

        if effects.accepted:
            json["accepted"] = [(one.token, one.index, one.term) for one in effects.accepted]
        if effects.refused:
            json["refused"] = [(one.token, one.reason) for one in effects.refused]
        if effects.reads:
            json["reads"] = [(one.token, one.index) for one in effects.reads]
        if effects.completed:
            json["completed"] = [(one.token, one.index) for one in effects.completed]

        if effects.chunks:
            json["chunks"] = [
                {"target": one.target, "term": one.term, "base": (one.base.index, one.base.term), "round": one.round}
                for one in effects.chunks
            ]
        return json


def digest(payload: bytes) -> str:
    """Return the one-way digest that replaces a payload in a trace."""
    return hashlib.blake2b(payload, digest_size=DIGEST_BYTES).hexdigest()


def configuration_json(group: Configuration) -> Json:
    """Return a configuration as JSON, without addresses."""
    return {
        "members": [(member.node_id, member.incarnation) for member in group.members],
        "voters": group.voters,
        "outgoing": group.outgoing,
        "leaving": group.leaving,
    }
