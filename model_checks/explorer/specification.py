"""Protocols that a specification implements for the explorer: five functions and optional extensions.

``Grouped`` splits a state into *parts* and the actions into *groups* that each touch only some parts, which lets the
explorer cache steps (see ``compiled_steps``). ``within`` must then depend on single parts only.

``Symmetric`` declares that permuting servers or values yields an equivalent state, so the explorer stores one state per
orbit. The extensions affect speed, not verdicts; tests compare them with the five plain functions.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from typing import Any, Protocol, runtime_checkable

from spec.language import Group as Group
from spec.language import Property as Property

State = Hashable
Action = Hashable
Part = Hashable


class Specification(Protocol):
    """The five functions of every specification, described in ``spec.language``. ``constants`` is immutable."""

    def initial(self, constants: Any) -> Iterable[Any]: ...

    def actions(self, constants: Any, state: Any) -> Iterable[Any]: ...

    def step(self, constants: Any, state: Any, action: Any) -> Any: ...

    def properties(self, constants: Any) -> Sequence[Property]: ...

    def within(self, constants: Any, state: Any) -> str | None: ...


@runtime_checkable
class Grouped(Protocol):
    """A specification whose states split into parts, and whose actions form groups that each use only some parts."""

    def split(self, constants: Any, state: Any) -> tuple[Any, ...]:
        """Return the parts of a state. Every state has the same number of parts."""
        ...

    def join(self, constants: Any, parts: tuple[Any, ...]) -> Any:
        """Build a state from its parts; the inverse of ``split``."""
        ...

    def groups(self, constants: Any) -> Sequence[Group]: ...

    def group_steps(
        self, constants: Any, group: Group, parts: tuple[Any, ...]
    ) -> Iterable[tuple[Any, tuple[Any, ...]]]:
        """Yield each enabled action of the group with the resulting parts. Every action is in exactly one group."""
        ...

    def part_within(self, constants: Any, position: int, part: Any) -> str | None:
        """Return the bound that a part exceeds, or None. A state is within bounds if all its parts are."""
        ...


@runtime_checkable
class Symmetric(Protocol):
    """A specification in which permuting the servers or values of a state gives an equivalent state."""

    def permutations(self, constants: Any) -> Iterable[Any]:
        """Return all permutations as hashable values, including the identity."""
        ...

    def permute(self, constants: Any, permutation: Any, state: Any) -> Any: ...


class SymmetricParts(Protocol):
    """A symmetric ``Grouped`` specification, whose states are permuted one part at a time."""

    def permutations(self, constants: Any) -> Iterable[Any]: ...

    def permute_part(self, constants: Any, permutation: Any, position: int, part: Any) -> tuple[int, Any]:
        """Return the new position of a part and the permuted part. No two parts get the same position."""
        ...


@runtime_checkable
class NamesActions(Protocol):
    """A specification that lists its action names, so that actions never taken are reported with a zero count."""

    def action_names(self, constants: Any) -> Sequence[str]: ...
