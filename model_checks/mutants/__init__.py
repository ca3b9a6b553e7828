"""Injected bugs (mutants): historical Raft bugs and those of the demos, used to show that the checks can fail.

``injected`` temporarily replaces attributes of classes or modules, so the product has no switches for bugs. A bug
should wrap the original function and change its input or output rather than copy its code, so that it survives
refactoring. Bugs that need a copy are left to mutation testing.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from inspect import getattr_static
from typing import Any, TypeAlias

Original: TypeAlias = Callable[..., Any]

Wrapper: TypeAlias = Callable[..., Any]
"""A faulty function that receives the original, followed by the arguments of the call."""


@dataclass(frozen=True, slots=True)
class Replacement:
    """An attribute of a class or module (or the code of a function), and a function that derives the faulty version.

    A function that another module imported by name must be replaced in that module.
    """

    owner: object
    attribute: str
    wrong: Callable[[Any], Any]
    """Receives the attribute as it is stored: a property, a static method or a function."""


def wrap(owner: object, attribute: str, wrapper: Wrapper) -> Replacement:
    """Return a replacement that routes the calls of a function, method or property through ``wrapper``."""

    def wrong(original: Any) -> Any:
        if isinstance(original, property):
            return property(partial(wrapper, original.fget))
        return lambda *args, **kwargs: wrapper(original, *args, **kwargs)

    return Replacement(owner, attribute, wrong)


@dataclass(frozen=True, slots=True)
class Bug:
    name: str
    effect: str
    """What the product does wrong, in one sentence."""
    replaces: tuple[Replacement, ...]
    source: str = ""
    """Where a bug of this kind was reported or fixed, or the section of the paper that it violates."""


@contextmanager
def injected(bug: Bug) -> Iterator[None]:
    """Inject a bug for the duration of a ``with`` block. Raises ``AttributeError`` if its target no longer exists."""
    with ExitStack() as undo:
        for replacement in bug.replaces:
            owner = replacement.owner
            attribute = replacement.attribute
            is_code = attribute == "__code__"  # of a function; it is not stored in a dict
            original = getattr(owner, attribute) if is_code else getattr_static(owner, attribute, None)
            if original is None:
                raise AttributeError(f"cannot inject bug {bug.name}: {owner} has no attribute {attribute!r}")
            is_inherited = not is_code and attribute not in vars(owner)
            setattr(owner, attribute, replacement.wrong(original))
            if is_inherited:
                undo.callback(delattr, owner, attribute)
            else:
                undo.callback(setattr, owner, attribute, original)
        yield
