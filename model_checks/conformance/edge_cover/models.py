"""The small models used for edge cover, one per topic.

Each model has the features of the running core (``lockstep.FEATURES``) minus those that it does not need. Models with
several terms keep the ``restarts`` feature even without crashes, because only then may a leaderless server ignore vote
requests, as the core does for a while. Growing clusters start with one voter and add a learner.
"""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, TypeAlias

from telegraft.model_checks.conformance.lockstep import FEATURES
from telegraft.model_checks.explorer.transitions.compiled_steps import GroupedSystem
from telegraft.spec import raft
from telegraft.spec.language import Disabled, Group
from telegraft.spec.raft.cluster_steps import server_step
from telegraft.spec.raft.constants import Constants, Features
from telegraft.spec.raft.state import Action, Id, State

StateId: TypeAlias = int

Change: TypeAlias = tuple[tuple[Id, ...], tuple[Id, ...]]
"""Voters and learners."""


class TooLarge(Exception):
    """The model has more states than allowed."""


@dataclass(slots=True)
class Graph:
    """A state graph in breadth-first order, with the initial state at 0.

    ``edges[s]`` maps each enabled, in-bounds action to its target; ``parents[s]`` is the last edge of a shortest path.
    """

    constants: Constants
    system: GroupedSystem
    keys: list[int]  # of the states, as the model checker encodes them
    edges: list[dict[Action, StateId]] = field(default_factory=list)
    parents: list[tuple[StateId, Action] | None] = field(default_factory=lambda: [None])
    cut: int = 0  # steps that lead out of the bounds

    def state(self, s: StateId) -> State:
        return self.system.decode(self.keys[s])  # type: ignore[return-value]

    def path(self, s: StateId) -> list[Action]:
        """Return the actions of a shortest path to a state."""
        actions: list[Action] = []
        while (parent := self.parents[s]) is not None:
            s, action = parent
            actions.append(action)
        return actions[::-1]


def build_graph(constants: Constants, changes: tuple[Change, ...] = (), max_states: int = 1_000_000) -> Graph:
    """Return the graph of a model in which these membership ``changes`` may be requested. Raises ``TooLarge``."""
    system = GroupedSystem(RaftForCores(changes), constants)
    graph = Graph(constants, system, system.initial())
    index = {graph.keys[0]: 0}
    for s, key in enumerate(graph.keys):  # grows while it is read
        outgoing: dict[Action, StateId] = {}
        for step in system.steps(key):
            if step.key is None:
                graph.cut += 1
                continue
            action: Any = step.action
            t = outgoing[action] = index.setdefault(step.key, len(index))
            if t == len(graph.keys):
                if t == max_states:
                    raise TooLarge(f"more than {max_states:,} states")
                graph.keys.append(step.key)
                graph.parents.append((s, action))
        graph.edges.append(outgoing)
    return graph


class RaftForCores:
    """Adapts ``telegraft.spec.raft`` to a core's requests: byte payloads, and membership changes with learners."""

    def __init__(self, changes: tuple[Change, ...]) -> None:
        self._changes = changes

    def __getattr__(self, name: str) -> Any:
        return getattr(raft, name)

    def group_steps(
        self, constants: Constants, group: Group, parts: tuple[Any, ...]
    ) -> Iterator[tuple[Action, tuple[Any, ...]]]:
        for action, after in raft.group_steps(constants, group, parts):
            if action.name == "ClientRequest":
                action = Action(action.name, action.server, payloads(action))
                server, messages, history = parts
                yield action, server_step(constants, action.server, server, messages, history, action)
            elif action.name != "Reconfigure":
                yield action, after
        if len(parts) == 3:  # a server, not the network alone
            i = group.parts[0] + 1
            server, messages, history = parts
            for change in self._changes:
                action = Action("Reconfigure", i, change)
                with suppress(Disabled):
                    yield action, server_step(constants, i, server, messages, history, action)


def payloads(action: Action) -> tuple[bytes, ...]:
    """Return the values of a ``ClientRequest`` as bytes, such as ``b"1"`` for 1."""
    return tuple(str(value).encode() for value in action.arguments)


