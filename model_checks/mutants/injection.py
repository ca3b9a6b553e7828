"""Planted bugs, and how one is put in place for a while."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from inspect import getattr_static
from typing import Any


@dataclass(frozen=True, slots=True)
class Replacement:
    """One attribute of a class or module, and the function that makes the wrong one from the original.

    A function that another module imported by name has to be replaced there, where it is used.
    """

    owner: object
    attribute: str
    wrong: Callable[[Any], Any]
    """Receives the attribute as it is stored: a property, a static method or a function."""


@dataclass(frozen=True, slots=True)
class Bug:
    name: str
    effect: str
    """What the product does wrong, in one sentence."""
    replaces: tuple[Replacement, ...]
    source: str = ""
    """Its entry in the catalogue of historical bugs, or the section of the paper whose rule it breaks."""


@contextmanager
def planted(bug: Bug) -> Iterator[None]:
    """The product with this bug in it, in this process, until the block ends.

    Raises ``AttributeError`` if the product no longer has what the bug replaces.
    """
    undo: list[tuple[Any, str, bool, Any]] = []
    try:
        for replacement in bug.replaces:
            owner, attribute = replacement.owner, replacement.attribute
            original = getattr_static(owner, attribute, None)
            if original is None:
                raise AttributeError(f"the bug {bug.name} does not fit: {owner} has no attribute {attribute!r}")
            undo.append((owner, attribute, attribute in vars(owner), original))
            setattr(owner, attribute, replacement.wrong(original))
        yield
    finally:
        for owner, attribute, own, original in reversed(undo):
            if own:
                setattr(owner, attribute, original)
            else:
                delattr(owner, attribute)
