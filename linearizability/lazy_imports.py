"""Imports models and formats when they are looked up, so that a check loads only what it uses."""

from __future__ import annotations

from collections import UserDict
from importlib import import_module
from importlib.util import find_spec
from types import ModuleType
from typing import Any, Generic, TypeVar

Value = TypeVar("Value")


def load(reference: str) -> Any:
    """Return the object ``MODULE:NAME``, where the module is relative to this package."""
    module, _, name = reference.partition(":")
    return getattr(import_module(f"linearizability.{module}"), name)


def submodule(package: str, name: str) -> ModuleType:
    """Import a module that is accessed as an attribute of its package. Raise ``AttributeError`` if there is none."""
    if name.isidentifier() and not name.startswith("_") and find_spec(f"{package}.{name}"):
        return import_module(f"{package}.{name}")
    raise AttributeError(f"module {package!r} has no attribute {name!r}")


class LazyTable(UserDict[str, Any], Generic[Value]):
    """A dictionary in which a string stands for the object that ``load`` returns for it."""

    def __getitem__(self, name: str) -> Value:
        entry = self.data[name]
        value: Value = load(entry) if isinstance(entry, str) else entry
        return value
