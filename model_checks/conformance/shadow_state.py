"""A specification state that is advanced in parallel with a running cluster, so that the two can be compared.

``ShadowState`` takes actions, compares the result with what a core shows and evaluates the properties. ``step_check``
decides which action each step of a core corresponds to.
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple, overload

from telegraft.impl.raft import events
from telegraft.impl.raft.messages import Entry as CoreEntry
from telegraft.impl.raft.messages import InstallSnapshot, Message, NodeId
from telegraft.impl.raft.observation import Observed
from telegraft.model_checks.conformance import client_replies, refinement_mapping
from telegraft.model_checks.proof.refinement import ServerStep
from telegraft.spec import raft
from telegraft.spec.language import Always, EachPair, EachServer, EachServerStep, Property
from telegraft.spec.raft import state as values
from telegraft.spec.raft.cluster_steps import update_history
from telegraft.spec.raft.constants import Constants, Features
from telegraft.spec.raft.rules import stable_index
from telegraft.spec.raft.server_actions import apply_action
from telegraft.spec.raft.state import Action, Configuration, Entry, Server, State
from telegraft.spec.raft.step_builder import StepResult

REPR_ENTRIES = 3
"""Number of trailing entries in the ``repr``."""


class _Branch:
    """An append-only list of log entries that starts with a copy of the first ``length`` entries of ``parent``."""

    __slots__ = ("configurations", "entries", "forks", "length", "parent")

    def __init__(self, parent: _Branch | None, length: int) -> None:
        self.parent = parent
        self.length = length
        self.entries: list[Entry] = parent.entries[:length] if parent is not None else []
        self.configurations: list[int] = (  # their indexes, ascending
            [index for index in parent.configurations if index <= length] if parent is not None else []
        )
        self.forks: dict[tuple[int, Entry], _Branch] = {}  # by fork position and first entry

    def append(self, entry: Entry) -> None:
        self.entries.append(entry)
        if isinstance(entry.value, Configuration):
            self.configurations.append(len(self.entries))


class LongLog:
    """An immutable log. Only logs derived from the same ``empty_log()`` can be compared.

    It behaves like a tuple of entries, but appends, prefixes, equality and hashing cost the same at any length. The
    logs of a cluster share nearly all entries, so these are stored in append-only branches that fork where logs differ.
    A log is a prefix of a branch, and a prefix that ends before a fork belongs to the parent, so each sequence has one
    (branch, length) pair. ``log[:n]`` is a ``LongLog``; any other slice is a tuple, as in messages.
    """

    __slots__ = ("_branch", "_length")

    def __init__(self, branch: _Branch, length: int) -> None:
        while branch.parent is not None and length <= branch.length:
            branch = branch.parent
        self._branch = branch
        self._length = length

    @property
    def configuration_index(self) -> int:
        """Return the index of the latest configuration, or 0 if there is none."""
        configurations = self._branch.configurations
        position = bisect_right(configurations, self._length)
        return configurations[position - 1] if position else 0

    def __len__(self) -> int:
        return self._length

    def __iter__(self) -> Iterator[Entry]:
        return iter(self._branch.entries[: self._length])

    @overload
    def __getitem__(self, at: int) -> Entry: ...

    @overload
    def __getitem__(self, at: slice) -> Any: ...

    def __getitem__(self, at: int | slice) -> Any:
        if isinstance(at, int):
            if not -self._length <= at < self._length:
                raise IndexError(at)
            return self._branch.entries[at if at >= 0 else self._length + at]
        if at.start is None and at.stop == self._length:
            return self
        first, last, _ = at.indices(self._length)
        return LongLog(self._branch, last) if at.start is None else tuple(self._branch.entries[first:last])

    def __add__(self, entries: tuple[Entry, ...]) -> LongLog:
        branch = self._branch
        length = self._length
        for entry in entries:
            if length == len(branch.entries):
                branch.append(entry)
            elif branch.entries[length] != entry:
                fork = branch.forks.get((length, entry))
                if fork is None:
                    fork = branch.forks[length, entry] = _Branch(branch, length)
                    fork.append(entry)
                branch = fork
            length += 1
        return LongLog(branch, length)

    def __eq__(self, other: object) -> bool:
        if isinstance(other, LongLog):
            return self._branch is other._branch and self._length == other._length
        if isinstance(other, tuple):
            return self._length == len(other) and tuple(self._branch.entries[: self._length]) == other
        return NotImplemented

    def __hash__(self) -> int:
        return hash((id(self._branch), self._length))

    def __repr__(self) -> str:
        shown = self._branch.entries[max(self._length - REPR_ENTRIES, 0) : self._length]
        return f"<{self._length} entries{', the last: ' if shown else ''}{', '.join(map(repr, shown))}>"


def empty_log() -> LongLog:
    """Return a new empty ``LongLog``. Only logs that are built from the same empty log can be compared."""
    return LongLog(_Branch(None, 0), 0)


FEATURES = Features(
    losses=True,
    duplicates=True,
    reordering=True,
    restarts=True,
    fsync=True,
    pre_vote=True,
    check_quorum=True,
    no_op=True,
    pipelining=True,
    snapshots=True,
    chunks=True,
    membership=True,
    reads=True,
    transfer=True,
)
"""The features of a running core. The model's leases need clocks in step, so ``timing_check`` compares those."""


