"""Reads the file of ``--schedule``: a run's schedule.json, or a hand-written JSON list of faults (``Entry``)."""

import json
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any

import msgspec

from linearizability.formats.jsonl import check_depth
from telegraft.harness.cluster.topology import ALL_TIERS, FRONT, Topology
from telegraft.harness.cluster.tracer.crash_points import CrashPoint
from telegraft.harness.faults.cluster_schedule import GAP_S
from telegraft.harness.faults.families.action import AT_ONCE, REPEATED, DownAction
from telegraft.harness.faults.families.client_link import ENDINGS, ClientLink
from telegraft.harness.faults.families.crash_images import NOT_SCHEDULED
from telegraft.harness.faults.families.kill import Kill
from telegraft.harness.faults.families.rolling_restart import RollingRestart
from telegraft.harness.faults.family import Chain, Draw, Family, FaultPlan, group_sizes, target_names
from telegraft.harness.faults.outage import is_outage
from telegraft.harness.faults.schedule_slots import LEAD_IN_S, ScheduleParams, fault_length_s
from telegraft.harness.randomness import substream

MAX_FILE_BYTES = 4 * 2**20
"""Several times the size of the schedule.json of the longest run."""

MAX_TIME_S = 86_400

Seconds = Annotated[float, msgspec.Meta(ge=0, le=MAX_TIME_S)]


class InvalidSchedule(ValueError):
    """The schedule cannot be read, or does not fit the run."""


class Entry(msgspec.Struct):
    """One fault of a hand-written schedule."""

    family: str
    start_s: Seconds | None = None  # default: shortly after the end of the previous entry
    duration_s: Seconds | None = None  # default: the middle of the family's range
    target: str = ""  # one of ``TARGETS``, or a tier; default: the leader
    nodes: tuple[int | str, ...] = ()  # instead of ``target``: numbers or host names
    kind: str = ""  # one of ``Family.variants``; default: the first
    reset: bool = False
    crashes: tuple[CrashPoint, ...] = ()
    chain: Chain | None = None


def read_schedule(path: Path, params: ScheduleParams) -> tuple[FaultPlan, ...]:
    """Return the faults in the file, in the order in which they start. Raises ``InvalidSchedule``."""
    plans: list[FaultPlan] = []
    indices: set[int] = set()
    without_kind: set[int] = set()
    for index, fields in enumerate(_read_entries(path)):
        try:
            if "start_ms" in fields:
                plan = msgspec.convert(fields, FaultPlan)
            elif unknown := fields.keys() - (keys := Entry.__struct_fields__):
                raise ValueError(f"unknown key {min(unknown)!r}; expected any of {', '.join(keys)}")
            else:
                after_s = plans[-1].end_ms / 1000 + GAP_S[1] if plans else LEAD_IN_S
                plan = _plan(msgspec.convert(fields, Entry), index, after_s, params)
            _check(plan, params)
            if plan.index in indices:
                raise ValueError(f"an earlier fault also has the index {plan.index}; give each its own")
        except ValueError as error:
            raise InvalidSchedule(f"{path}, fault {index + 1}: {error}") from None
        plans.append(plan)
        indices.add(plan.index)
        if not fields.get("kind"):
            without_kind.add(plan.index)
    completed = (_beside_others(plan, plans, params) if plan.index in without_kind else plan for plan in plans)
    return tuple(sorted(completed, key=lambda plan: plan.start_ms))


def _beside_others(plan: FaultPlan, plans: list[FaultPlan], params: ScheduleParams) -> FaultPlan:
    """A ``while_down`` that is to start during another fault on the quorum asks for a peer that lags."""
    families = params.families
    others = (other for other in plans if families[other.family].removes_nodes and not families[other.family].is_action)
    is_during = any(other.start_ms <= plan.start_ms < other.end_ms for other in others)
    is_at_once = is_during and isinstance(families[plan.family], DownAction)
    return msgspec.structs.replace(plan, kind=AT_ONCE) if is_at_once else plan


