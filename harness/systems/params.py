"""The parameters of a run that tests a system through its adapter, and their validation against that adapter."""

import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, ClassVar, Self

import pydantic

from linearizability.history import CheckError
from linearizability.models import stable_name
from telegraft.harness.cluster.topology import Topology
from telegraft.harness.faults.cluster_schedule import FAULT_S
from telegraft.harness.faults.families.adapter_fault import NAME, AdapterFault, check_declaration
from telegraft.harness.faults.families.crash_images import CrashImages
from telegraft.harness.faults.families.rolling_restart import RollingRestart
from telegraft.harness.faults.registry import FAMILIES
from telegraft.harness.params.base import (
    ALL_FAULTS,
    DEFAULT_FAULTS,
    DEFAULT_NODES,
    DEFAULT_RATE,
    OPTIONAL_FAULTS,
    SYSTEM_FILES,
    Checker,
    OptionFinder,
    Params,
    Subject,
    check_families,
    check_targets,
)
from telegraft.harness.params.defaults import DEFAULT_CLIENTS
from telegraft.harness.params.shape import Shape, describe_invalid_part
from telegraft.harness.randomness import substream
from telegraft.harness.systems import attributes
from telegraft.harness.systems.registry import (
    SystemUnusable,
    check_attributes,
    create,
    describe_options,
    display_name,
    load,
    option_ranges,
    reporting_errors,
)
from telegraft.harness.systems.system import System
from telegraft.harness.verdict.checker_process import load_model
from telegraft.harness.workloads.adapter_error import AdapterError, call_method
from telegraft.harness.workloads.built_in_workloads import WORKLOADS
from telegraft.harness.workloads.load_workload import LOAD, LOAD_WEIGHT
from telegraft.harness.workloads.recorded_calls import PINNED_WRITERS
from telegraft.harness.workloads.words import words_of
from telegraft.harness.workloads.workload import Workload
from telegraft.impl.cli.portable_paths import portable
from telegraft.impl.runtime.output import print_warning
lazy from telegraft.harness.systems.inherited_variables import describe_change, record_variables
lazy from telegraft.harness.systems.service.adapter import file_warnings, tier_sizes

SYSTEM_FAULTS = tuple(name for name in DEFAULT_FAULTS if not FAMILIES[name].requires)
"""The default fault families with ``--system``: those that work with any program."""

TIER_FAULTS = (*SYSTEM_FAULTS, RollingRestart.name)
"""The default fault families of a system with tiers."""

TIER_LOADS = ((DEFAULT_CLIENTS, DEFAULT_RATE), (DEFAULT_CLIENTS, DEFAULT_RATE), (12, DEFAULT_RATE))
"""What a campaign draws for it. A request passes through several programs, and workers must keep up."""


