"""Real cores, driven over every edge of a model of the specification.

Theory of operation
-------------------
For each state of the graph that cores have reached, a cluster in that state is kept (or several that differ in what the
specification does not have, such as the progress that a leader assumes of its followers). From there every enabled
action is tried (``realisation``), and lockstep says which actions of the specification the core's step was. This path
is followed in the graph: every edge on it is covered, and the state at its end gets the cluster.

*Each trial once.* A node sees only the messages of the others, and many states of a cluster differ only in the other
nodes. So the result of a trial is cached (``_Run.result``). Two nodes are considered equal if they agree in their
server of the specification, in ``_unspecified`` and in their pending requests.

*Additional sends.* The specification leaves open when a leader sends entries, and the core sends some in nearly every
step. Such sends end a path, and each of them is an edge by itself. By the contract of ``impl.raft.events`` they may
leave at once or later. So the path is also followed with only some of them, and with none. That is how cores reach
states in which a leader has not sent anything yet. A message that is left out may be sent in a later state, if the
specification would send the same message there.

*Covered edges.* An edge is a state, the name of an action, and the state that follows. It is covered if some step of a
core took it. Steps that lead out of the bounds are not edges. The network's own actions (losses, duplicates) need no
core, and are not counted.

*Uncovered edges* are reported with what happened instead when they were tried (``instead``), and whether that is
intended (``design``) for every cluster in that state.
"""

from __future__ import annotations

from collections import Counter, deque
from dataclasses import dataclass, field, replace
from typing import TypeVar

from impl.raft.core import Core
from impl.raft.messages import AppendEntries, InstallSnapshot
from model_checks.conformance.edge_cover.action_mapping import Way, ways
from model_checks.conformance.edge_cover.cluster import Cluster, Founding, Node, Trial, TrialResult
from model_checks.conformance.edge_cover.excluded_edges import NO_WAY, NOTHING, OTHER_ENTRIES, Tried, meant
from model_checks.conformance.edge_cover.graph import Graph, StateId
from model_checks.conformance.lockstep import NotRefined
from spec.raft.state import Action, Id, Message, State

T = TypeVar("T")

SENDS = ("AppendEntries", "SendSnapshot")
"""Actions that only add a message to the network. The message may leave in a later state, or never."""

Edge = tuple[StateId, str, StateId]


@dataclass(frozen=True, slots=True)
class Failure:
    """A step of a core that is no edge."""

    path: tuple[Action, ...]  # of the specification, to the state before
    action: Action  # that was tried
    way: str
    problem: str


@dataclass(slots=True)
class Cover:
    """The result of a run. A ``failure`` ends it."""

    graph: Graph
    covered: set[Edge] = field(default_factory=set)
    instead: dict[tuple[StateId, Action], str] = field(default_factory=dict)  # outcomes of edges tried in vain
    unmeant: set[tuple[StateId, Action]] = field(default_factory=set)  # those without a reason in ``design``
    clusters: dict[StateId, list[Cluster]] = field(default_factory=dict)
    steps: int = 0  # of cores
    failure: Failure | None = None


def cover(graph: Graph, core_class: type[Core] = Core, variants: int = 2) -> Cover:
    """Drive cores over the graph. ``variants``: the most clusters that are kept for a state."""
    run = _Run(graph, core_class, variants)
    run.drive()
    return run.cover