def _read_entries(path: Path) -> list[dict[str, Any]]:
    try:
        with path.open("rb") as file:
            data = file.read(MAX_FILE_BYTES + 1)
    except OSError as error:
        raise InvalidSchedule(f"{path} cannot be read: {error.strerror}") from None
    if len(data) > MAX_FILE_BYTES:
        raise InvalidSchedule(f"{path} is larger than the limit of {MAX_FILE_BYTES // 2**20} MiB for a schedule")
    try:
        text = data.decode(json.detect_encoding(data))
        check_depth(text)
        content = msgspec.json.decode(text)
        entries = content.get("faults", content) if isinstance(content, dict) else content
        return msgspec.convert(entries, list[dict[str, Any]])
    except ValueError as error:
        expected = 'expected the schedule.json of a run, or a JSON list such as [{"family": "kill"}]'
        raise InvalidSchedule(f"{path} is not a schedule ({error}); {expected}") from None


def _family(name: str, families: Mapping[str, Family]) -> Family:
    if name not in families:
        raise ValueError(f"unknown fault family {name!r}; expected one of {', '.join(families)}")
    if families[name].requires == "images":
        raise ValueError(NOT_SCHEDULED.format(name=name))
    return families[name]


def _check_entry(entry: Entry, family: Family, params: ScheduleParams) -> None:
    targets = target_names(params.topology)
    if entry.target not in ("", *targets):
        raise ValueError(f"invalid target {entry.target!r}; expected one of {', '.join(targets)}")
    if entry.target and entry.nodes:
        raise ValueError("it has both `target` and `nodes`; keep one")
    if (entry.target or entry.nodes) and family.requires == "load":
        raise ValueError(f"{family.name} affects all top-level nodes; remove `{'target' if entry.target else 'nodes'}`")
    if entry.nodes and entry.kind == REPEATED:
        raise ValueError("repeated calls go to changing members; remove `nodes`")
    if entry.kind and not family.variants:
        raise ValueError(f"{family.name} has no kinds; remove `kind`")


def _numbers(nodes: tuple[int | str, ...], topology: Topology) -> list[int]:
    known: dict[int | str, int] = {}
    for number in topology.nodes_of(ALL_TIERS):
        known[number] = known[topology.host_name(number)] = number

    numbers = [known[node] for node in nodes if node in known]
    if len(set(numbers)) != len(nodes):
        expected = " or ".join([f"distinct numbers from 1 to {topology.front_nodes}", *topology.names.values()])
        raise ValueError(f"invalid nodes {list(nodes)}; expected {expected}")
    return numbers


def _tier(target: str, nodes: list[int], topology: Topology) -> str:
    """Return the tier from which an entry's victims come."""
    tiers = set(map(topology.tier_of, nodes))
    if not topology.tiers or target == "all" or len(tiers) > 1:
        return ALL_TIERS
    return target if target in topology.tiers else next(iter(tiers), FRONT)


def _plan(entry: Entry, index: int, after_s: float, params: ScheduleParams) -> FaultPlan:
    """Fill in the defaults of a hand-written entry."""
    family = _family(entry.family, params.families)
    _check_entry(entry, family, params)

    nodes = _numbers(entry.nodes, params.topology)
    tier = _tier(entry.target, nodes, params.topology)
    members = params.topology.nodes_of(tier)
    kind = entry.kind or family.default_kind
    if nodes:
        draw = Draw(kind, "anyone", len(nodes))
    elif kind == REPEATED and not entry.target:
        draw = Draw(kind, "anyone", 1)
    elif entry.target in params.topology.members:
        draw = replace(family.aimed(kind, "all", len(members)), aim="anyone")
    else:
        draw = family.aimed(kind, entry.target or "leader", len(members))
    rest = [node for node in members if node not in nodes]
    substream(params.seed, "schedule", "order", index).shuffle(rest)

    start_s = after_s if entry.start_s is None else entry.start_s
    duration_s = sum(fault_length_s(family, params)) / 2 if entry.duration_s is None else entry.duration_s
    return FaultPlan(
        index=index,
        start_ms=round(1000 * start_s),
        duration_ms=round(1000 * duration_s),
        family=family.name,
        kind=entry.kind or draw.kind,
        aim=draw.aim,
        count=draw.count,
        order=(*nodes, *rest),
        reset=entry.reset or kind in ENDINGS,
        seed=params.seed,
        crashes=entry.crashes,
        chain=entry.chain,
        tier=tier,
    )