class SystemParams(Params):
    """The parameters of a run with ``--system``."""

    kind: ClassVar[str] = "system"

    adapter: str  # a name in ``telegraft.harness.systems.registry``, or the path of a file
    model: str
    options: dict[str, str] = pydantic.Field(default_factory=dict)
    drawn_options: dict[str, str] = pydantic.Field(default_factory=dict)  # from the seed; ``options`` take precedence
    # How to check the history. A new run has what its workload says.
    checker: Checker = pydantic.Field(default_factory=lambda fields: Checker(model=fields["model"], partition_by="key"))
    adapter_faults: tuple[AdapterFault, ...] = ()  # all that the adapter declares; ``faults`` has the selected ones
    operations: tuple[str, ...]  # the operation types that clients use
    fault_s: tuple[float, float] = FAULT_S
    has_leader: bool = True
    tiers: dict[str, int] = pydantic.Field(default_factory=dict)  # the size of each
    faults: tuple[str, ...] = SYSTEM_FAULTS
    is_rate_fixed: bool = True  # else the clients slow down while the workers lag
    variables: dict[str, str | None] = pydantic.Field(default_factory=dict)  # see ``inherited_variables``

    @property
    def subject(self) -> Subject:
        built_in = TIER_FAULTS if self.tiers else SYSTEM_FAULTS
        return Subject(
            system=self.adapter,
            checker=self.checker,
            operations=self.operations,
            default_faults=(*built_in, *(fault.name for fault in self.adapter_faults if fault.by_default)),
            fault_s=self.fault_s,
            has_leader=self.has_leader,
            has_adapter=True,
            has_targeted_faults=True,
            has_load=self.has_load,
            operation_weight=LOAD_WEIGHT if self.has_load else 1,
            user_file=self.adapter if self.adapter.endswith(SYSTEM_FILES) else "",
            options=self.all_options,
            own_faults=self.adapter_faults,
            tiers=self.tiers,
            loads=TIER_LOADS if self.tiers else (),
        )

    @property
    def has_jobs(self) -> bool:
        return _has_jobs(self.tiers, self.model)

    @property
    def paces_adds(self) -> bool:
        return self.has_jobs and not self.is_rate_fixed and self.rate_per_client == DEFAULT_RATE

    @property
    def has_load(self) -> bool:
        """Whether the workload is the ``load`` of a TOML file."""
        return self.model == LOAD and self.adapter.endswith(".toml")

    @property
    def pinned_writers(self) -> int:
        """The extra writers on each node. With a load, ``--clients`` says how many copies of the script run."""
        return 0 if self.has_load else PINNED_WRITERS

    @property
    def all_options(self) -> dict[str, str]:
        """The adapter's options in this run, drawn or given."""
        return self.drawn_options | self.options

    def workload(self) -> Workload:
        return create(self.adapter, self.model, self.all_options).workload()

    def with_seed(self, seed: int, *, draws_all: bool = False) -> Self:
        """Raises ``SystemUnusable``."""
        return self.changed(**_fields_of_seed(self.adapter, self.model, self.options, seed, draws_all=draws_all))

    def with_local_code(self, file: str, finder: OptionFinder) -> Self:
        """Also find the files that the options and the model name. Raises ``SystemUnusable``."""
        options = {name: finder.option(name, value) for name, value in self.options.items()}
        params = self.changed(adapter=file or self.adapter, options=options)
        if list(_tiers(params.adapter).items()) != list(self.tiers.items()):
            raise SystemUnusable(f"the tiers of {params.adapter} have changed, so the run's faults do not fit them")
        for fault in self.adapter_faults:
            if fault.name in self.actions and not _has_action(load(params.adapter), fault):
                raise SystemUnusable(f"the run's action {fault.name} is gone from {params.adapter}, or has other keys")
        if self.variables and (change := describe_change(load(params.adapter), self.variables)):
            raise SystemUnusable(change)
        if not (".py:" in self.checker.model or self.checker.model.endswith(".py")):
            return params

        system = create(params.adapter, params.model, params.all_options)
        with reporting_errors(f"`workload` of {display_name(params.adapter)} failed"):
            model = _checker(system.workload(), system.chosen).model
        return params.changed(checker=dict(self.checker) | {"model": model})

    def saved(self) -> dict[str, Any]:
        fields: dict[str, Any] = super().saved() | {"adapter": portable(self.adapter, self.workdir)}
        fields["checker"]["model"] = portable(self.checker.model, self.workdir)
        return fields

    def command_options(self, faults: Sequence[str], out: Path) -> list[str]:
        more = ["--system", portable(self.adapter, self.workdir), "--model", self.model]
        for name, value in self.all_options.items():
            more += ["--option", f"{name}={value}"]
        return super().command_options(faults, out) + more


def system_fields(
    system: str, model: str, options: Sequence[str], given: Mapping[str, Any], adapter_faults: Sequence[str] = ()
) -> dict[str, Any]:
    """Load a system, and return the ``given`` fields of ``SystemParams`` with all others. Raises ``SystemUnusable``.

    Each option is ``name`` or ``name=value``. ``adapter_faults`` are the names in ``--faults`` that are not built in.
    """
    if sys.platform != "linux":
        raise SystemUnusable("--system requires Linux, to attribute connections to processes")
    if system.endswith(SYSTEM_FILES):
        path = Path(system).resolve()
        if not path.is_file():
            raise SystemUnusable(f"{system} does not exist")
        system = str(path)

    adapter = load(system)
    for warning in file_warnings(adapter):
        print_warning(warning)
    check_attributes(adapter)

    model = model or adapter.models[0]
    _check_model(adapter, model)
    chosen = _parse_options(adapter, options)
    tiers = _tiers(system)
    _check_features(adapter, display_name(system), tiers, given)

    faults = _supported_faults(adapter, given.get("faults", SYSTEM_FAULTS), given.get("named_faults", ()))
    if tiers and ALL_FAULTS in adapter_faults:
        faults = tuple(name for name in FAMILIES if name in (*faults, *TIER_FAULTS))
    own = _own_faults(adapter, adapter_faults, has_images=CrashImages.name in faults)
    has_only_images = faults and not own and all(FAMILIES[name].requires == "images" for name in faults)

    return {
        "nodes": 1 if has_only_images else DEFAULT_NODES,
        "operation_timeout_s": adapter.operation_timeout_s,
        **given,
        "adapter": system,
        "model": model,
        "options": chosen,
        "adapter_faults": tuple(adapter.faults),
        "faults": (*faults, *own),
        "named_faults": (*given.get("named_faults", ()), *(name for name in own if name in adapter_faults)),
        "fault_s": adapter.fault_s,
        "has_leader": adapter.has_leader,
        "tiers": tiers,
        "is_rate_fixed": "rate_per_client" in given or not _has_jobs(tiers, model),
        "variables": record_variables(adapter) if system.endswith(SYSTEM_FILES) else {},
        **_fields_of_seed(system, model, chosen, given["seed"]),
    }


