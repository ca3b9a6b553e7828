"""Makes real Raft cores take the transitions (edges) of the specification's state graph, and records the coverage.

Each reached state keeps a few clusters that differ only in unspecified state, such as a leader's view of follower
progress. Every enabled action is attempted from each, lockstep reports which actions the core
took, and that path is marked as covered.

An edge is a state, an action name and the next state. Steps out of the bounds are not edges, and network actions need
no core and are not counted. An uncovered edge is recorded with what happened instead and whether that is intended
(``excluded_edges``) for every cluster in that state.

A node sees only messages, so trial results are cached per node. Nodes are equivalent if their specification server,
``_unspecified`` state and pending requests match.

The core sends entries in nearly every step, and each send is an edge of its own. Sends may be delayed (see
``telegraft.impl.raft.events``), so a path is also followed with any subset of them, which reaches states where a leader
has sent nothing yet. An omitted message may be sent later, wherever the specification would send it.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, TypeAlias

from telegraft.impl.raft.core import Core
from telegraft.impl.raft.events import (
    ChunkStored,
    Compact,
    DiskSpace,
    Persisted,
    Propose,
    Read,
    Receive,
    Reconfigure,
    Tick,
    Transfer,
    Unreachable,
)
from telegraft.impl.raft.leader import STALLED_ELECTION_TIMEOUTS
from telegraft.impl.raft.messages import AppendEntries, InstallSnapshot, Member, RequestVote
from telegraft.model_checks.conformance.edge_cover.cluster import (
    ELECTION_TICKS,
    SNAPSHOT,
    Cluster,
    ClusterSetup,
    Node,
    Trial,
    TrialResult,
)
from telegraft.model_checks.conformance.edge_cover.excluded_edges import (
    NO_ATTEMPT,
    NOTHING,
    OTHER_ENTRIES,
    MissedEdge,
    is_intended,
)
from telegraft.model_checks.conformance.edge_cover.models import Graph, StateId
from telegraft.model_checks.conformance.lockstep import NotRefined
from telegraft.spec.raft.constants import Features
from telegraft.spec.raft.state import Action, Id, Message, State

Attempt: TypeAlias = tuple[str, Callable[[Trial], object]]
"""A description, unique among the attempts from one state, and the function that executes it."""

MAX_ENTROPY = ELECTION_TICKS - 1
"""The entropy value that gives the longest election timeout."""

MAX_WAIT_TICKS = 4 * ELECTION_TICKS
"""Longer than any timeout."""

STALLED_TICKS = (STALLED_ELECTION_TIMEOUTS + 2) * ELECTION_TICKS
"""Enough for even a leader with a stalled disk to step down."""


def attempts(features: Features, state: State, cluster: Cluster, action: Action) -> Iterator[Attempt]:
    """Yield named event sequences that may make a Raft core take a specification action, simplest first.

    A sequence that causes other actions is not an error, because those cover transitions too.
    """
    i = action.server
    node = cluster.nodes[action.server - 1]
    server = state.servers[i - 1]
    arguments: tuple[Any, ...] = action.arguments

    match action.name, arguments:
        case "Timeout", ():
            yield "time passes", wait
        case ("Receive" | "Disregard") as name, (sent,):
            message = cluster.messages[sent]
            if name == "Receive" and isinstance(message, RequestVote):
                yield (
                    f"{sent} after the pre-vote lease",
                    lambda trial: expire_lease(trial) and trial.do(Receive(message)),
                )
            yield f"{sent}", lambda trial: trial.do(Receive(message))
        case "ClientRequest", commands:
            yield f"proposals {commands}", lambda trial: trial.do(Propose(tuple(enumerate(commands, trial.token))))
        case (("AppendEntries" | "SendSnapshot"), (j, *_)):
            yield "a heartbeat", wait
            yield f"a heartbeat after {j} was unreachable", lambda trial: trial.do(Unreachable(j)) or wait(trial)
        case "BeginRound", ():
            yield "a heartbeat", wait
        case "StepDown", ():
            yield "a quorum is silent", isolate_leader
        case "Abandon", ():
            yield "the disk is full", fill_disk
        case "ReadRequest", ():
            yield "a read", lambda trial: trial.do(Read((trial.token,)))
        case "Transfer", (j,):
            yield f"a transfer to {j}", lambda trial: trial.do(Transfer(trial.token, j))
        case "Reconfigure", (voters, learners):
            yield f"voters {voters}, learners {learners}", lambda trial: reconfigure(trial, voters, learners)
        case "Fsync", (writes,):
            yield f"{writes} writes", lambda trial: trial.do(Persisted(trial.node.durable + writes))
        case "Compact", (index, base_index):
            yield f"a snapshot at {index}, base {base_index}", lambda trial: compact(trial, index, base_index)
        case ("Install" | "Acknowledge") as name, () if node.incoming is not None:
            base = node.incoming
            complete = name == "Install"
            size = len(SNAPSHOT) if complete else 1
            yield f"{size} bytes of the snapshot", lambda trial: trial.do(ChunkStored(base, size, complete))
        case "Restart", (image, commit_index):
            yield (
                f"a restart from image {image}, {commit_index} applied",
                lambda trial: trial.restart(image, commit_index, stored=False),
            )
        case "Store", () if features.restarts:  # the core finds the snapshot on restart
            for image, kept in enumerate(server.disk):
                yield (
                    f"the snapshot is there, a restart from image {image}",
                    partial(Trial.restart, image=image, commit_index=kept.base_index, stored=True),
                )


def wait(trial: Trial) -> bool:
    """Send clock ticks to the core until it takes a specification action. Return whether it did."""
    return any(trial.do(Tick(0)) for _ in range(MAX_WAIT_TICKS))


def isolate_leader(trial: Trial) -> None:
    """Send clock ticks to a leader, without any responses from followers, until it steps down."""
    for _ in range(STALLED_TICKS):
        trial.do(Tick(0))
        if trial.core.leader is None:
            return


def expire_lease(trial: Trial) -> bool:
    """Send clock ticks until the Raft core stops ignoring vote requests, and return True. Return False if it is the
    leader, was not ignoring them, or takes a specification action meanwhile."""
    if not trial.core.hears_leader or trial.core.leader is not None:
        return False
    while trial.core.hears_leader:
        if trial.do(Tick(MAX_ENTROPY)):
            return False
    return True


def fill_disk(trial: Trial) -> None:
    """Make a node abandon its election by filling its disk, then free the space."""
    trial.do(DiskSpace(True))
    wait(trial)
    trial.do(DiskSpace(False))


def compact(trial: Trial, index: int, base_index: int) -> None:
    """Compact the log, unless it has no configuration yet."""
    base = trial.core.base_at(index)
    if base.configuration.voters:
        trial.do(Compact(base, base_index))


def reconfigure(trial: Trial, voters: tuple[int, ...], learners: tuple[int, ...]) -> None:
    members = tuple(Member(i) for i in sorted({*voters, *learners}))
    trial.do(Reconfigure(trial.token, trial.core.configuration_index, members, voters))


SENDS = ("AppendEntries", "SendSnapshot")
"""Actions that only add a message to the network; it may be sent later, or never."""

MAX_VARIANTS = 2

Edge = tuple[StateId, str, StateId]


@dataclass(frozen=True, slots=True)
class Failure:
    """A step of a Raft core that matches no transition of the specification, with the path that led to it."""

    path: tuple[Action, ...]  # of the specification, to the state before
    action: Action  # that was tried
    way: str
    problem: str


@dataclass(slots=True)
class Cover:
    """The specification transitions that Raft cores took and missed in a run, and any ``failure`` that ended it."""

    graph: Graph
    covered: set[Edge] = field(default_factory=set)
    instead: dict[tuple[StateId, Action], str] = field(default_factory=dict)  # what happened instead of an edge
    unintended: set[tuple[StateId, Action]] = field(default_factory=set)  # uncovered edges without an accepted reason
    clusters: dict[StateId, list[Cluster]] = field(default_factory=dict)
    steps: int = 0  # of cores
    failure: Failure | None = None


def cover(graph: Graph, core_class: type[Core] = Core) -> Cover:
    """Make Raft cores take the transitions of ``graph``, from up to ``MAX_VARIANTS`` clusters per state, and return
    which were taken."""
    run = _Run(graph, core_class)
    run.enqueue(0, run.setup.cluster())
    while run.queue and run.cover.failure is None:
        run.try_actions(*run.queue.popleft())
    return run.cover


class _Run:
    def __init__(self, graph: Graph, core_class: type[Core]) -> None:
        self.graph = graph
        self.setup = ClusterSetup(graph.constants, core_class)
        self.cover = Cover(graph)
        self.queue: deque[tuple[StateId, Cluster]] = deque()
        self.unspecified: dict[StateId, set[object]] = {}
        self.nodes: dict[object, Node] = {}  # one representative per class of equivalent nodes
        self.results: dict[object, TrialResult] = {}  # the cache of trials

    def enqueue(self, s: StateId, cluster: Cluster) -> None:
        """Queue a cluster for exploration from state ``s``, unless ``s`` has an equal or ``MAX_VARIANTS`` clusters."""
        unspecified = tuple(map(_unspecified, cluster.nodes))
        known = self.unspecified.setdefault(s, set())
        if unspecified not in known and len(known) < MAX_VARIANTS:
            known.add(unspecified)
            self.cover.clusters.setdefault(s, []).append(cluster)
            self.queue.append((s, cluster))

    def try_actions(self, s: StateId, cluster: Cluster) -> None:
        """Try to make the cluster's Raft cores take each specification action that is enabled in state ``s``."""
        state = self.graph.state(s)
        tried: dict[tuple[int, str], str] = {}
        for action, t in self.graph.edges[s].items():
            if not action.server:
                self.cover.covered.add((s, action.name, t))
                messages = {sent: cluster.messages[sent] for sent in self.graph.state(t).messages}
                self.enqueue(t, Cluster(cluster.nodes, messages, cluster.unsent))
                continue
            edge = (s, action.name, t)
            reason = ""
            if action.name in SENDS and edge not in self.cover.covered:
                self.send_late(s, cluster, action, t)
            for attempt in attempts(self.graph.constants.features, state, cluster, action):
                key = (action.server, attempt[0])
                if key not in tried:
                    tried[key] = self.try_attempt(s, state, cluster, action, attempt)
                    if self.cover.failure is not None:
                        return
                reason = tried[key] if reason in ("", NOTHING) else reason
                if edge in self.cover.covered:
                    break
            if edge not in self.cover.covered:
                self.record_miss(s, state, cluster, action, reason or NO_ATTEMPT)

    def record_miss(self, s: StateId, state: State, cluster: Cluster, action: Action, instead: str) -> None:
        """Record what a Raft core did ``instead`` of an attempted action, and whether that is by design."""
        i = action.server
        if is_intended(MissedEdge(self.graph.constants, state.servers[i - 1], cluster.nodes[i - 1], action), instead):
            self.cover.instead.setdefault((s, action), instead)
        elif (s, action) not in self.cover.unintended:
            self.cover.unintended.add((s, action))
            self.cover.instead[s, action] = instead

    def send_late(self, s: StateId, cluster: Cluster, action: Action, t: StateId) -> None:
        """Cover the edge from ``s`` to ``t`` if it sends a message that the leader produced earlier but held back."""
        sent = self.new_message(s, t)
        if sent in cluster.unsent:
            self.cover.covered.add((s, action.name, t))
            unsent = {other: message for other, message in cluster.unsent.items() if other != sent}
            messages = {**cluster.messages, sent: cluster.unsent[sent]}
            self.enqueue(t, Cluster(cluster.nodes, messages, unsent))

    def try_attempt(self, s: StateId, state: State, cluster: Cluster, action: Action, attempt: Attempt) -> str:
        """Run one event sequence meant to trigger ``action``, and return a short description of what happened."""
        name = attempt[0]
        try:
            result = self.result(state, cluster, action, attempt)
            self.follow(s, cluster, action.server, result)
            if result.has_received and not result.path:
                self.cover_ignored_message(s, state, cluster, result, action)
        except (NotRefined, AssertionError, ArithmeticError, LookupError, TypeError, ValueError, RuntimeError) as error:
            problem = str(error) if isinstance(error, NotRefined) else f"{type(error).__name__}: {error}"
            self.cover.failure = Failure(tuple(self.graph.path(s)), action, name, problem)
            return ""
        return _describe(result)

    def result(self, state: State, cluster: Cluster, action: Action, attempt: Attempt) -> TrialResult:
        """Return the result of running an event sequence on one node; cached, since other nodes cannot affect it."""
        name, execute = attempt
        i = action.server
        node = cluster.nodes[action.server - 1]
        message = cluster.messages[action.arguments[0]] if action.name in ("Receive", "Disregard") else None  # type: ignore[index]
        key = (i, id(node), state.history.committed, name, message)
        if key not in self.results:
            trial = Trial(self.setup, state, node, i)
            execute(trial)
            self.cover.steps += 1
            after = trial.node
            signature = (i, trial.server, _unspecified(after), after.hidden, after.pending, after.incoming)
            self.results[key] = replace(trial.result(), node=self.nodes.setdefault(signature, after))
        return self.results[key]

    def _cover_path(self, s: StateId, result: TrialResult) -> list[StateId]:
        """Mark the transitions in ``result`` as covered, and return the states that they may end in."""
        reached = {s: None}
        for action in result.path:
            if action.name == "AppendEntries":
                action = action._replace(arguments=action.arguments[:3])
            following: dict[StateId, None] = dict(reached) if action.name in SENDS else {}
            for r in reached:
                t = self.graph.edges[r].get(action)
                if t is not None and (action.name not in SENDS or self.new_message(r, t) in result.sent):
                    self.cover.covered.add((r, action.name, t))
                    following[t] = None
            reached = following
        return list(reached)

    def follow(self, s: StateId, cluster: Cluster, i: Id, result: TrialResult) -> None:
        """Cover the transitions in ``result``, and queue a cluster for each state that they may end in."""
        reached = self._cover_path(s, result)
        nodes = _with(cluster.nodes, i, result.node)
        servers = _with(self.graph.state(s).servers, i, result.server)

        unsent = {}
        for sent, message in (*cluster.unsent.items(), *result.sent.items()):
            is_lost = result.crashed and message.source == i
            if isinstance(message, AppendEntries | InstallSnapshot) and not is_lost:
                unsent[sent] = message

        for t in reached:
            state = self.graph.state(t)
            if state.servers != servers:
                raise NotRefined(i, result.path, "in the graph this path leads elsewhere")
            messages = {sent: result.sent.get(sent) or cluster.messages[sent] for sent in state.messages}
            self.enqueue(t, Cluster(nodes, messages, {m: unsent[m] for m in unsent if m not in messages}))

    def cover_ignored_message(
        self, s: StateId, state: State, cluster: Cluster, result: TrialResult, action: Action
    ) -> None:
        """Mark a receive transition as covered if it changes no server and only removes the message in flight."""
        t = self.graph.edges[s][action]
        after = self.graph.state(t)
        if after.servers == state.servers and not result.sent:
            self.cover.covered.add((s, action.name, t))
            messages = {sent: cluster.messages[sent] for sent in after.messages}
            self.enqueue(t, Cluster(_with(cluster.nodes, action.server, result.node), messages, cluster.unsent))

    def new_message(self, s: StateId, t: StateId) -> Message:
        """Return the message that is in flight in ``t`` but not in ``s``.

        The graph lists only appends with the leader's full commit index; a lower one is allowed but is on no edge.
        """
        (sent,) = (Counter(self.graph.state(t).messages) - Counter(self.graph.state(s).messages)).elements()
        return sent


def _with[T](values: tuple[T, ...], i: Id, value: T) -> tuple[T, ...]:
    """Return the tuple with the element of server ``i`` replaced."""
    return (*values[: i - 1], value, *values[i:])


def _describe(result: TrialResult) -> str:
    done = next((action.name for action in result.path if action.name not in SENDS), "")
    if done:
        return f"{done} instead"
    if result.refusals:
        return f"refused: {result.refusals[0]}"
    return OTHER_ENTRIES if result.path else NOTHING


def _unspecified(node: Node) -> object:
    """Return the state that affects a core's next steps but is not in the specification."""
    core = node.core
    return (
        core.hears_leader,
        tuple(
            (peer, progress.next, progress.replicating, progress.may_send, progress.snapshot is not None)
            for peer, progress in sorted(core.progress.items())
        ),
    )
