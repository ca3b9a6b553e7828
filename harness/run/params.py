"""Defines the parameters of a run, which are saved in ``params.json`` and loaded for a replay."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any, ClassVar, Literal, Self

import msgspec
from pydantic import BaseModel, ConfigDict, Field, PlainSerializer, PlainValidator, model_validator

from harness.cluster.network.wire import Distance
from harness.faults.adapter_fault import AdapterFamily, AdapterFault
from harness.faults.family import TARGETS, Family, FaultPlan
from harness.faults.registry import FAMILIES
from harness.faults.schedule import FAULT_S, fault_room_s
from harness.shape import Shape, format_parts
from impl.cli.portable_paths import portable, working_directory

DEFAULT_FAULTS = tuple(name for name, family in FAMILIES.items() if family.by_default)
"""The default fault families of a run with Telegraft's own workloads."""

SYSTEM_FAULTS = tuple(name for name in DEFAULT_FAULTS if not FAMILIES[name].requires)
"""The default fault families with ``--system``: those that work with any program."""

OPTIONAL_FAULTS = tuple(name for name in FAMILIES if name not in DEFAULT_FAULTS)
"""Opt-in families: some programs do not support clock steps, and a short run has room for few faults."""

ALL_FAULTS = "all"
"""In ``--faults``: every family that the system under test has by default."""

RUNS = Path("runs")
"""The default of ``--out``."""

MIN_DURATION_S = 2.0
"""Shorter runs end before the first fault does."""

MAX_DURATION_S = 3600.0
"""An hour of history is about what fits in memory when it is checked."""

MAX_NODES = 9
"""Links grow with the square of the nodes: nine nodes are 72 peer links, each with its own listener."""

SYSTEM_FILES = (".py", ".toml")
"""The endings with which ``--system`` is a path: an adapter, and the description of a service."""

DEFAULT_CLIENTS = 8
DEFAULT_CHATS = 4
DEFAULT_RATE = 25.0

MAX_CLIENTS = 64
"""Each client keeps a connection per node; more clients would starve the nodes on one machine."""


MIN_LEADER_CHANGE_S = 20.0
"""Minimum duration at which a chat run has enough faults on the leader to require a leader change. Other systems need
one in every run, as the only evidence that their faults last long enough."""

OPERATION_TIMEOUT_S = 2.5
MAX_OPERATION_TIMEOUT_S = 60.0

MIN_FAULT_S = 0.01
"""The shortest ``--fault-duration``."""

StoredPlan = Annotated[
    FaultPlan,
    PlainValidator(lambda value: msgspec.convert(value, FaultPlan)),
    PlainSerializer(lambda plan: msgspec.to_builtins(plan)),
]