def _has_jobs(tiers: Mapping[str, int], model: str) -> bool:
    workload = WORKLOADS.get(model)
    return bool(tiers and workload and workload.settle_s)


def _own_faults(adapter: type[System], named: Sequence[str], *, has_images: bool) -> list[str]:
    """Return the ``named`` faults of the adapter. ``ALL_FAULTS`` among the names selects its default ones."""
    try:
        _check_declarations(adapter)
    except ValueError as error:
        raise SystemUnusable(str(error), "--system") from error
    try:
        known = [*FAMILIES, *(fault.name for fault in adapter.faults)]
        check_families((name for name in named if name != ALL_FAULTS), known)
    except ValueError as error:
        raise SystemUnusable(str(error), "--faults") from error

    wanted = [fault for fault in adapter.faults if fault.name in named or (fault.by_default and ALL_FAULTS in named)]
    if has_images:  # they call the actions that have only ``run`` anyway
        wanted = [fault for fault in wanted if fault.while_down or not fault.run]
    return [fault.name for fault in wanted]


def _check_declarations(adapter: type[System]) -> None:
    taken = {*FAMILIES, ALL_FAULTS, "none"}
    for fault in adapter.faults:
        if not isinstance(fault, AdapterFault):
            raise ValueError(f"`faults` of the adapter must list AdapterFault objects, but has {fault!r}")
        if not NAME.fullmatch(str(fault.name)) or fault.name in taken:
            raise ValueError(f"the adapter's fault {fault.name!r} needs an unused name of a-z, 0-9 and dashes")
        taken.add(fault.name)
        check_declaration(fault, adapter)


def _fields_of_seed(
    name: str, model: str, options: Mapping[str, str], seed: int, *, draws_all: bool = False
) -> dict[str, Any]:
    """Draw the options in ``System.option_ranges``, on which the workload may depend in turn.

    ``draws_all`` adds those in ``System.campaign_option_ranges``.
    """
    adapter = load(name)
    ranges = option_ranges(adapter) if draws_all else adapter.option_ranges
    drawn = {  # each from a generator of its own, so that setting one option does not change the others
        option: str(substream(seed, "option", option).choice(values))
        for option, values in ranges.items()
        if option not in options
    }

    system = create(name, model, {**drawn, **options})
    with reporting_errors(f"`workload` of {display_name(name)} failed"):
        workload = call_method(system.workload)
        if not isinstance(workload, Workload):
            raise TypeError(f"it must return an instance of a subclass of Workload, not {workload!r}")
        if problem := attributes.describe_wrong_attribute(workload, attributes.OF_WORKLOAD, "workload"):
            raise AdapterError(problem)
        _check_shape_ranges(workload)
        operations = tuple(workload.operations)
        checker = _checker(workload, system.chosen)

    known = describe_options(adapter, workload.check_options)
    if unknown := [option for option in options if option not in known]:
        available = "; ".join(f"{option} ({what})" for option, what in known.items()) or "none"
        raise SystemUnusable(f"unknown option {unknown[0]!r}; available options: {available}", "--option")
    try:
        load_model(checker.model, checker.partition_by, checker.options)
    except (CheckError, ValueError) as error:
        at_fault = "--option" if checker.options.keys() & options.keys() else "--system"
        raise SystemUnusable(f"the workload cannot be checked: {error}", at_fault) from error
    return {"seed": seed, "drawn_options": drawn, "operations": operations, "checker": checker}


def _has_action(adapter: type[System], action: AdapterFault) -> bool:
    return any(
        (one.name, one.run, one.while_down) == (action.name, action.run, action.while_down) for one in adapter.faults
    )


def _tiers(system: str) -> dict[str, int]:
    return tier_sizes(load(system)) if system.endswith(".toml") else {}


