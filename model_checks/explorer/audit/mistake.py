"""A mistake in a model, and the text of the values that show it."""

from __future__ import annotations

import inspect
from collections import deque
from collections.abc import Iterator, Mapping, Set
from dataclasses import fields, is_dataclass
from enum import Enum
from functools import cached_property
from typing import Any, NamedTuple

from model_checks.explorer.named_tuples import SCALARS


class Mistake(NamedTuple):
    """Evidence that a model breaks an assumption of the search, so that finding no violation proves nothing."""

    reason: str  # what is wrong, and how to correct it
    evidence: tuple[str, ...] = ()  # lines with the states or steps
    is_erratic: bool = False  # steps cannot be repeated, so a search may never end
    hides_states: bool = True  # so a search is not exhaustive


def snapshot(value: Any, *, uncompared: bool = False) -> str:
    """Return the present contents of a value, as in ``State(lock=Lock(holders=[0]))``.

    Unlike ``repr``, it looks into ordinary objects and does not depend on the hash seed. It omits what may be a cache:
    private attributes and, unless ``uncompared``, the fields of a dataclass that have ``compare=False``.
    """

    def text(part: Any, outer: tuple[int, ...]) -> str:
        kind: Any = type(part)
        if kind in SCALARS:
            return repr(part)
        if id(part) in outer:
            return "..."
        outer = (*outer, id(part))

        if isinstance(part, Enum):
            return f"{kind.__name__}.{part.name}"
        if isinstance(part, tuple | list | deque) and not hasattr(kind, "_fields"):
            items = ", ".join([text(each, outer) for each in part])
            return f"({items})" if isinstance(part, tuple) else f"[{items}]"
        if isinstance(part, Set):
            return "{" + ", ".join(sorted([text(each, outer) for each in part])) + "}"
        if isinstance(part, Mapping):
            return "{" + ", ".join(sorted(f"{text(key, outer)}: {text(part[key], outer)}" for key in part)) + "}"

        if isinstance(part, tuple):
            named = list(zip(kind._fields, part, strict=True))
        elif is_dataclass(kind):
            named = [(each.name, getattr(part, each.name, None)) for each in fields(part) if each.compare or uncompared]
        elif inspect.isclass(part) or inspect.isroutine(part) or inspect.ismodule(part):
            return str(part.__name__)
        elif kind.__eq__ is not object.__eq__ and kind.__repr__ is not object.__repr__:
            return repr(part)
        else:
            named = list(_public_attributes(part))
        return f"{kind.__name__}({', '.join([f'{name}={text(each, outer)}' for name, each in named])})"

    return text(value, ())


def _public_attributes(value: Any) -> Iterator[tuple[str, Any]]:
    slots = [name for kind in type(value).__mro__ for name in getattr(kind, "__slots__", ())]
    for name in sorted({*getattr(value, "__dict__", ()), *slots}):
        if not name.startswith("_") and not isinstance(getattr(type(value), name, None), cached_property):
            yield name, getattr(value, name, None)
