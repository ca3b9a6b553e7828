"""Finds systems by name or by the path of an adapter, and validates the options of a run against them.

A package registers an adapter in the entry-point group ``telegraft.systems``: the entry point has the system's name and
loads a subclass of ``System``. No adapter is imported before it is requested.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from difflib import get_close_matches
from importlib.metadata import EntryPoint, entry_points
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from typing import TypeVar

import pydantic

from harness.faults.registry import FAMILIES
from harness.randomness import substream
from harness.run.adapter_error import MODULE, AdapterError, call_method, is_interruption
from harness.run.built_in_workloads import WORKLOADS
from harness.run.checker_process import load_model
from harness.run.options import describe_invalid_part
from harness.run.params import (
    DEFAULT_FAULTS,
    OPTIONAL_FAULTS,
    SYSTEM_FAULTS,
    SYSTEM_FILES,
    Checker,
    RunParams,
    SystemParams,
)
from harness.run.workload import Workload
from harness.shape import Shape
from harness.systems import attributes
from harness.systems.adapter_calls import describe_error
from harness.systems.system import System
from impl.runtime.output import ERROR
from linearizability.history import CheckError

P = TypeVar("P", bound=RunParams)

GROUP = "telegraft.systems"

MIN_SIMILARITY = 0.85
"""Names that are at least this similar differ in about one letter."""

BUILT_IN = {
    "chat": "harness.chat.system:Chat",
    "etcd": "harness.systems.adapters.etcd:Etcd",
    "nats": "harness.systems.adapters.nats:Nats",
    "patroni": "harness.systems.adapters.patroni:Patroni",
    "mariadb": "harness.systems.adapters.mariadb:MariaDB",
    "postgresql": "harness.systems.adapters.postgresql:PostgreSQL",
    "pysyncobj": "harness.systems.adapters.pysyncobj:PySyncObj",
    "rabbitmq": "harness.systems.adapters.rabbitmq:RabbitMQ",
    "redis": "harness.systems.adapters.redis:Redis",
    "valkey": "harness.systems.adapters.redis:Valkey",
    "zookeeper": "harness.systems.adapters.zookeeper:ZooKeeper",
}


class SystemUnusable(ValueError):
    """A system is unknown, broken or unsuitable for the run. ``option`` is the command-line option at fault."""

    def __init__(self, message: str, option: str = "--system") -> None:
        super().__init__(message)
        self.option = option


def names() -> list[str]:
    """Return the sorted names of all systems."""
    return sorted(_entry_points())


def _entry_points() -> dict[str, EntryPoint]:
    """Return the entry points by name. Built-in systems take precedence."""
    own = {name: EntryPoint(name, value, GROUP) for name, value in BUILT_IN.items()}
    return {point.name: point for point in entry_points(group=GROUP)} | own


@contextmanager
def _reporting_errors(context: str) -> Iterator[None]:
    """Convert an error in an adapter to ``SystemUnusable``."""
    try:
        yield
    except AdapterError as error:
        raise SystemUnusable(str(error)) from error
    except BaseException as error:
        if is_interruption(error):
            raise
        if sys.platform == "win32" and isinstance(error, ModuleNotFoundError):
            raise  # the command line explains that the harness needs Linux or macOS
        raise SystemUnusable(f"{context}: {describe_error(error)}") from error


def load(system: str) -> type[System]:
    """Return the adapter class for a name or a file path. Raises ``SystemUnusable``."""
    if system.endswith(".py"):
        return _from_file(Path(system))
    if system.endswith(".toml"):
        return _from_description(Path(system))
    point = _entry_points().get(system)
    if point is None:
        raise SystemUnusable(
            f"unknown system {system!r}; expected one of {', '.join(names())}, or the path of a .toml or .py file"
        )
    with _reporting_errors(f"cannot load the adapter {point.value} of {system}"):
        found = point.load()
    if not (isinstance(found, type) and issubclass(found, System)):
        raise SystemUnusable(f"{point.value} is not a subclass of telegraft.harness.systems.System")
    return found


def create(system: str, model: str = "", chosen: Mapping[str, str] | None = None) -> System:
    """Instantiate an adapter. Raise ``SystemUnusable`` if that fails or the system is not installed."""
    adapter = load(system)
    with _reporting_errors(f"the adapter of {display_name(system)} failed"):
        instance = adapter(model, chosen)
        problem = attributes.describe_wrong_attribute(instance, attributes.OF_INSTANCE) or call_method(instance.missing)
    if not problem and adapter.own_network:
        from harness.cluster.machines.private_network import describe_obstacle

        problem = describe_obstacle()
    if problem:
        raise SystemUnusable(str(problem))
    return instance


def _from_description(path: Path) -> type[System]:
    from harness.systems.service.adapter import adapter_for
    from impl.runtime.config import ConfigError

    try:
        return adapter_for(path)
    except ConfigError as error:
        raise SystemUnusable(str(error)) from error


def _from_file(path: Path) -> type[System]:
    name = f"{MODULE}{path.stem}"
    spec = spec_from_file_location(name, path)
    assert spec is not None
    assert spec.loader is not None
    module = module_from_spec(spec)
    sys.modules[name] = module  # dataclasses look themselves up there
    with _reporting_errors(f"{path} cannot be loaded"):
        spec.loader.exec_module(module)

    classes = [value for value in vars(module).values() if isinstance(value, type)]
    adapters: list[type[System]] = [cls for cls in classes if System in cls.__mro__ and cls.__module__ == name]
    if len(adapters) != 1:
        listed = ", ".join(cls.__name__ for cls in adapters) or "none"
        raise SystemUnusable(f"{path} needs one subclass of telegraft.harness.systems.System, and has {listed}")
    if unfinished := sorted(adapters[0].__abstractmethods__):
        raise SystemUnusable(f"{path}: {adapters[0].__name__} lacks {', '.join(unfinished)}")
    return adapters[0]


def display_name(system: str) -> str:
    """Return the name to show for a system: the file's stem if ``system`` is a path, else ``system`` itself."""
    return Path(system).stem if system.endswith(SYSTEM_FILES) else system


