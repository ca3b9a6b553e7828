"""Immutable clusters of real Raft cores that match a specification state, and a way to try events on one core.

A ``Trial`` works on a copy of the core and checks every step in lockstep. The driver is simulated minimally: a snapshot
is one chunk, stored when the specification stores it, and a disk holds what the specification says, which lockstep
compares with the core's writes.
"""

from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cache
from typing import Any

from telegraft.impl.raft.configuration import initial_configuration
from telegraft.impl.raft.core import Core
from telegraft.impl.raft.events import ChunkStored, Compact, Effects, Event, Receive, Token
from telegraft.impl.raft.messages import Base, HardState, InstallSnapshot, Message
from telegraft.impl.raft.messages import Entry as CoreEntry
from telegraft.impl.raft.observation import HiddenState, hidden_state, observed
from telegraft.impl.raft.settings import Settings
from telegraft.model_checks.conformance import client_replies, refinement_mapping
from telegraft.model_checks.conformance.lockstep import Lockstep
from telegraft.spec.raft import state as values
from telegraft.spec.raft.constants import Constants
from telegraft.spec.raft.state import Action, Id, State

ELECTION_TICKS = 3
HEARTBEAT_TICKS = 2
"""CheckQuorum follows soon after a heartbeat, so little else happens between the two."""

SNAPSHOT = b"snapshot"
"""The content does not matter: the core only passes it on."""


@dataclass(frozen=True, slots=True)
class Node:
    """A Raft core, and the simulated state of the driver that would perform its I/O."""

    core: Core
    hidden: HiddenState
    bases: Mapping[int, Base]  # by index: of snapshots taken or received, and of compacted logs
    durable: int = 0  # batches reported as written since the last start
    released: int = 0  # last index released for applying
    pending: client_replies.Pending = client_replies.NOTHING
    incoming: Base | None = None  # of the last received snapshot, until it is stored


@dataclass(frozen=True, slots=True)
class Cluster:
    nodes: tuple[Node, ...]
    messages: Mapping[values.Message, Message] = field(default_factory=dict)  # in flight
    unsent: Mapping[values.Message, Message] = field(default_factory=dict)  # produced by leaders; may still be sent


class ClusterSetup:
    """The constants and log entries shared by all simulated Raft clusters of one model."""

    def __init__(self, constants: Constants, core_class: type[Core]) -> None:
        self.constants = constants
        self.core_class = core_class
        self.voters = constants.configuration.voters
        self.base = Base(configuration=initial_configuration(self.voters))
        self.entries: dict[tuple[int, values.Entry], CoreEntry] = {}  # all that were ever written

    def settings(self, i: Id) -> Settings:
        return Settings(
            node_id=i,
            election_ticks=ELECTION_TICKS,
            heartbeat_ticks=HEARTBEAT_TICKS,
            max_entries_per_append=self.constants.max_entries,
        )

    def cluster(self) -> Cluster:
        cores = [
            self.core_class(self.settings(i), base=self.base if i in self.voters else Base())
            for i in range(1, self.constants.servers + 1)
        ]
        return Cluster(tuple(Node(core, hidden_state(core), {0: self.base}) for core in cores))


@dataclass(frozen=True, slots=True)
class TrialResult:
    """The result of feeding events to a copy of a node: the specification actions, sent messages and new node."""

    node: Node
    server: values.Server
    path: tuple[Action, ...]  # of the specification, in order
    sent: Mapping[values.Message, Message]
    refusals: tuple[str, ...]
    crashed: bool
    has_received: bool