def _check(plan: FaultPlan, params: ScheduleParams) -> None:
    """Raise ``ValueError`` unless a run with these parameters can execute the plan."""
    family = _family(plan.family, params.families)
    if not family.has_kind(plan.kind):
        raise ValueError(f"invalid kind {plan.kind!r} of {plan.family}; expected one of {', '.join(family.variants)}")
    if plan.is_paced and (not family.removes_nodes or family.is_action or params.topology.tiers):
        raise ValueError("only the faults on the quorum of a cluster can begin at an event; remove `begins`")
    if plan.crashes and not isinstance(family, Kill):
        raise ValueError(f"{plan.family} cannot be aimed at a sync or a rename; remove `crashes`")
    if plan.crashes and plan.crashes[-1].keeps_power:
        raise ValueError("the last of its `crashes` has `keeps_power`; for a plain kill, use the family kill")
    if plan.chain and (not isinstance(family, Kill) or plan.count != 1 or len(plan.order) == 1):
        raise ValueError("a chain must begin with the kill of one node that has peers; remove `chain`")
    if family.is_action and (plan.count != 1 or plan.tier != (FRONT if params.topology.tiers else ALL_TIERS)):
        raise ValueError(f"the action {plan.family} addresses one top-level node; name one, or a leader or a follower")
    if params.topology.tiers or plan.tier or plan.callers:
        _check_tiers(plan, family, params.topology)
    _check_victims(plan, family, params.topology.nodes_of(plan.tier))
    if plan.start_ms < 0 or plan.duration_ms <= 0:
        raise ValueError("its start must not be negative, and its duration must be positive")
    if plan.end_ms > (MAX_TIME_S if is_outage(plan) or plan.is_paced else params.duration_s) * 1000:
        raise ValueError(f"it ends after the run of {params.duration_s:g} s; pass --duration {plan.end_ms // 1000 + 2}")


def _check_victims(plan: FaultPlan, family: Family, members: tuple[int, ...]) -> None:
    size = len(members)
    if len(plan.order) != size:
        raise ValueError(f"it is for {len(plan.order)} nodes, not {size}; pass --nodes {len(plan.order)}")
    if tuple(sorted(plan.order)) != members or not 1 <= plan.count <= size:
        raise ValueError(f"`order` must list each node once, and `count` must be from 1 to {size}")
    if family.exclusive and plan.count > (minority := group_sizes(size)["minority"]):
        raise ValueError(f"{plan.family} may hit only a minority; name at most {minority} of the {size} nodes")


def _check_tiers(plan: FaultPlan, family: Family, topology: Topology) -> None:
    callers = () if isinstance(plan.callers, str) else plan.callers
    has_callers = set(callers).issubset(topology.nodes_of(ALL_TIERS))
    if not topology.tiers or not has_callers or not plan.fits(topology):
        raise ValueError("it is for other nodes; use the tiers and the --nodes of the run that saved it")
    if plan.callers and not isinstance(family, Kill if is_outage(plan) else ClientLink | RollingRestart):
        raise ValueError(f"{plan.family} has no callers; remove `callers`")
    if family.exclusive and len(topology.members.get(plan.tier, ())) < family.min_nodes:
        raise ValueError(f"{plan.family} may hit only a minority of one tier with at least {family.min_nodes} nodes")
