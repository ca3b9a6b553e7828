"""Defines fault plans and the base classes of fault families. A family is a type of fault, such as kill or partition.

Plans are generated before the run, so a plan holds every random choice: kind, start, duration, number of victims and an
order of the nodes. The leader is not yet known then, so a plan aims at a role: ``leader`` moves the current leader to
the front of the order, ``follower`` moves it to the end, and ``anyone`` keeps the order. ``previous`` puts the victims
of the fault before it first. When the plan is due, ``Family.prepare`` takes the first ``count`` nodes and returns a
``Fault`` that can be started and healed.
In a system with tiers, most plans order only the nodes of one tier.

To add a family, subclass ``NodeFamily`` or ``LinkFamily`` in a new module and list it in
``telegraft.harness.faults.registry``.
"""

import random
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Hashable, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from typing import Any, ClassVar, Literal, Protocol, TypeAlias, get_args

import msgspec

from telegraft.harness.cluster.fault_interface import FaultableCluster
from telegraft.harness.cluster.topology import ALL_TIERS, NO_TIERS, Topology, list_nodes
from telegraft.harness.cluster.tracer.crash_points import Count, CrashPoint
from telegraft.harness.faults.action_log import ActionLog
from telegraft.harness.faults.ledger import Entry
from telegraft.harness.randomness import substream

Aim: TypeAlias = Literal["leader", "follower", "anyone", "previous"]

Beginning: TypeAlias = Literal["", "when-serving", "during-previous", "on-return"]
"""When a fault begins: by default, at its time; once every member serves after the fault before it; during that fault,
but no later than the election that it causes; or as soon as its victims are back."""

TargetName: TypeAlias = Literal["leader", "follower", "minority", "majority", "all"]

TARGETS: tuple[str, ...] = get_args(TargetName)
"""The choices of ``--targets`` that every system has."""

ChainFault: TypeAlias = Literal["kill", "pause", "partition"]

Callers: TypeAlias = Literal["one", "all"] | tuple[int, ...]
"""The nodes whose calls to another tier a fault affects, or how many of a tier's nodes the run is to choose."""

PLAIN_KILL = "kill -9"
POWER_LOSS = "power loss"


class FaultMissed(Exception):
    """A fault did not take effect. The message says why."""