class Trial:
    """Feeds events to a copy of one Raft node, and raises ``NotRefined`` if the specification forbids a step."""

    def __init__(self, setup: ClusterSetup, state: State, node: Node, i: Id) -> None:
        self.setup = setup
        self.id = i
        self.node = replace(node, core=copy_core(node.core))
        self.path: list[Action] = []  # of the specification, in order
        self.sent: dict[values.Message, Message] = {}
        self.refusals: list[str] = []
        self.crashed = False
        self.has_received = False
        constants = setup.constants
        self.lockstep = Lockstep(constants.servers, setup.voters, features=constants.features, checks_properties=False)
        self.lockstep.constants = constants
        self.lockstep.state = state
        self.lockstep.committed = tuple(one.entry for one in state.history.committed)  # type: ignore[assignment]
        self.lockstep.sent = set(state.messages)
        self.lockstep.hidden[i] = self.node.hidden
        self.lockstep.durable[i] = self.node.durable
        self.lockstep.released[i] = self.node.released
        self.lockstep.pending[i] = self.node.pending
        receiving = state.servers[i - 1].receiving
        self.lockstep.arrived[i] = [] if receiving is None else [receiving]

    @property
    def core(self) -> Core:
        return self.node.core

    @property
    def server(self) -> values.Server:
        return self.lockstep.server(self.id)

    @property
    def token(self) -> Token:
        """Return an unused request id for the next client request."""
        return self.node.pending.next_token

    def result(self) -> TrialResult:
        return TrialResult(
            node=self.node,
            server=self.server,
            path=tuple(self.path),
            sent=self.sent,
            refusals=tuple(self.refusals),
            crashed=self.crashed,
            has_received=self.has_received,
        )

    def do(self, event: Event) -> bool:
        """Feed the core an event. Return whether the step corresponds to any action of the specification."""
        if isinstance(event, ChunkStored):
            self.node = replace(self.node, incoming=None if event.complete else self.node.incoming)
            self._remember(event.base)
        if isinstance(event, Compact):
            self._remember(event.snapshot, self.core.base_at(event.up_to))
        self.has_received = self.has_received or isinstance(event, Receive)
        core = self.core
        effects = core.step(event)
        self.lockstep.step(self.id, event, effects, observed(core), hidden_state(core))
        self._apply_effects(effects)
        return bool(self.lockstep.path)

    def _remember(self, *bases: Base) -> None:
        self.node = replace(self.node, bases={**self.node.bases, **{base.index: base for base in bases}})

    def _apply_effects(self, effects: Effects) -> None:
        lockstep = self.lockstep
        self.path += lockstep.path
        self.node = replace(
            self.node,
            hidden=lockstep.hidden[self.id],
            durable=lockstep.durable[self.id],
            released=lockstep.released[self.id],
            pending=lockstep.pending[self.id],
        )
        if effects.persist is not None:
            for entry in effects.persist.entries:
                self.setup.entries[entry.index, refinement_mapping.entry(entry)] = entry

        self.refusals += [one.reason for one in effects.refused]

        for message in effects.send:
            self._send(message)
        for chunk in effects.chunks:
            if chunk.base.index == self.server.snapshot_index:  # the specification no longer has older snapshots
                self.path.append(Action("SendSnapshot", self.id, (chunk.target,)))
                self._send(
                    InstallSnapshot(
                        0,
                        self.id,
                        chunk.target,
                        chunk.term,
                        base=chunk.base,
                        offset=0,
                        data=SNAPSHOT,
                        total_bytes=len(SNAPSHOT),
                        round=chunk.round,
                    )
                )
        for stored in effects.store:
            self.node = replace(self.node, incoming=stored.base)

    def _send(self, message: Message) -> None:
        sent = self.lockstep.to_spec_message(message)
        if sent is not None:
            self.sent[sent] = message

    def restart(self, image: int, commit_index: int, *, stored: bool) -> None:
        """Crash the node and restart it from a disk image. If ``stored``, the incoming snapshot survived the crash."""
        self.crashed = True
        setup = self.setup
        server = self.server
        node = self.node
        kept = server.disk[image]
        entries = [
            setup.entries[index, entry] for index, entry in enumerate(kept.log[kept.base_index :], kept.base_index + 1)
        ]
        if stored and node.incoming is not None:
            self._remember(node.incoming)
            snapshot: Base | None = node.incoming
        else:
            snapshot = self.node.bases[server.snapshot_index] if server.snapshot_index else None
        hard_state = HardState(kept.current_term, kept.voted_for)
        base = self.node.bases[kept.base_index]
        core = setup.core_class(setup.settings(self.id), hard_state, entries, commit_index, base, snapshot)
        self.lockstep.restarted(self.id, hard_state, entries, observed(core), hidden_state(core))
        self.path += self.lockstep.path
        self.node = Node(core, hidden_state(core), self.node.bases, released=self.lockstep.released[self.id])


def copy_core(core: Core) -> Core:
    """Return a deep copy of a core that shares its immutable values."""
    return _copy(core, {})  # type: ignore[no-any-return]


def _copy(value: Any, known: dict[int, Any]) -> Any:
    kind: Any = type(value)
    if _is_frozen(kind):
        return value
    if id(value) in known:
        return known[id(value)]
    copy: Any
    if kind in (list, set):
        copy = known[id(value)] = kind()
        copy.extend(_copy(each, known) for each in value) if kind is list else copy.update(value)
    elif kind is deque:
        copy = known[id(value)] = deque((_copy(each, known) for each in value), value.maxlen)
    elif kind is dict:
        copy = known[id(value)] = {key: _copy(each, known) for key, each in value.items()}
    else:
        is_struct = hasattr(kind, "__struct_fields__")  # msgspec structs cannot be created with __new__
        copy = known[id(value)] = value.__copy__() if is_struct else kind.__new__(kind)
        for name in (*getattr(value, "__dict__", ()), *_slots(kind)):
            setattr(copy, name, _copy(getattr(value, name), known))
    return copy


@cache
def _slots(kind: type) -> tuple[str, ...]:
    return tuple(name for each in kind.__mro__ for name in getattr(each, "__slots__", ()))


@cache
def _is_frozen(kind: type) -> bool:
    """Return whether instances are immutable: scalars, tuples, frozen structs and frozen dataclasses."""
    if kind in (int, str, bytes, bool, float, type(None), frozenset) or issubclass(kind, tuple):
        return True
    parameters = getattr(kind, "__dataclass_params__", None)
    if parameters is not None:
        return bool(parameters.frozen)
    config = getattr(kind, "__struct_config__", None)
    return config is not None and bool(config.frozen)
