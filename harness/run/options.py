"""Turns the options of ``telegraft harness run`` into a run's parameters. Every function raises ``BadParameter``."""

import shlex
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

import pydantic
import typer

from telegraft.harness.faults.families.action import CallAction
from telegraft.harness.faults.families.corrupt_file import DamageFamily
from telegraft.harness.faults.families.double_request import DoubleRequest
from telegraft.harness.faults.families.kill import Kill
from telegraft.harness.faults.families.start_errors import StartErrors
from telegraft.harness.faults.family import TARGETS, group_sizes
from telegraft.harness.faults.registry import FAMILIES
from telegraft.harness.faults.tier_schedule import possible_victims
from telegraft.harness.params.base import ALL_FAULTS, DEFAULT_FAULTS, KINDS, Params
from telegraft.harness.params.defaults import RUNS
from telegraft.harness.params.shape import Shape, describe_invalid_part, part_name
from telegraft.impl.cli.arguments import given_arguments
from telegraft.impl.cli.portable_paths import portable

LINK_FAULTS = frozenset({"partition", "partial-partition", "slow-link", "client-link"})

ADD_KILLS = "to choose the kills yourself, use --faults kill,crash-images"

NOT_REPEATED = frozenset({"--seeds", "--minutes", "--scheduler", "--json", "--junit", "--markdown"})

FAULT_OPTIONS = frozenset(
    {
        "--faults",
        "--targets",
        "--fault-duration",
        "--fault-ports",
        "--lose-unsynced",
        "--unsynced-loss",
        "--file-system",
    }
)


def split_names(text: str) -> tuple[str, ...]:
    return tuple(filter(None, map(str.strip, text.split(","))))


def parse_faults(names: Sequence[str], *, has_adapter: bool) -> tuple[tuple[str, ...], list[str]]:
    """Return the built-in families among ``names``, and the names that are left for the adapter, including ``all``."""
    others = [name for name in names if name not in (*FAMILIES, "none")]
    if not has_adapter and (unknown := [name for name in others if name != ALL_FAULTS]):
        message = f"unknown fault family {unknown[0]!r}; expected one of {', '.join(FAMILIES)}, all, none"
        raise typer.BadParameter(message, param_hint="--faults")

    chosen = set(names)
    if ALL_FAULTS in names:
        chosen.update(DEFAULT_FAULTS)
    return tuple(name for name in FAMILIES if name in chosen), others


def parse_targets(text: str | None) -> tuple[str, ...]:
    if text is not None and not split_names(text):
        raise typer.BadParameter(f"it is empty; expected any of {', '.join(TARGETS)}", param_hint="--targets")
    return split_names(text or "")


def parse_fault_duration(text: str) -> tuple[float, float] | None:
    shortest, dots, longest = text.partition("..")
    try:
        return (float(shortest), float(longest if dots else shortest)) if text else None
    except ValueError:
        message = f"expected seconds, or a range such as 0.5..4, not {text!r}"
        raise typer.BadParameter(message, param_hint="--fault-duration") from None


def parse_shape(texts: Sequence[str]) -> Shape:
    fields = {part_name(field): field for field in Shape.model_fields}
    values = {}
    for part in split_names(",".join(texts)):
        name, _, value = part.partition("=")
        if part_name(name) not in fields:
            advice = f"use --{name}" if name in ("clients", "rate", "chats") else f"expected any of {', '.join(fields)}"
            raise typer.BadParameter(f"unknown part {name!r}; {advice}", param_hint="--shape")
        values[fields[part_name(name)]] = value

    try:
        return Shape.model_validate(values)
    except pydantic.ValidationError as invalid:
        raise typer.BadParameter(describe_invalid_part(invalid), param_hint="--shape") from None


def require_system(system: str, options: Mapping[str, object]) -> None:
    """Check that these options are given only with ``--system``."""
    for name, value in options.items():
        if value and not system:
            raise typer.BadParameter(f"{name} requires --system", param_hint=name)


def validated_params(kind: str = "run", **fields: Any) -> Params:
    params_class: type[Params] = resolve_name(KINDS[kind].params)
    try:
        return params_class(**fields)
    except pydantic.ValidationError as invalid:
        error = invalid.errors()[0]
        if error["loc"] == ("name",):
            message = f"invalid name {fields['name']!r}; use letters, digits, dots, dashes and underscores"
            raise typer.BadParameter(message, param_hint="--name") from None
        raise typer.BadParameter(
            ": ".join([*map(str, error["loc"]), error["msg"].removeprefix("Value error, ")])
        ) from None


