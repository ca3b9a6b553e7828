"""The subject of a story: a specification with its constants, and the name of its profile."""

from __future__ import annotations

from types import ModuleType
from typing import Any, NamedTuple

from telegraft.compat import released_name


class Subject(NamedTuple):
    """``profile`` is the name that `telegraft model check --profile` knows."""

    profile: str
    specification: Any
    constants: Any

    def specification_name(self) -> str:
        """``spec.raft``; of an object, the module and name of its class."""
        if isinstance(self.specification, ModuleType):
            return released_name(self.specification.__name__)
        kind = type(self.specification)
        return f"{released_name(kind.__module__)}.{kind.__qualname__}"
