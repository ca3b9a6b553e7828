"""Loads the ``Workload`` that ``model`` names as ``FILE.py`` or ``FILE.py:CLASS``.

The run keeps that text as the name of its model. It is relative to the TOML file, so it holds in any checkout.
"""

import re
from pathlib import Path
from types import ModuleType

from linearizability.python_file import only_subclass, run_file, subclasses_in
from telegraft.harness.systems import attributes
from telegraft.harness.systems.service.protocol_file import protocol_path
from telegraft.harness.systems.service.variables import substitute
from telegraft.harness.workloads.adapter_error import MODULE, is_interruption, locate, summarize
from telegraft.harness.workloads.workload import Workload
from telegraft.impl.runtime.config import ConfigError, read_toml_text

REFERENCE = re.compile(r"(?P<file>[^\0]+\.py)(?::(?P<name>\w+))?")

PACKAGE = "telegraft.harness.systems"


class WorkloadUnusable(Exception):
    """The file is missing or broken, or does not define the workload."""


def names_file(model: str) -> bool:
    return REFERENCE.fullmatch(model) is not None


def python_files(description: Path) -> list[Path]:
    """Return the workload's and the protocol's file, as far as a TOML file names them and can be read."""
    try:
        _, content = read_toml_text(description, "--system")
    except ConfigError:
        return []
    reference = REFERENCE.fullmatch(str(content.get("model")))
    folder = description.resolve().parent
    files = [_path(reference, folder)] if reference else []
    if "protocol" in content:
        files.append(protocol_path(str(content["protocol"]), folder))
    return files


def _path(reference: re.Match[str], folder: Path) -> Path:
    return (folder / substitute(reference["file"], {"here": str(folder)})).resolve()


def load_workload(model: str, folder: Path, reserved: tuple[str, ...]) -> type[Workload]:
    """Return the class, which must have no operation with a ``reserved`` name. Raises ``WorkloadUnusable``."""
    reference = REFERENCE.fullmatch(model)
    assert reference is not None
    path = _path(reference, folder)
    if not path.is_file():
        raise WorkloadUnusable(f"{path} does not exist. The path is relative to the TOML file")

    try:
        found = _select(run_file(path, MODULE + path.stem, path.parent), path.name, reference["name"])
        _check(found(), reserved)
    except BaseException as error:
        if isinstance(error, WorkloadUnusable) or is_interruption(error):
            raise
        raise WorkloadUnusable(f"{path.name} cannot be loaded: {summarize(error)}{locate(error)}") from error
    return found


def _select(module: ModuleType, file: str, name: str | None) -> type[Workload]:
    if not name:
        return only_subclass(module, Workload, PACKAGE, WorkloadUnusable)

    named = getattr(module, name, None)
    if not (isinstance(named, type) and issubclass(named, Workload)):
        listed = ", ".join(cls.__name__ for cls in subclasses_in(module, Workload)) or "none"
        raise WorkloadUnusable(f"{name} is not a subclass of {PACKAGE}.Workload in {file}, which has {listed}")
    return named


def _check(workload: Workload, reserved: tuple[str, ...]) -> None:
    for name in ("operations", "model"):
        if not hasattr(workload, name):
            raise WorkloadUnusable(f"{type(workload).__name__} lacks `{name}`")
    if problem := attributes.describe_wrong_attribute(workload, attributes.OF_WORKLOAD, "workload"):
        raise WorkloadUnusable(problem)

    for name in reserved:
        if name in workload.operations:
            raise WorkloadUnusable(f"the harness itself asks the client `{name}`. Rename that operation")
