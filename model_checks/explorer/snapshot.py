"""Shows what any object holds at the moment, even if it is mutable or has cycles."""

import inspect
from collections import deque
from collections.abc import Iterator, Mapping, Set
from dataclasses import fields, is_dataclass
from enum import Enum
from functools import cached_property
from itertools import count
from typing import Any

from linearizability.values.maps import MAP_TYPES
from linearizability.values.named_tuples import SCALARS, attributes, compared_attributes

MAX_SNAPSHOT_PARTS = 10_000
TOO_LARGE = "(too large to show)"


def snapshot(value: Any, *, uncompared: bool = False) -> str:
    """Return the present contents of a value, as in ``State(lock=Lock(holders=[0]))``.

    Unlike ``repr``, it looks into ordinary objects and does not depend on the hash seed. Unless ``uncompared``, it
    omits what may be a cache: private attributes, and the fields of a dataclass that have ``compare=False``.
    It also sorts the keys of a map, whose order ``==`` ignores.
    """
    parts = count()

    def text(part: Any, outer: tuple[int, ...]) -> str:
        kind: Any = type(part)
        if kind in SCALARS:
            return repr(part)
        if id(part) in outer:
            return "..."
        if next(parts) > MAX_SNAPSHOT_PARTS:
            raise OverflowError
        outer = (*outer, id(part))

        if isinstance(part, Enum):
            return member_text(part)
        if isinstance(part, tuple | list | deque) and not hasattr(kind, "_fields"):
            items = ", ".join([text(each, outer) for each in part])
            if not isinstance(part, tuple):
                return f"[{items}]"
            plain = f"({items},)" if len(part) == 1 else f"({items})"
            return plain if kind is tuple else f"{kind.__name__}({plain})"
        if isinstance(part, Set):
            return "{" + ", ".join(sorted([text(each, outer) for each in part])) + "}"
        if isinstance(part, Mapping):
            pairs = [f"{text(key, outer)}: {text(part[key], outer)}" for key in part]
            return "{" + ", ".join(pairs if uncompared and isinstance(part, MAP_TYPES) else sorted(pairs)) + "}"

        if isinstance(part, tuple):
            named = list(zip(kind._fields, part, strict=True))
        elif is_dataclass(kind):
            named = [(each.name, getattr(part, each.name, None)) for each in fields(part) if each.compare or uncompared]
        elif inspect.isclass(part) or inspect.isroutine(part) or inspect.ismodule(part):
            return str(part.__name__)
        elif kind.__eq__ is not object.__eq__ and kind.__repr__ is not object.__repr__:
            return repr(part)
        else:
            named = list(_contents(part, private=uncompared and kind.__eq__ is object.__eq__))
        return f"{kind.__name__}({', '.join([f'{name}={text(each, outer)}' for name, each in named])})"

    try:
        return text(value, ())
    except OverflowError, RecursionError:
        return TOO_LARGE


def member_text(member: Enum) -> str:
    """Return ``Role.LEADER``. A flag may have no name, as in ``Rights(0)``."""
    kind = type(member).__name__
    return f"{kind}.{member.name}" if member.name else f"{kind}({member.value})"


def _contents(value: Any, *, private: bool) -> Iterator[tuple[str, Any]]:
    for name in compared_attributes(value) or attributes(value):
        if (private or not name.startswith("_")) and not isinstance(getattr(type(value), name, None), cached_property):
            yield name, getattr(value, name, None)
