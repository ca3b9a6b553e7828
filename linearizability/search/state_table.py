"""Decides which states of a model are the same: those that are equal, with the same named tuples in the same places.

A plain tuple equals both ``Free(1)`` and ``Held(1)``, so it can stand for neither, and is a third state.
"""

from collections.abc import Collection, Hashable, Iterable

from linearizability.values import ByContent
from linearizability.values.named_tuples import exact, same_classes


class StateTable:
    """Numbers states in the order of their first appearance. ``states`` lists them by number.

    Classes are compared only when a state equals an earlier one. With ``is_built_in``, equal states of one type are
    known to be the same.
    """

    def __init__(self, *, is_built_in: bool = False) -> None:
        self.states: list[Hashable] = []
        self._is_built_in = is_built_in
        self._by_equality: dict[Hashable, int] = {}
        self._by_classes: dict[Hashable, int] = {}  # the states that equal an earlier one, but are not the same

    def number(self, state: Hashable) -> int:
        """Return the number of a state, assigning a new one if needed. Raise ``TypeError`` if it is unhashable."""
        states = self.states
        unused = len(states)
        found = self._by_equality.setdefault(state, unused)
        if found != unused:
            first = states[found]
            if type(first) is type(state) and (self._is_built_in or isinstance(state, ByContent)):
                return found
            if same_classes(first, state):
                return found
            found = self._by_classes.setdefault(exact(state), unused)
        if found == unused:
            states.append(state)
        return found


def distinct(states: Iterable[Hashable]) -> list[Hashable]:
    """Return the states in their order, without repetitions."""
    table = StateTable()
    for state in states:
        table.number(state)
    return table.states


def is_unchanged(before: Hashable, after: Hashable, *, is_lenient: bool = True) -> bool:
    """Return whether a step has kept the state: it is equal, and has the ``same_classes``."""
    if before is after:
        return True
    return before == after and (isinstance(before, ByContent) or same_classes(before, after, is_lenient=is_lenient))


def are_unchanged(before: Collection[Hashable], after: Collection[Hashable]) -> bool:
    """Return whether a step has kept all the possible states, which are distinct, and has added none."""
    if len(before) == len(after) == 1:
        return is_unchanged(*before, *after)
    return len(before) == len(after) == len(distinct([*before, *after]))
