"""Reads the file of ``--schedule``: a run's schedule.json, or a hand-written JSON list of faults (``Entry``)."""

from __future__ import annotations

import codecs
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any

import msgspec

from harness.cluster.tracer.crash_points import CrashPoint
from harness.faults.family import TARGETS, Chain, Draw, Family, FaultPlan, group_sizes
from harness.faults.kill import Kill
from harness.faults.schedule import GAP_S, LEAD_IN_S, ScheduleParams, fault_length_s
from harness.randomness import substream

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
    target: str = ""  # one of ``TARGETS``; default: the leader
    nodes: tuple[int, ...] = ()  # instead of ``target``
    kind: str = ""  # one of ``Family.variants``; default: the first
    reset: bool = False
    crashes: tuple[CrashPoint, ...] = ()
    chain: Chain | None = None


def read_schedule(path: Path, params: ScheduleParams) -> tuple[FaultPlan, ...]:
    """Return the faults in the file, in the order in which they start. Raises ``InvalidSchedule``."""
    plans: list[FaultPlan] = []
    indices: set[int] = set()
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
    return tuple(sorted(plans, key=lambda plan: plan.start_ms))


def _read_entries(path: Path) -> list[dict[str, Any]]:
    try:
        with path.open("rb") as file:
            data = file.read(MAX_FILE_BYTES + 1)
    except OSError as error:
        raise InvalidSchedule(f"{path} cannot be read: {error.strerror}") from None
    if len(data) > MAX_FILE_BYTES:
        raise InvalidSchedule(f"{path} is larger than the limit of {MAX_FILE_BYTES // 2**20} MiB for a schedule")
    try:
        is_utf16 = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
        content = msgspec.json.decode(data.decode("utf-16" if is_utf16 else "utf-8-sig"))
        entries = content.get("faults", content) if isinstance(content, dict) else content
        return msgspec.convert(entries, list[dict[str, Any]])
    except (ValueError, RecursionError) as error:
        expected = 'expected the schedule.json of a run, or a JSON list such as [{"family": "kill"}]'
        raise InvalidSchedule(f"{path} is not a schedule ({error}); {expected}") from None


def _family(name: str, families: Mapping[str, Family]) -> Family:
    if name not in families:
        raise ValueError(f"unknown fault family {name!r}; expected one of {', '.join(families)}")
    return families[name]


def _check_entry(entry: Entry, family: Family, params: ScheduleParams) -> None:
    if entry.target not in ("", *TARGETS):
        raise ValueError(f"invalid target {entry.target!r}; expected one of {', '.join(TARGETS)}")
    if entry.target and entry.nodes:
        raise ValueError("it has both `target` and `nodes`; keep one")
    if entry.kind and not family.variants:
        raise ValueError(f"{family.name} has no kinds; remove `kind`")
    ids = range(1, params.nodes + 1)
    if len(set(entry.nodes).intersection(ids)) != len(entry.nodes):
        raise ValueError(f"invalid nodes {list(entry.nodes)}; expected distinct numbers from 1 to {params.nodes}")


def _plan(entry: Entry, index: int, after_s: float, params: ScheduleParams) -> FaultPlan:
    """Fill in the defaults of a hand-written entry."""
    family = _family(entry.family, params.families)
    _check_entry(entry, family, params)

    kind = entry.kind or next(iter(family.variants), "some")
    if entry.nodes:
        draw = Draw(kind, "anyone", len(entry.nodes))
    else:
        draw = family.aimed(kind, entry.target or "leader", params.nodes)
    rest = [node for node in range(1, params.nodes + 1) if node not in entry.nodes]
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
        order=(*entry.nodes, *rest),
        reset=entry.reset or kind == "lose-replies",
        seed=params.seed,
        crashes=entry.crashes,
        chain=entry.chain,
    )


def _check(plan: FaultPlan, params: ScheduleParams) -> None:
    """Raise ``ValueError`` unless a run with these parameters can execute the plan."""
    family = _family(plan.family, params.families)
    if not family.has_kind(plan.kind):
        raise ValueError(f"invalid kind {plan.kind!r} of {plan.family}; expected one of {', '.join(family.variants)}")
    if plan.crashes and not isinstance(family, Kill):
        raise ValueError(f"{plan.family} cannot be aimed at a sync or a rename; remove `crashes`")
    if plan.crashes and plan.crashes[-1].keeps_power:
        raise ValueError("the last of its `crashes` has `keeps_power`; for a plain kill, use the family kill")
    if plan.chain and (not isinstance(family, Kill) or plan.count != 1 or params.nodes == 1):
        raise ValueError("a chain must begin with the kill of one node that has peers; remove `chain`")
    if len(plan.order) != params.nodes:
        raise ValueError(f"it is for {len(plan.order)} nodes, not {params.nodes}; pass --nodes {len(plan.order)}")
    if sorted(plan.order) != list(range(1, params.nodes + 1)) or not 1 <= plan.count <= params.nodes:
        raise ValueError(f"`order` must list each node once, and `count` must be from 1 to {params.nodes}")
    if family.exclusive and plan.count > (minority := group_sizes(params.nodes)["minority"]):
        raise ValueError(f"{plan.family} may hit only a minority; name at most {minority} of the {params.nodes} nodes")
    if plan.start_ms < 0 or plan.duration_ms <= 0:
        raise ValueError("its start must not be negative, and its duration must be positive")
    if plan.end_ms > params.duration_s * 1000:
        raise ValueError(f"it ends after the run of {params.duration_s:g} s; pass --duration {plan.end_ms // 1000 + 2}")