def params_for(
    params: RunParams,
    system: str,
    model: str,
    options: Sequence[str],
    *,
    chose_faults: bool = True,
    adapter_faults: Sequence[str] = (),
) -> SystemParams:
    """Validate and return the parameters for a run with this system. Raises ``SystemUnusable``.

    Each option is ``name`` or ``name=value``. Unless ``chose_faults``, only named fault families must be supported.
    ``adapter_faults`` are the names in ``--faults`` that are not built in.
    """
    if sys.platform != "linux":
        raise SystemUnusable("--system requires Linux, to attribute connections to processes")
    if system.endswith(SYSTEM_FILES):
        path = Path(system).resolve()
        if not path.is_file():
            raise SystemUnusable(f"{system} does not exist")
        system = str(path)

    adapter = load(system)
    for warning in misspellings(adapter):
        ERROR.write_line(f"warning: {warning}")
    _check_attributes(adapter)

    model = model or adapter.models[0]
    _check_model(adapter, model)
    chosen = _parse_options(adapter, options)
    _check_features(adapter, display_name(system), params)
    faults = _supported_faults(adapter, params, chose_faults=chose_faults)

    fields = params.model_dump() | {"faults": faults}
    if "operation_timeout_s" not in params.model_fields_set:
        fields["operation_timeout_s"] = adapter.operation_timeout_s
    described = SystemParams(
        **fields,
        adapter=system,
        model=model,
        options=chosen,
        operations=(),
        fault_s=adapter.fault_s,
        has_leader=adapter.has_leader,
    )
    # The first round checks the adapter's declarations alone, so that an error names the option at fault.
    for named, at_fault in (((), "--system"), (adapter_faults, "--faults")):
        try:
            complete = described.with_adapter_faults(adapter, adapter.faults, named)
        except ValueError as error:
            raise SystemUnusable(str(error), at_fault) from error
    return with_seed(complete, params.seed)