CORE = FEATURES._replace(
    losses=False,
    duplicates=False,
    restarts=False,
    transfer=False,
    membership=False,
    snapshots=False,
    chunks=False,
    reads=False,
)
TERMS = CORE._replace(restarts=True)
MEMBERSHIP = CORE._replace(membership=True, transfer=True)

GROWTH: tuple[Change, ...] = (((1,), (2,)), ((1, 2), ()))
"""Node 2 becomes a learner, and then a voter."""


@dataclass(frozen=True, slots=True)
class Model:
    name: str
    about: str
    constants: Constants
    changes: tuple[Change, ...] = ()  # membership changes that may be requested
    never: tuple[tuple[str, str], ...] = ()  # actions that no core takes in this model, and why


NEEDS_DIRECT_VOTER = "needs a voter that was never a learner; the core only promotes learners that have the log"

NO_CRASH = ("Store", "a stored but unreported snapshot is visible only after a crash")


def bounded(features: Features, **bounds: Any) -> Constants:
    """Return model constants; by default two servers, one candidate, one term, no restarts, losses or requests."""
    smallest = Constants(2, standing=(1,), initial_term=0, max_term=1, max_restarts=0, max_losses=0, max_requests=0)
    return smallest._replace(features=features, **bounds)


CI: tuple[Model, ...] = (
    Model(
        "elections",
        "two servers, two terms, a message may be lost, a leader may step down",
        bounded(TERMS._replace(losses=True), max_term=2, max_log=1, max_requests=1, max_losses=1, standing=()),
    ),
    Model(
        "elections-of-3",
        "three servers, any candidate, up to the deciding vote",
        bounded(CORE, servers=3, max_log=0, max_messages=2, standing=()),
    ),
    Model(
        "replication",
        "two servers, one leader, three entries, two writes in flight",
        bounded(CORE, max_log=3, max_writes=2),
    ),
    Model(
        "restarts",
        "two servers, two terms, a crash, a lost message",
        bounded(TERMS._replace(losses=True), max_term=2, max_log=2, max_restarts=1, max_losses=1),
    ),
    Model(
        "reads",
        "two servers, one leader, two reads in three rounds",
        bounded(CORE._replace(reads=True), max_log=1, max_requests=2, max_rounds=3),
    ),
    Model(
        "handing-over",
        "two servers, the leader transfers its leadership",
        bounded(TERMS._replace(transfer=True), max_term=2, max_log=2, max_requests=1),
    ),
    Model(
        "snapshots",
        "a single node with a compacted log gets a learner",
        bounded(MEMBERSHIP._replace(snapshots=True, chunks=True), values=0, voters=(1,), max_log=2, max_requests=1),
        (((1,), (2,)),),
        never=(NO_CRASH,),
    ),
    Model(
        "shrinking",
        "two servers, the leader or the other one leaves",
        bounded(MEMBERSHIP, values=0, max_log=3, max_requests=2),
        (((1,), ()), ((2,), ())),
    ),
    Model(
        "growing",
        "a single node gets a learner, which is promoted",
        bounded(MEMBERSHIP, values=0, voters=(1,), max_log=4, max_requests=2),
        GROWTH,
        never=(("Disregard", NEEDS_DIRECT_VOTER), ("Transfer", NEEDS_DIRECT_VOTER)),
    ),
)

DEEP: tuple[Model, ...] = (
    Model(
        "replication-of-3",
        "three servers, one leader, two entries, two messages in flight",
        bounded(CORE, servers=3, values=0, max_log=1, max_messages=2),
    ),
    Model(
        "restarts-of-both",
        "two candidates, two terms, a crash, two writes in flight",
        bounded(TERMS, max_term=2, max_log=2, max_restarts=1, max_writes=2, standing=()),
    ),
    Model(
        "snapshots-and-crashes",
        "a single node with a compacted log gets a learner; a crash",
        bounded(
            MEMBERSHIP._replace(snapshots=True, chunks=True, restarts=True),
            values=0,
            voters=(1,),
            max_log=2,
            max_requests=1,
            max_restarts=1,
        ),
        (((1,), (2,)),),
    ),
    Model(
        "leaving",
        "two servers, the leader leaves and transfers its leadership",
        bounded(MEMBERSHIP, max_log=3, max_requests=3),
        (((1,), ()), ((2,), ())),
    ),
)


MODELS: dict[str, Model] = {model.name: model for model in (*CI, *DEEP)}