class Chain(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What follows the kill of one node; see ``telegraft.harness.faults.chain``."""

    source: ChainFault = "kill"  # what happens to the peer from which the node was copying
    after_bytes: Count = 2048  # the node is killed again once one peer has sent it this much more than any other
    bare_majority: bool = False  # until then, the peers that a majority can spare get the fault of ``source``
    crash: CrashPoint | None = None  # makes that kill wait for a sync or a rename


class FaultPlan(msgspec.Struct, frozen=True, omit_defaults=True):
    """One fault of a schedule. Times in milliseconds from the start of the workload."""

    index: int
    start_ms: int
    duration_ms: int
    family: str
    kind: str  # one of the family's kinds
    aim: Aim
    count: int  # how many nodes it hits
    order: tuple[int, ...]  # all node ids of ``tier``, in order of preference as victims
    reset: bool  # whether connections it held are reset when it heals, instead of resuming
    seed: int | None = None  # of the choices that can be made only during the run; a saved plan may have none
    strength_offset: int = 0  # see ``select``
    crashes: tuple[CrashPoint, ...] = ()  # see ``telegraft.harness.faults.families.kill``
    chain: Chain | None = None
    tier: str = ALL_TIERS
    callers: Callers = ()  # see ``telegraft.harness.faults.tier_links``
    awaits_workers: bool = False  # see ``telegraft.harness.faults.worker_readiness``
    begins: Beginning = ""
    missed_updates: int = 0  # lets a paced fault end once it has had its effect; see ``effects``

    @property
    def is_paced(self) -> bool:
        """Whether it begins at an event; see ``telegraft.harness.faults.sequence``."""
        return bool(self.begins)

    @property
    def is_aimed(self) -> bool:
        """Whether it waits for a sync or a rename, which only a tracer sees."""
        return bool(self.crashes or (self.chain and self.chain.crash))

    @property
    def end_ms(self) -> int:
        return self.start_ms + self.duration_ms

    def fits(self, topology: Topology) -> bool:
        """Return whether the plan was made for these nodes."""
        return tuple(sorted(self.order)) == topology.nodes_of(self.tier)

    def select(self, strengths: Sequence[int]) -> int:
        """Return this fault's intensity, such as a delay, from ``strengths``, which successive faults use in turn."""
        return strengths[(self.strength_offset + self.index) % len(strengths)]

    def rng(self) -> random.Random:
        """Return a generator for choices such as the byte to damage. Moving the fault in time does not change them."""
        if self.seed is None:
            return random.Random(f"{self.index} {self.start_ms}")
        return substream(self.seed, "fault", self.index)


async def _no_adapter(method: str, node: int, poll: bool) -> Any:
    raise FaultMissed("the run has no adapter")


async def assume_success() -> bool:
    return True


class Jobs(Protocol):
    """The acknowledged adds of an eventual model that no read has shown yet."""

    waiting: int
    worked_s: float
    """The latest time on trio's clock after which a job is known to have been finished."""

    def watching(self) -> AbstractContextManager[None]:
        """Make the clients look for the jobs often."""

    def draining(self) -> AbstractContextManager[None]:
        """Make them stop adding too."""


class Copier(Protocol):
    """Sends some requests of a ``load`` twice. ``holder`` identifies a fault."""

    @property
    def is_idle(self) -> bool:
        """Whether no copy is open, apart from those of a fault that goes on."""

    def begin(self, holder: Hashable, rng: random.Random, delay_s: float) -> None:
        """Copy requests until ``end``. ``delay_s`` applies to each direction of the links to the tiers."""

    def end(self, holder: Hashable) -> None: ...

    def has_sent(self, holder: Hashable) -> bool:
        """Return whether a copy was sent since ``begin``."""

    def needs_time(self, holder: Hashable) -> bool:
        """Return whether a route that should come again still lacks copies."""

    def obstacle(self) -> str:
        """Say why nothing was copied."""


@dataclass(frozen=True)
class Target:
    """The cluster into which faults are injected. ``leader`` returns the node last seen to lead, or None."""

    cluster: FaultableCluster
    leader: Callable[[], int | None]
    ports: tuple[str, ...] = ()  # those that link faults affect; empty for all
    call_adapter: Callable[[str, int, bool], Awaitable[Any]] = _no_adapter
    """Calls the named method of the adapter for a node; with True, until it returns true. Raises ``FaultMissed``."""
    topology: Topology = NO_TIERS
    jobs: Jobs | None = None
    copier: Copier | None = None
    hurrying: Callable[[], AbstractContextManager[None]] = nullcontext
    """Makes the clients send updates without pauses."""
    resting: Callable[[], AbstractContextManager[None]] = nullcontext
    """Makes them begin no operation."""
    wait_until_healthy: Callable[[], Awaitable[bool]] = assume_success
    """Returns whether the cluster has become healthy in time."""
    wait_until_equal: Callable[[], Awaitable[bool]] = assume_success
    """The same for equal digests, if the members have any."""
    shows_everything: Callable[[], Awaitable[bool]] = assume_success
    """Returns whether the reads through each node, and a file's ``check``, find nothing amiss. Clients must rest."""
    has_reached: Callable[[Entry], bool] = lambda fault: True
    """Returns whether a kill or a pause has reached the servers of its victims, as far as is known."""
    patience_s: float = 0.0
    """The time limit of those waits, and of each call of the adapter."""
    actions: ActionLog = field(default_factory=ActionLog)


@dataclass(frozen=True)
class Fault:
    """A fault that is ready to start: the affected nodes, a description, and functions that start and heal it."""

    nodes: tuple[int, ...]
    description: str  # human-readable effect
    start: Callable[[], Awaitable[str | None]]
    heal: Callable[[], Awaitable[None]]


@dataclass(frozen=True)
class Draw:
    """The random choices for one fault: its variant, targeted role, node count, and whether connections are reset."""

    kind: str
    aim: Aim
    count: int
    reset: bool = False
    tier: str = ALL_TIERS
    callers: Callers = ()


def target_names(topology: Topology) -> tuple[str, ...]:
    """Return the choices of ``--targets`` for a system."""
    return (*TARGETS, *topology.members) if topology.tiers else TARGETS


def victims(plan: FaultPlan, target: Target) -> tuple[int, ...]:
    """Return the nodes to disrupt: the first ``plan.count`` of ``plan.order``, moving the leader per ``plan.aim``."""
    leader = target.leader() if plan.aim in ("leader", "follower") else None
    if leader is None or leader not in plan.order:
        return plan.order[: plan.count]
    others = tuple(node for node in plan.order if node != leader)
    return ((leader, *others) if plan.aim == "leader" else (*others, leader))[: plan.count]


def lacking_data(plan: FaultPlan, target: Target) -> list[int]:
    """Return those nodes of ``plan.order`` whose files are damaged, or were removed and may not be back."""
    nodes = target.cluster.nodes
    return [number for number in plan.order if nodes[number].may_exit or number in target.actions.without_copy]


def within_minority(planned: tuple[int, ...], plan: FaultPlan, target: Target) -> tuple[int, ...]:
    """Return victims whose data may be destroyed. Nodes that lack data replace those that would exceed a minority."""
    allowed = [*dict.fromkeys((*lacking_data(plan, target), *planned))][: (len(plan.order) - 1) // 2]
    return tuple(sorted(allowed, key=lambda number: number not in planned)[: plan.count])


def format_nodes(nodes: tuple[int, ...], target: Target) -> str:
    """Format nodes as ``node 2 (leader)`` or ``nodes 1 and 3``."""
    return list_nodes(nodes, target.topology.names, target.leader())


def describe_kill(target: Target) -> str:
    """Return what a kill is in this run: a power loss if the nodes lose their unsynced writes."""
    return POWER_LOSS if any(node.loses_unsynced for node in target.cluster.nodes.values()) else PLAIN_KILL


@dataclass(frozen=True)
class Track:
    """A timeline with one fault per time window, parallel to other timelines. Fault types that share it take turns."""

    name: str  # selects the random stream
    window_s: float
    fault_s: tuple[float, float]  # the shortest and the longest fault


class Family(ABC):
    """Base class of fault families. A family is one type of fault, such as killing nodes or partitioning them."""

    name: str
    by_default: ClassVar[bool] = False
    """Whether ``--faults all`` includes the family. Adding a default family changes the schedule of every seed."""
    track: Track | None = None
    """When its faults occur. None: they take nodes out of the quorum, and share a track with all faults that do."""
    requires: ClassVar[Literal["", "disk", "delayed-syncs", "failed-syncs", "clock", "power", "images", "load"]] = ""
    """``disk``: a system with ``Capabilities.disk_faults``. ``load``: a TOML file with that key; such a family affects
    all top-level nodes. The others: nodes that are started for such faults."""
    min_nodes: ClassVar[int] = 1
    """The smallest cluster in which the family has an effect. A single node has no peer links."""
    exclusive: bool = False
    """Whether its faults must not overlap other faults that take nodes out of the quorum, or hit a majority."""
    kills: bool = False
    """Whether its faults kill nodes, which ``--lose-unsynced`` turns into a power loss."""
    pauses: ClassVar[bool] = False
    """Whether its faults pause nodes."""
    is_between_nodes: ClassVar[bool] = False
    """Whether its faults disturb what nodes send to each other."""
    is_action: ClassVar[bool] = False
    """Whether it is an administrator's command. ``telegraft.harness.faults.action_schedule`` places those."""
    variants: ClassVar[tuple[str, ...]] = ()
    """The values of ``FaultPlan.kind``, if the kind selects what the fault does."""
    longest_extension_s: ClassVar[float] = 0.0
    """The time limit of ``extend``."""

    @property
    def removes_nodes(self) -> bool:
        """Whether faults of this type keep nodes from taking part in a quorum. At most two such faults overlap."""
        return self.track is None

    @property
    def default_kind(self) -> str:
        """The kind of a fault for which a schedule file gives none."""
        return next(iter(self.variants), "some")

    def has_kind(self, kind: str) -> bool:
        """Return whether a plan of this family may have this ``kind``."""
        return not self.variants or kind in self.variants

    def holder(self, plan: FaultPlan) -> Hashable:
        """Return the key that identifies this fault to links and disks, so that overlapping faults heal separately."""
        return self.name, plan.index

    @abstractmethod
    def draw(self, rng: random.Random, nodes: int) -> Draw:
        """Randomly choose a fault's kind, target role and number of victims, for a cluster of ``nodes`` nodes."""

    def on_leader(self) -> Draw:
        """Return the parameters of a fault of this type that disables or isolates only the leader."""
        return Draw("one", "leader", 1)

    def aimed(self, kind: str, target: str, nodes: int) -> Draw:
        """Return the parameters of a fault of this kind on ``target``, one of ``TARGETS``."""
        aims: dict[str, Aim] = {"leader": "leader", "follower": "follower", "all": "leader"}
        size = "one" if target in ("leader", "follower") else target
        if self.exclusive and size != "one":
            size = "minority"
        return Draw(kind if self.variants else size, aims.get(target, "anyone"), group_sizes(nodes)[size])

    @abstractmethod
    def describe(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        """Return a short description of what the planned fault does to the affected nodes."""

    @abstractmethod
    async def start(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str | None:
        """Start the planned fault at these nodes, and optionally return a note on what it did.

        May raise ``FaultMissed``.
        """

    @abstractmethod
    async def heal(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        """Undo all effects of ``start``, even if it was interrupted. May raise ``NodeFailed``."""

    def longest_start_s(self, plan: FaultPlan) -> float:
        """Return the time limit of ``start`` if the nodes set its pace, or else 0. The schedule stops meanwhile."""
        return 0.0

    async def wait_for_moment(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> str:
        """Wait for the first of the plan's ``crashes``, and describe it. ``start`` must follow."""
        return ""

    async def repeat(self, plan: FaultPlan, hit: tuple[int, ...], target: Target, time_scale: float) -> str:
        """Execute the rest of the plan's ``crashes`` at the end of the fault, and return a note on them."""
        return ""

    async def extend(self, plan: FaultPlan, target: Target) -> None:  # noqa: B027
        """Keep the fault active after its planned end, until it has had enough effect. The schedule stops meanwhile."""

    async def confirm(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:  # noqa: B027
        """Raise ``FaultMissed`` if the fault has started but has had no effect. Called just before ``heal``."""

    def choose(self, plan: FaultPlan, target: Target) -> tuple[int, ...]:
        """Return the nodes that the planned fault affects."""
        return victims(plan, target)

    def prepare(self, plan: FaultPlan, target: Target) -> Fault:
        """Choose the nodes that the planned fault affects, and return the ``Fault`` without starting it."""
        hit = self.choose(plan, target)
        return Fault(
            hit,
            self.describe(plan, hit, target),
            partial(self.start, plan, hit, target),
            partial(self.heal, plan, hit, target),
        )


class NodeFamily(Family):
    """Base class of faults that affect a subset of the nodes."""

    kinds: ClassVar[tuple[str, ...]] = ("one", "minority")  # kinds of victim sets; see ``draw_size``
    leader_share: ClassVar[float] = 0.5  # probability that a random draw aims at the leader

    def draw(self, rng: random.Random, nodes: int) -> Draw:
        kind, count = draw_size(rng, nodes, self.kinds)
        return Draw(kind, "leader" if rng.random() < self.leader_share else "anyone", count)


class LinkFamily(Family):
    """Base class of faults that cut links. On healing, blocked connections resume or are reset, as planned."""

    async def confirm(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        # The members of a cluster talk all the time, but many nodes of an application never call each other.
        if target.topology.tiers and not target.cluster.links.has_blocked(self.holder(plan)):
            raise FaultMissed("its links had no traffic while it lasted")

    async def heal(self, plan: FaultPlan, hit: tuple[int, ...], target: Target) -> None:
        target.cluster.links.heal(self.holder(plan), reset=plan.reset)


def require_traffic(target: Target, *, clients: bool = False) -> None:
    """Raise ``FaultMissed`` if link faults are limited to ports that no node, or with ``clients`` no client, uses."""
    if target.ports and not target.cluster.links.has_carried(target.ports, clients=clients):
        raise FaultMissed(f"no {'client' if clients else 'node'} has used the ports {', '.join(target.ports)}")


def draw_size(rng: random.Random, nodes: int, kinds: tuple[str, ...]) -> tuple[str, int]:
    """Randomly pick a group size from ``kinds``, such as ``minority`` or ``all``; return its name and node count."""
    kind = rng.choice(kinds)
    sizes = group_sizes(nodes) | {"some": rng.randint(1, max(1, nodes - 1))}
    return kind, sizes[kind]


def group_sizes(nodes: int) -> dict[str, int]:
    """Return the number of nodes in each named group, for a cluster of ``nodes`` nodes."""
    return {"one": 1, "minority": max(1, (nodes - 1) // 2), "majority": nodes // 2 + 1, "all": nodes}