def check_faults(params: Params, source: str) -> None:
    """Check that the faults suit the other options. ``source`` is the option that chose them."""
    if params.crash_states:
        _check_crash_images(params, source)
    if params.doubles_requests:
        _check_double_request(params, source)
    for name in params.faults:
        family = params.families.get(name)
        if not isinstance(family, DamageFamily):
            continue
        if params.topology.tiers and not possible_victims(family, params):
            needed = f"a tier of at least {family.min_nodes} nodes as its target"
            raise typer.BadParameter(f"{name} damages only a minority, so it needs {needed}", param_hint=source)
        if params.topology.size < family.min_nodes:
            needed = f"at least {family.min_nodes} nodes, not {params.nodes}"
            raise typer.BadParameter(f"{name} damages only a minority, so it needs {needed}", param_hint="--nodes")

    if params.fault_ports and LINK_FAULTS.isdisjoint(params.faults):
        message = f"it affects only link faults; add one of {', '.join(sorted(LINK_FAULTS))}"
        raise typer.BadParameter(message, param_hint="--fault-ports")
    _check_targets(params)
    if params.lose_unsynced and params.faults and not params.kills_nodes:
        message = f"--lose-unsynced requires the kill fault, but {source} has only {', '.join(params.faults)}"
        raise typer.BadParameter(message, param_hint="--lose-unsynced")
    if params.file_system != "posix" and params.faults and not params.loses_power:
        message = "--file-system requires --lose-unsynced or the power-loss fault"
        raise typer.BadParameter(message, param_hint="--file-system")


def _check_crash_images(params: Params, source: str) -> None:
    others = set(params.faults).difference(params.image_faults)
    has_kills = Kill.name in others
    if StartErrors.name in params.image_faults and params.subject.has_adapter and not params.topology.tiers:
        _check_start_errors(params, others)
    others -= {name for name in others if isinstance(params.families[name], CallAction)}
    refusals = [
        (not params.subject.has_adapter, "--faults", "needs --system; for the chat, use --system chat"),
        (
            params.topology.tiers,
            "--faults",
            "cannot test tiers: only the front has a health check, so nothing shows when the others have recovered. "
            "Test the store in a file of its own",
        ),
        (
            others - {Kill.name},
            source,
            "allows no other faults than kill: an image is started with all nodes and without any fault, so it must "
            "not depend on one. For a power loss at each place, use --lose-unsynced",
        ),
        (
            params.targets and not has_kills,
            "--targets",
            f"{'has only one node to hit' if params.nodes == 1 else 'chooses its own victims'}; {ADD_KILLS}",
        ),
        (params.fault_duration_s and not has_kills, "--fault-duration", f"has no faults that last; {ADD_KILLS}"),
        (params.unsynced_loss != "all", "--unsynced-loss", "lists its states, and draws none; use --lose-unsynced"),
    ]
    for applies, option, reason in refusals:
        if applies:
            raise typer.BadParameter(f"{params.image_faults[0]} {reason}", param_hint=option)


def _check_start_errors(params: Params, others: Collection[str]) -> None:
    if others:
        reason = "allows no other faults than crash-images: a start must show the effect of one failed call"
        raise typer.BadParameter(f"{StartErrors.name} {reason}", param_hint="--faults")
    if params.nodes > 1:
        reason = "needs a single node, since it starts that without its peers. Use --nodes 1"
        raise typer.BadParameter(f"{StartErrors.name} {reason}", param_hint="--nodes")


def _check_double_request(params: Params, source: str) -> None:
    name = DoubleRequest.name
    if not params.subject.has_load:
        reason = (
            "needs the `load` and `check` of a TOML file, since a model would take each copy for a duplicate. "
            "See `telegraft manual faults/applications`"
        )
        raise typer.BadParameter(f"{name} {reason}", param_hint=source)
    if params.targets and params.faults == (name,):
        raise typer.BadParameter(f"{name} affects all top-level nodes; remove --targets", param_hint="--targets")


def _check_targets(params: Params) -> None:
    if (params.targets or params.fault_duration_s) and not params.faults:
        raise typer.BadParameter("--targets and --fault-duration require faults", param_hint="--faults")

    sizes = group_sizes(params.nodes)
    too_large = [name for name in params.targets if sizes.get(name, 1) > sizes["minority"]]
    if too_large and all(params.families[name].exclusive for name in params.faults):
        message = f"{', '.join(params.faults)} may hit only a minority; remove {too_large[0]}, or add another fault"
        raise typer.BadParameter(message, param_hint="--targets")


def campaign_command(context: typer.Context, seeds: range) -> str:
    """Return the command that runs ``seeds`` with the options of the running command, except those for its output."""
    options = given_arguments(context, without=NOT_REPEATED)
    return shlex.join(["telegraft", "harness", "run", "--seeds", f"{seeds[0]}..{seeds[-1]}", *options])


def search_command(context: typer.Context, params: Params | None) -> str:
    """Return the running command with the faults of ``params``, or as it is for None, without options for output."""
    without = NOT_REPEATED - {"--minutes"}
    options = given_arguments(context, without=without | FAULT_OPTIONS if params else without)
    if params:
        options += [*params.drawing_options(), *params.effect_options()]
        if params.image_faults and "--nodes" not in options:  # those have another default
            options += ["--nodes", str(params.nodes)]
    return shlex.join(["telegraft", "harness", "run", *options])


def schedule_command(params: Params, schedule: Path, seeds: str) -> str:
    """Return the command that runs ``seeds`` with a schedule file, and with every other option that still applies."""
    if params.planned_s is None:  # a scripted scenario takes no schedule
        return ""
    changes = {
        "fault_ports": () if LINK_FAULTS.isdisjoint(params.faults) else params.fault_ports,
        "lose_unsynced": params.lose_unsynced and params.kills_nodes,
    }
    options = params.changed(**changes).command_options(["--schedule", portable(schedule)], RUNS)
    return shlex.join(["telegraft", "harness", "run", "--seeds", seeds, *options, "--fixed-shape", "--no-shrink"])
