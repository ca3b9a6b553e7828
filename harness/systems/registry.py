"""Finds systems by name or by the path of an adapter, and checks what they declare.

A package registers an adapter in the entry-point group ``telegraft.systems``: the entry point has the system's name and
loads a subclass of ``System``. No adapter is imported before it is requested.
"""

import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from importlib.metadata import EntryPoint, entry_points
from inspect import isfunction
from pathlib import Path

from linearizability.python_file import Neighbors, run_file, subclasses_in
from telegraft.harness.params.base import SYSTEM_FILES
from telegraft.harness.saved_runs.wrappers import import_module_at, read_wrapper, restore_import_path
from telegraft.harness.systems import attributes
from telegraft.harness.systems.adapter_calls import describe_error
from telegraft.harness.systems.system import System
from telegraft.harness.workloads.adapter_error import MODULE, AdapterError, call_method, is_interruption
lazy from telegraft.harness.cluster.machines.private_network import describe_obstacle
lazy from telegraft.harness.systems.service.adapter import adapter_for
lazy from telegraft.impl.runtime.config import ConfigError

GROUP = "telegraft.systems"

BUILT_IN = {
    "chat": "telegraft.harness.chat.system:Chat",
    "etcd": "telegraft.harness.systems.adapters.etcd:Etcd",
    "nats": "telegraft.harness.systems.adapters.nats:Nats",
    "patroni": "telegraft.harness.systems.adapters.patroni:Patroni",
    "mariadb": "telegraft.harness.systems.adapters.mariadb:MariaDB",
    "postgresql": "telegraft.harness.systems.adapters.postgresql:PostgreSQL",
    "pysyncobj": "telegraft.harness.systems.adapters.pysyncobj:PySyncObj",
    "rabbitmq": "telegraft.harness.systems.adapters.rabbitmq:RabbitMQ",
    "redis": "telegraft.harness.systems.adapters.redis:Redis",
    "valkey": "telegraft.harness.systems.adapters.redis:Valkey",
    "zookeeper": "telegraft.harness.systems.adapters.zookeeper:ZooKeeper",
}

_NEIGHBORS = Neighbors()  # an adapter is often named after the library that it imports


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
def reporting_errors(context: str) -> Iterator[None]:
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
    with reporting_errors(f"cannot load the adapter {point.value} of {system}"):
        found = point.load()
    if not (isinstance(found, type) and issubclass(found, System)):
        raise SystemUnusable(f"{point.value} is not a subclass of telegraft.harness.systems.System")
    return found


def create(system: str, model: str = "", chosen: Mapping[str, str] | None = None) -> System:
    """Instantiate an adapter. Raise ``SystemUnusable`` if that fails or the system is not installed."""
    adapter = load(system)
    with reporting_errors(f"the adapter of {display_name(system)} failed"):
        instance = adapter(model, chosen)
        problem = attributes.describe_wrong_attribute(instance, attributes.OF_INSTANCE) or call_method(instance.missing)
    if not problem and adapter.own_network:
        problem = describe_obstacle()
    if problem:
        raise SystemUnusable(str(problem))
    return instance


def _from_description(path: Path) -> type[System]:
    try:
        return adapter_for(path)
    except ConfigError as error:
        raise SystemUnusable(str(error)) from error


def _from_file(path: Path) -> type[System]:
    with reporting_errors(f"{path} cannot be loaded"):
        adapters = _adapters_in(path)

    if len(adapters) != 1:
        listed = ", ".join(cls.__name__ for cls in adapters) or "none"
        raise SystemUnusable(f"{path} needs one subclass of telegraft.harness.systems.System, and has {listed}")
    if unfinished := sorted(adapters[0].__abstractmethods__):
        raise SystemUnusable(f"{path}: {adapters[0].__name__} lacks {', '.join(unfinished)}")
    return adapters[0]


def _adapters_in(path: Path) -> list[type[System]]:
    if wrapper := read_wrapper(path):
        restore_import_path(wrapper)
        adapter = getattr(import_module_at(wrapper.file, wrapper.module), wrapper.name)
        return [adapter] if issubclass(adapter, System) else []

    _NEIGHBORS.add(path)
    return subclasses_in(run_file(path, MODULE + path.stem), System)


def display_name(system: str) -> str:
    """Return the name to show for a system: the file's stem if ``system`` is a path, else ``system`` itself."""
    return Path(system).stem if system.endswith(SYSTEM_FILES) else system


def version_of(system: System) -> str:
    """Raises ``AdapterError``."""
    version = call_method(system.version) if callable(system.version) else system.version
    return str(version or "").strip()


def option_ranges(adapter: type[System]) -> dict[str, Sequence[object]]:
    return {**adapter.campaign_option_ranges, **adapter.option_ranges}


def check_attributes(adapter: type[System]) -> None:
    """Raise ``SystemUnusable`` if a class attribute has the wrong form, or an ``override`` overrides nothing."""
    for name, member in vars(adapter).items():
        if isfunction(member) and hasattr(member, "__override__") and not hasattr(super(adapter, adapter), name):
            raise SystemUnusable(f"`{name}` of the adapter is marked with @override, but no base class has it")
    if problem := attributes.describe_wrong_attribute(adapter, attributes.OF_CLASS):
        raise SystemUnusable(problem)
    if any(name not in adapter.ports for name in adapter.udp_ports):
        expected = f"a tuple of names from `ports` ({', '.join(adapter.ports)})"
        raise SystemUnusable(f"`udp_ports` of the adapter is {adapter.udp_ports!r}; expected {expected}")
    for name, values in option_ranges(adapter).items():
        if isinstance(values, str) or not isinstance(values, Sequence) or not values:  # a set has no fixed order
            raise SystemUnusable(f"option_ranges[{name!r}] must be a non-empty tuple, list or range, not {values!r}")


def describe_options(adapter: type[System], check_options: Mapping[str, str]) -> dict[str, str]:
    """Return the description of each name that ``--option`` accepts."""
    described = {name: f"as in `telegraft check --{name}`; default {value}" for name, value in check_options.items()}
    described |= adapter.options
    for name, values in option_ranges(adapter).items():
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
            check_attributes(adapter)
            with reporting_errors("the adapter failed"):
                system = adapter()
                state = call_method(system.missing) or f"installed, version {version_of(system) or 'unknown'}"
        except SystemUnusable as error:
            lines.append(f"{name}: {error}")
            continue
        lines.append(f"{name}: {state}")
        lines.append(f"    --model {', '.join(adapter.models)}")
        lines += [f"    --option {option}: {what}" for option, what in describe_options(adapter, {}).items()]
        if adapter.faults:
            lines.append(f"    --faults {', '.join(fault.name for fault in adapter.faults)}")
    return "\n".join(lines)
