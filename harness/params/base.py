"""Defines the parameters of a run, which are saved in ``params.json`` and loaded for a replay.

``Params`` has what every run has. Each kind of run adds its own fields in a subclass, and describes what it tests in a
``Subject``. The rest of the harness reads that record, and never asks for the subclass.

The fields stay flat, because a nested subject would need a translation in the constructor, in every copy and in the
file.
"""

import math
import shlex
from abc import abstractmethod
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated, Any, ClassVar, Literal, NamedTuple, Protocol, Self

import msgspec
from pydantic import BaseModel, ConfigDict, Field, PlainSerializer, PlainValidator, model_validator

from linearizability.models.transactions.levels import LEVELS, SEQUENTIAL, allows_stale_reads
from telegraft.harness.cluster.network.wire import Distance
from telegraft.harness.cluster.topology import Topology
from telegraft.harness.faults.chain import STEP
from telegraft.harness.faults.cluster_schedule import FAULT_S
from telegraft.harness.faults.families.action import CallAction, family_of
from telegraft.harness.faults.families.adapter_fault import AdapterFault
from telegraft.harness.faults.families.crash_images import CrashImages
from telegraft.harness.faults.families.start_errors import StartErrors
from telegraft.harness.faults.family import Family, FaultPlan, target_names
from telegraft.harness.faults.registry import FAMILIES
from telegraft.harness.faults.schedule_slots import fault_room_s
from telegraft.harness.params.defaults import DEFAULT_CLIENTS, MAX_CLIENTS, RUNS
from telegraft.harness.params.shape import Shape, ShapeRanges, format_parts
from telegraft.impl.cli.portable_paths import portable, working_directory
lazy from telegraft.harness.cluster.tracer.messages import CrashState


class Kind(NamedTuple):
    """Two classes by name, so that a test of another system imports nothing of the chat."""

    params: str  # a ``Params``
    system: str  # a ``SystemUnderTest``


KINDS = {
    "run": Kind("telegraft.harness.chat.params:ChatParams", "telegraft.harness.chat.clients:ChatUnderTest"),
    "day": Kind("telegraft.harness.chat.day.params:DayParams", "telegraft.harness.chat.day.clients:DayUnderTest"),
    "state-machine": Kind(
        "telegraft.harness.chat.params:PluginParams", "telegraft.harness.chat.plugin_clients:PluginUnderTest"
    ),
    "system": Kind(
        "telegraft.harness.systems.params:SystemParams", "telegraft.harness.run.adapter.nodes:AdapterUnderTest"
    ),
}
"""By the ``kind`` in params.json."""

DEFAULT_FAULTS = tuple(name for name, family in FAMILIES.items() if family.by_default)
"""The default fault families of a run with Telegraft's own workloads."""

OPTIONAL_FAULTS = tuple(name for name in FAMILIES if name not in DEFAULT_FAULTS)
"""Opt-in families: some programs do not support clock steps, and a short run has room for few faults."""

ALL_FAULTS = "all"
"""In ``--faults``: every family that the system under test has by default."""

RESERVED_FAULT_NAMES = (*FAMILIES, ALL_FAULTS, "none", STEP)
"""No action may have these names."""

MIN_DURATION_S = 2.0
"""Shorter runs end before the first fault does."""

MAX_DURATION_S = 3600.0
"""An hour of history is about what fits in memory when it is checked."""

MAX_NODES = 9
"""Links grow with the square of the nodes: nine nodes are 72 peer links, each with its own listener."""

SYSTEM_FILES = (".py", ".toml")
"""The endings with which ``--system`` is a path: an adapter, and the description of a service."""

DEFAULT_NODES = 3
DEFAULT_CHATS = 4  # for the help of ``harness run``, which must not import the chat
DEFAULT_RATE = 25.0


OPERATION_TIMEOUT_S = 2.5
MAX_OPERATION_TIMEOUT_S = 60.0

MIN_FAULT_S = 0.01
"""The shortest ``--fault-duration``."""

StoredPlan = Annotated[
    FaultPlan,
    PlainValidator(lambda value: msgspec.convert(value, FaultPlan)),
    PlainSerializer(lambda plan: msgspec.to_builtins(plan)),
]


