"""From what was typed to the parameters of a run with another system, and the list of systems."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path

from harness.faults.registry import FAMILIES
from harness.run.keyed_workload import MIXES
from harness.run.params import ON_REQUEST, SYSTEM_FAULTS, RunParams, SystemParams
from harness.systems.registry import SystemUnknown, create, load, names, shown


class SystemUnusable(ValueError):
    """The run cannot be made as asked for. ``option`` is that of the command line which has to change."""

    def __init__(self, message: str, option: str) -> None:
        super().__init__(message)
        self.option = option


def params_for(
    params: RunParams,
    system: str,
    model: str,
    options: Sequence[str],
    *,
    chose_faults: bool = True,
) -> SystemParams:
    """The parameters of a run with this system. ``options`` are given as ``name`` or ``name=value``. Unless the faults
    were chosen, those that no other system can have are left out.

    Raises ``SystemUnusable``.
    """
    if sys.platform != "linux":
        raise SystemUnusable(
            "other systems are tested on Linux alone, which tells who is connected with whom", "--system"
        )
    if system.endswith(".py"):
        path = Path(system).resolve()
        if not path.is_file():
            raise SystemUnusable(f"there is no file {system}", "--system")
        system = str(path)
    try:
        adapter = load(system)
    except SystemUnknown as error:
        raise SystemUnusable(str(error), "--system") from error
    model = model or adapter.models[0]
    if model not in adapter.models or model not in MIXES:
        known = ", ".join(name for name in adapter.models if name in MIXES)
        where = f"The adapter's attribute `models` lists those it supports, out of {', '.join(MIXES)}"
        raise SystemUnusable(f"there are no clients for the model {model!r}: known are {known}. {where}", "--model")
    chosen: dict[str, str] = {}
    for option in options:
        name, _, value = option.partition("=")
        if name not in adapter.options:
            known = "; ".join(f"{known} ({what})" for known, what in adapter.options.items()) or "none"
            raise SystemUnusable(f"there is no option {name!r}: known are {known}", "--option")
        chosen[name] = value or "true"
    try:
        create(system, model, chosen)
    except SystemUnknown as error:
        raise SystemUnusable(str(error), "--system") from error
    if params.trace and not adapter.capabilities.traces:
        raise SystemUnusable(f"{shown(system)} does not record traces", "--trace")
    possible = [
        name for name, family in FAMILIES.items() if family.requires != "disk" or adapter.capabilities.disk_faults
    ]
    foreign = [family for family in params.faults if family not in possible]
    if foreign and chose_faults:
        raise SystemUnusable(
            f"{', '.join(foreign)} {'needs' if len(foreign) == 1 else 'need'} a node of Telegraft. Faults of other "
            f"systems are {', '.join(possible)}",
            "--faults",
        )
    optional = params.faults if chose_faults else (*ON_REQUEST, *params.named_faults)
    kept = tuple(name for name in params.faults if name in possible and name in (*SYSTEM_FAULTS, *optional))
    return SystemParams(
        **{**params.model_dump(), "faults": kept},
        adapter=system,
        model=model,
        options=chosen,
        operations=tuple(MIXES[model].weights),
        fault_s=adapter.fault_s,
        has_leader=adapter.has_leader,
    )


def listed() -> str:
    """All systems, a paragraph each: models, options, version or what is missing."""
    lines = []
    for name in names():
        try:
            adapter = load(name)
        except SystemUnknown as error:
            lines.append(f"{name}: {error}")
            continue
        system = adapter()
        there = f"installed, version {system.version() or 'unknown'}"
        lines.append(f"{name}: {system.missing() or there}")
        lines.append(f"    --model {', '.join(adapter.models)}")
        lines += [f"    --option {option}: {what}" for option, what in adapter.options.items()]
    return "\n".join(lines)