class NotRefined(AssertionError):
    """A core took a step that the specification does not allow."""

    def __init__(self, node_id: NodeId, event: object, problem: str) -> None:
        super().__init__(f"node {node_id}, {event!r}: {problem}")
        self.problem = problem


class Saved(NamedTuple):
    """A copy of the specification state and bookkeeping that one node's step may change, used to undo the step."""

    state: State
    committed: LongLog
    arrived: tuple[values.InstallSnapshot, ...]
    durable: int
    released: int
    pending: client_replies.Pending


@dataclass(slots=True)
class ShadowState:
    """The specification state of a cluster with initial members ``voters`` and node ids up to ``servers``."""

    servers: int
    voters: tuple[NodeId, ...]
    global_check_spacing: float = 0.0
    """Steps between evaluations of global properties, per committed entry, because their cost grows with the log.

    These properties are about history, so a violation is still visible later.
    """
    features: Features = FEATURES
    checks_properties: bool = True  # whether to evaluate the specification's properties and follow the proved protocol
    is_recorded: bool = False  # steps come from a trace, which omits stored chunks and configurations outside the log
    constants: Constants = field(init=False)
    state: State = field(init=False)
    sent: set[values.Message] = field(init=False, default_factory=set)
    arrived: dict[NodeId, list[values.InstallSnapshot]] = field(init=False, default_factory=dict)
    durable: Counter[NodeId] = field(init=False, default_factory=Counter)  # batches synced since the last start
    released: Counter[NodeId] = field(init=False, default_factory=Counter)  # last index released for applying
    pending: dict[NodeId, client_replies.Pending] = field(init=False, default_factory=dict)
    committed: LongLog = field(init=False)  # the cluster's committed log
    taken: Counter[str] = field(init=False, default_factory=Counter)  # actions, by name; "stutter" for none
    steps: list[ServerStep] = field(init=False, default_factory=list)  # those that match the core's last step
    properties: tuple[Property, ...] = field(init=False)
    global_checks: int = field(init=False, default=0)  # number of evaluations of the global properties
    _steps_unchecked: int = field(init=False, default=0)  # steps since the last one

    def __post_init__(self) -> None:
        self.constants = Constants(
            servers=self.servers,
            voters=self.voters,
            features=self.features,
            initial_term=0,
            max_entries=1 << 30,
            forgetful=tuple(range(1, self.servers + 1)),
        )
        (state,) = raft.initial(self.constants)
        self.committed = empty_log()
        self.state = state._replace(servers=tuple(_with_long_log(server, self.committed) for server in state.servers))
        self.properties = tuple(raft.properties(self.constants))

    def sends(self, message: Message) -> None:
        """Record a snapshot chunk that a driver sent. Raises ``NotRefined`` if the specification does not allow it."""
        sent = self.to_spec_message(message)
        assert isinstance(sent, values.InstallSnapshot)
        held = self.server(sent.source).snapshot_index
        if len(sent.log) < sent.last_included_index or sent.last_included_index > held:
            raise NotRefined(sent.source, message, f"its newest snapshot is of entry {held}")
        self.sent.add(sent)
        self.taken["SendSnapshot"] += 1

    # --- actions ----------------------------------------------------------------------------------------------------

    @property
    def path(self) -> list[Action]:
        """The actions that match the core's last step, in order."""
        return [step.action for step in self.steps]

    def server(self, node_id: NodeId) -> Server:
        return self.state.servers[node_id - 1]

    def to_spec_message(self, message: Message) -> values.Message | None:
        sent = refinement_mapping.message(message, self.committed)  # type: ignore[arg-type]
        return sent if self.features.reads else refinement_mapping.without_round(sent)

    def take(self, node_id: NodeId, action: Action) -> StepResult:
        """Apply a node's action to the specification state and return the result. Raises ``Disabled``."""
        server = self.server(node_id)
        outcome = apply_action(self.constants, node_id, server, action, len(self.state.history.committed))
        history = update_history(self.constants, node_id, server, self.state.history, action, outcome)
        if len(history.committed) > len(self.committed):
            self.committed += tuple(one.entry for one in history.committed[len(self.committed) :])
        self.replace(node_id, outcome.server)
        self.steps.append(ServerStep(server, action, outcome))
        self.state = self.state._replace(history=history._replace(restarts=0, losses=0, requests=0))
        return outcome

    def replace(self, node_id: NodeId, server: Server) -> None:
        servers = (*self.state.servers[: node_id - 1], server, *self.state.servers[node_id:])
        self.state = self.state._replace(servers=servers)

    def select_snapshot(self, node_id: NodeId, index: int, sent: tuple[int, int, int, int] | None) -> None:
        """Select which of the received snapshots is being processed.

        ``sent`` identifies the message that the core responds to. If it is None, any snapshot at this index matches and
        no response is sent.
        """
        arrived = [
            one
            for one in self.arrived.get(node_id, [])
            if one.last_included_index == index
            and (sent is None or sent == (one.source, one.term, one.last_included_index, one.round))
        ]
        receiving = arrived[-1] if arrived else None
        if receiving is not None and sent is None:
            receiving = receiving._replace(term=-1)
        self.replace(node_id, self.server(node_id)._replace(receiving=receiving))

    # --- comparisons ------------------------------------------------------------------------------------------------

    def compare(self, node_id: NodeId, event: object, after: Observed) -> None:
        server = self.server(node_id)
        expected = refinement_mapping.observe(server, stable_index(server.disk))
        if after == expected:
            return
        for name in Observed.__struct_fields__:
            theirs = getattr(after, name)
            ours = getattr(expected, name)
            if theirs != ours:
                raise NotRefined(node_id, event, f"{name} is {theirs!r}, and {ours!r} in the specification")

    def check_properties(self, node_id: NodeId, event: object, before: State) -> None:
        """Evaluate the specification's properties on the new state and the step that led to it."""
        after = self.state
        constants = self.constants
        if before is after or not self.checks_properties:
            return

        step = Action("Restart" if event == "restart" else "Step", node_id)
        was = before.servers[node_id - 1]
        now = self.server(node_id)
        self._steps_unchecked += 1
        check_global = self._steps_unchecked > len(self.committed) * self.global_check_spacing

        for property_ in self.properties:
            holds = True
            match property_:
                case Always() if check_global:
                    holds = property_.holds(constants, after)
                case EachServer():
                    holds = property_.holds(constants, node_id, now)
                case EachPair():
                    holds = all(
                        property_.holds(constants, node_id, now, j, other)
                        for j, other in enumerate(after.servers, 1)
                        if j != node_id
                    )
                case EachServerStep():
                    holds = property_.holds(constants, node_id, was, step, now)
            if not holds:
                raise NotRefined(node_id, event, f"{property_.name} ({property_.source}) no longer holds")

        if check_global:
            self._steps_unchecked = 0
            self.global_checks += 1

    def check_global_properties(self, node_id: NodeId) -> None:
        """Evaluate every ``Always`` property on the whole cluster's state. Raises ``NotRefined`` if one fails."""
        for property_ in self.properties:
            if isinstance(property_, Always) and not property_.holds(self.constants, self.state):
                raise NotRefined(node_id, "the end", f"{property_.name} ({property_.source}) does not hold")

    # --- undoing a step ---------------------------------------------------------------------------------------------

    def saved(self, node_id: NodeId) -> Saved:
        arrived = tuple(self.arrived.get(node_id, ()))
        pending = self.pending.get(node_id, client_replies.NOTHING)
        return Saved(self.state, self.committed, arrived, self.durable[node_id], self.released[node_id], pending)

    def restore(self, node_id: NodeId, saved: Saved) -> None:
        self.state = saved.state
        self.committed = saved.committed
        self.arrived[node_id] = list(saved.arrived)
        self.durable[node_id] = saved.durable
        self.released[node_id] = saved.released
        self.pending[node_id] = saved.pending


def _with_long_log(server: Server, log: LongLog) -> Server:
    """Return the server with a ``LongLog`` as its log."""
    disk = tuple(image._replace(log=log) for image in server.disk)  # type: ignore[arg-type]
    return server._replace(log=log, disk=disk)  # type: ignore[arg-type]


def chunk_message(node_id: NodeId, chunk: events.SendChunk) -> InstallSnapshot:
    """Return the message that a driver sends for a snapshot chunk, without the data, which is not compared."""
    return InstallSnapshot(
        0,
        node_id,
        chunk.target,
        chunk.term,
        base=chunk.base,
        offset=chunk.offset,
        data=b"",
        total_bytes=0,
        round=chunk.round,
    )


def is_contiguous(entries: Sequence[CoreEntry], after: int) -> bool:
    """Return whether the entries have consecutive indexes starting at ``after + 1``."""
    return all(one.index == index for index, one in enumerate(entries, after + 1))