class Checker(BaseModel):
    """The arguments of ``telegraft check`` for a run's history."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    model: str
    partition_by: str = ""
    options: dict[str, str] = Field(default_factory=dict)


class RunParams(BaseModel):
    """The parameters of a run. Durations are in seconds, rates in operations per second per client."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    kind: ClassVar[str] = "run"
    """The ``kind`` in params.json."""

    name: str = Field(default="demo", pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]*$", max_length=64)
    seed: int = Field(ge=0)
    duration_s: float = Field(default=30.0, ge=MIN_DURATION_S, le=MAX_DURATION_S)
    nodes: int = Field(default=3, ge=1, le=MAX_NODES)
    clients: int = Field(default=DEFAULT_CLIENTS, ge=1, le=MAX_CLIENTS)
    chats: int = Field(default=DEFAULT_CHATS, ge=1, le=64)
    rate_per_client: float = Field(default=DEFAULT_RATE, gt=0, le=1000)
    shape: Shape = Shape()
    in_campaign: bool = False
    faults: tuple[str, ...] = DEFAULT_FAULTS
    named_faults: tuple[str, ...] = ()  # those that --faults spelled out; see ``required_faults``
    lose_unsynced: bool = False  # a killed node loses the writes that it has not synced
    unsynced_loss: Literal["all", "random"] = "all"  # which of those writes it loses
    file_system: Literal["posix", "ext4"] = "posix"  # whose guarantees a power loss respects
    targets: tuple[str, ...] = ()  # of ``TARGETS``; empty lets each family choose
    fault_duration_s: tuple[float, float] | None = None  # the shortest and the longest fault of every family
    fault_ports: tuple[str, ...] = ()  # the adapter's ports that link faults affect; empty for all
    schedule: tuple[StoredPlan, ...] | None = None  # replaces the generated schedule; see ``with_schedule``
    trace: bool = False  # nodes record their steps in traces/ of the run folder
    sessions: bool = False  # clients log in and revoke sessions
    secured: bool = False  # nodes use TLS and require tokens; needs ``sessions``
    bug: str = ""  # a name in ``model_checks.mutants.demo_bug_names``, or empty
    operation_timeout_s: float = Field(default=OPERATION_TIMEOUT_S, gt=0, le=MAX_OPERATION_TIMEOUT_S)
    check_deadline_s: float = Field(default=60.0, gt=0, le=3600)
    workdir: Path = Field(default_factory=working_directory, exclude=True, repr=False)  # the command's, not a worker's

    @model_validator(mode="after")
    def _consistent(self) -> RunParams:
        self._check_families([*self.faults, *self.named_faults, *(plan.family for plan in self.schedule or ())])
        if unknown := [target for target in self.targets if target not in TARGETS]:
            raise ValueError(f"invalid target {unknown[0]!r}; expected any of {', '.join(TARGETS)}")
        shortest_s, longest_s = self.fault_duration_s or FAULT_S
        if not MIN_FAULT_S <= shortest_s <= longest_s <= MAX_DURATION_S:
            expected = f"A..B with {MIN_FAULT_S} <= A <= B <= {MAX_DURATION_S:g}"
            raise ValueError(f"invalid fault duration {shortest_s:g}..{longest_s:g}; expected {expected}")
        if self.fault_duration_s and shortest_s > (room_s := fault_room_s(self.duration_s)):
            raise ValueError(
                f"this run has room for a --fault-duration of at most {room_s:g} s; use a longer --duration"
            )
        if self.secured and not self.sessions:
            raise ValueError("secured requires sessions, because the nodes reject requests without a token")
        return self

    def _check_families(self, names: Iterable[str]) -> None:
        families = self.families
        if unknown := [name for name in names if name not in families]:
            raise ValueError(f"unknown fault family {unknown[0]!r}; expected one of {', '.join(families)}")

    def with_schedule(self, plans: Iterable[FaultPlan]) -> Self:
        """Return the parameters of a run that injects exactly these faults, and requires each of their families."""
        schedule = tuple(plans)
        names = tuple(name for name in self.families if any(plan.family == name for plan in schedule))
        return self.model_copy(update={"schedule": schedule, "faults": names, "named_faults": names})

    @property
    def families(self) -> Mapping[str, Family]:
        """The fault families that the run can name."""
        return FAMILIES

    @property
    def default_faults(self) -> tuple[str, ...]:
        """The families that ``--faults all`` selects."""
        return tuple(type(self).model_fields["faults"].default)

    @property
    def system_name(self) -> str:
        """The system under test: a name in ``harness.systems.registry``, or the path of an adapter."""
        return "chat"

    @property
    def user_file(self) -> str:
        """The path of the user's adapter or plug-in, or ""."""
        return self.system_name if self.system_name.endswith(SYSTEM_FILES) else ""

    def saved(self) -> dict[str, Any]:
        """Return the fields for params.json, with paths that hold in another checkout."""
        return {"kind": self.kind, **self.model_dump(mode="json")}

    @property
    def is_demo(self) -> bool:
        """Whether this is a ``telegraft demo`` run, whose chat is open to users."""
        return self.name == "demo" and not self.secured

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
    def aims_kills(self) -> bool:
        """Whether kills are aimed at syncs and renames even in a run without power loss."""
        return False

    @property
    def chains_faults(self) -> bool:
        """Whether some kills of a drawn schedule begin a chain of faults."""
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
        chats = {} if self.kinds else {"chats": self.chats}
        return {"clients": self.clients, "rate": self.rate_per_client, **chats, **self.shape.parts}

    @property
    def kinds(self) -> tuple[str, ...]:
        """The operation types that clients use, such as ``get`` and ``put``; empty for the chat workload."""
        return ()

    @property
    def model_name(self) -> str:
        """The name of the sequential model that the history is checked against for linearizability."""
        return "chat"

    @property
    def partition_by(self) -> str:
        """The request field by which the history is split for checking; empty if the model does the splitting."""
        return ""

    @property
    def check_options(self) -> dict[str, str]:
        """Further options of ``telegraft check`` for the model, such as ``level``."""
        return {}

    @property
    def quorum_fault_s(self) -> tuple[float, float]:
        """The minimum and maximum duration of a fault that takes nodes out of the quorum."""
        return FAULT_S

    @property
    def isolates_follower(self) -> bool:
        """Whether the schedule should isolate a follower, which exposes stale reads."""
        return False

    @property
    def kills_all_nodes(self) -> bool:
        """Whether the schedule should kill all nodes at once, which exposes lost writes."""
        return False

    @property
    def expects_leader_changes(self) -> bool:
        """Whether the run must see a change of leader when faults are injected into the current leader."""
        return self.nodes > 1 and self.duration_s >= MIN_LEADER_CHANGE_S

    @property
    def may_be_short(self) -> bool:
        """Whether the run can be valid with few operations."""
        return False

    @property
    def is_smoke_test(self) -> bool:
        """Whether the run only tries an adapter, and reports whether that works."""
        return False

    def replay_command(self, out: Path) -> str:
        """Return the shell command that repeats this run with the same schedule, unless that was supplied."""
        shaping = ["--targets", ",".join(self.targets)] if self.targets else []
        shaping += ["--fault-duration", "{:g}..{:g}".format(*self.fault_duration_s)] if self.fault_duration_s else []
        has_default_faults = self.faults == RunParams(seed=self.seed).faults and not (self.required_faults or shaping)
        as_demo = (
            self.is_demo and has_default_faults and not (self.lose_unsynced or self.fault_ports or self.shape.parts)
        )
        faults = self.faults if self.required_faults == self.faults else (ALL_FAULTS, *self.required_faults)
        program = ["telegraft", "demo"] if as_demo else ["telegraft", "harness", "run", "--name", self.name]
        options = self.command_options(["--faults", ",".join(faults) or "none", *shaping], out, as_demo=as_demo)
        return shlex.join([*program, "--seed", str(self.seed), *options])

    def command_options(self, faults: Sequence[str], out: Path, *, as_demo: bool = False) -> list[str]:
        """Return this run's options other than its name and seed. ``faults`` are those that select the schedule."""
        parts = ["--duration", f"{self.duration_s:g}"]
        if self.nodes != RunParams(seed=self.seed).nodes:
            parts += ["--nodes", str(self.nodes)]
        if not as_demo:
            parts += ["--clients", str(self.clients)]
            parts += [] if self.kinds else ["--chats", str(self.chats)]
            parts += ["--rate", f"{self.rate_per_client:g}", *faults]
        if self.shape.parts:
            parts += ["--shape", format_parts(self.shape.parts, ",")]
        if self.fault_ports:
            parts += ["--fault-ports", ",".join(self.fault_ports)]
        if self.lose_unsynced and (self.unsynced_loss == "all" or self.has_power_faults):
            parts += ["--lose-unsynced"]
        if self.loses_power and self.unsynced_loss != "all":
            parts += ["--unsynced-loss", self.unsynced_loss]
        if self.loses_power and self.file_system != "posix":
            parts += ["--file-system", self.file_system]
        if self.trace:
            parts += ["--trace"]
        if self.secured:
            parts += ["--secured"]
        elif self.sessions and not as_demo:  # in a demo, --bug implies sessions where needed
            parts += ["--sessions"]
        if self.bug:
            parts += ["--bug", self.bug]
        if out != RUNS:
            parts += ["--out", portable(out, self.workdir)]
        return parts


