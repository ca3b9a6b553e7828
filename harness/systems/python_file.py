"""Loads a user's Python file that defines an adapter or a workload."""

from __future__ import annotations

import sys
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from types import ModuleType
from typing import Any

from harness.run.adapter_error import MODULE


def execute(path: Path) -> ModuleType:
    """Run the file as a module, under a name by which errors are attributed to it. Its exceptions propagate."""
    spec = spec_from_file_location(f"{MODULE}{path.stem}", path)
    assert spec is not None
    assert spec.loader is not None

    module = module_from_spec(spec)
    sys.modules[spec.name] = module  # dataclasses look themselves up there
    spec.loader.exec_module(module)
    return module


def subclasses_in(module: ModuleType, base: type) -> list[type[Any]]:
    """Return the subclasses of ``base`` that the module defines, without those that it imports."""
    classes = [value for value in vars(module).values() if isinstance(value, type)]
    return [cls for cls in classes if base in cls.__mro__ and cls.__module__ == module.__name__]