def _check_model(adapter: type[System], model: str) -> None:
    supported = [name for name in adapter.models if name in WORKLOADS or adapter.workload is not System.workload]
    if model not in supported:
        where = words_of(adapter).model_advice.format(", ".join(WORKLOADS))
        expected = f"; expected one of {', '.join(supported)}" if supported else ""
        raise SystemUnusable(f"unsupported model {model!r}{expected}. {where}", "--model")


def _parse_options(adapter: type[System], options: Sequence[str]) -> dict[str, str]:
    """Return the value of each ``--option``. A bare name means "true"."""
    for name, values in option_ranges(adapter).items():
        if name in options and str(values[0]).lower() not in ("true", "false"):
            raise SystemUnusable(f"{name} needs a value, as in {name}={values[0]}", "--option")

    chosen = {}
    for option in options:
        name, _, value = option.partition("=")
        chosen[name] = value or "true"
    return chosen


def _check_features(adapter: type[System], name: str, tiers: Mapping[str, int], given: Mapping[str, Any]) -> None:
    """Raise ``SystemUnusable`` if the run needs a port, a leader, a tier or traces that the system lacks."""
    for port in given.get("fault_ports", ()):
        if port not in adapter.ports:
            raise SystemUnusable(f"unknown port {port!r}; expected any of {', '.join(adapter.ports)}", "--fault-ports")
        if tiers:
            raise SystemUnusable("the ports of tiers have no names; choose a tier with --targets", "--fault-ports")

    targets = given.get("targets", ())
    for target in targets:
        if target in ("leader", "follower") and not adapter.has_leader:
            raise SystemUnusable(f"{name} has no {target}; use minority, majority or all", "--targets")
    try:
        check_targets(targets, Topology(DEFAULT_NODES, tiers))
    except ValueError as error:
        raise SystemUnusable(str(error), "--targets") from None

    if given.get("trace") and not adapter.capabilities.traces:
        raise SystemUnusable(f"{name} does not record traces", "--trace")


def _supported_faults(adapter: type[System], faults: Sequence[str], named: Sequence[str]) -> tuple[str, ...]:
    """Return the built-in fault families to inject. Those that the user chose must all be supported."""
    possible = [
        name for name, family in FAMILIES.items() if family.requires != "disk" or adapter.capabilities.disk_faults
    ]
    chosen = named if set(faults).issuperset(DEFAULT_FAULTS) else faults
    if unsupported := [name for name in chosen if name not in possible]:
        message = f"this system does not support {', '.join(unsupported)}; expected any of {', '.join(possible)}"
        raise SystemUnusable(message, "--faults")
    wanted = (*SYSTEM_FAULTS, *OPTIONAL_FAULTS, *chosen)
    return tuple(name for name in faults if name in possible and name in wanted)


def _check_shape_ranges(workload: Workload) -> None:
    """Raise ``TypeError`` if a campaign could draw something that is not a shape."""
    if not isinstance(workload.max_clients, int) or workload.max_clients < 1:
        raise TypeError(f"`max_clients` must be a positive integer, not {workload.max_clients!r}")
    for name, values in workload.shape_ranges().items():
        if name not in Shape.model_fields:
            raise TypeError(f"`shape_ranges` has {name!r}; expected any of {', '.join(Shape.model_fields)}")
        if isinstance(values, str) or not isinstance(values, Sequence) or not values:
            raise TypeError(f"`shape_ranges` must give {name} a non-empty tuple, list or range, not {values!r}")
        try:
            for value in values:
                Shape.model_validate({name: value})
        except pydantic.ValidationError as invalid:
            raise TypeError(f"`shape_ranges` has an {describe_invalid_part(invalid)}") from None


def _checker(workload: Workload, chosen: Mapping[str, str]) -> Checker:
    """Return the arguments with which another process can check the workload's history."""
    model = workload.model
    has_final_reads = workload.settle_s > 0 and type(workload).read_request is not Workload.read_request
    if str(model).startswith("eventual-") and not has_final_reads:
        raise TypeError(f"{model} needs `read_request` and a positive `settle_s`, or a stale read looks like a loss")
    if not isinstance(model, str):
        if not isinstance(model, type) or model.__qualname__ != model.__name__:
            raise TypeError(f"`model` must be a name, or a class at the top level of a module, not {model!r}")
        module = sys.modules[model.__module__]
        model = f"{module.__name__ if module.__package__ else module.__file__}:{model.__name__}"
    options = {name: chosen.get(name, default) for name, default in workload.check_options.items()}
    return Checker(model=stable_name(model), partition_by=workload.partition_by, options=options)