class CustomParams(RunParams):
    """Parameters of a run that tests a user's own state machine (``--state-machine``)."""

    kind: ClassVar[str] = "state-machine"
    state_machine: str  # the path of the program
    model: Literal["kv"] = "kv"

    @property
    def kinds(self) -> tuple[str, ...]:
        return ("get", "put", "cas")

    @property
    def model_name(self) -> str:
        return self.model

    @property
    def user_file(self) -> str:
        return self.state_machine

    def saved(self) -> dict[str, Any]:
        return super().saved() | {"state_machine": portable(self.state_machine, self.workdir)}

    def command_options(self, faults: Sequence[str], out: Path, *, as_demo: bool = False) -> list[str]:
        more = ["--state-machine", portable(self.state_machine, self.workdir), "--model", self.model]
        return super().command_options(faults, out, as_demo=as_demo) + more


class SystemParams(RunParams):
    """Parameters of a run that tests a system through its adapter (``--system``)."""

    kind: ClassVar[str] = "system"

    adapter: str  # a name in ``harness.systems.registry``, or the path of a file
    model: str
    options: dict[str, str] = Field(default_factory=dict)
    drawn_options: dict[str, str] = Field(default_factory=dict)  # drawn from the seed; ``options`` take precedence
    checker: Checker | None = None  # how to check the history; None in folders of earlier releases
    adapter_faults: tuple[AdapterFault, ...] = ()  # all that the adapter declares; ``faults`` has the selected ones
    operations: tuple[str, ...]  # the operation types that clients use
    fault_s: tuple[float, float] = FAULT_S
    has_leader: bool = True
    faults: tuple[str, ...] = SYSTEM_FAULTS

    def with_adapter_faults(self, adapter: type, declared: Sequence[AdapterFault], named: Sequence[str]) -> Self:
        """Add the faults that ``adapter`` declares, and select the ``named`` ones. Raises ``ValueError``.

        ``ALL_FAULTS`` among the names selects the adapter's default faults.
        """
        taken = {*FAMILIES, ALL_FAULTS, "none"}
        taken -= {"rollback", "disk-failing", "power-loss"}  # a released adapter's fault replaces the built-in family
        for fault in declared:
            if not isinstance(fault, AdapterFault):
                raise ValueError(f"`faults` of the adapter must list AdapterFault objects, but has {fault!r}")
            if not re.fullmatch("[a-z][a-z0-9-]*", str(fault.name)) or fault.name in taken:
                raise ValueError(f"the adapter's fault {fault.name!r} needs an unused name of a-z, 0-9 and dashes")
            taken.add(fault.name)
            for method in (fault.start, *filter(None, (fault.heal, fault.recovered))):
                if not callable(getattr(adapter, str(method), None)):
                    raise ValueError(
                        f"the fault {fault.name} must name, in a string, a method of the adapter, not {method!r}"
                    )
        params = self.model_copy(update={"adapter_faults": tuple(declared)})
        params._check_families(name for name in named if name != ALL_FAULTS)
        wanted = set(named)
        if ALL_FAULTS in named:
            wanted.update(fault.name for fault in declared if fault.by_default)
        chosen = [fault.name for fault in declared if fault.name in wanted]
        spelled_out = (*self.named_faults, *(name for name in chosen if name in named))
        faults = tuple(dict.fromkeys((*self.faults, *chosen)))
        return params.model_copy(update={"faults": faults, "named_faults": spelled_out})

    @property
    def families(self) -> Mapping[str, Family]:
        return FAMILIES | {fault.name: AdapterFamily(fault) for fault in self.adapter_faults}

    @property
    def default_faults(self) -> tuple[str, ...]:
        return (*SYSTEM_FAULTS, *(fault.name for fault in self.adapter_faults if fault.by_default))

    @property
    def all_options(self) -> dict[str, str]:
        """The adapter's options in this run, drawn or given."""
        return self.drawn_options | self.options

    @property
    def system_name(self) -> str:
        return self.adapter

    @property
    def kinds(self) -> tuple[str, ...]:
        return self.operations

    @property
    def model_name(self) -> str:
        return self.checker.model if self.checker else self.model

    @property
    def partition_by(self) -> str:
        if self.checker:
            return self.checker.partition_by
        return "" if self.model == "kv" else "key"

    @property
    def check_options(self) -> dict[str, str]:
        return self.checker.options if self.checker else {}

    @property
    def quorum_fault_s(self) -> tuple[float, float]:
        return self.fault_s

    @property
    def isolates_follower(self) -> bool:
        return self.nodes > 2 and not self.loses_power  # power losses need the slots

    @property
    def aims_kills(self) -> bool:
        return True

    @property
    def chains_faults(self) -> bool:
        # A chain chooses its own victims and durations, and leaves all disks intact.
        return self.nodes > 2 and not (self.targets or self.fault_duration_s or self.lose_unsynced)

    @property
    def kills_all_nodes(self) -> bool:
        return self.nodes > 1

    @property
    def expects_leader_changes(self) -> bool:
        return self.has_leader and self.nodes > 1

    @property
    def may_be_short(self) -> bool:
        return not self.faults and self.schedule is None

    @property
    def is_smoke_test(self) -> bool:
        is_search = self.in_campaign or bool(self.shape.parts)
        return self.may_be_short and not is_search

    def saved(self) -> dict[str, Any]:
        fields = super().saved() | {"adapter": portable(self.adapter, self.workdir)}
        if self.checker:
            fields["checker"]["model"] = portable(self.checker.model, self.workdir)
        return fields

    def command_options(self, faults: Sequence[str], out: Path, *, as_demo: bool = False) -> list[str]:
        more = ["--system", portable(self.adapter, self.workdir), "--model", self.model]
        for name, value in self.all_options.items():
            more += ["--option", f"{name}={value}"]
        return super().command_options(faults, out, as_demo=as_demo) + more