def _check_model(adapter: type[System], model: str) -> None:
    supported = [name for name in adapter.models if name in WORKLOADS or adapter.workload is not System.workload]
    if model not in supported:
        where = f"The adapter's attribute `models` lists those it supports, out of {', '.join(WORKLOADS)}"
        expected = f"; expected one of {', '.join(supported)}" if supported else ""
        raise SystemUnusable(f"unsupported model {model!r}{expected}. {where}, or its own `workload`", "--model")


def _option_ranges(adapter: type[System]) -> dict[str, Sequence[object]]:
    return {**adapter.campaign_option_ranges, **adapter.option_ranges}


def _parse_options(adapter: type[System], options: Sequence[str]) -> dict[str, str]:
    """Return the value of each ``--option``. A bare name means "true"."""
    for name, values in _option_ranges(adapter).items():
        if name in options and str(values[0]).lower() not in ("true", "false"):
            raise SystemUnusable(f"{name} needs a value, as in {name}={values[0]}", "--option")

    chosen = {}
    for option in options:
        name, _, value = option.partition("=")
        chosen[name] = value or "true"
    return chosen


def _check_features(adapter: type[System], name: str, params: RunParams) -> None:
    """Raise ``SystemUnusable`` if the run needs a port, a leader or traces that the system lacks."""
    for port in params.fault_ports:
        if port not in adapter.ports:
            raise SystemUnusable(f"unknown port {port!r}; expected any of {', '.join(adapter.ports)}", "--fault-ports")
    for target in params.targets:
        if target in ("leader", "follower") and not adapter.has_leader:
            raise SystemUnusable(f"{name} has no {target}; use minority, majority or all", "--targets")
    if params.trace and not adapter.capabilities.traces:
        raise SystemUnusable(f"{name} does not record traces", "--trace")


def _supported_faults(adapter: type[System], params: RunParams, *, chose_faults: bool) -> tuple[str, ...]:
    """Return the built-in fault families to inject. Those that the user chose must all be supported."""
    possible = [
        name for name, family in FAMILIES.items() if family.requires != "disk" or adapter.capabilities.disk_faults
    ]
    named = params.faults if chose_faults else params.named_faults
    if not chose_faults and set(named).issuperset(DEFAULT_FAULTS) and not adapter.capabilities.disk_faults:
        named = ()  # the commands of earlier releases spell out `all`

    if unsupported := [name for name in named if name not in possible]:
        message = f"this system does not support {', '.join(unsupported)}; expected any of {', '.join(possible)}"
        raise SystemUnusable(message, "--faults")
    wanted = (*SYSTEM_FAULTS, *OPTIONAL_FAULTS, *named)
    return tuple(name for name in params.faults if name in possible and name in wanted)


def with_seed(params: P, seed: int, *, draws_all: bool = False) -> P:
    """Return the parameters of the same run with this seed. Raises ``SystemUnusable``.

    For a system, this draws the options in ``System.option_ranges``, on which the workload may depend in turn.
    ``draws_all`` adds those in ``System.campaign_option_ranges``.
    """
    if not isinstance(params, SystemParams):
        return params.model_copy(update={"seed": seed})

    adapter = load(params.adapter)
    ranges = _option_ranges(adapter) if draws_all else adapter.option_ranges
    drawn = {  # each from a generator of its own, so that setting one option does not change the others
        name: str(substream(seed, "option", name).choice(values))
        for name, values in ranges.items()
        if name not in params.options
    }

    system = create(params.adapter, params.model, drawn | params.options)
    with _reporting_errors(f"`workload` of {display_name(params.adapter)} failed"):
        workload = call_method(system.workload)
        if not isinstance(workload, Workload):
            raise TypeError(f"it must return an instance of a subclass of Workload, not {workload!r}")
        if problem := attributes.describe_wrong_attribute(workload, attributes.OF_WORKLOAD, "workload"):
            raise AdapterError(problem)
        _check_shape_ranges(workload)
        operations = tuple(workload.operations)
        checker = _checker(workload, system.chosen)

    known = _describe_options(adapter, workload.check_options)
    if unknown := [name for name in params.options if name not in known]:
        available = "; ".join(f"{name} ({what})" for name, what in known.items()) or "none"
        raise SystemUnusable(f"unknown option {unknown[0]!r}; available options: {available}", "--option")
    try:
        load_model(checker.model, checker.partition_by, checker.options)
    except (CheckError, ValueError) as error:
        at_fault = "--option" if checker.options.keys() & params.options.keys() else "--system"
        raise SystemUnusable(f"the workload cannot be checked: {error}", at_fault) from error
    return params.model_copy(
        update={"seed": seed, "drawn_options": drawn, "operations": operations, "checker": checker}
    )


