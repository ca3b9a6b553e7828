"""Real cores that correspond to a state of the specification, and the events that one of them can be given.

Theory of operation
-------------------
A ``Cluster`` is never changed. To give a node an event, make a ``Trial`` of it, which works on a copy of its core.
Every event goes through ``model_checks.conformance.lockstep``, which finds the actions of the specification that the
step must have been, and raises ``NotRefined`` where there are none.

The driver is simulated as simply as possible. A snapshot is a single piece, and is stored when the specification says
so. A disk holds what the specification says it holds: lockstep compares that at every step with the writes that the
core asks for.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cache
from typing import Any

from impl.raft.configuration import founding
from impl.raft.core import Core
from impl.raft.events import ChunkStored, Compact, Effects, Event, Receive, Token
from impl.raft.messages import Base, HardState, InstallSnapshot, Message
from impl.raft.messages import Entry as CoreEntry
from impl.raft.observation import HiddenState, hidden_state, observed
from impl.raft.settings import Settings
from model_checks.conformance import client_replies, refinement
from model_checks.conformance.lockstep import Lockstep
from spec.raft import state as values
from spec.raft.constants import Constants
from spec.raft.state import Action, Id, State

ELECTION_TICKS = 3
HEARTBEAT_TICKS = 2
"""The quorum is checked soon after a heartbeat, so that little else happens between the two."""

SNAPSHOT = b"snapshot"
"""The content does not matter: the core only passes it on."""


@dataclass(frozen=True, slots=True)
class Node:
    """A core, and the state of its driver."""

    core: Core
    hidden: HiddenState
    bases: Mapping[int, Base]  # by index: of snapshots taken or received, and of compacted logs
    durable: int = 0  # batches reported as written since the last start
    released: int = 0  # index of the last entry handed out to be applied
    pending: client_replies.Pending = client_replies.NOTHING  # requests that are not answered yet
    incoming: Base | None = None  # of the last received snapshot, until it is stored


@dataclass(frozen=True, slots=True)
class Cluster:
    nodes: tuple[Node, ...]
    messages: Mapping[values.Message, Message] = field(default_factory=dict)  # those under way
    unsent: Mapping[values.Message, Message] = field(default_factory=dict)  # of leaders, that may still leave


class Founding:
    """The constants and entries that all clusters of one model share."""

    def __init__(self, constants: Constants, core_class: type[Core]) -> None:
        self.constants = constants
        self.core_class = core_class
        self.voters = constants.configuration.voters
        self.base = Base(configuration=founding(self.voters))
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

    def lockstep(self) -> Lockstep:
        lockstep = Lockstep(self.constants.servers, self.voters, features=self.constants.features, judging=False)
        lockstep.constants = self.constants
        return lockstep


@dataclass(frozen=True, slots=True)
class TrialResult:
    """The actions and messages of one node in a trial, and the node afterwards."""

    node: Node
    server: values.Server
    path: tuple[Action, ...]  # of the specification, in order
    said: Mapping[values.Message, Message]
    refusals: tuple[str, ...]
    crashed: bool
    has_received: bool


class Trial:
    """A copy of one node of a cluster, in a state of the specification, that is given events. Raises ``NotRefined``."""

    def __init__(self, founding: Founding, state: State, node: Node, i: Id) -> None:
        self.founding = founding
        self.id = i
        self.node = replace(node, core=copied(node.core))
        self.path: list[Action] = []  # of the specification, in order
        self.said: dict[values.Message, Message] = {}
        self.refusals: list[str] = []
        self.crashed = False
        self.has_received = False
        self.lockstep = founding.lockstep()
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
        """The token for the next request."""
        return self.node.pending.unused

    def result(self) -> TrialResult:
        return TrialResult(
            self.node,
            self.server,
            tuple(self.path),
            self.said,
            tuple(self.refusals),
            self.crashed,
            self.has_received,
        )

    def do(self, event: Event) -> bool:
        """Give the core an event. Returns whether its step was an action of the specification."""
        if isinstance(event, ChunkStored):
            self.node = replace(self.node, incoming=None if event.complete else self.node.incoming)
        if isinstance(event, Compact):
            self._remember(event.snapshot, self.core.base_at(event.up_to))
        if isinstance(event, ChunkStored):
            self._remember(event.base)
        self.has_received = self.has_received or isinstance(event, Receive)
        core = self.core
        effects = core.step(event)
        self.lockstep.step(self.id, event, effects, observed(core), hidden_state(core))
        self._carry_out(effects)
        return bool(self.lockstep.path)

    def _remember(self, *bases: Base) -> None:
        self.node = replace(self.node, bases={**self.node.bases, **{base.index: base for base in bases}})

    def _carry_out(self, effects: Effects) -> None:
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
                self.founding.entries[entry.index, refinement.entry(entry)] = entry
        self.refusals += [one.reason for one in effects.refused]
        for message in effects.send:
            self._say(message)
        for asked in effects.chunks:
            if asked.base.index == self.server.snapshot_index:  # an older one is not in the specification any more
                self.path.append(Action("SendSnapshot", self.id, (asked.target,)))
                self._say(
                    InstallSnapshot(
                        0, self.id, asked.target, asked.term, asked.base, 0, SNAPSHOT, len(SNAPSHOT), asked.round
                    )
                )
        for piece in effects.store:
            self.node = replace(self.node, incoming=piece.base)

    def _say(self, message: Message) -> None:
        said = self.lockstep.translated(message)
        if said is not None:
            self.said[said] = message

    def restart(self, image: int, commit_index: int, *, stored: bool) -> None:
        """Crash the node, and restart it from an image of its disk. ``stored``: the snapshot that was being received
        was complete on the disk before the crash."""
        self.crashed = True
        founding, server, node = self.founding, self.server, self.node
        kept = server.disk[image]
        entries = [
            founding.entries[index, entry]
            for index, entry in enumerate(kept.log[kept.base_index :], kept.base_index + 1)
        ]
        if stored and node.incoming is not None:
            self._remember(node.incoming)
            snapshot: Base | None = node.incoming
        else:
            snapshot = self.node.bases[server.snapshot_index] if server.snapshot_index else None
        hard_state = HardState(kept.current_term, kept.voted_for)
        base = self.node.bases[kept.base_index]
        core = founding.core_class(founding.settings(self.id), hard_state, entries, commit_index, base, snapshot)
        self.lockstep.restarted(self.id, hard_state, entries, observed(core), hidden_state(core))
        self.path += self.lockstep.path
        self.node = Node(core, hidden_state(core), self.node.bases, released=self.lockstep.released[self.id])


def copied(core: Core) -> Core:
    """An independent copy of a core: mutable values are copied, immutable ones are shared."""
    return _copied(core, {})  # type: ignore[no-any-return]


def _copied(value: Any, known: dict[int, Any]) -> Any:
    kind: Any = type(value)
    if _is_frozen(kind):
        return value
    if id(value) in known:
        return known[id(value)]
    copy: Any
    if kind in (list, set):
        copy = known[id(value)] = kind()
        copy.extend(_copied(each, known) for each in value) if kind is list else copy.update(value)
    elif kind is deque:
        copy = known[id(value)] = deque((_copied(each, known) for each in value), value.maxlen)
    elif kind is dict:
        copy = known[id(value)] = {key: _copied(each, known) for key, each in value.items()}
    else:
        is_struct = hasattr(kind, "__struct_fields__")  # made by its own constructor alone
        copy = known[id(value)] = value.__copy__() if is_struct else kind.__new__(kind)
        for name in (*getattr(value, "__dict__", ()), *_slots(kind)):
            setattr(copy, name, _copied(getattr(value, name), known))
    return copy


@cache
def _slots(kind: type) -> tuple[str, ...]:
    return tuple(name for each in kind.__mro__ for name in getattr(each, "__slots__", ()))


@cache
def _is_frozen(kind: type) -> bool:
    """Whether values of this class never change: plain values, tuples, frozen structs and dataclasses."""
    if kind in (int, str, bytes, bool, float, type(None), frozenset) or issubclass(kind, tuple):
        return True
    parameters = getattr(kind, "__dataclass_params__", None)
    if parameters is not None:
        return bool(parameters.frozen)
    config = getattr(kind, "__struct_config__", None)
    return config is not None and bool(config.frozen)
