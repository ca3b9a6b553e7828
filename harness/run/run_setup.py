"""The steps between the command line and a run that depend on the system under test."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import typer

from telegraft.harness.faults.schedule_file import InvalidSchedule, read_schedule
from telegraft.harness.params.base import Params
from telegraft.harness.params.shape import ShapeRanges, part_name
from telegraft.harness.run.options import check_faults, validated_params
from telegraft.harness.saved_runs.user_code import CodeFinder, CodeNotFound
from telegraft.harness.systems.params import system_fields
from telegraft.harness.systems.registry import SystemUnusable, load
from telegraft.harness.workloads.words import words_of
lazy from telegraft.harness.cluster.machines.private_network import describe_obstacle, leave_host_network

BURSTS = (1, 1, 4, 10)

VALUE_BYTES = (0, 0, 128, 1024, 4096, 16384)


def params_of_system(
    system: str, model: str, options: Sequence[str], given: Mapping[str, Any], adapter_faults: Sequence[str] = ()
) -> Params:
    """Return the parameters of a run with ``--system``; see ``system_fields``. Raises ``BadParameter``."""
    try:
        return validated_params("system", **system_fields(system, model, options, given, adapter_faults))
    except SystemUnusable as error:
        raise typer.BadParameter(str(error), param_hint=error.option) from None


def with_schedule_file(params: Params, schedule: Path | None) -> Params:
    """Apply ``--schedule``, if given, and check that the faults suit the other options. Raises ``BadParameter``."""
    if schedule is None:
        check_faults(params, "--faults")
        return params

    try:
        params = params.with_schedule(read_schedule(schedule, params))
    except InvalidSchedule as error:
        raise typer.BadParameter(str(error), param_hint="--schedule") from None

    on_disk = [name for name in params.faults if params.families[name].requires == "disk"]
    if on_disk and not load(params.system_name).capabilities.disk_faults:
        message = f"this system does not support {', '.join(on_disk)}; remove these faults from {schedule}"
        raise typer.BadParameter(message, param_hint="--schedule")
    check_faults(params, "--schedule")
    return params


def with_local_code(params: Params, finder: CodeFinder) -> Params:
    """Return a saved run's parameters with the files of this checkout. Raises ``BadParameter``."""
    try:
        file = finder.file(params.user_file)
        finder.warn_if_unused()
        return params.with_local_code(file, finder)
    except (CodeNotFound, SystemUnusable) as error:
        raise typer.BadParameter(str(error), param_hint="RUN_DIR") from None


def params_of_seed(params: Params, schedule: Path | None, seed: int, *, draws_all: bool = False) -> Params:
    """Return what ``--seed`` would give: the seed also draws the system's options, and completes the schedule file."""
    try:
        return with_schedule_file(params.with_seed(seed, draws_all=draws_all), schedule)
    except SystemUnusable as error:
        raise typer.BadParameter(str(error), param_hint=error.option) from None


def shape_ranges(params: Params) -> ShapeRanges:
    """Return the parts of the shape that apply to the run, with the values that a campaign draws."""
    workload = params.workload()
    ranges = {"burst": BURSTS, **(workload.shape_ranges() if workload else {})}
    sizes = ranges.pop("value_bytes", VALUE_BYTES)
    if limit := _max_value_bytes(params):
        ranges["value_bytes"] = [min(size, limit) for size in sizes]
    return ranges


def _max_value_bytes(params: Params) -> int:
    return load(params.system_name).max_value_bytes if params.subject.has_adapter else 0


def check_shape(params: Params) -> None:
    """Raise ``BadParameter`` if the run would ignore a part of ``--shape``."""
    if not params.shape.parts:
        return

    limit = _max_value_bytes(params)
    if (params.shape.value_bytes or 0) > limit:
        problem = f"takes at most {limit} bytes" if limit else "does not pad its values"
        advice = words_of(load(params.system_name)).padding_advice
        raise typer.BadParameter(f"this system {problem}; {advice}", param_hint="--shape")
    supported = [part_name(name) for name in shape_ranges(params)]
    if params.subject.distances:
        supported += ["round-trip-ms", "bandwidth-mbit"]
    if ignored := [name for name in params.shape.parts if name not in (*supported, "value-bytes")]:
        message = f"{ignored[0]} does not apply to this workload; expected any of {', '.join(supported)}"
        raise typer.BadParameter(message, param_hint="--shape")


def enter_network(params: Params) -> None:
    """If the nodes have networks of their own, move this process out of the host's. Raises ``SystemUnusable``.

    Call this before the run starts any thread.
    """
    if not load(params.system_name).own_network:
        return
    if obstacle := describe_obstacle():
        raise SystemUnusable(obstacle)
    try:
        leave_host_network()
    except OSError as error:
        raise SystemUnusable(f"the harness cannot enter the nodes' network: {error}") from error
