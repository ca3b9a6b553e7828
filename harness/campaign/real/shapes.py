"""Draws the shape of a seed's workload.

No seed has fewer clients than a single run, so none lacks pinned clients. Only a light load has a lower rate.
Each part has a generator of its own, so fixing one does not change the others.
"""

from collections.abc import Collection
from pathlib import Path
from typing import Literal

from telegraft.harness.params.base import DEFAULT_RATE, Params
from telegraft.harness.params.defaults import DEFAULT_CLIENTS
from telegraft.harness.params.shape import Shape
from telegraft.harness.randomness import substream
from telegraft.harness.run.run_setup import params_of_seed, shape_ranges

DEFAULT_LOAD = (DEFAULT_CLIENTS, DEFAULT_RATE)

LOADS = (DEFAULT_LOAD, DEFAULT_LOAD, (12, 25.0), (16, 25.0), (24, 25.0), (8, 50.0), (8, 100.0), (16, 50.0))
"""Clients, and the rate of each. Most loads are light, which lets several runs share a machine. With pinned
writers and final reads, 24 clients of nine nodes stay below 100 connections, which is a common limit."""

LIGHT_RATE = 8.0
"""For runs whose time goes to faults. Several of them share a core."""

type Load = Literal["plain", "light", "drawn"]
"""``plain`` is light too where faults are paced, and has no drawn shape."""

FAULT_FREE_LOADS = ((8, 200.0), (16, 100.0), (16, 200.0), (24, 50.0), (24, 100.0))
"""Without faults, only operations that overlap can reveal a bug."""

DISTANT_SHARE = 0.2

MIN_DISTANT_S = 30.0
MAX_DISTANT_S = 120.0
"""At a distance, a shorter run may have too few operations for a verdict, and a longer one too many final reads."""

MAX_OPERATIONS = 100_000
"""A load or a burst is not drawn if it would plan more operations, because the check has a deadline."""

DRAWN_DATA_BYTES = 32 * 2**20
"""The most data that a drawn load plans to write. Systems store it several times, a busy machine prolongs the run, and
a power loss handles 1 GiB."""

MAX_DATA_BYTES = 192 * 2**20
"""The same for a load that the user gave."""


def campaign_params(
    params: Params, schedule: Path | None, seed: int, load: Load, *, has_fixed_shape: bool, given: Collection[str]
) -> Params:
    """Return the parameters of a campaign's seed. ``given`` names the fields of ``params`` that must not be drawn."""
    draws_shape = not has_fixed_shape and load != "plain"
    params = params_of_seed(params, schedule, seed, draws_all=draws_shape).changed(in_campaign=True)
    if load != "drawn" and params.paces_faults and not has_fixed_shape and "rate_per_client" not in given:
        params = params.changed(rate_per_client=LIGHT_RATE)
    return with_drawn_shape(params, given, draws_load=load == "drawn") if draws_shape else params


def with_drawn_shape(params: Params, given: Collection[str] = (), *, draws_load: bool = True) -> Params:
    """Draw the load and the shape from the seed, except for the fields ``given`` and the parts that are set."""
    load = _draw_load(params) if draws_load else {}
    parts = {
        name: substream(params.seed, "shape", name).choice(values) for name, values in shape_ranges(params).items()
    }
    if params.subject.distances:
        parts |= _draw_distance(params)
    drawn = _with_parts(params.changed(**load), parts)
    if drawn.planned_operations > MAX_OPERATIONS:
        drawn = _with_parts(drawn, parts | {"burst": 1})
    drawn = _with_data_limit(drawn, DRAWN_DATA_BYTES)

    result = drawn.changed(**{name: getattr(params, name) for name in given})
    result = _with_parts(result, drawn.shape.model_dump() | params.shape.model_dump(exclude_none=True))
    return _with_data_limit(result, MAX_DATA_BYTES) if params.shape.value_bytes is None else result


def _draw_load(params: Params) -> dict[str, float]:
    rng = substream(params.seed, "shape", "load")
    subject = params.subject
    clients, rate = rng.choice(subject.loads or (LOADS if params.faults else FAULT_FREE_LOADS))
    load: dict[str, float] = {name: rng.choice(values) for name, values in subject.load_ranges.items()}
    if workload := params.workload():
        clients = min(clients, workload.max_clients)

    max_total_rate = MAX_OPERATIONS / params.duration_s
    if clients * DEFAULT_RATE > max_total_rate:
        clients = min(clients, DEFAULT_CLIENTS)
    rate = max(min(rate, max_total_rate // clients), DEFAULT_RATE)
    return load | {"clients": clients, "rate_per_client": rate}


def _draw_distance(params: Params) -> dict[str, float]:
    # A given schedule or an injected bug is meant to reproduce something, which other links could prevent.
    is_reproduction = params.schedule is not None or bool(params.subject.bug)
    if is_reproduction or params.nodes == 1 or not MIN_DISTANT_S <= params.duration_s <= MAX_DISTANT_S:
        return {}
    rng = substream(params.seed, "shape", "distance")
    return rng.choice(params.subject.distances)._asdict() if rng.random() < DISTANT_SHARE else {}


def _with_parts(params: Params, parts: dict[str, float]) -> Params:
    return params.changed(shape=Shape.model_validate(parts))


def _with_data_limit(params: Params, limit_bytes: int) -> Params:
    """Reduce the size of values until all that the run may write fit into the limit."""
    shape = params.shape
    if not shape.value_bytes:
        return params
    values = params.planned_operations * (shape.max_steps or 1)
    return _with_parts(params, shape.model_dump() | {"value_bytes": min(shape.value_bytes, limit_bytes // values)})