class _Run:
    def __init__(self, graph: Graph, core_class: type[Core], variants: int) -> None:
        self.graph = graph
        self.founding = Founding(graph.constants, core_class)
        self.variants = variants
        self.cover = Cover(graph)
        self.queue: deque[tuple[StateId, Cluster]] = deque()
        self.unspecified: dict[StateId, set[object]] = {}
        self.nodes: dict[object, Node] = {}  # one node for all that are considered equal
        self.results: dict[object, TrialResult] = {}  # the cache of trials

    def drive(self) -> None:
        self.stands(0, self.founding.cluster())
        while self.queue and self.cover.failure is None:
            s, cluster = self.queue.popleft()
            self.leave(s, cluster)

    def stands(self, s: StateId, cluster: Cluster) -> None:
        """A cluster has reached a state: keep it, unless there are enough for this state."""
        unspecified = tuple(map(_unspecified, cluster.nodes))
        known = self.unspecified.setdefault(s, set())
        if unspecified not in known and len(known) < self.variants:
            known.add(unspecified)
            self.cover.clusters.setdefault(s, []).append(cluster)
            self.queue.append((s, cluster))

    def leave(self, s: StateId, cluster: Cluster) -> None:
        """Try every action that is enabled in a state."""
        state = self.graph.state(s)
        tried: dict[tuple[int, str], str] = {}
        for action, t in self.graph.edges[s].items():
            if not action.server:
                self.cover.covered.add((s, action.name, t))
                messages = {said: cluster.messages[said] for said in self.graph.state(t).messages}
                self.stands(t, Cluster(cluster.nodes, messages, cluster.unsent))
                continue
            edge, reason = (s, action.name, t), ""
            if action.name in SENDS and edge not in self.cover.covered:
                self.send_late(s, cluster, action, t)
            for way in ways(self.graph.constants.features, state, cluster, action):
                key = (action.server, way[0])
                if key not in tried:
                    tried[key] = self.go(s, state, cluster, action, way)
                    if self.cover.failure is not None:
                        return
                reason = tried[key] if reason in ("", NOTHING) else reason
                if edge in self.cover.covered:
                    break
            if edge not in self.cover.covered:
                self.in_vain(s, state, cluster, action, reason or NO_WAY)

    def in_vain(self, s: StateId, state: State, cluster: Cluster, action: Action, instead: str) -> None:
        """An action was tried, and something else happened. A single unintended outcome makes the edge unexplained."""
        i = action.server
        if meant(Tried(self.graph.constants, state.servers[i - 1], cluster.nodes[i - 1], action), instead):
            self.cover.instead.setdefault((s, action), instead)
        elif (s, action) not in self.cover.unmeant:
            self.cover.unmeant.add((s, action))
            self.cover.instead[s, action] = instead

    def send_late(self, s: StateId, cluster: Cluster, action: Action, t: StateId) -> None:
        """Send a message that a leader has left out in an earlier state."""
        said = self.leaves(s, t)
        if said in cluster.unsent:
            self.cover.covered.add((s, action.name, t))
            unsent = {other: message for other, message in cluster.unsent.items() if other != said}
            messages = {**cluster.messages, said: cluster.unsent[said]}
            self.stands(t, Cluster(cluster.nodes, messages, unsent))

    def go(self, s: StateId, state: State, cluster: Cluster, action: Action, way: Way) -> str:
        """Try one way to take an action. Returns the outcome in a few words."""
        name = way[0]
        try:
            result = self.result(state, cluster, action, way)
            self.follow(s, cluster, action.server, result)
            if result.has_received and not result.path:
                self.nothing_comes_of_it(s, state, cluster, result, action)
        except (NotRefined, AssertionError, ArithmeticError, LookupError, TypeError, ValueError, RuntimeError) as error:
            problem = str(error) if isinstance(error, NotRefined) else f"{type(error).__name__}: {error}"
            self.cover.failure = Failure(tuple(self.graph.path(s)), action, name, problem)
            return ""
        return _in_a_word(result)

    def result(self, state: State, cluster: Cluster, action: Action, way: Way) -> TrialResult:
        """The result of this way for its node. It is tried once, since it does not depend on the state of the other
        nodes."""
        name, happen = way
        i, node = action.server, cluster.nodes[action.server - 1]
        message = cluster.messages[action.arguments[0]] if action.name in ("Receive", "Disregard") else None  # type: ignore[index]
        key = (i, id(node), state.history.committed, name, message)
        if key not in self.results:
            trial = Trial(self.founding, state, node, i)
            happen(trial)
            self.cover.steps += 1
            after = trial.node
            alike = (i, trial.server, _unspecified(after), after.hidden, after.pending, after.incoming)
            self.results[key] = replace(trial.result(), node=self.nodes.setdefault(alike, after))
        return self.results[key]

    def follow(self, s: StateId, cluster: Cluster, i: Id, result: TrialResult) -> None:
        """Cover the edges of a path, and keep a cluster for each state in which it may end."""
        reached = {s: None}
        for action in result.path:
            if action.name == "AppendEntries":
                action = action._replace(arguments=action.arguments[:3])
            following: dict[StateId, None] = dict(reached) if action.name in SENDS else {}
            for r in reached:
                t = self.graph.edges[r].get(action)
                if t is not None and (action.name not in SENDS or self.leaves(r, t) in result.said):
                    self.cover.covered.add((r, action.name, t))
                    following[t] = None
            reached = following
        nodes = _with(cluster.nodes, i, result.node)
        servers = _with(self.graph.state(s).servers, i, result.server)
        unsent = {
            said: message
            for said, message in (*cluster.unsent.items(), *result.said.items())
            if isinstance(message, AppendEntries | InstallSnapshot) and not (result.crashed and message.source == i)
        }
        for t in reached:
            state = self.graph.state(t)
            if state.servers != servers:
                raise NotRefined(i, result.path, "in the graph this path leads elsewhere")
            messages = {said: result.said.get(said) or cluster.messages[said] for said in state.messages}
            self.stands(t, Cluster(nodes, messages, {m: unsent[m] for m in unsent if m not in messages}))

    def nothing_comes_of_it(
        self, s: StateId, state: State, cluster: Cluster, result: TrialResult, action: Action
    ) -> None:
        """A message has arrived and changed no server. That is no step for lockstep, but in the graph the message is
        gone."""
        t = self.graph.edges[s][action]
        after = self.graph.state(t)
        if after.servers == state.servers and not result.said:
            self.cover.covered.add((s, action.name, t))
            messages = {said: cluster.messages[said] for said in after.messages}
            self.stands(t, Cluster(_with(cluster.nodes, action.server, result.node), messages, cluster.unsent))

    def leaves(self, s: StateId, t: StateId) -> Message:
        """The message that is under way in ``t`` and not yet in ``s``. (The specification lists only appends with the
        leader's full commit index. A lower one is allowed, but is on no edge.)"""
        (said,) = (Counter(self.graph.state(t).messages) - Counter(self.graph.state(s).messages)).elements()
        return said


def _with(values: tuple[T, ...], i: Id, value: T) -> tuple[T, ...]:
    """The tuple with the element of server ``i`` replaced."""
    return (*values[: i - 1], value, *values[i:])


def _in_a_word(result: TrialResult) -> str:
    done = next((action.name for action in result.path if action.name not in SENDS), "")
    if done:
        return f"{done} instead"
    if result.refusals:
        return f"refused: {result.refusals[0]}"
    return OTHER_ENTRIES if result.path else NOTHING


def _unspecified(node: Node) -> object:
    """State of a core that decides its next steps and is not in the specification."""
    core = node.core
    return (
        core.hears_leader,
        tuple(
            (peer, progress.next, progress.replicating, progress.may_send, progress.snapshot is not None)
            for peer, progress in sorted(core.progress.items())
        ),
    )
