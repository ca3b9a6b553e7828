"""The systems that can be tested by name, and adapters that people bring in a file or in a package.

A package makes its adapters known through the entry-point group ``telegraft.systems``: the entry point's name is that
of the system, and it loads to a subclass of ``System``. Nothing is imported before a system is asked for.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from importlib.metadata import EntryPoint, entry_points
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path

from harness.systems.adapter_errors import MODULE, words
from harness.systems.system import System

GROUP = "telegraft.systems"

IN_THE_BOX = {
    "chat": "harness.chat.system:Chat",
    "etcd": "harness.systems.adapters.etcd:Etcd",
    "nats": "harness.systems.adapters.nats:Nats",
    "patroni": "harness.systems.adapters.patroni:Patroni",
    "postgresql": "harness.systems.adapters.postgresql:PostgreSQL",
    "rabbitmq": "harness.systems.adapters.rabbitmq:RabbitMQ",
    "redis": "harness.systems.adapters.redis:Redis",
    "valkey": "harness.systems.adapters.redis:Valkey",
    "zookeeper": "harness.systems.adapters.zookeeper:ZooKeeper",
}


class SystemUnknown(ValueError):
    """There is no such system, or its adapter cannot be used. The message says why."""


def names() -> list[str]:
    """The names of all systems, in alphabetical order."""
    return sorted(_points())


def _points() -> dict[str, EntryPoint]:
    """By name; other packages cannot replace what is in the box."""
    own = {name: EntryPoint(name, value, GROUP) for name, value in IN_THE_BOX.items()}
    return {point.name: point for point in entry_points(group=GROUP)} | own


def load(system: str) -> type[System]:
    """The adapter with this name, or in this file. Raises ``SystemUnknown``."""
    if system.endswith(".py"):
        return _from_file(Path(system))
    point = _points().get(system)
    if point is None:
        raise SystemUnknown(
            f"no system is called {system!r}. Known are {', '.join(names())}; an adapter of your own is named by its "
            "path, which ends in .py"
        )
    try:
        found = point.load()
    except (Exception, SystemExit) as error:
        raise SystemUnknown(f"the adapter {point.value} of {system} does not load: {words(error)}") from error
    if not (isinstance(found, type) and issubclass(found, System)):
        raise SystemUnknown(f"{point.value} is not a subclass of harness.systems.System")
    return found


def create(system: str, model: str = "", chosen: Mapping[str, str] | None = None) -> System:
    """An instance of this adapter, for a system that is installed. Raises ``SystemUnknown``."""
    adapter = load(system)
    try:
        instance = adapter(model, chosen)
        missing = instance.missing()
    except (Exception, SystemExit) as error:
        raise SystemUnknown(f"the adapter of {shown(system)} failed: {words(error)}") from error
    if missing:
        raise SystemUnknown(missing)
    return instance


def _from_file(path: Path) -> type[System]:
    name = f"{MODULE}{path.stem}"
    spec = spec_from_file_location(name, path)
    assert spec is not None
    assert spec.loader is not None
    module = module_from_spec(spec)
    sys.modules[name] = module  # dataclasses look themselves up there
    try:
        spec.loader.exec_module(module)
    except (Exception, SystemExit) as error:
        raise SystemUnknown(f"{path} does not load: {words(error)}") from error
    found = [
        value
        for value in vars(module).values()
        if isinstance(value, type) and issubclass(value, System) and value.__module__ == name
    ]
    if len(found) != 1:
        listed = ", ".join(one.__name__ for one in found) or "none"
        raise SystemUnknown(f"{path} needs one subclass of harness.systems.System, and has {listed}")
    if unfinished := sorted(found[0].__abstractmethods__):
        raise SystemUnknown(f"{path}: {found[0].__name__} lacks {', '.join(unfinished)}")
    return found[0]


def shown(system: str) -> str:
    """The name for people of a system whose adapter gives none."""
    return Path(system).stem if system.endswith(".py") else system
