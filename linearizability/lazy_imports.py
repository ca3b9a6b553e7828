"""Imports models and formats when they are looked up, so that a check loads only what it uses."""

from collections import UserDict
from importlib import import_module
from typing import Any


def load(reference: str) -> Any:
    """Return the object ``MODULE:NAME``, where the module is relative to this package."""
    module, _, name = reference.partition(":")
    return getattr(import_module(f"linearizability.{module}"), name)


class LazyTable[Value](UserDict[str, Any]):
    """A dictionary in which a string stands for the object that ``load`` returns for it."""

    def __getitem__(self, name: str) -> Value:
        entry = self.data[name]
        value: Value = load(entry) if isinstance(entry, str) else entry
        return value