class WorkloadLimits(Protocol):
    """What a workload tells the campaigns that draw its load and its shape."""

    max_clients: int

    def shape_ranges(self) -> ShapeRanges: ...


class OptionFinder(Protocol):
    """Finds the files that the options of a saved run name."""

    def option(self, name: str, value: str) -> str:
        """Return the value with its absolute paths in this checkout."""
        ...


class Checker(BaseModel):
    """The arguments of ``telegraft check`` for a run's history."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    model: str
    partition_by: str = ""
    options: dict[str, str] = Field(default_factory=dict)


@dataclass(frozen=True, kw_only=True)
class Subject:
    """What a run tests. The fields with defaults are features that a subject may lack."""

    system: str  # a name in ``telegraft.harness.systems.registry``, or the path of an adapter
    checker: Checker
    operations: tuple[str, ...]  # each must succeed; empty if the run's findings name them
    default_faults: tuple[str, ...]  # the families that ``--faults all`` selects
    fault_s: tuple[float, float]  # the shortest and the longest fault that takes nodes out of the quorum
    has_leader: bool
    has_adapter: bool  # it may be wrong itself, so it gets a smoke test, and a failed restart needs a control
    has_targeted_faults: bool  # schedules aim kills, chain faults, isolate a follower and kill all nodes
    min_leader_change_s: float = 0.0  # a shorter run need not see the leader change
    has_load: bool = False  # the workload is the ``load`` of a TOML file
    operation_weight: int = 1  # as how many operations each counts; see ``Params.needed``
    user_file: str = ""  # the path of the user's adapter or plug-in
    options: Mapping[str, str] = field(default_factory=dict)  # of the adapter
    own_faults: tuple[AdapterFault, ...] = ()
    tiers: Mapping[str, int] = field(default_factory=dict)  # the size of each, behind the nodes that clients reach
    bug: str = ""  # the injected bug
    node_options: Sequence[str] = ()  # of ``harness run``, for the nodes' settings
    loads: Sequence[tuple[int, float]] = ()  # the clients and rates that a campaign draws, if not the usual ones
    load_ranges: Mapping[str, Sequence[int]] = field(default_factory=dict)  # what it draws for the subclass's fields
    distances: Sequence[Distance] = ()  # what it draws for the links, if they can have a distance


def check_targets(targets: Iterable[str], topology: Topology) -> None:
    """Raise ``ValueError`` for a target that the system does not have."""
    known = target_names(topology)
    if unknown := [target for target in targets if target not in known]:
        raise ValueError(f"invalid target {unknown[0]!r}; expected any of {', '.join(known)}")


def check_families(names: Iterable[str], known: Collection[str]) -> None:
    if unknown := [name for name in names if name not in known]:
        raise ValueError(f"unknown fault family {unknown[0]!r}; expected one of {', '.join(known)}")


class Params(BaseModel):
    """The parameters of a run. Durations are in seconds, rates in operations per second per client."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    kind: ClassVar[str]
    """The ``kind`` in params.json."""

    name: str = Field(default="demo", pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]*$", max_length=64)
    seed: int = Field(ge=0)
    duration_s: float = Field(default=30.0, ge=MIN_DURATION_S, le=MAX_DURATION_S)
    nodes: int = Field(default=DEFAULT_NODES, ge=1, le=MAX_NODES)
    clients: int = Field(default=DEFAULT_CLIENTS, ge=1, le=MAX_CLIENTS)
    rate_per_client: float = Field(default=DEFAULT_RATE, gt=0, le=1000)
    shape: Shape = Shape()
    in_campaign: bool = False
    faults: tuple[str, ...]
    named_faults: tuple[str, ...] = ()  # those that --faults spelled out; see ``required_faults``
    lose_unsynced: bool = False  # a killed node loses the writes that it has not synced
    unsynced_loss: Literal["all", "random"] = "all"  # which of those writes it loses
    file_system: Literal["posix", "ext4"] = "posix"  # whose guarantees a power loss respects
    first_start: Literal["last-loss", "kept", "ordinary"] = "last-loss"  # only a replay can have the others
    targets: tuple[str, ...] = ()  # of ``target_names``; empty lets each family choose
    fault_duration_s: tuple[float, float] | None = None  # the shortest and the longest fault of every family
    fault_ports: tuple[str, ...] = ()  # the adapter's ports that link faults affect; empty for all
    schedule: tuple[StoredPlan, ...] | None = None  # replaces the generated schedule; see ``with_schedule``
    trace: bool = False  # nodes record their steps in traces/ of the run folder
    operation_timeout_s: float = Field(default=OPERATION_TIMEOUT_S, gt=0, le=MAX_OPERATION_TIMEOUT_S)
    check_deadline_s: float = Field(default=60.0, gt=0, le=3600)
    fail_fast: bool = Field(default=False, exclude=True)  # a replay must reach a later violation too
    workdir: Path = Field(default_factory=working_directory, exclude=True, repr=False)  # the command's, not a worker's

    @property
    @abstractmethod
    def subject(self) -> Subject: ...

    @abstractmethod
    def workload(self) -> WorkloadLimits | None:
        """Return the generic workload, or None if the subject has clients of its own."""

    @model_validator(mode="after")
    def _consistent(self) -> Self:
        scheduled = (plan.family for plan in self.schedule or ())
        check_families([*self.faults, *self.named_faults, *scheduled], self.families)
        check_targets(self.targets, self.topology)
        shortest_s, longest_s = self.fault_duration_s or FAULT_S
        if not MIN_FAULT_S <= shortest_s <= longest_s <= MAX_DURATION_S:
            expected = f"A..B with {MIN_FAULT_S} <= A <= B <= {MAX_DURATION_S:g}"
            raise ValueError(f"invalid fault duration {shortest_s:g}..{longest_s:g}; expected {expected}")
        if self.fault_duration_s and shortest_s > (room_s := fault_room_s(self.duration_s)):
            raise ValueError(
                f"this run has room for a --fault-duration of at most {room_s:g} s; use a longer --duration"
            )
        return self

    def changed(self, **changes: Any) -> Self:
        """Return the parameters of a similar run. Unlike ``model_copy``, this validates them."""
        return type(self)(**dict(self) | changes)

    def with_schedule(self, plans: Iterable[FaultPlan]) -> Self:
        """Return the parameters of a run that injects exactly these faults, and requires each of their families.

        Crash images have no place in a schedule, so they stay selected.
        """
        schedule = tuple(plans)
        wanted = {*(plan.family for plan in schedule), *self.image_faults}
        names = tuple(name for name in self.families if name in wanted)
        return self.changed(schedule=schedule, faults=names, named_faults=names)

    def with_seed(self, seed: int, *, draws_all: bool = False) -> Self:
        """Return the parameters of the same run with this seed. ``draws_all`` also draws what only campaigns vary."""
        return self.changed(seed=seed)

    def with_local_code(self, file: str, finder: OptionFinder) -> Self:
        """Return a saved run's parameters for this checkout, in which the user's file is ``file``."""
        return self

    def saved(self) -> dict[str, Any]:
        """Return the fields for params.json, with paths that hold in another checkout."""
        return {"kind": self.kind, **self.model_dump(mode="json")}

    # --- the subject ---

    @property
    def system_name(self) -> str:
        return self.subject.system

    @property
    def user_file(self) -> str:
        return self.subject.user_file

    @property
    def topology(self) -> Topology:
        return Topology(self.nodes, self.subject.tiers)

    @property
    def kinds(self) -> tuple[str, ...]:
        return self.subject.operations

    @property
    def model_name(self) -> str:
        return self.subject.checker.model

    @property
    def partition_by(self) -> str:
        return self.subject.checker.partition_by

    @property
    def check_options(self) -> dict[str, str]:
        return self.subject.checker.options

    @property
    def allows_stale_reads(self) -> bool:
        """Whether the history is checked at a level that takes a lost write for a late one, except in a final read."""
        level = self.check_options.get("level")
        return level is not None and allows_stale_reads(LEVELS.get(level, SEQUENTIAL))

    # --- the faults ---

    @property
    def families(self) -> Mapping[str, Family]:
        """The fault families that the run can name."""
        return FAMILIES | {fault.name: family_of(fault) for fault in self.subject.own_faults}

    def obstacle_to(self, family: Family) -> str:
        """Return why faults of this family cannot affect these nodes, or ""."""
        topology = self.topology
        nodes = max(map(len, topology.members.values())) if family.exclusive else topology.size
        if family.requires == "load" and not self.subject.has_load:
            return "needs a `load`"
        if family.requires == "images" and not self.subject.has_adapter:
            return "needs --system"
        if family.requires == "images" and topology.tiers:
            return "cannot test tiers"
        if isinstance(family, StartErrors) and nodes > 1:
            return "needs --nodes 1"
        return f"needs {family.min_nodes} nodes" if nodes < family.min_nodes else ""

    @property
    def default_faults(self) -> tuple[str, ...]:
        return self.subject.default_faults

    @property
    def actions(self) -> tuple[str, ...]:
        """The run's actions: the selected ones, and with ``crash-images`` all that have only ``run``."""
        has_images = CrashImages.name in self.image_faults
        return tuple(
            name
            for name, family in self.families.items()
            if family.is_action and (name in self.faults or (has_images and isinstance(family, CallAction)))
        )

    @property
    def required_faults(self) -> tuple[str, ...]:
        """The fault types that must take effect for a valid verdict: those requested by name, not through ``all``."""
        default = self.default_faults
        implied = default if set(self.faults).issuperset(default) else ()
        return tuple(name for name in self.faults if name in self.named_faults or name not in implied)

    @property
    def kills_nodes(self) -> bool:
        """Whether one of the selected fault families kills nodes."""
        return any(self.families[name].kills for name in self.faults)

    @property
    def has_power_faults(self) -> bool:
        """Whether the built-in family ``power-loss`` is selected."""
        return any(self.families[name].requires == "power" for name in self.faults)

    @property
    def loses_power(self) -> bool:
        """Whether some faults discard unsynced writes."""
        return self.lose_unsynced or self.has_power_faults

    @property
    def doubles_requests(self) -> bool:
        """Whether the built-in family ``double-request`` is selected."""
        return any(self.families[name].requires == "load" for name in self.faults)

    @property
    def image_faults(self) -> tuple[str, ...]:
        """Those of the built-in families ``crash-images`` and ``start-errors`` that are selected."""
        return tuple(name for name in self.faults if self.families[name].requires == "images")

    @property
    def crash_states(self) -> tuple[CrashState, ...]:
        """The states of which ``image_faults`` take images."""
        if not self.image_faults:
            return ()
        if not self.lose_unsynced:
            return ("kill",)
        on_ext4: tuple[CrashState, ...] = ("kill", "ext4", "ext4-later", "reordered")
        return on_ext4 if self.file_system == "ext4" else (*on_ext4, "posix")

    @property
    def quorum_fault_s(self) -> tuple[float, float]:
        return self.subject.fault_s

    @property
    def aims_kills(self) -> bool:
        """Whether kills are aimed at syncs and renames even in a run without power loss."""
        return self.subject.has_targeted_faults

    @property
    def paces_faults(self) -> bool:
        """Whether the drawn faults on the quorum begin and end at events. Tiers and crash images have other waits."""
        return self.subject.has_targeted_faults and not self.subject.tiers and not self.image_faults

    @property
    def chains_faults(self) -> bool:
        """Whether some kills of a drawn schedule begin a chain of faults."""
        # A chain chooses its own victims and durations, and leaves all disks intact.
        is_constrained = bool(self.targets or self.fault_duration_s or self.lose_unsynced)
        return self.subject.has_targeted_faults and self.nodes > 2 and not is_constrained and not self.subject.tiers

    @property
    def isolates_follower(self) -> bool:
        """Whether the schedule should isolate a follower, which exposes stale reads. Power losses need that slot."""
        return self.subject.has_targeted_faults and self.nodes > 2 and not self.loses_power

    @property
    def kills_all_nodes(self) -> bool:
        """Whether the schedule should kill all nodes at once, which exposes lost writes."""
        return self.subject.has_targeted_faults and self.nodes > 1

    @property
    def expects_leader_changes(self) -> bool:
        """Whether the run must see a change of leader when faults are injected into the current leader."""
        subject = self.subject
        return subject.has_leader and self.nodes > 1 and self.duration_s >= subject.min_leader_change_s

    # --- the workload ---

    @property
    def has_jobs(self) -> bool:
        """Whether the system has tiers, and the adds of a built-in workload may take effect after their replies."""
        return False

    @property
    def paces_adds(self) -> bool:
        """Whether the clients slow down while the workers lag; see ``telegraft.harness.workloads.job_flow``."""
        return False

    @property
    def planned_s(self) -> float | None:
        """The workload's duration in seconds, or None if the run follows a scripted scenario."""
        return self.duration_s

    @property
    def planned_operations(self) -> float:
        """How many operations the clients issue if the system keeps up."""
        return self.clients * self.rate_per_client * self.shape.mean_rate_factor * self.duration_s

    @property
    def distance(self) -> Distance | None:
        """The distance between the nodes, or None if their links have neither a delay nor a bandwidth."""
        distance = Distance(self.shape.round_trip_ms or 0, self.shape.bandwidth_mbit or 0)
        return distance if any(distance) else None

    @property
    def shape_record(self) -> dict[str, float]:
        """The load and the shape, as verdicts show them. Empty if no part of the shape was given or drawn."""
        if not self.shape.parts:
            return {}
        return {"clients": self.clients, "rate": self.rate_per_client, **self._own_load, **self.shape.parts}

    @property
    def _own_load(self) -> dict[str, int]:
        return {name: getattr(self, name) for name in self.subject.load_ranges}

    def needed(self, operations: int) -> int:
        """Return how many of the workload's operations meet a minimum that is meant for single requests."""
        return math.ceil(operations / self.subject.operation_weight)

    @property
    def may_be_short(self) -> bool:
        """Whether the run can be valid with few operations."""
        return self.subject.has_adapter and not self.faults and self.schedule is None

    @property
    def is_smoke_test(self) -> bool:
        """Whether the run only tries an adapter, and reports whether that works."""
        is_search = self.in_campaign or bool(self.shape.parts)
        return self.may_be_short and not is_search

    # --- the command line ---

    def replay_command(self, out: Path) -> str:
        """Return the shell command that repeats this run with the same schedule, unless that was supplied."""
        options = self.command_options(self.drawing_options(), out)
        return shlex.join(["telegraft", "harness", "run", "--name", self.name, "--seed", str(self.seed), *options])

    def drawing_options(self) -> list[str]:
        """Return the options from which the schedule is drawn."""
        faults = self.faults if self.required_faults == self.faults else (ALL_FAULTS, *self.required_faults)
        parts = ["--faults", ",".join(faults) or "none"]
        if self.targets:
            parts += ["--targets", ",".join(self.targets)]
        if self.fault_duration_s:
            parts += ["--fault-duration", "{:g}..{:g}".format(*self.fault_duration_s)]
        return parts

    def effect_options(self) -> list[str]:
        """Return the options that say what the faults do."""
        parts = []
        if self.fault_ports:
            parts += ["--fault-ports", ",".join(self.fault_ports)]
        if self.lose_unsynced and (self.unsynced_loss == "all" or self.has_power_faults):
            parts += ["--lose-unsynced"]
        if self.loses_power and self.unsynced_loss != "all":
            parts += ["--unsynced-loss", self.unsynced_loss]
        if self.loses_power and self.file_system != "posix":
            parts += ["--file-system", self.file_system]
        return parts

    def command_options(self, faults: Sequence[str], out: Path) -> list[str]:
        """Return this run's options other than its name and seed. ``faults`` are those that select the schedule."""
        parts = ["--duration", f"{self.duration_s:g}"]
        if self.nodes != DEFAULT_NODES or self.image_faults:  # those have another default
            parts += ["--nodes", str(self.nodes)]
        parts += ["--clients", str(self.clients)]
        for name, value in self._own_load.items():
            parts += [f"--{name}", str(value)]
        if not self.paces_adds:
            parts += ["--rate", f"{self.rate_per_client:g}"]
        parts += faults
        if self.shape.parts:
            parts += ["--shape", format_parts(self.shape.parts, ",")]
        parts += self.effect_options()
        if self.trace:
            parts += ["--trace"]
        return [*parts, *self.subject.node_options, *self._out_option(out)]

    def _out_option(self, out: Path) -> list[str]:
        return [] if out == RUNS else ["--out", portable(out, self.workdir)]
