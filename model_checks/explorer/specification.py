"""Protocols that a specification implements for the explorer: five functions and optional extensions.

``Grouped`` splits a state into *parts* and the actions into *groups* that each touch only some parts, which lets the
explorer cache steps (see ``compiled_steps``). ``within`` must then depend on single parts only. Such a model may omit
``actions`` and ``step``, and also ``within``; see ``derived_functions``.

``Symmetric`` declares that permuting servers or values yields an equivalent state, so the explorer stores one state per
orbit. The extensions affect speed, not verdicts; the audit compares them with the five plain functions.
"""

from collections.abc import Hashable, Iterable, Sequence
from typing import Any, Protocol, runtime_checkable

from telegraft.spec.language import Group, Property

State = Hashable
Action = Hashable
Part = Hashable


class Specification(Protocol):
    """Protocol of a checkable specification: the five functions in ``spec/language.py``. ``constants`` is immutable."""

    def initial(self, constants: Any) -> Iterable[Any]: ...

    def actions(self, constants: Any, state: Any) -> Iterable[Any]: ...

    def step(self, constants: Any, state: Any, action: Any) -> Any: ...

    def properties(self, constants: Any) -> Sequence[Property]: ...

    def within(self, constants: Any, state: Any) -> str | None: ...


@runtime_checkable
class Grouped(Protocol):
    """A specification whose states split into parts, and whose actions form groups that each use only some parts."""

    def split(self, constants: Any, state: Any) -> tuple[Any, ...]:
        """Split a state into its components, such as each server and the network. All states have equally many."""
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
        """Return the name of a model bound that this state component exceeds, or None if it exceeds no bound."""
        ...


@runtime_checkable
class Symmetric(Protocol):
    """A specification in which permuting the servers or values of a state gives an equivalent state."""

    def permutations(self, constants: Any) -> Iterable[Any]:
        """Return all permutations as hashable values, including the identity."""
        ...

    def permute(self, constants: Any, permutation: Any, state: Any) -> Any: ...


class SymmetricParts(Protocol):
    """A symmetric specification whose state is split into parts (``Grouped``), each of which is permuted separately."""

    def permutations(self, constants: Any) -> Iterable[Any]: ...

    def permute_part(self, constants: Any, permutation: Any, position: int, part: Any) -> tuple[int, Any]:
        """Return a state component's position and value after a permutation. No two components share a position."""
        ...


@runtime_checkable
class NamesActions(Protocol):
    """A specification that lists its action names, so that actions never taken are reported with a zero count."""

    def action_names(self, constants: Any) -> Sequence[str]: ...


@runtime_checkable
class DescribesBounds(Protocol):
    """A specification that words its bounds for verdicts. Otherwise they show the numbers among its constants."""

    def describe_bounds(self, constants: Any) -> str: ...
