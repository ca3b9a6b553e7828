"""The steps between the command line and a run that depend on the system under test."""

from __future__ import annotations

from pathlib import Path
from pkgutil import resolve_name
from typing import TYPE_CHECKING, Any

import typer

from harness.faults.schedule_file import InvalidSchedule, read_schedule
from harness.run.options import check_faults
from harness.run.params import DEFAULT_FAULTS, CustomParams, RunParams, SystemParams
from harness.run.user_code import CodeFinder, CodeNotFound
from harness.systems.registry import SystemUnusable, load, params_for, with_current_model, with_seed

if TYPE_CHECKING:
    from harness.run.runner import Run


def with_system(params: RunParams, system: str, model: str, options: list[str], adapter_faults: list[str]) -> RunParams:
    """Apply ``--system``, ``--model`` and ``--option``. Raises ``BadParameter``."""
    chose_faults = not set(params.faults).issuperset(DEFAULT_FAULTS)
    try:
        return params_for(params, system, model, options, chose_faults=chose_faults, adapter_faults=adapter_faults)
    except SystemUnusable as error:
        raise typer.BadParameter(str(error), param_hint=error.option) from None


def with_schedule_file(params: RunParams, schedule: Path | None) -> RunParams:
    """Apply ``--schedule``, if given, and check that the faults suit the other options. Raises ``BadParameter``."""
    if schedule is None:
        check_faults(params, "--faults")
        return params

    try:
        params = params.with_schedule(read_schedule(schedule, params))
    except InvalidSchedule as error:
        raise typer.BadParameter(str(error), param_hint="--schedule") from None

    if isinstance(params, SystemParams):
        on_disk = [name for name in params.faults if params.families[name].requires == "disk"]
        if on_disk and not load(params.adapter).capabilities.disk_faults:
            message = f"this system does not support {', '.join(on_disk)}; remove these faults from {schedule}"
            raise typer.BadParameter(message, param_hint="--schedule")
    check_faults(params, "--schedule")
    return params


def with_local_code(params: RunParams, finder: CodeFinder) -> RunParams:
    """Return a saved run's parameters with the files of this checkout. Raises ``BadParameter``."""
    try:
        file = finder.file(params.user_file)
        finder.warn_if_unused()
        if isinstance(params, CustomParams):
            return params.model_copy(update={"state_machine": file})
        if isinstance(params, SystemParams):
            options = {name: finder.option(name, value) for name, value in params.options.items()}
            return with_current_model(params.model_copy(update={"adapter": file or params.adapter, "options": options}))
    except (CodeNotFound, SystemUnusable) as error:
        raise typer.BadParameter(str(error), param_hint="RUN_DIR") from None
    return params


def params_of_seed(params: RunParams, schedule: Path | None, seed: int) -> RunParams:
    """Return what ``--seed`` would give: the seed also draws the system's options, and completes the schedule file."""
    try:
        return with_schedule_file(with_seed(params, seed), schedule)
    except SystemUnusable as error:
        raise typer.BadParameter(str(error), param_hint=error.option) from None


def run_class(params: RunParams) -> type[Run[Any]]:
    """Return the ``Run`` subclass for these parameters: the tested system's own if it has one, else ``SystemRun``."""
    runs = load(params.system_name).capabilities.runs
    run: type[Run[Any]] = resolve_name(runs.get(params.kind, "harness.systems.system_run:SystemRun"))
    return run