def with_current_model(params: SystemParams) -> SystemParams:
    """Return a saved run's parameters with the model file that its adapter names now. Raises ``SystemUnusable``."""
    if params.checker is None or ".py:" not in params.checker.model:
        return params

    system = create(params.adapter, params.model, params.all_options)
    with _reporting_errors(f"`workload` of {display_name(params.adapter)} failed"):
        model = _checker(system.workload(), system.chosen).model
    return params.model_copy(update={"checker": params.checker.model_copy(update={"model": model})})


def misspellings(adapter: type[System]) -> Iterator[str]:
    """Describe each name in the adapter that is nearly that of an attribute of ``System`` which it does not set."""
    own = {name for base in adapter.__mro__ if base not in System.__mro__ for name in vars(base)}
    unset = [name for name in vars(System) if name not in own and not name.startswith("_")]
    for name in sorted(own - vars(System).keys()):
        if not name.startswith("_") and (meant := get_close_matches(name, unset, 1, MIN_SIMILARITY)):
            yield f"the harness does not use `{name}` of the adapter; did you mean `{meant[0]}`?"


def _check_attributes(adapter: type[System]) -> None:
    """Raise ``SystemUnusable`` if a class attribute has the wrong form."""
    if problem := attributes.describe_wrong_attribute(adapter, attributes.OF_CLASS):
        raise SystemUnusable(problem)
    if any(name not in adapter.ports for name in adapter.udp_ports):
        expected = f"a tuple of names from `ports` ({', '.join(adapter.ports)})"
        raise SystemUnusable(f"`udp_ports` of the adapter is {adapter.udp_ports!r}; expected {expected}")
    for name, values in _option_ranges(adapter).items():
        if isinstance(values, str) or not isinstance(values, Sequence) or not values:  # a set has no fixed order
            raise SystemUnusable(f"option_ranges[{name!r}] must be a non-empty tuple, list or range, not {values!r}")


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
    return Checker(model=model, partition_by=workload.partition_by, options=options)


def _describe_options(adapter: type[System], check_options: Mapping[str, str]) -> dict[str, str]:
    """Return the description of each name that ``--option`` accepts."""
    described = {name: f"as in `telegraft check --{name}`; default {value}" for name, value in check_options.items()}
    described |= adapter.options
    for name, values in _option_ranges(adapter).items():
        listed = repr(values) if isinstance(values, range) else ", ".join(map(str, values))
        seed = "each seed" if name in adapter.option_ranges else "each seed of a campaign"
        described[name] = "; ".join(filter(None, [described.get(name), f"{seed} draws one of {listed}"]))
    return described


def describe_systems() -> str:
    """Describe each system for ``--list-systems``: its version or missing dependencies, models and options."""
    lines = []
    for name in names():
        try:
            adapter = load(name)
            _check_attributes(adapter)
            with _reporting_errors("the adapter failed"):
                system = adapter()
                state = call_method(system.missing) or f"installed, version {call_method(system.version) or 'unknown'}"
        except SystemUnusable as error:
            lines.append(f"{name}: {error}")
            continue
        lines.append(f"{name}: {state}")
        lines.append(f"    --model {', '.join(adapter.models)}")
        lines += [f"    --option {option}: {what}" for option, what in _describe_options(adapter, {}).items()]
        if adapter.faults:
            lines.append(f"    --faults {', '.join(fault.name for fault in adapter.faults)}")
    return "\n".join(lines)
